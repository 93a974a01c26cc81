//! Encrypts all objects with one key: turns encryption on, rotates the key, takes a configuration over, and drops the keys of a restored backup.
//! Start at [`add`].

use super::{
    draft::Draft,
    maintain::interrupted,
    passes::{self, Pass as Stages},
    preflight,
    rolling::{asked, votes},
    situation,
};
use crate::{
    Goal, HostState, Intent, Missing, NodeName, Observation, Quorum, Refusal, Spec,
    control_plane::encryption::{Pass, key_name},
    derived::encryption::{self, State},
    state,
};

impl Goal {
    /// The unfinished change of the key, or else a new one. `time` names its key.
    pub fn encrypt(time: &str, takes_over: bool, spec: &Spec, seen: &Observation) -> Self {
        let state = State::of(spec, seen);
        let continues = |goal: &&Self| match (goal, &state) {
            (Self::Encrypt { key, .. }, Ok(State::Unfinished(open))) => key == open,
            // Backups may have an earlier key of that name.
            (Self::Encrypt { key, .. }, Ok(State::On(current))) => key >= current,
            _ => matches!(goal, Self::Encrypt { .. }),
        };
        let begun = interrupted(seen).find(continues).cloned();
        begun.unwrap_or_else(|| Self::Encrypt {
            key: match state {
                Ok(State::Unfinished(open)) => open,
                _ => key_name(time),
            },
            takes_over,
        })
    }
}

pub(super) fn add(
    intent: &Intent,
    seen: &Observation,
    key: &str,
    takes_over: bool,
    draft: &mut Draft,
) -> Result<(), Refusal> {
    let spec = &intent.spec;
    draft.refused = preflight::held(intent, seen);
    let peers = Vec::from_iter(spec.peers());
    let first = &peers[0].name;
    reaches_all_api_servers(spec, seen, first)?;
    let not_managed = |why: &str| Refusal::EncryptionNotManaged {
        node: first.clone(),
        why: why.to_owned(),
    };
    match State::of(spec, seen)? {
        State::Differs { node, writer, what } => {
            let writer = writer.to_string();
            return Err(Refusal::EncryptionDiffers { node, writer, what });
        }
        State::Kms => return Err(not_managed("a key management service has them")),
        State::Owner if !takes_over => {
            return Err(not_managed(
                "it has not written their file; `quorate encryption rotate --take-over` replaces that",
            ));
        }
        State::On(own) if own == key => return Ok(()),
        State::Unfinished(open) if open != key => {
            return Err(not_managed(
                "another change has begun meanwhile; `quorate encryption rotate` finishes it",
            ));
        }
        State::Off | State::On(_) | State::Unfinished(_) | State::Owner => {}
    }
    let configurations = encryption::of_nodes(spec, seen)?;
    // Each node gets the key from the one before it, so the sources stay the same while the pass runs.
    let source = |at: usize| match at.checked_sub(1) {
        Some(before) => Some(peers[before].name.clone()),
        None => (configurations.iter().skip(1))
            .find(|(_, own)| own.key(key).is_some())
            .map(|(node, _)| (*node).clone()),
    };
    let each = |state: &dyn Fn(usize) -> HostState| {
        let nodes = peers.iter().enumerate();
        Vec::from_iter(nodes.map(|(at, peer)| (peer.name.clone(), state(at))))
    };
    let pass = |pass| {
        each(&|at| {
            HostState::from(state::EncryptionPass {
                node: peers[at].clone(),
                votes: votes(spec, first),
                key: key.to_owned(),
                pass,
                of: source(at).filter(|_| pass == Pass::Reads),
                nodes: spec.control_plane.keys().cloned().collect(),
            })
        })
    };
    let defragmented = each(&|at| {
        HostState::from(state::Defragmented {
            node: peers[at].clone(),
            id: key.to_owned(),
            compacts: true,
            others_write: votes(spec, first),
        })
    });
    let key = || key.to_owned();
    let rewritten = asked(first, state::ObjectsRewritten { key: key() });
    let nodes = spec.control_plane.keys();
    let finished = nodes.map(|node| asked(node, state::KeyChangeFinished { key: key() }));
    let passes = [
        Stages::Rolling("Add the new key on", pass(Pass::Reads)),
        Stages::Rolling("Encrypt with the new key on", pass(Pass::Writes)),
        Stages::Together("Rewrite the stored objects", vec![rewritten]),
        Stages::Rolling("Remove the old keys on", pass(Pass::Only)),
        Stages::Rolling("Defragment", defragmented),
        Stages::Together("Finish the change of the key", finished.collect()),
    ];
    passes::add(intent, seen, draft, &passes)
}

/// Checks that the control-plane nodes of the file respond, and are those of the cluster. Another API server would miss the passes.
fn reaches_all_api_servers(
    spec: &Spec,
    seen: &Observation,
    first: &NodeName,
) -> Result<(), Refusal> {
    for node in spec.control_plane.keys() {
        seen.host(node)?.manifests.get()?;
    }
    let voters = situation::voters(spec, seen, None)?;
    let quorum = Quorum::of(seen)?.ok_or_else(|| Missing::not_looked("etcd"))?;
    let serves = |node| voters.contains(node) && encryption::api_server(seen, node).is_some();
    if quorum.members.len() == voters.len() && spec.control_plane.keys().all(serves) {
        return Ok(());
    }
    Err(Refusal::EncryptionNotManaged {
        node: first.clone(),
        why: "the cluster has other control-plane nodes than its file; run `quorate apply` first"
            .to_owned(),
    })
}
