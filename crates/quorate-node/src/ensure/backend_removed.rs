//! Ensures that the load balancer no longer forwards to an API server. Removing the backend from the configuration drains it: it gets no new
//! connections, and keeps the open ones until they end. Connections to other backends are not affected.

use std::time::{Duration, Instant};

use quorate_plan::{NodeName, Permit, state};
use serde_json::Value;

use super::{ANSWER_WITHIN, Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    network::balancer::{self, Status},
    system::{
        command::Command,
        durable::{self, FileError},
        paths::Paths,
    },
};

/// Time for open connections to end by themselves, as long as some still do.
const CONNECTIONS_END_WITHIN: Duration = Duration::from_secs(15);

/// If no connection has ended for this long, the rest are kept open by their clients. Only the API server can move those, when it stops, and it
/// completes their requests first.
const NONE_ENDS_FOR: Duration = Duration::from_millis(300);

/// Time for another API server to be up. After a restart, it has to report three times that it is ready.
const OTHER_UP_WITHIN: Duration = Duration::from_secs(20);

/// Time for the load balancer to reload its configuration.
const READ_WITHIN: Duration = Duration::from_secs(20);

impl Act for state::BackendRemoved {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let backend = &self.backend;
        let path = work.paths.balancer();
        let Some(mut config) = durable::read_json::<Value>(&path)? else {
            return Ok(());
        };
        if lists(&config, backend) {
            another_serves(work, &config, backend).await?;
            take_out(work.paths, &mut config, backend)?;
        }
        // Reload even if the file was already correct: a previous run may have been killed between writing and reloading.
        let reload = ["reload-or-restart", "quorate-lb.service"];
        work.tools
            .run(Command::new("systemctl", TOOL_WITHIN).args(reload))
            .await?;
        if lists_running(work, backend).await {
            work.wait_for(
                "the load balancer to reload its configuration",
                READ_WITHIN,
                || async {
                    match lists_running(work, backend).await {
                        true => Err(format!("it still sends connections to {backend}")),
                        false => Ok(()),
                    }
                },
            )
            .await?;
        }
        let within = CONNECTIONS_END_WITHIN.min(work.patience);
        let left = connections_end(work, backend, within).await;
        if left > 0 {
            work.progress.say(format!(
                "{left} connections continue until their clients or {backend} close them"
            ));
        }
        Ok(())
    }
}

fn backends(config: &Value) -> impl Iterator<Item = &Value> {
    config["backends"].as_array().into_iter().flatten()
}

fn lists(config: &Value, backend: &NodeName) -> bool {
    backends(config).any(|there| there["name"] == backend.as_str())
}

/// Checks that the load balancer keeps another backend that is up.
async fn another_serves(
    work: &Work<'_>,
    config: &Value,
    backend: &NodeName,
) -> Result<(), ActionError> {
    if backends(config).all(|there| there["name"] == backend.as_str()) {
        return Err(ActionError::new(
            format!("{backend} is the only API server behind the load balancer"),
            "run `quorate status` to see which apiservers are ready",
        ));
    }
    if told(work).await.is_none() {
        // The load balancer does not run, so it forwards no connections. It will start with the configuration in the file.
        return Ok(());
    }
    work.wait_for(
        "another apiserver to be up behind the load balancer",
        OTHER_UP_WITHIN,
        || async {
            let Some(status) = told(work).await else {
                return Err("the load balancer does not answer".to_owned());
            };
            let others = || {
                let named = |name: &str| name == backend.as_str();
                status.backends.iter().filter(move |b| !named(&b.name))
            };
            if others().any(balancer::Backend::serves) {
                return Ok(());
            }
            let seen: Vec<String> = others()
                .map(|other| format!("{} is {}", other.name, other.state))
                .collect();
            Err(crate::system::shown::line(&seen.join(", ")))
        },
    )
    .await
}

fn take_out(paths: &Paths, config: &mut Value, backend: &NodeName) -> Result<(), FileError> {
    let path = paths.balancer();
    config
        .get_mut("backends")
        .and_then(Value::as_array_mut)
        .ok_or_else(|| FileError::senseless(&path, "it is not a load balancer configuration"))?
        .retain(|there| there["name"] != backend.as_str());
    durable::write_json(&path, config)
}

/// The status of the load balancer. `None`: it does not respond.
async fn told(work: &Work<'_>) -> Option<Status> {
    let config: Value = durable::read_json(&work.paths.balancer()).ok()??;
    let socket = config["admin_socket"].as_str().unwrap_or(balancer::SOCKET);
    balancer::status(&work.paths.at(socket), ANSWER_WITHIN)
        .await
        .ok()
}

