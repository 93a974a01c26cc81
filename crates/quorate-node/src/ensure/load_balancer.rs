//! Ensures that the load balancer runs on this host, from the binary with that hash. Before the cluster exists, it has no backends.
//!
//! The binary itself generates its systemd unit, so this module does not duplicate its content.

use quorate_plan::{Permit, state};
use std::{net::SocketAddr, path::Path};

use serde_json::{Value, json};

use super::{Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    facts::{binary_of_unit, usable},
    programs::bundle::{digest_of, is_id},
    runtime::own_files,
    system::{
        command::{Command, Tools},
        confinement::Confinement,
        durable::{self, FileError},
        paths::Paths,
        shown,
    },
};

const UNIT: &str = "quorate-lb.service";

impl Act for state::LoadBalancer {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let listen = self.listen;
        let binary = &self.binary;
        let program = work.paths.binaries().join(format!("quorate-{binary}"));
        check(&program, binary)?;
        let configured = configure(work.paths, listen)?;
        let runs = crate::programs::binary::install(work.paths, binary)?;
        let text = unit(work.tools, &program, binary, &runs).await?;
        let text = for_host(&text, Confinement::read(work.paths)?);
        let renewed = own_files::write(work.paths, own_files::unit(UNIT), &text, 0o644)?;
        let systemctl = |args: &[&str]| {
            work.tools
                .run(Command::new("systemctl", TOOL_WITHIN).args(args))
        };
        if renewed {
            systemctl(&["daemon-reload"]).await?;
        }
        systemctl(&["enable", UNIT]).await?;
        // A new listener or binary needs a new process. If no process runs, it is started.
        let verb = if renewed || configured {
            "restart"
        } else {
            "start"
        };
        systemctl(&[verb, UNIT]).await?;
        Ok(())
    }
}

/// Checks the binary. If the unit's binary were missing or different, the load balancer would fail at the next boot.
pub(super) fn check(program: &Path, binary: &str) -> Result<(), ActionError> {
    let next = "copy this run's binary to the host again";
    if !is_id(binary) {
        return Err(ActionError::because(
            "the binary's hash is not 64 hexadecimal digits",
            binary,
            next,
        ));
    }
    let seen = digest_of(program)?;
    if seen != binary {
        return Err(ActionError::new(
            format!("`{}` has hash {seen}, not {binary}", program.display()),
            next,
        ));
    }
    Ok(())
}

/// The systemd unit of the load balancer, from `program`, which is the binary that the unit runs.
async fn unit(
    tools: &Tools,
    program: &Path,
    binary: &str,
    runs: &str,
) -> Result<String, ActionError> {
    let ask = Command::new(program.to_string_lossy(), TOOL_WITHIN).args([
        "lb",
        "unit",
        "--program",
        runs,
        "--config",
        "/etc/quorate/lb.json",
    ]);
    let text = tools.run(ask).await?.text()?;
    // A later observation has to read the requested hash from the unit.
    if binary_of_unit(&text) == Some(binary) {
        Ok(text)
    } else {
        Err(ActionError::because(
            format!("`quorate lb unit` printed no unit that runs `{runs}`"),
            shown::tail(text.as_bytes()),
            "copy this run's binary to the host again",
        ))
    }
}

/// The unit without its lower OOM score, unless the host's components get one.
pub(super) fn for_host(unit: &str, host: Confinement) -> String {
    unit.split_inclusive('\n')
        .filter(|line| host.lowers_oom_scores() || !line.starts_with("OOMScoreAdjust="))
        .collect()
}

/// Sets the listener, and leaves the rest of the file unchanged unless its CA is lost. Returns whether it changed the file.
fn configure(paths: &Paths, listen: SocketAddr) -> Result<bool, ActionError> {
    let path = paths.balancer();
    let mut config: Value = durable::read_derived_json(&path)?.unwrap_or_else(|| json!({}));
    let object = config
        .as_object_mut()
        .ok_or_else(|| FileError::senseless(&path, "it is not an object"))?;
    let wanted = json!(listen);
    let ca = object
        .get("health")
        .and_then(|health| health["ca_file"].as_str());
    if let Some(ca) = ca
        && !usable::has_content(&paths.at(ca))?
    {
        // It would not start. The steps that add the backends bring the CA again.
        object.remove("backends");
        if let Some(health) = object.get_mut("health").and_then(Value::as_object_mut) {
            health.remove("ca_file");
        }
    } else if object.get("listen") == Some(&wanted) {
        return Ok(false);
    }
    object.insert("listen".to_owned(), wanted);
    object.entry("backends").or_insert_with(|| json!([]));
    durable::write_json(&path, &config)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn the_listener_is_set_and_the_rest_kept() {
        let machine = testing::machine();
        let listen = "0.0.0.0:6443".parse().unwrap();
        assert!(configure(&machine.paths, listen).unwrap());
        assert!(!configure(&machine.paths, listen).unwrap());
        machine.write(
            "/etc/quorate/lb.json",
            r#"{"listen":"0.0.0.0:1","backends":[{"name":"a","address":"10.0.0.1:6443"}],"health":{"rise":5}}"#,
        );
        assert!(configure(&machine.paths, listen).unwrap());
        let kept: Value = serde_json::from_str(&machine.read("/etc/quorate/lb.json")).unwrap();
        assert_eq!(kept["health"]["rise"], 5);
        assert_eq!(kept["backends"][0]["name"], "a");
        assert_eq!(kept["listen"], "0.0.0.0:6443");
        machine.write("/etc/quorate/lb.json", "[]");
        assert!(configure(&machine.paths, listen).is_err());
    }

    #[tokio::test]
    async fn the_program_is_asked_for_its_unit() {
        let machine = testing::machine();
        let program = machine.paths.binaries().join("x");
        let script = |text: &str| {
            machine.write("/var/lib/quorate/bin/x", format!("#!/bin/sh\n{text}\n"));
            let run = std::os::unix::fs::PermissionsExt::from_mode(0o700);
            std::fs::set_permissions(&program, run).unwrap();
        };
        let tools = Tools::default();
        let ask = || unit(&tools, &program, "abc", "/var/lib/quorate/bin/quorate-abc");
        script(r#"printf '%s\n' "[Service]" "ExecStart=$4 $1 run $5 $6""#);
        assert_eq!(
            ask().await.unwrap(),
            "[Service]\nExecStart=/var/lib/quorate/bin/quorate-abc lb run --config /etc/quorate/lb.json\n"
        );
        script("echo ExecStart=/var/lib/quorate/bin/quorate-def lb run");
        let err = ask().await.unwrap_err().to_string();
        assert!(
            err.contains("quorate-abc") && err.contains("quorate-def"),
            "{err}"
        );
        script("exit 3");
        assert!(ask().await.is_err());
    }

    #[test]
    fn only_the_binary_with_that_hash() {
        let machine = testing::machine();
        machine.write("/var/lib/quorate/bin/x", "binary");
        let program = machine.paths.binaries().join("x");
        let hash = digest_of(&program).unwrap();
        check(&program, &hash).unwrap();
        assert!(check(&program, &"0".repeat(64)).is_err());
        assert!(check(&program, "x lb run; true").is_err());
        assert!(check(&machine.paths.binaries().join("y"), &hash).is_err());
    }
}
