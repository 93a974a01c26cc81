//! A Terraform repository with a single control-plane node gets three, according to the guide. A cluster runs on the machines of the original
//! repository. The repository adopts the module, and the guide's commands convert the cluster.
//!
//! Terraform is real. Two stand-ins replace AWS: moto creates machines that exist only as records, and [`crate::servers::nlb`] knows the health of targets.
//! The hosts have the addresses of these machines.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use serde::Deserialize;

use super::{
    adopted::Repository,
    conversion::{Before, new_kubeconfig},
};
use crate::{
    create::{
        bring_up::healthy,
        ssh_serial::{admit, operators_key},
    },
    harness::{
        bare::Bare,
        disks::Disk,
        foreign::{Foreign, Names, Shape},
        judge::Api,
        load::{Load, Moment},
        pages::{self, Reading},
        stage::{Stage, said, tail},
    },
    servers::nlb::{Account, Nlb, balancer_of_its_owner},
};

const SCENARIO: &str = "convert-terraform";

/// The name of the local hosts. The cluster has the name from the guide.
const NAME: &str = "live-terraform";
const SUBNET: &str = "172.31.80.0/24";

/// This machine's address on the hosts' bridge.
const HERE: Ipv4Addr = Ipv4Addr::new(172, 31, 80, 1);

/// The load balancer's host, in the quarter of the subnet that Terraform does not use.
const LB: (&str, u8) = ("lb-1", 201);

/// The machine names of the guide's repository.
const FIRST_NODE: &str = "k8s-master";
const WORKER: &str = "k8s-worker";
const CONTROL_PLANE: [&str; 3] = [FIRST_NODE, "cp-2", "cp-3"];

/// The SSH user of every machine in the guide's cluster file.
const USER: &str = "admin";

/// Addresses of the machines in the original repository.
#[derive(Deserialize)]
struct Was {
    #[serde(rename = "master")]
    control_plane_node: Ipv4Addr,
    worker: Ipv4Addr,
}

/// The result after the repository has adopted the module.
#[derive(Deserialize)]
struct Adopted {
    cluster: Told,
    directory: PathBuf,
    terraform: PathBuf,
    environment: BTreeMap<String, String>,
    /// moto's port on the loopback address.
    aws: u16,
}

/// The parts that this scenario needs of the Terraform output that Quorate reads.
#[derive(Deserialize)]
struct Told {
    endpoint: Endpoint,
    #[serde(rename = "masters")]
    control_plane_nodes: Vec<Machine>,
    workers: Vec<Machine>,
}

impl Told {
    fn instance(&self, control_plane_node: &str) -> Result<&str> {
        let mut control_plane_nodes = self.control_plane_nodes.iter();
        let found = control_plane_nodes.find(|machine| machine.name == control_plane_node);
        Ok(&found.context("Terraform made it")?.instance_id)
    }
}

#[derive(Deserialize)]
struct Endpoint {
    host: String,
    balancer: Balancer,
}

#[derive(Deserialize)]
struct Balancer {
    arn: String,
    target_group_arn: String,
}

#[derive(Deserialize)]
struct Machine {
    name: String,
    instance_id: String,
    address: Ipv4Addr,
    etcd_volume_id: Option<String>,
}

/// The result after the conversion.
#[derive(Deserialize)]
struct Is {
    targets: BTreeSet<String>,
    changes: BTreeMap<String, Vec<String>>,
}

