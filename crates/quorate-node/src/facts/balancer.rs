//! The load balancer on this host: its configuration, its unit, and the backends to which it would forward connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::{Path, PathBuf},
};

use quorate_plan::{
    Missing, NodeName, Seen,
    observation::{Balancer, Unit},
};
use serde::Deserialize;

use super::{no_answer, patience, pki::ca_digest};
use crate::{
    network::balancer::{SOCKET, Status, status},
    system::{
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
};

/// The relevant part of its configuration.
#[derive(Deserialize)]
struct Config {
    listen: SocketAddr,
    #[serde(default)]
    backends: Vec<Backend>,
    #[serde(default)]
    health: Health,
    #[serde(default = "default_socket")]
    admin_socket: PathBuf,
}

#[derive(Deserialize)]
struct Backend {
    name: String,
    address: SocketAddr,
}

#[derive(Default, Deserialize)]
struct Health {
    ca_file: Option<PathBuf>,
}

fn default_socket() -> PathBuf {
    SOCKET.into()
}

pub(super) async fn look(paths: &Paths) -> Seen<Option<Balancer>> {
    let config: Config = match durable::read_derived_json(&paths.balancer()) {
        Ok(Some(config)) => config,
        Ok(None) => return Seen::now(None),
        Err(err) => return Seen::Unknown(no_answer("the balancer's configuration", &err)),
    };
    let (cluster_ca, binary) = match (ca(paths, &config), binary(paths)) {
        (Ok(ca), Ok(binary)) => (ca, binary),
        (Err(err), _) | (_, Err(err)) => {
            return Seen::Unknown(no_answer("the balancer's files", &err));
        }
    };
    let told = match status(&paths.at(&config.admin_socket), patience()).await {
        // Prefer its status to the configuration file: it may not have loaded a new file yet.
        Ok(status) => told(status),
        Err(_) => {
            let configured = config.backends.into_iter();
            let named = configured.map(|backend| Ok((own_name(&backend.name)?, backend.address)));
            named
                .collect::<Result<_, _>>()
                .map(|all| (all, BTreeSet::new()))
        }
    };
    let (backends, up) = match told {
        Ok(told) => told,
        Err(name) => {
            let why = format!("{name} is not the name of a control-plane node");
            return Seen::Unknown(Missing::unreadable("the balancer's backends", why));
        }
    };
    Seen::now(Some(Balancer {
        listen: config.listen,
        backends,
        up,
        active: false,
        cluster_ca,
        binary,
    }))
}

/// Adds the state of the load balancer's systemd unit.
pub(super) fn with_unit(
    balancer: Seen<Option<Balancer>>,
    units: &Seen<BTreeMap<String, Unit>>,
) -> Seen<Option<Balancer>> {
    match (balancer.get(), units.get()) {
        (Ok(Some(_)), Err(missing)) => Seen::Unknown(missing),
        (_, Ok(units)) => {
            let active = units.get("quorate-lb").is_some_and(|unit| unit.active);
            balancer.map(|balancer| balancer.map(|balancer| Balancer { active, ..balancer }))
        }
        (Ok(None) | Err(_), Err(_)) => balancer,
    }
}

fn ca(paths: &Paths, config: &Config) -> Result<Option<String>, FileError> {
    match &config.health.ca_file {
        Some(file) => ca_digest(&paths.at(file)),
        None => Ok(None),
    }
}

/// The hash in the name of the binary that the unit starts. Empty if that is not a Quorate binary, is lost, or is where SELinux forbids it.
fn binary(paths: &Paths) -> Result<String, FileError> {
    let unit = durable::read_text(&paths.unit("quorate-lb.service"))?.unwrap_or_default();
    let hash = binary_of_unit(&unit).unwrap_or_default();
    let is_lost = paths.is_host() && !crate::programs::binary::is_startable(paths, &unit, hash);
    Ok(if is_lost {
        String::new()
    } else {
        hash.to_owned()
    })
}

/// The files without which a configured load balancer does not start.
pub(super) fn needed_files(paths: &Paths) -> Result<Vec<String>, FileError> {
    const UNIT: &str = "/etc/systemd/system/quorate-lb.service";
    let Some(config) = durable::read_derived_json::<Config>(&paths.balancer())? else {
        return Ok(Vec::new());
    };
    let unit = durable::read_text(&paths.at(UNIT))?.unwrap_or_default();
    let program = binary_of_unit(&unit)
        .and(program_of(&unit))
        .map(str::to_owned);
    let ca = config.health.ca_file.map(|file| file.display().to_string());
    Ok([Some(UNIT.to_owned()), program, ca]
        .into_iter()
        .flatten()
        .collect())
}

/// The hash in the name of the program that this unit starts, if it is a Quorate binary.
pub(crate) fn binary_of_unit(unit: &str) -> Option<&str> {
    Path::new(program_of(unit)?)
        .file_name()?
        .to_str()?
        .strip_prefix("quorate-")
}

fn program_of(unit: &str) -> Option<&str> {
    unit.lines()
        .find_map(|line| line.strip_prefix("ExecStart="))?
        .split_whitespace()
        .next()
}

/// Parses a backend's name. It has to be exactly the name of its node, because Quorate removes backends by that name.
///
/// # Errors
/// The escaped name, if it is another one.
fn own_name(raw: &str) -> Result<NodeName, String> {
    let name = raw.parse().ok();
    name.filter(|name: &NodeName| name.as_str() == raw)
        .ok_or_else(|| shown::line(raw))
}

/// All backends, and those of them that serve.
type Told = (BTreeMap<NodeName, SocketAddr>, BTreeSet<NodeName>);

/// The backends from the load balancer's own status.
fn told(status: Status) -> Result<Told, String> {
    let (mut all, mut up) = (BTreeMap::new(), BTreeSet::new());
    for backend in status.backends.iter().filter(|backend| !backend.leaving) {
        let name = own_name(&backend.name)?;
        if backend.serves() || backend.suspected() {
            up.insert(name.clone());
        }
        all.insert(name, backend.address);
    }
    Ok((all, up))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn the_unit_names_its_binary() {
        let unit = "[Service]\nExecStart=/var/lib/quorate/bin/quorate-abc123 lb run --config /etc/quorate/lb.json\n";
        assert_eq!(binary_of_unit(unit), Some("abc123"));
        assert_eq!(binary_of_unit("ExecStart=/usr/bin/haproxy -f x\n"), None);
    }

    #[test]
    fn backends_that_are_up() {
        let status: Status =
            serde_json::from_str(crate::network::balancer::tests::STATUS).expect("a status");
        let (backends, up) = told(status).unwrap();
        assert_eq!(backends.len(), 4, "the one that leaves is none any more");
        assert_eq!(
            up,
            ["cp-1", "cp-5"].map(|name| name.parse().unwrap()).into()
        );
    }

    #[tokio::test]
    async fn a_balancer_from_its_files() {
        let machine = testing::machine();
        machine.write(
            "/etc/quorate/lb.json",
            r#"{"listen":"0.0.0.0:6443","backends":[{"name":"cp-1","address":"10.0.0.1:6443"}],"health":{"ca_file":"/etc/quorate/ca.crt"}}"#,
        );
        let seen = look(&machine.paths).await;
        let balancer = seen.get().unwrap().clone().unwrap();
        assert_eq!(balancer.backends.len(), 1);
        assert!(!balancer.active && balancer.up.is_empty());
        assert_eq!(balancer.cluster_ca, None, "the file it names is not there");
        let unit = Unit {
            active: true,
            enabled: true,
            state: "active/running".into(),
        };
        let units = Seen::now([("quorate-lb".to_owned(), unit)].into());
        let with = with_unit(seen.clone(), &units);
        assert!(with.get().unwrap().as_ref().unwrap().active);
        let unknown = Seen::Unknown(quorate_plan::Missing::not_looked("units"));
        assert!(with_unit(seen, &unknown).get().is_err());
        assert_eq!(with_unit(Seen::now(None), &unknown).get().unwrap(), &None);
        // Quorate could not remove this backend by its name. So it reports the backend instead of ignoring it.
        let others =
            r#"{"listen":"0.0.0.0:6443","backends":[{"name":"CP_1","address":"10.0.0.1:6443"}]}"#;
        machine.write("/etc/quorate/lb.json", others);
        let missing = look(&machine.paths).await;
        let missing = missing.get().unwrap_err().to_string();
        assert!(missing.contains("CP_1 is not the name"), "{missing}");
        machine.write("/etc/quorate/lb.json", "{");
        assert!(look(&machine.paths).await.get().is_err());
    }
}
