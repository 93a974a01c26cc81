//! Converts an existing cluster with a single control-plane node, with every kind of endpoint except Quorate's own load balancer. With the owner's
//! load balancer and with DNS records, the conversion runs up to the client check and is rolled back. With a Network Load Balancer, for which
//! [`crate::servers::nlb`] stands in, it runs to the end. Then the first control-plane node loses power.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs,
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::PermissionsExt as _,
    time::Duration,
};

use anyhow::Result;
use quorate_testkit::conform::Happened;

use super::conversion::{ACCEPT_OLD_ADDRESS, Before, CONTROL_PLANE, api, endpoint, kept, pinned};
use crate::{
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        foreign::{FIRST_NODE, Foreign, Shape, WORKERS},
        judge::{members, same},
        load::Load,
        stage::{Stage, said, tail},
    },
    servers::nlb::{Account, BALANCER, GROUP, Nlb, balancer_of_its_owner, lead},
};

const NAME: &str = "live-ways";
const SUBNET: &str = "172.31.78.0/24";

/// This machine's address on the hosts' bridge.
const HERE: Ipv4Addr = Ipv4Addr::new(172, 31, 78, 1);

/// The host of the owner's load balancer.
pub const LB: &str = "lb-1";

/// Runs this case.
pub fn run(stage: &mut Stage) -> Result<()> {
    let foreign = Foreign::make(stage, NAME, SUBNET, &Shape::default())?;
    let hosts = &foreign.hosts;
    let ca = hosts.run(FIRST_NODE, "cat /etc/kubernetes/pki/ca.crt")?;
    balancer_of_its_owner(stage, hosts, LB, &ca)?;
    let old = stage.directory.join("old.conf");
    fs::write(
        &old,
        hosts.run(FIRST_NODE, "cat /etc/kubernetes/admin.conf")?,
    )?;
    let before = Before::look(&foreign)?;
    let at_old = Load::start_at(&old, None, "quorate-live-old")?;
    let was = kept(&foreign)?;

    let external = at_old.now();
    its_owners_balancer(stage, &foreign, &was)?;
    let dns = at_old.now();
    records_alone(stage, &foreign, &was)?;
    let nlb = at_old.now();
    let parts = [
        ("there and back behind its owner's balancer", external),
        ("there and back by records of DNS", dns),
        ("behind AWS's balancer, at the old address", nlb),
    ];
    network_load_balancer(stage, &foreign, &before, at_old, &parts)
}

/// With a load balancer that Quorate does not manage. It first forwards to no server, then to the control-plane node.
fn its_owners_balancer(stage: &mut Stage, foreign: &Foreign, was: &BTreeSet<String>) -> Result<()> {
    let hosts = &foreign.hosts;
    let file = &cluster_file(stage, hosts, NAME, "external")?;
    points_to(hosts, NAME, &[LB])?;
    trusted(stage, hosts, file)?;
    pause(stage, file, "backup")?;
    let words = refused(stage, file)?;
    told(
        stage,
        "a load balancer without a backend is refused",
        &words,
        &["endpoint-silent"],
    );
    same(stage, "and nobody was led anywhere", &kept(foreign)?, was);
    lead(
        hosts,
        LB,
        &[(FIRST_NODE.to_owned(), server(hosts, FIRST_NODE)?)].into(),
    )?;
    pause(stage, file, "kubeconfigs")?;
    let words = refused(stage, file)?;
    let here = HERE.to_string();
    told(
        stage,
        "who uses the old address is named",
        &words,
        &["old-address-in-use", &here],
    );
    let balancer = format!("{} to ", hosts.address(LB)?);
    stage.check(
        "and the load balancer does not count as one of them",
        !words.contains(&balancer),
    );
    back(stage, foreign, file, was)
}

