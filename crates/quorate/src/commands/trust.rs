//! `quorate trust`: shows the SSH host keys of existing hosts, lets the user compare them, and pins them. A key is never pinned without a comparison,
//! because it would prove nothing.

use std::{collections::BTreeMap, fmt, net::IpAddr, path::Path};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, STANDARD_NO_PAD},
};
use clap::Args;
use quorate_base::file;
use quorate_base::sha256::Sha256;
use quorate_plan::{NodeName, Spec, spec::Provider};
use quorate_providers::{Control, HostKeys, host_keys};

use crate::{
    args::FileArgument,
    cluster::ClusterFile,
    console::{Console, Style},
    exit::Exit,
    failure::Failure,
    reach,
    show::counted,
    state::Directories,
};

/// Types of host keys that are pinned, in order of preference.
const KINDS: [&str; 5] = [
    "ssh-ed25519",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    "ssh-rsa",
];

/// Show the host keys of your hosts, and pin them after you compared them.
///
/// Compare each fingerprint with the host's own, over a channel other than SSH: on its console, `ssh-keygen -lf
/// /etc/ssh/ssh_host_ed25519_key.pub`. A key that differs from a pinned one is refused.
///
/// Hosts are reached as `ssh` reaches them: jump hosts and known hosts of your own SSH configuration apply.
#[derive(Debug, Args)]
#[command(before_help = "\
Examples:
  quorate trust -f prod.yaml
  quorate trust --expect SHA256:Nh0Me49Zh9fDw/VYUfq43IJmI1T+XrjiYONPND8GzaM   in scripts, from the console's log")]
pub struct Arguments {
    #[command(flatten)]
    file: FileArgument,
    /// A fingerprint that you have compared already. Quorate pins a host without asking if one of its keys matches. May be repeated.
    #[arg(long, value_name = "FINGERPRINT")]
    expect: Vec<String>,
}

/// A host key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HostKey {
    kind: String,
    /// The key in base64, as in known_hosts.
    key: String,
    fingerprint: String,
}

impl HostKey {
    /// Parses a key. Returns `None` if its type is not pinned.
    fn parse(kind: &str, key: &str) -> Option<Self> {
        if !KINDS.contains(&kind) {
            return None;
        }
        let bytes = STANDARD.decode(key).ok()?;
        Some(Self {
            kind: kind.to_owned(),
            key: key.to_owned(),
            fingerprint: format!("SHA256:{}", STANDARD_NO_PAD.encode(Sha256::digest(&bytes))),
        })
    }
}

impl fmt::Display for HostKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<19} {}", self.kind, self.fingerprint)
    }
}

