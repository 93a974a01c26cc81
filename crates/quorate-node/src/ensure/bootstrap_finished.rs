//! Ensures that the record on this host marks the bootstrap as finished. From then on, the initial control-plane nodes are treated like all others.

use std::collections::BTreeSet;

use quorate_etcd::Member;
use quorate_plan::{Permit, derived::quorum::needed, observation::Bootstrap, state};

use super::{ANSWER_WITHIN, Act, Work};
use crate::{error::ActionError, facts, kubernetes::clients, system::durable};

impl Act for state::BootstrapFinished {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let Some(bootstrap) = facts::bootstrap(work.paths)?.filter(|bootstrap| !bootstrap.done)
        else {
            return Ok(());
        };
        let client = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        let members = client
            .members(true, ANSWER_WITHIN)
            .await
            .map_err(ActionError::etcd("the member list"))?;
        enough_vote(&bootstrap, &members)?;
        let over = Bootstrap {
            done: true,
            ..bootstrap
        };
        Ok(durable::write_json(
            &work.paths.state("founding.json"),
            &over,
        )?)
    }
}

/// A bootstrap is finished only when a majority of its initial members votes. An initial member that does not vote by then was re-created meanwhile,
/// and joins like any other node.
fn enough_vote(bootstrap: &Bootstrap, members: &[Member]) -> Result<(), ActionError> {
    // The member list contains the names of static initial members from the start. It contains a member's client URLs only after the member has
    // started.
    let voters: BTreeSet<&str> = members
        .iter()
        .filter(|member| !member.is_learner && !member.client_urls.is_empty())
        .map(|member| member.name.as_str())
        .collect();
    let missing: Vec<&str> = bootstrap
        .nodes
        .iter()
        .map(|node| node.as_str())
        .filter(|node| !voters.contains(node))
        .collect();
    let needed = needed(bootstrap.nodes.len());
    if bootstrap.nodes.len() - missing.len() >= needed {
        return Ok(());
    }
    Err(ActionError::because(
        format!(
            "{needed} of {} initial control-plane nodes must vote in etcd, and these do not yet",
            bootstrap.nodes.len()
        ),
        missing.join(", "),
        "run `quorate status` to check those hosts",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bootstrap_ends_when_its_majority_votes() {
        let bootstrap = Bootstrap {
            nodes: ["cp-1", "cp-2", "cp-3"].map(|n| n.parse().unwrap()).into(),
            done: false,
            restarts: 0,
        };
        let member = |name: &str, learner, started: bool| Member {
            id: quorate_etcd::MemberId(1),
            name: name.into(),
            peer_urls: vec![],
            client_urls: started
                .then(|| "https://10.0.0.1:2379".to_owned())
                .into_iter()
                .collect(),
            is_learner: learner,
        };
        let one = || member("cp-1", false, true);
        enough_vote(&bootstrap, &[one(), member("cp-2", false, true)]).unwrap();
        for second in [
            member("cp-2", true, true),
            member("cp-2", false, false),
            member("", false, false),
            member("cp-4", false, true),
        ] {
            let err = enough_vote(&bootstrap, &[one(), second]).unwrap_err();
            let (expected, seen) = (
                "2 of 3 initial control-plane nodes must vote",
                "not yet: cp-2, cp-3",
            );
            let text = err.to_string();
            assert!(text.contains(expected) && text.contains(seen), "{text}");
        }
    }
}
