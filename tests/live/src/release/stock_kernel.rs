//! What hosts that share this machine's kernel cannot show. A cluster is too slow in the emulator, so single steps of its plan are requested.

use std::{fs, time::Duration};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::guest::{self, ADDRESS, Guest, NAME, QUORATE};
use crate::{
    backup::restore::ends_with,
    harness::{programs::shell, stage::Stage},
};

const SHARED: &str = "172.31.144.9";
const PLAN: [&str; 5] = ["plan", "--timeout-scale", "5", "--out", "saved.plan"];

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    let power = Guest::make(stage)?;
    check(
        stage,
        "the guest has cgroup v2 and enforcing SELinux, and no br_netfilter",
        "grep memory /sys/fs/cgroup/cgroup.controllers; getenforce | grep Enforcing; test ! -e /proc/sys/net/bridge",
    );
    let steps = &mut Steps::plan(stage)?;
    // The owner has loaded the module by hand. From now on, only what is synced reaches the disk.
    guest::run(
        stage,
        "modprobe br_netfilter; sync; sysctl vm.dirty_writeback_centisecs=0 vm.dirty_background_ratio=50 vm.dirty_ratio=60",
    )?;
    steps.take(stage, &["prepared", "balancer", "components"])?;
    units(stage, steps)?;

    steps.take(stage, &["images", "authority"])?;
    guest::run(stage, "echo lost >/root/unsynced")?;
    steps.take(stage, &["certificates"])?;
    let sums = "find /etc/kubernetes /var/lib/containerd/*.overlayfs/snapshots -type f -exec sha256sum {} + | sort";
    let before = guest::run(stage, sums)?;
    drop(power);
    let _power = Guest::boot(stage)?;
    check(
        stage,
        "the power cut has lost a write that was not synced",
        "test ! -s /root/unsynced",
    );
    stage.check(
        "there were an image and kubeconfigs",
        before.contains("/pause") && before.contains("scheduler.conf"),
    );
    stage.check_eq("they are intact", &guest::run(stage, sums)?, &before);

    let boot = guest::run(
        stage,
        "tr -d '\\n' </proc/sys/kernel/random/boot_id; systemd-run --quiet --on-active=1 --timer-property=AccuracySec=1 systemctl reboot",
    )?;
    guest::booted(
        stage,
        &format!("grep -v {boot} /proc/sys/kernel/random/boot_id"),
    )?;
    check(
        stage,
        "after a reboot, the kernel has the module and the settings",
        "grep 1 /proc/sys/net/bridge/bridge-nf-call-iptables; grep 1 /proc/sys/net/ipv4/ip_forward",
    );
    check(
        stage,
        "and the units run",
        "for unit in containerd quorate-lb quorate-keepalived quorate-shared-address quorate-backup.timer; do systemctl is-active $unit; done",
    );
    check(
        stage,
        "a container gets its memory limit from cgroup v2",
        &format!(
            "ctr -n k8s.io run --detach --null-io --memory-limit 67108864 {} limited; grep 67108864 /sys/fs/cgroup/k8s.io/limited/memory.max",
            stage.image("pause")?
        ),
    );
    local_host(stage)
}

fn check(stage: &mut Stage, what: &str, script: &str) {
    let error = guest::run(stage, script)
        .err()
        .map(|error| error.to_string());
    stage.check_eq(what, &error, &None);
}