/// Runs the command.
///
/// # Errors
/// If a host does not show its keys, a key differs from a pinned one, or the user declines.
pub async fn run(arguments: &Arguments, console: &mut Console) -> Result<(), Failure> {
    let cluster = ClusterFile::read(&arguments.file.file, Directories::of_process()?, console)?;
    match cluster.spec.provider {
        Provider::Ssh | Provider::Terraform { .. } => {}
        Provider::Local { .. } => {
            console.say("Quorate creates the keys of local hosts: there is nothing to compare.");
            return Ok(());
        }
    }
    let known_hosts = cluster.state().known_hosts();
    let pinned = read_pinned(&known_hosts)?;
    let mut fresh: Vec<(NodeName, String, Vec<HostKey>)> = Vec::new();
    let mut trouble = Vec::new();
    let mut unreached = Vec::new();
    // Hosts that did not respond, or in whose place another machine did.
    let mut missed = Vec::new();
    let control = Control::new(cluster.directories.sockets());
    control
        .prepare()
        .map_err(|error| Failure::from_error(Exit::Unexpected, &error))?;
    let nodes = cluster.spec.machines().map(|(node, ..)| node);
    let ways = reach::access_to_all(&cluster)?;
    let shown = host_keys(&control, &ways).await;
    for ((node, way), shown) in nodes.zip(ways).zip(shown) {
        let (lines, changed) = match shown {
            Ok(HostKeys::Unknown(lines)) => (lines, false),
            Ok(HostKeys::Changed(lines)) => (lines, true),
            Ok(HostKeys::Known) => {
                console.say(format!("{node} ({}): pinned already", way.address));
                continue;
            }
            Err(why) => {
                trouble.push(format!("{node}: {why}"));
                unreached.push(way.destination());
                missed.push(node);
                continue;
            }
        };
        // The name under which `ssh` looks for the keys: the user's HostKeyAlias, or the address in the cluster, with the port if it is not 22.
        let host = lines.first().and_then(|line| line.split(' ').next());
        let host = host.unwrap_or_default().to_owned();
        let keys = keys_of(&lines.join("\n"));
        let pinned = pinned.get(&host).map_or(&[][..], Vec::as_slice);
        if differs(pinned, &keys) {
            trouble.push(format!(
                "{node} ({host}): its keys differ from the pinned ones: it is another machine, or an attacker intercepts the connection; if you reinstalled it, remove the old key: `ssh-keygen -R '{host}' -f '{}'`",
                known_hosts.display()
            ));
            missed.push(node);
            continue;
        }
        console.say(
            console
                .paint_err()
                .paint(Style::Bold, format!("{node} ({host})")),
        );
        for key in &keys {
            console.say(format!("  {key}"));
        }
        if changed {
            console.warn(format!(
                "a known hosts file has another key for {node} ({host}): it is another machine now, or an attacker intercepts the connection"
            ));
        }
        fresh.push((node.clone(), host, keys));
    }
    let fresh = agreed(arguments, fresh, &mut trouble, console)?;
    if !fresh.is_empty() {
        cluster.state().make()?;
        pin(&known_hosts, &fresh)?;
        console.say(format!(
            "{} pinned in `{}`",
            counted(fresh.len(), "host"),
            known_hosts.display()
        ));
    }
    if trouble.is_empty() {
        return Ok(());
    }
    let mut failure = Failure::new(
        Exit::Refused,
        format!("{} not trusted", counted(trouble.len(), "host")),
    );
    failure.causes = trouble;
    let refresh = reach::refresh_hint(&cluster, missed.iter().copied());
    failure.hints.extend(refresh);
    if !unreached.is_empty() {
        let public = public_address_hint(&cluster.spec, &missed);
        failure.hints.extend(public.map(str::to_owned));
        failure = failure.hint(jump_host_hint(&unreached));
    }
    Err(failure)
}

/// Explains how to reach hosts at public addresses. `None`: SSH used no private one for these.
fn public_address_hint(spec: &Spec, nodes: &[&NodeName]) -> Option<&'static str> {
    let mut machines = nodes.iter().filter_map(|node| spec.machine(node));
    let is_private = |address| matches!(address, IpAddr::V4(address) if address.is_private());
    let hint = match spec.provider {
        Provider::Terraform { .. } => {
            "if the hosts have public addresses, set `ssh_via_public_ips = true` in Terraform, and give your own workers an `ssh_address` in `quorate_cluster`"
        }
        Provider::Ssh | Provider::Local { .. } => {
            "if a host has a public address, write it into the cluster file as `sshAddress`"
        }
    };
    machines
        .any(|machine| is_private(machine.ssh_address()))
        .then_some(hint)
}

/// Explains how to reach hosts through a jump host. `hosts` are the aliases or addresses that Quorate passes to `ssh`.
fn jump_host_hint(hosts: &[String]) -> String {
    format!(
        "if you need a jump host, log in to it once with `ssh`, so that its key is known, and add it to ~/.ssh/config. \
         A block under a node's name only applies if its `HostName` is the address that SSH uses. This one applies:\n\n\
         Host {}\n    ProxyJump USER@JUMP_HOST",
        hosts.join(" ")
    )
}

