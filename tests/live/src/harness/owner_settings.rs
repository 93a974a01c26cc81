//! Adds a harmless setting to every configuration file and object of `tests/inventory.tsv`, as an owner would. Start at [`add`] and [`check`].

use anyhow::{Result, bail};
use quorate_testkit::inventory::items;

use super::{bare::Bare, stage::Stage};

const KUBECTL: &str = "kubectl --kubeconfig /etc/kubernetes/admin.conf";

/// The word in each added setting.
const MARK: &str = "byowner";

/// Words in the paths of files that hold no settings: keys, certificates, programs, and state.
const NO_SETTINGS: [&str; 10] = [
    "/pki/",
    "ca.crt",
    "/bin/",
    "/var/lib/quorate/",
    "_state",
    "conflist",
    "admin.conf",
    "manager.conf",
    "scheduler.conf",
    "kubelet.conf",
];

/// The command of sed that adds a setting to a file. `None`: it has no settings.
fn edit(path: &str) -> Result<Option<&'static str>> {
    let has = |word| path.contains(word);
    Ok(Some(match () {
        () if has("/systemd/") => r"$a [Unit]\nDocumentation=man:byowner(8)",
        () if has(".nft") => "$a define byowner = 1",
        () if NO_SETTINGS.into_iter().any(has) => return Ok(None),
        () if has(".toml") => r#"$a [timeouts]\n"byowner" = "1s""#,
        () if has("/etc/hosts") => "$a 192.0.2.1 byowner.invalid",
        () if has("/manifests/") => r"/^  labels:$/a\    byowner: kept",
        () if has("modules-load.d") => "$a # byowner",
        () if has("sysctl.d") => "$a -net.ipv4.conf.byowner.forwarding = 1",
        () if has("balancer-serves") => "1a : byowner",
        () if has("keepalived.conf") => {
            r"/^global_defs/a\    notification_email_from byowner@example.org"
        }
        // It accepts no unknown key, and the unit test of its step adds a known one.
        () if has("lb.json") => return Ok(None),
        () if has("instance-config.yaml") => "$a # byowner",
        () if has("kubelet/config.yaml") => "$a allowedUnsafeSysctls: [net.byowner]",
        () if has("flags.env") => "$a byowner=1",
        () => bail!("no setting is known for {path}"),
    }))
}

/// The objects that Quorate restores, as arguments of kubectl.
fn objects() -> impl Iterator<Item = String> {
    let all = items().filter(|item| item.kind == "object" && item.verdict == "reported");
    all.map(|item| match item.name.split_once('/') {
        Some((namespace, object)) if object.contains('/') => format!("-n {namespace} {object}"),
        Some(_) | None => item.name.to_owned(),
    })
}

/// Values that Quorate sets itself: the object, and the owner's patch.
const PATCHES: [(&str, &str); 4] = [
    (
        "-n kube-system ds/kube-proxy",
        r#"{"spec":{"template":{"spec":{"containers":[{"name":"kube-proxy","env":[{"name":"byowner"}]}]}}}}"#,
    ),
    (
        "-n kube-system deployment/coredns",
        r#"{"spec":{"template":{"spec":{"containers":[{"name":"coredns","resources":{"limits":{"memory":"171Mi"}}}]}}}}"#,
    ),
    (
        "-n kube-system cm/kubelet-config",
        r#"{"data":{"byowner":"kept"}}"#,
    ),
    (
        "clusterrole/kubeadm:get-nodes",
        r#"{"rules":[{"apiGroups":[""],"resources":["nodes","byowner"],"verbs":["get"]}]}"#,
    ),
];

const FLANNEL: &str = "-n kube-flannel cm/kube-flannel-cfg";

