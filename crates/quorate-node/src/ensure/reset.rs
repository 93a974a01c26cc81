//! Ensures that nothing of the cluster runs or is configured on this host. The reset does not change etcd's membership: a host that is still a member
//! is refused.
//!
//! Irreplaceable data is archived, never deleted: `/etc/kubernetes` with the keys of the CAs, etcd's data, and the member's marker. kubeadm removes
//! what belongs to the container runtime. Components, images and their configuration stay, since they belong to no cluster. The ownership marker is
//! removed last. Until then, the host reports that its reset has started.

use std::{fs, io::ErrorKind, path::Path};

use quorate_base::flannel;
use quorate_plan::{MemberId, Missing, Observation, Permit, Quorum, kubeadm::Peer, state};
use serde::{Deserialize, Serialize};

use super::{Act, TOOL_WITHIN, Work, backups_scheduled, etcd_volume, guarded, restore};
use crate::{
    error::ActionError,
    facts::{self, CONTAINERD},
    kubernetes::clients::flag_of,
    network::{old_address, packets, shared_address},
    runtime::containers,
    system::{
        archive_dir::ArchiveDir,
        command::{self, Command, Tools},
        durable::{self, FileError},
        mounts::{self, Mounts, Uses},
        paths::Paths,
        removal, shown,
    },
    utc,
};

/// The record for a reset that was interrupted and is repeated: the manifest with the path of etcd's data is gone by then.
const NOTE: &str = "reset.json";

/// Network links that pod networks and kube-proxy create, and that are not removed with a pod.
const LINKS: [&str; 9] = [
    "cni0",
    flannel::LINK_IPV4,
    flannel::LINK_IPV6,
    "kube-ipvs0",
    "cilium_host",
    "cilium_vxlan",
    "cilium_geneve",
    "cilium_wg0",
    "lxc_health",
];

/// The pins that keep Cilium's BPF programs attached. Without its agent, they would go on redirecting this host's connections.
const CILIUM_PROGRAMS: &str = "/sys/fs/bpf/cilium";

/// The folder with the pins of Cilium's maps, and of other programs' maps.
const BPF_MAPS: &str = "/sys/fs/bpf/tc/globals";

/// State of the pod network and of the kubelet that the next use of this host must not find. All of it can be created again.
const STATE: [&str; 4] = [
    facts::KUBELET,
    "/var/lib/cni",
    flannel::RUN_FOLDER,
    "/run/cilium/state",
];

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Note {
    /// The path of etcd's data.
    data: String,
    /// The name of the archive folder.
    #[serde(rename = "aside")]
    archive_dir: String,
}

impl Act for state::Reset {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let node = &self.node;
        not_a_member(work.seen, work.paths, node)?;
        let note = note(work)?;
        let archive_dir = ArchiveDir::open(work.paths, note.archive_dir);
        // It would report this node as lost.
        super::monitored::remove(work).await?;
        super::metrics_shared::remove(work).await?;
        archive_member(work, &archive_dir, &note.data).await?;
        unpin_cilium(work.paths)?;
        links_end(work).await?;
        packets::clear(work.paths, work.tools).await?;
        old_address::lift(work.paths, work.tools).await?;
        if shared_address::has_part(work.paths) {
            super::shared_address::leave(work).await?;
        }
        take(work, &archive_dir, "/etc/cni/net.d")?;
        for folder in STATE {
            removal::remove_folder(&work.paths.at(folder))?;
        }
        super::prepared::set_names(work.paths, work.node, &[].into())?;
        guarded::lift(work).await?;
        restore::forget(work).await?;
        super::upgrade::forget(work.paths)?;
        super::previous::discard(work.paths)?;
        backups_scheduled::remove(work).await?;
        durable::remove(&work.paths.run(facts::DRY_RUN))?;
        // The data is archived, so the kubelet may start without it.
        for state in [
            "etcd-member.json",
            "founding.json",
            facts::maintenance::UNLOADED,
            facts::maintenance::KEY_CHANGE,
        ] {
            take(work, &archive_dir, &format!("/var/lib/quorate/{state}"))?;
        }
        etcd_volume::forget(work.paths)?;
        durable::remove(&work.paths.state(NOTE))?;
        durable::remove(&work.paths.state("mark.json"))?;
        Ok(durable::sync_folder(&work.paths.state(""))?)
    }
}

