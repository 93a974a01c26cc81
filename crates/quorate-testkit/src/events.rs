//! Events in scripts: what people, faults and other programs do to the simulated cluster. Start at [`happen`].
//!
//! | event | effect |
//! |---|---|
//! | `power-off HOST`, `power-on HOST`, `freeze HOST`, `thaw HOST` | changes the machine's power, or stops and continues its processes |
//! | `boot HOST SILENT STARTING` | restarts the machine: its SSH daemon starts after `SILENT` seconds, its other units `STARTING` seconds later |
//! | `cut HOST [for SECONDS]`, `heal HOST` | neither its peers nor the operator can reach the running host, or they can again |
//! | `unreach HOST` | the operator cannot reach the host, but its peers can |
//! | `reinstall HOST` | replaces the host by an empty machine with the same name and address |
//! | `set HOST KEY=VALUE…` | sets properties of the machine and what is on it, see [`set`]. Without a value, restores the default |
//! | `alarm HOST KIND` | the host's etcd member raises an alarm |
//! | `edit HOST FILE FLAG` | edits a static pod manifest manually. A component that binds to another host's address crashes |
//! | `old-data HOST`, `lose-etcd-data HOST` | the host has data of an old etcd cluster, or an empty data directory after a power cycle |
//! | `fail-rollback HOST` | the host's upgrade has failed, and etcd does not start after the rollback |
//! | `volume HOST`, `volume HOST holds WORD` | prints what is on etcd's disk there, or replaces its content by something else, or by `nothing` |
//! | `members`, `targets` | prints etcd's member list, or the targets as the cloud API reports them |
//! | `add-learner URL`, `remove-member HOST`, `remove-member URL` | changes etcd's member list manually, and nothing else |
//! | `leave-behind node NAME ADDRESS`, `… endpoint ADDRESS`, `… backend NAME ADDRESS`, `… secrets` | adds something that a removed node or an aborted join has left |
//! | `ask HOST to remove NODE [with nobody next]`, `ask HOST to reset` | another program claims the host and requests this. The request names no membership change, or with `with nobody next` the removal without a replacement |
//! | `unresolve`, `record ADDRESS`, `record-gone ADDRESS` | removes all DNS records of the endpoint's name, adds one, or removes one |
//! | `hosts-line HOST ADDRESS`, `hosts-line-gone HOST` | adds the endpoint's name with that address to `/etc/hosts` there, or removes it |
//! | `dns-on HOST` | all pods of cluster DNS are scheduled there |
//! | `dns-constraint` | cluster DNS has the spread constraint of a cluster with several control-plane nodes |
//! | `crash-pod HOST NAMESPACE/NAME`, `crash-api HOST` | the pod of that DaemonSet exits there after each start, or the API server does until the next boot |
//! | `balancer-silent`, `balancer-leads` | the external load balancer has no backend, or forwards to the control-plane nodes |
//! | `hairpin off`, `hairpin on` | it drops or forwards what a host sends to itself through it |
//! | `nlb slow SECONDS`, `nlb blind`, `nlb sees`, `nlb silent`, `nlb answers`, `nlb forget HOST` | sets the delay of the Network Load Balancer's targets, makes its health checks fail or work again, makes the cloud API stop or start to respond, or deregisters a target manually |
//! | `nlb zone-off HOST`, `nlb zone-on HOST` | the host's zone is not enabled in that load balancer, or is |
//! | `unmanaged` | turns the cluster with one control-plane node into an existing cluster that Quorate did not create |
//! | `unmanaged-with-endpoint`, `runs VERSION` | the same for any number of control-plane nodes, or gives the cluster that version and its etcd |
//! | `network-image IMAGE`, `uses-api NAME MINOR`, `uses-no-old-api` | sets the release of the pod network, or an API in use and the version that removes it |
//! | `proxy-mode MODE` | kube-proxy runs in that mode on all nodes |
//! | `straggler HOST PROGRAM`, `straggler-gone HOST` | a program there is connected to the control-plane node's old address, or no longer |
//! | `quiet HOST SECONDS`, `comes-by-old-address HOST ADDRESS` | that host has recorded no client of the old address for that time, or records this one |
//! | `flush-rules HOST` | the rule for the old address is no longer loaded there |
//! | `pod-network NAMESPACE/NAME` | that DaemonSet is the existing cluster's pod network |
//! | `new-daemonset IMAGE`, `import-image HOST IMAGE` | new control-plane nodes need an image that no node has pulled, or an operator imports it there |
//! | `delete-image HOST NAME`, `damage-image HOST NAME` | the images with that name, such as `pause`, are pruned, or their program is emptied |
//! | `delete-bundles HOST` | the bundles that the host stores are deleted |
//! | `registry HOST off`, `registry HOST on` | that host cannot reach any registry, or can again |
//! | `stores KIND NAMESPACE/NAME`, `stores-nothing` | an object in the cluster contains the control-plane node's old address, or none does any more |
//! | `old-peer-url`, `new-peer-url` | the only member announces 127.0.0.1 as its peer URL, or the correct address |
//! | `delete-file HOST PATH`, `empty-file HOST PATH`, `stop-unit HOST UNIT`, `disable-unit HOST UNIT`, `delete-object OBJECT` | breaks an item of `tests/inventory.tsv` |
//! | `edit-file HOST PATH SETTING…`, `crash-unit HOST UNIT` | the owner changes a file of the components, or a unit exits after each start |
//! | `flush-redirection HOST`, `leftover-address HOST` | the host no longer redirects the shared address, or has it beside its holder |
//! | `expire-kubelet HOST`, `restore-by-hand HOST`, `move HOST ADDRESS` | its kubelet's certificate expires, its etcd becomes a cluster of its own, or it gets another address |
//! | `dead-webhook NAME`, `dead-webhook-gone` | an admission webhook cannot be called, or none is left |
//! | `flags HOST POD`, `cgroup-drivers` | prints the flags in a manifest, or the cgroup driver of each node |
//! | `wait SECONDS`, `rest` | lets time pass, or waits until nothing changes any more |

