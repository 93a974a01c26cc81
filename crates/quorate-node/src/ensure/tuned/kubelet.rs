//! Changes the arguments and the configuration that kubeadm has given to the kubelet, and restarts it. Its pods keep running.

use std::collections::BTreeSet;

use quorate_plan::{
    control_plane::{
        inheritance::{KUBELET, KUBELET_CONFIGURATION},
        pods::API_SERVER,
        settings::{Component, kubelet::Fields},
    },
    kubeadm::machine_fields,
};

use super::Texts;
use crate::{
    ensure::{Work, config_map, kubelet, own_api, static_pods::HEALTHY_WITHIN},
    error::ActionError,
    facts::broken_files::KUBELET_FLAGS as FLAGS,
    kubernetes::kubelet_config,
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

const ASSIGNMENT: &str = "KUBELET_KUBEADM_ARGS=\"";

/// The kubelet's files with the new settings instead of the old ones.
pub(super) fn edited(
    work: &Work<'_>,
    old: &Component,
    new: &Component,
) -> Result<Texts, ActionError> {
    let mut texts = Texts::from([(KUBELET.to_owned(), arguments(work.paths, old, new)?)]);
    let (old, new) = (old.config.own(), new.config.own());
    if old.is_empty() && new.is_empty() {
        return Ok(texts);
    }
    let running = work.seen.host(work.node)?.kubelet.get()?.as_ref();
    let read = running.and_then(|kubelet| kubelet.arguments().values.remove("config"));
    if read.as_deref() != Some(kubelet_config::FILE) {
        return Err(ActionError::new(
            format!("this host's kubelet does not read {}", kubelet_config::FILE),
            "name that file with its argument `--config`, or use `kubelet.extraArgs` instead of `config`",
        ));
    }
    let text = kubelet_config::of_host(work.paths, &old, &new, &defaults(work)?)?;
    texts.insert(KUBELET_CONFIGURATION.to_owned(), text);
    Ok(texts)
}

fn defaults(work: &Work<'_>) -> Result<Fields, ActionError> {
    Ok(machine_fields(
        work.seen.host(work.node)?.machine.get()?.kind(),
    ))
}

/// On a control-plane node, writes the common fields into the ConfigMap from which `kubeadm join` and `kubeadm upgrade` render the file.
pub(super) async fn store(
    work: &Work<'_>,
    old: &Component,
    new: &Component,
) -> Result<(), ActionError> {
    let (old, new) = (&old.config.common, &new.config.common);
    if (old.is_empty() && new.is_empty()) || !work.paths.manifest(API_SERVER).exists() {
        return Ok(());
    }
    let (place, defaults) = (
        ("kube-system", KUBELET_CONFIGURATION, "kubelet"),
        defaults(work)?,
    );
    config_map::edit(work, &own_api(work)?, place, |text| {
        kubelet_config::edited(text, old, new, &defaults).ok_or_else(|| {
            ActionError::new(
                "the ConfigMap kube-system/kubelet-config has no valid KubeletConfiguration",
                "correct it with `kubectl edit`, and run the command again",
            )
        })
    })
    .await
}

/// The text of [`FLAGS`] with the new arguments instead of the old ones.
fn arguments(paths: &Paths, old: &Component, new: &Component) -> Result<String, FileError> {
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

/// Restarts the kubelet with these files.
pub(super) async fn switch(work: &Work<'_>, texts: &Texts) -> Result<(), ActionError> {
    if let Some(text) = texts.get(KUBELET_CONFIGURATION) {
        kubelet_config::write(work.paths, text)?;
    }
    durable::write(&work.paths.at(FLAGS), texts[KUBELET].as_bytes(), 0o644)?;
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
