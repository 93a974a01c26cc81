//! How commands connect to a cluster. The trait [`Reach`] lets scripts run against an in-memory cluster. The real implementation is [`Ssh`].

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use quorate_backup::{
    Partial,
    store::{Record, Store},
};
use quorate_base::utc;
use quorate_exec::{Environment, Hosts, Infra, etcd_devices, look_for};
use quorate_infra::terraform_cli;
use quorate_plan::{
    Acceptance, Goal, Intent, NodeName,
    protocol::wire::BackupOrder,
    spec::{Inventory, Machine, Provider},
};
use quorate_providers::{AccessLookup, Control, Machines, Nlb, SshAccess, SshHosts, SshSettings};

use crate::{
    cluster::{self, ClusterFile},
    console::Console,
    exit::Exit,
    failure::Failure,
    local_hosts,
    state::Directories,
};

/// A connection to clusters.
#[allow(
    async_fn_in_trait,
    reason = "driven on one task; no adapter has to be Send"
)]
pub trait Reach {
    /// The implementation for hosts.
    type Hosts: Hosts;
    /// The implementation for machines.
    type Infra: Infra;

    /// The folders for this operator's data.
    ///
    /// # Errors
    /// If there is no home folder.
    fn directories(&self) -> Result<Directories, Failure> {
        Directories::of_process()
    }

    /// Path of the Terraform program, for machines from a Terraform configuration.
    ///
    /// # Errors
    /// If it is not installed.
    fn terraform(&self) -> Result<PathBuf, Failure> {
        Ok(terraform_cli::find_program()?)
    }

    /// The machines that Terraform created from the configuration in a folder.
    ///
    /// # Errors
    /// If Terraform does not report them.
    fn created(&self, directory: &Path) -> Result<Inventory, Failure> {
        Ok(terraform_cli::inventory(directory)?)
    }

    /// Reads a cluster file.
    ///
    /// # Errors
    /// Like [`ClusterFile::read`].
    fn cluster_file(&self, file: &Path, console: &mut Console) -> Result<ClusterFile, Failure> {
        ClusterFile::read_with(file, self.directories()?, console, |directory| {
            self.created(directory)
        })
    }

    /// Settings of this machine that creating the cluster's machines would change, one line each.
    ///
    /// # Errors
    /// If the settings cannot be read, or the subnet of a new cluster is taken.
    async fn changes_here(&self, _cluster: &ClusterFile) -> Result<Vec<String>, Failure> {
        Ok(Vec::new())
    }

    /// Running control-plane nodes that are not in the cluster file, according to the provider of the machines. This operator may not know all of
    /// them.
    ///
    /// # Errors
    /// If the provider fails.
    async fn inventory(
        &self,
        _cluster: &ClusterFile,
    ) -> Result<BTreeMap<NodeName, Machine>, Failure> {
        Ok(BTreeMap::new())
    }

    /// The time on this machine, in seconds since 1970.
    fn now_s(&self) -> u64 {
        utc::now()
    }

    /// Gets a backup from a host into a temporary file in the store's folder.
    ///
    /// # Errors
    /// If the host or the transfer fails.
    async fn get_backup(
        &self,
        hosts: &Self::Hosts,
        order: &BackupOrder,
        store: &Store,
        progress: &mut dyn FnMut(String),
    ) -> Result<(Record, Partial), Failure>;

    /// Prepares the connection to a cluster. Does not contact any host yet.
    ///
    /// # Errors
    /// If this machine cannot set up the connection.
    async fn world(
        &self,
        cluster: &ClusterFile,
        intent: &Intent,
    ) -> Result<Environment<Self::Hosts, Self::Infra>, Failure>;
}

/// Connects to real hosts with the user's `ssh`.
#[derive(Clone, Copy, Debug)]
pub struct Ssh;

/// The intent for a cluster. It includes control-plane nodes that are no longer in the cluster file, if this operator or the provider of the machines
/// knows them.
///
/// # Errors
/// Like [`ClusterFile::intent`], and if the provider fails.
pub async fn wanted(
    cluster: &ClusterFile,
    goal: Goal,
    accepted: &[Acceptance],
    reach: &impl Reach,
) -> Result<Intent, Failure> {
    let mut intent = cluster.intent(goal, accepted)?;
    for (node, machine) in reach.inventory(cluster).await? {
        intent.removed_from_spec.entry(node).or_insert(machine);
    }
    Ok(intent)
}

impl Reach for Ssh {
    type Hosts = SshHosts;
    type Infra = Machines;

    async fn get_backup(
        &self,
        hosts: &Self::Hosts,
        order: &BackupOrder,
        store: &Store,
        progress: &mut dyn FnMut(String),
    ) -> Result<(Record, Partial), Failure> {
        let record = hosts.get_backup(order, store, progress).await;
        record.map_err(|error| {
            Failure::doing(
                Exit::StepFailed,
                format!("could not get a backup from {}", order.node),
                &error,
            )
        })
    }

    async fn changes_here(&self, cluster: &ClusterFile) -> Result<Vec<String>, Failure> {
        match &cluster.spec.provider {
            Provider::Ssh | Provider::Terraform { .. } => Ok(Vec::new()),
            Provider::Local { subnet, .. } => local_hosts::changes_here(cluster, subnet).await,
        }
    }

    async fn inventory(
        &self,
        cluster: &ClusterFile,
    ) -> Result<BTreeMap<NodeName, Machine>, Failure> {
        match cluster.spec.provider {
            Provider::Local { .. } => local_hosts::running(cluster).await,
            Provider::Ssh | Provider::Terraform { .. } => Ok(BTreeMap::new()),
        }
    }

