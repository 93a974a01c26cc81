//! Every refusal, in one table: its name, whether an operator can accept it, whether waiting helps, its data and its message. Each has a page, `docs/runbooks/NAME.md`.
//!
//! An entry: `Type = "name"; Persistence { data } => message;`. With `, accepted` after the name, an operator can accept it by name, for its `node`.
//! A released name never changes in JSON. To rename a refusal for people, write `"name" as "new-name"`, and leave a link at its earlier page.
//! [`crate::refusal`] generates the refusals, and [`crate::refusal_table::code`] their names. The table continues in `refusal_table/maintenance.rs`.

#[macro_use]
mod maintenance;

macro_rules! refusal_table {
    ($generate:ident) => { maintenance_refusals! { $generate
    /// A fact that decides whether the change is safe is unknown.
    Missing = "missing"; Transient {
        /// What was not observed, and why.
        missing: Missing,
    } => "{missing}";

    /// The change would leave too few healthy voters.
    WouldLoseQuorum = "would-lose-quorum"; Transient {
        /// The change.
        change: String,
        /// Number of voters after it.
        voters: usize,
        /// Number of healthy voters after it.
        healthy: usize,
        /// Number of votes needed for a quorum.
        needed: usize,
    } => "`{change}` would leave {healthy} of {voters} voters healthy, but a quorum needs {needed}";

    /// etcd has a learner, which must be promoted or removed first.
    LearnerPresent = "learner-present"; Settles {
        /// The learner's ID.
        member: MemberId,
        /// The learner's peer URLs.
        peer_urls: BTreeSet<String>,
        /// The command that removes the learner if `quorate repair` cannot: the cluster does not have the endpoint of the cluster file yet.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        command: Option<String>,
    } =>
        "member {member} ({}) is still a learner: `{}` removes it from etcd",
        list(peer_urls), command.as_deref().unwrap_or(REPAIR);

    /// A member was added to etcd and never started.
    MemberUnstarted = "member-unstarted"; Settles {
        /// The member's ID.
        member: MemberId,
        /// The member's peer URLs.
        peer_urls: BTreeSet<String>,
        /// As in [`Refusal::LearnerPresent`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        command: Option<String>,
    } =>
        "member {member} ({}) was added and never started: `{}` removes it from etcd",
        list(peer_urls), command.as_deref().unwrap_or(REPAIR);

    /// etcd raises an alarm.
    AlarmRaised = "alarm-raised"; Lasts {
        /// `NOSPACE` or `CORRUPT`.
        alarm: String,
        /// The member that the alarm is for. 0: etcd does not report which.
        member: MemberId,
        /// The member was already removed from etcd.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_left: bool,
    } => "etcd raises {alarm} {}", whose_alarm(*member, *has_left);

    /// A host that is to bootstrap a cluster already has data of one.
    HostNotEmpty = "not-blank" as "host-not-empty"; Settles {
        /// The host.
        node: NodeName,
        /// The data on it.
        found: String,
    } => "{node} is to bootstrap the cluster, but has {found}";

    /// The bootstrap failed, was repeated once, and failed again.
    BootstrapFailed = "founding-failed" as "bootstrap-failed"; Settles {
        /// The initial control-plane nodes.
        nodes: BTreeSet<NodeName>,
        /// Those that have no data of the bootstrap.
        lost: BTreeSet<NodeName>,
    } =>
        "the bootstrap on {} failed twice: {} of {} nodes have no data of it ({})",
        list(nodes), lost.len(), nodes.len(), list(lost);

    /// The host belongs to another cluster.
    ForeignHost = "foreign-host"; Permanent {
        /// The host.
        node: NodeName,
        /// Cluster and node name in its ownership marker.
        mark: String,
        /// The expected ones.
        expected: String,
    } => "{node} belongs to {mark}, expected {expected}";

    /// The host has another certificate authority than the control-plane nodes.
    ForeignAuthority = "foreign-authority"; Lasts {
        /// The host.
        node: NodeName,
        /// The node that it was compared with.
        other: NodeName,
        /// The files that differ, if they are known.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        files: Vec<String>,
    } =>
        "{node} has another {} than {other}",
        if files.is_empty() { "certificate authority".to_owned() } else { files.join(" and ") };

    /// The host does not meet the requirements of a node.
    UnfitHost = "unfit-host", accepted; Settles {
        /// The host.
        node: NodeName,
        /// What is expected: `at least 2 processors`.
        expected: String,
        /// What was seen.
        seen: String,
    } => "{node}: expected {expected}, found {seen}";

    /// The host's clock differs from the clocks of the other hosts.
    ClockDiffers = "clock-differs", accepted; Settles {
        /// The host.
        node: NodeName,
        /// Difference from the median of all clocks, in milliseconds.
        by_ms: i64,
        /// Allowed difference, in milliseconds.
        allowed_ms: i64,
    } =>
        "the clock of {node} differs from the other hosts by {by_ms} ms, {allowed_ms} ms are allowed";

    /// The block device for etcd cannot be used.
    EtcdVolume = "etcd-volume", accepted; Settles {
        /// The host.
        node: NodeName,
        /// The device.
        device: String,
        /// What was seen. Expected: an empty device, or this host's own etcd disk.
        seen: String,
    } => "{device} on {node}: expected an empty disk or this host's own etcd disk, found {seen}";

    /// Another process already listens on a port that the cluster needs.
    PortInUse = "port-in-use"; Settles {
        /// The host.
        node: NodeName,
        /// TCP port.
        port: u16,
        /// The process that listens.
        process: String,
    } => "port {port} on {node} is in use by {process}";

    /// The endpoint's name does not resolve.
    EndpointUnresolved = "endpoint-unresolved"; Settles {
        /// The host on which it does not resolve.
        node: NodeName,
        /// The name.
        name: String,
    } => "`{name}` does not resolve on {node}";

    /// The endpoint's name resolves, but nothing responds there, although API servers are ready.
    EndpointSilent = "endpoint-silent"; Transient {
        /// The hosts that get no response.
        nodes: BTreeSet<NodeName>,
        /// The endpoint.
        endpoint: String,
        /// The addresses that the name resolves to on them.
        resolves: BTreeSet<IpAddr>,
        /// The API servers that the load balancer has to forward to.
        backends: BTreeMap<NodeName, SocketAddr>,
    } =>
        "{endpoint} ({}) does not respond to {}, although API servers are ready: configure the load balancer at that address to forward to {}",
        list(resolves), list(nodes), joined(backends.iter().map(|(node, address)| format!("{node} ({address})")));

    /// The endpoint is a name with an address record for every control-plane node, and one of the records must not exist now.
    EndpointRecords = "endpoint-records"; Transient {
        /// The name.
        name: String,
        /// The hosts that see the wrong records.
        nodes: BTreeSet<NodeName>,
        /// The addresses in the wrong records.
        records: BTreeSet<IpAddr>,
        /// Why the records must not exist, and what to do.
        why: String,
    } => "`{name}` resolves to {} on {}: {why}", list(records), list(nodes);

    /// On some hosts the endpoint's name resolves to a control-plane node instead of the load balancer.
    EndpointBypassed = "endpoint-bypassed"; Transient {
        /// The name.
        name: String,
        /// What the endpoint's name has to point to, according to the cluster file.
        declared: String,
        /// What the name points to, and why, by host.
        nodes: BTreeMap<NodeName, Bypass>,
    } =>
        "`{name}` has to point to {declared}. It points to a single control-plane node and fails with it:{}",
        lines(nodes.iter().map(|(node, bypass)| format!("on {node}: to {bypass}")));

    /// On some hosts the endpoint's name resolves to an address that the cluster file does not have.
    EndpointUndeclared = "endpoint-undeclared", accepted; Transient {
        /// The existing control-plane node.
        node: NodeName,
        /// The name.
        name: String,
        /// What the endpoint's name has to point to, according to the cluster file.
        declared: String,
        /// The other addresses with their sources, by host.
        nodes: BTreeMap<NodeName, String>,
    } =>
        "`{name}` has to point to {declared}. It points to another address; accept that only if the address forwards there:{}",
        lines(nodes.iter().map(|(node, to)| format!("on {node}: to {to}")));

    /// The load balancer does not forward a control-plane node's connections back to the same node.
    EndpointHairpin = "endpoint-hairpin"; Transient {
        /// The control-plane node.
        node: NodeName,
        /// The endpoint.
        endpoint: String,
        /// Nodes that get a response from the endpoint.
        answered: BTreeSet<NodeName>,
    } =>
        "{endpoint} does not respond to {node}, but to {}: the load balancer does not forward a node's connections to that node itself (no hairpin); disable its client IP preservation, or let it translate client addresses",
        list(answered);

    /// The host was an etcd member, and its etcd data is gone.
    DataLost = "data-lost"; Lasts {
        /// The host.
        node: NodeName,
        /// The ID that its member had.
        member: MemberId,
    } => "{node} was member {member} and its etcd data is gone: it must not start an empty etcd";

    /// The machine was stopped or frozen manually.
    MachineHeld = "machine-held"; Settles {
        /// The host.
        node: NodeName,
        /// Its state.
        state: String,
    } => "{node} is {state}: `quorate local thaw {node}` resumes it";

    /// The bundle has another Kubernetes version than the cluster file.
    BundleVersion = "bundle-version"; Permanent {
        /// The version in the bundle.
        bundle: String,
        /// The version in the cluster file.
        wanted: String,
    } => "the bundle contains Kubernetes {bundle}, the cluster file wants {wanted}";

    /// A setting of the running cluster differs from the cluster file, and no command can change it yet.
    Unchangeable = "unchangeable"; Lasts {
        /// The setting, such as `controlPlaneEndpoint`.
        what: String,
        /// Its value in the cluster.
        is: String,
        /// Its value in the cluster file.
        wanted: String,
    } =>
        "{what} of the running cluster is {}, the cluster file wants {wanted}{}",
        if is.is_empty() { "not set" } else { is.as_str() },
        if what == "kubernetesVersion" && Version::parse(wanted) > Version::parse(is) { ": only `quorate upgrade` changes it" } else { "" };

    /// None of the control-plane nodes in the cluster file is a member of the cluster, which has other members.
    WrongClusterFile = "unnamed" as "wrong-cluster-file"; Lasts {
        /// Names of the hosts or members that were found.
        names: BTreeSet<String>,
    } =>
        "no control-plane node in the cluster file belongs to the cluster, whose members are {}",
        list(names);

    /// The request has an old fencing token: another operator took over the lock.
    LockLost = "fenced" as "lock-lost"; Permanent {
        /// The token of this request.
        token: Fence,
        /// The highest token that this host has received.
        highest: Fence,
        /// The operator who has the highest token.
        holder: String,
    } => "{holder} took over the lock: its token is {highest}, this operation has {token}";

    /// Another operation is running.
    OperationInProgress = "operation-in-force" as "operation-in-progress"; Permanent {
        /// The operator who runs it.
        holder: String,
        /// Its command.
        goal: String,
        /// The hosts that report it.
        hosts: BTreeSet<NodeName>,
    } => "`{goal}` by {holder} is not finished on {}", list(hosts);

    /// The plan changed after it was approved.
    PlanChanged = "plan-departed" as "plan-changed"; Settles {
        /// The first difference from the approved plan.
        #[serde(rename = "departure")]
        plan_change: Box<PlanChange>,
    } => "the plan is not the one that was approved: {plan_change}";

    /// An API server stopped being ready during a run, and did not recover in time.
    ApiServerUnready = "api-server-unready"; Transient {
        /// Its node.
        node: NodeName,
        /// What the API server and its etcd member report.
        seen: String,
    } => "the API server on {node} is not ready: {seen}";

    /// The plan breaks a rule that holds for every plan. This is always a bug in Quorate, never a mistake of the operator.
    UnsoundPlan = "unsound-plan"; Settles {
        /// What is wrong with the plan, one sentence each.
        findings: Vec<String>,
    } =>
        "this plan is wrong because of a bug in Quorate, and nothing was changed: please report it with this message and the output of `quorate status -o json`: {}",
        findings.join("; ");

    /// The action changes etcd's membership or interrupts a voter, and the request has no matching change.
    Unpermitted = "unpermitted"; Settles {
        /// The action.
        action: String,
    } => "`{action}` can affect etcd's quorum, but the request has no permit for it: this is a bug in the program that sent it";

    /// It is not certain that the member is dead: the observations contradict each other, or have not lasted long enough.
    NotProvenDead = "not-proven-dead", accepted; Settles {
        /// The member's host.
        node: NodeName,
        /// The member's ID.
        member: MemberId,
        /// What each source reports.
        accounts: Box<Accounts>,
    } => "it is not certain that {node} (member {member}) is dead: {accounts}";

    /// The member may still run although its host does not respond, and without it too few healthy voters would be left to overrule it.
    MayStillRun = "may-still-run"; Settles {
        /// The member's ID.
        member: MemberId,
        /// What was observed of it.
        seen: String,
        /// Number of voters without it.
        voters: usize,
        /// Number of healthy voters without it.
        healthy: usize,
        /// Number of votes needed for a quorum.
        needed: usize,
    } =>
        "member {member} may still run ({seen}), and without it {healthy} of {voters} voters are healthy, {needed} needed";

    /// A remaining member is behind the others.
    RaftLags = "raft-lags", accepted; Settles {
        /// The member's host.
        node: NodeName,
        /// Number of log entries that the member has not applied yet.
        behind: u64,
        /// Allowed number.
        allowed: u64,
    } =>
        "etcd on {node}, which remains a member, is {behind} log entries behind, {allowed} are allowed";

    /// The database of a remaining member is close to its quota. At the quota etcd rejects all writes.
    NearQuota = "near-quota", accepted; Lasts {
        /// The member's host.
        node: NodeName,
        /// Size of the database in bytes.
        bytes: u64,
        /// The quota in bytes.
        quota: u64,
        /// Allowed part of the quota, in percent.
        percent_max: u64,
    } =>
        "the etcd database on {node}, which remains a member, uses {} of {} MiB, {percent_max} % are allowed",
        bytes >> 20, quota >> 20;

    /// The disk of a remaining member is nearly full, or that of the node that becomes the second voter.
    DiskFull = "disk-full", accepted; Settles {
        /// The member's host.
        node: NodeName,
        /// Free space in bytes.
        free: u64,
        /// Needed space in bytes.
        needed: u64,
    } =>
        "{node} has {} MiB of free disk space for etcd, {} MiB are needed",
        free >> 20, needed >> 20;

    /// The disk of a remaining member is too slow for etcd.
    DiskSlow = "disk-slow", accepted; Settles {
        /// The member's host.
        node: NodeName,
        /// 99 of 100 syncs took at most this long, in milliseconds. The value is the upper bound of a bucket in etcd's histogram.
        p99_ms: u64,
        /// Allowed time, in milliseconds.
        allowed_ms: u64,
    } =>
        "the disk of {node}, which remains a member, is too slow: more than 1 % of the syncs of etcd's log took longer than {allowed_ms} ms";

    /// A remaining member runs a version with a known bug that affects this change.
    KnownBadVersion = "known-bad-version", accepted; Permanent {
        /// The member's host.
        node: NodeName,
        /// `etcd` or `kubeadm`.
        component: String,
        /// Its version.
        version: String,
        /// The bug, and the first version without it.
        why: String,
    } => "{component} {version} on {node}: {why}";

    /// The cluster would end with an even number of voters. It would tolerate no more failures than with one voter less.
    EvenVoters = "even-voters"; Lasts {
        /// Number of voters that it would end with.
        voters: usize,
        /// How to get an odd number instead.
        instead: String,
    } =>
        "the cluster would end with {voters} voters, which tolerate no more failures than {}: {instead}",
        voters.saturating_sub(1);

    /// The change would leave two voters, and the host that has to join or leave next is not ready.
    NoSuccessor = "no-successor"; Settles {
        /// The change.
        change: String,
        /// What is missing, as a sentence.
        lacks: String,
    } =>
        "{change} leaves two voters, which tolerate no failure, and the next step is not ready: {lacks}";

    /// The cluster file still names the node that is to be removed.
    StillWanted = "still-wanted"; Lasts {
        /// The node.
        node: NodeName,
        /// The edit that removes the node from the file.
        edit: String,
    } => "the cluster file still names {node}: {edit}";

    /// The cluster file does not name the node that is to join.
    NotWanted = "not-wanted"; Lasts {
        /// The node.
        node: NodeName,
        /// The edit that adds the node to the file.
        edit: String,
    } => "the cluster file does not let {node} join: {edit}";

    /// A joining node would run with other settings than the control-plane nodes.
    JoiningNodeDiffers = "joiner-differs" as "joining-node-differs", accepted; Permanent {
        /// The host.
        node: NodeName,
        /// All differences.
        differences: BTreeSet<ManifestDifference>,
    } => "{node} would run with other settings than the control-plane nodes:{}", lines(differences);

    /// The host is to be reset, but is still an etcd member.
    StillMember = "still-member"; Settles {
        /// The host.
        node: NodeName,
        /// The ID of its member.
        member: MemberId,
    } => "{node} is to be reset, but is still etcd member {member}";

    /// After the removal of its member, the host could not be reset.
    ResetBlocked = "reset-blocked"; Settles {
        /// The host.
        node: NodeName,
        /// Mounts that cannot be unmounted, with the programs that use them.
        mounts: BTreeMap<String, BTreeSet<String>>,
    } =>
        "{node} could not be reset after the removal of its etcd member, because these mounts cannot be unmounted:{}",
        lines(mounts.iter().map(|(place, users)| format!("{place}, in use by {}", list(users))));

    /// A conversion does not support something in the cluster, or would break it.
    NotConvertible = "not-convertible"; Settles {
        /// The field, file or object.
        what: String,
        /// Its value or state.
        seen: String,
        /// What to do about it.
        way: String,
        /// The cluster can be converted after this is fixed.
        #[serde(rename = "mendable")]
        fixable: bool,
    } => "{what}: {seen}; {way}";

    /// Clients still use the old address of the control-plane node, although they could use the endpoint.
    OldAddressInUse = "old-address-in-use", accepted; Settles {
        /// The host that observed them.
        node: NodeName,
        /// The clients.
        #[serde(rename = "callers")]
        connected_clients: BTreeSet<ConnectedClient>,
        /// The endpoint's name, if it resolves to the old address. Then it is unknown which of the two a client uses.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
    } => "seen on {node}: {}", clients(connected_clients, name.as_deref());

    /// Objects in the cluster still contain the old address, which stops responding as soon as the first control-plane node is lost.
    OldAddressStored = "old-address-stored", accepted; Settles {
        /// The first control-plane node.
        node: NodeName,
        /// The places that contain the address. No other content of the objects is included.
        stored: BTreeSet<Stored>,
    } => "objects in the cluster still contain the old address:{}", lines(stored);

    /// The cluster has something that Quorate was not tested with, so it is unknown whether it will keep working.
    Unproven = "unproven", accepted; Lasts {
        /// The existing control-plane node.
        node: NodeName,
        /// What was not tested.
        unknowns: BTreeSet<String>,
    } => "this was not tested, so it may stop working:{}", lines(unknowns);

    /// A joining node needs images that it cannot pull, and that cannot be copied from another node.
    ImageUnavailable = "image-unavailable", accepted; Lasts {
        /// The joining node.
        node: NodeName,
        /// The images, each with the reason why the pull would fail.
        images: BTreeMap<String, String>,
        /// A node from which they would be copied if it had them. `None`: these images are only pulled.
        source: Option<NodeName>,
    } => "{}", unavailable(node, images, source.as_ref());

    /// A worker does not respond, so it cannot be switched to the endpoint now.
    WorkerUnreachable = "worker-away" as "worker-unreachable", accepted; Settles {
        /// The worker.
        node: NodeName,
        /// What was observed of it.
        seen: String,
    } =>
        "{node} cannot be switched to the endpoint: {seen}; if you accept this, it is skipped, and a later `quorate convert` switches it";

    /// More than one control-plane node votes, so the conversion cannot be rolled back. `remove` can remove nodes one by one.
    CannotRollBack = "past-return" as "cannot-roll-back"; Lasts {
        /// Number of voters.
        voters: usize,
    } =>
        "{voters} control-plane nodes vote: a conversion can only be rolled back while a single one does";

    /// A target of the cloud load balancer does not become healthy.
    TargetUnhealthy = "target-unhealthy"; Settles {
        /// The control-plane node.
        node: NodeName,
        /// The ID of its instance.
        instance: String,
        /// The last state that was observed.
        seen: String,
        /// How long Quorate has waited, in seconds.
        waited_s: u64,
    } =>
        "the load balancer does not report {node} ({instance}) as healthy: {seen} after {waited_s} s{}",
        target_cause(seen);

    /// Without this target the cloud load balancer would have no healthy target.
    LastTarget = "last-target"; Settles {
        /// The control-plane node.
        node: NodeName,
        /// The other targets, with their states.
        others: BTreeSet<String>,
    } =>
        "without {node} the load balancer has no healthy target: {} others ({})",
        others.len(), list(others);
    } };
}

pub mod code;
