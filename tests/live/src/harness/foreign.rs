//! An existing cluster that Quorate did not build: `kubeadm init` on one host, workers that joined through its address, Flannel, and a workload.
//! Start at [`Foreign::make`].

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, bail};

use super::{
    bare::Bare,
    images::IMPORT,
    node_setup::{EVICTION, IGNORED, NodeSetup},
    stage::Stage,
};
use crate::create::dual_stack;

/// The host and node name of the only control-plane node.
pub const FIRST_NODE: &str = "cp-1";

/// Workers. One has its fully qualified host name as its node name, as in many clusters.
pub const WORKERS: [&str; 2] = ["w-1.dc1.example.org", "w-2"];

/// Additional blank hosts.
pub const EMPTY_HOSTS: [(&str, u8); 3] = [("cp-2", 12), ("cp-3", 13), ("lb-1", 201)];

/// Folders of a bundle, and where a package would install them on a host.
const INSTALLED: &[(&str, &str)] = &[
    ("bin", "usr/local/bin"),
    ("cni", "opt/cni/bin"),
    ("images", "root/images"),
];

const CONTAINERD_UNIT: &str = "[Unit]
After=network.target
[Service]
Type=notify
ExecStart=/usr/local/bin/containerd
KillMode=process
Delegate=yes
[Install]
WantedBy=multi-user.target
";

const KUBELET_UNIT: &str = "[Unit]
After=containerd.service
[Service]
ExecStart=/usr/local/bin/kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \
--kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
Restart=always
StartLimitInterval=0
RestartSec=2
[Install]
WantedBy=multi-user.target
";

/// How the cluster's owner has configured it.
#[derive(Default)]
pub struct Shape {
    /// The host in its `controlPlaneEndpoint`. Its nodes resolve a name by `/etc/hosts`.
    pub endpoint: Option<&'static str>,
    /// The workers in [`Names`] that join as control-plane nodes instead. This needs an endpoint.
    pub control_plane: &'static [&'static str],
    /// Additional lines of its ClusterConfiguration.
    pub cluster: String,
    /// Additional lines of the ClusterConfiguration's `etcd.local` section.
    pub etcd: String,
    /// Additional fields of the control-plane node's `nodeRegistration`.
    pub registration: &'static str,
    /// Additional lines of its KubeletConfiguration.
    pub kubelet: String,
    /// A script that runs on each node before its kubelet starts for the first time.
    pub everywhere: String,
    /// A script that runs on the control-plane node before `kubeadm init`.
    pub before: String,
    /// A script that runs on the control-plane node once the cluster runs.
    pub after: String,
    /// Its pod network. `None`: Flannel.
    pub network: Option<PodNetwork>,
    /// Archives with more images for its nodes. They replace those of the bundle that have the same name.
    pub images: Vec<PathBuf>,
}

/// A pod network that the bundle does not have.
pub struct PodNetwork {
    /// An archive with its images.
    pub images: PathBuf,
    /// Its objects.
    pub manifest: String,
}

