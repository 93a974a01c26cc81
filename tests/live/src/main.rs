//! Live cases: the real `quorate` binary builds and changes real Kubernetes clusters on real hosts, and independent tools check the result.
//!
//! `quorate-live CASE` runs one case, `cargo xtask test` runs them by tier. Start at [`CASES`]. [`stage`] has what cases share. Every case creates
//! its own hosts and removes them, even after a failure, and compares this machine before and after.

mod adopted;
mod advice;
mod ansible;
mod ansible_convert;
mod ansible_day2;
mod ansible_packages;
mod apt_repository;
mod backup_copies;
mod backups;
mod bad_hosts;
mod bare;
mod bench;
mod bench_convert;
mod bench_memory;
mod bench_orchestrate;
mod bench_snapshot;
mod bench_upgrade;
mod blocks;
mod bring_up;
mod certificates;
mod cni_manifest;
mod conformance;
mod conformance_images;
mod conformance_suite;
mod continuity;
mod control_plane_nodes;
mod conversion;
mod convert_alike;
mod convert_away;
mod convert_back;
mod convert_client_check;
mod convert_cloud;
mod convert_large;
mod convert_names;
mod convert_odd;
mod convert_outside;
mod convert_retire;
mod convert_terraform;
mod convert_ways;
mod disks;
mod dnf;
mod drills;
mod earlier_release;
mod existing;
mod external_ca;
mod file_server;
mod foreign;
mod guard;
mod host_state;
mod initial_members;
mod judge;
mod killed;
mod kin;
mod leaving_node;
mod load;
mod newcomer;
mod nlb;
mod official_repository;
mod offsite;
mod ordinary;
mod pages;
mod programs;
mod readme;
mod reboot;
mod registry;
mod restore;
mod restore_encrypted;
mod restore_five;
mod rpm_repository;
mod settings;
mod shared_address;
mod ssh_serial;
mod stage;
mod tune;
mod upgrade;
mod upgrade_etcd;
mod upgrade_patch;
mod workload;

use std::process::ExitCode;

use stage::Stage;