    async fn world(
        &self,
        cluster: &ClusterFile,
        intent: &Intent,
    ) -> Result<Environment<SshHosts, Machines>, Failure> {
        cluster.state().make()?;
        let bundle = cluster.bundle_folder();
        let (lookups, infra) = match cluster.spec.provider {
            Provider::Local { .. } => local_hosts::machines(intent, bundle.as_deref())?,
            Provider::Ssh | Provider::Terraform { .. } => {
                let nlb = Nlb::of(&intent.spec, quorate_aws::Options::of_process())
                    .await
                    .map_err(|error| Failure::from_error(Exit::Usage, &error))?;
                let infra = match nlb {
                    Some(nlb) => Machines::BehindNlb(Box::new(nlb)),
                    None => Machines::Given,
                };
                (given_lookups(cluster, intent), infra)
            }
        };
        let settings = SshSettings {
            control: Control::new(cluster.directories.sockets()),
            binaries: cluster.binaries()?,
            bundle,
            backups: cluster.backups(&intent.goal),
            look: look_for(intent),
            etcd_devices: etcd_devices(intent),
        };
        let hosts = SshHosts::new(settings, lookups)
            .map_err(|error| Failure::from_error(Exit::Unexpected, &error))?;
        // A command that needs the URLs has reported their errors with the cluster file.
        let urls = intent
            .spec
            .monitoring
            .settings()
            .and_then(|own| crate::alert_urls::read(&cluster.path, own).ok()?);
        Ok(Environment::new(
            hosts
                .restoring(cluster.restore.clone())
                .with_alert_urls(urls),
            infra,
        ))
    }
}

fn given_lookups(cluster: &ClusterFile, intent: &Intent) -> BTreeMap<NodeName, AccessLookup> {
    let cluster = Arc::new(cluster.clone());
    intent
        .machines()
        .map(|(node, machine, _)| {
            let (cluster, machine) = (cluster.clone(), machine.clone());
            let (name, way) = (node.clone(), OnceLock::new());
            // Querying the `ssh` configuration takes time, and not every command connects to every host.
            let look = move || Ok(way.get_or_init(|| given(&cluster, &name, &machine)).clone());
            (node.clone(), AccessLookup::when_needed(look))
        })
        .collect()
}

/// How to connect to a host, for commands that [`Hosts`] does not offer.
///
/// # Errors
/// If it is a local host that does not exist yet.
pub fn access(
    cluster: &ClusterFile,
    node: &NodeName,
    machine: &Machine,
) -> Result<SshAccess, Failure> {
    match cluster.spec.provider {
        Provider::Ssh | Provider::Terraform { .. } => Ok(given(cluster, node, machine)),
        Provider::Local { .. } => local_hosts::access(cluster, node),
    }
}

/// [`access`] for all machines of the cluster file, in their order. Each takes two runs of `ssh -G`, so several are looked up in parallel.
///
/// # Errors
/// Like [`access`].
pub fn access_to_all(cluster: &ClusterFile) -> Result<Vec<SshAccess>, Failure> {
    let machines: Vec<_> = cluster.spec.machines().collect();
    let mut all = Vec::new();
    for part in machines.chunks(quorate_exec::HOSTS_AT_ONCE) {
        std::thread::scope(|scope| {
            let threads: Vec<_> = part
                .iter()
                .map(|(node, machine, _)| scope.spawn(|| access(cluster, node, machine)))
                .collect();
            all.extend(
                threads
                    .into_iter()
                    .map(|one| one.join().expect("a lookup does not panic")),
            );
        });
    }
    all.into_iter().collect()
}

/// How the user's own `ssh` connects to an existing host. The known hosts files start with the pinned keys, followed by the user's own.
fn given(cluster: &ClusterFile, node: &NodeName, machine: &Machine) -> SshAccess {
    let ssh = &machine.ssh;
    let access = SshAccess {
        address: machine.ssh_address(),
        port: ssh.port,
        user: ssh.user.clone(),
        identity: ssh
            .identity
            .as_ref()
            .map(|path| cluster::beside(&cluster.path, path)),
        sudo: ssh.sudo,
        known_hosts: vec![cluster.state().known_hosts()],
        own_configuration: true,
        alias: None,
        host_key_alias: None,
    };
    access
        .known_as(machine.address)
        .as_configured(Path::new("ssh"), node.as_str())
}

/// What helps if these hosts were not reached, and Terraform's state has public addresses. They may be out of date, or missing if a machine was
/// stopped. `None`: it has none, or the hosts are not in it.
pub fn refresh_hint<'a>(
    cluster: &ClusterFile,
    unreached: impl IntoIterator<Item = &'a NodeName>,
) -> Option<String> {
    let spec = &cluster.spec;
    let Provider::Terraform { directory } = &spec.provider else {
        return None;
    };
    let mut unreached: Vec<&NodeName> = unreached.into_iter().collect();
    unreached.retain(|node| spec.machine(node).is_some() || spec.instance(node).is_some());
    let mut machines = spec.machines();
    if unreached.is_empty() || !machines.any(|(_, machine, _)| machine.ssh.address.is_some()) {
        return None;
    }
    let which = match unreached.as_slice() {
        [only] => only.to_string(),
        _ => "a host".to_owned(),
    };
    let directory = PathBuf::from_iter(cluster::beside(&cluster.path, directory).components());
    let mut hint = format!(
        "if {which} has a new public address, as after a stop and start, run `terraform apply -refresh-only` in `{}`",
        directory.display()
    );
    let mut control_plane = spec.control_plane.keys();
    if control_plane.all(|node| unreached.contains(&node)) {
        hint += "; if this machine has a new one, add it to `ssh_cidrs`";
    }
    Some(hint)
}
