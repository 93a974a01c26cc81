//! Backends that were removed from the configuration and still have connections. Start at [`Balancer::let_go`].

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::timeout;
use tracing::{info, warn};

use super::{Balancer, Control, Live};
use crate::worker::Command;

/// A removed backend, until either its removal or a reload takes it.
#[derive(Clone)]
pub(super) struct Leaving(Arc<Mutex<Option<Live>>>);

impl Leaving {
    fn lock(&self) -> MutexGuard<'_, Option<Live>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Balancer {
    /// Removes a backend once its connections have ended. Resets those that remain after `drain_max`. Health checks continue until then.
    pub(super) fn let_go(&self, control: &mut Control, live: Live, drain_max: Duration) {
        self.pool.set_leaving(live.id, true);
        let (pool, mailboxes) = (Arc::clone(&self.pool), Arc::clone(&self.mailboxes));
        let (places, backend) = (Arc::clone(&control.places), Arc::clone(&live.backend));
        let leaving = Leaving(Arc::new(Mutex::new(Some(live))));
        control.removed.retain(|other| other.lock().is_some());
        control.removed.push(leaving.clone());
        control.leaving.spawn(async move {
            let is_late = timeout(drain_max, backend.emptied()).await.is_err();
            let Some(mut live) = leaving.lock().take() else {
                return;
            };
            if is_late {
                warn!(
                    backend = backend.name,
                    connections = backend.live(),
                    "drain timed out: resetting the remaining connections"
                );
                mailboxes
                    .iter()
                    .for_each(|mailbox| mailbox.send(Command::Reset(Arc::clone(&backend))));
                backend.emptied().await;
            }
            live.unwatch();
            pool.forget(live.id);
            *places.lock().unwrap_or_else(PoisonError::into_inner) &= !(1 << backend.slot);
            info!(backend = backend.name, "removed");
        });
    }

    /// Cancels the removal of a backend that is in the configuration again, so that its connections stay. `None`: it has none left.
    pub(super) fn take_back(
        &self,
        control: &mut Control,
        name: &str,
        address: SocketAddr,
    ) -> Option<Live> {
        let is_it = |live: &mut Live| live.backend.name == name && live.backend.address == address;
        let mut removed = control.removed.iter();
        let live = removed.find_map(|leaving| leaving.lock().take_if(is_it))?;
        self.pool.set_leaving(live.id, false);
        Some(live)
    }
}
