//! What the scenarios prepare and check on the hosts of each system.

use std::fs;

use anyhow::Result;
use quorate_local::System;

use crate::harness::{bare::Bare, stage::Stage};

/// Creates a user with sudo on these hosts, and lets the cluster file log in as that user.
pub fn use_sudo(hosts: &Bare, names: &[&str], file: &str) -> Result<()> {
    for host in names {
        hosts.run(
            host,
            "useradd --create-home operator -g users; cp -r /root/.ssh ~operator; chown -R operator ~operator/.ssh
             echo 'operator ALL=(ALL) NOPASSWD:ALL' >/etc/sudoers.d/operator",
        )?;
    }
    let text = fs::read_to_string(file)?;
    Ok(fs::write(
        file,
        text.replace("user: root", "user: operator"),
    )?)
}

/// Checks that a node has what sets its system apart, and that its kubelet is configured for it.
pub fn has_traits(stage: &mut Stage, hosts: &Bare, node: &str, system: System) {
    let conditions: &[&str] = match system {
        System::Debian12 => &["grep -q bookworm /etc/os-release"],
        System::Debian13 => &["grep -q trixie /etc/os-release"],
        System::Debian14 => &[
            "test $(systemctl --version | awk 'NR == 1 { print $2 }') -ge 258",
            "test $(stat -fc %T /sys/fs/cgroup) = cgroup2fs",
            "systemctl is-active --quiet kubepods.slice",
        ],
        System::LikeUbuntu24 => &[
            "grep -q 127.0.0.53 /etc/resolv.conf",
            "getent ahostsv4 $(hostname) | grep -q ^127.0.1.1",
            "grep -q swap.img /proc/swaps",
            "grep -q 'resolvConf: /run/systemd/resolve/resolv.conf' /var/lib/kubelet/config.yaml",
        ],
        System::LikeRocky9 => &[
            "dnf --version && ! command -v apt-get && ! command -v iptables",
            "findmnt -no OPTIONS /tmp | grep -q noexec",
            "test $(sudo sh -c umask) = 0027",
        ],
    };
    for condition in conditions {
        stage.check(
            &format!("on {node}: {condition}"),
            hosts.holds(node, condition),
        );
    }
}