async fn lists_running(work: &Work<'_>, backend: &NodeName) -> bool {
    told(work).await.is_some_and(|status| {
        status
            .backends
            .iter()
            .any(|there| there.name == backend.as_str() && !there.leaving)
    })
}

/// Waits until the backend's connections have ended, or no more of them end. Returns how many are left.
async fn connections_end(work: &Work<'_>, backend: &NodeName, within: Duration) -> u32 {
    let began = Instant::now();
    let (mut said, mut changed) = (0, began);
    loop {
        let status = told(work).await;
        let of = |b: &&balancer::Backend| b.leaving && b.name == backend.as_str();
        let left: u32 = status
            .iter()
            .flat_map(|status| status.backends.iter().filter(of))
            .map(|backend| backend.connections)
            .sum();
        let are_kept = left == said && changed.elapsed() >= NONE_ENDS_FOR;
        if left == 0 || are_kept || began.elapsed() >= within {
            return left;
        }
        if said != left {
            (said, changed) = (left, Instant::now());
            work.progress
                .say(format!("{left} connections to {backend} are open"));
        }
        tokio::time::sleep(super::POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        network::balancer::tests::{STATUS, answering},
        testing,
    };

    const CONFIG: &str = r#"{"listen":"0.0.0.0:6443","backends":[
        {"name":"cp-1","address":"10.0.0.1:6443"},{"name":"cp-2","address":"10.0.0.2:6443"}],
        "health":{"ca_file":"/etc/quorate/ca.crt","rise":5}}"#;

    #[test]
    fn one_backend_goes_and_the_rest_stays() {
        let machine = testing::machine();
        let mut config: Value = serde_json::from_str(CONFIG).unwrap();
        let (one, other) = ("cp-2".parse().unwrap(), "cp-1".parse().unwrap());
        assert!(lists(&config, &one));
        take_out(&machine.paths, &mut config, &one).unwrap();
        let kept: Value = serde_json::from_str(&machine.read("/etc/quorate/lb.json")).unwrap();
        assert!(!lists(&kept, &one) && lists(&kept, &other));
        assert_eq!(kept["health"]["rise"], 5);
        take_out(&machine.paths, &mut config, &one).unwrap();
        let again: Value = serde_json::from_str(&machine.read("/etc/quorate/lb.json")).unwrap();
        assert_eq!(again, kept, "twice is once");
        assert!(take_out(&machine.paths, &mut Value::Null, &one).is_err());
    }

    #[tokio::test]
    async fn the_last_one_that_serves_stays() {
        let machine = testing::machine();
        machine.write("/etc/quorate/lb.json", CONFIG);
        let config: Value = serde_json::from_str(CONFIG).unwrap();
        let judge = async |config: &Value, backend: &str| {
            let backend: NodeName = backend.parse().unwrap();
            testing::with_work_async(&machine, "lb-1", async |work| {
                another_serves(work, config, &backend).await
            })
            .await
        };
        let mut alone = config.clone();
        alone["backends"].as_array_mut().unwrap().pop();
        let err = judge(&alone, "cp-1").await.unwrap_err();
        assert!(err.to_string().contains("is the only API server"), "{err}");
        // A load balancer that does not run forwards no connections.
        judge(&config, "cp-1").await.unwrap();

        let socket = machine.paths.at(balancer::SOCKET);
        let _running = answering(&socket, &STATUS.replace('\n', ""));
        judge(&config, "cp-2").await.unwrap();
        // cp-2 is dead, cp-4 is drained, and cp-3 is being removed.
        let err = judge(&config, "cp-1").await.unwrap_err();
        assert!(err.to_string().contains("cp-2 is dead"), "{err}");
    }

    #[tokio::test]
    async fn connections_are_waited_for_and_not_for_ever() {
        let machine = testing::machine();
        machine.write("/etc/quorate/lb.json", CONFIG);
        let backend: NodeName = "cp-3".parse().unwrap();
        let end = async |within_s| {
            let within = Duration::from_secs(within_s);
            testing::with_work_async(&machine, "lb-1", async |work| {
                connections_end(work, &backend, within).await
            })
            .await
        };
        assert_eq!(end(60).await, 0, "nobody tells");
        let socket = machine.paths.at(balancer::SOCKET);
        let running = answering(&socket, &STATUS.replace('\n', ""));
        assert_eq!(end(0).await, 2);
        let kept = tokio::time::timeout(Duration::from_secs(30), end(60)).await;
        assert_eq!(kept, Ok(2), "kept connections are not waited for");
        let (left, ()) = tokio::join!(end(60), async {
            tokio::task::yield_now().await;
            let mut status = running.status.lock().unwrap();
            *status = status.replace("\"connections\":2", "\"connections\":0");
        });
        assert_eq!(left, 0);
    }
}
