//! Injects the fault of a drill on this host, and reverts it. Start at [`inject`].
//!
//! A fault begins only after its record is written and a systemd timer is armed, which reverts it without the operator. Record, timer and fault are
//! all in memory, so a reboot removes them too.

mod network;
mod signals;
mod storage;
mod units;

use std::{fs::File, path::PathBuf, time::Duration};

use quorate_base::{lock::FileLock, timeouts::scaled};
use quorate_plan::{
    Fence, MemberId, Refusal, Spec,
    drill::{Effect, Injection, Program, Reverted},
    observation::HostFacts,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    error::ActionError,
    facts::{self, maintenance::FAULT},
    kubernetes::clients,
    system::{
        command::{Command, TOOL_WITHIN, Tools},
        durable::{self, FileError},
        paths::Paths,
    },
};
use signals::Victim;

/// How long a fault may take to show, or to go.
const SHOWS_WITHIN: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Record {
    fence: Fence,
    action: Action,
}

/// A fault, with everything that is needed to revert it.
#[derive(Serialize, Deserialize)]
enum Action {
    Kill {
        victim: Victim,
        unit: Option<String>,
    },
    Freeze(Victim),
    Drop(network::Filter),
    Saturate,
    FullDisk {
        etcd: Victim,
        folder: PathBuf,
    },
    Quota,
}

/// Injects a fault that the guard has permitted, and returns how long ago it began. After an error, the record and the timer may remain.
pub(crate) async fn inject(
    paths: &Paths,
    injection: &Injection,
    spec: &Spec,
    facts: &HostFacts,
) -> Result<Duration, ActionError> {
    let manifests = facts.manifests.get()?;
    let find = |program| Victim::find(paths, program, manifests);
    let action = match injection.fault.effect() {
        Effect::Kill(program) => Action::Kill {
            victim: find(program).await?,
            unit: program.is_unit().then(|| program.name().to_owned()),
        },
        Effect::Freeze(program) => Action::Freeze(find(program).await?),
        Effect::Drop(traffic) => {
            Action::Drop(network::Filter::new(paths, traffic, injection, spec, facts).await?)
        }
        Effect::Saturate => Action::Saturate,
        Effect::FullDisk => Action::FullDisk {
            etcd: find(Program::Etcd).await?,
            folder: paths
                .at(clients::flag_of(manifests, "etcd", "data-dir").unwrap_or(facts::ETCD_DATA)),
        },
        Effect::Quota => Action::Quota,
        Effect::Reboot => return units::force_reboot().await.map(|()| Duration::ZERO),
        Effect::PowerOff(_) | Effect::FreezeHost => {
            return Err(Refusal::Unpermitted {
                action: injection.fault.name().into(),
            }
            .into());
        }
    };
    let program = crate::programs::binary::install(paths, &facts.machine.get()?.binary)?;
    units::rehearse(&program).await?;
    // However late this process is, the timer's revert comes after the injection.
    let _lock = lock(paths)?;
    units::arm(&program, injection.revert_after).await?;
    let record = Record {
        fence: injection.fence,
        action,
    };
    durable::write_json(&paths.run(FAULT), &record)?;
    let began = Instant::now();
    match &record.action {
        Action::Kill { victim, .. } => victim.kill().await,
        Action::Freeze(victim) => victim.freeze().await,
        Action::Drop(filter) => filter.add().await,
        Action::Saturate => units::saturate(paths, injection.revert_after).await,
        Action::FullDisk { etcd, folder } => storage::fill(paths, etcd, folder).await,
        Action::Quota => storage::set_alarm(paths, true).await,
    }?;
    Ok(began.elapsed())
}

/// Reverts whatever fault there is. The timer runs this.
///
/// # Errors
/// If the fault is still there. systemd then tries again.
pub async fn revert_fault(paths: &Paths) -> Result<(), ActionError> {
    revert(paths, None).await.map(drop)
}

/// Reverts the fault, unless it has another token.
pub(crate) async fn revert(paths: &Paths, fence: Option<Fence>) -> Result<Reverted, ActionError> {
    let _lock = lock(paths)?;
    let record: Option<Record> = durable::read_json(&paths.run(FAULT))?;
    let mut found = Reverted {
        started: None,
        was_gone: record
            .as_ref()
            .is_none_or(|record| fence.is_some_and(|fence| fence != record.fence)),
    };
    match record {
        Some(_) if found.was_gone => return Ok(found),
        Some(Record { action, .. }) => match action {
            Action::Kill {
                unit: Some(unit), ..
            } => found.started = units::start_if_stopped(&unit).await?.then_some(unit),
            Action::Kill { unit: None, .. } => {}
            Action::Freeze(victim) => victim.thaw().await?,
            Action::Drop(filter) => found.was_gone = !filter.remove().await?,
            Action::Saturate => units::stop(units::LOAD).await?,
            Action::FullDisk { etcd, folder } => storage::free(paths, &etcd, &folder).await?,
            Action::Quota => storage::set_alarm(paths, false).await?,
        },
        None => {}
    }
    durable::remove(&paths.run(FAULT))?;
    units::stop(units::TIMER).await?;
    Ok(found)
}

fn lock(paths: &Paths) -> Result<FileLock, FileError> {
    durable::private_folder(&paths.run(""))?;
    let path = paths.run("fault.lock");
    File::create(&path)
        .and_then(FileLock::exclusive)
        .map_err(FileError::new("lock", &path))
}

/// The leader that the local member follows.
pub(crate) async fn leader(paths: &Paths) -> Result<Option<MemberId>, ActionError> {
    let status = clients::etcd(paths, clients::LOCAL_ETCD)?
        .status(SHOWS_WITHIN)
        .await
        .map_err(ActionError::etcd("reading its status"))?;
    Ok(status.leader.map(|member| MemberId(member.0)))
}

/// The certificate of the local API server, by which a client recognises it behind a load balancer.
pub(crate) async fn certificate(paths: &Paths) -> Result<Vec<u8>, ActionError> {
    let address = clients::apiserver_address(&facts::manifests(paths)?)
        .ok_or_else(ActionError::no_api_server)?;
    let connection = clients::of_any_name(paths.pki("ca.crt"), address)?
        .open(SHOWS_WITHIN)
        .await
        .map_err(ActionError::kube("connecting"))?;
    Ok(connection.certificate().unwrap_or_default().to_vec())
}

/// Runs a program, and returns its output.
async fn run(program: &str, arguments: &[&str]) -> Result<String, ActionError> {
    Ok(Tools::default()
        .run(Command::new(program, TOOL_WITHIN).args(arguments))
        .await?
        .text()?
        .trim()
        .to_owned())
}

/// Waits until a fault shows, or is gone.
async fn verify<F: Future<Output = Result<bool, ActionError>>>(
    expected: &str,
    holds: impl Fn() -> F,
) -> Result<(), ActionError> {
    let (began, within) = (Instant::now(), scaled(SHOWS_WITHIN));
    while !holds().await? {
        if began.elapsed() > within {
            return Err(ActionError::new(
                format!("expected {expected} within {} s", within.as_secs()),
                "run `quorate status`",
            ));
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
