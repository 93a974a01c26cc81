//! Ensures that the data of a failed bootstrap is archived, and that the record on this host contains the restart. A bootstrap restarts only once.
//! The host stays prepared.

use std::collections::BTreeSet;

use quorate_plan::{NodeName, Permit, Refusal, observation::Bootstrap, state};

use super::{Act, Work, required, reset::archive_member};
use crate::{
    error::ActionError,
    facts,
    system::{archive_dir::ArchiveDir, durable, paths::Paths},
};

impl Act for state::BootstrapArchived {
    async fn act(&self, work: &Work<'_>, permit: Option<Permit>) -> Result<(), ActionError> {
        required(self, permit)?;
        let bootstrap = &self.bootstrap;
        if !is_own(work.paths, work.node, bootstrap)? {
            return Ok(());
        }
        archive_member(work, &ArchiveDir::new(work.paths), facts::ETCD_DATA).await?;
        // This comes last: until then, the host reports the failed bootstrap.
        Ok(durable::write_json(
            &work.paths.state("founding.json"),
            bootstrap,
        )?)
    }
}

/// Whether the recorded bootstrap is the failed one, and not already the restarted one.
fn is_own(paths: &Paths, node: &NodeName, bootstrap: &Bootstrap) -> Result<bool, ActionError> {
    let refuse = |found: String| {
        Err(Refusal::HostNotEmpty {
            node: node.clone(),
            found,
        }
        .into())
    };
    if facts::member_mark(paths)?.is_some() {
        return refuse("the marker of an etcd member".into());
    }
    match facts::bootstrap(paths)? {
        Some(noted) if noted.nodes != bootstrap.nodes => {
            refuse(format!("a bootstrap on {}", list(&noted.nodes)))
        }
        Some(noted) if noted.done => refuse("a finished bootstrap".into()),
        Some(noted) => Ok(noted.restarts < bootstrap.restarts),
        None => refuse("no bootstrap in progress".into()),
    }
}

fn list(nodes: &BTreeSet<NodeName>) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn only_the_bootstrap_that_failed_is_archived() {
        let machine = testing::machine();
        let node = "cp-1".parse().unwrap();
        let again = Bootstrap {
            nodes: ["cp-1", "cp-2", "cp-3"].map(|n| n.parse().unwrap()).into(),
            done: false,
            restarts: 1,
        };
        let judge = || is_own(&machine.paths, &node, &again);
        let note = |names: &str, rest: &str| {
            let names: Vec<String> = names.split(' ').map(|n| format!("\"{n}\"")).collect();
            let text = format!("{{\"nodes\":[{}],{rest}}}", names.join(","));
            machine.write("/var/lib/quorate/founding.json", text);
        };
        assert!(judge().is_err(), "nothing was founded here");
        note("cp-1 cp-2 cp-3", "\"done\":false");
        assert!(
            judge().unwrap(),
            "a note from before foundings were counted"
        );
        note("cp-1 cp-2 cp-3", "\"done\":false,\"restarts\":1");
        assert!(
            !judge().unwrap(),
            "it was done, and what lies here is of the next one"
        );
        note("cp-1 cp-2", "\"done\":false");
        assert!(judge().unwrap_err().to_string().contains("cp-1, cp-2"));
        note("cp-1 cp-2 cp-3", "\"done\":true");
        assert!(judge().is_err(), "over");
        note("cp-1 cp-2 cp-3", "\"done\":false");
        machine.write(
            "/var/lib/quorate/etcd-member.json",
            r#"{"clusterId":"1","member":"2"}"#,
        );
        assert!(judge().is_err(), "a member");
    }
}
