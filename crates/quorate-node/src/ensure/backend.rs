//! Ensures that the load balancer forwards to an API server, and verifies it with the cluster's CA.

use std::net::SocketAddr;

use quorate_plan::{Permit, kubeadm::Peer, state};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::{Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    facts::certificate_digest,
    seal::ClusterCa,
    system::{
        command::Command,
        durable::{self, FileError},
        paths::{BALANCER_CA, Paths},
    },
};

impl Act for state::Backend {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let backend = &self.backend;
        let address = self.address;
        let own = durable::read(&work.paths.pki("ca.crt"))?;
        match own {
            // A control-plane node that runs the load balancer itself has the CA, so no other host sends it.
            Some(pem) if work.sealed.is_empty() => {
                let pem = Zeroizing::new(pem);
                place_ca(work.paths, &ClusterCa { pem })?;
            }
            Some(_) | None => {
                if !work.paths.at(BALANCER_CA).exists() || !work.sealed.is_empty() {
                    place_ca(work.paths, &work.open::<ClusterCa>()?)?;
                }
            }
        }
        configure(work.paths, backend, address)?;
        // Reload even if the file was already correct: a previous run may have been killed between writing and reloading. Connections stay open.
        let reload = ["reload-or-restart", "quorate-lb.service"];
        work.tools
            .run(Command::new("systemctl", TOOL_WITHIN).args(reload))
            .await?;
        Ok(())
    }
}

/// Stores the cluster's CA. If the load balancer already has backends, it belongs to a cluster, and its CA is not replaced by another one.
fn place_ca(paths: &Paths, ca: &ClusterCa) -> Result<(), ActionError> {
    let path = paths.at(BALANCER_CA);
    let there = durable::read(&path)?;
    // `certs renew --ca` replaces a CA by its re-signed certificate.
    if there.is_some_and(|there| quorate_backup::authority::are_the_same(&there, &ca.pem)) {
        return Ok(());
    }
    let config: Option<Value> = durable::read_json(&paths.balancer())?;
    let backends = config
        .as_ref()
        .and_then(|config| config["backends"].as_array());
    if let Some(digest) = certificate_digest(&path)?
        && backends.is_some_and(|backends| !backends.is_empty())
    {
        return Err(ActionError::new(
            format!("the load balancer verifies its backends with another CA, {digest}"),
            format!(
                "check which cluster this load balancer serves; to set it up again, remove `{}` and its backends",
                path.display()
            ),
        ));
    }
    // A certificate is public, so everyone may read it.
    Ok(durable::write(&path, &ca.pem, 0o644)?)
}

/// Adds the backend to the configuration. Returns whether the file was changed.
fn configure(paths: &Paths, backend: &Peer, address: SocketAddr) -> Result<bool, ActionError> {
    let path = paths.balancer();
    let mut config: Value = durable::read_json(&path)?.ok_or_else(|| {
        ActionError::new(
            "this host has no load balancer",
            "run `quorate apply` to set it up",
        )
    })?;
    let before = config.clone();
    let senseless = || FileError::senseless(&path, "it is not a load balancer configuration");
    let object = config.as_object_mut().ok_or_else(senseless)?;
    let backends = object.entry("backends").or_insert_with(|| json!([]));
    let backends = backends.as_array_mut().ok_or_else(senseless)?;
    let name = backend.name.as_str();
    let wanted = json!({ "name": name, "address": address });
    match backends.iter_mut().find(|there| there["name"] == name) {
        Some(there) => *there = wanted,
        None => backends.push(wanted),
    }
    let health = object.entry("health").or_insert_with(|| json!({}));
    health
        .as_object_mut()
        .ok_or_else(senseless)?
        .insert("ca_file".to_owned(), json!(BALANCER_CA));
    if config == before {
        return Ok(false);
    }
    durable::write_json(&path, &config)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn peer(name: &str) -> Peer {
        Peer {
            name: name.parse().unwrap(),
            address: "10.0.0.1".parse().unwrap(),
        }
    }

    fn ca() -> ClusterCa {
        let key = rcgen::KeyPair::generate().unwrap();
        let pem = rcgen::CertificateParams::default()
            .self_signed(&key)
            .unwrap()
            .pem();
        ClusterCa {
            pem: Zeroizing::new(pem.into_bytes()),
        }
    }

    #[test]
    fn backends_are_added_once_and_moved_with_their_address() {
        let machine = testing::machine();
        let address = "10.0.0.1:6443".parse().unwrap();
        assert!(
            configure(&machine.paths, &peer("cp-1"), address).is_err(),
            "no balancer here"
        );
        machine.write(
            "/etc/quorate/lb.json",
            r#"{"listen":"0.0.0.0:6443","health":{"rise":1}}"#,
        );
        assert!(configure(&machine.paths, &peer("cp-1"), address).unwrap());
        assert!(!configure(&machine.paths, &peer("cp-1"), address).unwrap());
        assert!(configure(&machine.paths, &peer("cp-2"), address).unwrap());
        assert!(
            configure(
                &machine.paths,
                &peer("cp-1"),
                "10.0.0.9:6443".parse().unwrap()
            )
            .unwrap()
        );
        let kept: Value = serde_json::from_str(&machine.read("/etc/quorate/lb.json")).unwrap();
        assert_eq!(kept["backends"].as_array().unwrap().len(), 2);
        assert_eq!(kept["backends"][0]["address"], "10.0.0.9:6443");
        assert_eq!(kept["health"], json!({ "rise": 1, "ca_file": BALANCER_CA }));
    }

    #[test]
    fn a_balancer_in_use_keeps_its_ca() {
        let machine = testing::machine();
        machine.write(
            "/etc/quorate/lb.json",
            r#"{"listen":"0.0.0.0:6443","backends":[]}"#,
        );
        place_ca(&machine.paths, &ca()).unwrap();
        let second = ca();
        place_ca(&machine.paths, &second).unwrap();
        configure(
            &machine.paths,
            &peer("cp-1"),
            "10.0.0.1:6443".parse().unwrap(),
        )
        .unwrap();
        place_ca(&machine.paths, &second).unwrap();
        let err = place_ca(&machine.paths, &ca()).unwrap_err();
        assert!(err.to_string().contains("with another CA"), "{err}");
        assert_eq!(machine.read(BALANCER_CA).as_bytes(), second.pem.as_slice());
    }
}
