//! Handles Ctrl-C during a command. Its effect depends on the current activity. Start at [`Interrupts::listen`].
//!
//! A command has only one handler. Between two handlers, Ctrl-C would be lost.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_exec::{Stop, StopSignal};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::watch,
};

use crate::{exit::Exit, failure::Failure, show::progress::Between};

/// The handler for Ctrl-C. Clones share it, and it stays active until the process ends.
#[derive(Clone, Debug)]
pub struct Interrupts(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    doing: Mutex<Doing>,
    /// Whether Ctrl-C was pressed while the activity could be cancelled at any moment.
    interrupted: watch::Sender<bool>,
}

/// The current activity.
#[derive(Debug)]
enum Doing {
    /// Observing, waiting or printing, which can be cancelled at any moment.
    Nothing,
    /// A thread waits for the answer to a question.
    Asking,
    /// A run acts on hosts.
    Running {
        stop: StopSignal,
        voice: Between,
        asked: bool,
    },
}

impl Interrupts {
    /// Installs the handler. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// If the signal handler cannot be installed.
    pub fn listen() -> Result<Self, Failure> {
        let signals = signal(SignalKind::interrupt()).map_err(|error| {
            Failure::doing(Exit::Unexpected, "could not listen for Ctrl-C", &error)
        })?;
        let listener = Self(Arc::new(Shared {
            doing: Mutex::new(Doing::Nothing),
            interrupted: watch::Sender::new(false),
        }));
        tokio::spawn(hear(signals, listener.0.clone()));
        Ok(listener)
    }

    /// Waits for Ctrl-C during an activity that can be cancelled. Returns immediately if it was already pressed.
    async fn interrupted(&self) {
        let mut received = self.0.interrupted.subscribe();
        received
            .wait_for(|interrupted| *interrupted)
            .await
            .expect("the sender lives in self");
    }

    /// Runs `work` until it is complete or Ctrl-C cancels it.
    ///
    /// # Errors
    /// If it was cancelled.
    pub async fn interruptible<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::select! {
            result = work => Ok(result),
            () = self.interrupted() => Err(Failure::silent(Exit::Interrupted)),
        }
    }

    /// Whether Ctrl-C was pressed during an activity that can be cancelled.
    pub fn received(&self) -> bool {
        *self.0.interrupted.borrow()
    }

    /// Notifies about each Ctrl-C during an activity that can be cancelled, or that ends on request, such as a Terraform process.
    pub fn presses(&self) -> watch::Receiver<bool> {
        self.0.interrupted.subscribe()
    }

    /// Asks a question. Until it is answered, Ctrl-C ends the process, because a blocking read cannot be cancelled.
    ///
    /// # Errors
    /// If Ctrl-C was pressed before the question.
    pub fn asking<T>(&self, ask: impl FnOnce() -> T) -> Result<T, Failure> {
        self.0.begin(Doing::Asking)?;
        let answer = ask();
        *self.0.doing() = Doing::Nothing;
        Ok(answer)
    }

    /// Until the returned value is dropped, the first Ctrl-C asks the run to stop at the next safe point, and the second one to stop immediately.
    ///
    /// # Errors
    /// If Ctrl-C was pressed before the run.
    pub fn stopping(&self, stop: StopSignal, voice: Between) -> Result<Stopping<'_>, Failure> {
        self.0.begin(Doing::Running {
            stop,
            voice,
            asked: false,
        })?;
        Ok(Stopping(self))
    }
}

/// The guard that [`Interrupts::stopping`] returns.
#[derive(Debug)]
#[must_use = "dropped, it is over"]
pub struct Stopping<'a>(&'a Interrupts);

impl Drop for Stopping<'_> {
    fn drop(&mut self) {
        *self.0.0.doing() = Doing::Nothing;
    }
}

impl Shared {
    /// Starts an activity, unless Ctrl-C was pressed during the previous one.
    fn begin(&self, what: Doing) -> Result<(), Failure> {
        let mut doing = self.doing();
        if *self.interrupted.borrow() {
            return Err(Failure::silent(Exit::Interrupted));
        }
        *doing = what;
        Ok(())
    }

    fn doing(&self) -> MutexGuard<'_, Doing> {
        self.doing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn hear(mut signals: Signal, shared: Arc<Shared>) {
    while signals.recv().await.is_some() {
        match &mut *shared.doing() {
            Doing::Nothing => {
                shared.interrupted.send_replace(true);
            }
            Doing::Asking => std::process::exit(Exit::Interrupted.code().into()),
            Doing::Running {
                stop,
                voice,
                asked: true,
            } => {
                voice.say("Stopping now. Hosts finish their current action.");
                stop.ask(Stop::Now);
            }
            Doing::Running { stop, voice, asked } => {
                voice.say(
                    "Stopping at the next safe point. Press Ctrl-C again to stop immediately.",
                );
                stop.ask(Stop::AtSafePoint);
                *asked = true;
            }
        }
    }
}
