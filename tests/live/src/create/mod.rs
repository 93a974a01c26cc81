//! New clusters.

pub mod bad_hosts;
pub mod bring_up;
pub mod cni_manifest;
pub mod initial_members;
pub mod killed;
pub mod kubeadm;
pub mod ssh_serial;

use crate::catalogue::{Chain, DEFAULT, Need, Scenario, Tier};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "bring-up",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "bring-up",
            about: "three control-plane nodes bootstrap in parallel, a second apply, power-loss drills, all hosts off and on again",
            run: bring_up::run,
        }],
    },
    Chain {
        name: "killed",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "killed",
            about: "apply, killed at every step and started again, ends in the same cluster",
            run: killed::run,
        }],
    },
    Chain {
        name: "ssh-serial",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "ssh-serial",
            about: "existing hosts over SSH: host keys compared and pinned, a user with sudo, control-plane nodes join one by one, one is replaced",
            run: ssh_serial::run,
        }],
    },
    Chain {
        name: "cni-manifest",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[Need::Ansible],
        scenarios: &[Scenario {
            name: "cni-manifest",
            about: "a CNI manifest of more than 4 MiB is applied, and a play applies a change of it",
            run: cni_manifest::run,
        }],
    },
    Chain {
        name: "bad-hosts",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "bad-hosts",
            about: "unusable hosts are refused with the right exit code and message, and no host changes",
            run: bad_hosts::run,
        }],
    },
    Chain {
        name: "founders",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "founders",
            about: "hosts are reinstalled during the bootstrap: one of three, which joins later; two of three, and the bootstrap restarts",
            run: initial_members::run,
        }],
    },
    Chain {
        name: "kubeadm-kin",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "kubeadm-kin",
            about: "kubeadm's own join, reset, renewal and upgrade plan work on a cluster that Quorate created; all hosts reboot",
            run: kubeadm::run,
        }],
    },
];
