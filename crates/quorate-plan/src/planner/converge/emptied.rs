//! Hosts that lost the data of their etcd member.

use super::Convergence;
use crate::{NodeName, Refusal, derived::health::Condition};

impl Convergence<'_> {
    /// Refuses to continue with a member whose host lost its data. A voter has to be replaced. The join of a learner has to be rolled back, because
    /// etcd's leader relies on the entries that the learner had confirmed.
    ///
    /// # Errors
    /// [`Refusal::DataLost`], [`Refusal::LearnerPresent`].
    pub(in crate::planner) fn none_emptied<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a NodeName>,
    ) -> Result<(), Refusal> {
        let quorum = self.quorum()?;
        for node in nodes {
            let Some((id, member)) = quorum.by_peer_url(&self.peer(node).peer_url()) else {
                continue;
            };
            if Condition::of(self.seen, &quorum, id, member) != Condition::Emptied {
                continue;
            }
            return Err(if member.learner {
                Refusal::LearnerPresent {
                    member: id,
                    peer_urls: member.peer_urls.clone(),
                    command: None,
                }
            } else {
                Refusal::DataLost {
                    node: node.clone(),
                    member: id,
                }
            });
        }
        Ok(())
    }
}
