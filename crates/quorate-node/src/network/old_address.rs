//! Packet rules that record, or block, clients outside the cluster which use the old address of a converted control-plane node. They are a separate
//! nftables table, which a systemd unit loads at boot. Start at [`look`].

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use quorate_plan::{
    Missing, Seen,
    observation::{OldAddress, OldAddressRule},
    primitives::families::is_ipv6,
};
use serde_json::Value;

use crate::{
    error::ActionError,
    network::packets,
    runtime::own_files,
    system::{
        command::{Command, TOOL_WITHIN, Tools, installed},
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
};

const TABLE: &str = "quorate-old-address";
pub(crate) const UNIT: &str = "quorate-old-address.service";
const RULES: &str = "old-address.nft";
const NOTE: &str = "old-address.json";

/// Maximum number of recorded addresses. When it is reached, no address is added, and none is removed for a new one.
const CLIENTS_MAX: u32 = 4096;
/// How long the kernel keeps the time at which recording started, in seconds: longer than any period that an operator may request.
const LOOKS_S: u64 = 400 * 86_400;

/// The rule on this host. `None`: there is none.
pub(crate) async fn look(paths: &Paths, tools: &Tools) -> Seen<Option<OldAddress>> {
    const WHAT: &str = "the old address's packet rule";
    let unknown = |error: &(dyn std::error::Error + 'static)| {
        Seen::Unknown(Missing::no_answer(WHAT, shown::line(&shown::chain(error))))
    };
    let rule = match durable::read_json::<OldAddressRule>(&paths.state(NOTE)) {
        Ok(Some(rule)) => rule,
        Ok(None) => return Seen::now(None),
        Err(error) => return unknown(&error),
    };
    match loaded(tools, family(&rule)).await {
        Ok(Some(kernel)) => Seen::now(Some(OldAddress {
            loaded: kernel.refuses == rule.refuse,
            rule,
            connected_clients: kernel.connected_clients,
            over: kernel.over,
        })),
        Ok(None) => Seen::now(Some(OldAddress {
            rule,
            loaded: false,
            connected_clients: BTreeSet::new(),
            over: Duration::ZERO,
        })),
        Err(error) => unknown(&error),
    }
}

/// The family of the table. In a dual-stack cluster, clients can also reach the node at its IPv6 addresses.
fn family(rule: &OldAddressRule) -> &'static str {
    match rule.inside.iter().any(|one| is_ipv6(one)) {
        true => "inet",
        false => "ip",
    }
}

/// The state of the table in the kernel.
#[derive(Debug, PartialEq, Eq)]
struct Kernel {
    refuses: bool,
    connected_clients: BTreeSet<IpAddr>,
    /// Time since the table was loaded, by any program. It starts without recorded addresses.
    over: Duration,
}

/// Reads the table. `None`: the kernel does not have it.
async fn loaded(tools: &Tools, family: &str) -> Result<Option<Kernel>, ActionError> {
    if !packets::has_table(TABLE)? {
        return Ok(None);
    }
    let list = Command::new("nft", TOOL_WITHIN).args(["-j", "list", "table", family, TABLE]);
    let text = tools.run(list).await?.text()?;
    kernel(&text).map(Some).ok_or_else(|| {
        ActionError::new(
            format!("nft's table {TABLE} differs from the one that Quorate loaded"),
            format!("look at `nft list table {family} {TABLE}`"),
        )
    })
}

fn objects(json: &str) -> Option<Vec<Value>> {
    let value: Value = serde_json::from_str(json).ok()?;
    value["nftables"].as_array().cloned()
}

fn kernel(json: &str) -> Option<Kernel> {
    let objects = objects(json)?;
    let set = |name: &str| {
        let mut sets = objects.iter().filter_map(|one| one.get("set"));
        let found = sets.find(|set| set["name"] == name)?;
        Some(found["elem"].as_array().cloned().unwrap_or_default())
    };
    let address = |one: &Value| {
        let bare = one.get("elem").map_or(one, |elem| &elem["val"]);
        bare.as_str()?.parse().ok()
    };
    // nft rounds the remaining time down to whole seconds, so add one. Without an element, the time has run out.
    let left = match set("looks")?.first() {
        Some(mark) => mark["elem"]["expires"].as_u64()? + 1,
        None => 0,
    };
    Some(Kernel {
        refuses: objects.iter().any(|one| {
            let parts = one["rule"]["expr"].as_array();
            parts.is_some_and(|parts| parts.iter().any(|part| part.get("reject").is_some()))
        }),
        connected_clients: (set("callers")?.iter())
            .chain(&set("callers6").unwrap_or_default())
            .map(address)
            .collect::<Option<_>>()?,
        over: Duration::from_secs(LOOKS_S.saturating_sub(left)),
    })
}