mod listings;

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use quorate_exec::{HostError, Hosts as _, observe};
use quorate_plan::{
    Change, Claim, Fence, HostState, Intent, NodeName, Request,
    control_plane::encryption,
    observation::{Cgroup, FileFault, HostMark, Node, Stored},
    state,
};

use self::listings::{members, targets, volume};
use crate::{
    World,
    fixture::{node, operator},
    memory::{Fault, Script, Shared},
    world::{
        ClusterId, Hardware,
        machine::EtcdDisk,
        volume::{Holds, Volume},
    },
};

/// Causes an event, and returns what it prints. `None`: there is no such event.
///
/// # Panics
/// If a word of the event is missing or wrong.
pub async fn happen(shared: &Shared, intent: &Intent, words: &[&str]) -> Option<String> {
    let seconds = |word: &str| Duration::from_secs(word.parse().expect("a number of seconds"));
    match words {
        ["wait", time] => tokio::time::sleep(seconds(time)).await,
        ["rest"] => shared.rest().await,
        ["cut", host, "for", time] => shared.cut(&node(host), seconds(time)),
        ["members"] => return Some(members(&shared.world())),
        ["flags", host, pod] => {
            let flags = shared.world().machine(&node(host)).disk.manifests[*pod]
                .flags
                .join("\n");
            return Some(flags + "\n");
        }
        ["cgroup-drivers"] => return Some(shared.world().cgroup_drivers()),
        ["targets"] => return Some(targets(&shared.world())),
        ["volume", host] => return Some(volume(&shared.world(), &node(host))),
        ["ask", host, "to", what @ ..] => return Some(ask(shared, intent, node(host), what).await),
        _ => {
            return shared
                .change(|world| change(world, words))
                .then(String::new);
        }
    }
    Some(String::new())
}