/// Runs this scenario.
pub fn run(stage: &mut Stage) -> Result<()> {
    let mut repository = Repository::begin(SUBNET)?;
    let was: Was = repository.step(stage, "the repository as it was is applied")?;
    let names = Names {
        control_plane_node: (FIRST_NODE, last(was.control_plane_node)),
        workers: vec![(WORKER, last(was.worker))],
        empty: vec![LB],
    };
    let foreign = Foreign::make_of(stage, NAME, SUBNET, names, &Shape::default())?;
    let hosts = &foreign.hosts;
    let ca = hosts.run(FIRST_NODE, "cat /etc/kubernetes/pki/ca.crt")?;
    balancer_of_its_owner(stage, hosts, LB.0, &ca)?;
    let old = stage.directory.join("old.conf");
    fs::write(
        &old,
        hosts.run(FIRST_NODE, "cat /etc/kubernetes/admin.conf")?,
    )?;
    let before = Before::look(&foreign)?;
    let at_old = Load::start_light(&old, None, "quorate-live-old")?;
    let adopts = at_old.now();

    repository.go_on()?;
    let adopted: Adopted = repository.step(
        stage,
        "the repository adopts the module, as the guide shows it",
    )?;
    let told = &adopted.cluster;
    let _disks = new_machines(stage, hosts, told, &was)?;
    let key = reached(stage, hosts, &told.endpoint.host)?;

    let servers: BTreeMap<String, SocketAddr> = told
        .control_plane_nodes
        .iter()
        .map(|machine| (machine.instance_id.clone(), api_of(machine.address)))
        .collect();
    let moto = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), adopted.aws);
    let account = Account {
        group: told.endpoint.balancer.target_group_arn.clone(),
        behind: moto,
    };
    let nlb = Nlb::start(NAME, HERE, LB.0, servers, account)?;
    surroundings(stage, &adopted, nlb.address);
    let file = &finished_file(stage, &adopted, &key)?;

    let lb = hosts.address(LB.0)?;
    let (load, converts) = the_guides_way(stage, &adopted, lb, &old, file, (at_old, adopts))?;

    let lb = lb.to_string();
    healthy(stage, file, Duration::from_secs(120))?;
    let api = Api::of(stage, file, Some((&told.endpoint.host, &lb)))?;
    api.whole(stage, hosts, &CONTROL_PLANE, &[WORKER])?;
    before.unharmed(stage, &foreign)?;
    on_their_disks(
        stage,
        hosts,
        told,
        "etcd's data lies on the disk that is its own",
    );
    registered(stage, told, &nlb)?;
    nothing_left(stage, &mut repository, file, told, (nlb.address, moto))?;

    let boots = load.now();
    hosts.power_off("cp-2")?;
    hosts.power_on("cp-2")?;
    healthy(stage, file, Duration::from_secs(120))?;
    on_their_disks(stage, hosts, told, "and still does after cp-2 lost power");
    let lost = load.now();
    hosts.power_off(FIRST_NODE)?;
    api.misses(stage, FIRST_NODE);
    stage.check_eq(
        "the load balancer does not report it as healthy",
        &nlb.targets().get(told.instance(FIRST_NODE)?),
        &Some(&"unhealthy"),
    );
    stage.check(
        "and the worker is Ready",
        api.ready(stage)?.contains(WORKER),
    );
    let parts = [
        ("conversion, at the new address", converts),
        ("a new control-plane node lost power and came back", boots),
        ("the first control-plane node lost", lost),
    ];
    load.finish(stage, &parts)?;
    stage.check_eq(
        "nothing went wrong behind the stand-in",
        &nlb.trouble(),
        &None,
    );
    Ok(())
}

/// Checks that the existing machines have kept their addresses. Creates blank hosts for the new ones, with the disks that Terraform attached.
fn new_machines(stage: &mut Stage, hosts: &Bare, told: &Told, was: &Was) -> Result<Vec<Disk>> {
    let places = |machines: &[Machine]| -> BTreeMap<String, Ipv4Addr> {
        let old = machines.iter().filter(|one| one.etcd_volume_id.is_none());
        old.map(|one| (one.name.clone(), one.address)).collect()
    };
    stage.check_eq(
        "the machines that were there are where they were, and have no new volume",
        &(places(&told.control_plane_nodes), places(&told.workers)),
        &(
            [(FIRST_NODE.to_owned(), was.control_plane_node)].into(),
            [(WORKER.to_owned(), was.worker)].into(),
        ),
    );
    let mut disks = Vec::new();
    for machine in &told.control_plane_nodes {
        if let Some(volume) = &machine.etcd_volume_id {
            hosts.grow(&machine.name, last(machine.address))?;
            let disk = Disk::attach(stage, hosts, &machine.name, &nvme(volume))?;
            disks.push(disk);
        }
    }
    Ok(disks)
}

/// Checks that every control-plane node is a registered target, and that `quorate lint nlb` reports no problem.
fn registered(stage: &mut Stage, told: &Told, nlb: &Nlb) -> Result<()> {
    let instances = CONTROL_PLANE
        .iter()
        .map(|name| told.instance(name))
        .collect::<Result<Vec<_>>>()?;
    let asked: Vec<String> = instances
        .iter()
        .map(|instance| format!("RegisterTargets {instance}"))
        .collect();
    stage.check_eq("each was asked for once, as it came", &nlb.asked(), &asked);
    let all: BTreeMap<String, &str> = instances
        .into_iter()
        .map(|instance| (instance.to_owned(), "healthy"))
        .collect();
    stage.check_eq(
        "every control-plane node is registered and healthy",
        &nlb.targets(),
        &all,
    );
    let lint = stage.quorate(&["lint", "nlb", &told.endpoint.balancer.arn])?;
    stage.check_eq(
        "`quorate lint nlb` finds nothing wrong with the balancer",
        &lint.status.code(),
        &Some(0),
    );
    if !lint.status.success() {
        stage.say(&tail(&said(&lint), 40));
    }
    Ok(())
}

