//! Reads the text of a cluster file. Start at [`parse`]. The text becomes a tree in which every value has its position (`yaml`), the tree becomes
//! typed keys (`raw`, filled by `read`), and these become a [`Spec`] (`check`). Each stage continues after a mistake, so that all mistakes are
//! reported together.

use super::{check, file, findings::Findings, inventory::Inventory, yaml};
use crate::{Spec, primitives::diagnostic::Diagnostic};

/// Reads a cluster file. `file` is its name in messages. The result includes warnings about things that work, but that its author should know.
///
/// The text of a CNI manifest stays empty, because this crate reads no files. The caller has to add it.
///
/// # Errors
/// All mistakes, in the order of the text. Warnings are only returned if there is no mistake.
pub fn parse(text: &str, file: &str) -> Result<(Spec, Vec<Diagnostic>), Vec<Diagnostic>> {
    parse_with(text, file, |_| None)
}

/// Like [`parse`], for callers that can run Terraform. If the file refers to a Terraform configuration, `inventory` gets the configuration's
/// directory and returns its output.
///
/// # Errors
/// Like [`parse`]. The list is empty if `inventory` returned nothing and the rest of the file is right: the caller knows why.
pub fn parse_with(
    text: &str,
    file: &str,
    inventory: impl FnOnce(&str) -> Option<Inventory>,
) -> Result<(Spec, Vec<Diagnostic>), Vec<Diagnostic>> {
    let mut findings = Findings::new(text, file);
    let spec = yaml::tree(&mut findings).and_then(|root| {
        let shape = file::read(&mut findings, &root)?;
        check::check(&mut findings, shape, inventory)
    });
    findings.outcome(spec)
}

/// Whether a valid cluster file has the key `backups`. A [`Spec`] is the same for `backups: false` and for a file without the key: they only differ
/// for the command that creates the cluster.
pub fn mentions_backups(text: &str) -> bool {
    let mut findings = Findings::new(text, "");
    yaml::tree(&mut findings).is_some_and(|root| {
        matches!(&root.value, yaml::Value::Map(entries) if entries.iter().any(|entry| entry.key == "backups"))
    })
}