/// Stops everything that makes the host a member, and archives `/etc/kubernetes` and etcd's data.
pub(super) async fn archive_member(
    work: &Work<'_>,
    archive_dir: &ArchiveDir<'_>,
    data: &str,
) -> Result<(), ActionError> {
    // From now on, nothing starts again, not even at boot.
    kubelet_ends(work).await?;
    // This comes before kubeadm, which would delete the content.
    take(work, archive_dir, "/etc/kubernetes")?;
    containers_end(work).await?;
    Ok(take(work, archive_dir, data)?)
}

/// Checks that the host is no etcd member. A voter that loses its data weakens the cluster, and may return with an empty log.
fn not_a_member(seen: &Observation, paths: &Paths, node: &Peer) -> Result<(), ActionError> {
    // Even if etcd does not run here, the other members may still count this one.
    let quorum = Quorum::of(seen)?
        .ok_or_else(|| Missing::not_looked("a quorum of etcd that does not list it"))?;
    let mark = facts::member_mark(paths)?;
    let by_mark = mark.map(|mark| mark.member);
    let listed = |id: &MemberId| quorum.members.contains_key(id);
    let member = quorum
        .by_peer_url(&node.peer_url())
        .map(|(id, _)| id)
        .or_else(|| by_mark.filter(listed));
    match member {
        None => Ok(()),
        Some(id) => Err(ActionError::new(
            format!("cannot reset {}: it is still etcd member {id}", node.name),
            "remove the member first: `quorate remove` and `quorate replace` do it in that order",
        )),
    }
}

/// Reads or writes the record. It is written before anything is archived.
fn note(work: &Work<'_>) -> Result<Note, ActionError> {
    let path = work.paths.state(NOTE);
    if let Some(note) = durable::read_json(&path)? {
        return Ok(note);
    }
    let manifests = work.seen.host(work.node)?.manifests.get()?;
    let data = flag_of(manifests, "etcd", "data-dir").unwrap_or(facts::ETCD_DATA);
    let note = Note {
        data: data.to_owned(),
        archive_dir: utc::stamp(utc::now()),
    };
    durable::write_json(&path, &note)?;
    Ok(note)
}

fn take(work: &Work<'_>, archive_dir: &ArchiveDir<'_>, absolute: &str) -> Result<(), FileError> {
    if let Some(place) = archive_dir.take(absolute)? {
        work.progress
            .say(format!("{absolute} is archived in {}", place.display()));
    }
    Ok(())
}

async fn kubelet_ends(work: &Work<'_>) -> Result<(), ActionError> {
    if work
        .seen
        .host(work.node)?
        .units
        .get()?
        .contains_key("kubelet")
    {
        let stop = ["disable", "--now", "kubelet.service"];
        work.tools
            .run(Command::new("systemctl", TOOL_WITHIN).args(stop))
            .await?;
    }
    Ok(())
}

/// Unmounts everything below the kubelet's folder before kubeadm runs. Some versions of kubeadm delete the content of a mount that they could not
/// unmount, and on hosts without containerd kubeadm does not run at all.
async fn mounts_end(work: &Work<'_>) -> Result<(), ActionError> {
    let folder = work.paths.at(facts::KUBELET);
    let what = format!("every mount below {} to be released", facts::KUBELET);
    work.wait(&what, || unmount_below(work.tools, &folder))
        .await
}

/// Unmounts everything below a folder. The error contains the remaining mounts and the processes that use them.
async fn unmount_below(tools: &Tools, folder: &Path) -> Result<(), String> {
    let Ok(folder) = folder.canonicalize() else {
        return Ok(());
    };
    let read = || Mounts::read().map_err(|err| shown::chain(&err));
    let mut said = String::new();
    // Unmount the latest mount first: it may be inside an earlier one.
    for place in read()?.below(&folder).into_iter().rev() {
        let unmount = Command::new("umount", TOOL_WITHIN).arg(place);
        if let Err(err) = tools.run(unmount).await {
            said = shown::chain(&err);
        }
    }
    let left = read()?;
    let left = left.below(&folder);
    if left.is_empty() {
        return Ok(());
    }
    let uses = Uses::read();
    let left = left
        .iter()
        .map(|place| mounts::told(place, &uses.of(place)));
    let left: Vec<String> = left.collect();
    Err(format!("still mounted: {}; {said}", left.join(", ")))
}