/// With DNS records only. The endpoint's name resolves to the control-plane node, which is also the old address.
fn records_alone(stage: &mut Stage, foreign: &Foreign, was: &BTreeSet<String>) -> Result<()> {
    let hosts = &foreign.hosts;
    let file = &cluster_file(stage, hosts, NAME, "dns")?;
    stage.tell(NAME, Happened::ByHand);
    points_to(hosts, NAME, &[FIRST_NODE, "cp-2"])?;
    let words = refused(stage, file)?;
    let too_early = hosts.address("cp-2")?.to_string();
    told(
        stage,
        "a record of a control-plane node that is not there yet is refused",
        &words,
        &["endpoint-records", &too_early],
    );
    same(stage, "and nobody was led anywhere", &kept(foreign)?, was);
    points_to(hosts, NAME, &[FIRST_NODE])?;
    let begun = begun(foreign)?;
    pause(stage, file, "kubeconfigs")?;
    let words = refused(stage, file)?;
    let here = HERE.to_string();
    told(
        stage,
        "who is connected is named, and that nobody can tell by which name",
        &words,
        &["old-address-in-use", &here, &endpoint(NAME)],
    );
    let led = self::begun(foreign)?;
    stage.check(
        "every kubelet of a worker and every kube-proxy restarted, though the address is the same",
        led.is_disjoint(&begun) && led.len() == begun.len(),
    );
    back(stage, foreign, file, was)?;
    stage.check(
        "and on the way back",
        self::begun(foreign)?.is_disjoint(&led),
    );
    Ok(())
}

/// Converts the cluster behind the Network Load Balancer to the end.
fn network_load_balancer(
    stage: &mut Stage,
    foreign: &Foreign,
    before: &Before,
    at_old: Load,
    parts: &[(&str, crate::harness::load::Moment)],
) -> Result<()> {
    let hosts = &foreign.hosts;
    lead(hosts, LB, &BTreeMap::new())?;
    points_to(hosts, NAME, &[LB])?;
    let old = stage.directory.join("old.conf");
    let instances: BTreeMap<String, SocketAddr> = CONTROL_PLANE
        .iter()
        .map(|control_plane_node| {
            Ok((
                instance(control_plane_node),
                server(hosts, control_plane_node)?,
            ))
        })
        .collect::<Result<_>>()?;
    let account = Account {
        group: GROUP.to_owned(),
        behind: None,
    };
    let nlb = Nlb::start(NAME, HERE, LB, instances, account)?;
    let file = &terraforms_file(stage, hosts, nlb.address)?;
    let balancer = server(hosts, LB)?;

    stage.succeed(&[
        "convert",
        "--pause-after",
        "certificate",
        "--yes",
        "-f",
        file,
    ])?;
    let only_one: BTreeMap<String, &str> = [(instance(FIRST_NODE), "healthy")].into();
    stage.check_eq(
        "the one control-plane node is registered",
        &nlb.targets(),
        &only_one,
    );
    let new = stage.directory.join("new.conf");
    fs::copy(&old, &new)?;
    let path = new.display().to_string();
    stage.succeed(&["kubeconfig", "rewrite", &path, "-f", file])?;
    let at_new = Load::start_at(&new, Some(balancer), "quorate-live-new")?;
    let part_new = [("behind AWS's balancer, at the new address", at_new.now())];
    stage.succeed(&[
        "convert",
        "--accept",
        ACCEPT_OLD_ADDRESS,
        "--yes",
        "-f",
        file,
    ])?;

    healthy(stage, file, Duration::from_secs(120))?;
    let api = api(stage, hosts, file, NAME)?;
    api.whole(stage, hosts, &CONTROL_PLANE, &WORKERS)?;
    before.unharmed(stage, foreign)?;
    let all: BTreeMap<String, &str> = CONTROL_PLANE
        .iter()
        .map(|control_plane_node| (instance(control_plane_node), "healthy"))
        .collect();
    stage.check_eq(
        "every control-plane node is registered and healthy",
        &nlb.targets(),
        &all,
    );
    let asked: Vec<String> = CONTROL_PLANE
        .iter()
        .map(|control_plane_node| format!("RegisterTargets {}", instance(control_plane_node)))
        .collect();
    stage.check_eq("each was asked for once, as it came", &nlb.asked(), &asked);
    for verb in [
        vec!["convert", "--accept", ACCEPT_OLD_ADDRESS],
        vec!["apply"],
    ] {
        let again = stage.succeed(&[verb.as_slice(), &["--yes", "-f", file]].concat())?;
        stage.check(
            &format!("`{}` has nothing to do", verb[0]),
            said(&again).to_lowercase().contains("nothing to do"),
        );
    }
    at_old.finish_unharmed(stage, parts)?;
    at_new.finish_unharmed(stage, &part_new)?;

    let load = Load::start_at(&new, Some(balancer), "quorate-live-lost")?;
    let lost = [("the first control-plane node lost", load.now())];
    hosts.power_off(FIRST_NODE)?;
    api.misses(stage, FIRST_NODE);
    stage.check_eq(
        "the load balancer does not report it as healthy",
        &nlb.targets().get(&instance(FIRST_NODE)),
        &Some(&"unhealthy"),
    );
    let status = stage.quorate(&["status", "-f", file])?;
    stage.check_eq("`quorate status` says so", &status.status.code(), &Some(10));
    told(
        stage,
        "by its target",
        &said(&status),
        &[&instance(FIRST_NODE)],
    );
    let workers: BTreeSet<String> = WORKERS.map(str::to_owned).into();
    stage.check(
        "and the workers are Ready",
        api.ready(stage)?.is_superset(&workers),
    );
    load.finish(stage, &lost)?;
    stage.check_eq(
        "nothing went wrong behind the stand-in",
        &nlb.trouble(),
        &None,
    );
    Ok(())
}

