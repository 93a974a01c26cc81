//! The cluster's owner changes files and rights on purpose. No command undoes that without their consent.

use std::time::Duration;

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::cluster::{CONTROL_PLANE, Cluster, NAME};
use crate::{
    create::bring_up::healthy,
    harness::{
        judge::reach_services,
        owner_settings,
        stage::{Stage, said},
    },
};

const CONFIG: &str = "/etc/containerd/config.toml";
const MANIFEST: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";
const WITHIN: Duration = Duration::from_secs(180);

/// Runs a command after changes that the model does not know, and returns its output.
fn run(stage: &mut Stage, cluster: &Cluster, command: &[&str]) -> Result<String> {
    for _ in 0..3 {
        stage.tell(NAME, Happened::ByHand);
    }
    Ok(said(&stage.succeed(
        &[command, &["--yes", "-f", &cluster.file]].concat(),
    )?))
}

fn runtime(name: &str) -> String {
    format!(
        "[plugins.\"io.containerd.cri.v1.runtime\".containerd.runtimes.{name}]\nruntime_type = \"io.containerd.runc.v2\""
    )
}

/// Runs the scenario `owner-edits`.
pub fn edits(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    runtime_files(stage, cluster)?;
    cgroup_driver(stage, cluster)?;
    flags(stage, cluster)
}

fn runtime_files(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let hosts = &cluster.hosts;
    hosts.run("w-1", &format!(
        "echo '{}' >>{CONFIG}; mkdir /etc/containerd/conf.d; echo '{}' >/etc/containerd/conf.d/own.toml
         cd /opt/cni/bin; cp -L portmap own; echo >>own; mv own portmap; rm /usr/local/bin/kubectl",
        runtime("edited"),
        runtime("imported")
    ))?;
    let text = run(stage, cluster, &["apply"])?;
    stage.check(
        "a notice names the setting",
        text.contains(
            "config.toml (containerd.runtimes.edited.runtime_type), /opt/cni/bin/portmap",
        ),
    );
    let stays = format!(
        "test -e /usr/local/bin/kubectl && grep runtimes.edited {CONFIG} && test ! -L /opt/cni/bin/portmap"
    );
    stage.check(
        "the lost program is back, and the edits stay",
        hosts.holds("w-1", &stays),
    );

    hosts.run(
        "w-1",
        &format!("echo '[mistake' >>{CONFIG}; ! systemctl restart containerd"),
    )?;
    cluster.follow(stage, &["file-edited"], "apply --accept file-edited=w-1")?;
    let replaced = format!(
        "! grep runtimes.edited {CONFIG} && grep -r runtimes.edited /var/lib/quorate/aside"
    );
    stage.check("the edited file is archived", hosts.holds("w-1", &replaced));
    let dump = hosts.run("w-1", "containerd config dump")?;
    stage.check(
        "the imported file adds to Quorate's settings",
        dump.contains("runtimes.imported") && dump.contains("sandbox = 'quorate.local/"),
    );
    stage.check_eq(
        "no notice is left",
        &cluster.assessment(stage)?["notices"],
        &serde_json::Value::Null,
    );
    Ok(())
}

/// The cluster's configuration of kubelets gets the driver that the hosts do not have, as from a first node with the other cgroup version.
fn cgroup_driver(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let driver = || {
        cluster
            .hosts
            .run("w-1", "grep cgroupDriver /var/lib/kubelet/config.yaml")
    };
    let own = driver()?;
    let swap = "kubectl -n kube-system get cm kubelet-config -o yaml |
                sed 's/Driver: systemd/Driver: cgroupfs/; t; s/Driver: cgroupfs/Driver: systemd/' | kubectl replace -f -";
    cluster.as_admin(swap)?;
    run(stage, cluster, &["replace", "w-1"])?;
    stage.check_eq("the worker joins with its own driver", &driver()?, &own);
    reach_services(stage, &cluster.hosts, &["w-1"]);
    cluster.as_admin(swap).map(drop)
}

