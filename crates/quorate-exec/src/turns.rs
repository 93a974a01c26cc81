//! Observes control-plane nodes one after the other during a rolling operation. Start at [`Turns::of`].
//!
//! An observation sends about thirty requests to a node's API server and etcd member. If all nodes get them at the same moment, no node is left that
//! serves clients without a delay.

use std::time::Duration;

use quorate_plan::{Intent, NodeName, intent::Observing};
use tokio::{sync::Mutex, time::timeout};

/// How long a node that does not respond delays the next one.
const TURN_MAX: Duration = Duration::from_millis(400);

/// The queue of one observation of all hosts.
pub(crate) struct Turns<'a> {
    /// The nodes that wait for each other.
    nodes: Vec<&'a NodeName>,
    turn: Mutex<()>,
}

impl<'a> Turns<'a> {
    /// For other goals, the time of an observation matters more.
    pub(crate) fn of(intent: &'a Intent) -> Self {
        let rolls = intent.goal.profile().observing == Observing::InTurns;
        let nodes = intent.spec.control_plane.keys().filter(|_| rolls);
        Self {
            nodes: nodes.collect(),
            turn: Mutex::default(),
        }
    }

    /// Runs the observation of a node when it is its turn.
    pub(crate) async fn take<F: Future>(&self, node: &NodeName, look: F) -> F::Output {
        let mut look = Box::pin(look);
        if self.nodes.contains(&node) {
            let _turn = self.turn.lock().await;
            if let Ok(output) = timeout(TURN_MAX, &mut look).await {
                return output;
            }
        }
        look.await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_control_plane_nodes_wait_and_not_for_one_that_hangs() {
        let names = ["cp-1", "cp-2", "cp-3", "w-1"].map(|name| name.parse::<NodeName>().unwrap());
        let turns = Turns {
            nodes: names[..3].iter().collect(),
            turn: Mutex::default(),
        };
        let began = Instant::now();
        let looks = names.iter().zip([100, 60_000, 100, 100]);
        let ends_ms = join_all(looks.map(|(node, takes_ms)| {
            turns.take(node, async move {
                sleep(Duration::from_millis(takes_ms)).await;
                began.elapsed().as_millis()
            })
        }));
        assert_eq!(ends_ms.await, [100, 60_100, 600, 100]);
    }
}
