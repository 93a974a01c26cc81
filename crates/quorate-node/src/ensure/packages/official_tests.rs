//! Tests of the official packages, with scripts in place of apt and dnf.

use quorate_plan::spec::{Official, Proxy};

use super::{
    tests::{installed_on, machine, on, program},
    *,
};
use crate::testing::{self, Machine};

const DEBIAN: &str = "ID=debian\nVERSION_ID=\"12\"\nVERSION_CODENAME=bookworm\n";
const ROCKY: &str = "ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\nVERSION_ID=\"9.6\"\n";

pub(super) fn official() -> Packages {
    let proxy = Some(Proxy {
        url: "http://proxy.example.org:3128".into(),
        no_proxy: Vec::new(),
        nodes: Vec::new(),
    });
    let official = Official {
        proxy,
        ..Official::default()
    };
    Packages::official(official, "1.35.4")
}

/// A Debian whose own repositories have this version of containerd.
pub(super) fn debian(containerd: &str) -> Machine {
    let machine = machine(&["1.35.4-9.1", "1.35.4-10.1", "1.35.41-1.1"]);
    machine.write("/etc/os-release", DEBIAN);
    machine.write("/var/lib/apt/lists/partial/lock", "");
    let kubernetes = machine.read("/script/apt-cache");
    let script = format!(
        "case \"$*\" in *quorate-containerd*) echo 'containerd.io | 2.2.1-1 | x'; echo 'containerd.io | 1.7.29-1 | x'; exit;;\n\
         *containerd.io) echo 'containerd | {containerd} | x'; exit;; esac\n{kubernetes}"
    );
    machine.write("/script/apt-cache", script);
    let fetch =
        "printf '%s\\n' '-----BEGIN PGP PUBLIC KEY BLOCK-----' \"$4 $https_proxy\" >\"$5\"\n";
    program(&machine, apt::HELPER, fetch);
    machine
}

fn installation(machine: &Machine, begins: &str) -> String {
    let asked = machine.read("/asked");
    let mut lines = asked.lines().filter(|line| !line.contains("--simulate"));
    let line = lines.find(|line| line.starts_with(begins) && line.contains(" install "));
    let packages = line.and_then(|line| line.split_once(" install "));
    packages.unwrap_or_default().1.to_owned()
}

#[tokio::test]
async fn newest_revision_and_the_vendors_containerd() {
    let machine = debian("1.6.20~ds1-1");
    installed_on(&machine, &official()).await.unwrap();
    assert_eq!(
        installation(&machine, "apt-get"),
        "kubeadm=1.35.4-10.1 kubectl=1.35.4-10.1 kubelet=1.35.4-10.1 containerd.io=2.2.1-1 kubernetes-cni"
    );
    let key = machine.read("/etc/apt/keyrings/quorate-kubernetes.asc");
    let fetched =
        "https://pkgs.k8s.io/core:/stable:/v1.35/deb/Release.key http://proxy.example.org:3128\n";
    assert!(key.ends_with(fetched), "{key}");
    let list = machine.read("/etc/apt/sources.list.d/quorate-containerd.list");
    let source = "] https://download.docker.com/linux/debian bookworm stable\n";
    assert!(list.ends_with(source), "{list}");
}

#[tokio::test]
async fn the_distributions_containerd_2_comes_first() {
    let machine = debian("2.1.4-1");
    installed_on(&machine, &official()).await.unwrap();
    assert!(installation(&machine, "apt-get").contains(" containerd=2.1.4-1 "));
    let vendor = "/etc/apt/sources.list.d/quorate-containerd.list";
    assert!(!machine.paths.at(vendor).exists());
}

#[tokio::test]
async fn what_the_owner_has_stays() {
    for (file, text, expected) in [
        ("/run/runc/4f2a/state.json", "{}", "containers in /run/runc"),
        (
            "/script/apt-get",
            "echo 'Remv runc [1.1]'; echo 'Remv podman [4.3]'\n",
            ": podman;",
        ),
        (
            "/etc/apt/sources.list.d/k8s.list",
            "deb [signed-by=/k.gpg] https://pkgs.k8s.io/core:/stable:/v1.35/deb/ /\n",
            "k8s.list",
        ),
        (
            "/script/apt-helper",
            "echo '<html>' >\"$5\"\n",
            "not an armored PGP key",
        ),
    ] {
        let machine = debian("1.6.20~ds1-1");
        machine.write("/usr/sbin/runc", "");
        machine.write(file, text);
        let error = installed_on(&machine, &official()).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(installation(&machine, "apt-get"), "");
    }
}

