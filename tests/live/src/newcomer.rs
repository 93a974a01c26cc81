//! Follows a newcomer: the program from the Debian package, `quorate init`, three plain hosts over SSH, and official components. No bundle is within the
//! program's reach. Package repositories and registry are on this machine, with the official names and layout.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use crate::{
    bare::Bare,
    bring_up::healthy,
    conversion::pinned,
    judge::{Api, listings, same},
    official_repository::OfficialRepositories,
    packages,
    registry::Registry,
    stage::{Stage, said},
};

pub const NAME: &str = "live-newcomer";
pub const NETWORK: &str = "172.31.88.";
pub const GATEWAY: [u8; 4] = [172, 31, 88, 1];
pub const SHARED: &str = "172.31.88.9";
const ENDPOINT: &str = "api.live-newcomer.example.org";
pub const HOSTS: [(&str, u8); 3] = [("cp-1", 11), ("cp-2", 12), ("cp-3", 13)];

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

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    install(stage)?;
    let hosts = Bare::make(stage, NAME, &format!("{NETWORK}0/24"), &HOSTS)?;
    let names = HOSTS.map(|(host, _)| host);
    let repositories = OfficialRepositories::make(stage, GATEWAY.into())?;
    let registry = Registry::start(stage, GATEWAY.into())?;
    for host in names {
        hosts.run(host, &repositories.distribution)?;
    }
    let file = &cluster_file(stage, &hosts, &repositories, &registry)?;
    pinned(stage, &hosts, file, &names)?;
    let plan = said(&stage.succeed(&["plan", "-f", file])?);
    stage.check(
        "the plan has no bundle, and no warning about the endpoint",
        !plan.contains("bundle") && !plan.contains("Q0502"),
    );
    stage.succeed(&["apply", "--yes", "-f", file])?;
    healthy(stage, file, Duration::from_secs(60))?;
    let api = Api::of(stage, file, Some((ENDPOINT, SHARED)))?;
    let ready = api.ready(stage)?;
    stage.check_eq("all nodes are Ready", &ready.len(), &names.len());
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

    let before = listings(&hosts, &names)?;
    let again = said(&stage.succeed(&["apply", "--yes", "-f", file])?);
    stage.check(
        "a second apply has nothing to do",
        again.contains("nothing to do"),
    );
    same(
        stage,
        "and changed no file",
        &listings(&hosts, &names)?,
        &before,
    );
    resolves(stage, &api)?;
    stage.succeed(&["backup", "create", "-f", file])?;
    loses_the_holder(stage, &hosts, &api)
}

/// Packages the program, and lets dpkg install it below another root. From then on the case runs that copy, with an empty home directory.
fn install(stage: &mut Stage) -> Result<()> {
    let packages = packages::build(&["--binary".as_ref(), stage.quorate.as_os_str()])?;
    // With this machine's list of packages, dpkg checks the dependencies.
    let install =
        "mkdir -p home installed/var/lib/dpkg; cp /var/lib/dpkg/status installed/var/lib/dpkg
        dpkg --root=\"$PWD/installed\" --log=dpkg.log --install \"$0\"/*.deb";
    packages::shell(stage, install, &packages)?;
    stage.quorate = stage.directory.join("installed/usr/bin/quorate");
    let home = stage.directory.join("home");
    stage.set("HOME", home.as_os_str());
    packages::check_program(stage)
}

/// Runs `quorate init`, and edits what differs at this site: addresses, the SSH key, no DNS, and mirrors instead of the internet.
pub fn cluster_file(
    stage: &mut Stage,
    hosts: &Bare,
    repositories: &OfficialRepositories,
    registry: &Registry,
) -> Result<String> {
    let file = stage.directory.join("cluster.yaml").display().to_string();
    let kubernetes = stage.kubernetes().to_owned();
    let init = [
        "init",
        "--provider",
        "ssh",
        "--name",
        NAME,
        "--workers",
        "0",
    ];
    stage.succeed(&[&init[..], &["--kubernetes", &kubernetes, &file]].concat())?;
    let (identity, mirror) = (hosts.identity("cp-1")?, registry.url());
    let components = format!(
        "source: official, {}, mirrors: {{ registry.k8s.io: \"{mirror}\", ghcr.io: \"{mirror}\" }}",
        repositories.components
    );
    let mut text = fs::read_to_string(&file)?;
    for (old, new) in [
        ("192.0.2.", NETWORK),
        ("  port: 6443\n", "  port: 6443\n  hostsFile: managed\n"),
        ("port: 22", &format!("identity: {}", identity.display())),
        ("source: official", &components),
    ] {
        ensure!(text.contains(old), "`quorate init` writes `{old}`");
        text = text.replace(old, new);
    }
    fs::write(&file, text)?;
    Ok(file)
}

/// Checks that a pod resolves a service's name, which needs Flannel with its plugin, kube-proxy and CoreDNS.
fn resolves(stage: &mut Stage, api: &Api) -> Result<()> {
    let (_, tag) = stage
        .image("pause")?
        .rsplit_once(':')
        .context("an image has a tag")?;
    let pod = stage.directory.join("resolver.yaml");
    fs::write(
        &pod,
        RESOLVER.replace("IMAGE", &format!("registry.k8s.io/pause:{tag}")),
    )?;
    api.kubectl(stage, &["apply", "-f", &pod.display().to_string()])?;
    stage.wait(
        "a pod resolves `kubernetes.default`",
        Duration::from_secs(60),
        |stage| {
            api.kubectl(stage, &["logs", "resolver"])
                .is_ok_and(|log| log.starts_with("10.96.0.1 "))
        },
    );
    Ok(())
}

fn loses_the_holder(stage: &mut Stage, hosts: &Bare, api: &Api) -> Result<()> {
    let holds = format!("ip -o address | grep -qwF {SHARED}");
    let holder = HOSTS.iter().find(|(host, _)| hosts.holds(host, &holds));
    let (holder, _) = holder.context("a node holds the shared address")?;
    hosts.power_off(holder)?;
    let lost = Instant::now();
    let write = [
        "--request-timeout=2s",
        "label",
        "--overwrite",
        "namespace",
        "default",
        "survived=yes",
    ];
    stage.wait(
        &format!("the endpoint accepts a write without {holder}, which held its address"),
        Duration::from_secs(30),
        |stage| api.kubectl(stage, &write).is_ok(),
    );
    stage.say(&format!("that took {} ms", lost.elapsed().as_millis()));
    Ok(())
}
