//! Manages the address that control-plane nodes share. keepalived holds it on one of them, and an nftables table redirects its connections to the
//! load balancer on that host. Start at [`look`].
//!
//! keepalived comes from the distribution, but runs in a separate unit with a separate configuration: other uses of it on this host are not affected.
//! Once a second it opens a connection to the local load balancer, and releases the address if that fails. A unit loads the rules at boot, before the
//! network starts. A watchdog loads them again after a firewall has deleted them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
};

use quorate_plan::{
    NodeName, Seen,
    derived::edited::Edited,
    observation::{Share, Sharing, Unit},
    spec::ports::BALANCER_ON_CONTROL_PLANE,
};
use serde::{Deserialize, Serialize};

use crate::{
    network::packets,
    runtime::{edited, own_files},
    system::{
        command::installed,
        durable::{self, FileError},
        interfaces,
        paths::Paths,
    },
};

pub(crate) const TABLE: &str = "quorate-shared-address";
pub(crate) const RULES_UNIT: &str = "quorate-shared-address.service";
pub(crate) const RULES: &str = "shared-address.nft";
pub(crate) const UNIT: &str = "quorate-keepalived.service";
pub(crate) const WATCHDOG: &str = "quorate-shared-address-watchdog.service";
pub(crate) const BALANCER_UNIT: &str = "quorate-lb.service";
pub(crate) const NOTE: &str = "shared-address.json";
pub(crate) const CONFIG: &str = "/etc/quorate/keepalived.conf";
pub(crate) const CHECK: &str = "/etc/quorate/balancer-serves";

/// Difference in priority between hosts. If keepalived starts on several hosts at the same time, the one with the lowest address wins.
const PRIORITY_STEP: usize = 20;

/// The requested settings, from which all files are generated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Note {
    pub(crate) address: IpAddr,
    pub(crate) port: u16,
    pub(crate) node: NodeName,
    pub(crate) own: IpAddr,
    pub(crate) interface: String,
    pub(crate) peers: BTreeMap<NodeName, IpAddr>,
}

/// The state of the shared address on this host.
pub(crate) fn look(paths: &Paths) -> Result<Sharing, FileError> {
    let keepalived = installed(paths, "keepalived");
    let Some(note) = durable::read_derived_json::<Note>(&paths.state(NOTE))? else {
        return Ok(Sharing {
            keepalived,
            share: None,
        });
    };
    Ok(Sharing {
        keepalived,
        share: Some(Share {
            intact: intact(paths, &note)?,
            redirects: packets::has_table(TABLE)?,
            lacks_watchdog: !has(paths, &own_files::unit(WATCHDOG), &watchdog(paths))?
                || !has(paths, Path::new(CHECK), &check(note.own))?,
            active: false,
            holds: interfaces::addresses().contains(&note.address),
            address: note.address,
            port: note.port,
            peers: note.peers,
        }),
    })
}

/// The name of this fact in messages about missing facts.
pub(crate) const WHAT: &str = "this host's configuration of the shared address";

/// Adds the state of the units from systemd.
pub(crate) fn with_unit(
    sharing: Seen<Sharing>,
    units: &Seen<BTreeMap<String, Unit>>,
) -> Seen<Sharing> {
    match (
        sharing.get().map(|sharing| sharing.share.is_some()),
        units.get(),
    ) {
        (Ok(true), Err(missing)) => Seen::Unknown(missing),
        (_, Ok(units)) => {
            let active = units
                .get("quorate-keepalived")
                .is_some_and(|unit| unit.active);
            sharing.map(|mut sharing| {
                if let Some(share) = &mut sharing.share {
                    share.active = active;
                    share.lacks_watchdog |= !units
                        .get("quorate-shared-address-watchdog")
                        .is_some_and(|unit| unit.active && unit.enabled);
                }
                sharing
            })
        }
        (Ok(false) | Err(_), Err(_)) => sharing,
    }
}

/// The files that are generated from the record, with their modes.
pub(crate) fn files(paths: &Paths, note: &Note) -> [(PathBuf, String, u32); 5] {
    [
        (Paths::host().state(RULES), rules(note), 0o600),
        (own_files::unit(RULES_UNIT), rules_unit(paths), 0o644),
        (CHECK.into(), check(note.own), 0o755),
        (CONFIG.into(), config(note), 0o644),
        (own_files::unit(UNIT), unit(), 0o644),
    ]
}

