//! The codes of all mistakes: one table with a name, a title and a page for each. A name is never used again for another mistake.

use std::fmt;

use serde::{Serialize, Serializer};

use super::Severity;

macro_rules! codes {
    ($($variant:ident = $name:literal, $title:literal, $page:literal;)*) => {
        /// A kind of mistake.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code {
            $(#[doc = $title] $variant,)*
        }

        impl Code {
            /// All codes, in order.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Its name: `Q0102`.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// The mistake in a few words.
            pub fn title(self) -> &'static str {
                match self { $(Self::$variant => $title,)* }
            }

            /// The complete page: why this is a mistake, and how to fix it. Paragraphs of Markdown.
            pub fn explanation(self) -> &'static str {
                match self { $(Self::$variant => $page,)* }
            }
        }
    };
}

impl Code {
    /// The code with that name, in capitals or small letters: `q0102`.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|code| code.name().eq_ignore_ascii_case(name))
    }

    /// Codes from Q0500 on are warnings.
    pub fn severity(self) -> Severity {
        if self >= Self::LoadBalancerName {
            Severity::Warning
        } else {
            Severity::Error
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(self.name())
    }
}

/// The page about a code, by the name of the code. `None`: there is no such code.
pub fn explain(code: &str) -> Option<&'static str> {
    Code::parse(code).map(Code::explanation)
}

