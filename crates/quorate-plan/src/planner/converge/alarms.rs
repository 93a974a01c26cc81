//! Disarms the alarms of removed members. etcd keeps such an alarm until it is disarmed, and rejects writes meanwhile. When Quorate removes a member,
//! it disarms the member's alarms too. They are only left if another tool removed the member, or if the removal was interrupted.

use std::collections::BTreeSet;

use super::Convergence;
use crate::{
    NodeName, Refusal,
    control_plane::change::Change,
    planner::draft::Draft,
    state::{self, HostState},
    step::Reason,
};

impl Convergence<'_> {
    /// Disarms them on the host `first`, before any step that writes.
    pub(in crate::planner) fn disarm(
        &self,
        draft: &mut Draft,
        first: &NodeName,
    ) -> Result<(), Refusal> {
        for member in self.quorum()?.left_alarmed() {
            let change = Change::RemoveMember {
                id: member,
                next: None,
            };
            let gone = HostState::MemberRemoved(state::MemberRemoved {
                member,
                peer_urls: BTreeSet::new(),
            });
            let title = format!("Disarm the alarm of the removed member {member}");
            let steps = vec![self.host(first, gone, Reason::LeftBehind)];
            draft.stage(self.seen, &title, Some(change), steps);
        }
        Ok(())
    }
}
