//! `site.yml` turns Debian hosts without any Kubernetes component into a cluster. kubelet, kubeadm and kubectl come from a signed package repository,
//! containerd comes from the distribution.
//!
//! Nothing is installed from a repository that is forged, unresponsive or of another version. A play is killed while apt works and one host loses
//! power at that moment; the next play completes the installation.

use std::{fs, time::Duration};

use anyhow::Result;

use super::site::{
    ANSIBLE, OLDEST, SITE, changes, interrupt_when, nothing_to_do, play, settle, trust,
    wait_until_idle,
};
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        judge::{Api, listings, same},
        stage::{Stage, said},
    },
    servers::apt_repository::{KEY, Repositories, Told},
};

const NAME: &str = "live-packages";
const SUBNET: &str = "172.31.74.0/24";
const GATEWAY: [u8; 4] = [172, 31, 74, 1];
const ENDPOINT: &str = "api.live-packages.internal";
const NODES: [&str; 2] = ["cp-1", "w-1"];
const HOSTS: [(&str, u8); 3] = [("cp-1", 11), ("w-1", 101), ("lb-1", 201)];

/// Lists packaged files that were changed, according to dpkg. Configuration files are left out: the host's administrator may change them.
const CHANGED: &str =
    "dpkg --verify kubeadm kubectl kubelet kubernetes-cni containerd | grep -v ' c /etc/' || true";

/// Holds while dpkg unpacks packages. The brackets keep pgrep from matching its own command line.
const UNPACKING: &str = "pgrep -f 'dpkg.*[-]-unpack'";

/// Debian 12's containerd ignores pins. Without this, kubelets delete the pause image once the disk that all hosts share is 85 % full.
const KEEP_IMAGES: &str = "sed -i 's/$/ --image-gc-high-threshold=100/' /etc/default/kubelet";

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    let hosts = Bare::make(stage, NAME, SUBNET, &HOSTS)?;
    let place = stage.directory.join("repositories");
    let repositories = Repositories::make(stage, &place, GATEWAY.into())?;
    stage.say(&format!("containerd is {}", repositories.containerd));
    distribution(&hosts, &repositories)?;
    for host in NODES {
        stage.check(
            &format!("there is nothing of Kubernetes on {host}"),
            hosts.holds(host, &absent("kubelet kubeadm kubectl containerd crictl")),
        );
    }
    let file = file(stage, &hosts, &repositories)?;
    trust(stage, &hosts, &file, &HOSTS)?;
    let names = HOSTS.map(|(host, _)| host);
    foreseen(stage, &hosts, &names, &repositories.version)?;
    wrong(stage, &hosts, &repositories, &file)?;
    interrupted(stage, &hosts)?;

    let brought = play(stage, OLDEST, SITE, &[])?;
    stage.check(
        "with the right repository a play succeeds",
        brought.status.success(),
    );
    let api = Api::of(stage, &file, Some((ENDPOINT, "172.31.74.201")))?;
    api.whole(stage, &hosts, &["cp-1"], &["w-1"])?;
    api.no_join_secrets(stage)?;
    healthy(stage, &file, Duration::from_secs(60))?;
    for host in NODES {
        of_packages(stage, &hosts, &repositories, host)?;
    }
    nothing_to_do(stage, &hosts, SITE, &file, &names)?;
    let_go(stage, &hosts, &names)?;
    with_cri_tools(stage, &hosts, &repositories)?;
    nothing_to_do(stage, &hosts, SITE, &file, &names)?;
    healthy(stage, &file, Duration::from_secs(60))
}

/// Configures the distribution's repository on every node, and the kubelet for its containerd.
fn distribution(hosts: &Bare, repositories: &Repositories) -> Result<()> {
    for host in NODES {
        hosts.run(host, &repositories.distribution())?;
        hosts.run(host, KEEP_IMAGES)?;
    }
    Ok(())
}

