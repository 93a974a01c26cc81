//! Has a fault injected and reverted: by its host, or with the power switches of local hosts.

use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use quorate_exec::{DrillHosts, HostError};
use quorate_plan::{
    NodeName,
    drill::{DrillCall, DrillReply, Effect, Injection, Reverted},
};
use tokio::time::{Instant, sleep, timeout};

use crate::DrillError;

/// A forced reboot first writes the disk's cache.
const REBOOTS_WITHIN: Duration = Duration::from_secs(60);

/// What to do with a local host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switch {
    /// Stop it abruptly.
    PowerOff,
    /// Start it.
    PowerOn,
    /// Pause all its processes.
    Freeze,
    /// Resume them.
    Thaw,
}

/// The power switches of local hosts.
pub trait PowerSwitches {
    /// Switches these hosts at the same time, and verifies that.
    fn switch<'a>(
        &'a self,
        switch: Switch,
        nodes: &'a [NodeName],
    ) -> LocalBoxFuture<'a, Result<(), DrillError>>;
}

pub(crate) struct Injector<'a, H> {
    pub(crate) hosts: &'a H,
    pub(crate) local: Option<&'a dyn PowerSwitches>,
    pub(crate) victims: &'a [NodeName],
    pub(crate) injection: Injection,
}

impl<H: DrillHosts> Injector<'_, H> {
    /// Returns when the fault is in effect, with the time since it began.
    pub(crate) async fn inject(&self) -> Result<Duration, DrillError> {
        let (began, effect) = (Instant::now(), self.injection.fault.effect());
        match (effect, self.local) {
            (Effect::PowerOff(_), Some(local)) => {
                local.switch(Switch::PowerOff, self.victims).await?
            }
            (Effect::FreezeHost, Some(local)) => local.switch(Switch::Freeze, self.victims).await?,
            _ => {
                return match self
                    .call(DrillCall::Inject(Box::new(self.injection.clone())))
                    .await?
                {
                    DrillReply::Injected(_) if effect == Effect::Reboot => self.goes_down().await,
                    DrillReply::Injected(ago) => Ok(ago),
                    _ => Err(DrillError::NoEffect("the host has not confirmed it".into())),
                };
            }
        }
        Ok(began.elapsed())
    }

    /// Returns when the fault is gone. It may not have been injected.
    pub(crate) async fn revert(&self) -> Result<Reverted, DrillError> {
        match (self.injection.fault.effect(), self.local) {
            (Effect::PowerOff(_), Some(local)) => {
                local.switch(Switch::PowerOn, self.victims).await?
            }
            (Effect::FreezeHost, Some(local)) => local.switch(Switch::Thaw, self.victims).await?,
            (Effect::Reboot, _) => {}
            _ => return self.revert_on_host().await,
        }
        join_all(self.victims.iter().map(|node| self.hosts.disconnect(node))).await;
        Ok(Reverted::default())
    }

    async fn revert_on_host(&self) -> Result<Reverted, DrillError> {
        let revert = || self.call(DrillCall::Revert(self.injection.fence));
        // The connection may have been lost during the fault.
        let reply = match revert().await {
            Err(_) => revert().await,
            reply => reply,
        };
        let node = &self.injection.node.name;
        let source = match reply {
            Ok(DrillReply::Reverted(found)) => return Ok(found),
            Ok(_) => HostError::Failed {
                node: node.clone(),
                error: "unexpected reply".into(),
            },
            Err(error) => error,
        };
        Err(DrillError::NotReverted {
            node: node.clone(),
            after_s: self.injection.revert_after.as_secs(),
            source,
        })
    }

    async fn call(&self, call: DrillCall) -> Result<DrillReply, HostError> {
        self.hosts.drill(&self.injection.node.name, call).await
    }

    /// Waits until the host no longer responds. Its boot ID later proves the reboot.
    async fn goes_down(&self) -> Result<Duration, DrillError> {
        let began = Instant::now();
        while began.elapsed() < REBOOTS_WITHIN {
            let asked = Instant::now();
            if let Err(_) | Ok(Err(HostError::Unreachable { .. })) =
                timeout(Duration::from_secs(1), self.call(DrillCall::Leader)).await
            {
                return Ok(asked.elapsed());
            }
            sleep(Duration::from_millis(50)).await;
        }
        Err(DrillError::NoEffect(
            "the host has not begun to reboot, and may still do so".into(),
        ))
    }
}