/// Installs the rule, now and for every boot.
///
/// # Errors
/// If `nft` is not installed or fails.
pub(crate) async fn set(
    paths: &Paths,
    tools: &Tools,
    rule: &OldAddressRule,
) -> Result<(), ActionError> {
    if !installed(paths, "nft") {
        return Err(ActionError::new(
            "nft is not installed on this host",
            "install the package nftables there",
        ));
    }
    let text = rules(rule).ok_or_else(|| {
        ActionError::new(
            "an address or a network of the cluster is not valid",
            "look at podSubnet in kubeadm-config",
        )
    })?;
    durable::write_if_different(&paths.state(RULES), text.as_bytes(), 0o600)?;
    write_unit_for(paths, family(rule))?;
    for args in [
        ["daemon-reload"].as_slice(),
        &["enable", UNIT],
        // The table is replaced in one transaction, so there is no moment without it.
        &["reload-or-restart", UNIT],
    ] {
        let command = Command::new("systemctl", TOOL_WITHIN).args(args);
        tools.run(command).await?;
    }
    // Write the record last: if the action is interrupted before, the kernel's rule differs from the record, and is installed again.
    Ok(durable::write_json(&paths.state(NOTE), rule)?)
}

/// Removes the rule.
///
/// # Errors
/// If a program fails.
pub(crate) async fn lift(paths: &Paths, tools: &Tools) -> Result<(), ActionError> {
    if paths.unit(UNIT).exists() {
        let stop = Command::new("systemctl", TOOL_WITHIN).args(["disable", "--now", UNIT]);
        tools.run(stop).await?;
        own_files::remove(paths, own_files::unit(UNIT))?;
        let reload = Command::new("systemctl", TOOL_WITHIN).arg("daemon-reload");
        tools.run(reload).await?;
    }
    durable::remove(&paths.state(RULES))?;
    // Remove the record last: observations depend on it.
    Ok(durable::remove(&paths.state(NOTE))?)
}

/// The element type of the sets. nft 1.1 writes sets with `type ipv4_addr` in a form that crashes nft 1.0.6, and with it a kube-proxy in nftables
/// mode whose image contains that version.
const KEY: &str = "typeof ip saddr";

/// The input for `nft`, which replaces the table in one step, without recorded addresses. `None`: an address is not valid.
pub(crate) fn rules(rule: &OldAddressRule) -> Option<String> {
    let is_valid =
        |one: &String| one.parse::<IpAddr>().is_ok() || one.parse::<ipnet::IpNet>().is_ok();
    if !rule.inside.iter().all(is_valid) {
        return None;
    }
    let (inside_ipv6, inside): (Vec<&str>, Vec<&str>) =
        (rule.inside.iter().map(String::as_str)).partition(|one| is_ipv6(one));
    let refuse = if rule.refuse {
        "\t\tmeta l4proto tcp reject with tcp reset\n"
    } else {
        ""
    };
    let (family, remember_s) = (family(rule), rule.remember_s);
    // The cluster itself only uses IPv4 for the API, so no host is exempt.
    let (ipv6_jump, ipv6_chain) = match inside_ipv6.join(", ").as_str() {
        "" => Default::default(),
        pods => (
            format!("\t\ttcp dport 6443 ip6 saddr != {{ {pods} }} jump others6\n"),
            format!(
                "\tset callers6 {{\n\t\ttypeof ip6 saddr\n\t\tsize {CLIENTS_MAX}\n\t\tflags dynamic,timeout\n\t\ttimeout {remember_s}s\n\t}}\n\
                 \tchain others6 {{\n\t\tupdate @callers6 {{ ip6 saddr }}\n{refuse}\t}}\n"
            ),
        ),
    };
    Some(format!(
        "# Written by Quorate; changes are overwritten. Others than the cluster who come by {address}, its address before it had an endpoint.\n\
         table {family} {TABLE}\n\
         delete table {family} {TABLE}\n\
         table {family} {TABLE} {{\n\
         \tset inside {{\n\t\t{KEY}\n\t\tflags interval\n\t\tauto-merge\n\t\telements = {{ {} }}\n\t}}\n\
         \tset callers {{\n\t\t{KEY}\n\t\tsize {CLIENTS_MAX}\n\t\tflags dynamic,timeout\n\t\ttimeout {}s\n\t}}\n\
         \tset looks {{\n\t\t{KEY}\n\t\tflags timeout\n\t\telements = {{ 0.0.0.0 timeout {LOOKS_S}s }}\n\t}}\n\
         \tchain input {{\n\
         \t\ttype filter hook input priority filter; policy accept;\n\
         \t\tiif \"lo\" accept\n\
         \t\ttcp dport 6443 ct original ip daddr {address} ct original proto-dst 6443 ip saddr != @inside jump others\n{ipv6_jump}\
         \t}}\n\
         \tchain others {{\n\
         \t\tupdate @callers {{ ip saddr }}\n{refuse}\
         \t}}\n{ipv6_chain}\
         }}\n",
        inside.join(", "),
        rule.remember_s,
        address = rule.address,
    ))
}