/// Stops all containers. kubeadm asks the container runtime to remove every pod with its network, and removes the kubelet's mounts, but only warns
/// about failures. So the result is checked, and kubeadm runs again if necessary.
async fn containers_end(work: &Work<'_>) -> Result<(), ActionError> {
    mounts_end(work).await?;
    let units = work.seen.host(work.node)?.units.get()?;
    let runtime = units.get("containerd");
    let Some(runtime) = runtime.filter(|_| command::installed(work.paths, "ctr")) else {
        return Ok(());
    };
    // If containerd does not run, containers may still be running.
    let start = Command::new("systemctl", TOOL_WITHIN).args(["start", "containerd.service"]);
    let started = work.tools.run(start).await;
    // systemd may refuse to start a unit that still runs but has lost its file.
    if !runtime.active {
        started?;
    }
    work.wait("every container of Kubernetes to end", || async {
        let done = async {
            let reset = Command::new("kubeadm", TOOL_WITHIN)
                .args(["reset", "phase", "cleanup-node", "--cri-socket"])
                .arg(format!("unix://{CONTAINERD}"));
            work.tools.run(reset).await?;
            containers::running(work.tools).await
        };
        match done.await {
            Ok(none) if none.is_empty() => Ok(()),
            Ok(some) => Err(format!("{} still run", some.len())),
            Err(err) => Err(shown::chain(&err)),
        }
    })
    .await
}

/// Detaches Cilium's BPF programs, and frees their maps.
fn unpin_cilium(paths: &Paths) -> Result<(), FileError> {
    removal::remove_folder(&paths.at(CILIUM_PROGRAMS))?;
    let folder = paths.at(BPF_MAPS);
    let maps = match fs::read_dir(&folder) {
        Err(err) if err.kind() == ErrorKind::NotFound => return Ok(()),
        result => result.map_err(FileError::new("read", &folder))?,
    };
    for map in maps {
        let map = map.map_err(FileError::new("read", &folder))?;
        if map.file_name().to_string_lossy().starts_with("cilium_") {
            let path = map.path();
            fs::remove_file(&path).map_err(FileError::new("remove", &path))?;
        }
    }
    Ok(())
}

async fn links_end(work: &Work<'_>) -> Result<(), ActionError> {
    for link in links(work.paths) {
        let delete = ["link", "delete", link];
        work.tools
            .run(Command::new("ip", TOOL_WITHIN).args(delete))
            .await?;
    }
    Ok(())
}

