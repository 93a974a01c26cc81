//! Restarts the readers of changed keys and CAs. A record names them from before the change until after the restart, so that an observation never
//! takes a file for what a component runs with.

use quorate_plan::observation::Unloaded;
use serde_json::Value;

use super::{Work, static_pods};
use crate::{
    error::ActionError,
    facts::maintenance::UNLOADED,
    kubernetes::{manifest, yaml},
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
    utc,
};

/// The annotation that makes the kubelet replace a static pod. A process that only ends would be started again after a growing delay.
const RESTARTED: &str = "quorate/restarted";

pub(super) fn read(paths: &Paths) -> Result<Unloaded, FileError> {
    Ok(durable::read_json(&paths.state(UNLOADED))?.unwrap_or_default())
}

/// Changes the record.
pub(super) fn edit(paths: &Paths, change: impl FnOnce(&mut Unloaded)) -> Result<(), FileError> {
    let mut record = read(paths)?;
    change(&mut record);
    match record.is_empty() {
        true => durable::remove(&paths.state(UNLOADED)),
        false => durable::write_json(&paths.state(UNLOADED), &record),
    }
}

/// Replaces these static pods, with the manifests that `change` makes of theirs. Waits until they are healthy.
pub(super) async fn restart(
    work: &Work<'_>,
    pods: &[&str],
    change: impl Fn(&mut Value) -> Option<()>,
) -> Result<(), ActionError> {
    let mut texts = static_pods::Manifests::new();
    for pod in pods {
        let text = stamped(
            &static_pods::read(work, pod)?,
            &utc::now_ms().to_string(),
            &change,
        );
        let invalid =
            || FileError::senseless(&work.paths.manifest(pod), "it is no manifest of a pod");
        texts.insert((*pod).to_owned(), text.ok_or_else(invalid)?);
    }
    Box::pin(static_pods::switch(work, &texts)).await
}

/// The changed manifest with a new annotation. In kubeadm's layout, it keeps its comments.
fn stamped(text: &str, stamp: &str, change: impl Fn(&mut Value) -> Option<()>) -> Option<String> {
    const ANNOTATIONS: &str = "\n  annotations:\n";
    let mut wanted = yaml::parse(text)?;
    change(&mut wanted)?;
    let metadata = wanted.get_mut("metadata")?.as_object_mut()?;
    let annotations = metadata.entry("annotations").or_insert(Value::Null);
    let mut all = annotations.as_object().cloned().unwrap_or_default();
    all.insert(RESTARTED.to_owned(), stamp.into());
    *annotations = all.into();
    let others = text
        .split_inclusive('\n')
        .filter(|line| !line.trim_start().starts_with(RESTARTED));
    let line = format!("{ANNOTATIONS}    {RESTARTED}: \"{stamp}\"\n");
    let in_place = String::from_iter(others).replacen(ANNOTATIONS, &line, 1);
    manifest::text(&in_place, &wanted).or_else(|| yaml::write(&wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_has_one_stamp_and_keeps_its_comments() {
        let kubeadms = "# ours\nmetadata:\n  annotations:\n    a: b\n  name: etcd\n";
        for text in [kubeadms, r#"{"metadata": {"name": "etcd"}}"#] {
            let once = stamped(text, "1", |_| Some(())).unwrap();
            let twice = stamped(&once, "2", |_| Some(())).unwrap();
            let read = yaml::parse(&twice).unwrap();
            assert_eq!(read["metadata"]["annotations"][RESTARTED], "2");
            assert_eq!(read["metadata"]["name"], "etcd");
            assert_eq!(twice.contains("# ours"), text == kubeadms);
        }
    }
}
