//! The requests of [`Hosts`] over SSH: the call for each, its time limit, the transfers before it, and the meaning of its responses.

use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

use quorate_base::{escape, timeouts::scaled};
use quorate_exec::{HostError, Hosts, Ticket};
use quorate_plan::{
    Claim, Ensure, Fence, Goal, HostState, MemberId, Missing, NodeName, Request, Sealed,
    SecretTransfer, Seen,
    control_plane::certificates::{Question, Reply},
    guard::admit::Recipient,
    observation::{Fencing, HostReport, Look, Receipt},
    protocol::check::{CheckCall, CheckReply},
    protocol::wire::{Answer, Call, ImageQuestion, Outcome, PortQuestion},
    spec::ports::Probe,
    state,
};
use tokio::time::{Instant, timeout_at};

use super::{
    Handled, Purpose, REPORT_MAX, SshHosts, failed, host_error, send::LocalBundle, transfer_error,
};

/// Time limit for a request that needs no work on the host.
const QUESTION_MAX: Duration = Duration::from_secs(30);

/// Time limit for a part of a check that waits for pods.
const CHECK_MAX: Duration = Duration::from_secs(180);

/// Time limit for encrypting a secret. A join token has to be created with the API first.
const SEAL_MAX: Duration = Duration::from_secs(60);

/// How much longer than its own time limit an action may take before its channel counts as lost.
const ENSURE_SLACK: Duration = Duration::from_secs(60);

impl Hosts for SshHosts {
    async fn report(&self, on: &NodeName) -> Seen<HostReport> {
        let begun = Instant::now();
        let mut look = Look {
            etcd_device: self.common.etcd_devices.get(on).cloned(),
            ..self.common.look.clone()
        };
        if self.is_restoring.load(Ordering::Relaxed) {
            (look.endpoint, look.dns) = (None, None);
        }
        let call = Call::Report(look);
        let mut on_answer = |answer| match answer {
            Answer::Report(report) => Handled::End(Ok(report)),
            Answer::Failed { error } => Handled::End(Err(escape::line(&error))),
            _ => Handled::Strange("a report"),
        };
        let what = format!("host {on}");
        let asked = async {
            let host = self.host(on)?;
            if let Some(failure) = host.silence.cause() {
                return Err(failure);
            }
            let answer = self.ask(on, Purpose::Look, &call, &mut on_answer).await;
            answer.inspect_err(|failure| self.note_silence(host, failure))
        };
        match timeout_at(begun + scaled(REPORT_MAX), asked).await {
            Ok(Ok(Ok(report))) => Seen::now(*report),
            Ok(Ok(Err(detail))) => Seen::Unknown(Missing::no_answer(what, detail)),
            Ok(Err(failure)) => {
                let detail = failure.to_string();
                Seen::Unknown(if failure.is_lasting() {
                    Missing::no_answer(what, detail)
                } else {
                    Missing::not_yet(what, detail)
                })
            }
            Err(_) => {
                let copying = self
                    .hosts
                    .get(on)
                    .is_some_and(|host| host.copying.try_lock().is_err());
                let doing = if copying {
                    "; the binary is still being copied there, ask again"
                } else {
                    ""
                };
                Seen::Unknown(Missing::not_yet(
                    what,
                    format!("no answer within {} s{doing}", scaled(REPORT_MAX).as_secs()),
                ))
            }
        }
    }

    async fn logs(&self, on: &NodeName) -> Result<BTreeMap<String, String>, HostError> {
        let mut on_answer = |answer| match answer {
            Answer::Logs(logs) => Handled::End(Ok(logs)),
            Answer::Failed { error } => Handled::End(Err(failed(on, &error))),
            _ => Handled::Strange("logs"),
        };
        self.request(
            on,
            Purpose::Look,
            &Call::Logs,
            scaled(REPORT_MAX),
            &mut on_answer,
        )
        .await
    }

    async fn check(&self, on: &NodeName, call: CheckCall) -> Result<CheckReply, HostError> {
        let mut on_answer = |answer| match answer {
            Answer::Check(reply) => Handled::End(Ok(reply)),
            Answer::Failed { error } => Handled::End(Err(failed(on, &error))),
            _ => Handled::Strange("the result of a check"),
        };
        let within = match &call {
            CheckCall::Start(images) => CHECK_MAX + Duration::from_secs(images.len() as u64),
            CheckCall::Connect(..)
            | CheckCall::Serve(..)
            | CheckCall::End(_)
            | CheckCall::TestMonitor => CHECK_MAX,
            _ => QUESTION_MAX,
        };
        let call = Call::Check(Box::new(call));
        self.request(on, Purpose::Look, &call, scaled(within), &mut on_answer)
            .await
    }

