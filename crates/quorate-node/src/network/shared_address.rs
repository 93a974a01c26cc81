//! Manages the address that control-plane nodes share. keepalived holds it on one of them, and an nftables table redirects its connections to the
//! load balancer on that host. Start at [`look`].
//!
//! keepalived comes from the distribution, but runs in a separate unit with a separate configuration: other uses of it on this host are not affected.
//! Once a second it opens a connection to the local load balancer, and releases the address if that fails. A unit loads the rules at boot, before the
//! network starts. A watchdog loads them again after a firewall has deleted them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use quorate_plan::{
    NodeName, Seen,
    observation::{Share, Sharing, Unit},
    spec::ports::BALANCER_ON_CONTROL_PLANE,
};
use serde::{Deserialize, Serialize};

use crate::{
    network::{interfaces, packets},
    system::{
        command::installed,
        durable::{self, FileError},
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
            lacks_watchdog: durable::read_text(&paths.unit(WATCHDOG))? != Some(watchdog(paths))
                || durable::read_text(&paths.at(CHECK))? != Some(check(note.own)),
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
pub(crate) fn files(paths: &Paths, note: &Note) -> [(std::path::PathBuf, String, u32); 5] {
    [
        (paths.state(RULES), rules(note), 0o600),
        (paths.unit(RULES_UNIT), rules_unit(paths), 0o644),
        (paths.at(CHECK), check(note.own), 0o755),
        (paths.at(CONFIG), config(note), 0o644),
        (paths.unit(UNIT), unit(), 0o644),
    ]
}

/// The paths of [`files`], if this host shares the address.
pub(crate) fn needed_files(paths: &Paths) -> Vec<String> {
    let note = durable::read_derived_json::<Note>(&paths.state(NOTE))
        .ok()
        .flatten();
    let files = note.iter().flat_map(|note| files(&Paths::host(), note));
    files.map(|(path, ..)| path.display().to_string()).collect()
}

fn intact(paths: &Paths, note: &Note) -> Result<bool, FileError> {
    for (path, text, _) in files(paths, note) {
        let found = durable::read(&path)?.unwrap_or_default();
        // Earlier releases check the load balancer at the loopback address.
        let is_earlier =
            path == paths.at(CHECK) && found == check(Ipv4Addr::LOCALHOST.into()).as_bytes();
        if found != text.as_bytes() && !is_earlier {
            return Ok(false);
        }
    }
    Ok(true)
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
        "# Written by Quorate; changes are overwritten. The address that the masters share.\n\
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
         # Written by Quorate; changes are overwritten. Whether the balancer on this host leads on.\n\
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
        "# Written by Quorate; changes are overwritten. What comes for the address that the masters share goes to the balancer here.\n\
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
    packets::unit(paths, description, RULES, TABLE)
}

/// The unit that loads the rules again. It is not among [`files`], because the hosts of earlier releases are intact without it. keepalived's own
/// check is not used for this: if `nft` failed on all hosts, none would hold the address.
pub(crate) fn watchdog(paths: &Paths) -> String {
    let load = packets::loader(paths, RULES);
    format!(
        "# Written by Quorate; changes are overwritten.\n\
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
        "# Written by Quorate; changes are overwritten.\n\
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