/// Kills a play while dpkg unpacks packages on the first host, and cuts that host's power at the same moment.
fn interrupted(stage: &mut Stage, hosts: &Bare) -> Result<()> {
    let victim = "cp-1";
    interrupt_when(stage, "dpkg unpacks on cp-1", Duration::ZERO, |_| {
        hosts.holds(victim, UNPACKING)
    })?;
    hosts.power_off(victim)?;
    hosts.power_on(victim)?;
    let unfinished = "test \"$(dpkg-query -W -f '${db:Status-Abbrev}\\n' kubeadm kubectl kubelet containerd | grep -c '^.i ')\" -lt 4";
    stage.check(
        "its packages are not all installed",
        hosts.holds(victim, unfinished),
    );
    wait_until_idle(stage, hosts, &NODES);
    Ok(())
}

/// Installs cri-tools from the same repository. No package depends on it, but administrators may install it, and the cluster has to keep working. It
/// also lets crictl check containerd independently of Quorate.
fn with_cri_tools(stage: &mut Stage, hosts: &Bare, repositories: &Repositories) -> Result<()> {
    let host = "cp-1";
    stage.check(
        "nothing brought crictl",
        hosts.holds(host, &absent("crictl")),
    );
    hosts.run(
        host,
        "DEBIAN_FRONTEND=noninteractive apt-get install -y -q cri-tools",
    )?;
    stage.check_eq(
        "the repository's cri-tools can be installed beside",
        &hosts.run(host, "dpkg-query -W -f '${Version}' cri-tools")?,
        &repositories.cri_tools,
    );
    let crictl = "crictl --runtime-endpoint unix:///run/containerd/containerd.sock";
    let running = hosts.run(
        host,
        &format!("{crictl} ps -o json | python3 -c 'import json, sys; print(*sorted(each[\"metadata\"][\"name\"] for each in json.load(sys.stdin)[\"containers\"]))'"),
    )?;
    let expected = [
        "etcd",
        "flanneld",
        "kube-apiserver",
        "kube-controller-manager",
        "kube-proxy",
        "kube-scheduler",
    ];
    for name in expected {
        stage.check(
            &format!("crictl says that {name} runs on {host}"),
            running.split_whitespace().any(|it| it == name),
        );
    }
    Ok(())
}

/// A shell condition that holds when none of these programs is installed.
fn absent(programs: &str) -> String {
    format!("for name in {programs}; do if command -v $name; then exit 1; fi; done")
}

/// Check mode reports the missing packages and installs none.
fn foreseen(stage: &mut Stage, hosts: &Bare, names: &[&str], version: &str) -> Result<()> {
    let empty = listings(hosts, names)?;
    let checked = play(stage, ANSIBLE, SITE, &["--check", "--diff"])?;
    stage.check("a play in check mode succeeds", checked.status.success());
    stage.check(
        "it shows which packages there would be",
        said(&checked).contains(&format!("packages at {version}")),
    );
    let looked = listings(hosts, names)?;
    same(stage, "and changed no file on any host", &looked, &empty);
    Ok(())
}

/// The repository differs from the cluster file: the error gives the reason, and nothing is installed.
fn wrong(stage: &mut Stage, hosts: &Bare, repositories: &Repositories, file: &str) -> Result<()> {
    repositories.tell(Told::Forged);
    let refused = play(stage, ANSIBLE, SITE, &[])?;
    stage.check(
        "a play ends where somebody else signed the repository",
        !refused.status.success(),
    );
    stage.check(
        "and says so",
        said(&refused).contains(&format!("signed by the key in {KEY}")),
    );
    for (told, what, why) in [
        (Told::Earlier, "has another version", "it has 1.35.3-1.1"),
        (Told::Nothing, "does not answer", "this host can reach it"),
    ] {
        repositories.tell(told);
        let refused = stage.quorate(&["apply", "--yes", "-f", file])?;
        stage.check(
            &format!("apply ends where the repository {what}"),
            !refused.status.success(),
        );
        let text = said(&refused);
        stage.check(&format!("and says so: {why}"), text.contains(why));
        if !text.contains(why) {
            stage.say(&text);
        }
    }
    repositories.tell(Told::Truth);
    for host in NODES {
        stage.check(
            &format!("nothing was installed on {host}"),
            hosts.holds(host, &absent("kubelet kubeadm kubectl")),
        );
    }
    Ok(())
}

