//! End states of hosts. Each file has one end state, with all decisions about it; [`host_states`] is the only list. Hosts reach the end states
//! (`ensure/` in `quorate-node`), and so does the simulated cluster (`world/` in `quorate-testkit`): each implements one trait for the same types.
//! Start at [`EndState`].

mod addons_upgraded;
mod address_tested;
mod admin_authorized;
mod api;
mod authority;
mod backed_up;
mod backend;
mod backend_removed;
mod backup_archived;
mod backup_off_host;
mod backups_scheduled;
mod bootstrap_archived;
mod bootstrap_finished;
mod bundle;
mod ca_published;
mod cas_loaded;
mod cas_renewed;
mod certificates;
mod certificates_installed;
mod certificates_renewed;
mod cluster_config;
mod cluster_dns;
mod cluster_info;
mod components;
mod configuration;
mod configuration_restored;
mod connections;
mod conntrack_unmanaged;
mod control_plane;
mod control_plane_stopped;
mod control_plane_upgraded;
mod defragmented;
mod difference;
mod dns_constraint_removed;
mod dns_spread;
mod drained;
mod encryption_copied;
mod encryption_pass;
mod endpoint_removed;
mod etcd_image_recorded;
mod etcd_member;
mod etcd_upgraded;
mod etcd_volume;
mod files_replaced;
mod files_restored;
mod flannel_addresses;
mod guarded;
mod hardened;
mod images;
mod infra;
mod keepalived;
mod key_change_finished;
mod kubeconfigs;
mod kubeconfigs_restored;
mod kubelet;
mod kubelet_credentials;
mod kubelet_serving;
mod kubelet_upgraded;
mod leader_moved;
mod learner;
mod load_balancer;
mod maintained;
mod manifests_rendered;
mod marked_existing;
mod member_removed;
mod metrics_shared;
mod monitored;
mod network;
mod nftables;
mod node_deleted;
mod nodes_labelled;
mod objects_rewritten;
mod old_address;
mod peer_proxy_recorded;
mod ports_opened;
mod prepared;
mod proxy;
mod proxy_config;
mod proxy_mode_stored;
mod proxy_switched;
mod rebooted;
mod registered;
mod reset;
mod restore_finished;
mod restore_installed;
mod restore_staged;
mod restore_started;
mod restore_stopped;
mod restore_writable;
mod serving;
mod serving_certificate;
mod serving_certificate_restored;
mod shared_address;
mod shared_address_peer_removed;
mod shared_address_removed;
mod single_holder;
mod space_alarms_disarmed;
mod tokens_deleted;
mod tuned;
mod uncordoned;
mod units_started;
mod upgrade_certificates;
mod upgrade_finished;
mod upgrade_staged;
mod uploaded_certs_deleted;
mod voter;
mod worker;

use std::fmt;

use serde::{Deserialize, Serialize};

pub(crate) use connections::literal;
pub use connections::{addresses_of, to_leave};
pub use difference::{Difference, Evidence, Status};
pub use etcd_member::initial_cluster;
pub use infra::InfraState;
pub use network::PodNetwork;

use crate::{
    MemberId, NodeName, Observation,
    control_plane::change::Change,
    kubeadm::Peer,
    primitives::{digest::short, seen::Missing},
};
use difference::Differences;

/// Key in Quorate's notes (ConfigMap `kube-system/quorate`) that marks a cluster which another tool created.
pub const ADOPTED: &str = "adopted";

/// An error if the facts that decide an end state were not observed.
type Checked = Result<(), Missing>;

/// Everything that is decided about an end state of a host. No method has a default, so every new end state must define all of them.
pub(crate) trait EndState {
    /// Describes the end state to users, as a sentence.
    fn sentence(&self) -> String;

    /// Settings that `plan -v` shows below the sentence.
    fn details(&self) -> Vec<String>;

    /// Limits, permits and effects.
    fn profile(&self) -> Profile<'_>;

    /// Adds everything on host `on` that differs from the end state. If nothing is added, the end state is reached.
    ///
    /// # Errors
    /// [`Missing`] if the facts that decide it were not observed.
    fn differences(&self, found: &mut Differences, on: &NodeName, seen: &Observation) -> Checked;
}

/// Limits, permits and effects of an end state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile<'a> {
    /// Time limit in seconds, sized for a slow machine. After it, the run stops and reports what still differs.
    pub limit_s: u64,
    /// The membership or quorum change that this end state is part of.
    pub change: Needed,
    /// The host that the end state is meant for. Every other host refuses it. `None`: any host accepts it.
    pub host: Option<&'a Peer>,
    /// What clients of the cluster notice.
    pub interruption: Interruption,
    /// How to roll it back during a conversion.
    pub rollback: Rollback,
    /// The role of the Ansible collection that includes it.
    pub role: Role,
}

/// The change for which a host needs a permit before it acts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Needed {
    /// None: the end state does not affect the quorum.
    None,
    /// Exactly this change. A permit for one host is not valid for another.
    Exactly(Change),
    /// The removal of this member, whichever host follows it, or an interruption of its host.
    Removal(MemberId),
    /// No permit covers it: hosts always refuse it.
    Never,
}

