//! The recent logs of this host's components, for a bug report. Start at [`recent`]. The logs of other pods are never read.

use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use quorate_base::{escape, flannel};
use quorate_plan::{
    control_plane::pods::STATIC_PODS,
    primitives::secrets::{self, HIDDEN},
};

use crate::system::{
    command::{Command, Tools},
    paths::Paths,
    shown,
};

const UNITS: [&str; 5] = [
    "containerd",
    "kubelet",
    "quorate-backup",
    "quorate-keepalived",
    "quorate-lb",
];
const ADD_ONS: [&str; 3] = ["coredns", flannel::NAMESPACE, "kube-proxy"];

/// How much of each log is kept. All of them have to fit into one frame.
const BYTES_MAX: usize = 128 << 10;

/// Time limit for the journal of one unit.
const JOURNAL_WITHIN: Duration = Duration::from_secs(8);

/// Names after which `=` or `:` may introduce a secret.
const SECRET_NAMES: [&str; 8] = [
    "authorization",
    "credentials",
    "key",
    "key-data",
    "passwd",
    "password",
    "secret",
    "token",
];

/// Other text after which a secret may follow. The kubelet logs the whole container, with its variables, if it cannot start it. A JWT starts with `eyJ`.
const SECRET_STARTS: [&str; 7] = [
    "&container{",
    "envvar{",
    "cmd=[",
    "bearer ",
    "-----begin",
    "age-secret-key-",
    "eyj",
];

/// The logs by component.
pub(crate) async fn recent(paths: &Paths) -> BTreeMap<String, String> {
    let mut logs = BTreeMap::new();
    for name in STATIC_PODS.into_iter().chain(ADD_ONS) {
        let end = of_container(paths, name, 2 * BYTES_MAX as u64);
        logs.extend(end.map(|bytes| (name.to_owned(), cleaned(&String::from_utf8_lossy(&bytes)))));
    }
    for unit in UNITS.into_iter().filter(|_| paths.is_host()) {
        let journal = Command::new("journalctl", JOURNAL_WITHIN).args([
            "--quiet",
            "--no-pager",
            "--utc",
            "--output=short-iso",
            "--lines=500",
            "--unit",
            unit,
        ]);
        let text = Tools::default()
            .run(journal)
            .await
            .and_then(|out| out.text());
        logs.insert(
            unit.to_owned(),
            cleaned(&text.unwrap_or_else(|error| shown::chain(&error))),
        );
    }
    logs.retain(|_, text| !text.is_empty());
    logs
}

/// The end of the newest log of a component's container.
pub(crate) fn of_container(paths: &Paths, component: &str, bytes_max: u64) -> Option<Vec<u8>> {
    let container = match component {
        flannel::NAMESPACE => flannel::CONTAINER,
        other => other,
    };
    let pods = fs::read_dir(paths.at("/var/log/pods")).ok()?.flatten();
    let newest = pods
        .filter(|pod| {
            let prefixes = ["kube-system", flannel::NAMESPACE]
                .map(|namespace| format!("{namespace}_{component}-"));
            prefixes
                .iter()
                .any(|prefix| pod.file_name().to_string_lossy().starts_with(prefix))
        })
        .filter_map(|pod| fs::read_dir(pod.path().join(container)).ok())
        .flat_map(|logs| logs.flatten())
        .filter_map(|log| Some((log.metadata().ok()?.modified().ok()?, log.path())))
        .max_by_key(|(modified, _): &(SystemTime, PathBuf)| *modified)?;
    let file = crate::system::durable::open(&newest.1).ok()?;
    let length = file.metadata().ok()?.len();
    let mut tail = vec![0; usize::try_from(length.min(bytes_max)).ok()?];
    std::os::unix::fs::FileExt::read_exact_at(&file, &mut tail, length.saturating_sub(bytes_max))
        .ok()?;
    Some(tail)
}

/// The last whole lines, without secrets and control characters.
fn cleaned(log: &str) -> String {
    let mut bytes = 0;
    let last = log.lines().rev().take_while(|line| {
        bytes += line.len() + 1;
        bytes <= BYTES_MAX
    });
    let lines: Vec<String> = last
        .map(|line| escape::text(&without_secrets(line)) + "\n")
        .collect();
    lines.into_iter().rev().collect()
}

/// Cuts a line where a secret may begin, because its end cannot be known.
fn without_secrets(line: &str) -> String {
    let line = shown::without_tokens(secrets::in_text(line));
    let lower = line.to_ascii_lowercase();
    let ends = |words: &'static str| {
        lower
            .match_indices(words)
            .map(move |(at, _)| at + words.len())
    };
    let has_value = |end: &usize| {
        lower[*end..]
            .trim_start_matches(['"', '\\', ' '])
            .starts_with(['=', ':'])
    };
    let named = SECRET_NAMES.into_iter().flat_map(ends).filter(has_value);
    match named
        .chain(SECRET_STARTS.into_iter().flat_map(ends))
        .chain(encoded(&line))
        .min()
    {
        Some(end) => format!("{} {HIDDEN}", &line[..end]),
        None => line,
    }
}

/// Where the first word begins that looks like a key in base64. IDs and paths have few capitals.
fn encoded(line: &str) -> Option<usize> {
    let mut words = line.split(|c: char| !c.is_ascii_alphanumeric() && c != '+' && c != '/');
    let is_key = |word: &&str| {
        word.len() >= 32 && 5 * word.bytes().filter(u8::is_ascii_uppercase).count() > word.len()
    };
    line.find(words.find(is_key)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn logs_keep_their_errors_and_lose_their_secrets() {
        let plain = "E0101 dial tcp 10.0.0.11:2379: connection refused, container 4f9a1c0e5b7d4f9a1c0e5b7d4f9a1c0e5b7d";
        let lines = [
            plain,
            "proxy https://ann:canary@proxy:3128",
            "join with abcdef.canary0123456789",
            "Authorization: Basic canary",
            r#"{"discovery-password":"a canary"}"#,
            r#"err="{\"Token\": \"canary\"}""#,
            "AWS_SECRET_ACCESS_KEY=canary",
            "start failed: &Container{Args:[canary],Env:[]EnvVar{EnvVar{Name:A,Value:canary}}}",
            "invalid eyJhbGciOiJSUzI1NiJ9.canary.canary",
            "MIIEowIBAAKCAQEAcanaryQ2x9TzLmP0aB7cXyW3RkV5NfH8JdU1GsE4ZqO6",
        ];
        let machine = testing::machine();
        machine.write(
            "/var/log/pods/kube-system_etcd-cp-1_1/etcd/0.log",
            lines.join("\n"),
        );
        machine.write("/var/log/pods/shop_coredns-1_1/coredns/0.log", "canary");
        let logs = recent(&machine.paths).await;
        assert_eq!(Vec::from_iter(logs.keys()), ["etcd"]);
        assert!(
            logs["etcd"].starts_with(plain) && !logs["etcd"].contains("canary"),
            "{}",
            logs["etcd"]
        );
        assert_eq!(logs["etcd"].lines().count(), lines.len());
    }
}
