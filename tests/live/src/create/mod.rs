//! New clusters.

pub mod bad_hosts;
pub mod bring_up;
pub mod cluster;
pub mod cni_manifest;
pub mod dual_stack;
pub mod initial_members;
pub mod killed;
pub mod kubeadm;
pub mod ssh_serial;

use self::cluster::Cluster;
use crate::{
    catalogue::{Chain, DEFAULT, Need, Scenario, Tier},
    drill,
    membership::guard,
};

pub const CHAINS: &[Chain] = &[
    Chain {
        name: "new-cluster",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[
            Scenario {
                name: "bring-up",
                about: "three control-plane nodes bootstrap in parallel, with only the documented ports open; a second apply changes nothing",
                run: |stage| stage.shared(Cluster::create, bring_up::run),
            },
            Scenario {
                name: "drills",
                about: "power loss and freeze of the leader, a follower and a node by name; reports as JSON; refused drills",
                run: |stage| stage.shared(Cluster::create, drill::local::run),
            },
            Scenario {
                name: "drill-killed",
                about: "the plan's hints bring a host back after a killed drill",
                run: |stage| stage.shared(Cluster::create, drill::local::killed),
            },
            Scenario {
                name: "drill-outages",
                about: "a full disk, etcd's quota, and power loss of two and of all control-plane nodes",
                run: |stage| stage.shared(Cluster::create, drill::local::outages),
            },
            Scenario {
                name: "guard",
                about: "a control-plane node boots with an empty etcd directory: it stays out of etcd, the load balancer and the endpoints",
                run: |stage| stage.shared(Cluster::create, guard::run),
            },
            Scenario {
                name: "power-cycle",
                about: "all hosts lose power, and apply brings the cluster back",
                run: |stage| stage.shared(Cluster::create, bring_up::power_cycle),
            },
            Scenario {
                name: "kubeadm-commands",
                about: "kubeadm's own join, reset, renewal and upgrade plan work on a cluster that Quorate created; all hosts reboot",
                run: |stage| stage.shared(Cluster::create, kubeadm::run),
            },
        ],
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
        name: "dual-stack",
        tier: Tier::Full,
        kubernetes: crate::catalogue::PATCH_PAIR,
        needs: &[],
        scenarios: &[Scenario {
            name: "dual-stack",
            about: "pods and services have IPv4 and IPv6 through replacements, an upgrade and a restore; `check` finds a fault of IPv6 alone",
            run: dual_stack::run,
        }],
    },
    Chain {
        name: "dual-stack-firewalls",
        tier: Tier::Full,
        kubernetes: crate::catalogue::OLDEST,
        needs: &[Need::Packaging],
        scenarios: &[Scenario {
            name: "dual-stack-firewalls",
            about: "a dual-stack cluster over SSH works behind the ufw and firewalld that Quorate has opened",
            run: dual_stack::firewalls,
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
        name: "initial-members",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "initial-members",
            about: "hosts are reinstalled during the bootstrap: one of three, which joins later; two of three, and the bootstrap restarts",
            run: initial_members::run,
        }],
    },
];
