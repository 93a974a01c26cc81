//! An in-memory cluster and the operator's machine. Start at [`Lab::new`].

#![allow(dead_code, reason = "each test needs a part of it")]

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use quorate::{cluster::ClusterFile, failure::Failure, reach::Reach, state::Directories};
use quorate_backup::{
    Hashed, Partial, archive, keys,
    store::{Record, Store},
};
use quorate_exec::Environment;
use quorate_plan::{
    Intent, NodeName, Spec,
    observation::Power,
    protocol::wire::{BackupOrder, BackupSource},
    spec::{self, Inventory, Machine},
};
use quorate_testkit::{
    World,
    cluster_file::Settings,
    fixture::{KUBERNETES, operator},
    memory::{MemoryHosts, MemoryInfra, OperatorHandle, Script, Shared},
};
use serde_json::json;

const FILE: &str = "\
apiVersion: quorate/v1
name: demo
controlPlane: { count: 3 }
workers: { count: 1 }
endpoint: { balancer: { count: 2 } }
provider: { kind: local }
components: { source: bundle, path: bundle }
backups: false
";

/// A minimal cluster on existing hosts.
const SMALL: &str = "\
apiVersion: quorate/v1
name: small
controlPlane: { hosts: [{ name: cp-1, address: 10.0.0.11 }] }
endpoint: { host: api.example.org, balancer: { kind: external } }
network: { cni: none }
provider: { kind: ssh }
components: { source: bundle, path: bundle }
backups: false
";

/// Existing hosts, with Quorate's load balancer.
const GIVEN: &str = "\
apiVersion: quorate/v1
name: given
kubernetes: 1.35.4
controlPlane:
  hosts: [{ name: cp-1, address: 10.0.0.11 }, { name: cp-2, address: 10.0.0.12 }, { name: cp-3, address: 10.0.0.13 }]
workers: { hosts: [{ name: w-1, address: 10.0.0.101 }] }
endpoint: { host: api.example.org, balancer: { hosts: [{ name: lb-1, address: 10.0.0.201 }, { name: lb-2, address: 10.0.0.202 }] } }
provider: { kind: ssh }
components: { source: bundle, path: bundle }
backups: false
";

/// One control-plane node and one worker, with an external load balancer.
const EXTERNAL: &str = "\
apiVersion: quorate/v1
name: external
controlPlane: { hosts: [{ name: cp-1, address: 10.0.0.11 }] }
workers: { hosts: [{ name: w-1, address: 10.0.0.101 }] }
endpoint: { host: api.example.org, balancer: { kind: external } }
provider: { kind: ssh }
components: { source: bundle, path: bundle }
backups: false
";

/// Cluster files by name.
const FILES: [(&str, &str); 4] = [
    ("demo.yaml", FILE),
    ("small.yaml", SMALL),
    ("given.yaml", GIVEN),
    ("external.yaml", EXTERNAL),
];

/// An in-memory cluster and the operator's machine.
pub struct Lab {
    /// The folder with the cluster files.
    pub directory: PathBuf,
    /// The cluster file for which the hosts were created.
    pub file: &'static str,
    /// The simulated cluster.
    pub shared: Shared,
    /// The number of actions on hosts before the last command.
    pub effects_before: Cell<u64>,
    /// The fault of the next command.
    pub fault: Cell<Script>,
    /// The user who runs the next command, if it is not Ada.
    pub user: Cell<Option<String>>,
    /// The settings of `! cluster`.
    settings: RefCell<Settings>,
    runs: Cell<u32>,
    /// The connections of the next command.
    next: Cell<Option<Environment<MemoryHosts, MemoryInfra>>>,
    /// The process of the last command. It has ended when the next one starts.
    last: Cell<Option<OperatorHandle>>,
    /// Control-plane nodes that Quorate has created.
    control_plane_nodes: RefCell<BTreeMap<NodeName, Machine>>,
}

impl Lab {
    /// Writes all cluster files and a bundle to `directory`, and creates the unconfigured hosts for `file`.
    pub fn new(directory: &Path, file: &'static str) -> Self {
        for (name, text) in FILES {
            fs::write(directory.join(name), text).unwrap();
        }
        write_bundle(&directory.join("bundle"), KUBERNETES);
        Self::of_files(directory, file)
    }

    /// Like [`Lab::new`], with the existing files in `directory`.
    pub fn of_files(directory: &Path, file: &'static str) -> Self {
        let (_, text) = FILES.iter().find(|(name, _)| *name == file).unwrap();
        Self::of_text(directory, file, text, Settings::default())
    }