    async fn probe(&self, on: &NodeName, question: PortQuestion) -> Result<Vec<Probe>, HostError> {
        let mut on_answer = |answer| match answer {
            Answer::Ports(failed) => Handled::End(Ok(failed)),
            _ => Handled::Strange("a list of ports"),
        };
        self.request(
            on,
            Purpose::Look,
            &Call::Ports(question),
            scaled(QUESTION_MAX),
            &mut on_answer,
        )
        .await
    }

    async fn ask_about_images(
        &self,
        on: &NodeName,
        question: ImageQuestion,
    ) -> Seen<BTreeMap<String, String>> {
        self.images_in_question(on, question).await
    }

    async fn claim(&self, on: &NodeName, claim: &Claim) -> Result<Fencing, HostError> {
        self.is_restoring.store(
            matches!(claim.intent.goal, Goal::Restore { .. }),
            Ordering::Relaxed,
        );
        let call = Call::Claim(Box::new(claim.clone()));
        self.request(on, Purpose::Act, &call, QUESTION_MAX, &mut |answer| {
            fenced(on, answer)
        })
        .await
    }

    async fn release(&self, on: &NodeName, fence: Fence) -> Result<(), HostError> {
        self.is_restoring.store(false, Ordering::Relaxed);
        let call = Call::Release(fence);
        self.request(on, Purpose::Act, &call, QUESTION_MAX, &mut |answer| {
            fenced(on, answer)
        })
        .await
        .map(|_fencing| ())
    }

    async fn recipient(&self, on: &NodeName) -> Result<Recipient, HostError> {
        // Use the channel that will transfer the encrypted secrets, because the private key only exists in that session.
        self.recipient_by(on, &Call::Recipient).await
    }

    async fn ticket(&self, on: &NodeName, ensure: &HostState) -> Result<Ticket, HostError> {
        let mut progress = |line| tracing::debug!(target: super::LOG_TARGET, %on, "{line}");
        self.deliver(on, ensure, &mut progress).await?;
        // A ticket is valid for minutes, and downloading a backup may take longer.
        let receipt = self.fetch(on, ensure, &mut progress).await?;
        let recipient = self.recipient_by(on, &Call::Ticket).await?;
        Ok(Ticket { recipient, receipt })
    }

    async fn certificates(&self, on: &NodeName, question: &Question) -> Result<Reply, HostError> {
        self.ask_about_certificates(on, question).await
    }

    async fn seal(
        &self,
        fence: Fence,
        what: &SecretTransfer,
        to: &Recipient,
    ) -> Result<Sealed, HostError> {
        let on = what.from();
        let call = Call::Seal {
            fence,
            what: what.clone(),
            to: to.clone(),
        };
        // Use the channel for observing, because the host may be executing an action.
        self.request(
            on,
            Purpose::Look,
            &call,
            SEAL_MAX,
            &mut |answer| match answer {
                Answer::Sealed(sealed) => Handled::End(Ok(sealed)),
                Answer::Refused(refusal) => Handled::End(Err(refused(on, refusal))),
                Answer::Failed { error } => Handled::End(Err(failed(on, &error))),
                Answer::Busy {
                    action,
                    since_ms,
                    fence,
                } => Handled::End(Err(busy(on, &action, since_ms, fence))),
                _ => Handled::Strange("something sealed"),
            },
        )
        .await
    }

    async fn hold_writes(
        &self,
        on: &NodeName,
        fence: Fence,
        leader: MemberId,
    ) -> Result<(), HostError> {
        let call = Call::HoldWrites { fence, leader };
        let mut on_answer = |answer| match answer {
            Answer::Done => Handled::End(Ok(())),
            Answer::Refused(refusal) => Handled::End(Err(refused(on, refusal))),
            Answer::Failed { error } => Handled::End(Err(failed(on, &error))),
            _ => Handled::Strange("the end of a hold"),
        };
        self.request(on, Purpose::Act, &call, QUESTION_MAX, &mut on_answer)
            .await
    }