#[tokio::test]
async fn a_host_of_another_tool_gets_the_repository_of_the_next_minor_version() {
    let machine = debian("1.6.20~ds1-1");
    machine.write(
        "/var/lib/dpkg/status",
        "Package: kubelet\nStatus: hold ok installed\nVersion: 1.31.4-1.1\n\n",
    );
    machine.write("/script/apt-cache", "case \"$*\" in *quorate-kubernetes*) echo 'kubelet | 1.32.3-1.1 | x';; *) echo 'kubelet | 1.31.4-1.1 | x';; esac\n");
    let step = async |work: &Work<'_>| download(work, None, "1.32.3").await;
    let error = on(&machine, None, step).await.unwrap_err();
    assert!(error.to_string().contains("source: official"), "{error}");
    assert_eq!(
        on(&machine, Some(official()), step).await.unwrap(),
        ["kubelet=1.32.3-1.1"]
    );
    let list = machine.read("/etc/apt/sources.list.d/quorate-kubernetes.list");
    assert!(list.contains("/v1.32/deb"), "{list}");
}

#[tokio::test]
async fn containerd_1_gives_way_to_the_vendors_unless_it_is_held() {
    for (status, packages, expected) in [
        ("install", Some(official()), "containerd.io=2.2.1-1"),
        ("install", None, "offer no containerd 2"),
        ("hold", Some(official()), "apt-mark unhold containerd"),
    ] {
        let machine = debian("1.6.20~ds1-1");
        machine.write(
            "/var/lib/dpkg/status",
            format!(
                "Package: containerd\nStatus: {status} ok installed\nVersion: 1.6.20~ds1-1\n\n"
            ),
        );
        let result = on(&machine, packages, async |work| {
            runtime::download_second(work).await
        })
        .await;
        let text = result.unwrap_or_else(|error| error.to_string());
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn the_vendors_repository_of_each_system() {
    let arch = std::env::consts::ARCH;
    let found = |release| Repository::of_containerd(&Official::default(), release);
    for (release, path, suite) in [
        (DEBIAN, "debian".to_owned(), "bookworm stable"),
        (
            "ID=ubuntu\nID_LIKE=debian\nUBUNTU_CODENAME=noble\n",
            "ubuntu".to_owned(),
            "noble stable",
        ),
        (ROCKY, format!("centos/9/{arch}/stable"), "9 stable"),
        (
            "ID=\"rhel\"\nVERSION_ID=\"10.0\"\n",
            format!("rhel/10/{arch}/stable"),
            "10 stable",
        ),
    ] {
        let repository = found(release).unwrap();
        let url = format!("https://download.docker.com/linux/{path}");
        assert_eq!((repository.url, repository.suite.as_str()), (url, suite));
    }
    assert!(found("ID=arch\n").is_err());
}

/// A Rocky Linux whose dnf runs `install` to install packages.
pub(super) fn rocky(install: &str) -> Machine {
    let machine = testing::machine();
    machine.write("/etc/os-release", ROCKY);
    machine.write("/rpms", "");
    let rpms = machine.paths.at("/rpms").display().to_string();
    let dnf = format!(
        "three() {{ for name in kubeadm kubectl kubelet; do echo \"$name|1.35.4-150500.1.1\"; done; }}\n\
         case \"$*\" in *repo=quorate-containerd*repoquery*) echo 'containerd.io|2.2.1-1.el9';; *repo=quorate-kubernetes*repoquery*) three;;\n\
         *' install '*) {install} >{rpms};; esac\n"
    );
    program(&machine, "/bin/dnf", &dnf);
    let rpm = format!("for name; do grep -F -- \"$name|\" {rpms}; done; true\n");
    program(&machine, "/bin/rpm", &rpm);
    program(&machine, "/bin/kubeadm", "echo v1.35.4\n");
    program(&machine, "/bin/curl", "exit 7\n");
    machine
}

#[tokio::test]
async fn with_dnf() {
    let machine = rocky("three");
    installed_on(&machine, &official()).await.unwrap();
    assert_eq!(
        installation(&machine, "dnf"),
        "kubeadm-1.35.4-150500.1.1 kubectl-1.35.4-150500.1.1 kubelet-1.35.4-150500.1.1 containerd.io-2.2.1-1.el9 kubernetes-cni"
    );
    let source = machine.read("/etc/yum.repos.d/quorate-kubernetes.repo");
    for line in [
        "gpgcheck=1",
        "gpgkey=https://pkgs.k8s.io/core:/stable:/v1.35/rpm/repodata/repomd.xml.key",
        "exclude=kubeadm kubectl kubelet kubernetes-cni cri-tools",
    ] {
        assert!(source.lines().any(|one| one == line), "{source}");
    }
    // dnf would downgrade the package.
    machine.write("/rpms", "kubelet|1.35.5-150500.1.1\n");
    let error = installed_on(&machine, &official()).await.unwrap_err();
    assert!(
        error.to_string().contains("already has kubelet 1.35.5-"),
        "{error}"
    );
}

#[tokio::test]
async fn dnf_that_fails_or_waits() {
    let machine = rocky("echo 'Error: GPG check FAILED' >&2; exit 1");
    let error = installed_on(&machine, &official()).await.unwrap_err();
    assert!(error.to_string().contains("signed by the key"), "{error}");
    let machine = rocky("echo 'RPMDB already locked by 7' >&2; exit 200");
    let error = installed_on(&machine, &official()).await.unwrap_err();
    assert!(matches!(error, ActionError::Late { .. }), "{error}");
}
