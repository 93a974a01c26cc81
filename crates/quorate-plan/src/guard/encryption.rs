//! The rule that keeps every object readable while the encryption key changes. Start at [`may_pass`].

use crate::{
    Observation, Refusal,
    derived::encryption::{configured, has_completed},
    state::EncryptionPass,
};

/// Checks that every API server has completed the previous pass, with the same key as this host.
pub(super) fn may_pass(seen: &Observation, step: &EncryptionPass) -> Result<(), Refusal> {
    let Some(previous) = step.pass.previous() else {
        return Ok(());
    };
    let key_of = |node| -> Result<Option<String>, Refusal> {
        let own = configured(seen.host(node)?)?;
        Ok(own.and_then(|own| own.key(&step.key).map(str::to_owned)))
    };
    let key = key_of(&step.node.name)?;
    for node in &step.nodes {
        if !has_completed(seen.host(node)?, &step.key, previous)? || key_of(node)? != key {
            return Err(Refusal::EncryptionDiffers {
                node: node.clone(),
                writer: step.node.name.to_string(),
                what: format!(
                    "it has not completed the previous pass for the key {}",
                    step.key
                ),
            });
        }
    }
    Ok(())
}