    async fn ensure(
        &self,
        on: &NodeName,
        mut request: Request,
        progress: &mut dyn FnMut(String),
    ) -> Result<Outcome, HostError> {
        self.deliver(on, &request.ensure, progress).await?;
        request.receipt = self.fetch(on, &request.ensure, progress).await?;
        let within = scaled(Ensure::Host(request.ensure.clone()).limit() + ENSURE_SLACK);
        let purpose = if request.sealed.is_empty() {
            Purpose::Act
        } else {
            Purpose::ActAsBefore
        };
        let call = Call::Ensure(Box::new(request));
        self.request(on, purpose, &call, within, &mut |answer| match answer {
            Answer::Progress(line) => {
                progress(escape::line(&line));
                Handled::More
            }
            Answer::Outcome(outcome) => Handled::End(Ok(*outcome)),
            Answer::Refused(refusal) => Handled::End(Err(refused(on, refusal))),
            Answer::Busy {
                action,
                since_ms,
                fence,
            } => Handled::End(Err(busy(on, &action, since_ms, fence))),
            Answer::Failed { error } => Handled::End(Err(failed(on, &error))),
            _ => Handled::Strange("the outcome of an action"),
        })
        .await
    }
}

impl SshHosts {
    /// Transfers the images, bundle files and URLs that an action needs.
    async fn deliver(
        &self,
        on: &NodeName,
        ensure: &HostState,
        progress: &mut dyn FnMut(String),
    ) -> Result<(), HostError> {
        if let (HostState::Monitored(state), Some(urls)) = (ensure, &self.alert_urls)
            && state
                .settings
                .as_ref()
                .is_some_and(|own| own.urls == Some(urls.digest()))
        {
            return self
                .check(on, CheckCall::OfferUrls(urls.clone()))
                .await
                .map(drop);
        }
        if let HostState::RestoreStaged(_) = ensure {
            let sent = self.send_backup(on, progress).await;
            return sent.map_err(|failure| transfer_error(on, &failure));
        }
        if let HostState::Images(state::Images {
            images,
            of: Some(of),
            ..
        }) = ensure
        {
            return self.bring_images(on, of, images, progress).await;
        }
        let (HostState::Bundle(state::Bundle { id }), Some(dir)) = (ensure, &self.common.bundle)
        else {
            return Ok(());
        };
        let deliver = async {
            let access = self.host(on)?.access.look()?;
            LocalBundle::open(dir, id)?
                .deliver(&self.common.control, &access, progress)
                .await
        };
        deliver.await.map_err(|failure| host_error(on, &failure))
    }

    /// Downloads the host's backup, which the host's step requires.
    async fn fetch(
        &self,
        on: &NodeName,
        ensure: &HostState,
        progress: &mut dyn FnMut(String),
    ) -> Result<Option<Receipt>, HostError> {
        let (HostState::BackupOffHost(_), Some(backups)) = (ensure, &self.common.backups) else {
            return Ok(None);
        };
        let fetch = async {
            let access = self.host(on)?.access.look()?;
            let (control, hashes) = (&self.common.control, self.common.binaries.hashes());
            backups.fetch(control, &access, hashes, on, progress).await
        };
        fetch
            .await
            .map(Some)
            .map_err(|failure| transfer_error(on, &failure))
    }

    /// Sends one of the two calls that return a public key.
    async fn recipient_by(&self, on: &NodeName, call: &Call) -> Result<Recipient, HostError> {
        self.request(
            on,
            Purpose::Act,
            call,
            QUESTION_MAX,
            &mut |answer| match answer {
                Answer::Recipient(recipient) => Handled::End(Ok(recipient)),
                Answer::Failed { error } => Handled::End(Err(failed(on, &error))),
                _ => Handled::Strange("a recipient"),
            },
        )
        .await
    }
}

fn fenced(on: &NodeName, answer: Answer) -> Handled<Result<Fencing, HostError>> {
    match answer {
        Answer::Claimed(fencing) => Handled::End(Ok(*fencing)),
        Answer::Refused(refusal) => Handled::End(Err(refused(on, refusal))),
        Answer::Busy {
            action,
            since_ms,
            fence,
        } => Handled::End(Err(busy(on, &action, since_ms, fence))),
        Answer::Failed { error } => Handled::End(Err(failed(on, &error))),
        _ => Handled::Strange("the lock"),
    }
}

fn busy(on: &NodeName, action: &str, since_ms: u64, fence: Fence) -> HostError {
    HostError::Busy {
        node: on.clone(),
        action: escape::line(action),
        since_ms,
        fence,
    }
}

fn refused(node: &NodeName, refusal: Box<quorate_plan::Refusal>) -> HostError {
    HostError::Refused {
        node: node.clone(),
        refusal,
    }
}