/// The fault at the first effect of a command that contains these words, such as `kill-before cp-2 is a voter`.
///
/// # Panics
/// If there is no such fault, or no words follow.
pub fn fault(words: &str) -> Script {
    let (kind, at) = words.split_once(' ').expect("the words of an effect");
    let fault = match kind {
        "kill-before" => Fault::KillBefore,
        "kill-during" => Fault::KillDuring,
        "kill-after" => Fault::KillAfter,
        "drop-reply" => Fault::DropReply,
        "sleep-before" => Fault::Sleep,
        _ => panic!("`{kind}` is no fault of a command"),
    };
    Script::on(at, fault)
}

fn change(world: &mut World, words: &[&str]) -> bool {
    let host = || node(words.get(1).expect("a host"));
    match words {
        ["power-off", ..] => world.power_off(&host()),
        ["power-on", ..] => world.power_on(&host()),
        ["boot", _, silent, starting] => {
            let seconds = |word: &str| word.parse().expect("a number of seconds");
            world.power_off(&host());
            world.boot(&host(), seconds(silent), seconds(starting));
        }
        ["freeze", ..] => world.freeze(&host()),
        ["thaw", ..] => world.thaw(&host()),
        ["cut", ..] => world.cut(&host()),
        ["heal", ..] => world.heal(&host()),
        ["unreach", ..] => world.machine_mut(&host()).unreachable = true,
        ["reinstall", ..] => world.lose_disk(&host()),
        ["fail-rollback", ..] => world.fail_rollback(&host()),
        ["lose-etcd-data", ..] => world.lose_etcd_data(&host()),
        ["volume", _, "holds", what] => {
            let volume = world.machine_mut(&host()).volume.as_mut();
            *volume.expect("a host with such a disk") = Volume {
                holds: match *what {
                    "nothing" => Holds::Nothing,
                    other => Holds::Other(other.to_owned()),
                },
                ..Volume::default()
            };
        }
        ["old-data", ..] => {
            world.machine_mut(&host()).disk.etcd = Some(EtcdDisk {
                cluster: ClusterId(0xbad),
                member: "bad".parse().expect("an ID"),
                index: 1,
            });
        }
        ["set", _, settings @ ..] => {
            for setting in settings {
                set(world, &host(), setting);
            }
        }
        ["unresolve"] => world.resolves.clear(),
        ["record", address] => {
            let address = address.parse().expect("an address");
            world.resolves.insert(address);
        }
        ["record-gone", address] => {
            let address = address.parse().expect("an address");
            assert!(world.resolves.remove(&address), "there is such a record");
        }
        ["hosts-line", _, address] => {
            let lines = &mut world.machine_mut(&host()).disk.hosts_lines;
            lines.insert(address.parse().expect("an address"));
        }
        ["hosts-line-gone", _] => world.machine_mut(&host()).disk.hosts_lines.clear(),
        ["hairpin", how] => world.hairpin = *how == "on",
        ["dns-on", _] => {
            let ready = world.ready();
            let first = ready.first().expect("a ready control-plane node").clone();
            world.kube_mut(&first).expect("it serves").dns_on = Some(host());
        }
        ["dns-constraint"] => {
            for cluster in world.clusters.values_mut() {
                cluster.kube.dns_has_constraint = true;
            }
        }
        ["crash-api", _] => {
            let pods = &mut world.machine_mut(&host()).memory.pods;
            let crashing = crate::world::machine::Pod::Crashing("out of memory".into());
            pods.insert("kube-apiserver".into(), crashing);
        }
        ["crash-pod", _, workload] => {
            for cluster in world.clusters.values_mut() {
                cluster.kube.crashing.insert((*workload).to_owned(), host());
            }
        }
        ["balancer-silent"] => world.users_balancer = false,
        ["balancer-leads"] => world.users_balancer = true,
        ["nlb", how @ ..] => {
            let nlb = world.nlb.as_mut().expect("a world with such a balancer");
            match how {
                ["slow", seconds] => {
                    nlb.slow_ms = 1000 * seconds.parse::<u64>().expect("a number of seconds");
                }
                ["blind"] => nlb.blind = true,
                ["sees"] => nlb.blind = false,
                ["silent"] => nlb.silent = true,
                ["answers"] => nlb.silent = false,
                ["zone-off", name] => _ = nlb.outside_zones.insert(node(name)),
                ["zone-on", name] => _ = nlb.outside_zones.remove(&node(name)),
                ["forget", name] => {
                    nlb.registered.remove(&node(name));
                }
                other => panic!("no balancer is {other:?}"),
            }
        }
        ["alarm", _, kind] => world.raise_alarm(&host(), kind),
        ["edit", _, file, flag] => world.edit_manifest(&host(), file, flag),
        ["add-learner", url] => {
            let ready = world.ready();
            let first = ready.first().expect("a ready control-plane node");
            world.add_learner(first, url).expect("etcd takes it");
        }
        ["remove-member", whom] => {
            let url = if whom.contains("://") {
                (*whom).to_owned()
            } else {
                format!("https://{}:2380", world.machine(&host()).address)
            };
            let clusters = world.clusters.values();
            let mut found = clusters.filter_map(|cluster| Some(cluster.by_peer_url(&url)?.0));
            let member = found.next().expect("a member");
            let ready = world.ready();
            let stays = |node: &&NodeName| {
                let own = world.participant(node);
                own.is_some_and(|(_, own)| own != member)
            };
            let by = ready
                .iter()
                .find(stays)
                .expect("a control-plane node that stays");
            world.remove_member(by, member).expect("etcd takes it");
        }
        ["unmanaged"] => world.existing_cluster(),
        ["straggler", _, program] => {
            let foreign = &mut world.machine_mut(&host()).disk.foreign;
            foreign.remaining_clients.insert((*program).to_owned());
        }
        ["quiet", _, seconds] => {
            let old = &mut world.machine_mut(&host()).disk.foreign.old_address;
            let old = old.as_mut().expect("a rule for the old address");
            old.over = Duration::from_secs(seconds.parse().expect("a number of seconds"));
            old.connected_clients.clear();
        }
        ["comes-by-old-address", _, from] => {
            let old = &mut world.machine_mut(&host()).disk.foreign.old_address;
            let old = old.as_mut().expect("a rule for the old address");
            old.connected_clients
                .insert(from.parse().expect("an address"));
        }
        ["flush-rules", ..] => {
            let old = &mut world.machine_mut(&host()).disk.foreign.old_address;
            old.as_mut().expect("a rule for the old address").loaded = false;
        }
        ["straggler-gone", _] => world
            .machine_mut(&host())
            .disk
            .foreign
            .remaining_clients
            .clear(),
        ["stores", kind, object] => {
            let ready = world.ready();
            let first = ready.first().expect("a ready control-plane node").clone();
            let address = format!("{}:6443", world.machine(&first).address);
            let stored = Stored {
                kind: (*kind).to_owned(),
                object: (*object).to_owned(),
                key: "key config".into(),
                address,
            };
            let kube = world.kube_mut(&first).expect("it serves");
            kube.foreign.stored.insert(stored);
        }
        ["pod-network", object] => {
            let ready = world.ready();
            let first = ready.first().expect("a ready control-plane node").clone();
            let kube = world.kube_mut(&first).expect("it serves");
            kube.foreign.networks = [(*object).to_owned()].into();
        }
        ["new-daemonset", image] => {
            let ready = world.ready();
            let first = ready.first().expect("a control-plane node that serves");
            let kube = &mut world.kube_mut(first).expect("it serves").foreign;
            kube.images.insert((*image).to_owned());
            kube.never_pulled.insert((*image).to_owned());
        }
        ["import-image", _, image] => {
            let disk = &mut world.machine_mut(&host()).disk;
            disk.images.insert((*image).to_owned());
        }
        ["delete-bundles", _] => world.machine_mut(&host()).disk.bundles.clear(),
        ["delete-image", _, name] => world.delete_image(&host(), name),
        ["damage-image", _, name] => world.damage_image(&host(), name),
        ["registry", _, state @ ("on" | "off")] => {
            world.machine_mut(&host()).disk.foreign.no_registry = *state == "off";
        }
        ["stores-nothing"] => {
            let ready = world.ready();
            let first = ready.first().expect("a ready control-plane node").clone();
            let kube = world.kube_mut(&first).expect("it serves");
            kube.foreign.stored.clear();
        }
        ["old-peer-url"] => announce(world, "https://127.0.0.1:2380".into()),
        ["new-peer-url"] => {
            let ready = world.ready();
            let address = world
                .machine(ready.first().expect("a control-plane node"))
                .address;
            announce(world, format!("https://{address}:2380"));
        }
        ["leave-behind", rest @ ..] => leave_behind(world, rest),
        _ => return lose(world, words),
    }
    true
}

