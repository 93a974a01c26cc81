//! Ensures that a systemd timer runs the monitor on this host.

use quorate_plan::{Permit, spec::monitoring::AlertUrls, state};

use super::{Act, Work, load_balancer};
use crate::{
    error::ActionError,
    facts::monitor::{self, CONFIG, Config, SERVICE, STATE, State, TEXTFILE, TIMER, URLS},
    programs::binary,
    runtime::own_files,
    seal::SealedUrls,
    system::{durable, paths::Paths, textfile},
};

impl Act for state::Monitored {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let (paths, Some(settings)) = (work.paths, &self.settings) else {
            return remove(work).await;
        };
        let urls = settings
            .urls
            .as_ref()
            .map(|digest| urls(work, digest))
            .transpose()?;
        write_units(paths, &self.binary)?;
        if monitor::read::<AlertUrls>(&paths.state(URLS))? != urls {
            // The failures were those of other URLs.
            let state = monitor::read::<State>(&paths.state(STATE))?.unwrap_or_default();
            durable::remove(&paths.run(STATE))?;
            durable::write_json(
                &paths.state(STATE),
                &State {
                    failures: [].into(),
                    ..state
                },
            )?;
        }
        match &urls {
            Some(urls) => durable::write_json(&paths.state(URLS), urls)?,
            None => durable::remove(&paths.state(URLS))?,
        }
        durable::remove(&paths.run(URLS))?;
        work.systemctl(&["daemon-reload"]).await?;
        work.systemctl(&["enable", "--now", TIMER]).await?;
        let config = Config {
            cluster: work.claim.intent.spec.name.clone(),
            node: self.node.clone(),
            settings: settings.clone(),
            binary: self.binary.clone(),
        };
        Ok(durable::write_json(&paths.state(CONFIG), &config)?)
    }
}

/// The URLs with this digest: those that the host has, that the operator's machine has offered, or that another node has sealed.
fn urls(work: &Work<'_>, digest: &str) -> Result<AlertUrls, ActionError> {
    for file in [work.paths.state(URLS), work.paths.run(URLS)] {
        if let Some(urls) = monitor::urls(&file, digest)? {
            return Ok(urls);
        }
    }
    let sealed = work
        .open::<SealedUrls>()
        .ok()
        .and_then(|own| serde_json::from_slice::<AlertUrls>(&own.json).ok());
    sealed
        .filter(|urls| urls.digest() == digest)
        .ok_or_else(|| {
            ActionError::new(
                "this host has not received the monitor's URLs that the plan was made for",
                "run `quorate apply` on a machine that has the files which `monitoring` names",
            )
        })
}

/// The path at which units start the binary with this hash.
pub(super) fn program(paths: &Paths, hash: &str) -> Result<String, ActionError> {
    load_balancer::check(&paths.binaries().join(format!("quorate-{hash}")), hash)?;
    Ok(binary::install(paths, hash)?)
}

fn write_units(paths: &Paths, hash: &str) -> Result<(), ActionError> {
    let program = program(paths, hash)?;
    let head = "# Written by Quorate, which stops updating this file if you edit it.\n[Unit]\nDescription=Check of the Kubernetes control plane\n";
    // The levels keep systemd's own lines about each run out of the journal.
    let service = format!(
        "{head}StartLimitIntervalSec=0\n\n[Service]\nType=oneshot\nExecStart={program} node monitor\nTimeoutStartSec=90\nNice=10\nLimitCORE=0\n\
         SyslogIdentifier=quorate-monitor\nSyslogLevel=notice\nLogLevelMax=notice\n"
    );
    let timer = format!(
        "{head}\n[Timer]\nOnActiveSec=20\nOnUnitActiveSec=60\nAccuracySec=1s\n\n[Install]\nWantedBy=timers.target\n"
    );
    own_files::write(paths, own_files::unit(SERVICE), &service, 0o644)?;
    own_files::write(paths, own_files::unit(TIMER), &timer, 0o644)?;
    Ok(())
}

/// Removes the monitor. Its Lease goes with the Node.
pub(super) async fn remove(work: &Work<'_>) -> Result<(), ActionError> {
    let paths = work.paths;
    if paths.unit(TIMER).exists() {
        work.systemctl(&["disable", "--now", TIMER]).await?;
        own_files::remove(paths, own_files::unit(TIMER))?;
    }
    if paths.unit(SERVICE).exists() {
        work.systemctl(&["stop", SERVICE]).await?;
        own_files::remove(paths, own_files::unit(SERVICE))?;
        work.systemctl(&["daemon-reload"]).await?;
    }
    textfile::remove(paths, TEXTFILE)?;
    durable::remove(&paths.run(STATE))?;
    Ok([URLS, STATE, CONFIG]
        .into_iter()
        .try_for_each(|name| durable::remove(&paths.state(name)))?)
}