codes! {
    // 01: the text and its shape.
    Syntax = "Q0101", "not YAML", "\
The cluster file is not well-formed YAML, so Quorate cannot read it. The message points to where the parser stopped. The cause is often one line
above: a missing space after a colon, an unclosed quote or bracket, or inconsistent indentation.

After you fix this mistake, Quorate checks the rest of the file, and reports all other mistakes together.";
    UnknownKey = "Q0102", "unknown key", "\
The cluster file has a key that is not valid in this place. Unknown keys are refused rather than ignored: a misspelt `hostsFile` that is
silently dropped would only be noticed when the setting is needed.

The message lists the valid keys and suggests the closest one. `quorate schema` prints a JSON Schema for editors, which then
complete and check keys while you type.";
    WrongType = "Q0103", "wrong type", "\
The value has the wrong type for this key, such as a list instead of a string, or a string instead of a number. Lists
are written in brackets or as lines beginning with `-`; groups of keys in braces or as indented
lines.";
    MissingKey = "Q0104", "missing key", "\
A required key is missing. The message points to the group that needs it. `quorate init` writes a file with every required key
and a comment for each.";
    DuplicateKey = "Q0105", "duplicate key", "\
A key appears twice in one group. YAML parsers disagree about which value wins, so Quorate refuses the file.";
    Tab = "Q0106", "tab in the indentation", "\
YAML is indented with spaces only; a tab has no defined width and is refused by the language itself. Replace it by spaces, two for each
level, and let the editor expand tabs in YAML files.";
    UnknownValue = "Q0107", "unknown value", "\
The key does not allow this value. The message lists the allowed values and suggests the closest one. Values planned for a later version are refused
until they are implemented.";
    NotPlainYaml = "Q0108", "anchors, aliases, tags, merge keys or several documents", "\
The cluster file is one plain YAML document: no `&anchor`, `*alias`, `!tag`, `<<` and no second document after `---`. An alias uses one line in
several places, so an error message could not point to the mistake. Write the value out where it is needed.";
    WrongApiVersion = "Q0109", "unknown apiVersion", "\
`apiVersion` identifies the file's format. This version of Quorate reads `quorate/v1`. A file with another value was made for
another version of Quorate, or is not a cluster file: Kubernetes manifests have an `apiVersion` too.";
    NotACluster = "Q0110", "not a cluster file", "\
The file is empty, or its top level is not a YAML mapping. `quorate init cluster.yaml` writes one to start from.";
    Empty = "Q0111", "empty value", "\
The key's value is empty: nothing after the colon, `null`, `~` or an empty string. Leave the key out to get its default, or
write a value.";
    TooLarge = "Q0112", "file too large", "\
A cluster file is a few kilobytes. To limit memory use, Quorate refuses a file that is larger than 1 MiB or nested more than 32 levels deep,
or that has more than 1000 mirrors or arguments for one component.";

    // 02: hosts.
    BadName = "Q0201", "invalid name", "\
A host's name is its Kubernetes node name: 1 to 253 of the characters a-z, 0-9, `-` and `.`, at most 63 of them between two dots, with a letter
or digit at both ends and on both sides of a dot. A full host name such as `ip-10-0-1-11.eu-central-1.compute.internal` is valid. Like Kubernetes,
Quorate converts host names to lower case: `K8S-Master01` is `k8s-master01`. A local host also uses the name as its machine name, which is limited to
64 characters.

A cluster's name is one label: 1 to 40 of a-z, 0-9 and `-`, beginning and ending with a letter or digit.";
    DuplicateName = "Q0202", "duplicate host name", "\
Two hosts have the same name. A host's name is its node name and its etcd member name, so each must be unique across control-plane
nodes, workers and load balancers. With `count`, the names cp-1, cp-2, …, w-1, … and lb-1, … are taken.";
    DuplicateAddress = "Q0203", "duplicate host address", "\
Two hosts have the same address. One of them is probably a copied line. A load balancer that shares a host with a control-plane node is refused
for another reason, see Q0406.";
    VoterCount = "Q0204", "number of control-plane nodes", "\
Every control-plane node runs an etcd voter, and etcd needs a majority of its voters. An even number adds a node that can fail, but no fault
tolerance. Four voters need three for a majority, so they survive one failure, as three voters do. Two voters survive none, and unlike a single voter
they can be partitioned. More than seven slow down every write and are not needed in practice.

Use 3 (survives the loss of one) or 5 (survives two). 1 is accepted and survives nothing; 7 survives three.";
    CountNeedsLocal = "Q0205", "`count` with existing hosts", "\
`count` lets Quorate create the hosts, name them and choose their addresses. That works with `provider: { kind: local }`. With
`provider: { kind: ssh }` the hosts exist already, and Quorate needs to know which ones: list them below `hosts`, each with name and
address.";
    MissingAddress = "Q0206", "host without an address", "\
Quorate needs the address of an existing host to connect to it. etcd peers, the load balancer and kubelets use the same address, usually a private
one. It is optional only with `provider: { kind: local }`, where Quorate assigns it by a fixed rule.";
    NotAnAddress = "Q0207", "not an IP address", "\
An IPv4 address is expected here, such as 10.0.1.11: a name would have to be resolved on every host before there is a cluster, and etcd's
certificates carry addresses.";
    Ipv6 = "Q0208", "IPv6", "\
Hosts, etcd and the endpoint use IPv4. Pods and services can have IPv6 addresses too: write an IPv6 network after the IPv4 one in `network.pods` and
`network.services`, and that of the hosts into `network.openPortsFor` if the file has that key. IPv6 alone, or as the first family, is not supported.";
    CountOrHosts = "Q0209", "`count` and `hosts`", "\
A group of hosts needs exactly one of `count` (Quorate creates the hosts) and `hosts` (you list them). The two could contradict each other.";
    CountRange = "Q0210", "count out of range", "\
With `count`, addresses are assigned by a fixed rule inside the subnet: control-plane nodes from .11, workers from .101, load balancers from
.201. There is room for 7 control-plane nodes, 99 workers and 9 load balancers.

You can list up to 5000 existing workers, which is Kubernetes' node limit.";
    BadPort = "Q0211", "not a TCP port", "\
A TCP port is a number from 1 to 65535. Port 0 means any free port, which clients could not know.";
    NoMeaning = "Q0212", "key that has no meaning here", "\
The key has no effect with the file's other settings. `subnet` applies only to local hosts, which Quorate creates in a separate network. `user`,
`port`, `identity` and `sudo` apply only to existing hosts, reached over SSH: on local hosts, Quorate logs in as root with a key that it generates. A
load balancer's `on`, `count` and `hosts` apply only to the one that Quorate installs.

Quorate refuses a key without effect instead of ignoring it, because its author expects an effect.";
    UnusableAddress = "Q0213", "address that no host can have", "\
The address is reserved: unspecified (0.0.0.0), loopback (127.x), link-local (169.254.x), multicast or broadcast, the first or last address
of the subnet, or the first usable one, which is this machine's own address on the bridge.";
    BadDevice = "Q0215", "not a block device's name", "\
`etcdDevice` names a block device of its host by a path below /dev, of letters, digits and `/._-:+@`. Names such as /dev/sdb and /dev/nvme1n1 may
refer to a different disk after the next boot; those below /dev/disk/by-id stay the same, and `ls -l /dev/disk/by-id` on the host shows them.";
    OtherCluster = "Q0214", "Terraform's cluster has another name", "\
The output `quorate_cluster` of the configuration in `provider.directory` describes a cluster with a different name. Ownership markers on the
hosts and this machine's own state contain the name, and with the wrong file Quorate would change another cluster's machines. Set
`provider.directory` to the right configuration, or use the same name in both.";

    // 03: networks.
    NotANetwork = "Q0301", "not a network", "\
A network is written in CIDR notation, as an address and a prefix length: 10.244.0.0/16.";
    HostBits = "Q0302", "address with host bits", "\
The host bits of a network address must be zero. 10.244.3.0/16 is an address inside 10.244.0.0/16; tools disagree about what it
means as a network, and kubeadm refuses it in some places only.";
    Overlap = "Q0303", "networks overlap", "\
Pods, services and hosts need networks that have no address in common. A packet to an address that is in two of them goes to the wrong one, on
some hosts, some of the time: pods that cannot reach a control-plane node, services that answer from elsewhere.

It is hard to change later: choose networks that are also unused wherever the cluster's users and peers are.";
    NetworkSize = "Q0304", "network too large or too small", "\
The service network must be a /12 to /28: kube-apiserver refuses more than 2^20 addresses, and the cluster's DNS uses the tenth address. The pod
network must be a /8 to /24, with room for one /24 per control-plane node and worker.";
    SubnetSize = "Q0305", "subnet of local hosts that is not a /24", "\
The local hosts' network must be a /24, because addresses are assigned by a fixed rule: the bridge has .1, control-plane nodes start at .11, workers
at .101 and load balancers at .201.";
    OutsideSubnet = "Q0306", "address outside the subnet", "\
Local hosts live in the network that `provider.subnet` names. An address outside of it could not be reached.
Likewise, `network.openPortsFor` has to include every host.";

    // 04: endpoint, balancer, version.
    BadEndpoint = "Q0401", "endpoint that is neither a DNS name nor an address", "\
`endpoint.host` is the name by which all clients reach the API for the lifetime of the cluster. It is a DNS name (letters, digits and `-`,
parts separated by dots, no scheme, no port, no path) or an IPv4 address. Set the port in `endpoint.port`.";
    EndpointIsControlPlaneNode = "Q0402", "endpoint that is one control-plane node", "\
The endpoint is the address of one control-plane node. Every kubelet, every kubeconfig and every certificate would contain it, so the API would fail
with that one host, however many control-plane nodes there are. kube-apiserver cannot listen on the load balancer's address either: the endpoint is
the load balancer's, and goes into `controlPlaneEndpoint` and into the certificates.