/// Asks once for all keys, or accepts those with an expected fingerprint.
fn agreed(
    arguments: &Arguments,
    fresh: Vec<(NodeName, String, Vec<HostKey>)>,
    trouble: &mut Vec<String>,
    console: &mut Console,
) -> Result<Vec<(String, Vec<HostKey>)>, Failure> {
    if fresh.is_empty() {
        return Ok(Vec::new());
    }
    if arguments.expect.is_empty() {
        console.say("Compare each with the fingerprint on the host's own console.");
        let question = format!("Pin the keys of {}", counted(fresh.len(), "host"));
        let otherwise = "pass compared fingerprints with --expect";
        if !console.confirm(&question, "yes", otherwise)? {
            return Err(Failure::usage("nothing was pinned"));
        }
        return Ok(fresh
            .into_iter()
            .map(|(_, host, keys)| (host, keys))
            .collect());
    }
    let mut taken = Vec::new();
    for (node, host, keys) in fresh {
        // Only pin keys that were compared, and not the host's other keys.
        let compared: Vec<HostKey> = keys
            .into_iter()
            .filter(|key| arguments.expect.contains(&key.fingerprint))
            .collect();
        if compared.is_empty() {
            trouble.push(format!(
                "{node} ({host}): none of its keys has an expected fingerprint"
            ));
        } else {
            taken.push((host, compared));
        }
    }
    Ok(taken)
}

/// Whether a host's keys differ from the pinned ones: a key of the same type has changed, or none of the pinned keys is left.
fn differs(pinned: &[HostKey], seen: &[HostKey]) -> bool {
    let changed = pinned.iter().any(|old| {
        seen.iter()
            .any(|key| key.kind == old.kind && key.key != old.key)
    });
    changed || (!pinned.is_empty() && !pinned.iter().any(|old| seen.contains(old)))
}

/// Reads keys from lines like `HOST TYPE BASE64`. Ignores all other lines.
fn keys_of(text: &str) -> Vec<HostKey> {
    text.lines()
        .filter_map(|line| {
            let mut words = line.split_whitespace().skip(1);
            HostKey::parse(words.next()?, words.next()?)
        })
        .collect()
}

/// The text of our own known hosts, which may not exist yet.
fn known_hosts(path: &Path) -> Result<String, Failure> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        read => read.map_err(|error| {
            let doing = format!("could not read `{}`", path.display());
            Failure::doing(Exit::Unexpected, doing, &error)
        }),
    }
}

/// Reads the pinned keys by host.
fn read_pinned(path: &Path) -> Result<BTreeMap<String, Vec<HostKey>>, Failure> {
    let text = known_hosts(path)?;
    let mut pinned: BTreeMap<String, Vec<HostKey>> = BTreeMap::new();
    for line in text.lines() {
        if let (Some(host), Some(key)) = (line.split_whitespace().next(), keys_of(line).pop()) {
            pinned.entry(host.to_owned()).or_default().push(key);
        }
    }
    Ok(pinned)
}

/// Whether a word is a complete public key in base64: its type and further fields, each after its length.
fn is_whole_key(word: &str) -> bool {
    let bytes = STANDARD.decode(word).unwrap_or_default();
    let (mut rest, mut fields) = (bytes.as_slice(), 0);
    while let Some((length, field)) = rest.split_first_chunk::<4>() {
        let Some(after) = field.get(u32::from_be_bytes(*length) as usize..) else {
            return false;
        };
        rest = after;
        fields += 1;
    }
    rest.is_empty() && fields > 1
}