/// Takes away something that a running cluster needs.
fn lose(world: &mut World, words: &[&str]) -> bool {
    let host = || node(words.get(1).expect("a host"));
    match words {
        ["delete-file", _, path] => world.lose_file(&host(), path, FileFault::Missing),
        ["empty-file", _, path] => world.lose_file(&host(), path, FileFault::Empty),
        ["stop-unit", _, unit] => world.stop_unit(&host(), unit),
        ["disable-unit", _, unit] => assert!(world.machine_mut(&host()).disk.enabled.remove(*unit)),
        ["edit-file", _, path, settings @ ..] => world.edit_file(&host(), path, settings),
        ["crash-unit", _, unit] => {
            let memory = &mut world.machine_mut(&host()).memory;
            memory.crashing.insert((*unit).to_owned());
        }
        ["delete-object", object] => world.delete_object(object),
        ["flush-redirection", _] => {
            let share = world.machine_mut(&host()).disk.sharing.share.as_mut();
            share.expect("a shared address").redirects = false;
        }
        ["leftover-address", _] => world.machine_mut(&host()).memory.leftover_address = true,
        ["expire-kubelet", _] => world.expire_kubelet(&host()),
        ["restore-by-hand", _] => world.restore_by_hand(&host()),
        ["move", _, address] => {
            let machine = world.machine_mut(&host());
            machine.address = address.parse().expect("an address");
            // etcd cannot listen on the address in its manifest.
            machine.disk.unreadable = machine.disk.etcd.as_ref().map(|etcd| etcd.member);
            machine.memory.pods.clear();
            machine.memory.unregistered = true;
        }
        ["dead-webhook" | "dead-webhook-gone", names @ ..] => {
            let dead = |name: &&str| {
                (
                    (*name).to_owned(),
                    "the Service default/gone has no ready pod".to_owned(),
                )
            };
            for cluster in world.clusters.values_mut() {
                cluster.kube.dead_webhooks = names.iter().map(dead).collect();
            }
        }
        _ => return world.old_event(words),
    }
    true
}

