//! Checks the cluster that a newcomer has after the first `quorate apply`.

use std::{fs, time::Duration};

use anyhow::Result;

use super::cluster::{Cluster, HOSTS, pause_image};
use crate::harness::{
    judge::{Api, listings, same},
    stage::{Stage, said},
};

/// A pod that looks up a service. No image has a resolver, so it runs the host's `getent`, with the pod's own network and `resolv.conf`.
const RESOLVER: &str = "\
apiVersion: v1
kind: Pod
metadata: { name: resolver }
spec:
  nodeName: cp-2
  restartPolicy: OnFailure
  containers:
  - name: getent
    image: IMAGE
    command: [/usr/bin/getent, hosts, kubernetes.default]
    volumeMounts:
    - { name: usr, mountPath: /usr, readOnly: true }
    - { name: lib, mountPath: /lib, readOnly: true }
    - { name: lib64, mountPath: /lib64, readOnly: true }
  volumes:
  - { name: usr, hostPath: { path: /usr } }
  - { name: lib, hostPath: { path: /lib } }
  - { name: lib64, hostPath: { path: /lib64 } }
";

/// Runs this scenario.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let Cluster {
        hosts,
        file,
        api,
        registry,
        repositories,
        ..
    } = &*cluster;
    let names = HOSTS.map(|(host, _)| host);
    for host in names {
        let pulled = registry.pulled_by(hosts.address(host)?);
        let official = [
            "kube-apiserver",
            "etcd",
            "coredns/coredns",
            "flannel-io/flannel-cni-plugin",
        ];
        stage.check(
            &format!("{host} has pulled the images by their official names: {pulled:?}"),
            official.iter().all(|name| pulled.contains(*name)),
        );
        stage.check(&format!("{host} has no etcdutl but that of a pinned second image, and a backup"), hosts.holds(host,
 "test ! -e /proc/$(pgrep -xo etcd)/root/usr/local/bin/etcdutl -a -z \"$(command -v etcdutl)\"
                ctr -n k8s.io images list | grep 'etcd:3.6.5-0.*pinned'; ls /var/lib/quorate/backups/*.age"));
        stage.check_eq(
            &format!("{host} has the newest revision of its kubelet"),
            &hosts.run(host, "dpkg-query --show --showformat='${Version}' kubelet")?,
            &repositories.version,
        );
        stage.check(
            &format!("{host} has a kubelet from a package, and no bundle"),
            hosts.holds(
                host,
                "dpkg -S /usr/bin/kubelet; test -z \"$(ls /var/lib/quorate/bundles)\"",
            ),
        );
    }

    let before = listings(hosts, &names)?;
    let again = said(&stage.succeed(&["apply", "--yes", "-f", file])?);
    stage.check(
        "a second apply has nothing to do",
        again.contains("nothing to do"),
    );
    same(
        stage,
        "and changed no file",
        &listings(hosts, &names)?,
        &before,
    );
    resolves(stage, api)
}

/// Checks that a pod resolves a service's name, which needs Flannel with its plugin, kube-proxy and CoreDNS.
fn resolves(stage: &mut Stage, api: &Api) -> Result<()> {
    let pod = stage.directory.join("resolver.yaml");
    fs::write(&pod, RESOLVER.replace("IMAGE", &pause_image(stage)?))?;
    api.kubectl(stage, &["apply", "-f", &pod.display().to_string()])?;
    stage.wait(
        "a pod resolves `kubernetes.default`",
        Duration::from_secs(60),
        |stage| {
            api.kubectl(stage, &["logs", "resolver"])
                .is_ok_and(|log| log.starts_with("10.96.0.1 "))
        },
    );
    api.kubectl(stage, &["delete", "pod", "resolver"]).map(drop)
}
