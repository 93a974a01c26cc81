//! With a kubeconfig, `quorate adopt` reads the nodes and the version from the API. It cannot assess the hosts, because none accepts the SSH keys
//! that this machine offers by default.

use std::{collections::BTreeSet, fs};

use anyhow::Result;

use super::{Cluster, NAME};
use crate::{
    convert::conversion::endpoint,
    harness::{foreign::FIRST_NODE, judge::same, stage::Stage},
};

pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let (hosts, file) = (&cluster.foreign.hosts, &cluster.file);
    let admin = stage.directory.join("admin.conf");
    fs::write(
        &admin,
        hosts.run(FIRST_NODE, "cat /etc/kubernetes/admin.conf")?,
    )?;
    let (admin, written) = (admin.display().to_string(), format!("{file}.via"));
    let empty = |host: &str| Ok::<_, anyhow::Error>(format!("{host}={}", hosts.address(host)?));
    let (second, third, balancer) = (empty("cp-2")?, empty("cp-3")?, empty("lb-1")?);
    let endpoint = endpoint(NAME);
    let adopted = stage.quorate(&[
        "adopt",
        &written,
        "--via",
        &admin,
        "--endpoint",
        &endpoint,
        "--join",
        &second,
        "--join",
        &third,
        "--balancer",
        &balancer,
    ])?;
    stage.check_eq(
        "`quorate adopt --via` says that no host could be checked",
        &adopted.status.code(),
        &Some(5),
    );
    let (by_hand, by_api) = (fs::read_to_string(file)?, fs::read_to_string(&written)?);
    let of = |text: &str| {
        let hosts = text.split("name: ").skip(1);
        let host = |rest: &str| {
            let (name, rest) = rest.split_once(", address: ")?;
            Some(format!("{name} {}", rest.split([',', ' ']).next()?))
        };
        hosts.filter_map(host).collect::<BTreeSet<String>>()
    };
    same(
        stage,
        "the file that it wrote has the same hosts as the manual one, with the workers from the API",
        &of(&by_api),
        &of(&by_hand),
    );
    let version = format!("kubernetes: {}\n", stage.kubernetes());
    stage.check("and the cluster's version", by_api.contains(&version));
    Ok(())
}