/// Writes the unit that loads the rules at boot.
pub(crate) fn write_unit(paths: &Paths) -> Result<(), FileError> {
    let rule = durable::read_json(&paths.state(NOTE))?;
    write_unit_for(paths, rule.as_ref().map_or("ip", family))
}

fn write_unit_for(paths: &Paths, family: &str) -> Result<(), FileError> {
    let description = "Who comes by the old address of this cluster's API";
    let text = packets::unit(paths, description, RULES, &format!("{family} {TABLE}"));
    own_files::write(paths, own_files::unit(UNIT), &text, 0o644).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(refuse: bool) -> OldAddressRule {
        OldAddressRule {
            address: [10, 0, 0, 11].into(),
            inside: ["10.0.0.11", "10.0.0.5", "10.244.0.0/16"]
                .map(str::to_owned)
                .into(),
            remember_s: 86_400,
            refuse,
        }
    }

    /// The kernel itself checks the rules, in a separate network namespace.
    #[test]
    fn nft_takes_the_rules_and_tells_who_is_remembered_and_since_when() {
        let folder = tempfile::tempdir().unwrap();
        for refuse in [false, true] {
            let file = folder.path().join("rules");
            std::fs::write(&file, rules(&rule(refuse)).unwrap()).unwrap();
            let script = format!(
                "nft -f {0} && nft add element ip {TABLE} callers '{{ 10.9.9.8 }}' && nft -f {0} && \
                 nft add element ip {TABLE} callers '{{ 10.9.9.9, 10.9.9.10 }}' && \
                 nft -j list table ip {TABLE}",
                file.display()
            );
            let out = std::process::Command::new("unshare")
                .args(["--net", "--map-root-user", "sh", "-c", &script])
                .output()
                .unwrap();
            let said = String::from_utf8(out.stdout).unwrap();
            assert!(
                out.status.success(),
                "{said}{}",
                String::from_utf8_lossy(&out.stderr)
            );
            let kernel = kernel(&said).unwrap();
            // After the table is loaded again, earlier addresses are gone, and the time starts again.
            let expected: BTreeSet<IpAddr> = ["10.9.9.9", "10.9.9.10"]
                .map(|one| one.parse().unwrap())
                .into();
            assert_eq!(
                (kernel.connected_clients, kernel.refuses),
                (expected, refuse)
            );
            assert!(kernel.over < Duration::from_mins(1), "{said}");
        }
    }

    #[test]
    fn a_dual_stack_cluster_records_clients_of_both_families() {
        let mut rule = rule(true);
        rule.inside.insert("fd00:10:244::/56".to_owned());
        let script = format!(
            "nft \"$0\" && nft add element inet {TABLE} callers '{{ 10.9.9.9 }}' && \
             nft add element inet {TABLE} callers6 '{{ fd00::9 }}' && nft -j list table inet {TABLE}"
        );
        let out = std::process::Command::new("unshare")
            .args(["--net", "--map-root-user", "sh", "-c", &script])
            .arg(rules(&rule).unwrap())
            .output()
            .unwrap();
        assert!(out.status.success(), "{out:?}");
        let kernel = kernel(&String::from_utf8(out.stdout).unwrap()).unwrap();
        let expected = ["10.9.9.9", "fd00::9"].map(|one| one.parse().unwrap());
        assert_eq!(kernel.connected_clients, expected.into());
    }

    #[test]
    fn what_is_no_address_gets_into_no_rule() {
        for wrong in ["fd00::/64 }", "10.0.0.1 }", "10.0.0.0/33", "", "a\nb"] {
            let rule = OldAddressRule {
                inside: [wrong.to_owned()].into(),
                ..rule(true)
            };
            assert!(rules(&rule).is_none(), "{wrong}");
        }
    }

    #[test]
    fn nothing_remembered_is_nobody_and_nonsense_is_not_known() {
        let table = |elements: &str, mark: &str| {
            format!(
                r#"{{"nftables":[{{"metainfo":{{}}}},{{"set":{{"name":"callers"{elements}}}}},{{"set":{{"name":"looks"{mark}}}}}]}}"#
            )
        };
        let left = |s: u64| {
            format!(r#","elem":[{{"elem":{{"val":"0.0.0.0","timeout":1,"expires":{s}}}}}]"#)
        };
        let nobody = kernel(&table("", &left(LOOKS_S - 61))).unwrap();
        assert_eq!(nobody.connected_clients, BTreeSet::new());
        assert!(!nobody.refuses);
        assert_eq!(nobody.over, Duration::from_mins(1));
        let long = kernel(&table("", "")).unwrap();
        assert_eq!(long.over, Duration::from_secs(LOOKS_S));
        let range = r#","elem":[{"elem":{"val":{"range":[1]}}}]"#;
        assert_eq!(kernel(&table(range, "")), None);
        assert_eq!(kernel(&table("", r#","elem":["0.0.0.0"]"#)), None);
        assert_eq!(kernel("{"), None);
        let other = r#"{"nftables":[{"table":{"name":"other","family":"ip"}}]}"#;
        assert_eq!(kernel(other), None);
    }
}