/// The paths of [`files`], if this host shares the address.
pub(crate) fn needed_files(paths: &Paths) -> Vec<String> {
    let note = durable::read_derived_json::<Note>(&paths.state(NOTE))
        .ok()
        .flatten();
    let files = note.iter().flat_map(|note| files(paths, note));
    files.map(|(path, ..)| path.display().to_string()).collect()
}

fn read(paths: &Paths, path: &Path) -> Result<String, FileError> {
    let bytes = durable::read(&paths.at(path))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Whether two texts only differ in comments, which releases do.
fn is_same(one: &str, other: &str) -> bool {
    own_files::effective(one).eq(own_files::effective(other))
}

/// Whether a file has this text, or one of its owner.
fn has(paths: &Paths, path: &Path, text: &str) -> Result<bool, FileError> {
    Ok(is_same(&read(paths, path)?, text)
        || own_files::is_edited(paths, path)?
        || edited_earlier(paths)?.contains_key(&*path.to_string_lossy()))
}

/// Whether this is the check of earlier releases, which connects to the loopback address.
fn is_earlier_check(text: &str) -> bool {
    is_same(text, &check(Ipv4Addr::LOCALHOST.into()))
}

fn intact(paths: &Paths, note: &Note) -> Result<bool, FileError> {
    for (path, text, _) in files(paths, note) {
        if !has(paths, &path, &text)? && !is_earlier_check(&read(paths, &path)?) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The edited files that an earlier release has written, each with the text that it had.
pub(crate) fn earlier_originals(paths: &Paths) -> Result<Vec<(PathBuf, String)>, FileError> {
    // A record that cannot be read is reported with the other facts of the shared address.
    let Ok(Some(note)) = durable::read_derived_json::<Note>(&paths.state(NOTE)) else {
        return Ok(Vec::new());
    };
    let texts = files(paths, &note).map(|(path, text, _)| (path, text));
    let mut found = Vec::new();
    for (path, text) in texts
        .into_iter()
        .chain([(own_files::unit(WATCHDOG), watchdog(paths))])
    {
        let now = read(paths, &path)?;
        // Releases load the rules in different ways, so only the names of a unit's settings are known.
        let name = |line: &str| line.split('=').next().map(str::to_owned);
        let is_earlier = match path.extension().is_some_and(|end| end == "service") {
            true => own_files::effective(&now)
                .map(name)
                .eq(own_files::effective(&text).map(name)),
            false => is_same(&now, &text) || is_earlier_check(&now),
        };
        if !now.is_empty() && !is_earlier && !own_files::is_recorded(paths, &path)? {
            found.push((path, text));
        }
    }
    Ok(found)
}

/// The same files, with the settings that differ.
pub(crate) fn edited_earlier(paths: &Paths) -> Result<Edited, FileError> {
    let mut found = Edited::new();
    for (path, text) in earlier_originals(paths)? {
        let names = edited::differing(&path, &text, &read(paths, &path)?);
        found.insert(path.display().to_string(), names);
    }
    Ok(found)
}

/// Whether this host has anything of the shared address.
pub(crate) fn has_part(paths: &Paths) -> bool {
    paths.state(NOTE).exists() || paths.balancer().exists()
}

/// The virtual router ID: the same number on all hosts of a cluster, and rarely that of another cluster in the same network. It is never 0.
fn router_id(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(address) if address.octets()[3] != 0 => address.octets()[3],
        IpAddr::V4(_) | IpAddr::V6(_) => 255,
    }
}

fn config(note: &Note) -> String {
    let Note {
        address,
        node,
        own,
        interface,
        peers,
        ..
    } = note;
    let lower = peers.values().filter(|peer| *peer < own).count();
    let priority = 200_usize.saturating_sub(PRIORITY_STEP * lower).max(1);
    // Without unicast peers, keepalived uses multicast in the whole network.
    let unicast = if peers.is_empty() {
        String::new()
    } else {
        let lines: Vec<String> = peers
            .values()
            .map(|peer| format!("        {peer}\n"))
            .collect();
        format!("    unicast_peer {{\n{}    }}\n", lines.concat())
    };
    format!(
        "# Written by Quorate, which stops updating this file if you edit it. The address that the masters share.\n\
         global_defs {{\n    router_id {node}\n    vrrp_version 3\n    enable_script_security\n    script_user nobody\n}}\n\
         vrrp_script balancer {{\n    script \"{CHECK}\"\n    interval 1\n    timeout 2\n    fall 2\n    rise 2\n}}\n\
         vrrp_instance endpoint {{\n    state BACKUP\n    nopreempt\n    interface {interface}\n    virtual_router_id {}\n    priority {priority}\n    \
         advert_int 0.5\n    unicast_src_ip {own}\n{unicast}    \
         virtual_ipaddress {{\n        {address}/32 dev {interface}\n    }}\n    track_script {{\n        balancer\n    }}\n}}\n",
        router_id(*address),
    )
}

/// The script that checks the load balancer. If a connection stays open, the load balancer has forwarded it to a backend, which waits for the
/// client's first bytes.
///
/// It fails if the host has lost its `own` address. keepalived then no longer hears its peers, and would take the shared address from them.
fn check(own: IpAddr) -> String {
    format!(
        "#!/bin/bash\n\
         # Written by Quorate, which stops updating this file if you edit it. Whether the balancer on this host leads on.\n\
         exec 2>/dev/null 3<>/dev/tcp/{own}/{BALANCER_ON_CONTROL_PLANE} || exit 1\n\
         read -r -t 0.5 -N 1 -u 3\n\
         [ $? -gt 128 ]\n"
    )
}

/// The input for `nft`, which replaces the table in one step. Only the host with the address redirects connections. The other hosts send theirs to
/// it.
fn rules(note: &Note) -> String {
    let rule = format!(
        "ip daddr {} fib daddr type local tcp dport {} redirect to :{BALANCER_ON_CONTROL_PLANE}",
        note.address, note.port
    );
    format!(
        "# Written by Quorate, which stops updating this file if you edit it. What comes for the address that the masters share goes to the balancer here.\n\
         table ip {TABLE}\n\
         delete table ip {TABLE}\n\
         table ip {TABLE} {{\n\
         \tchain prerouting {{\n\t\ttype nat hook prerouting priority -100; policy accept;\n\t\t{rule}\n\t}}\n\
         \tchain output {{\n\t\ttype nat hook output priority -100; policy accept;\n\t\t{rule}\n\t}}\n\
         }}\n"
    )
}

fn rules_unit(paths: &Paths) -> String {
    let description =
        "What comes for the shared address of this cluster's API goes to the balancer here";
    packets::unit(paths, description, RULES, &format!("ip {TABLE}"))
}

/// The unit that loads the rules again. It is not among [`files`], because the hosts of earlier releases are intact without it. keepalived's own
/// check is not used for this: if `nft` failed on all hosts, none would hold the address.
pub(crate) fn watchdog(paths: &Paths) -> String {
    let load = packets::loader(paths, RULES);
    format!(
        "# Written by Quorate, which stops updating this file if you edit it.\n\
         [Unit]\n\
         Description=Restores the redirection of the shared address after a firewall reload\n\
         After={RULES_UNIT}\n\
         PartOf={UNIT}\n\n\
         [Service]\n\
         ExecStart=/bin/sh -c 'while :; do nft list table ip {TABLE} 2>/dev/null | grep -q redirect || {load}; sleep 2; done'\n\
         LimitCORE=0\n\
         Restart=always\n\n\
         [Install]\n\
         WantedBy={UNIT}\n"
    )
}

fn unit() -> String {
    format!(
        "# Written by Quorate, which stops updating this file if you edit it.\n\
         [Unit]\n\
         Description=keepalived for the shared address of this cluster's API\n\
         After=network-online.target {RULES_UNIT} {BALANCER_UNIT}\n\
         Wants=network-online.target\n\
         # Down is worse than restarting once more.\n\
         StartLimitIntervalSec=0\n\n\
         [Service]\n\
         ExecStart=/usr/bin/env keepalived --dont-fork --log-console --vrrp --use-file {CONFIG} --pid /run/quorate-keepalived.pid --vrrp_pid /run/quorate-keepalived-vrrp.pid\n\
         ExecReload=/bin/kill -HUP $MAINPID\n\
         KillMode=mixed\n\
         Restart=always\n\
         RestartSec=1s\n\n\
         [Install]\n\
         WantedBy=multi-user.target\n"
    )
}

#[cfg(test)]
#[path = "shared_address_tests.rs"]
mod tests;