/// Sets the peer URL that the only member announces.
fn announce(world: &mut World, url: String) {
    let mut members = world
        .clusters
        .values_mut()
        .flat_map(|cluster| cluster.members.values_mut());
    members.next().expect("a member").peer_url = url;
}

/// Sets a property of a host, such as `cpus=1`. Without a value, restores the default.
fn set(world: &mut World, host: &NodeName, setting: &str) {
    let (key, value) = setting.split_once('=').expect("key=value");
    let good = Hardware::default();
    let given = (!value.is_empty()).then_some(value);
    let number = || given.map(|value| value.parse::<u64>().expect("a number"));
    let mib = || number().map(|mib| mib << 20);
    if key == "lag" {
        // A member can only lag behind a log that has at least that many entries.
        for cluster in world.clusters.values_mut() {
            cluster.index += number().unwrap_or(0);
        }
    }
    let now_s = (world.now_ms / 1000) as i64;
    let machine = world.machine_mut(host);
    let hardware = &mut machine.hardware;
    match key {
        "arch" => hardware.arch = given.map_or(good.arch, Into::into),
        "systemd" => hardware.systemd = good.systemd.filter(|_| value != "none"),
        "cpus" => {
            let cpus = given.map(|value| value.parse().expect("a few"));
            hardware.cpus = cpus.unwrap_or(good.cpus);
        }
        "memory-mib" => hardware.memory_bytes = mib().unwrap_or(good.memory_bytes),
        "disk-ms" => hardware.fsync_p99_ms = number().unwrap_or(good.fsync_p99_ms),
        "disk-mib" => hardware.disk_free_bytes = mib().unwrap_or(good.disk_free_bytes),
        "disk-size-mib" => hardware.disk_bytes = mib().unwrap_or(good.disk_bytes),
        "etcd-disk-mib" => hardware.etcd_free_bytes = mib(),
        "held" => {
            let users = BTreeSet::from(["bash (4242)".to_owned()]);
            hardware.held_mounts = given
                .map(|mount| (mount.into(), users))
                .into_iter()
                .collect();
        }
        "database-mib" => hardware.db_bytes = mib().unwrap_or(good.db_bytes),
        "lag" => hardware.raft_lag = number().unwrap_or(good.raft_lag),
        "etcd" => hardware.etcd_version = given.map_or(good.etcd_version, Into::into),
        "clock-ms" => {
            let off = given.map(|value| value.parse().expect("milliseconds"));
            hardware.clock_off_ms = off.unwrap_or(0);
        }
        "backup-failure" => {
            let backups = machine.disk.backups.as_mut().expect("a schedule");
            backups.failure = Some(value.to_owned());
        }
        "backup-days" => {
            let backups = machine.disk.backups.as_mut().expect("a schedule");
            backups.stored[0].created_s += 86_400 * value.parse::<u64>().expect("days");
        }
        "cgroup" => {
            hardware.kind.cgroup = if value == "v1" {
                Cgroup::V1
            } else {
                Cgroup::V2
            }
        }
        "swap" => hardware.kind.swap = given.is_some(),
        "selinux" => hardware.enforces_selinux = given.is_some(),
        // The keys for Secrets, of which the first encrypts: `encryption=new,old`.
        "encryption" => {
            let manifest = machine
                .disk
                .manifests
                .get_mut("kube-apiserver")
                .expect("an API server");
            let (file, keys) = (
                "/etc/kubernetes/pki/enc.yaml".to_owned(),
                value.split(',').map(Into::into).collect(),
            );
            let flag = format!("--{}={file}", encryption::FLAG);
            manifest.flags.retain(|other| *other != flag);
            manifest.flags.push(flag);
            manifest.encryption = Some(Box::new(encryption::Encryption {
                file,
                rules: vec![encryption::Rule {
                    resources: vec!["secrets".into()],
                    keys,
                }],
            }));
        }
        "certificates-days" => {
            let days = value.parse::<i64>().expect("a number of days");
            for certificate in machine.disk.pki.certificates.values_mut() {
                certificate.not_after = now_s + days * 86_400;
            }
        }
        // When CAs expire: `ca-days=pki/ca.crt:200,pki/etcd/ca.crt:20`.
        "ca-days" => {
            let cas = value.split(',').map(|one| {
                let (file, days) = one.split_once(':').expect("FILE:DAYS");
                let days = days.parse::<i64>().expect("a number of days");
                (file.to_owned(), now_s + days * 86_400 + 3600)
            });
            machine.disk.pki.ca_not_after = cas.collect();
        }
        // The keys of CAs that are kept elsewhere: `external-ca=pki/ca.key,pki/etcd/ca.key`.
        "external-ca" => {
            let keys = given.into_iter().flat_map(|keys| keys.split(','));
            machine.disk.pki.missing = keys.map(Into::into).collect();
        }
        // A program that listens: `port=2379:etcd`.
        "port" => {
            let listens = given.map(|value| value.split_once(':').expect("PORT:PROGRAM"));
            let listens = listens.map(|(port, by)| (port.parse().expect("a port"), by.to_owned()));
            hardware.listening = listens.into_iter().collect();
        }
        // The cluster in the ownership marker.
        "mark" => {
            machine.disk.mark = given.map(|cluster| HostMark {
                cluster: cluster.parse().expect("a name"),
                node: host.clone(),
                disposable: false,
            });
        }
        // The certificate authority that Quorate's own files have, and the one in a kubelet's files.
        "authority" => machine.disk.pki.authority = given.map(Into::into),
        "cluster-ca" => machine.disk.pki.cluster_ca = given.map(Into::into),
        _ => world.set_system(host, key, value),
    }
}

