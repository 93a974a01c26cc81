//! This release can read the state that earlier releases stored on a host. `crates/quorate/tests/released/README.md` describes how the files were
//! created.

use quorate_plan::{
    Fence, MemberId,
    observation::{Bootstrap, DryRun, HostMark, MemberMark, OldAddressRule, VolumeMark},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{
    backup::{metrics, off_host},
    facts::{self, Installed, etcd_volume},
    fence::Fences,
    system::{durable::read_json, paths::Paths},
};

/// The host with the stored state.
pub(crate) fn host() -> Paths {
    Paths::below(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../quorate/tests/released/host"
    ))
}

/// The files that later releases added, as f72e953c stores them.
const LATER: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../quorate/tests/released/f72e953c"
);

pub(crate) fn later_host() -> Paths {
    Paths::below(format!("{LATER}/host"))
}

/// Checks that a type reads a file in the state of [`later_host`], and keeps its values.
#[track_caller]
pub(crate) fn is_read_as<T: Serialize + DeserializeOwned>(name: &str) {
    let path = later_host().state(name);
    let read: T = read_json(&path).unwrap().unwrap();
    let stored: Value = read_json(&path).unwrap().unwrap();
    let now = serde_json::to_value(read).unwrap();
    for (key, value) in stored.as_object().unwrap() {
        assert_eq!(&now[key], value, "{name}: {key}");
    }
}

#[test]
fn interrupted_operations() {
    let maintenance = facts::maintenance::look(&later_host()).unwrap();
    assert!(maintenance.restarts_pods);
    assert_ne!(maintenance.settings, Default::default());
    let upgrade = maintenance.upgrade.unwrap();
    assert_eq!(upgrade.version, "1.36.3");
    assert!(upgrade.unverified.is_some());
    let record = facts::backups::restore(&later_host()).unwrap().unwrap();
    assert!(record.blocks_kubelet);
    assert_eq!(record.restore.members.len(), 3);
}

#[test]
fn opened_ports() {
    is_read_as::<facts::system::Opened>(facts::system::OPENED);
}

/// Dashboards and alerts use the names.
#[test]
fn a_backup_schedule_and_its_metrics() {
    let directory = tempfile::tempdir().unwrap();
    let paths = Paths::below(directory.path());
    let collector = paths.at("/var/lib/prometheus/node-exporter");
    let name = facts::backups::SCHEDULE;
    for folder in [collector.as_path(), paths.state(name).parent().unwrap()] {
        std::fs::create_dir_all(folder).unwrap();
    }
    std::fs::copy(later_host().state(name), paths.state(name)).unwrap();
    metrics::update(&paths).unwrap();
    let written = std::fs::read_to_string(collector.join("quorate-backup.prom")).unwrap();
    let promised = std::fs::read_to_string(format!("{LATER}/metrics.txt")).unwrap();
    for line in promised.lines() {
        assert!(
            written.lines().any(|one| one == line),
            "no `{line}` in\n{written}"
        );
    }
}

#[test]
fn whose_host_it_is() {
    let mark = HostMark {
        cluster: "given".parse().unwrap(),
        node: "cp-1".parse().unwrap(),
        disposable: false,
    };
    assert_eq!(facts::mark(&host()).unwrap(), Some(mark));
    let volume = VolumeMark {
        cluster: "given".parse().unwrap(),
        node: "cp-1".parse().unwrap(),
    };
    assert_eq!(etcd_volume::mark(&host()).unwrap(), Some(volume));
    let note: etcd_volume::Note = read_json(&host().state(etcd_volume::NOTE))
        .unwrap()
        .unwrap();
    assert_eq!(note.uuid, "0b5f7a2e-3c1d-4e8f-9a6b-7c8d9e0f1a2b");
}

/// An operation that started with the previous release is found, together with the operator who may continue it.
#[test]
fn the_operation() {
    let fencing = Fences::new(&host()).look().unwrap();
    assert_eq!(fencing.highest, Fence(1));
    let claim = fencing.claim.unwrap();
    assert_eq!(claim.fence, Fence(1));
    assert_eq!(claim.operator.run, "20261223t052755z-14281797");
    assert_eq!(claim.intent.spec.name.as_str(), "given");
    assert_eq!(claim.intent.spec.control_plane.len(), 3);
}

#[test]
fn its_part_in_etcd() {
    let bootstrap = Bootstrap {
        nodes: ["cp-1", "cp-2", "cp-3"]
            .map(|name| name.parse().unwrap())
            .into(),
        done: true,
        restarts: 1,
    };
    assert_eq!(facts::bootstrap(&host()).unwrap(), Some(bootstrap));
    let member = MemberMark {
        cluster_id: "cdf818194e3a8c32".into(),
        member: MemberId(0x8e9e_05c5_2164_694d),
    };
    assert_eq!(facts::member_mark(&host()).unwrap(), Some(member));
}

#[test]
fn what_is_installed() {
    let installed = Installed::read(&host()).unwrap().unwrap();
    assert_eq!(installed.bundle, "ab".repeat(32));
    assert_eq!(installed.configuration, "cd".repeat(32));
    assert!(!installed.from_packages);
    let files: Vec<_> = installed.files.keys().collect();
    assert_eq!(files, [std::path::Path::new("/usr/local/bin/kubelet")]);
    let rendered: DryRun = read_json(&host().run(facts::DRY_RUN)).unwrap().unwrap();
    assert_eq!(rendered.settings, "ef".repeat(32));
    assert_eq!(
        rendered.manifests["etcd"].flag("data-dir"),
        Some("/var/lib/etcd")
    );
}

#[test]
fn a_conversion() {
    let backup = facts::backup(&host()).unwrap().unwrap();
    assert_eq!(backup.snapshot.unwrap().bytes, 92);
    assert_eq!(backup.serving, Some("12".repeat(32)));
    let servers = &backup.kubeconfigs["/etc/kubernetes/admin.conf"];
    assert!(servers.contains("https://10.0.0.11:6443"));
    let objects = backup.objects.unwrap();
    assert_eq!(objects.endpoint, "");
    assert_eq!(objects.proxy.as_deref(), Some("https://10.0.0.11:6443"));
    assert!(objects.adopted.cluster.contains("v1.35.4"));
    let receipt = facts::off_host(&host()).unwrap().unwrap();
    let offer = off_host::offer(&host()).unwrap().unwrap();
    assert_eq!(
        (receipt.bytes, &receipt.sha256),
        (offer.bytes, &offer.sha256)
    );
    assert_eq!(receipt.machine, "laptop");

    let rule: OldAddressRule = read_json(&host().state("old-address.json"))
        .unwrap()
        .unwrap();
    assert_eq!(rule.address.to_string(), "10.0.0.11");
    assert!(rule.inside.contains("10.244.0.0/16"));
    assert_eq!((rule.remember_s, rule.refuse), (86_400, true));
}
