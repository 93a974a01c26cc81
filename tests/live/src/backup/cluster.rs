//! The cluster that the chain `backups` shares: three control-plane nodes and a worker, with the default backup schedule, an audit policy, an
//! admission configuration, and Secrets that are encrypted at rest. Start at [`Cluster::create`].

use std::{collections::BTreeSet, fs, time::Duration};

use anyhow::{Context, Result};
use serde_json::Value;

use super::{
    encrypted,
    restore::{NODES, populate, wait_for_replicas},
};
use crate::{
    create::bring_up::{healthy, nothing_to_do},
    harness::{
        bare::Bare,
        judge::{Api, members},
        stage::{Stage, said},
    },
    maintenance::settings::FILES,
    membership::control_plane_nodes::{balancer_status, want},
};

pub const NAME: &str = "live-backups";
pub const WORKER: &str = "w-1";

/// This machine's address on the bridge of the hosts.
pub const BRIDGE: &str = "172.31.78.1";
const SUBNET: &str = "172.31.78.0/24";

/// The line of the cluster file with the API server's files.
pub const SETTINGS: &str =
    "apiServer: { auditPolicy: audit.yaml, admissionConfig: admission.yaml }\n";

/// How long `status`, the load balancer and the `kubernetes` service may take to show a change.
const SHOWS_MAX: Duration = Duration::from_secs(60);

/// Between two scenarios it is healthy, and has a schedule without a bucket.
pub struct Cluster {
    pub file: String,
    pub hosts: Bare,
    pub api: Api,
    /// The key that encrypts Secrets at rest.
    pub key: String,
    /// A service account's token from before all backups.
    pub token: String,
    /// The path of a backup from before all scenarios, when the control-plane nodes were [`NODES`].
    pub backup: String,
    /// The control-plane nodes in the cluster file. Only the last one changes.
    pub nodes: [&'static str; 3],
    spares: std::array::IntoIter<&'static str, 2>,
}

impl Cluster {
    pub fn create(stage: &mut Stage) -> Result<Self> {
        for (name, text) in FILES {
            fs::write(stage.directory.join(name), text)?;
        }
        let file = stage.local_cluster(NAME, SUBNET, 3, 1)?;
        let text = fs::read_to_string(&file)?.replace("backups: false\n", "");
        fs::write(&file, text + SETTINGS)?;
        apply_with_default_schedule(stage, &file)?;
        let (hosts, api) = (Bare::open(NAME)?, Api::of(stage, &file, None)?);

        // This is not reported as a manual change: the plans before the first restore only set schedules, and the model can follow them.
        let key = encrypted::encrypt(stage, &hosts, &file)?;
        let token = populate(stage)?;
        // The backup has to contain a pod that is bound to the worker.
        wait_for_replicas(stage, "the worker runs a pod", 1);
        let output = stage.succeed(&["backup", "create", "-f", &file])?;
        stage.check(
            "the backup decrypts a Secret",
            said(&output).contains("decrypt"),
        );
        Ok(Self {
            file,
            hosts,
            api,
            key,
            token,
            backup: String::from_utf8(output.stdout)?.trim().to_owned(),
            nodes: NODES,
            spares: ["cp-4", "cp-5"].into_iter(),
        })
    }

    /// Puts a new host in the place of the last control-plane node in the cluster file. Returns the old and the new name.
    pub fn substitute_last(&mut self, stage: &Stage) -> Result<(&'static str, &'static str)> {
        let new = self.spares.next().context("no spare host is left")?;
        let old = std::mem::replace(&mut self.nodes[2], new);
        want(stage, &self.file, &self.nodes)?;
        Ok((old, new))
    }

    /// Checks that the cluster is healthy, has exactly the nodes of its file, and no remains of others.
    pub fn check(&self, stage: &mut Stage) -> Result<()> {
        let Self {
            api, hosts, nodes, ..
        } = self;
        let addresses = nodes
            .iter()
            .map(|node| Ok(hosts.address(node)?.to_string()));
        let addresses = addresses.collect::<Result<BTreeSet<_>>>()?;
        stage.wait("the `kubernetes` service follows", SHOWS_MAX, |stage| {
            api.serving(stage).is_ok_and(|serving| serving == addresses)
        });
        healthy(stage, &self.file, SHOWS_MAX)?;
        api.whole(stage, hosts, nodes, &[WORKER])?;
        let listed = api.kubectl(stage, &["get", "nodes", "-o", "name"])?;
        stage.check_eq(
            "there is no other etcd member (etcdctl) and no other node (kubectl)",
            &(members(hosts, nodes[0])?.len(), listed.lines().count()),
            &(nodes.len(), nodes.len() + 1),
        );
        stage.wait(
            "the load balancer forwards to exactly the control-plane nodes",
            SHOWS_MAX,
            |_| backends(hosts).is_ok_and(|up| up == nodes.map(String::from).into()),
        );
        let bound = [
            "get",
            "pods",
            "-A",
            "-o",
            "jsonpath={.items[*].spec.nodeName}",
        ];
        let bound = api.kubectl(stage, &bound)?;
        let is_gone = |node: &&str| *node != WORKER && !nodes.contains(node);
        stage.check_eq(
            "no pod is bound to a node that is gone",
            &bound.split_whitespace().filter(is_gone).collect(),
            &Vec::new(),
        );
        Ok(())
    }
}

/// The places of the backups that `quorate backup list` shows, sorted.
pub fn stored_on(stage: &mut Stage, options: &[&str]) -> Result<Vec<String>> {
    let list = stage.json(&[&["backup", "list", "-o", "json"], options].concat())?;
    let items = list["items"].as_array().into_iter().flatten();
    let place = |item: &Value| item["storedOn"].as_str().unwrap_or("here").to_owned();
    let mut places: Vec<String> = items.map(place).collect();
    places.sort();
    Ok(places)
}

/// Creates the cluster from a file without the key `backups`.
fn apply_with_default_schedule(stage: &mut Stage, file: &str) -> Result<()> {
    let applied = said(&stage.succeed(&["apply", "--yes", "-f", file])?);
    stage.check(
        "`apply` names the new key",
        applied.contains("backup-identity.txt"),
    );
    let mut places = stored_on(stage, &["-f", file])?;
    // The timers are real, so a node may have taken a second one.
    places.dedup();
    stage.check_eq(
        "each node has a backup",
        &places,
        &NODES.map(String::from).into(),
    );
    nothing_to_do(stage, file)
}

/// The backends to which the load balancer forwards.
fn backends(hosts: &Bare) -> Result<BTreeSet<String>> {
    let status = balancer_status(hosts)?;
    let all = status["backends"].as_array().into_iter().flatten();
    let up = all.filter(|one| one["leaving"] != true && one["state"] == "up");
    Ok(up
        .filter_map(|one| Some(one["name"].as_str()?.to_owned()))
        .collect())
}
