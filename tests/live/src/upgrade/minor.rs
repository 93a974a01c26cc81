//! An upgrade to the next minor version that is blocked, paused and rolled back ([`run`]), and the checks that upgrades share.

use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use anyhow::{Result, bail};

use crate::harness::{
    bare::Bare,
    load::Load,
    owner_settings,
    pages::{self, Reading},
    stage::{Stage, said, tail},
};

pub(super) const NEW: &str = "1.36.8";

const NODES: [&str; 4] = ["cp-1", "cp-2", "cp-3", "w-1"];

/// A feature gate that the old version knows, and the new one rejects.
const REMOVED_GATE: &str = "TopologyAwareHints";

const SCHEDULER: &str = "/etc/kubernetes/manifests/kube-scheduler.yaml";
pub const KUBECTL: &str = "kubectl --kubeconfig /etc/kubernetes/admin.conf";

/// Runs the scenario `upgrade`.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = stage.local_cluster("live-upgrade", "172.31.78.0/24", 3, 1)?;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    let hosts = Bare::open("live-upgrade")?;
    let kubeconfig = stage.directory.join("kubeconfig");
    stage.succeed(&[
        "kubeconfig",
        "-f",
        &file,
        "--out",
        &kubeconfig.display().to_string(),
    ])?;
    let added = owner_settings::add(&hosts, &["cp-2", "w-1"])?;
    owner_settings::await_restart(stage, &hosts, "cp-2", &file);
    name_version(stage, &file, NEW)?;
    let upgrade = ["upgrade", "--yes", "-f", &file];

    let gate = format!("--feature-gates={REMOVED_GATE}=true");
    edit_scheduler(
        stage,
        &hosts,
        &format!("s/^    - kube-scheduler$/&\\n    - {gate}/"),
        REMOVED_GATE,
    )?;
    hosts.run(
        "w-1",
        &format!("echo 'featureGates: {{ {REMOVED_GATE}: true }}' >>/var/lib/kubelet/config.yaml"),
    )?;
    stops(
        stage,
        &upgrade,
        &[
            "the new kube-scheduler rejects",
            "the new kubelet rejects",
            REMOVED_GATE,
        ],
    )?;
    stage.check(
        "nothing was changed",
        !hosts.holds("cp-1", &format!("grep -r {NEW} /etc/kubernetes/manifests")),
    );
    edit_scheduler(
        stage,
        &hosts,
        &format!("s/{gate}/--profiling=false/"),
        "profiling",
    )?;
    hosts.run(
        "w-1",
        &format!("sed -i /{REMOVED_GATE}/d /var/lib/kubelet/config.yaml"),
    )?;

    let load = Load::start(&kubeconfig)?;
    let mut parts = vec![("first control-plane node", load.now())];
    let paused = stage.succeed(&[&upgrade[..], &["--pause-after", "cp-1"]].concat())?;
    stage.check(
        "two versions serve",
        said(&paused).contains(&format!("and {NEW}")),
    );
    stops(
        stage,
        &["apply", "--yes", "-f", &file],
        &["upgrade-unfinished"],
    )?;

    parts.push((
        "the other control-plane nodes; rollback of an add-on",
        load.now(),
    ));
    roll_back_dns(stage, &hosts, &upgrade)?;

    parts.push(("the kubelets", load.now()));
    hosts.run(
        "w-1",
        &format!("echo KUBELET_EXTRA_ARGS={gate} >/etc/default/kubelet"),
    )?;
    stops(
        stage,
        &upgrade,
        &["w-1: the kubelet runs", "it was rolled back"],
    )?;
    stage.check(
        "the worker runs its previous kubelet",
        hosts.holds(
            "w-1",
            &format!(
                "systemctl is-active kubelet; kubelet --version | grep {}",
                stage.kubernetes()
            ),
        ),
    );
    hosts.run("w-1", "rm /etc/default/kubelet")?;
    let directory = stage.directory.clone();
    pages::run(
        stage,
        "upgrade",
        &Reading {
            words: &[("cluster.yaml", &file)],
            directory: &directory,
            after: &|_, _| Ok(()),
        },
    )?;
    load.finish(stage, &parts)?;

    stage.check(
        "a manual change is kept",
        hosts.holds("cp-3", &format!("grep profiling=false {SCHEDULER}")),
    );
    owner_settings::check(stage, &hosts, &added);
    upgraded(stage, &hosts, &NODES, &file)
}