Use a DNS name that you own, or the address of a load balancer.";
    EndpointElsewhere = "Q0403", "endpoint that is none of the load balancers", "\
`endpoint.host` is an address, the load balancer is Quorate's, and none of the load balancer hosts has that address: nothing would answer there.
Use the address of a load balancer, or better a DNS name, which can be pointed elsewhere later. If something else forwards that address, set
`balancer: { kind: external }`.";
    UnsupportedVersion = "Q0404", "Kubernetes version that is not supported", "\
New clusters need Kubernetes 1.34 to 1.38. An existing cluster of another tool may run 1.29 or later: its file has `network: { cni: none }`, as
`quorate adopt` writes it. kubeadm's configuration, etcd's version and the flags of the components change between versions, and only these are tested.";
    InexactVersion = "Q0405", "version that is not exact", "\
Write the full version, such as 1.35.4: `1.35` would mean another version next month, and two runs of one file would not give
the same cluster.";
    BalancerOnControlPlane = "Q0406", "load balancer on a control-plane node", "\
A load balancer host is also a control-plane node or worker. kube-apiserver holds port 6443 on every address of its host, so a load balancer
there cannot use it, and the loss of that host would stop both. Give the load balancer its own host; or run one on every control-plane node, behind
a shared address, with `balancer: { on: controlPlane }`; or use an existing load balancer with `balancer: { kind: external }`.";
    PortTaken = "Q0407", "endpoint port that the load balancer host needs itself", "\
The load balancer listens on `endpoint.port`, and that port is already used on the load balancer's host: 22 (or the port given for SSH) is how
Quorate reaches it. Use 6443, or 443.";
    NothingToWrite = "Q0408", "managed hosts file without an address", "\
With `hostsFile: managed` Quorate writes the endpoint's name and the address behind it into /etc/hosts of every host. Behind an external load
balancer it does not know the address. Let DNS resolve the name, or give the address as `endpoint.host`.";
    BadRepository = "Q0409", "not the address of a package repository", "\
With `source: official`, `components.repository` is the URL above `core:/stable:/`. With `source: packages` it is that of one flat Debian repository,
and ends in `/core:/stable:/v1.35/deb/`. These URLs, and those of mirrors and the proxy, start with https:// or http:// and consist of letters, digits
and `-._~:/+%`. Signatures are verified with either scheme. User and password do not belong in the cluster file, because they would reach plans and
journals: apt reads them from /etc/apt/auth.conf.d on the hosts. Registries and `imageRepository` are names without a scheme.";
    PackageVersion = "Q0410", "packages of another version", "\
`components.version` is the version of the packages kubelet, kubeadm and kubectl, including the package revision: 1.35.4-1.1. It must be exact and
match `kubernetes` (default: 1.35.4). The cluster's images and settings are for that version, so a different kubelet would be an unplanned change. apt
holds the packages at this version.";
    RecordsNeedAName = "Q0411", "endpoint that does not work with DNS records alone", "\
With `balancer: { kind: dns }` there is no load balancer between clients and control-plane nodes: the endpoint is a DNS name with an address record for
every control-plane node, and clients connect to the port on which kube-apiserver listens, 6443. An address has no records, and another port would
need a program that listens there and forwards connections. Use a name without a port, or a load balancer.";
    SharedAddress = "Q0412", "shared address that belongs to a host", "\
With `balancer: { on: controlPlane }` the control-plane nodes share `balancer.address`: keepalived assigns it to one of them, and moves it if that
node fails. A host's own address cannot be shared, because two hosts would respond to it. Choose an unused address in the control-plane nodes'
network, outside any DHCP range.";
    NothingToShare = "Q0413", "shared address in a cloud network", "\
With `balancer: { on: controlPlane }` an address moves from one control-plane node to another, and the new holder announces it. Cloud networks ignore
such announcements, because they assign addresses to machines themselves. Hosts that Terraform created use a Network Load Balancer instead, which is
the default there, or an existing load balancer with `balancer: { kind: external }`.";
    BadTimer = "Q0414", "timer out of range", "\
`etcd.timers.heartbeatMs` is 10 to 1000. `electionMs` is 200 to 10000, and etcd does not start unless it is at least five heartbeats.
`controlPlane.leaderLeaseSeconds` is 5 to 300. With shorter timers, an ordinary pause of a process would count as its failure.
The objectives in `drill` are 100ms to 4m, and `drill.healthy` up to 30m.";
    BadBackupSchedule = "Q0415", "invalid backup schedule", "\
`backups.everyHours` divides a day, and `keep` is 1 to 200. `recipients` are public keys, as `age-keygen -y` prints them. `s3` has the form
`s3://BUCKET/PREFIX?region=REGION&endpoint=URL`, in which only the bucket is required. It never contains credentials.";
    BadMonitoring = "Q0416", "invalid monitoring", "\
The URLs of a heartbeat and a webhook are secrets. Put each into a file of its own, which stays out of version control, and name that file.