/// The load balancer, the shared address and the backup timer under SELinux.
fn units(stage: &mut Stage, steps: &mut Steps) -> Result<()> {
    steps.take(stage, &["backupsScheduled"])?;
    // The backup gets as far as etcd's missing certificates. Debian's policy would also start a program with another label.
    let has_run = "grep pki/etcd /var/lib/quorate/backup-failure.txt; ls -LZ /proc/$(systemctl show --value -p MainPID quorate-lb)/exe | grep :bin_t:";
    check(
        stage,
        "systemd starts the backup and the load balancer",
        has_run,
    );
    check(stage, "the units are made those of earlier releases",
        "sed -i s,/usr/local/sbin,/var/lib/quorate/bin, /etc/systemd/system/quorate-{lb,backup}.service; rm /usr/local/sbin/quorate-* /var/lib/quorate/backup-failure.txt
         systemctl daemon-reload; systemctl restart quorate-lb");
    steps.take(stage, &["balancer", "backupsScheduled"])?;
    check(stage, "they are migrated", has_run);
    // A load balancer without an API server closes connections, and keepalived would not take the address.
    guest::run(
        stage,
        "systemctl stop quorate-lb; setsid -f socat TCP-LISTEN:7443,fork,reuseaddr PIPE </dev/null >/dev/null 2>&1",
    )?;
    steps.take(stage, &["sharedAddress"])?;
    check(
        stage,
        "the watchdog restores the redirection",
        "nft flush ruleset; timeout 30 sh -c 'until nft list ruleset | grep redirect; do sleep 1; done'",
    );
    // Their checks keep an emulated processor busy.
    guest::run(stage, "systemctl stop quorate-keepalived").map(drop)
}

/// The guest is the machine of a local host, which needs the module too.
fn local_host(stage: &mut Stage) -> Result<()> {
    guest::run(stage, &format!(
        "setenforce 0; systemctl stop quorate-keepalived; modprobe -r br_netfilter
         {QUORATE} init --control-plane-nodes 1 --workers 0 --kubernetes {} --bundle /var/lib/quorate/bundles/*
         setsid {QUORATE} apply --yes --timeout-scale 5 </dev/null >apply.log 2>&1 & echo $! >apply.pid", stage.kubernetes()))?;
    let prepared = "timeout 60 sh -c 'until test -s /var/lib/quorate/local/clusters/*/hosts/cp-1/upper/etc/sysctl.d/90-quorate.conf; do sleep 3; done'";
    if !stage.wait(
        "a local host boots and is prepared",
        Duration::from_secs(400),
        |stage| guest::run(stage, prepared).is_ok(),
    ) {
        stage.say(&guest::run(stage, "tail -n 30 apply.log")?);
    }
    check(
        stage,
        "the plan has named the module, and the machine's own bridges stay unfiltered",
        "grep 'br_netfilter: not loaded' apply.log; grep 0 /proc/sys/net/bridge/bridge-nf-call-iptables",
    );
    check(
        stage,
        "it is destroyed",
        &format!(
            "kill -9 $(cat apply.pid); {QUORATE} destroy --yes 2>destroy.log; ! grep 'is - again' destroy.log"
        ),
    );
    Ok(())
}

/// The saved plan of a cluster with the guest as its only node.
struct Steps {
    saved: Value,
    fence: u64,
}

impl Steps {
    /// The first plan is refused, because a module is missing.
    fn plan(stage: &mut Stage) -> Result<Self> {
        fs::write(
            stage.directory.join("cluster.yaml"),
            format!(
                "apiVersion: quorate/v1\nname: {NAME}\nkubernetes: {}\n\
             endpoint: {{ host: api.guest.internal, hostsFile: managed, balancer: {{ on: controlPlane, address: {SHARED} }} }}\n\
             controlPlane: {{ hosts: [{{ name: cp-1, address: {ADDRESS} }}] }}\n\
             backups: {{ recipients: ['{}'] }}\nprovider: {{ kind: ssh, identity: guest.key }}\ncomponents: {{ source: bundle, path: {} }}\n",
                stage.kubernetes(),
                shell(stage, "cat guest.key.pub")?.trim(),
                stage.bundle.display()
            ),
        )?;
        let fingerprint = shell(stage, "ssh-keygen -lf guest.known | cut -d' ' -f2")?;
        stage.succeed(&["trust", "--expect", fingerprint.trim()])?;
        guest::run(stage, "rm $(modinfo -n br_netfilter)")?;
        let refusal = ends_with(
            stage,
            &PLAN,
            3,
            "modules of the running kernel (br_netfilter)",
        )?;
        let command = refusal
            .split_once("none: run `")
            .and_then(|(_, rest)| rest.split('`').next());
        guest::run(stage, command.context("the refusal has a command")?)?;
        stage.succeed(&PLAN)?;
        Ok(Self {
            saved: serde_json::from_slice(&fs::read(stage.directory.join("saved.plan"))?)?,
            fence: 0,
        })
    }

    /// Requests the first step with each of these end states. Of the images, only `pause` is imported.
    fn take(&mut self, stage: &mut Stage, names: &[&str]) -> Result<()> {
        self.fence += 1;
        let operator = json!({ "user": "test", "machine": "test", "pid": 1, "run": "test" });
        let mut calls = vec![
            json!({ "claim": { "fence": self.fence, "operator": operator, "since": 0, "intent": self.saved["intent"] } }),
        ];
        let stages = self.saved["plan"]["stages"]
            .as_array()
            .context("the plan has stages")?;
        for name in names {
            let (change, mut ensure) = stages
                .iter()
                .find_map(|one| {
                    let mut states = one["steps"]
                        .as_array()?
                        .iter()
                        .map(|step| &step["ensure"]["host"]);
                    Some((
                        &one["change"],
                        states.find(|state| state.get(name).is_some())?.clone(),
                    ))
                })
                .with_context(|| format!("the plan has no step `{name}`"))?;
            if *name == "images" {
                ensure["images"]["images"] = json!([stage.image("pause")?]);
            }
            let nothing =
                json!({ "hosts": {}, "etcd": {}, "api": {}, "infra": {}, "sightings": {} });
            calls.push(json!({ "ensure": { "fence": self.fence, "ensure": ensure, "change": change, "sealed": [], "accepted": [], "testimony": nothing } }));
        }
        calls.push(json!({ "release": self.fence }));
        let result = guest::call(stage, &calls);
        stage.check(&format!("the guest reaches {names:?}"), result.is_ok());
        result.with_context(|| guest::run(stage, "journalctl -b -n 50").unwrap_or_default())
    }
}
