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
mod arm64;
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
mod cargo_install;
mod cases;
mod certificates;
mod cilium;
mod cilium_build;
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
mod go_module;
mod guard;
mod host_state;
mod images;
mod initial_members;
mod journals;
mod judge;
mod killed;
mod kin;
mod leaving_node;
mod leftovers;
mod load;
mod newcomer;
mod nlb;
mod official_repository;
mod offsite;
mod ordinary;
mod packages;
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
mod systems;
mod tune;
mod upgrade;
mod upgrade_converted;
mod upgrade_etcd;
mod upgrade_packages;
mod upgrade_patch;
mod workers;
mod workload;

use std::process::ExitCode;

use cases::CASES;
use stage::Stage;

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