`metricsFrom` forwards ports of each node's address to components that listen on the loopback address. A component that listens on all addresses needs
the same port. So use either `metricsFrom`, or the arguments `bind-address` and `listen-metrics-urls`.";
    BadArgument = "Q0420", "argument that a component cannot get", "\
`extraArgs` has names without dashes, each with a value. Quorate refuses arguments that it sets for each node, those that would break etcd's quorum,
the endpoint, health checks or certificates, and values with a password. The message has the reason, and the key to use instead if there is one.

The same goes for the fields of the kubelet's `config`, and for `extraVolumes` at a path that kubeadm or Quorate mounts.";
    BadLabel = "Q0421", "label or taint that a node cannot get", "\
Labels and taints follow Kubernetes' syntax: `labels: { example.org/disk: ssd }`, `taints: [\"dedicated=gpu:NoSchedule\"]`. The effect of a taint is
`NoSchedule`, `PreferNoSchedule` or `NoExecute`. Keys that the kubelet, a controller or Quorate sets are refused.";

    // 05: warnings.
    LoadBalancerName = "Q0501", "endpoint that is a cloud load balancer's own name", "\
The endpoint is the name that the cloud gave to a load balancer. It is part of every certificate and kubeconfig, and it goes away with that load
balancer: replacing it, or moving to another kind, then means changing every node and every user's kubeconfig. Use a name in a zone you own, and
make it an alias (CNAME) of the load balancer's.

