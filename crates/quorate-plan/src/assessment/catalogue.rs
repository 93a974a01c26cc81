//! Every kind of problem that `status` reports, in one table. `docs/reference/problems.md` is generated from it.
//!
//! An entry: `Kind = "code", may_pass or stays, "meaning", command or manual "next step", [what it causes];`. Causes come before their consequences,
//! and problems are shown in this order. `NODE` in the next step is the node that the problem is about. A released code never changes.

use serde::{Deserialize, Serialize};

use super::Next;
use ProblemKind::{
    Alarm, ApiUnready, BackendDown, BalancerDiffers, BalancerStopped, ComponentFails, DnsFails,
    EndpointSilent, HostDown, KubeletFails, MemberUnhealthy, NetworkPodFails, NoHolder, NoQuorum,
    NodeNotReady, NodeUnregistered, NodeUnwanted, PodsNotStarted, ServiceAddresses, SharingDiffers,
    WorkloadUnready,
};

/// What a node that does not work causes.
const OUTAGE: &[ProblemKind] = &[
    PodsNotStarted,
    ComponentFails,
    MemberUnhealthy,
    ApiUnready,
    ProblemKind::KubeVipFails,
    BackendDown,
    NoHolder,
    EndpointSilent,
    NetworkPodFails,
    NodeNotReady,
    ServiceAddresses,
    DnsFails,
    ProblemKind::CannotTakeOver,
    ProblemKind::KubeletUnreachable,
    ProblemKind::ApiUnavailable,
    ProblemKind::NoSandbox,
    ProblemKind::PodNetworkFails,
    ProblemKind::CheckFails,
];

/// What a broken pod network causes.
const NETWORK: &[ProblemKind] = &[
    ProblemKind::NoSandbox,
    ProblemKind::PodNetworkFails,
    ProblemKind::ApiUnavailable,
    WorkloadUnready,
    DnsFails,
    ProblemKind::CheckFails,
];

macro_rules! problems {
    (@stays stays) => { true };
    (@stays may_pass) => { false };
    (@next command $text:literal) => { Next::Command($text.to_owned()) };
    (@next manual $text:literal) => { Next::Manual($text.to_owned()) };
    ($($Kind:ident = $code:literal, $lasts:ident, $meaning:literal, $how:ident $next:literal, [$($causes:expr),*];)*) => {
        /// The kind of a problem. Causes are ordered before their consequences.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum ProblemKind {
            $(#[doc = $meaning] #[serde(rename = $code)] $Kind,)*
        }

        impl ProblemKind {
            /// All kinds, in order.
            pub const ALL: &[Self] = &[$(Self::$Kind,)*];

            /// Its name in JSON.
            pub fn code(self) -> &'static str {
                match self { $(Self::$Kind => $code,)* }
            }

            /// What it means, as a part of a sentence.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$Kind => $meaning,)* }
            }

            /// Whether waiting is known not to solve it.
            pub fn is_permanent(self) -> bool {
                match self { $(Self::$Kind => problems!(@stays $lasts),)* }
            }

            /// The usual next step. A check that knows more may name another one.
            pub fn next(self) -> Next {
                match self { $(Self::$Kind => problems!(@next $how $next),)* }
            }

            /// Whether a problem of this kind explains one of the other kind.
            pub(super) fn causes(self, other: Self) -> bool {
                let lists: &[&[Self]] = match self { $(Self::$Kind => &[$($causes),*],)* };
                lists.iter().any(|list| list.contains(&other))
            }
        }
    };
}