fn pin(path: &Path, hosts: &[(String, Vec<HostKey>)]) -> Result<(), Failure> {
    let mut text = known_hosts(path)?;
    // An editor may have left the last line without a line break, and an earlier version that was interrupted may have left half a line.
    let last = text.rfind('\n').map_or(0, |end| end + 1);
    if text[last..].split_whitespace().any(is_whole_key) {
        text.push('\n');
    } else {
        text.truncate(last);
    }
    for (host, keys) in hosts {
        for key in keys {
            text += &format!("{host} {} {}\n", key.kind, key.key);
        }
    }
    file::replace(path, text.as_bytes(), 0o600).map_err(|error| {
        let doing = format!("could not write `{}`", path.display());
        Failure::doing(Exit::Unexpected, doing, &error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    // A key for this test only. Its fingerprint was printed by `ssh-keygen -l`.
    const KEY: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIBqOtxnwkQ0Ed4uVHOlvpz2DVStWwg2TvmdCIa2rbi3K";

    #[test]
    fn the_hint_has_a_block_for_the_hosts_that_were_not_reached() {
        let hint = jump_host_hint(&["10.0.0.11".into(), "cp-2".into()]);
        let block = "\nHost 10.0.0.11 cp-2\n    ProxyJump USER@JUMP_HOST";
        assert!(hint.ends_with(block), "{hint}");
    }

    #[test]
    fn keys_are_read_and_nothing_else_is() {
        let text = format!(
            "# 10.0.0.1:22 SSH-2.0-OpenSSH\n10.0.0.1 ssh-ed25519 {KEY}\n10.0.0.1 ssh-dss AAAA\n10.0.0.1 ssh-rsa \u{1b}[2J\n\n10.0.0.1\n"
        );
        let keys = keys_of(&text);
        assert_eq!(keys.len(), 1);
        assert!(keys[0].fingerprint.starts_with("SHA256:"));
        assert!(!keys[0].fingerprint.ends_with('='));
    }

    #[test]
    fn half_a_line_is_no_part_of_the_next_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("known_hosts");
        let keys = keys_of(&format!("10.0.0.1 ssh-ed25519 {KEY}"));
        pin(&path, &[("10.0.0.1".into(), keys.clone())]).unwrap();
        let whole = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, format!("{whole}10.0.0.2 ssh-ed")).unwrap();
        pin(&path, &[("10.0.0.3".into(), keys)]).unwrap();
        let pinned = read_pinned(&path).unwrap();
        let hosts: Vec<&String> = pinned.keys().collect();
        assert_eq!(hosts, ["10.0.0.1", "10.0.0.3"]);
    }

    #[test]
    fn a_whole_key_without_a_line_break_stays() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("known_hosts");
        for (key, hosts) in [(KEY, 2), (&KEY[..40], 1)] {
            std::fs::write(&path, format!("10.0.0.1 ssh-ed25519 {key}")).unwrap();
            let keys = keys_of(&format!("10.0.0.2 ssh-ed25519 {KEY}"));
            pin(&path, &[("10.0.0.2".into(), keys)]).unwrap();
            assert_eq!(read_pinned(&path).unwrap().len(), hosts);
        }
    }

    #[test]
    fn a_changed_key_is_another_machine() {
        let key = |kind: &str, key: &str| HostKey {
            kind: kind.into(),
            key: key.into(),
            fingerprint: key.into(),
        };
        let (a, b) = (key("ssh-ed25519", "a"), key("ssh-ed25519", "b"));
        let rsa = key("ssh-rsa", "r");
        assert!(!differs(&[], std::slice::from_ref(&a)));
        assert!(!differs(
            std::slice::from_ref(&a),
            &[a.clone(), rsa.clone()]
        ));
        assert!(differs(std::slice::from_ref(&a), &[b]));
        assert!(differs(&[a], &[rsa]), "the pinned kind is gone");
    }

    #[test]
    fn what_is_pinned_is_found_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("known_hosts");
        let key = HostKey::parse("ssh-ed25519", KEY).expect("a key");
        assert!(read_pinned(&path).expect("none yet").is_empty());
        pin(&path, &[("[10.0.0.1]:2222".into(), vec![key.clone()])]).expect("pinned");
        assert_eq!(read_pinned(&path).expect("there")["[10.0.0.1]:2222"], [key]);
    }
}
