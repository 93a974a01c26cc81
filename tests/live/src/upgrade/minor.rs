//! Upgrades to the next minor version: of a cluster that Quorate created ([`run`]), and of one that kubeadm created ([`existing`]).

use std::{collections::BTreeSet, fs, path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Result, bail};

use crate::{
    convert::existing::{self, NODES},
    harness::{
        bare::Bare,
        load::Load,
        pages::{self, Reading},
        stage::{Stage, said, tail},
    },
};

const NEW: &str = "1.36.8";

/// A feature gate that the old version knows, and the new one rejects.
const REMOVED_GATE: &str = "TopologyAwareHints";

const SCHEDULER: &str = "/etc/kubernetes/manifests/kube-scheduler.yaml";
pub const KUBECTL: &str = "kubectl --kubeconfig /etc/kubernetes/admin.conf";

/// Runs the case `upgrade`.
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

    parts.push(("rollback of a control-plane node", load.now()));
    let image = format!("quorate.local/kube-scheduler:v{NEW}");
    hosts.run(
        "cp-2",
        &format!(
            "ctr -n k8s.io images tag --force {} {image}",
            stage.image("pause")?
        ),
    )?;
    let manifests = || hosts.run("cp-2", "sha256sum /etc/kubernetes/manifests/*");
    let before = manifests()?;
    stops(
        stage,
        &upgrade,
        &["kube-scheduler", "the previous version is healthy"],
    )?;
    stage.check_eq("it has its previous manifests", &manifests()?, &before);
    hosts.run("cp-2", &format!("ctr -n k8s.io images rm {image}"))?;

    parts.push(("rollback of an add-on", load.now()));
    roll_back_dns(stage, &hosts, &upgrade)?;

    parts.push(("the other nodes", load.now()));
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
    upgraded(stage, &hosts, &file)?;
    // A new node is compared with the upgraded ones before it joins.
    stage.succeed(&["replace", "cp-3", "--yes", "-f", &file])?;
    Ok(())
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

/// Runs the case `upgrade-existing`.
pub fn existing(stage: &mut Stage) -> Result<()> {
    let (foreign, file) = existing::adopted(stage)?;
    let hosts = &foreign.hosts;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    let old = package("/usr/local/bin", stage.kubernetes());
    hosts.run(
        "w-1",
        &format!("{old}\ndpkg -i kubelet.deb; apt-mark hold kubelet"),
    )?;
    let webhook = "{ apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: { name: gone }, webhooks: \
        [{ name: gone.example.org, sideEffects: None, admissionReviewVersions: [v1], clientConfig: { service: { namespace: default, name: gone } } }] }";
    foreign.on_first_node(&format!("echo '---\n{webhook}' | kubectl create -f -"))?;
    name_version(stage, &file, NEW)?;
    let upgrade = ["upgrade", "--yes", "-f", &file];
    stops(
        stage,
        &upgrade,
        &[
            &format!("registry.k8s.io/kube-proxy:v{NEW}"),
            "the package kubelet",
            "default/gone",
        ],
    )?;

    hosts.run("w-1", &package("/var/lib/quorate/bundles/*/bin", NEW))?;
    for node in NODES {
        hosts.run(node, &format!(
            "cd /var/lib/quorate/bundles/*/
            for image in $(bin/kubeadm config images list --kubernetes-version v{NEW}); do
              name=${{image##*/}}; name=${{name%:*}}
              ctr -n k8s.io images import images/$name.tar
              ctr -n k8s.io images tag --force $(ctr -n k8s.io images ls -q | grep quorate.local/$name:) $image
            done"))?;
    }
    let upgrade = [&upgrade[..], &["--accept", "upgrade-risk=cp-1"]].concat();
    let mut process = stage.command(&upgrade).stdout(Stdio::null()).spawn()?;
    stage.wait(
        "the second node is being switched",
        Duration::from_secs(400),
        |_| {
            hosts.holds(
                "cp-2",
                &format!("grep -q {NEW} /etc/kubernetes/manifests/kube-apiserver.yaml"),
            ) || !matches!(process.try_wait(), Ok(None))
        },
    );
    stage.check(
        "the command is still running",
        process.try_wait()?.is_none(),
    );
    process.kill()?;
    process.wait()?;
    hosts.power_off("cp-2")?;
    hosts.power_on("cp-2")?;
    stage.succeed(&upgrade)?;
    stage.check(
        "the package is upgraded and held",
        hosts.holds("w-1", &format!("dpkg -l kubelet | grep '^hi.*{NEW}'")),
    );
    let etcd = format!(
        "grep $(kubeadm config images list --kubernetes-version v{NEW} | grep etcd) /etc/kubernetes/manifests/etcd.yaml"
    );
    stage.check(
        "etcd has the image that the new kubeadm names",
        hosts.holds("cp-2", &etcd),
    );
    stage.check(
        "kubeadm's configuration keeps its settings",
        foreign
            .on_first_node("kubectl -n kube-system get cm kubeadm-config -o yaml")?
            .contains("event-ttl"),
    );
    upgraded(stage, hosts, &file)
}

/// A script that makes the kubelet in this folder the only package of the host's only repository.
fn package(folder: &str, version: &str) -> String {
    format!(
        "mkdir -p /srv/apt/tree/DEBIAN /srv/apt/tree/usr/local/bin; cd /srv/apt; cp {folder}/kubelet tree/usr/local/bin
        printf 'Package: kubelet\\nVersion: {version}-1.1\\nArchitecture: amd64\\nMaintainer: none\\nDescription: kubelet\\n' | tee Packages >tree/DEBIAN/control
        dpkg-deb -Znone --build tree kubelet.deb
        printf 'Filename: ./kubelet.deb\\nSize: %s\\nSHA256: %s\\n' $(stat -c %s kubelet.deb) $(sha256sum kubelet.deb | cut -c-64) >>Packages
        rm -f /etc/apt/sources.list.d/*; echo 'deb [trusted=yes] copy:/srv/apt ./' >/etc/apt/sources.list"
    )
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

fn upgraded(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    let ask = |what: &str| hosts.run("cp-1", &format!("{KUBECTL} {what}"));
    let nodes = ask("get nodes --no-headers")?;
    stage.check_eq(
        "all nodes accept pods with the new kubelet",
        &nodes
            .lines()
            .filter(|line| line.contains(" Ready ") && line.ends_with(NEW))
            .count(),
        &NODES.len(),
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
        !NODES.iter().any(|node| hosts.holds(node, &left)),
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