fn flags(stage: &mut Stage, cluster: &Cluster) -> Result<()> {
    let hosts = &cluster.hosts;
    let edit = format!(
        "sed -e '/- kube-apiserver$/a\\    - --audit-log-path\\n    - /audit/log\\n    - --audit-policy-file=/audit/policy.yaml' \
             -e '/volumeMounts:/a\\    - {{ name: audit, mountPath: /audit }}' \
             -e '/^  volumes:/a\\  - {{ name: audit, hostPath: {{ path: /srv/audit, type: Directory }} }}' {MANIFEST} >/etc/kubernetes/edited
         mv /etc/kubernetes/edited {MANIFEST}"
    );
    let policy = "mkdir -p /srv/audit; echo 'apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{ level: Metadata, resources: [{ resources: [namespaces] }] }]' >/srv/audit/policy.yaml";
    let audits = |stage: &mut Stage, node| {
        stage.wait(
            &format!("the API server of {node} writes an audit log"),
            WITHIN,
            |_| hosts.holds(node, "test -s /srv/audit/log"),
        )
    };
    for node in CONTROL_PLANE {
        hosts.run(node, policy)?;
    }
    for node in ["cp-1", "cp-3"] {
        hosts.run(node, &edit)?;
        audits(stage, node);
    }
    healthy(stage, &cluster.file, WITHIN)?;
    hosts.run("cp-2", &format!("cp {MANIFEST} /root/; rm {MANIFEST}"))?;
    let is_closed = |node| !hosts.holds(node, "ss -ltn | grep ':6443 '");
    stage.wait("the API server of cp-2 stops", WITHIN, |_| {
        is_closed("cp-2")
    });
    cluster.follow(stage, &["file-lost"], "apply")?;
    audits(stage, "cp-2");

    // A new node would lack these flags, so the other scenarios need them removed.
    let original = hosts.run("cp-2", "cat /root/kube-apiserver.yaml")?;
    for node in CONTROL_PLANE {
        let text = original.replace(
            &hosts.address("cp-2")?.to_string(),
            &hosts.address(node)?.to_string(),
        );
        hosts.run(node, &format!("cat >/etc/kubernetes/edited <<'END'\n{text}END\nmv /etc/kubernetes/edited {MANIFEST}"))?;
        let is_plain =
            "ss -ltn | grep ':6443 ' && ! grep -qs 'audit-polic[y]' /proc/[0-9]*/cmdline";
        stage.wait(
            &format!("the API server of {node} restarts"),
            WITHIN,
            |_| hosts.holds(node, is_plain),
        );
    }
    healthy(stage, &cluster.file, WITHIN).map(drop)
}

/// Runs the scenario `owner-settings`.
pub fn settings(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let hosts = &cluster.hosts;
    let mut added = owner_settings::add(hosts, &["cp-2", "w-1"])?;
    owner_settings::await_restart(stage, hosts, "cp-2", &cluster.file);
    owner_settings::lose_objects(hosts, &mut added)?;
    for node in ["cp-2", "w-1"] {
        hosts.run(
            node,
            "rm /usr/local/bin/kubectl; sysctl -qw net.ipv4.ip_forward=0",
        )?;
    }
    hosts.run("cp-2", "systemctl stop quorate-keepalived quorate-lb")?;
    run(stage, cluster, &["apply"])?;
    let text = std::fs::read_to_string(&cluster.file)?;
    std::fs::write(
        &cluster.file,
        text + "kubelet: { extraArgs: { v: 1 } }\nscheduler: { extraArgs: { v: 1 } }\n",
    )?;
    run(stage, cluster, &["tune"])?;
    owner_settings::check(stage, hosts, &added);

    let schedule = ["backup", "schedule", "--every", "6h"];
    let refused = said(&stage.quorate(&[&schedule[..], &["--yes", "-f", &cluster.file]].concat())?);
    stage.check(
        "another schedule needs consent",
        refused.contains("quorate-backup.timer (Documentation)"),
    );
    run(
        stage,
        cluster,
        &[
            "apply",
            "--accept",
            "file-edited=cp-2",
            "--accept",
            "file-edited=w-1",
        ],
    )?;
    let is_archived = "! grep -r byowner /etc/quorate /etc/systemd/system && grep -r byowner /var/lib/quorate/aside/*/etc/quorate";
    stage.check(
        "they are archived and replaced",
        hosts.holds("cp-2", is_archived),
    );

    hosts.run("w-1", &format!(
        "sed -i 's/Cgroup = true/Cgroup = false/; t; s/Cgroup = false/Cgroup = true/' {CONFIG}; systemctl restart containerd"
    ))?;
    cluster.follow(
        stage,
        &["another cgroup driver"],
        "apply --accept file-edited=w-1",
    )?;
    reach_services(stage, hosts, &["w-1"]);
    Ok(())
}

