//! Quorate takes over an encryption configuration that the owner wrote.

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::{
    cluster::{Cluster, OWN_API},
    keys, secrets,
};
use crate::{
    backup::{encrypted::encrypt_on, restore::ends_with},
    harness::stage::Stage,
};

const NODE: &str = "cp-1";
const RESOURCES: [&str; 2] = ["secrets", "configmaps"];

/// Runs the scenario `encryption-take-over`.
pub fn run(stage: &mut Stage) -> Result<()> {
    let cluster = &Cluster::create(stage, "live-take-over", "172.31.173.0/24", (1, 0), 20, "")?;
    let (file, hosts) = (&cluster.file, &cluster.hosts);
    let owners = encrypt_on(stage, hosts, file, &[NODE], &RESOURCES.join(", "))?;
    // The ConfigMaps of the cluster stay unencrypted, so etcd has both forms.
    let write = format!(
        "{OWN_API} get secrets -A -o json | {OWN_API} replace -f -
         {OWN_API} create configmap saved --from-literal=key=of-the-owner"
    );
    hosts.run(NODE, &write)?;
    stage.tell(cluster.name, Happened::ByHand);
    keys::state_is(stage, cluster, "owner", 0)?;

    let manifest = || hosts.run(NODE, "cat /etc/kubernetes/manifests/kube-apiserver.yaml");
    let before = manifest()?;
    let rotate = ["encryption", "rotate", "--yes", "-f", file];
    ends_with(stage, &rotate, 3, "refused[encryption-not-managed]")?;
    stage.check("the manifest is unchanged", manifest()? == before);
    secrets::are_stored_with(stage, hosts, NODE, "secrets", ("aescbc", "one"))?;

    stage.succeed(&[&rotate[..], &["--take-over"]].concat())?;
    let key = keys::only(stage, cluster)?;
    secrets::are_stored_with(stage, hosts, NODE, "configmaps", ("secretbox", &key.name))?;
    let read = format!("{OWN_API} get configmap saved -o yaml | grep -q of-the-owner");
    cluster.check_on(stage, NODE, "the ConfigMap has its value", &read);
    // The owner's own file may stay.
    keys::is_gone(stage, cluster, &owners, "/etc/kubernetes/pki")?;
    cluster.check(stage)
}