impl Needed {
    /// The permit to interrupt a host, if its member votes together with others.
    fn to_interrupt(node: &Peer, votes: bool) -> Self {
        match votes {
            true => Self::Exactly(Change::Interrupt {
                node: node.name.clone(),
            }),
            false => Self::None,
        }
    }

    /// Whether a permit for `change` is sufficient.
    pub fn covers(&self, change: &Change) -> bool {
        match self {
            Self::None => true,
            Self::Exactly(needed) => needed == change,
            Self::Removal(member) => {
                match change {
                    Change::RemoveMember { id, .. } => id == member,
                    // The permit is for this host, and each host refuses what is for another member than its own.
                    Change::Interrupt { .. } => true,
                    Change::Bootstrap { .. } | Change::AddVoter { .. } | Change::Restore { .. } => {
                        false
                    }
                }
            }
            Self::Never => false,
        }
    }
}

/// What clients of the cluster notice, ordered from least to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interruption {
    /// Nothing.
    None,
    /// Nothing, because nothing restarts.
    NoRestart,
    /// A node that joins at this moment may have to retry.
    Joins,
    /// Pods are re-created one by one.
    Pods,
    /// kube-proxy's pod is re-created.
    Proxy,
    /// The kubelet restarts.
    Kubelet,
    /// API requests may pause.
    Moment,
}

/// How to roll back a step of a conversion, ordered from easiest to hardest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rollback {
    /// No rollback is needed.
    Stays,
    /// `convert --undo` restores the original settings.
    Convert,
    /// `repair` rolls back an unfinished join.
    Repair,
    /// `remove` removes the member, with a quorum check.
    Remove,
}

/// A role of the Ansible collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// `prepare`.
    Prepare,
    /// `loadbalancer`.
    LoadBalancer,
    /// `cni`.
    Network,
    /// `worker`.
    Worker,
    /// `master`.
    ControlPlane,
    /// The role of the host: `worker` or `master`.
    OfHost,
}