/// Host names, which are also the node names, with the last octets of the addresses.
pub struct Names {
    pub control_plane_node: (&'static str, u8),
    pub workers: Vec<(&'static str, u8)>,
    /// Blank hosts.
    pub empty: Vec<(&'static str, u8)>,
}

impl Default for Names {
    fn default() -> Self {
        Self {
            control_plane_node: (FIRST_NODE, 11),
            workers: vec![(WORKERS[0], 101), (WORKERS[1], 102)],
            empty: EMPTY_HOSTS.to_vec(),
        }
    }
}

/// An existing cluster, and blank hosts in the same network.
pub struct Foreign {
    pub hosts: Bare,
    names: Names,
    has_flannel: bool,
}

impl Foreign {
    /// Builds the cluster with the default names and two workers.
    pub fn make(stage: &mut Stage, name: &str, subnet: &str, shape: &Shape) -> Result<Self> {
        Self::make_of(stage, name, subnet, Names::default(), shape)
    }

    /// Builds the cluster from hosts with these names.
    pub fn make_of(
        stage: &mut Stage,
        name: &str,
        subnet: &str,
        names: Names,
        shape: &Shape,
    ) -> Result<Self> {
        let hosts = Bare::make(stage, name, subnet, &names.empty)?;
        Self::make_among(stage, hosts, names, shape)
    }

    /// Builds the cluster beside hosts that exist. It creates no blank ones. With [`Bare::has_ipv6`], it is dual-stack.
    pub fn make_among(stage: &mut Stage, hosts: Bare, names: Names, shape: &Shape) -> Result<Self> {
        let foreign = Self {
            hosts,
            names,
            has_flannel: shape.network.is_none(),
        };
        let Names {
            control_plane_node,
            workers,
            ..
        } = &foreign.names;
        let nodes = [&[*control_plane_node][..], workers].concat();
        for (host, number) in &nodes {
            foreign.install(stage, shape, host, *number)?;
            if let Some(name) = shape
                .endpoint
                .filter(|host| host.parse::<std::net::IpAddr>().is_err())
            {
                let line = format!("{} {name}", foreign.hosts.address(control_plane_node.0)?);
                foreign
                    .hosts
                    .run(host, &format!("echo '{line}' >>/etc/hosts"))?;
            }
        }
        let names_of_images = official_names(stage)?;
        // In parallel, because unpacking images takes longest.
        std::thread::scope(|scope| {
            let start = |host| {
                let (foreign, names) = (&foreign, &names_of_images);
                scope.spawn(move || {
                    foreign.hosts.run(host, &shape.everywhere)?;
                    foreign.start(host, names)
                })
            };
            let starting: Vec<_> = nodes.iter().map(|(host, _)| start(*host)).collect();
            starting
                .into_iter()
                .try_for_each(|one| one.join().expect("it does not panic"))
        })?;
        foreign.init(stage, shape)?;
        foreign.network(stage, shape)?;
        // Before the workers join, so that both pods run on the control-plane node.
        stage.wait(
            "cluster DNS runs on the only control-plane node",
            Duration::from_secs(120),
            |_| {
                foreign
                    .on_first_node("kubectl -n kube-system get deployment coredns --no-headers")
                    .is_ok_and(|line| line.contains("2/2"))
            },
        );
        let join = foreign.on_first_node("kubeadm token create --print-join-command")?;
        let key = match shape.control_plane {
            [] => String::new(),
            _ => foreign.on_first_node(
                "kubeadm init phase upload-certs --upload-certs --config /root/kubeadm.yaml | tail -1",
            )?,
        };
        for (worker, _) in workers {
            let as_control_plane = match shape.control_plane.contains(worker) {
                true => format!("--control-plane --certificate-key {}", key.trim()),
                false => String::new(),
            };
            foreign.hosts.run(
                worker,
                &format!(
                    "{} --node-name {worker} {as_control_plane} {IGNORED} 2>&1",
                    join.trim()
                ),
            )?;
        }
        stage.wait(
            "the foreign cluster's nodes are Ready, and all pods run",
            Duration::from_secs(120),
            |_| foreign.runs().unwrap_or(false),
        );
        foreign.on_first_node(&shape.after)?;
        Ok(foreign)
    }

    /// Whether all nodes are Ready and all pods run. Flannel's pods may restart once or twice on a new node.
    pub fn runs(&self) -> Result<bool> {
        let names = [&[self.names.control_plane_node][..], &self.names.workers].concat();
        let nodes = self.on_first_node("kubectl get nodes --no-headers")?;
        let pods = self.on_first_node("kubectl get pods -A --no-headers")?;
        let networks = pods.lines().filter(|line| line.contains("kube-flannel-ds"));
        let runs = |line: &str| line.contains(" 1/1 ") && line.contains(" Running ");
        let ready = nodes.lines().filter(|line| line.contains(" Ready "));
        // A Flannel pod also runs before it has reached the API, and then restarts once more.
        let has_subnet =
            |(host, _): &(&str, u8)| self.hosts.holds(host, "test -s /run/flannel/subnet.env");
        Ok(ready.count() == names.len()
            && pods.lines().all(runs)
            && (!self.has_flannel
                || (networks.count() == names.len() && names.iter().all(has_subnet))))
    }

    /// Runs a script on the control-plane node, with the administrator's kubeconfig.
    pub fn on_first_node(&self, script: &str) -> Result<String> {
        let script = format!("export KUBECONFIG=/etc/kubernetes/admin.conf\n{script}");
        self.hosts.run(self.names.control_plane_node.0, &script)
    }

    /// Creates a host with the programs that a package or a cloud image would have installed.
    fn install(&self, stage: &Stage, shape: &Shape, host: &str, number: u8) -> Result<()> {
        self.hosts.create(host, number)?;
        let disk = self.hosts.disk(host)?;
        for (part, place) in INSTALLED {
            link(&stage.bundle.join(part), &disk.join(place))?;
        }
        if let Some(network) = &shape.network {
            link(&network.images, &disk.join("root/images/network.tar"))?;
        }
        for (index, archive) in shape.images.iter().enumerate() {
            link(archive, &disk.join(format!("root/image-{index}.tar")))?;
        }
        let mut address = self.hosts.address(host)?.to_string();
        let mut forwarding = "net.ipv4.ip_forward = 1\n".to_owned();
        if self.hosts.has_ipv6 {
            address += &format!(",{}", self.hosts.ipv6(host)?);
            forwarding += "net.ipv6.conf.all.forwarding = 1\n";
        }
        for (path, text) in [
            (
                "etc/systemd/system/containerd.service",
                CONTAINERD_UNIT.to_owned(),
            ),
            (
                "etc/systemd/system/kubelet.service",
                KUBELET_UNIT.to_owned(),
            ),
            ("etc/sysctl.d/90-kubernetes.conf", forwarding),
            (
                "etc/default/kubelet",
                format!("KUBELET_EXTRA_ARGS=--node-ip={address} {EVICTION}\n"),
            ),
        ] {
            let path = disk.join(path);
            fs::create_dir_all(path.parent().context("it has a parent directory")?)?;
            fs::write(path, text)?;
        }
        self.hosts.power_on(host)?;
        let containerd = NodeSetup::of(&self.hosts, host)?.containerd(&official(stage, "pause")?);
        let script = format!(
            "mkdir -p /etc/containerd; cat >/etc/containerd/config.toml <<'END'\n{containerd}END"
        );
        self.hosts.run(host, &script).map(drop)
    }

    /// Starts containerd and imports the images. No registry can be reached, so that the bundle's images get the names of the official ones.
    fn start(&self, host: &str, images: &BTreeMap<String, String>) -> Result<()> {
        let mut script = format!(
            "sysctl -q -w net.ipv4.ip_forward=1; systemctl enable --now containerd; systemctl enable kubelet
             for image in /root/images/*.tar; do {IMPORT} $image >/dev/null; done; rm -r /root/images\n"
        );
        for (own, official) in images {
            script += &format!(
                "ctr -n k8s.io images tag {own} {official} >/dev/null; ctr -n k8s.io images rm {own} >/dev/null\n"
            );
        }
        script += &format!(
            "for image in $(find /root -name 'image-*.tar'); do {IMPORT} $image >/dev/null; rm $image; done"
        );
        self.hosts.run(host, &script)?;
        Ok(())
    }

    fn init(&self, stage: &Stage, shape: &Shape) -> Result<()> {
        let kubernetes = stage.kubernetes();
        let (control_plane_node, _) = self.names.control_plane_node;
        let address = self.hosts.address(control_plane_node)?;
        let Shape {
            cluster,
            before,
            kubelet,
            registration,
            ..
        } = shape;
        let kubelet = NodeSetup::of(&self.hosts, control_plane_node)?.kubelet(kubernetes, kubelet);
        let proxy = NodeSetup::kube_proxy(kubernetes);
        let etcd = match shape.etcd.as_str() {
            "" => String::new(),
            etcd => format!("etcd:\n  local:\n{etcd}"),
        };
        let endpoint = shape.endpoint.map_or_else(String::new, |endpoint| {
            format!("controlPlaneEndpoint: {endpoint}:6443\n")
        });
        let api = if kubernetes < "1.31" {
            "v1beta3"
        } else {
            "v1beta4"
        };
        // These checks need crictl, which no bundle has.
        let checks = if kubernetes < "1.31" {
            "--skip-phases=preflight"
        } else {
            IGNORED
        };
        let (pods, services) = match self.hosts.has_ipv6 {
            true => (dual_stack::PODS, dual_stack::SERVICES),
            false => ("10.244.0.0/16", "10.96.0.0/12"),
        };
        let config = format!(
            "apiVersion: kubeadm.k8s.io/{api}
kind: InitConfiguration
localAPIEndpoint: {{ advertiseAddress: {address} }}
nodeRegistration: {{ name: {control_plane_node}{registration} }}
---
apiVersion: kubeadm.k8s.io/{api}
kind: ClusterConfiguration
kubernetesVersion: v{kubernetes}
{etcd}networking: {{ podSubnet: \"{pods}\", serviceSubnet: \"{services}\" }}
{endpoint}{cluster}---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
{kubelet}---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
{proxy}"
        );
        self.hosts.run(
            control_plane_node,
            &format!(
                "{before}\ncat >/root/kubeadm.yaml <<'END'\n{config}END\nkubeadm init --config /root/kubeadm.yaml {checks} 2>&1
                 mkdir -p /root/.kube; cp /etc/kubernetes/admin.conf /root/.kube/config"
            ),
        )?;
        Ok(())
    }

    fn network(&self, stage: &Stage, shape: &Shape) -> Result<()> {
        if let Some(network) = &shape.network {
            return self.apply(&network.manifest);
        }
        let ipv6 = r#"", "EnableIPv6": true, "IPv6Network": ""#;
        let (networks, flags) = match self.hosts.has_ipv6 {
            // The hosts have no default route for IPv6, by which Flannel would find their interface.
            true => (
                dual_stack::PODS.replace(',', ipv6),
                "--kube-subnet-mgr, --iface=host0",
            ),
            false => ("10.244.0.0/16".to_owned(), "--kube-subnet-mgr"),
        };
        let manifest = fs::read_to_string(stage.bundle.join("manifests/kube-flannel.yml"))?
            .replace("${POD_NETWORK}", &networks)
            .replace("--kube-subnet-mgr", flags)
            .replace(stage.image("flannel")?, &official(stage, "flannel")?);
        self.apply(&manifest)
    }

    /// Applies a manifest as the cluster's owner.
    pub fn apply(&self, manifest: &str) -> Result<()> {
        self.on_first_node(&format!("kubectl apply -f - <<'END'\n{manifest}\nEND"))?;
        Ok(())
    }
}

/// The official name of the bundle's image for a role.
pub fn official(stage: &Stage, role: &str) -> Result<String> {
    let own = stage.image(role)?;
    let names = official_names(stage)?;
    let name = names.get(own);
    Ok(name
        .with_context(|| format!("{own} has no official name"))?
        .clone())
}

/// The official name of each image of the bundle, from `kubeadm config images list`, and that of Flannel's.
pub fn official_names(stage: &Stage) -> Result<BTreeMap<String, String>> {
    let version = format!("--kubernetes-version=v{}", stage.kubernetes());
    let list = Command::new(stage.bundle.join("bin/kubeadm"))
        .args(["config", "images", "list", &version])
        .output()?;
    let list = String::from_utf8_lossy(&list.stdout).into_owned();
    let mut names = BTreeMap::new();
    for official in list.lines() {
        let (path, _) = official.rsplit_once(':').context("an image has a tag")?;
        let (_, role) = path.rsplit_once('/').context("an image has a registry")?;
        names.insert(stage.image(role)?.to_owned(), official.to_owned());
    }
    let flannel = stage.image("flannel")?;
    let (_, tag) = flannel.rsplit_once(':').context("an image has a tag")?;
    names.insert(
        flannel.to_owned(),
        format!("ghcr.io/flannel-io/flannel:{tag}"),
    );
    Ok(names)
}

/// Creates hard links to the files of a folder. No program writes to them, and three copies of a bundle would need gigabytes.
pub fn link(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().context("it lies somewhere")?)?;
    let linked = Command::new("cp").arg("-alT").args([from, to]).status()?;
    if linked.success() {
        return Ok(());
    }
    // The bundle may be on another file system than the hosts.
    copy(from, to)
}

/// Copies a folder.
pub fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().context("it lies somewhere")?)?;
    let copied = Command::new("cp").arg("-aT").args([from, to]).status()?;
    if !copied.success() {
        bail!("{} was not copied", from.display());
    }
    Ok(())
}