fn leave_behind(world: &mut World, words: &[&str]) {
    let address = |text: &str| text.parse::<IpAddr>().expect("an address");
    let since = world.now_ms;
    let first = world
        .ready()
        .first()
        .expect("a ready control-plane node")
        .clone();
    if let ["backend", name, at] = words {
        for machine in world.machines.keys().cloned().collect::<Vec<_>>() {
            if let Some(balancer) = &mut world.machine_mut(&machine).disk.balancer {
                let backend = (address(at), 6443).into();
                balancer.backends.insert(node(name), backend);
            }
        }
        return;
    }
    let kube = world.kube_mut(&first).expect("it is ready");
    match words {
        ["node", name, at] => {
            let object = Node {
                other_flannel_address: None,
                other_calico_address: None,
                settings: Default::default(),
                has_other_zone: false,
                ready: false,
                reason: "Kubelet stopped posting node status.".into(),
                pressures: BTreeSet::new(),
                control_plane: true,
                tainted: true,
                kubelet: "1.35.4".into(),
                addresses: [address(at)].into(),
                heartbeat: None,
                uid: String::new(),
            };
            kube.nodes.insert(node(name), object);
            kube.silent_since.insert(node(name), since);
        }
        ["endpoint", at] => {
            kube.stale_endpoints.insert(address(at));
        }
        ["secrets"] => {
            kube.tokens.insert("left00".into());
            kube.uploaded_certs = true;
        }
        other => panic!("nobody leaves {other:?} behind"),
    }
}