/// Runs the commands of the page in order. While the conversion pauses, the clients switch from the old address to the new one.
fn the_guides_way(
    stage: &mut Stage,
    adopted: &Adopted,
    lb: Ipv4Addr,
    old: &Path,
    file: &str,
    (at_old, adopts): (Load, Moment),
) -> Result<(Load, Moment)> {
    let endpoint = &adopted.cluster.endpoint.host;
    let (at_old, at_new) = (RefCell::new(Some(at_old)), RefCell::new(None));
    let after = |stage: &mut Stage, command: &str| {
        if !command.contains("--pause-after certificate") {
            return Ok(());
        }
        if let Some(load) = at_old.take() {
            let parts = [("adoption and certificate, at the old address", adopts)];
            load.finish_unharmed(stage, &parts)?;
        }
        let new = new_kubeconfig(stage, old, file)?;
        let load = Load::start_light(&new, Some(api_of(lb)), "quorate-live-new")?;
        let converts = load.now();
        at_new.replace(Some((load, converts)));
        Ok(())
    };
    let asks = format!("curl -k --resolve {endpoint}:6443:{lb} ");
    let reading = Reading {
        words: &[("curl -k ", &asks)],
        directory: &adopted.directory,
        after: &after,
    };
    pages::run(stage, SCENARIO, &reading)?;
    at_new.take().context("the page pauses at the certificate")
}

/// Checks that there is nothing left to do, neither in the cluster nor in Terraform.
fn nothing_left(
    stage: &mut Stage,
    repository: &mut Repository,
    file: &str,
    told: &Told,
    (front, moto): (SocketAddr, SocketAddr),
) -> Result<()> {
    for (command, aws) in [
        (&["convert", "--yes", "-f", file][..], front),
        (&["apply", "--yes", "-f", file], front),
        // Terraform's provider sends requests that the front stand-in does not support.
        (&["infra", "plan", "-f", file], moto),
    ] {
        aws_at(stage, aws);
        let again = stage.succeed(command)?;
        stage.check(
            &format!("`{}` has nothing to do", command[0]),
            said(&again).to_lowercase().contains("nothing to do"),
        );
    }
    aws_at(stage, front);
    repository.go_on()?;
    let is: Is = repository.step(stage, "Terraform plans again")?;
    stage.check_eq("and would change nothing", &is.changes, &BTreeMap::new());
    let control_plane_nodes = told.control_plane_nodes.iter();
    let instances: BTreeSet<String> = control_plane_nodes
        .map(|one| one.instance_id.clone())
        .collect();
    stage.check_eq(
        "in the group that it made the three are registered",
        &is.targets,
        &instances,
    );
    Ok(())
}

/// Does the work of AWS and of the owner: creates the key pair's user with sudo on the machines, and makes the private zone's name resolve.
fn reached(stage: &Stage, hosts: &Bare, endpoint: &str) -> Result<String> {
    let (private, public) = operators_key(stage)?;
    let line = format!("{} {endpoint}", hosts.address(LB.0)?);
    for host in CONTROL_PLANE.iter().chain(&[WORKER]) {
        admit(hosts, host, USER, &public)?;
        hosts.run(host, &format!("echo '{line}' >>/etc/hosts"))?;
    }
    Ok(private)
}

/// Sets Terraform's environment, and directs AWS requests to the stand-in that knows the health of targets.
fn surroundings(stage: &mut Stage, adopted: &Adopted, aws: SocketAddr) {
    for (name, value) in &adopted.environment {
        stage.set(name, OsStr::new(value));
    }
    stage.set("QUORATE_TERRAFORM", adopted.terraform.as_os_str());
    aws_at(stage, aws);
}

fn aws_at(stage: &mut Stage, address: SocketAddr) {
    let url = format!("http://{address}");
    stage.set("AWS_ENDPOINT_URL", OsStr::new(&url));
}

/// Adds an SSH key to the guide's cluster file. The hosts reach no repository, so they get a bundle.
fn finished_file(stage: &Stage, adopted: &Adopted, key: &str) -> Result<String> {
    let path = adopted.directory.join("prod.yaml");
    let shown = fs::read_to_string(&path)?;
    let user = format!("user: {USER} }}");
    anyhow::ensure!(shown.contains(&user), "the page names another user");
    let text = shown.replace(&user, &format!("user: {USER}, identity: {key} }}"));
    let components = format!(
        "components: {{ source: bundle, path: {} }}\n",
        stage.bundle.display()
    );
    fs::write(
        &path,
        text.replace("components: { source: official }\n", &components),
    )?;
    Ok(path.display().to_string())
}

/// The device path on Linux of an EBS volume on a Nitro instance.
fn nvme(volume: &str) -> String {
    let serial = volume.replace('-', "");
    format!("/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_{serial}")
}

fn on_their_disks(stage: &mut Stage, hosts: &Bare, told: &Told, what: &str) {
    for machine in &told.control_plane_nodes {
        if let Some(volume) = &machine.etcd_volume_id {
            let holds = Disk::holds_etcd(hosts, &machine.name, &nvme(volume));
            stage.check(&format!("{}: {what}", machine.name), holds);
        }
    }
}

fn api_of(address: Ipv4Addr) -> SocketAddr {
    SocketAddr::new(address.into(), 6443)
}

fn last(address: Ipv4Addr) -> u8 {
    address.octets()[3]
}
