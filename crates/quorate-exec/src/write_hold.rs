//! Lets the followers' hosts hold writes back while a step moves etcd's leadership. That is part of the step, and leaves nothing on those hosts.

use futures_util::future::join_all;
use quorate_plan::{HostState, Step};

use crate::{
    seam::{Hosts, Infra},
    stage::RunningStage,
};

impl<H: Hosts, I: Infra> RunningStage<'_, '_, H, I> {
    /// Runs beside the request for a step. The step does not depend on it, so failures are only reported.
    pub(crate) async fn hold_writes(&self, step: &Step, what: &HostState) {
        let HostState::LeaderMoved(moved) = what else {
            return;
        };
        let (hosts, locked) = (&self.run.world.hosts, self.held.acknowledged());
        let runs_etcd = |node: &_| {
            let mut observed = self.observed.borrow_mut();
            let view = observed.now().etcd.get(node);
            view.is_some_and(|view| matches!(view.get(), Ok(Some(_))))
        };
        let followers = moved.to.iter().map(|peer| &peer.name);
        let followers = followers.filter(|node| locked.contains(node) && runs_etcd(*node));
        let holds = followers.map(|node| hosts.hold_writes(node, self.held.fence(), moved.member));
        for error in join_all(holds).await.into_iter().filter_map(Result::err) {
            self.progress(step, &error.to_string());
        }
    }
}