    /// Writes a bundle and a cluster file with this text to `directory`, and creates its hosts.
    pub fn with_file(directory: &Path, file: &'static str, text: &str) -> Self {
        fs::write(directory.join(file), text).unwrap();
        write_bundle(&directory.join("bundle"), KUBERNETES);
        Self::of_text(directory, file, text, Settings::default())
    }

    /// Like [`Lab::with_file`], for a file with these settings.
    pub fn with_settings(directory: &Path, words: &str) -> Self {
        let mut settings = Settings::default();
        settings.set(words);
        let lab = Self::of_text(directory, "demo.yaml", &settings.text(), settings);
        lab.set("");
        let state = Directories::below(directory).cluster(&lab.spec().name);
        state.make().unwrap();
        fs::write(state.known_hosts(), "pinned").unwrap();
        lab
    }

    fn of_text(directory: &Path, file: &'static str, text: &str, settings: Settings) -> Self {
        // Also describe machines for control-plane nodes that may be added to the file later. They do not exist yet.
        let spec = parse(&text.replace("count: 3", "count: 5"), &settings);
        Self {
            directory: directory.to_owned(),
            file,
            shared: Shared::new(World::new(&spec)),
            effects_before: Cell::default(),
            fault: Cell::default(),
            user: Cell::default(),
            settings: RefCell::new(settings),
            runs: Cell::default(),
            next: Cell::default(),
            last: Cell::default(),
            control_plane_nodes: RefCell::new(if spec.local() {
                spec.control_plane
            } else {
                BTreeMap::new()
            }),
        }
    }

    /// Changes settings of the cluster file, and of the components.
    pub fn set(&self, words: &str) {
        let mut settings = self.settings.borrow_mut();
        settings.set(words);
        write_bundle(&self.directory.join("bundle"), &settings.bundle);
        let text = settings.text();
        drop(settings);
        self.write(&text);
    }

    /// Writes the cluster file. Its new machines are added to the simulation.
    pub fn write(&self, text: &str) {
        fs::write(self.directory.join(self.file), text).unwrap();
        let spec = self.spec();
        self.shared.change(|world| world.know(&spec));
        if spec.local() {
            self.control_plane_nodes
                .borrow_mut()
                .extend(spec.control_plane);
        }
    }

    /// The content of the cluster file.
    pub fn spec(&self) -> Spec {
        let text = fs::read_to_string(self.directory.join(self.file)).unwrap();
        parse(&text, &self.settings.borrow())
    }

    /// Starts the process of the next command.
    pub fn process(&self) -> OperatorHandle {
        self.runs.set(self.runs.get() + 1);
        let mut operator = operator(self.runs.get());
        if let Some(user) = self.user.take() {
            operator.user = user;
        }
        let (seams, handle) = self.shared.operator(operator, self.fault.take());
        self.next.set(Some(seams));
        if let Some(ended) = self.last.replace(Some(handle.clone())) {
            ended.kill();
        }
        handle
    }

    /// The process of the last command continues beside the next one.
    pub fn keep_process(&self) {
        self.last.take();
    }
}

fn parse(text: &str, settings: &Settings) -> Spec {
    let read = spec::parse_with(text, "cluster.yaml", |_| Some(settings.created()));
    read.unwrap_or_else(|found| panic!("{found:?}")).0
}

impl Reach for &Lab {
    type Hosts = MemoryHosts;
    type Infra = MemoryInfra;

    fn directories(&self) -> Result<Directories, Failure> {
        Ok(Directories::below(&self.directory))
    }

    fn terraform(&self) -> Result<PathBuf, Failure> {
        Ok(self.directory.join("terraform"))
    }

    fn created(&self, _directory: &Path) -> Result<Inventory, Failure> {
        Ok(self.settings.borrow().created())
    }

    fn now_s(&self) -> u64 {
        self.shared.change(|world| world.now_ms / 1000)
    }