/// Runs the upgrade with an image of CoreDNS that never becomes ready, and repairs that image.
fn roll_back_dns(stage: &mut Stage, hosts: &Bare, upgrade: &[&str]) -> Result<()> {
    let new = stage.with_bundle(NEW, |stage| Ok(stage.image("coredns")?.to_owned()))?;
    let (tag, pause) = ("ctr -n k8s.io images tag --force", stage.image("pause")?);
    for node in NODES {
        hosts.run(
            node,
            &format!("{tag} {new} {new}-kept; {tag} {pause} {new}"),
        )?;
    }
    let dns = format!("{KUBECTL} -n kube-system get deployment coredns");
    let image = format!("{dns} -o jsonpath={{.spec.template.spec.containers[0].image}}");
    let before = hosts.run("cp-1", &image)?;
    stops(stage, upgrade, &[&format!("it has {before} again")])?;
    let after = hosts.run("cp-1", &image)?;
    stage.check_eq("CoreDNS has its previous image", &after, &before);
    stage.wait("all its pods are ready", Duration::from_secs(120), |_| {
        hosts.holds("cp-1", &format!("{dns} | grep -E ' 2/2 +2 +2 '"))
    });
    // A new tag has no labels, and `apply` would pin the image again.
    let pin = format!("ctr -n k8s.io images label {new} io.cri-containerd.pinned=pinned");
    for node in NODES {
        hosts.run(node, &format!("{tag} {new}-kept {new}; {pin}"))?;
    }
    Ok(())
}

/// Names another version and its bundle in the cluster file.
pub fn name_version(stage: &Stage, file: &str, version: &str) -> Result<()> {
    let bundle: PathBuf = stage.bundle.with_file_name(version);
    // The path of a bundle ends with its version.
    let text = fs::read_to_string(file)?.replace(stage.kubernetes(), version);
    Ok(fs::write(
        file,
        text.replace(
            "source: hosts",
            &format!("source: bundle, path: {}", bundle.display()),
        ),
    )?)
}

/// Edits the scheduler's manifest on cp-3, and waits until its pod is ready with that word.
fn edit_scheduler(stage: &mut Stage, hosts: &Bare, edit: &str, word: &str) -> Result<()> {
    hosts.run("cp-3", &format!("sed '{edit}' {SCHEDULER} >/etc/kubernetes/edited; mv /etc/kubernetes/edited {SCHEDULER}"))?;
    let pod = format!(
        "{KUBECTL} -n kube-system get pod kube-scheduler-cp-3 -o jsonpath='{{.spec.containers[0].command}} ready={{.status.containerStatuses[0].ready}}'"
    );
    stage.wait(
        "the edited scheduler runs",
        Duration::from_secs(120),
        |_| hosts.holds("cp-3", &format!("{pod} | grep '{word}.* ready=true'")),
    );
    Ok(())
}

/// Runs a command that has to fail with all of these words.
pub fn stops(stage: &mut Stage, command: &[&str], words: &[&str]) -> Result<()> {
    let output = stage.quorate(command)?;
    let text = said(&output);
    stage.say(&tail(&text, 14));
    if output.status.success() {
        bail!("`quorate {}` has succeeded", command[0]);
    }
    for word in words {
        stage.check(
            &format!("it stops with `{word}`"),
            tail(&text, 30).contains(word),
        );
    }
    Ok(())
}

/// Checks that these nodes, their pods and the add-ons run [`NEW`].
pub(super) fn upgraded(stage: &mut Stage, hosts: &Bare, names: &[&str], file: &str) -> Result<()> {
    let ask = |what: &str| hosts.run("cp-1", &format!("{KUBECTL} {what}"));
    let nodes = ask("get nodes --no-headers")?;
    stage.check_eq(
        "all nodes accept pods with the new kubelet",
        &nodes
            .lines()
            .filter(|line| line.contains(" Ready ") && line.ends_with(NEW))
            .count(),
        &names.len(),
    );
    let images = ask("-n kube-system get pods -o jsonpath={.items[*].spec.containers[0].image}")?;
    let tags: BTreeSet<&str> = images
        .split_whitespace()
        .filter(|image| image.contains("/kube-"))
        .filter_map(|image| image.rsplit(":v").next())
        .collect();
    stage.check_eq(
        "all of Kubernetes' pods run the new version",
        &tags,
        &[NEW].into(),
    );
    let old_dns = stage
        .image("coredns")?
        .rsplit('/')
        .next()
        .unwrap_or_default()
        .to_owned();
    stage.check(
        "CoreDNS is upgraded",
        images.contains("coredns:") && !images.contains(&old_dns),
    );
    let left = format!(
        "ls /var/lib/quorate/upgrade* || ctr -n k8s.io images ls | grep {}.*=pinned",
        stage.kubernetes()
    );
    stage.check(
        "nothing of the previous version is held",
        !names.iter().any(|node| hosts.holds(node, &left)),
    );
    is_complete(stage, file)
}

/// Checks that an upgrade has left nothing to do.
pub fn is_complete(stage: &mut Stage, file: &str) -> Result<()> {
    for command in ["upgrade", "apply"] {
        let again = stage.succeed(&[command, "--yes", "-f", file])?;
        stage.check(
            &format!("`{command}` has nothing to do"),
            said(&again).contains("nothing to do"),
        );
    }
    Ok(())
}