/// All cases. `list` prints them for xtask: name, tier, budget in seconds, Kubernetes version, description.
const CASES: &[Case] = &[
    Case {
        name: "bring-up",
        full: true,
        budget_s: 290,
        kubernetes: None,
        about: "three control-plane nodes bootstrap in parallel, a second apply, power-loss drills, all hosts off and on again",
        run: bring_up::run,
    },
    Case {
        name: "ordinary",
        full: false,
        budget_s: 540,
        kubernetes: None,
        about: "under load at both addresses: an ordinary single control-plane node becomes three, then the first one loses power",
        run: ordinary::run,
    },
    Case {
        name: "killed",
        full: true,
        budget_s: 420,
        kubernetes: None,
        about: "apply, killed at every step and started again, ends in the same cluster",
        run: killed::run,
    },
    Case {
        name: "ssh-serial",
        full: true,
        budget_s: 205,
        kubernetes: None,
        about: "existing hosts over SSH: host keys compared and pinned, a user with sudo, control-plane nodes join one by one, one is replaced",
        run: ssh_serial::run,
    },
    Case {
        name: "newcomer",
        full: true,
        budget_s: 290,
        kubernetes: None,
        about: "the packaged program, three hosts over SSH and official components, without a bundle; the endpoint survives the loss of its holder",
        run: newcomer::run,
    },
    Case {
        name: "cni-manifest",
        full: true,
        budget_s: 240,
        kubernetes: None,
        about: "a CNI manifest of more than 4 MiB is applied, and a play applies a change of it",
        run: cni_manifest::run,
    },
    Case {
        name: "bad-hosts",
        full: true,
        budget_s: 190,
        kubernetes: None,
        about: "unusable hosts are refused with the right exit code and message, and no host changes",
        run: bad_hosts::run,
    },
    Case {
        name: "guard",
        full: true,
        budget_s: 150,
        kubernetes: None,
        about: "a control-plane node boots with an empty etcd directory: it stays out of etcd, the load balancer and the endpoints",
        run: guard::run,
    },
    Case {
        name: "certificates",
        full: true,
        budget_s: 300,
        kubernetes: None,
        about: "certificates are renewed under a running API, and after all of them have expired",
        run: certificates::run,
    },
    Case {
        name: "external-ca",
        full: true,
        budget_s: 300,
        kubernetes: None,
        about: "certificates are renewed by CSR while the keys of the CAs are not on the hosts",
        run: external_ca::run,
    },
    Case {
        name: "existing",
        full: true,
        budget_s: 600,
        kubernetes: None,
        about: "a cluster with three control-plane nodes of kubeadm is taken over, a new host replaces its dead first node, and it is restored",
        run: existing::run,
    },
    Case {
        name: "reboot",
        full: true,
        budget_s: 600,
        kubernetes: None,
        about: "under load: all control-plane nodes and workers reboot one after the other, a command runs on nodes, etcd is defragmented, and a worker is removed",
        run: reboot::run,
    },
    Case {
        name: "settings",
        full: true,
        budget_s: 480,
        kubernetes: None,
        about: "arguments, audit, authentication and admission: from the start, changed under load, rolled back after a typo, and on a replaced node",
        run: settings::run,
    },
    Case {
        name: "tune",
        full: true,
        budget_s: 480,
        kubernetes: None,
        about: "under load: etcd gets short timers, and a replaced node inherits them",
        run: tune::run,
    },
    Case {
        name: "upgrade",
        full: true,
        budget_s: 1200,
        kubernetes: Some("1.35.4 1.36.3"),
        about: "under load: an upgrade is blocked, paused, rolled back on a control-plane node and on a worker, and completed",
        run: upgrade::run,
    },
    Case {
        name: "upgrade-patch",
        full: true,
        budget_s: 600,
        kubernetes: Some("1.35.4 1.35.12"),
        about: "under load: a patch upgrade and a reboot of all nodes, without a failed request on an established connection",
        run: upgrade_patch::run,
    },
    Case {
        name: "upgrade-existing",
        full: true,
        budget_s: 900,
        kubernetes: Some("1.35.4 1.36.3"),
        about: "a cluster of kubeadm with official image names and a packaged kubelet is upgraded, with a power loss in the middle",
        run: upgrade::existing,
    },
    Case {
        name: "upgrade-1.37",
        full: true,
        budget_s: 1100,
        kubernetes: Some("1.36.8 1.37.3"),
        about: "under load: 1.36 becomes 1.37 and etcd 3.6 becomes 3.7, old API servers proxy a new resource; then a backup and a replacement",
        run: upgrade_etcd::run,
    },
    Case {
        name: "restore",
        full: false,
        budget_s: 270,
        kubernetes: None,
        about: "a backup under load, its restore, a recovery after two of three control-plane nodes are lost, and a scheduled backup with its copies",
        run: restore::run,
    },
    Case {
        name: "offsite",
        full: true,
        budget_s: 860,
        kubernetes: None,
        about: "a new cluster uploads scheduled backups with a write-only key, and is restored from the bucket; backups that are killed or lack a quorum; S3 is a stand-in",
        run: offsite::run,
    },
    Case {
        name: "disaster",
        full: true,
        budget_s: 840,
        kubernetes: None,
        about: "the guide to backups, and full disks; a restore and a recovery are killed in each phase and continued; all nodes are lost and restored",
        run: restore::disaster,
    },
    Case {
        name: "restore-encrypted",
        full: true,
        budget_s: 450,
        kubernetes: None,
        about: "with encryption at rest, audit and admission, all control-plane nodes are lost and restored from one archive, then one is replaced",
        run: restore_encrypted::run,
    },
    Case {
        name: "restore-killed",
        full: true,
        budget_s: 720,
        kubernetes: None,
        about: "a restore and a recovery on new hosts are killed at every step and continued",
        run: restore::killed,
    },
    Case {
        name: "recover-five",
        full: true,
        budget_s: 480,
        kubernetes: None,
        about: "three of five control-plane nodes are lost, and the cluster is recovered from the other two; an old member returns",
        run: restore_five::run,
    },
    Case {
        name: "guard-all",
        full: true,
        budget_s: 315,
        kubernetes: None,
        about: "as `guard`, with each of three control-plane nodes in turn",
        run: guard::all,
    },
    Case {
        name: "replace",
        full: true,
        budget_s: 285,
        kubernetes: None,
        about: "under load: a dead control-plane node is replaced, then the healthy one that leads etcd",
        run: control_plane_nodes::replaced,
    },
    Case {
        name: "replace-isolated",
        full: true,
        budget_s: 240,
        kubernetes: None,
        about: "under load: a control-plane node that is cut off is replaced, and comes back",
        run: control_plane_nodes::isolated,
    },
    Case {
        name: "count",
        full: true,
        budget_s: 420,
        kubernetes: None,
        about: "under load: a killed join is rolled back, two operators at once, three control-plane nodes to five and back",
        run: control_plane_nodes::counted,
    },
    Case {
        name: "broken-off",
        full: true,
        budget_s: 600,
        kubernetes: None,
        about: "under load: apply, killed at every step, replaces a control-plane node, then three become five and three again",
        run: control_plane_nodes::broken_off,
    },
    Case {
        name: "founders",
        full: true,
        budget_s: 420,
        kubernetes: None,
        about: "hosts are reinstalled during the bootstrap: one of three, which joins later; two of three, and the bootstrap restarts",
        run: initial_members::run,
    },
    Case {
        name: "convert-1.34",
        full: true,
        budget_s: 420,
        kubernetes: Some("1.34.4"),
        about: "as `ordinary`, with the oldest Kubernetes that is supported",
        run: ordinary::run,
    },
    Case {
        name: "convert-1.36",
        full: true,
        budget_s: 420,
        kubernetes: Some("1.36.3"),
        about: "as `ordinary`, with Kubernetes 1.36",
        run: ordinary::run,
    },
    Case {
        name: "convert-census",
        full: true,
        budget_s: 295,
        kubernetes: None,
        about: "under load at both addresses: a conversion stops at a remaining client, names it, and is rolled back without a failed request",
        run: convert_client_check::run,
    },
    Case {
        name: "shared-address",
        full: true,
        budget_s: 480,
        kubernetes: None,
        about: "under load: a single control-plane node becomes three that share an address; its holder loses power, then is replaced",
        run: shared_address::run,
    },
    Case {
        name: "convert-back",
        full: true,
        budget_s: 660,
        kubernetes: None,
        about: "under load: a conversion is rolled back from every checkpoint, then completed by runs that are each killed at the next step",
        run: convert_back::run,
    },
    Case {
        name: "convert-odd",
        full: true,
        budget_s: 420,
        kubernetes: None,
        about: "an old cluster with manual changes: fixed as adopt says, a remaining client, a failed join, then three control-plane nodes",
        run: convert_odd::run,
    },
    Case {
        name: "convert-names",
        full: true,
        budget_s: 480,
        kubernetes: None,
        about: "nodes with fully qualified names: adopt names the one missing from the file, one control-plane node becomes three, and the conversion's backup is restored",
        run: convert_names::run,
    },
    Case {
        name: "convert-large",
        full: true,
        budget_s: 900,
        kubernetes: None,
        about: "10,000 Secrets and 1,500 large CRDs are searched, an image with a short name is copied from a worker, and the cluster is converted; then apply, a play and a replacement",
        run: convert_large::run,
    },
    Case {
        name: "convert-alike",
        full: true,
        budget_s: 360,
        kubernetes: None,
        about: "hosts of a converted cluster equal those that apply creates: files, flags, units, settings and images",
        run: convert_alike::run,
    },
    Case {
        name: "convert-cloud",
        full: true,
        budget_s: 660,
        kubernetes: None,
        about: "cloud machines: everything that adopt names and its fix; a large etcd over a slow link; the run resumes the next day",
        run: convert_cloud::run,
    },
    Case {
        name: "advice",
        full: true,
        budget_s: 660,
        kubernetes: None,
        about: "seven problems of an existing cluster, each fixed with the commands and values that adopt prints",
        run: advice::run,
    },
    Case {
        name: "convert-away",
        full: true,
        budget_s: 420,
        kubernetes: None,
        about: "a conversion with an unreachable worker; a second operator takes over while the first is suspended",
        run: convert_away::run,
    },
    Case {
        name: "convert-retire",
        full: true,
        budget_s: 420,
        kubernetes: None,
        about: "under load: the old address is blocked once no client used it for a while, stays so after a power loss, and is opened again",
        run: convert_retire::run,
    },
    Case {
        name: "convert-ways",
        full: true,
        budget_s: 420,
        kubernetes: None,
        about: "one control-plane node behind its owner's load balancer and behind DNS records, up to the client check and back; then three behind a stand-in for an NLB",
        run: convert_ways::run,
    },
    Case {
        name: "convert-outside",
        full: true,
        budget_s: 690,
        kubernetes: None,
        about: "full conversions behind the owner's load balancer and with DNS records alone; each time the first control-plane node loses power",
        run: convert_outside::run,
    },
    Case {
        name: "convert-terraform",
        full: true,
        budget_s: 540,
        kubernetes: None,
        about: "under load: a Terraform repository adopts the module and its cluster gets three control-plane nodes, as in the guide; Terraform is real, AWS a stand-in",
        run: convert_terraform::run,
    },
    Case {
        name: "kubeadm-kin",
        full: true,
        budget_s: 420,
        kubernetes: None,
        about: "kubeadm's own join, reset, renewal and upgrade plan work on a cluster that Quorate created; all hosts reboot",
        run: kin::run,
    },
    Case {
        name: "conformance",
        full: true,
        budget_s: 2100,
        kubernetes: None,
        about: "Kubernetes' own conformance suite passes on three control-plane nodes and two workers",
        run: conformance::run,
    },
    Case {
        name: "drills",
        full: true,
        budget_s: 540,
        kubernetes: None,
        about: "every drill: leader, follower, a node by name, power and freeze; reports as JSON; refused drills",
        run: drills::run,
    },
    Case {
        name: "ansible",
        full: true,
        budget_s: 900,
        kubernetes: None,
        about: "the Ansible collection creates a cluster after killed plays; control-plane nodes join, but not while one is down; apply creates the same hosts",
        run: ansible::run,
    },
    Case {
        name: "ansible-convert",
        full: true,
        budget_s: 900,
        kubernetes: None,
        about: "under load at the old address: plays convert an existing cluster half way and back, stop at a remaining client, then finish",
        run: ansible_convert::run,
    },
    Case {
        name: "ansible-day2",
        full: true,
        budget_s: 900,
        kubernetes: Some("1.35.4 1.35.12"),
        about: "plays renew certificates, run a command, reboot a control-plane node, upgrade to a patch release and remove a worker",
        run: ansible_day2::run,
    },
    Case {
        name: "ansible-packages",
        full: true,
        budget_s: 900,
        kubernetes: None,
        about: "plays create a cluster on Debian hosts from signed packages, not from forged ones, and after a power loss in apt; apply creates the same hosts",
        run: ansible_packages::run,
    },
    Case {
        name: "dnf",
        full: true,
        budget_s: 150,
        kubernetes: None,
        about: "official components on a host that behaves like Rocky Linux 9: dnf installs signed packages and holds them, and refuses unsigned and forged ones",
        run: dnf::run,
    },
    Case {
        name: "earlier-release",
        full: true,
        budget_s: 420,
        kubernetes: None,
        about: "the last release creates a cluster, and this one continues with it: status, plan, apply, one more worker",
        run: earlier_release::run,
    },
    Case {
        name: "readme",
        full: true,
        budget_s: 140,
        kubernetes: None,
        about: "README's first session, exactly as printed",
        run: readme::run,
    },
    Case {
        name: "guide",
        full: true,
        budget_s: 300,
        kubernetes: None,
        about: "the guide's cluster on this machine, exactly as printed",
        run: readme::guide,
    },
    Case {
        name: "quickstart",
        full: true,
        budget_s: 600,
        kubernetes: None,
        about: "README's first command in a fresh clone, cold but for the builds, and warm",
        run: readme::quickstart,
    },
];