    /// Writes a real archive, whose snapshot names data of the simulated cluster.
    async fn get_backup(
        &self,
        _hosts: &MemoryHosts,
        order: &BackupOrder,
        store: &Store,
        _progress: &mut dyn FnMut(String),
    ) -> Result<(Record, Partial), Failure> {
        if self
            .shared
            .change(|world| world.machine(&order.node).hardware.disk_free_bytes)
            == 0
        {
            return Err(Failure::new(
                quorate::exit::Exit::StepFailed,
                "the disk of the simulated host is full",
            ));
        }
        let (mut description, recipients) = self.shared.change(|world| match &order.source {
            BackupSource::Member { recipients } | BackupSource::DataDirectory { recipients } => {
                (world.take_backup(&order.node), recipients.clone())
            }
            BackupSource::Scheduled(summary) => {
                let description = world.backups[&summary.snapshot_sha256].description.clone();
                let schedule = description.schedule.clone().unwrap();
                (description, schedule.recipients)
            }
        });
        description.summary.recipients.clone_from(&recipients);
        fs::create_dir_all(&store.folder).unwrap();
        let (snapshot, partial) = (
            self.directory.join("snapshot"),
            Partial::create(&store.folder).unwrap(),
        );
        fs::write(
            &snapshot,
            vec![0; description.summary.snapshot_bytes as usize],
        )
        .unwrap();
        let mut out = keys::encrypt(
            &recipients,
            Hashed::new(fs::File::create(partial.path()).unwrap()),
        )
        .unwrap();
        archive::write(
            &mut out,
            &description,
            &[(archive::SNAPSHOT.to_owned(), snapshot)].into(),
        )
        .unwrap();
        let (bytes, sha256) = out.finish().unwrap().sum();
        let record = Record {
            summary: description.summary,
            bytes,
            sha256,
        };
        // Scripts use a name that does not depend on the time.
        fs::copy(partial.path(), self.directory.join("last-backup")).unwrap();
        Ok((record, partial))
    }

    async fn inventory(
        &self,
        cluster: &ClusterFile,
    ) -> Result<BTreeMap<NodeName, Machine>, Failure> {
        let powers = self.shared.change(|world| world.infra());
        let runs = |node: &NodeName| {
            let view = powers.get(node).and_then(|view| view.get().ok());
            view.is_some_and(|view| view.power == Power::Running)
        };
        let control_plane_nodes = self.control_plane_nodes.borrow();
        Ok(control_plane_nodes
            .iter()
            .filter(|(node, _)| cluster.spec.machine(node).is_none() && runs(node))
            .map(|(node, machine)| (node.clone(), machine.clone()))
            .collect())
    }

    async fn world(
        &self,
        _cluster: &ClusterFile,
        _intent: &Intent,
    ) -> Result<Environment<MemoryHosts, MemoryInfra>, Failure> {
        if let Some(seams) = self.next.take() {
            return Ok(seams);
        }
        // A command may connect several times.
        if let Some(running) = self.last.take() {
            self.last.set(Some(running.clone()));
            return Ok(running.seams());
        }
        self.process();
        Ok(self.next.take().expect("it has just started"))
    }
}

/// SHA-256 hash of an empty file.
const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Writes a valid bundle: a manifest and matching files.
pub fn write_bundle(directory: &Path, kubernetes: &str) {
    let tag = format!("v{kubernetes}");
    let images = [
        ("kube-apiserver", tag.as_str()),
        ("kube-controller-manager", tag.as_str()),
        ("kube-scheduler", tag.as_str()),
        ("kube-proxy", tag.as_str()),
        ("etcd", "3.6.6-0"),
        ("coredns", "v1.13.1"),
        ("pause", "3.10.1"),
        ("flannel", "v0.28.4"),
    ];
    let reference = |name: &str, tag: &str| format!("quorate.local/{name}:{tag}");
    let mut files: Vec<_> = images
        .iter()
        .map(|(name, tag)| {
            json!({
                "path": format!("images/{name}.tar"), "size": 0, "sha256": EMPTY, "role": "image",
                "version": tag, "source": name, "built": "fetched", "image": reference(name, tag),
            })
        })
        .collect();
    files.sort_by_key(|file| file["path"].as_str().unwrap().to_owned());
    let manifest = json!({
        "format": 1, "kubernetes": kubernetes, "arch": quorate_bundle::Arch::here(), "origin": { "kind": "fetched" },
        "imageRepository": "quorate.local",
        "images": images.iter().map(|(name, tag)| ((*name).to_owned(), json!(reference(name, tag)))).collect::<serde_json::Map<_, _>>(),
        "files": files,
    });
    fs::create_dir_all(directory.join("images")).unwrap();
    for (name, _) in images {
        fs::write(directory.join(format!("images/{name}.tar")), "").unwrap();
    }
    fs::write(directory.join("manifest.json"), manifest.to_string()).unwrap();
}