problems! {
    DrillFault = "drill-fault", may_pass, "a drill has injected a fault that is not reverted yet",
        manual "wait for the host to revert it, or run `systemctl start quorate-drill-revert` on NODE",
        [OUTAGE, &[Alarm, BalancerStopped, SharingDiffers, KubeletFails, WorkloadUnready]];
    VotersDown = "voters-down", may_pass, "etcd has no quorum, and control-plane nodes do not respond",
        manual "start the control-plane nodes that are off; run `quorate recover` only if their data is lost for good",
        [OUTAGE, &[HostDown, NoQuorum]];
    SplitCluster = "split-cluster", stays, "the nodes run several etcd clusters, and none has most of them",
        manual "decide whose data to keep, and run `quorate recover --from` with a node of that cluster",
        [OUTAGE];
    StrayMember = "stray-member", stays, "a node runs an etcd cluster of its own",
        command "quorate replace NODE",
        [OUTAGE];
    AddressChanged = "address-changed", stays, "a control-plane node has another address than its etcd member",
        command "quorate replace NODE",
        [OUTAGE, &[BalancerDiffers, SharingDiffers]];
    HostDown = "host-down", may_pass, "a host does not respond, and the cluster has lost it too",
        manual "start NODE; if it is lost for good, see `quorate replace --help`",
        [OUTAGE, &[BalancerStopped]];
    RestoreUnfinished = "restore-unfinished", may_pass, "a restore has stopped a kubelet",
        manual "run the interrupted `quorate restore` or `quorate recover` again",
        [OUTAGE];
    DataLost = "data-lost", may_pass, "a voter has lost its etcd data",
        command "quorate replace NODE",
        [OUTAGE];
    CaExpired = "ca-expired", stays, "a CA has expired",
        command "quorate certs renew --ca",
        [OUTAGE, &[KubeletFails, ProblemKind::CertificateExpired]];
    CertificateExpired = "certificate-expired", may_pass, "a certificate has expired",
        command "quorate certs renew",
        [OUTAGE, &[KubeletFails]];
    LearnerLeft = "learner-left", may_pass, "a failed join has left a member, which blocks other changes",
        command "quorate repair",
        [];
    FileLost = "file-lost", stays, "a file that a node needs at its next boot is missing, empty or invalid",
        command "quorate apply",
        [OUTAGE, &[KubeletFails, BalancerStopped, SharingDiffers]];
    FileEdited = "file-edited", may_pass, "someone has edited the files of a unit that fails, or containerd's cgroup driver",
        command "quorate apply --accept file-edited=NODE",
        [OUTAGE, &[ProblemKind::UnitStopped, KubeletFails, BalancerStopped, SharingDiffers]];
    AdminForbidden = "admin-forbidden", may_pass, "admin.conf does not have the rights of an administrator, and kube-vip or Quorate needs them",
        command "quorate apply --accept admin-revoked=NODE",
        [];
    DiskFull = "disk-full", stays, "a disk is nearly full",
        manual "free space on NODE, but delete nothing in etcd's folder",
        [OUTAGE];
    NearQuota = "near-quota", stays, "etcd's database is near its quota",
        command "quorate etcd defrag --compact",
        [&[Alarm, MemberUnhealthy]];
    Alarm = "alarm", may_pass, "etcd has raised an alarm",
        command "quorate explain alarm-raised",
        [&[MemberUnhealthy, NoQuorum, ApiUnready]];
    ImageDamaged = "image-damaged", stays, "a file of an image is missing or has another size, as after a power loss",
        command "quorate apply",
        [OUTAGE, &[NoQuorum, WorkloadUnready]];
    SandboxImageLost = "sandbox-image-lost", stays, "a node lacks the image `pause`",
        command "quorate apply",
        [&[PodsNotStarted]];
    UnitStopped = "unit-stopped", may_pass, "a kubelet or containerd was stopped",
        command "quorate apply",
        [OUTAGE, &[KubeletFails]];
    KubeletFails = "kubelet-fails", may_pass, "a kubelet exits after each start",
        manual "read `journalctl -u kubelet` on NODE",
        [OUTAGE];
    SwapRefused = "swap-refused", stays, "a kubelet would not start again, because its host has swap",
        manual "run `swapoff -a` on NODE, and remove swap from /etc/fstab",
        [];
    UnitDisabled = "unit-disabled", stays, "a unit does not start at boot",
        command "quorate apply",
        [];
    ManifestFault = "manifest-fault", may_pass, "a file among the static pod manifests is invalid or a copy",
        manual "move the file out of /etc/kubernetes/manifests on NODE",
        [];
    EncryptionDiffers = "encryption-differs", stays, "an API server lacks a key with which another one encrypts objects",
        command "quorate explain encryption-differs",
        [];
    KeysDiffer = "keys-differ", stays, "a control-plane node has another service account key or certificate authority than the others",
        command "quorate replace NODE",
        [OUTAGE];
    FlagsDiffer = "flags-differ", stays, "an API server has other flags or files than the others, so it answers differently",
        manual "make /etc/kubernetes/manifests/kube-apiserver.yaml on NODE and its files equal to those of the other nodes",
        [&[ProblemKind::CheckFails]];
    NotJoined = "not-joined", may_pass, "a control-plane node of the cluster file is not a voter",
        command "quorate apply",
        [OUTAGE, &[NodeUnregistered, BalancerDiffers, SharingDiffers]];
    Unguarded = "unguarded", may_pass, "nothing would keep a voter from starting with empty etcd data",
        command "quorate apply",
        [];
    MemberUnwanted = "member-unwanted", may_pass, "etcd has a member that the cluster file does not name",
        command "quorate apply",
        [&[NodeUnwanted]];
    NoQuorum = "no-quorum", may_pass, "etcd has no quorum",
        manual "check that the control-plane nodes reach each other on port 2380; run `quorate recover` only if most have lost their data",
        [OUTAGE];
    PodsNotStarted = "pods-not-started", may_pass, "a kubelet does not start static pods",
        manual "read `journalctl -u kubelet` on NODE",
        [OUTAGE];
    ComponentFails = "component-fails", may_pass, "etcd, an API server, a controller manager or a scheduler does not run",
        manual "correct the cause on NODE: the manifest is in /etc/kubernetes/manifests, the log in /var/log/pods",
        [&[ApiUnready, MemberUnhealthy, BackendDown, ServiceAddresses, NodeNotReady]];
    PeerStalled = "peer-stalled", may_pass, "two etcd members follow the leader, but do not hear each other",
        manual "wait two minutes if a partition has just ended; otherwise check that NODE reaches the other control-plane nodes on port 2380",
        [];
    MemberUnhealthy = "member-unhealthy", may_pass, "an etcd member does not follow the leader",
        manual "check that NODE reaches the other control-plane nodes on port 2380; if it does and stays unhealthy, run `quorate replace NODE`",
        [&[ApiUnready, BackendDown, ServiceAddresses, NodeNotReady]];
    ApiUnready = "api-unready", may_pass, "an API server is not ready",
        manual "read the API server's log in /var/log/pods on NODE",
        [&[BackendDown, ServiceAddresses]];
    CannotTakeOver = "cannot-take-over", may_pass, "a controller manager or scheduler runs, but the API does not let it read its Lease",
        manual "check the kubeconfig of that component in /etc/kubernetes on NODE, and its log in /var/log/pods",
        [&[ProblemKind::CheckFails]];
    BalancerStopped = "balancer-stopped", may_pass, "a load balancer is stopped or not installed",
        command "quorate apply",
        [&[EndpointSilent]];
    BalancerDiffers = "balancer-differs", may_pass, "a load balancer has other backends than the control-plane nodes",
        command "quorate apply",
        [];
    SharingDiffers = "sharing-differs", may_pass, "a node's part in the shared address is stopped or changed",
        command "quorate apply",
        [&[NoHolder]];
    KubeVipFails = "kube-vip-fails", may_pass, "kube-vip cannot move the endpoint to a node, or has left it on several",
        manual "read kube-vip's log in /var/log/pods on NODE",
        [&[EndpointSilent]];
    BackendDown = "backend-down", may_pass, "a load balancer sends an API server no connections",
        manual "check that the load balancer reaches NODE on port 6443",
        [];
    SeveralHolders = "several-holders", may_pass, "several nodes hold the shared address",
        command "quorate repair",
        [];
    NoHolder = "no-holder", may_pass, "no node holds the shared address",
        manual "read `journalctl -u quorate-keepalived` on a control-plane node",
        [&[EndpointSilent]];
    EndpointName = "endpoint-name", may_pass, "the endpoint's name resolves to no address or a wrong one",
        manual "correct the name in DNS or /etc/hosts",
        [&[EndpointSilent]];
    EndpointSilent = "endpoint-silent", may_pass, "no ready API server responds at the endpoint",
        command "quorate explain endpoint-silent",
        [];
    NodeUnregistered = "node-unregistered", may_pass, "a node of the cluster file has no Node object",
        command "quorate apply",
        [&[WorkloadUnready]];
    AddonMissing = "addon-missing", may_pass, "CoreDNS, kube-proxy or Flannel is not installed",
        command "quorate apply",
        [&[NetworkPodFails, NodeNotReady], NETWORK];
    ObjectMissing = "object-missing", may_pass, "a ConfigMap, Service, account or RBAC rule of kubeadm or an add-on is missing",
        command "quorate apply",
        [&[NetworkPodFails, ProblemKind::KubeletUnreachable], NETWORK];
    ForwardingOff = "forwarding-off", stays, "a node does not forward the packets of its pods",
        command "quorate apply",
        [NETWORK];
    NetworkPodFails = "network-pod-fails", may_pass, "a pod of kube-proxy or the pod network does not start or keeps exiting",
        manual "read the pod's log in /var/log/pods on NODE, and its events with `kubectl describe pod`",
        [NETWORK];
    NodeNotReady = "node-not-ready", may_pass, "a node is not Ready, or is short of disk, memory or processes",
        manual "read `kubectl describe node NODE`",
        [NETWORK, &[ProblemKind::KubeletUnreachable]];
    NodeUnwanted = "node-unwanted", may_pass, "the cluster has a node that the cluster file does not name",
        manual "add NODE to the cluster file, or run `quorate remove NODE`",
        [];
    NodeCordoned = "node-cordoned", stays, "Quorate has cordoned a node, and has not brought it back",
        command "quorate repair",
        [];
    OldServer = "old-server", may_pass, "a worker still uses the address from before the conversion",
        command "quorate convert",
        [];
    FlannelAddress = "flannel-address", may_pass, "Flannel uses another address than that of its node",
        command "quorate tune",
        [&[DnsFails, ProblemKind::PodNetworkFails, ProblemKind::CheckFails]];
    CalicoAddress = "calico-address", stays, "Calico uses the shared address for a node",
        manual "give calico-node the variable IP_AUTODETECTION_METHOD=kubernetes-internal-ip, or with its operator `nodeAddressAutodetectionV4: { kubernetes: NodeInternalIP }`",
        [&[DnsFails]];
    WebhookUnreachable = "webhook-unreachable", may_pass, "an admission webhook rejects writes because it cannot be called",
        command "quorate explain webhook-unreachable",
        [];
    ServiceAddresses = "service-addresses", may_pass, "the `kubernetes` Service has other addresses than the API servers",
        command "quorate repair",
        [];
    KubeletUnreachable = "kubelet-unreachable", may_pass, "an API server does not reach a kubelet, so `kubectl logs` and `exec` fail",
        manual "check port 10250 between the API server and that kubelet, and /etc/kubernetes/pki/apiserver-kubelet-client.crt",
        [&[ProblemKind::CheckFails]];
    NoSandbox = "no-sandbox", may_pass, "pods get no sandbox on a node",
        manual "read `journalctl -u containerd -u kubelet` on NODE",
        [&[WorkloadUnready, ProblemKind::CheckFails]];
    PodNetworkFails = "pod-network-fails", may_pass, "`check`: the pods of a node do not reach those of others, or are not reached",
        manual "compare `ip route show table all`, `ip link` and `nft list ruleset` on NODE with those of another node",
        [&[WorkloadUnready, DnsFails, ProblemKind::ApiUnavailable, ProblemKind::CheckFails]];
    WorkloadUnready = "workload-unready", may_pass, "pods in `kube-system` or `kube-flannel` are not ready",
        manual "look at its pods with `kubectl get pods -A -o wide`",
        [&[DnsFails, ProblemKind::ApiUnavailable]];
    ApiUnavailable = "api-unavailable", may_pass, "an aggregated API is not served, so namespaces cannot be deleted",
        manual "look at `kubectl get apiservices`, and repair or delete the one that fails",
        [&[ProblemKind::CheckFails]];
    DnsFails = "dns-fails", may_pass, "cluster DNS does not answer on a node",
        manual "run `quorate check`, which tests the pod network in both directions",
        [];
    CheckFails = "check-fails", may_pass, "`check`: something else that users do fails",
        command "quorate explain check-failed",
        [];
    DnsUnschedulable = "dns-unschedulable", stays, "cluster DNS needs a second node, as it did with several control-plane nodes",
        command "quorate apply",
        [];
    DnsOnOneNode = "dns-on-one-node", stays, "all pods of cluster DNS run on one node",
        command "quorate apply",
        [];
    CaExpires = "ca-expires", stays, "a CA expires within 30 days",
        command "quorate certs renew --ca",
        [];
    CertificateExpires = "certificate-expires", may_pass, "a certificate expires within 30 days",
        command "quorate certs renew",
        [];
    Backups = "backups", stays, "scheduled backups are missing or have failed",
        command "quorate backup schedule",
        [];
}
