//! Ensures that etcd and the API server of this host serve: etcd reaches a quorum, and `/readyz` returns ok.

use quorate_plan::{Permit, control_plane::pods::API_SERVER, state};

use super::{ANSWER_WITHIN, Act, Work, apiserver, kubelet_exits};
use crate::{
    error::ActionError,
    facts::static_pods::kubelet_error,
    kubernetes::clients,
    system::{command::Tools, logs, paths::Paths, shown},
};

/// Number of bytes of a container's log to show if it does not start.
const LOG_BYTES: u64 = 4096;

impl Act for state::Serving {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let node = &self.node;
        let etcd = clients::etcd(work.paths, clients::LOCAL_ETCD)?;
        let api = clients::admin(work.paths, apiserver(node))?;
        let serving = work.wait("etcd and the apiserver to serve", || async {
            let (members, readyz) =
                tokio::join!(etcd.members(true, ANSWER_WITHIN), api.readyz(ANSWER_WITHIN));
            let etcd = match members {
                Ok(_) => None,
                Err(err) => Some(format!("etcd: {}", shown::chain(&err))),
            };
            let api = match readyz {
                Ok(readyz) if readyz.is_ready() => None,
                Ok(readyz) => Some(format!(
                    "/readyz: {}",
                    readyz_line(readyz.status, &readyz.body)
                )),
                Err(err) => Some(format!("apiserver: {}", shown::chain(&err))),
            };
            let missing: Vec<String> = [etcd, api].into_iter().flatten().collect();
            if missing.is_empty() {
                Ok(())
            } else {
                Err(shown::line(&missing.join("; ")))
            }
        });
        match kubelet_exits::unless_they_last_in_a_join(work, serving).await {
            Ok(()) => Ok(()),
            Err(err) => Err(Box::pin(with_logs(work.paths, work.tools, err)).await),
        }
    }
}

/// The failing checks in the response of `/readyz`. A new API server names none while it still refuses the request.
fn readyz_line(status: u16, body: &str) -> String {
    let failing: Vec<&str> = body
        .lines()
        .filter_map(|line| line.strip_prefix("[-]"))
        .collect();
    match failing.is_empty() {
        true => format!("HTTP status {status}"),
        false => failing.join(", "),
    }
}

/// Adds the last lines of the containers' logs to an error, or the kubelet's last error for a container that has none.
pub(super) async fn with_logs(paths: &Paths, tools: &Tools, err: ActionError) -> ActionError {
    let ActionError::Late {
        what,
        waited_s,
        mut seen,
    } = err
    else {
        return err;
    };
    for component in ["etcd", API_SERVER] {
        match log(paths, component) {
            Some(log) => seen.push_str(&format!("\nlast lines of {component}:\n{log}")),
            None => {
                let cause = match kubelet_error(tools, component).await {
                    Some(error) => format!(": {error}"),
                    None => String::new(),
                };
                seen.push_str(&format!(
                    "\n{component} was never started{cause}; look at `journalctl -u kubelet` there"
                ));
            }
        }
    }
    ActionError::Late {
        what,
        waited_s,
        seen,
    }
}

/// The last lines of the newest log of a static pod's container.
fn log(paths: &Paths, component: &str) -> Option<String> {
    Some(shown::tail(&logs::of_container(
        paths, component, LOG_BYTES,
    )?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    const JOURNALCTL: &str = r#"#!/bin/sh
echo 'E1226 10:00:00.000000 1 run.go:72] "command failed" err="swap is on"'
"#;

    #[tokio::test]
    async fn evidence_is_the_newest_log() {
        use std::{fs, os::unix::fs::PermissionsExt as _, time::SystemTime};

        let machine = testing::machine();
        machine.write("/bin/journalctl", JOURNALCTL);
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(machine.paths.at("/bin/journalctl"), executable).unwrap();
        let mut tools = Tools::default();
        tools.first = Some(machine.paths.at("/bin"));
        let late = || ActionError::Late {
            what: "x".into(),
            waited_s: 1,
            seen: "nothing".into(),
        };
        let text = with_logs(&machine.paths, &tools, late()).await.to_string();
        assert!(text.contains("etcd was never started"), "{text}");
        assert!(text.contains("swap is on"), "{text}");
        let pod = "/var/log/pods/kube-system_etcd-cp-1_abc/etcd";
        machine.write(&format!("{pod}/0.log"), "old\n");
        let old = fs::File::open(machine.paths.at(format!("{pod}/0.log"))).unwrap();
        old.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let long = format!(
            "{}\nfatal: \u{1b}member count is unequal\n",
            "x".repeat(9000)
        );
        machine.write(&format!("{pod}/1.log"), long);
        let text = with_logs(&machine.paths, &tools, late()).await.to_string();
        assert!(
            text.contains("fatal: \\u{1b}member count is unequal"),
            "{text}"
        );
        assert!(!text.contains("old"), "{text}");
    }

    #[test]
    fn failing_checks() {
        assert_eq!(readyz_line(403, "{}"), "HTTP status 403");
        assert_eq!(
            readyz_line(500, "[+]ping ok\n[-]etcd failed: x\nreadyz check failed"),
            "etcd failed: x"
        );
    }
}