async fn ask(shared: &Shared, intent: &Intent, on: NodeName, what: &[&str]) -> String {
    let (intent, operator) = (intent.clone(), operator(0));
    let world = shared.world();
    let mut change = None;
    let ensure = match what {
        ["remove", whom, said @ ..] => {
            let mut members = world.clusters.values().flat_map(|of| of.members.iter());
            let (member, told) = members
                .find(|(_, member)| member.name == *whom)
                .unwrap_or_else(|| panic!("{whom} is no member"));
            if *said == ["with", "nobody", "next"] {
                let (id, next) = (*member, None);
                change = Some(Change::RemoveMember { id, next });
            }
            HostState::MemberRemoved(state::MemberRemoved {
                member: *member,
                peer_urls: [told.peer_url.clone()].into(),
            })
        }
        ["reset"] => HostState::Reset(state::Reset {
            node: intent.spec.peer(&on).expect("a host of the file"),
        }),
        other => panic!("nobody asks a host to {other:?}"),
    };
    let fence = Fence(world.machine(&on).disk.fence.0 + 1);
    let (seams, handle) = shared.operator(operator.clone(), Script::none());
    let peer_observations = observe(&seams, &intent).await;
    let claim = Claim {
        fence,
        operator,
        since: 0,
        intent,
    };
    let taken = seams.hosts.claim(&on, &claim).await;
    taken.expect("nobody else is at it");
    let request = Request {
        fence,
        ensure,
        change,
        sealed: Vec::new(),
        receipt: None,
        accepted: BTreeSet::new(),
        peer_observations,
    };
    let answer = seams.hosts.ensure(&on, request, &mut |_| {}).await;
    let released = seams.hosts.release(&on, fence).await;
    released.expect("it was taken");
    handle.kill();
    match answer {
        Ok(_) => "done\n".into(),
        Err(HostError::Refused { refusal, .. }) => {
            format!("refused[{}]: {refusal}\n", refusal.code())
        }
        Err(other) => format!("{other}\n"),
    }
}
