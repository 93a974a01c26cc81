//! Changes the arguments that kubeadm has given to the kubelet, and restarts it. Its pods keep running.

use std::collections::BTreeSet;

use quorate_plan::control_plane::settings::Component;

use crate::{
    ensure::{Work, kubelet, static_pods::HEALTHY_WITHIN},
    error::ActionError,
    facts::broken_files::KUBELET_FLAGS as FLAGS,
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

const ASSIGNMENT: &str = "KUBELET_KUBEADM_ARGS=\"";

/// The text of [`FLAGS`] with the new arguments instead of the old ones.
pub(super) fn edited(paths: &Paths, old: &Component, new: &Component) -> Result<String, FileError> {
    let file = paths.at(FLAGS);
    let text = durable::read_text(&file)?.unwrap_or_default();
    with_arguments(&text, old, new).ok_or_else(|| {
        FileError::senseless(
            &file,
            format!("expected {ASSIGNMENT}--name=value …\", as kubeadm writes it"),
        )
    })
}

fn with_arguments(text: &str, old: &Component, new: &Component) -> Option<String> {
    let (before, rest) = text.split_once(ASSIGNMENT)?;
    let (words, after) = rest.split_once('"')?;
    let (mut kept, mut replaced) = (Vec::new(), Vec::new());
    for word in words.split_whitespace() {
        let name = word.strip_prefix("--")?.split('=').next()?;
        match old.arguments.contains_key(name) || new.arguments.contains_key(name) {
            true => replaced.push(word.to_owned()),
            false => kept.push(word.to_owned()),
        }
    }
    if BTreeSet::from_iter(replaced) == new.flags().collect() {
        return Some(text.to_owned());
    }
    kept.extend(new.flags());
    Some(format!("{before}{ASSIGNMENT}{}\"{after}", kept.join(" ")))
}

/// Restarts the kubelet with this text.
pub(super) async fn switch(work: &Work<'_>, text: &str) -> Result<(), ActionError> {
    durable::write(&work.paths.at(FLAGS), text.as_bytes(), 0o644)?;
    kubelet::restart(work, HEALTHY_WITHIN).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quorates_arguments_change() {
        let of = |name: &str| Component {
            arguments: [(name.into(), vec!["2".into()])].into(),
            ..Component::default()
        };
        let text = "KUBELET_KUBEADM_ARGS=\"--v=2 --node-ip=10.0.0.1\"\n";
        assert_eq!(with_arguments(text, &of("v"), &of("v")).unwrap(), text);
        assert_eq!(
            with_arguments(text, &of("v"), &of("max-pods")).unwrap(),
            "KUBELET_KUBEADM_ARGS=\"--node-ip=10.0.0.1 --max-pods=2\"\n"
        );
    }
}