fn links(paths: &Paths) -> impl Iterator<Item = &'static str> {
    let there = |link: &&str| paths.at(format!("/sys/class/net/{link}")).exists();
    LINKS.into_iter().filter(there)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_plan::{
        Seen,
        observation::{EtcdView, Member},
    };

    use super::*;
    use crate::testing;

    fn peer() -> Peer {
        Peer {
            name: "cp-3".parse().unwrap(),
            address: [10, 0, 0, 3].into(),
        }
    }

    /// A reset that the last release began ends in the same folder.
    #[test]
    fn a_reset_of_the_last_release_is_continued() {
        let machine = testing::machine();
        let begun = crate::released_tests::host().state(NOTE);
        machine.write("/var/lib/quorate/reset.json", std::fs::read(begun).unwrap());
        let note = testing::with_work(&machine, "cp-3", |work| note(work).unwrap());
        assert_eq!(note.data, "/var/lib/etcd");
        assert_eq!(note.archive_dir, "20261127T171803Z");
    }

    /// The observation of a member on another host, with these members by their peer URLs.
    fn seen(members: &[(u64, &str)]) -> Observation {
        let member = |url: &str| Member {
            name: "x".into(),
            peer_urls: [url.to_owned()].into(),
            client_urls: [].into(),
            learner: false,
        };
        let view = EtcdView {
            cluster_id: "1".into(),
            member: MemberId(1),
            version: "3.6.16".into(),
            leader: Some(MemberId(1)),
            raft_term: 1,
            raft_index: 1,
            raft_applied: 1,
            db_bytes: 0,
            db_in_use_bytes: 0,
            db_quota_bytes: 0,
            round_trip_ms: Some(1),
            fsync_p99_ms: Seen::now(1),
            active_peers: Seen::now([].into()),
            linearizable: true,
            members: members
                .iter()
                .map(|(id, url)| (MemberId(*id), member(url)))
                .collect::<BTreeMap<_, _>>(),
            alarms: [].into(),
            errors: [].into(),
        };
        Observation {
            etcd: [("cp-1".parse().unwrap(), Seen::now(Some(view)))].into(),
            ..Observation::default()
        }
    }

    #[test]
    fn only_the_pins_of_cilium_are_removed() {
        let machine = testing::machine();
        unpin_cilium(&machine.paths).unwrap();
        let pins = [
            ("cilium/socketlb/links/cgroup/cil_sock4_connect", false),
            ("tc/globals/cilium_lb4_services_v2", false),
            ("tc/globals/other", true),
            ("other", true),
        ]
        .map(|(pin, stays)| (format!("/sys/fs/bpf/{pin}"), stays));
        for (pin, _) in &pins {
            machine.write(pin, "");
        }
        unpin_cilium(&machine.paths).unwrap();
        for (pin, stays) in pins {
            assert_eq!(machine.paths.at(&pin).exists(), stays, "{pin}");
        }
    }

    #[test]
    fn a_member_is_not_reset() {
        let machine = testing::machine();
        let one = (1, "https://10.0.0.1:2380");
        let judge = |members: &[(u64, &str)]| not_a_member(&seen(members), &machine.paths, &peer());
        judge(&[one]).unwrap();
        let err = judge(&[one, (3, "https://10.0.0.3:2380")]).unwrap_err();
        assert!(err.to_string().contains("it is still etcd member"), "{err}");
        // The peer URL differs from the cluster file, but the marker still names the member.
        machine.write(
            "/var/lib/quorate/etcd-member.json",
            r#"{"clusterId":"1","member":"3"}"#,
        );
        judge(&[one]).unwrap();
        assert!(judge(&[one, (3, "https://192.0.2.3:2380")]).is_err());
        // Without a report of any member, the membership is unknown.
        let nobody = Observation {
            etcd: [(
                "cp-1".parse().unwrap(),
                Seen::Unknown(quorate_plan::Missing::not_looked("etcd")),
            )]
            .into(),
            ..Observation::default()
        };
        let unknown = not_a_member(&nobody, &machine.paths, &peer());
        assert!(matches!(unknown, Err(ActionError::Refused(_))));
        // It is also unknown if etcd is stopped here and no other host was observed.
        let stopped = Observation {
            etcd: [("cp-3".parse().unwrap(), Seen::now(None))].into(),
            ..Observation::default()
        };
        let unknown = not_a_member(&stopped, &machine.paths, &peer());
        assert!(matches!(unknown, Err(ActionError::Refused(_))));
    }

    #[tokio::test]
    async fn volumes_are_released_before_anything_is_deleted() {
        let test = "ensure::reset::tests::volumes_are_released_before_anything_is_deleted";
        if !testing::in_namespace(test) {
            return;
        }
        let machine = testing::machine();
        let folder = machine.paths.at(facts::KUBELET);
        let outer = folder.join("pods/1/volumes/a b");
        let inner = outer.join("inner");
        for place in [&outer, &inner] {
            std::fs::create_dir_all(place).unwrap();
            let none: Option<&str> = None;
            let flags = nix::mount::MsFlags::empty();
            nix::mount::mount(Some("tmpfs"), place, Some("tmpfs"), flags, none).unwrap();
        }
        let tools = Tools::default();
        let open = std::fs::File::create(outer.join("orders.db")).unwrap();
        let said = unmount_below(&tools, &folder).await.unwrap_err();
        let own = format!("({})", std::process::id());
        assert!(
            said.contains("a b (in use by") && said.contains(&own),
            "{said}"
        );
        assert!(!said.contains("inner (in use"), "{said}");
        assert!(outer.join("orders.db").exists());
        drop(open);
        unmount_below(&tools, &folder).await.unwrap();
        removal::remove_folder(&folder).unwrap();
        unmount_below(&tools, &folder).await.unwrap();
    }

    #[test]
    fn links_that_are_there() {
        let machine = testing::machine();
        assert_eq!(links(&machine.paths).count(), 0);
        std::fs::create_dir_all(machine.paths.at("/sys/class/net/cni0")).unwrap();
        std::fs::create_dir_all(machine.paths.at("/sys/class/net/host0")).unwrap();
        assert_eq!(links(&machine.paths).collect::<Vec<_>>(), ["cni0"]);
    }
}
