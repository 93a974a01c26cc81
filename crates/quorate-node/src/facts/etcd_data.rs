//! Whether this host has etcd's data, had it, and has room for it. Start at [`look`].

use std::collections::BTreeMap;

use quorate_plan::{
    Missing, Seen,
    observation::{EtcdData, Manifest, MemberMark},
};

use super::{blocking, disk};
use crate::{
    kubernetes::clients::flag_of,
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

const MARKER: &str = "etcd-member.json";

/// The marker of the empty-data guard.
pub(crate) fn member_mark(paths: &Paths) -> Result<Option<MemberMark>, FileError> {
    durable::read_json(&paths.state(MARKER))
}

/// kubeadm's default folder for etcd's data.
pub(crate) const ETCD_DATA: &str = "/var/lib/etcd";

/// Whether an etcd data folder contains a write-ahead log.
pub(crate) fn has_wal(paths: &Paths, data: &str) -> bool {
    std::fs::read_dir(paths.at(data).join("member/wal")).is_ok_and(|mut dir| dir.next().is_some())
}

/// etcd's data folder according to its manifest.
fn data_folder(manifests: &Seen<BTreeMap<String, Manifest>>) -> Result<String, Missing> {
    let data = flag_of(manifests.get()?, "etcd", "data-dir");
    Ok(data.unwrap_or(ETCD_DATA).to_owned())
}

pub(super) async fn free_bytes(
    paths: &Paths,
    manifests: &Seen<BTreeMap<String, Manifest>>,
) -> Seen<Option<u64>> {
    let data = match data_folder(manifests) {
        Ok(data) => data,
        Err(missing) => return Seen::Unknown(missing),
    };
    blocking("free space for etcd's data", paths, move |paths| {
        let data = paths.at(data);
        let there = data.exists().then(|| disk(&data)).transpose()?;
        Ok::<_, FileError>(there.map(|disk| disk.free_bytes))
    })
    .await
}

pub(super) async fn look(
    paths: &Paths,
    manifests: &Seen<BTreeMap<String, Manifest>>,
) -> Seen<EtcdData> {
    let data = match data_folder(manifests) {
        Ok(data) => data,
        Err(missing) => return Seen::Unknown(missing),
    };
    blocking("etcd's data and marker", paths, move |paths| {
        let wal = has_wal(paths, &data);
        // Without the data, even an empty marker shows that this host was a voter.
        let marker = match wal {
            true => durable::read_derived_json(&paths.state(MARKER))?,
            false => member_mark(paths)?,
        };
        Ok::<_, FileError>(EtcdData { wal, marker })
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn an_empty_marker_is_only_missing_beside_the_data() {
        let (machine, manifests) = (testing::machine(), Seen::now(BTreeMap::new()));
        machine.write("/var/lib/quorate/etcd-member.json", "");
        assert!(look(&machine.paths, &manifests).await.get().is_err());
        machine.write("/var/lib/etcd/member/wal/0.wal", "x");
        assert_eq!(
            look(&machine.paths, &manifests).await.get(),
            Ok(&EtcdData {
                wal: true,
                marker: None
            })
        );
    }

    #[test]
    fn data_is_a_log_not_a_folder() {
        let machine = testing::machine();
        assert!(!has_wal(&machine.paths, ETCD_DATA));
        std::fs::create_dir_all(machine.paths.at("/var/lib/etcd/member/wal")).unwrap();
        assert!(!has_wal(&machine.paths, ETCD_DATA));
        machine.write("/var/lib/etcd/member/wal/0.wal", "x");
        assert!(has_wal(&machine.paths, ETCD_DATA));
    }
}