/// Runs the scenario `owner-boot-units`. The units have no record, like those of an earlier release, and are never started.
pub fn boot_units(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    const UNITS: &str =
        "quorate-hosts.service quorate-old-address.service var-lib-quorate-etcd.mount";
    let on_worker = |script: &str| {
        cluster
            .hosts
            .run("w-1", &format!("cd /etc/systemd/system; {script}"))
    };
    let count = |text: &str| on_worker(&format!("grep -l '{text}' {UNITS} | wc -l"));
    on_worker(&format!(
        r#"mkdir -p /etc/cloud; touch /etc/cloud/cloud.cfg; echo '{{"uuid":"12-34"}}' >/var/lib/quorate/etcd-volume.json
           for unit in {UNITS}; do printf '# Written by Quorate\n[Unit]\nDocumentation=man:byowner(8)\n' >$unit; done"#
    ))?;
    let text = run(stage, cluster, &["apply"])?;
    stage.check(
        "a notice names them",
        UNITS.split(' ').all(|unit| text.contains(unit)),
    );
    stage.check_eq("they stay", &count("byowner")?.trim(), &"3");
    run(stage, cluster, &["apply", "--accept", "file-edited=w-1"])?;
    stage.check_eq(
        "they are replaced",
        &count("^ExecStart=\\|^What=")?.trim(),
        &"3",
    );
    let archived = on_worker(&format!(
        "for unit in {UNITS}; do grep -l byowner /var/lib/quorate/aside/*$PWD/$unit; done"
    ))?;
    stage.check_eq("they are archived", &archived.lines().count(), &3);
    on_worker(&format!(
        "rm -rf {UNITS} var-lib-etcd.mount */*etcd-volume.conf */quorate-hosts.service /etc/cloud /var/lib/quorate/etcd-volume.json; systemctl daemon-reload"
    ))?;
    healthy(stage, &cluster.file, WITHIN).map(drop)
}

/// Runs the scenario `owner-revokes`.
pub fn revokes(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    for node in CONTROL_PLANE {
        cluster
            .hosts
            .run(node, "rm -f /etc/kubernetes/super-admin.conf")?;
    }
    cluster.as_admin(
        "kubectl -n kube-system delete configmap/kube-proxy deployment/coredns
         kubectl delete --wait=false clusterrolebinding kubeadm:cluster-admins",
    )?;
    cluster.follow(stage, &["addon-missing"], "apply")?;
    stage.succeed(&["backup", "create", "-f", &cluster.file])?;
    run(stage, cluster, &["replace", "cp-1"])?;
    run(stage, cluster, &["reboot", "w-1"])?;
    let text = run(stage, cluster, &["replace", "w-1"])?;
    stage.check(
        "a notice names the revocation",
        text.contains("admin.conf is revoked"),
    );
    let has_rights = || cluster.as_admin("kubectl get nodes").is_ok();
    stage.check("admin.conf has no rights", !has_rights());
    run(stage, cluster, &["apply", "--accept", "admin-revoked=cp-1"])?;
    stage.check("it has them after the owner's consent", has_rights());
    Ok(())
}
