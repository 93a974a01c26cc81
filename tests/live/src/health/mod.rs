//! A running cluster is broken in many ways. `status` has to name each, and the command that it prints has to help.

mod checks;
mod cluster;
mod credentials;
mod damage;
mod failures;
mod kubelet_exits;
mod losses;
mod owner;

use self::cluster::Cluster;
use crate::catalogue::{Chain, DEFAULT, OLDEST, Scenario, Tier};

/// The order matters. `inventory` needs a new cluster, and `changed-address` leaves one that its file does not describe.
pub const CHAINS: &[Chain] = &[
    Chain {
        name: "health",
        tier: Tier::Full,
        kubernetes: OLDEST,
        needs: &[],
        scenarios: &[
            Scenario {
                name: "inventory",
                about: "`tests/inventory.tsv` has every file, unit, table of rules and object of a new cluster",
                run: |stage| stage.shared(Cluster::create, losses::inventory),
            },
            Scenario {
                name: "check",
                about: "`check` passes, cleans up after a kill, and names a node that loses packets; a node without pod addresses holds up `maintain`",
                run: |stage| stage.shared(Cluster::create, checks::pods),
            },
            Scenario {
                name: "standbys",
                about: "a scheduler's certificate expires, CoreDNS loops, a node gets another service account key, and one is reset by hand",
                run: |stage| stage.shared(Cluster::create, checks::standbys),
            },
            Scenario {
                name: "check-obstacles",
                about: "a policy and a quota forbid pods, an aggregated API fails, and one API server has another flag",
                run: |stage| stage.shared(Cluster::create, checks::obstacles),
            },
            Scenario {
                name: "bug-report",
                about: "`status --report` has logs, and no key or Secret",
                run: |stage| stage.shared(Cluster::create, cluster::report),
            },
            Scenario {
                name: "slow-host",
                about: "systemd takes seconds to respond",
                run: |stage| stage.shared(Cluster::create, failures::slow_host),
            },
            Scenario {
                name: "lost-files",
                about: "certificates, keys, manifests and settings are deleted or emptied; `reboot` refuses, `apply` restores them, and the node reboots",
                run: |stage| stage.shared(Cluster::create, losses::files),
            },
            Scenario {
                name: "lost-components",
                about: "programs and units are deleted, stopped or disabled",
                run: |stage| stage.shared(Cluster::create, losses::components),
            },
            Scenario {
                name: "lost-objects",
                about: "add-ons, RBAC rules and Node objects are deleted",
                run: |stage| stage.shared(Cluster::create, losses::objects),
            },
            Scenario {
                name: "owner-edits",
                about: "the owner's runtime, plugin, imports and flags stay, and a new worker gets its own cgroup driver",
                run: |stage| stage.shared(Cluster::create, owner::edits),
            },
            Scenario {
                name: "owner-settings",
                about: "a setting in every configuration file and object stays through `apply` and `tune`, until the owner accepts its replacement",
                run: |stage| stage.shared(Cluster::create, owner::settings),
            },
            Scenario {
                name: "owner-boot-units",
                about: "the edited units for etcd's disk, /etc/hosts and a retired address stay, until the owner accepts their replacement",
                run: |stage| stage.shared(Cluster::create, owner::boot_units),
            },
            Scenario {
                name: "owner-revokes",
                about: "admin.conf stays revoked through repairs, a backup and the replacement of the first node",
                run: |stage| stage.shared(Cluster::create, owner::revokes),
            },
            Scenario {
                name: "user-kubeconfig",
                about: "a user's certificate has its name and groups, and expires; a group's rights and admin.conf are revoked",
                run: |stage| stage.shared(Cluster::create, credentials::users),
            },
            Scenario {
                name: "ca-expiry",
                about: "a CA in its last year is a notice, and a problem in its last month",
                run: |stage| stage.shared(Cluster::create, credentials::ca_expiry),
            },
            Scenario {
                name: "firewall-reload",
                about: "the shared address loses its redirection, and is left on a second node",
                run: |stage| stage.shared(Cluster::create, failures::shared_address),
            },
            Scenario {
                name: "blocked-pods",
                about: "a webhook is dead, and a reboot is given up at a disruption budget",
                run: |stage| stage.shared(Cluster::create, failures::blocked_pods),
            },
            Scenario {
                name: "full-disk",
                about: "the disk with etcd's data is nearly full",
                run: |stage| stage.shared(Cluster::create, failures::full_disk),
            },
            Scenario {
                name: "year-off",
                about: "all certificates expire while the machines are off, also those of the kubelets",
                run: |stage| stage.shared(Cluster::create, failures::year_off),
            },
            Scenario {
                name: "lost-quorum",
                about: "two nodes are off, and the third one has rebooted",
                run: |stage| stage.shared(Cluster::create, failures::lost_quorum),
            },
            Scenario {
                name: "stray-member",
                about: "a snapshot is restored by hand on one node",
                run: |stage| stage.shared(Cluster::create, failures::stray_member),
            },
            Scenario {
                name: "changed-address",
                about: "a control-plane node gets another address",
                run: |stage| stage.shared(Cluster::create, failures::changed_address),
            },
        ],
    },
    Chain {
        name: "kubelet-exits",
        tier: Tier::Full,
        kubernetes: DEFAULT,
        needs: &[],
        scenarios: &[Scenario {
            name: "kubelet-exits",
            about: "a kubelet that exits after each start ends a repair, a restore and a reboot early, but not a join at two voters",
            run: kubelet_exits::run,
        }],
    },
    Chain {
        name: "random-damage",
        tier: Tier::Full,
        kubernetes: OLDEST,
        needs: &[],
        scenarios: &[Scenario {
            name: "random-damage",
            about: "files, processes, rules, routes, kernel settings and objects are damaged at random, and `check` agrees with a user's pods",
            run: |stage| stage.shared(Cluster::create, damage::run),
        }],
    },
];