/// Rolls the conversion back, and checks that everything is as before.
fn back(stage: &mut Stage, foreign: &Foreign, file: &str, was: &BTreeSet<String>) -> Result<()> {
    stage.check_eq(
        "there is still one member (etcdctl)",
        &members(&foreign.hosts, FIRST_NODE)?.len(),
        &1,
    );
    stage.succeed(&["convert", "--undo", "--yes", "-f", file])?;
    same(
        stage,
        "rolled back, everything is as it was",
        &kept(foreign)?,
        was,
    );
    Ok(())
}

/// Converts up to this checkpoint. The next run is then refused immediately: only a run that has already changed something waits for conditions that
/// may clear.
fn pause(stage: &mut Stage, file: &str, after: &str) -> Result<()> {
    stage.succeed(&["convert", "--pause-after", after, "--yes", "-f", file])?;
    Ok(())
}

/// Checks that a conversion is refused, and returns its output.
fn refused(stage: &mut Stage, file: &str) -> Result<String> {
    let output = stage.quorate(&["convert", "--yes", "-f", file])?;
    stage.check_eq("it is refused", &output.status.code(), &Some(3));
    Ok(said(&output))
}

fn told(stage: &mut Stage, what: &str, words: &str, parts: &[&str]) {
    let holds = parts.iter().all(|part| words.contains(part));
    stage.check(what, holds);
    if !holds {
        stage.say(&tail(words, 40));
    }
}

/// IDs of the workers' kubelet processes and of the kube-proxy pods.
fn begun(foreign: &Foreign) -> Result<BTreeSet<String>> {
    let pods = foreign.on_first_node(
        "kubectl -n kube-system get pods -l k8s-app=kube-proxy -o jsonpath='{range .items[*]}{.metadata.uid}{\"\\n\"}{end}'",
    )?;
    let mut found: BTreeSet<String> = pods.lines().map(str::to_owned).collect();
    for worker in WORKERS {
        let process = foreign
            .hosts
            .run(worker, "systemctl show -p InvocationID --value kubelet")?;
        found.insert(format!("{worker} {}", process.trim()));
    }
    Ok(found)
}

/// Sets the endpoint's DNS records on every host that needs them.
pub fn points_to(hosts: &Bare, cluster: &str, to: &[&str]) -> Result<()> {
    let name = endpoint(cluster);
    let mut lines = String::new();
    for host in to {
        lines += &format!("{} {name}\n", hosts.address(host)?);
    }
    for host in CONTROL_PLANE.iter().chain(&WORKERS) {
        let script = format!(
            "grep -v ' {name}$' /etc/hosts >/etc/hosts.new || true\ncat >>/etc/hosts.new <<'END'\n{lines}END\nmv /etc/hosts.new /etc/hosts"
        );
        hosts.run(host, &script)?;
    }
    Ok(())
}

pub fn server(hosts: &Bare, host: &str) -> Result<SocketAddr> {
    Ok(SocketAddr::new(hosts.address(host)?.into(), 6443))
}

/// The instance ID that Terraform reports for a control-plane node.
fn instance(control_plane_node: &str) -> String {
    format!(
        "i-0123456789abcde{}",
        control_plane_node.trim_start_matches("cp-")
    )
}

pub fn trusted(stage: &mut Stage, hosts: &Bare, file: &str) -> Result<()> {
    pinned(
        stage,
        hosts,
        file,
        &[&CONTROL_PLANE[..], &WORKERS[..]].concat(),
    )
}