struct Case {
    name: &'static str,
    full: bool,
    budget_s: u64,
    /// The Kubernetes version to test, and after a space the one to upgrade to. `None`: xtask's default.
    kubernetes: Option<&'static str>,
    about: &'static str,
    run: fn(&mut Stage) -> anyhow::Result<()>,
}

fn main() -> ExitCode {
    let name = std::env::args().nth(1).unwrap_or_default();
    if name == "list" {
        for case in CASES {
            println!(
                "{}\t{}\t{}\t{}\t{}",
                case.name,
                if case.full { "full" } else { "main" },
                case.budget_s,
                case.kubernetes.unwrap_or("-"),
                case.about
            );
        }
        return ExitCode::SUCCESS;
    }
    let Some(case) = CASES
        .iter()
        .chain(bench::BENCHES)
        .find(|case| case.name == name)
    else {
        eprintln!("no live case is called `{name}`; `list` shows them");
        return ExitCode::from(2);
    };
    match stage::perform(case.name, case.run) {
        Ok((passed, failed)) => {
            println!("{passed} passed, {failed} failed");
            if failed == 0 && passed > 0 {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            }
        }
        Err(error) => {
            eprintln!("error: {error:#}");
            println!("0 passed, 1 failed");
            ExitCode::FAILURE
        }
    }
}