/// What has got a setting.
pub struct Added {
    files: Vec<(&'static str, String)>,
    objects: Vec<String>,
}

/// Edits the objects, and the files that these hosts have. The static pods of a control-plane node restart.
pub fn add(hosts: &Bare, names: &[&'static str]) -> Result<Added> {
    let mut added = Added {
        files: Vec::new(),
        objects: Vec::new(),
    };
    let mut script = String::new();
    for object in objects() {
        script += &format!(
            "if {KUBECTL} label {object} {MARK}=kept >/dev/null 2>&1; then echo '{object}'; fi\n"
        );
    }
    for (object, patch) in PATCHES {
        script += &format!("{KUBECTL} patch {object} -p '{patch}' >/dev/null\n");
    }
    script += &format!(
        r#"{KUBECTL} get {FLANNEL} -o yaml | sed 's/"Network":/"{MARK}": 1, &/' | {KUBECTL} replace -f - >/dev/null"#
    );
    added
        .objects
        .extend(hosts.run("cp-1", &script)?.lines().map(str::to_owned));
    for host in names {
        let mut script = String::new();
        for item in items().filter(|item| item.kind == "file") {
            let (Some(edit), path) = (edit(item.name)?, item.name) else {
                continue;
            };
            // The kubelet would read a temporary file beside a manifest.
            script += &format!(
                "if test -f {path}; then sed '{edit}' {path} >/root/edited; cat /root/edited >{path}; echo {path}; fi\n"
            );
        }
        let edited = hosts.run(host, &format!("{script}systemctl daemon-reload"))?;
        added
            .files
            .extend(edited.lines().map(|path| (*host, path.to_owned())));
    }
    Ok(added)
}

/// Waits until a control-plane node runs its edited static pods, and the cluster is healthy.
pub fn await_restart(stage: &mut Stage, hosts: &Bare, node: &str, file: &str) {
    let within = std::time::Duration::from_secs(240);
    let pods =
        format!("{KUBECTL} -n kube-system get pods -l {MARK} | grep -c '{node} .*1/1' | grep -x 4");
    stage.wait("the edited static pods run", within, |_| {
        hosts.holds("cp-1", &pods)
    });
    stage.wait("the cluster is healthy", within, |stage| {
        stage
            .quorate(&["status", "-f", file])
            .is_ok_and(|status| status.status.success())
    });
}

/// Deletes one object of kubeadm and of each add-on, so that `apply` installs them all again.
pub fn lose_objects(hosts: &Bare, added: &mut Added) -> Result<()> {
    for object in [
        "clusterrolebinding/kubeadm:get-nodes",
        "clusterrolebinding/kubeadm:node-proxier",
        "clusterrolebinding/system:coredns",
        "clusterrolebinding/flannel",
    ] {
        hosts.run("cp-1", &format!("{KUBECTL} delete {object}"))?;
        added.objects.retain(|other| other != object);
    }
    Ok(())
}

/// Checks that all settings are still there.
pub fn check(stage: &mut Stage, hosts: &Bare, added: &Added) {
    let lacks = |host: &str, command: String| !hosts.holds(host, &command);
    let files = added
        .files
        .iter()
        .filter(|(host, path)| lacks(host, format!("grep {MARK} {path}")));
    let mut lost = Vec::from_iter(files.map(|(host, path)| format!("{host}: {path}")));
    let shows = |object: &str, part: &str| {
        format!("{KUBECTL} get {object} -o jsonpath='{part}' | grep -E '{MARK}|171Mi'")
    };
    lost.extend(
        added
            .objects
            .iter()
            .filter(|object| lacks("cp-1", shows(object, "{.metadata.labels}")))
            .cloned(),
    );
    let patched = PATCHES
        .into_iter()
        .map(|(object, _)| object)
        .chain([FLANNEL]);
    let changed = patched.filter(|object| lacks("cp-1", shows(object, "{.spec}{.data}{.rules}")));
    lost.extend(changed.map(|object| format!("the content of {object}")));
    stage.check(
        "files and objects were edited",
        added.files.len() > 10 && added.objects.len() > 10,
    );
    stage.check_eq("the owner's settings stay", &lost, &Vec::new());
}