/// Calls a macro with every end state of a host, as `file::Type = "name in JSON"`. Never change a name in JSON: saved plans and journals contain it.
#[macro_export]
macro_rules! host_states {
    ($call:ident) => {
        $call! {
            addons_upgraded::AddonsUpgraded = "addonsUpgraded",
            address_tested::AddressTested = "addressTested",
            admin_authorized::AdminAuthorized = "adminAuthorized",
            authority::Authority = "authority",
            backed_up::BackedUp = "backedUp",
            backend::Backend = "backend",
            backend_removed::BackendRemoved = "backendGone",
            backup_archived::BackupArchived = "backupAside",
            backup_off_host::BackupOffHost = "backupOffHost",
            backups_scheduled::BackupsScheduled = "backupsScheduled",
            bootstrap_archived::BootstrapArchived = "foundingAside",
            bootstrap_finished::BootstrapFinished = "foundingOver",
            bundle::Bundle = "bundle",
            ca_published::CaPublished = "caPublished",
            cas_loaded::CasLoaded = "casLoaded",
            cas_renewed::CasRenewed = "casRenewed",
            certificates::Certificates = "certificates",
            certificates_installed::CertificatesInstalled = "certificatesInstalled",
            certificates_renewed::CertificatesRenewed = "certificatesRenewed",
            cluster_config::ClusterConfig = "clusterConfig",
            cluster_dns::ClusterDns = "clusterDns",
            cluster_info::ClusterInfo = "clusterInfo",
            components::Components = "components",
            configuration::Configuration = "configuration",
            configuration_restored::ConfigurationRestored = "configurationKept",
            conntrack_unmanaged::ConntrackUnmanaged = "conntrackUnmanaged",
            control_plane::ControlPlane = "controlPlane",
            control_plane_stopped::ControlPlaneStopped = "controlPlaneGone",
            control_plane_upgraded::ControlPlaneUpgraded = "controlPlaneUpgraded",
            defragmented::Defragmented = "defragmented",
            dns_constraint_removed::DnsConstraintRemoved = "dnsConstraintRemoved",
            dns_spread::DnsSpread = "dnsSpread",
            drained::Drained = "drained",
            encryption_copied::EncryptionCopied = "encryptionCopied",
            encryption_pass::EncryptionPass = "encryptionPass",
            endpoint_removed::EndpointRemoved = "endpointGone",
            etcd_image_recorded::EtcdImageRecorded = "etcdImageRecorded",
            etcd_member::EtcdMember = "etcdMember",
            etcd_upgraded::EtcdUpgraded = "etcdUpgraded",
            etcd_volume::EtcdVolume = "etcdVolume",
            files_replaced::FilesReplaced = "filesReplaced",
            files_restored::FilesRestored = "filesRestored",
            flannel_addresses::FlannelAddresses = "flannelAddresses",
            guarded::Guarded = "guarded",
            hardened::Hardened = "hardened",
            images::Images = "images",
            keepalived::Keepalived = "keepalived",
            key_change_finished::KeyChangeFinished = "keyChangeFinished",
            kubeconfigs::Kubeconfigs = "kubeconfigs",
            kubeconfigs_restored::KubeconfigsRestored = "kubeconfigsKept",
            kubelet::Kubelet = "kubelet",
            kubelet_credentials::KubeletCredentials = "kubeletCredentials",
            kubelet_serving::KubeletServing = "kubeletServing",
            kubelet_upgraded::KubeletUpgraded = "kubeletUpgraded",
            leader_moved::LeaderMoved = "leaderMoved",
            learner::Learner = "learner",
            load_balancer::LoadBalancer = "balancer",
            maintained::Maintained = "maintained",
            manifests_rendered::ManifestsRendered = "rehearsed",
            marked_existing::MarkedExisting = "markedExisting",
            member_removed::MemberRemoved = "memberGone",
            metrics_shared::MetricsShared = "metricsShared",
            monitored::Monitored = "monitored",
            network::Network = "network",
            nftables::Nftables = "nftables",
            node_deleted::NodeDeleted = "nodeGone",
            nodes_labelled::NodesLabelled = "nodesLabelled",
            objects_rewritten::ObjectsRewritten = "objectsRewritten",
            old_address::OldAddress = "oldAddress",
            peer_proxy_recorded::PeerProxyRecorded = "peerProxyRecorded",
            ports_opened::PortsOpened = "portsOpened",
            prepared::Prepared = "prepared",
            proxy::Proxy = "proxy",
            proxy_config::ProxyConfig = "proxyConfig",
            proxy_mode_stored::ProxyModeStored = "proxyModeStored",
            proxy_switched::ProxySwitched = "proxySwitched",
            rebooted::Rebooted = "rebooted",
            registered::Registered = "registered",
            reset::Reset = "reset",
            restore_finished::RestoreFinished = "restoreFinished",
            restore_installed::RestoreInstalled = "restoreInstalled",
            restore_staged::RestoreStaged = "restoreStaged",
            restore_started::RestoreStarted = "restoreStarted",
            restore_stopped::RestoreStopped = "restoreStopped",
            serving::Serving = "serving",
            serving_certificate::ServingCertificate = "servingCertificate",
            serving_certificate_restored::ServingCertificateRestored = "servingCertificateKept",
            shared_address::SharedAddress = "sharedAddress",
            shared_address_peer_removed::SharedAddressPeerRemoved = "sharedAddressPeerGone",
            shared_address_removed::SharedAddressRemoved = "sharedAddressGone",
            single_holder::SingleHolder = "singleHolder",
            restore_writable::RestoreWritable = "restoreWritable",
            space_alarms_disarmed::SpaceAlarmsDisarmed = "spaceAlarmsDisarmed",
            tokens_deleted::TokensDeleted = "tokensGone",
            tuned::Tuned = "tuned",
            uncordoned::Uncordoned = "uncordoned",
            units_started::UnitsStarted = "unitsStarted",
            upgrade_certificates::UpgradeCertificates = "upgradeCertificates",
            upgrade_finished::UpgradeFinished = "upgradeFinished",
            upgrade_staged::UpgradeStaged = "upgradeStaged",
            uploaded_certs_deleted::UploadedCertsDeleted = "uploadedCertsGone",
            voter::Voter = "voter",
            worker::Worker = "worker",
        }
    };
}

macro_rules! declare {
    ($($file:ident::$State:ident = $name:literal,)*) => {
        $(pub use $file::$State;)*

        /// An end state of a host.
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum HostState {
            $(
                #[doc = concat!("See [`struct@", stringify!($State), "`].")]
                #[serde(rename = $name)]
                $State($State),
            )*
        }

        impl HostState {
            fn get(&self) -> &dyn EndState {
                match self {
                    $(Self::$State(state) => state,)*
                }
            }
        }

        $(
            impl From<$State> for HostState {
                fn from(state: $State) -> Self {
                    Self::$State(state)
                }
            }
        )*
    };
}
host_states!(declare);

impl fmt::Display for HostState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.get().sentence())
    }
}

impl HostState {
    /// Settings that `plan -v` shows below the sentence.
    pub fn details(&self) -> Vec<String> {
        self.get().details()
    }

    /// Limits, permits and effects.
    pub fn profile(&self) -> Profile<'_> {
        self.get().profile()
    }

    /// Returns everything on `node` that differs from the end state. An empty list means that it is reached.
    ///
    /// # Errors
    /// [`Missing`] if the facts that decide it were not observed.
    pub fn differences(
        &self,
        node: &NodeName,
        seen: &Observation,
    ) -> Result<Vec<Difference>, Missing> {
        // If the host itself did not respond, its end state is unknown, whatever other hosts report about it.
        seen.host(node)?;
        let mut found = Differences::default();
        self.get().differences(&mut found, node, seen)?;
        Ok(found.0)
    }
}