/// Checks that the host runs the programs of the packages, in their version.
fn of_packages(
    stage: &mut Stage,
    hosts: &Bare,
    repositories: &Repositories,
    host: &str,
) -> Result<()> {
    let listed = hosts.run(
        host,
        "dpkg-query -W -f '${Package} ${Version} ${db:Status-Want}\\n' kubeadm kubectl kubelet",
    )?;
    let held: String = ["kubeadm", "kubectl", "kubelet"]
        .map(|name| format!("{name} {} hold\n", repositories.version))
        .concat();
    stage.check_eq(
        &format!("{host} has that version, and holds it"),
        &listed,
        &held,
    );
    stage.check_eq(
        &format!("no file of a package was changed on {host}"),
        &hosts.run(host, CHANGED)?,
        &String::new(),
    );
    stage.check(
        &format!("{host} runs the packages' programs and units"),
        hosts.holds(
            host,
            "test \"$(readlink /proc/$(pidof kubelet)/exe)\" = /usr/bin/kubelet && \
             test \"$(readlink /proc/$(pidof containerd)/exe)\" = /usr/bin/containerd && \
             systemctl show -P FragmentPath kubelet containerd | grep -cE '^(/usr)?/lib/systemd/system/' | grep -qx 2 && \
             test ! -e /usr/local/bin/kubelet && test ! -e /usr/local/bin/containerd",
        ),
    );
    Ok(())
}

/// Removes a package hold by hand. Check mode reports it, and a play holds the package again.
fn let_go(stage: &mut Stage, hosts: &Bare, names: &[&str]) -> Result<()> {
    let difference = "package kubelet: expected held, found not held";
    let held = "apt-mark showhold | grep -qx kubelet";
    hosts.run("w-1", "apt-mark unhold kubelet")?;
    let checked = play(stage, OLDEST, SITE, &["--check", "--diff"])?;
    stage.check("a check of it succeeds", checked.status.success());
    changes(stage, &checked, names.iter().copied(), &["w-1"]);
    stage.check(
        "it says what was let go",
        said(&checked).contains(difference),
    );
    stage.check("and leaves it so", !hosts.holds("w-1", held));
    let played = play(stage, OLDEST, SITE, &["--diff"])?;
    stage.check("a play upon it succeeds", played.status.success());
    changes(stage, &played, names.iter().copied(), &["cp-1", "w-1"]);
    stage.check("and it is held again", hosts.holds("w-1", held));
    Ok(())
}

fn file(stage: &mut Stage, hosts: &Bare, repositories: &Repositories) -> Result<String> {
    let root_key = hosts.identity("cp-1")?.display().to_string();
    let text = format!(
        "apiVersion: quorate/v1\nbackups: false\n\
         name: {NAME}\n\
         endpoint:\n  host: {ENDPOINT}\n  hostsFile: managed\n  balancer: {{ kind: quorate, hosts: [{{ name: lb-1, address: 172.31.74.201 }}] }}\n\
         controlPlane:\n  hosts:\n  \
         - {{ name: cp-1, address: 172.31.74.11 }}\n\
         workers:\n  hosts:\n  - {{ name: w-1, address: 172.31.74.101 }}\n\
         network: {{ cni: flannel }}\n\
         provider: {{ kind: ssh, user: root, identity: {root_key} }}\n\
         components:\n  source: packages\n  repository: {}\n  key: {KEY}\n  version: {}\n  path: {}\n",
        repositories.address(),
        repositories.version,
        stage.bundle.display()
    );
    let file = stage.directory.join(format!("{NAME}.yaml"));
    fs::write(&file, text)?;
    settle(stage, NAME)?;
    Ok(file.display().to_string())
}
