//! The objects in the API that kubeadm and the add-ons need besides their workloads. Start at [`Owner::objects`].

use quorate_base::flannel;

use super::ApiView;
use crate::Missing;

/// What creates an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// kubeadm, for nodes that join or rotate their certificates.
    Kubeadm,
    /// A control-plane node whose API server is in no group that may reach kubelets.
    KubeletClient,
    /// The installation of kube-proxy.
    KubeProxy,
    /// The installation of CoreDNS.
    CoreDns,
    /// The installation of Flannel.
    Flannel,
}

impl Owner {
    /// All owners.
    pub const ALL: [Self; 5] = [
        Self::Kubeadm,
        Self::KubeletClient,
        Self::KubeProxy,
        Self::CoreDns,
        Self::Flannel,
    ];

    /// Its objects, as `kind/name` or `namespace/kind/name`.
    pub fn objects(self) -> &'static [&'static str] {
        match self {
            Self::Kubeadm => &[
                "clusterrole/kubeadm:get-nodes",
                "clusterrolebinding/kubeadm:get-nodes",
                "clusterrolebinding/kubeadm:kubelet-bootstrap",
                "clusterrolebinding/kubeadm:node-autoapprove-bootstrap",
                "clusterrolebinding/kubeadm:node-autoapprove-certificate-rotation",
                "kube-public/configmap/cluster-info",
                "kube-public/role/kubeadm:bootstrap-signer-clusterinfo",
                "kube-public/rolebinding/kubeadm:bootstrap-signer-clusterinfo",
                "kube-system/configmap/kubeadm-config",
                "kube-system/configmap/kubelet-config",
                "kube-system/role/kubeadm:kubelet-config",
                "kube-system/role/kubeadm:nodes-kubeadm-config",
                "kube-system/rolebinding/kubeadm:kubelet-config",
                "kube-system/rolebinding/kubeadm:nodes-kubeadm-config",
            ],
            Self::KubeletClient => &["clusterrolebinding/kubeadm:apiserver-kubelet-client"],
            Self::KubeProxy => &[
                "clusterrolebinding/kubeadm:node-proxier",
                "kube-system/configmap/kube-proxy",
                "kube-system/serviceaccount/kube-proxy",
            ],
            Self::CoreDns => &[
                "clusterrole/system:coredns",
                "clusterrolebinding/system:coredns",
                "kube-system/configmap/coredns",
                "kube-system/service/kube-dns",
                "kube-system/serviceaccount/coredns",
            ],
            Self::Flannel => &flannel::OBJECTS,
        }
    }
}

impl ApiView {
    /// The objects of this owner that the cluster does not have.
    ///
    /// # Errors
    /// [`Missing`] if they were not observed.
    pub fn lacks(&self, owner: Owner) -> Result<Vec<&'static str>, Missing> {
        let absent = self.absent_objects.get()?;
        let objects = owner.objects().iter().copied();
        Ok(objects.filter(|object| absent.contains(*object)).collect())
    }
}