/// The part that all cluster files of this case share.
fn head(stage: &Stage, name: &str) -> String {
    format!(
        "apiVersion: quorate/v1\nname: {name}\nkubernetes: {}\nnetwork: {{ cni: none }}\n\
         components: {{ source: bundle, path: {} }}\n",
        stage.kubernetes(),
        stage.bundle.display()
    )
}

/// Writes the file of the converted cluster: three control-plane nodes and an endpoint of this kind.
pub fn cluster_file(stage: &Stage, hosts: &Bare, name: &str, kind: &str) -> Result<String> {
    let list = |names: &[&str]| -> Result<String> {
        let mut text = String::from("  hosts:\n");
        for name in names {
            text += &format!(
                "  - {{ name: {name}, address: {} }}\n",
                hosts.address(name)?
            );
        }
        Ok(text)
    };
    let text = head(stage, name)
        + &format!(
            "endpoint: {{ host: {}, balancer: {{ kind: {kind} }} }}\nprovider: {{ kind: ssh, user: root, identity: {} }}\n",
            endpoint(name),
            hosts.identity(FIRST_NODE)?.display()
        )
        + "controlPlane:\n"
        + &list(&CONTROL_PLANE)?
        + "workers:\n"
        + &list(&WORKERS)?;
    let file = stage.directory.join(format!("{kind}.yaml"));
    fs::write(&file, text)?;
    Ok(file.display().to_string())
}

/// Writes the file of a cluster on machines that Terraform created. A script stands in for Terraform and prints the modules' output. AWS requests go
/// to the stand-in.
fn terraforms_file(stage: &mut Stage, hosts: &Bare, aws: SocketAddr) -> Result<String> {
    let mut zones = ["a", "b", "c"].iter().cycle();
    let mut zone = || format!("eu-central-1{}", zones.next().copied().unwrap_or("a"));
    let mut control_plane_nodes = Vec::new();
    for control_plane_node in CONTROL_PLANE {
        control_plane_nodes.push(serde_json::json!({
            "name": control_plane_node, "instance_id": instance(control_plane_node), "address": hosts.address(control_plane_node)?, "zone": zone(),
            "etcd_volume_id": null, "adopted": control_plane_node == FIRST_NODE, "leaving": false,
        }));
    }
    let mut workers = Vec::new();
    for (number, worker) in (1..).zip(WORKERS) {
        let instance = format!("i-0123456789abcdf{number}");
        workers.push(serde_json::json!({
            "name": worker, "instance_id": instance, "address": hosts.address(worker)?, "zone": zone(),
        }));
    }
    let output = serde_json::json!({
        "version": 1,
        "name": NAME,
        "endpoint": { "host": endpoint(NAME), "port": 6443, "balancer": {
            "kind": "nlb", "arn": BALANCER, "target_group_arn": GROUP,
            "dns_name": "live-api-0123456789abcdef.elb.eu-central-1.amazonaws.com", "zone_id": "Z3F0SRJ5LGBH90",
            "public": false, "addresses": {},
        } },
        "masters": control_plane_nodes,
        "workers": workers,
    });
    let said = stage.directory.join("said.json");
    fs::write(&said, output.to_string())?;
    let terraform = stage.directory.join("terraform");
    let script = format!(
        "#!/bin/sh\n[ \"$*\" = 'output -no-color -json quorate_cluster' ] && exec cat '{}'\nexit 1\n",
        said.display()
    );
    fs::write(&terraform, script)?;
    fs::set_permissions(&terraform, fs::Permissions::from_mode(0o755))?;
    stage.set("QUORATE_TERRAFORM", terraform.as_os_str());
    for (name, value) in [
        ("AWS_ENDPOINT_URL", format!("http://{aws}")),
        ("AWS_REGION", "eu-central-1".to_owned()),
        ("AWS_ACCESS_KEY_ID", "AKIDEXAMPLE".to_owned()),
        ("AWS_SECRET_ACCESS_KEY", "wJalrXUtnFEMI".to_owned()),
    ] {
        stage.set(name, OsStr::new(&value));
    }
    let text = head(stage, NAME)
        + &format!(
            "provider: {{ kind: terraform, user: root, identity: {} }}\n",
            hosts.identity(FIRST_NODE)?.display()
        );
    let file = stage.directory.join("nlb.yaml");
    fs::write(&file, text)?;
    Ok(file.display().to_string())
}