An ALB does not work as the endpoint: it terminates TLS, and the API server authenticates clients by their certificates. It must be a Network Load Balancer
with a TCP listener.";
    OneBalancer = "Q0502", "fewer than two load balancers", "\
If the only load balancer fails, the endpoint is unavailable: running pods continue, but no client reaches the API until it is back. That includes
the kubelets of workers, which become NotReady. `status` shows `survives the loss of the load balancer: no`.

For a new cluster, let the control-plane nodes share an address: `balancer: { on: controlPlane, address: … }`. A second load balancer host only helps
if the name has a DNS record for each host, or if you provide an address that moves between the two. `hostsFile: managed` names only the first host.";
    HostsFileUnused = "Q0503", "managed hosts file for an address", "\
`hostsFile: managed` writes the endpoint's name into /etc/hosts. The endpoint here is an address, which needs no name, so nothing is written.";
    OneControlPlaneNode = "Q0504", "a single control-plane node", "\
With one control-plane node the cluster has no fault tolerance, and its etcd data is on one disk. More can be added at any time: the endpoint
is a name from the beginning, so nothing else has to change.";
    OneZone = "Q0505", "all control-plane nodes in one zone", "\
Every control-plane node has the same `zone`. If that zone fails, the cluster fails, however many nodes it has. Spread them over three zones.";
    TwoZones = "Q0506", "a majority of the control-plane nodes in one zone", "\
A majority of the control-plane nodes is in one zone. If that zone fails, etcd loses its quorum. The cluster only survives the loss of a different
zone. Three zones are needed to survive the loss of any one.";
    DnsOnly = "Q0507", "no load balancer, only DNS records", "\
The endpoint's name has an address record for every control-plane node, and there is no load balancer. This has drawbacks when a control-plane
node is lost:

- DNS servers keep returning its record. Clients that try one address after the other (kubelet, kube-proxy, kubectl and other Go programs) reach
  another control-plane node. Each connection that tries the dead node first waits seconds for a timeout. Other clients get an error.
- Connected clients keep the address that they resolved once, and notice the loss only when their connection times out.
- You have to remove the record yourself, and clients use it until its TTL expires, some even longer. Use a short TTL: 30 to 60 seconds.

`plan`, `apply` and `status` show which records to add and which to remove. A load balancer does all this automatically: Quorate's on two hosts,
or an existing one.";
    UnknownVersion = "Q0508", "Kubernetes version that is newer than this Quorate", "\
This Quorate does not know the images, flags and configuration of that version. `status`, `backup` and `certs renew` work. Commands that create,
join, configure or upgrade nodes are refused: `quorate explain unknown-version` lists them. Update Quorate, or correct the version if it is mistyped.";
}
