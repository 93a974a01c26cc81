//! The fields of the KubeletConfiguration, from `config/v1beta1/types.go` of the module `k8s.io/kubelet`. The kubelet itself ignores a misspelt one.

/// The type of a value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Type {
    Bool,
    Integer,
    Number,
    Text,
    Duration,
    /// A quantity such as `500Mi`, or a percentage.
    Quantity,
    List(&'static Self),
    /// Any keys.
    Map(&'static Self),
    /// These keys, separated by spaces.
    Keyed(&'static str, &'static Self),
    /// Keys, separated by spaces, with the type of each group of them.
    Struct(&'static [(&'static str, Self)]),
}

use Type::{Bool, Duration, Integer, Keyed, List, Map, Number, Quantity, Struct, Text};

const SIGNALS: &str = "memory.available allocatableMemory.available nodefs.available nodefs.inodesFree imagefs.available imagefs.inodesFree \
                       containerfs.available containerfs.inodesFree pid.available";

const STREAMS: Type = Struct(&[("splitStream", Bool), ("infoBufferSize", Quantity)]);

/// The fields that a cluster file may set.
#[rustfmt::skip]
pub(super) const FIELDS: &[(&str, Type)] = &[
    ("cgroupsPerQOS cpuCFSQuota enableContentionProfiling enableControllerAttachDetach enableDebugFlagsHandler enableProfilingHandler \
      enableSystemLogHandler enableSystemLogQuery failSwapOn kernelMemcgNotification localStorageCapacityIsolation makeIPTablesUtilChains \
      mergeDefaultEvictionSettings protectKernelDefaults seccompDefault serializeImagePulls singleProcessOOMKill", Bool),
    ("containerLogMaxFiles containerLogMaxWorkers eventBurst eventRecordQPS evictionMaxPodGracePeriod imageGCHighThresholdPercent \
      imageGCLowThresholdPercent iptablesDropBit iptablesMasqueradeBit kubeAPIBurst kubeAPIQPS maxOpenFiles maxParallelImagePulls maxPods \
      nodeLeaseDurationSeconds nodeStatusMaxImages oomScoreAdj podPidsLimit podsPerCore readOnlyPort registryBurst registryPullQPS", Integer),
    ("memoryThrottlingFactor", Number),
    ("cgroupRoot configMapAndSecretChangeDetectionStrategy contentType cpuManagerPolicy hairpinMode imagePullCredentialsVerificationPolicy \
      kubeletCgroups kubeReservedCgroup memoryManagerPolicy memoryReservationPolicy reservedSystemCPUs showHiddenMetricsForVersion systemCgroups \
      systemReservedCgroup tlsMinVersion topologyManagerPolicy topologyManagerScope volumePluginDir", Text),
    ("containerLogMonitorInterval cpuCFSQuotaPeriod cpuManagerReconcilePeriod evictionPressureTransitionPeriod fileCheckFrequency httpCheckFrequency \
      imageMaximumGCAge imageMinimumGCAge nodeStatusReportFrequency nodeStatusUpdateFrequency runtimeRequestTimeout shutdownGracePeriod \
      shutdownGracePeriodCriticalPods streamingConnectionIdleTimeout syncFrequency volumeStatsAggPeriod", Duration),
    ("containerLogMaxSize", Quantity),
    ("allowedUnsafeSysctls enforceNodeAllocatable preloadedImagesVerificationAllowlist tlsCipherSuites", List(&Text)),
    ("tlsCurvePreferences", List(&Integer)),
    ("cpuManagerPolicyOptions defaultPodSysctls topologyManagerPolicyOptions", Map(&Text)),
    ("featureGates", Map(&Bool)),
    ("evictionHard evictionMinimumReclaim evictionSoft", Keyed(SIGNALS, &Quantity)),
    ("evictionSoftGracePeriod", Keyed(SIGNALS, &Duration)),
    ("kubeReserved systemReserved", Keyed("cpu memory ephemeral-storage pid", &Quantity)),
    ("qosReserved", Keyed("memory", &Quantity)),
    ("crashLoopBackOff", Keyed("maxContainerRestartPeriod", &Duration)),
    ("memorySwap", Keyed("swapBehavior", &Text)),
    ("userNamespaces", Keyed("idsPerPod", &Integer)),
    ("shutdownGracePeriodByPodPriority", List(&Keyed("priority shutdownGracePeriodSeconds", &Integer))),
    ("reservedMemory", List(&Struct(&[("numaNode", Integer), ("limits", Map(&Quantity))]))),
    ("tracing", Struct(&[("endpoint", Text), ("samplingRatePerMillion", Integer)])),
    ("logging", Struct(&[
        ("format", Text),
        ("flushFrequency", Duration),
        ("verbosity", Integer),
        ("vmodule", List(&Struct(&[("filePattern", Text), ("verbosity", Integer)]))),
        ("options", Keyed("text json", &STREAMS)),
    ])),
];

/// The first minor version with these fields. Kubernetes 1.29 has all others.
#[rustfmt::skip]
pub(super) const SINCE: &[(&str, u32)] = &[
    ("containerLogMaxWorkers containerLogMonitorInterval", 30),
    ("crashLoopBackOff singleProcessOOMKill", 32),
    ("imagePullCredentialsVerificationPolicy mergeDefaultEvictionSettings preloadedImagesVerificationAllowlist userNamespaces", 33),
    ("memoryReservationPolicy tlsCurvePreferences", 36),
    ("defaultPodSysctls", 37),
];

/// The fields that it may not set, with the reason.
#[rustfmt::skip]
pub(super) const RESERVED: &[(&str, &str)] = &[
    ("clientCertificateKeyAlgorithm rotateCertificates serverCertificateKeyAlgorithm tlsCertFile tlsPrivateKeyFile", "Quorate manages the certificates and keys, and their files"),
    ("serverTLSBootstrap", "nothing approves the kubelets' requests: write `kubelet: { servingCertificates: true }` instead"),
    ("authentication authorization enableDebuggingHandlers enableServer port", "`kubectl logs` and `exec` depend on kubeadm's value"),
    ("address cgroupDriver containerRuntimeEndpoint failCgroupV1 healthzBindAddress healthzPort imageServiceEndpoint podLogsDir providerID \
      registerNode runOnce staticPodPath", "it belongs to each node, and Quorate depends on its value"),
    ("clusterDNS clusterDomain podCIDR", "it follows from the cluster's networks"),
    ("resolvConf", "kubeadm detects it on each host: `resolv-conf` in `extraArgs` overrides that"),
    ("registerWithTaints", "write `taints` for a host, for `controlPlane` or for `workers`"),
    ("staticPodURL staticPodURLHeader", "it may need a secret, and Quorate distributes none"),
];

/// The entry of a name in one of these tables.
pub(super) fn entry<T: Copy>(table: &[(&str, T)], name: &str) -> Option<T> {
    let has_it = |(names, _): &&(&str, T)| names.split(' ').any(|one| one == name);
    table.iter().find(has_it).map(|(_, entry)| *entry)
}
