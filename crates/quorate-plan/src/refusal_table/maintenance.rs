//! The rest of the table: refusals of renewals, restores, reboots and upgrades.

macro_rules! maintenance_refusals {
    ($generate:ident $($earlier:tt)*) => { $generate! {
    $($earlier)*

    /// A host has to issue a certificate, but does not have the key of its CA.
    ExternalCa = "external-ca"; Permanent {
        /// The host.
        node: NodeName,
        /// The missing keys, below `/etc/kubernetes`.
        keys: BTreeSet<String>,
    } => "{node} cannot issue certificates without {}: `quorate certs csr --out DIR` writes requests for your CA", list(keys);

    /// A certificate from an external CA is missing, or cannot replace the current one.
    CertificateRejected = "certificate-rejected"; Settles {
        /// The host.
        node: NodeName,
        /// The file to renew, below `/etc/kubernetes`.
        file: String,
        /// What is wrong.
        problem: String,
    } => "cannot renew {file} on {node}: {problem}";

    /// The backup is of another cluster, or of another version.
    BackupMismatch = "backup-mismatch"; Permanent {
        /// What differs.
        what: String,
        /// Its value in the backup.
        backup: String,
        /// Its value in the cluster file or on a host.
        cluster: String,
    } => "the backup does not fit this cluster ({what}): it has {backup}, the cluster has {cluster}";

    /// An API server could not read all objects after a restore.
    EncryptionDiffers = "encryption-differs"; Permanent {
        /// Its host.
        node: NodeName,
        /// Another host, or the backup.
        writer: String,
        /// The objects and their key.
        what: String,
    } => "the API server of {node} could not read what {writer} stores: {what}";

    /// Quorate may not change the encryption configuration of a node.
    EncryptionNotManaged = "encryption-not-managed"; Lasts {
        /// The node.
        node: NodeName,
        /// Why not, and what to do.
        why: String,
    } => "Quorate does not change the encryption keys of {node}: {why}";

    /// The key of a CA is not on a host that has to sign with it, or another CA has signed that CA.
    CannotSign = "cannot-sign"; Permanent {
        /// The host.
        node: NodeName,
        /// What has to be signed.
        what: String,
        /// Why it cannot.
        why: String,
    } => "{node} cannot sign {what}: {why}";

    /// With an argument in the cluster file, the API servers could not reach a kubelet.
    BreaksLogs = "breaks-logs", accepted; Settles {
        /// The first control-plane node.
        node: NodeName,
        /// The argument.
        argument: String,
        /// Why, and what to do.
        why: String,
    } => "with `{argument}`, `kubectl logs` and `exec` would fail through {node}: {why}";

    /// A control-plane node from before the restore may still run.
    NotProvenOff = "not-proven-off", accepted; Settles {
        /// The node.
        node: NodeName,
    } => "{node} was a control-plane node and may still serve the old data: switch its machine off";

    /// A restore was interrupted after it had stopped the control plane.
    RestoreUnfinished = "restore-unfinished"; Permanent {
        /// The stopped nodes.
        nodes: BTreeSet<NodeName>,
    } => "an unfinished restore has stopped {}: run `quorate restore` or `quorate recover` again", list(nodes);

    /// A host lost the restored data before the restore was finished.
    RestoreDataLost = "restore-data-lost"; Permanent {
        /// The host.
        node: NodeName,
    } => "{node} has lost the restored data: `quorate restore BACKUP --again` starts over on all nodes";

    /// A worker that is to be removed cannot be reset.
    WorkerMayRun = "worker-may-run", accepted; Settles {
        /// The worker.
        node: NodeName,
    } => "{node} cannot be reached from this machine, and its pods may still run: switch it off";

    /// A node that is to restart lacks something that it needs for that.
    WouldNotStart = "would-not-start", accepted; Settles {
        /// The node.
        node: NodeName,
        /// What it lacks.
        faults: BTreeSet<String>,
    } => "{node} would not start again: {}; `quorate status` names the remedy", list(faults);

    /// Someone has changed files of a host, and that has broken something, or the plan has to change them too.
    FileEdited = "file-edited", accepted; Lasts {
        /// The host.
        node: NodeName,
        /// Why they cannot stay.
        why: String,
        /// The files, with the settings that differ.
        files: String,
    } => "{node}: {why}, and these files were edited: {files}";

    /// Something that worked on a node before an operation does not work now.
    CheckFailed = "check-failed", accepted; Settles {
        /// The node.
        node: NodeName,
        /// What fails, and why.
        failure: String,
    } => "{node} no longer passes what it passed before: {failure}";

    /// The owner has revoked admin.conf, and a part of the cluster needs it.
    AdminRevoked = "admin-revoked", accepted; Settles {
        /// A control-plane node.
        node: NodeName,
    } => "admin.conf is revoked, but kube-vip on {node} needs it: its rights can only return for all of its copies";

    /// An admission webhook may reject the pods that replace those of a drained node.
    WebhookUnreachable = "webhook-unreachable", accepted; Settles {
        /// The node that is to be drained.
        node: NodeName,
        /// The webhook's name.
        webhook: String,
        /// Why it cannot be called.
        why: String,
    } => "the pods of {node} may not start elsewhere, because the admission webhook {webhook} cannot be called: {why}";

    /// A node cannot be upgraded as it is.
    UpgradeBlocked = "upgrade-blocked"; Transient {
        /// The node.
        node: NodeName,
        /// Why not.
        reason: String,
    } => "{node} cannot be upgraded: {reason}";

    /// Something may stop working after an upgrade.
    UpgradeRisk = "upgrade-risk", accepted; Settles {
        /// The node that found it.
        node: NodeName,
        /// What may stop working.
        risk: String,
    } => "the upgrade of {node} is at risk: {risk}";

    /// Nodes run two versions, because an upgrade was paused or interrupted.
    UpgradeUnfinished = "upgrade-unfinished"; Settles {
        /// Its target.
        version: String,
    } => "the upgrade to {version} is unfinished: run `quorate upgrade` with that version in the cluster file";

    /// The pod network is not known to support a version of Kubernetes.
    PodNetworkUntested = "pod-network-untested", accepted; Lasts {
        /// The first control-plane node.
        node: NodeName,
        /// The images of the pod network.
        network: String,
        /// That version.
        version: String,
    } => "the pod network on {node} ({network}) is not known to support Kubernetes {version}: upgrade it first";

    /// The hosts are empty, and the cluster file has a setting that is only for existing clusters.
    NotCreatable = "not-creatable"; Lasts {
        /// What a new cluster needs.
        reason: String,
    } => "the hosts have no cluster, and a new one needs {reason}";

    /// The cluster has a later version of Kubernetes than this program knows, and the operation depends on the version.
    UnknownVersion = "unknown-version"; Permanent {
        /// The command.
        command: String,
        /// That version.
        version: String,
        /// The last known minor version.
        known: String,
    } => "`{command}` depends on the version of Kubernetes, and {version} is newer than {known}, the last one that this Quorate knows: update Quorate";

    /// A step needs containerd, and the node has another container runtime.
    OtherRuntime = "other-runtime"; Lasts {
        /// The node.
        node: NodeName,
        /// The socket of its runtime.
        socket: String,
    } => "this command needs containerd, but the kubelet of {node} uses {socket}";
    } };
}
