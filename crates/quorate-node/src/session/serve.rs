//! Serves an operator's machine: first a greeting line, then frames. Start at [`serve`].

use std::{io, sync::Arc, time::Duration};

use nix::sys::resource::{Resource, setrlimit};
use quorate_plan::protocol::wire::{Answer, Call, GREETING, RelayedRequest};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    sync::mpsc,
};

use crate::{
    ensure::Progress,
    session::{
        Session,
        frame::{self, FrameError},
    },
    system::{durable::FileError, paths::Paths, shown},
};

/// By itself, sshd notices a lost connection only after two hours, and until then the lock could be neither taken nor broken.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(15);

/// Why serving ended early.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The running binary could not be read.
    #[error("cannot hash the running binary")]
    Binary(#[source] FileError),
    /// The greeting could not be written.
    #[error("cannot write to the channel")]
    Greeting(#[source] io::Error),
    /// The received data was no frame. The current action was completed.
    #[error("cannot read from the channel")]
    Frame(#[source] FrameError),
}

/// Serves one operator's machine until the connection closes. A running action is still completed. Its response is lost, but the next observation
/// shows the result.
///
/// # Errors
/// See [`ServeError`]. A closed connection is no error.
pub async fn serve<R, W>(input: R, mut output: W, paths: Paths) -> Result<(), ServeError>
where
    R: AsyncRead + Unpin + Send + 'static,
    W: AsyncWrite + Unpin,
{
    outlive_hangup();
    keep_memory_private();
    let session = Arc::new(Session::begin(paths).map_err(ServeError::Binary)?);
    let greeting = format!("{GREETING} {}\n", session.binary());
    output
        .write_all(greeting.as_bytes())
        .await
        .map_err(ServeError::Greeting)?;
    output.flush().await.map_err(ServeError::Greeting)?;

    let (send, mut calls) = mpsc::channel(1);
    tokio::spawn(listen(input, session.clone(), send));
    loop {
        let frame = match tokio::time::timeout(KEEP_ALIVE_EVERY, calls.recv()).await {
            Ok(Some(frame)) => frame,
            Ok(None) => break,
            Err(_) => {
                if session.holds_lock() {
                    say(&mut output, &Answer::KeepAlive).await;
                }
                continue;
            }
        };
        match frame {
            Ok(bytes) => answer(&session, &bytes, &mut output).await,
            Err(err) => {
                say(&mut output, &failed(&shown::chain(&err))).await;
                session.end().await;
                return Err(ServeError::Frame(err));
            }
        }
    }
    session.end().await;
    Ok(())
}

/// Reads frames while calls are handled, so that the session notices a closed connection during an action.
async fn listen<R: AsyncRead + Unpin>(
    mut input: R,
    session: Arc<Session>,
    calls: mpsc::Sender<Result<Vec<u8>, FrameError>>,
) {
    loop {
        let frame = frame::read(&mut input).await.transpose();
        let over = !matches!(frame, Some(Ok(_)));
        if over {
            session.disconnected();
        }
        if let Some(frame) = frame
            && calls.send(frame).await.is_err()
        {
            return;
        }
        if over {
            return;
        }
    }
}

async fn answer<W: AsyncWrite + Unpin>(session: &Session, frame: &[u8], output: &mut W) {
    let call: Call = match serde_json::from_slice(frame) {
        Ok(call) => call,
        Err(err) => {
            let text = format!("received an invalid request: {err}");
            return say(output, &failed(&shown::line(&text))).await;
        }
    };
    let (send, mut news) = mpsc::unbounded_channel();
    let progress = Progress(send);
    let answering = session.answer(call, &progress);
    tokio::pin!(answering);
    let answer = loop {
        tokio::select! {
            biased;
            Some(line) = news.recv() => say(output, &Answer::Progress(line)).await,
            answer = &mut answering => break answer,
        }
    };
    while let Ok(line) = news.try_recv() {
        say(output, &Answer::Progress(line)).await;
    }
    say(output, &answer).await;
}

fn failed(error: &str) -> Answer {
    Answer::Failed {
        error: error.to_owned(),
    }
}

/// Writes a response. If the connection is closed, the reader notices it.
async fn say<W: AsyncWrite + Unpin>(output: &mut W, answer: &Answer) {
    if let Err(err) = frame::write(output, answer).await
        && err.kind() == io::ErrorKind::Other
    {
        // The response is too long for a frame, and nothing has been written.
        let _ = frame::write(output, &failed(&shown::line(&err.to_string()))).await;
    }
}

/// Lets an action continue if its terminal or connection closes.
fn outlive_hangup() {
    // Registering a handler is enough to prevent the signal from ending the process.
    let _ = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup());
}

/// This process reads keys of CAs. Neither a core dump nor another process of the same user may contain them.
pub fn keep_memory_private() {
    // If one fails, the other still protects.
    let _ = setrlimit(Resource::RLIMIT_CORE, 0, 0);
    let _ = nix::sys::prctl::set_dumpable(false);
}

/// Executes one request without a session, for configuration management. This host must already have granted the fence and issued a ticket for the
/// request.
///
/// # Errors
/// If the running binary cannot be read. All other errors are in the response.
pub async fn run(
    relayed: RelayedRequest,
    paths: Paths,
    progress: &mut dyn FnMut(String),
) -> Result<Answer, ServeError> {
    outlive_hangup();
    keep_memory_private();
    let session = Session::begin(paths).map_err(ServeError::Binary)?;
    let (send, mut news) = mpsc::unbounded_channel();
    let sender = Progress(send);
    let answering = session.relayed(relayed, &sender);
    tokio::pin!(answering);
    loop {
        tokio::select! {
            biased;
            Some(line) = news.recv() => progress(line),
            answer = &mut answering => return Ok(answer),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs::File};

    use quorate_plan::{
        Claim, Fence, HostState, Observation, Operator, Request, Seen,
        kubeadm::Peer,
        observation::{HostMark, Look},
        protocol::wire::{FRAME_BYTES_MAX, Outcome},
        state,
    };
    use tokio::{
        io::{AsyncBufReadExt, BufReader, DuplexStream, ReadHalf, WriteHalf, split},
        task::JoinHandle,
    };

    use super::*;
    use crate::testing::{self, Machine};

    /// The operator's end of a connection.
    struct Channel {
        from: BufReader<ReadHalf<DuplexStream>>,
        to: WriteHalf<DuplexStream>,
        served: JoinHandle<Result<(), ServeError>>,
    }

    async fn open(machine: &Machine) -> Channel {
        let (ours, theirs) = tokio::io::duplex(1 << 20);
        let (input, output) = split(theirs);
        let served = tokio::spawn(serve(input, output, machine.paths.clone()));
        let (from, to) = split(ours);
        let mut from = BufReader::new(from);
        let mut greeting = String::new();
        from.read_line(&mut greeting).await.unwrap();
        let hash = greeting
            .strip_prefix("quorate-node ")
            .and_then(|rest| rest.strip_suffix('\n'))
            .unwrap();
        assert!(crate::programs::bundle::is_id(hash), "{greeting}");
        Channel { from, to, served }
    }

    impl Channel {
        async fn ask(&mut self, call: &Call) -> Answer {
            frame::write(&mut self.to, call).await.unwrap();
            self.next().await
        }

        async fn next(&mut self) -> Answer {
            loop {
                let bytes = frame::read(&mut self.from).await.unwrap().unwrap();
                match serde_json::from_slice(&bytes).unwrap() {
                    Answer::Progress(_) => {}
                    answer => return answer,
                }
            }
        }

        async fn close(mut self) -> Result<(), ServeError> {
            self.to.shutdown().await.unwrap();
            self.served.await.unwrap()
        }
    }

    fn claim(fence: u64, user: &str) -> Call {
        Call::Claim(Box::new(Claim {
            fence: Fence(fence),
            operator: Operator {
                user: user.into(),
                machine: "desk".into(),
                pid: 1,
                run: format!("{user}-{fence}"),
            },
            since: 0,
            intent: testing::intent(),
        }))
    }

    fn prepare(fence: u64) -> Call {
        Call::Ensure(Box::new(Request {
            fence: Fence(fence),
            ensure: HostState::Prepared(state::Prepared {
                mark: HostMark {
                    cluster: "demo".parse().unwrap(),
                    node: "cp-1".parse().unwrap(),
                    disposable: true,
                },
                sysctls: BTreeMap::new(),
                hosts_file: [("api.demo.internal".to_owned(), [10, 0, 0, 9].into())].into(),
            }),
            change: None,
            sealed: vec![],
            receipt: None,
            accepted: [].into(),
            peer_observations: Observation::default(),
        }))
    }

    fn outcome(answer: Answer) -> Outcome {
        match answer {
            Answer::Outcome(outcome) => *outcome,
            other => panic!("{other:?}"),
        }
    }

    /// Repeats a call while the host is locked. A process that another test starts inherits this host's lock until it executes its program.
    async fn when_free(channel: &mut Channel, call: &Call) -> Answer {
        for _ in 0..500 {
            match channel.ask(call).await {
                Answer::Busy { .. } => {
                    tokio::time::sleep(std::time::Duration::from_millis(10)).await
                }
                answer => return answer,
            }
        }
        panic!("busy for five seconds");
    }

    #[tokio::test]
    async fn a_session_from_greeting_to_outcome() {
        let machine = testing::machine();
        let mut channel = open(&machine).await;
        let look = Call::Report(Look {
            compatibility: false,
            proxy_mode: false,
            cluster: "demo".parse().unwrap(),
            endpoint: None,
            dns: None,
            etcd_device: None,
            conversion: None,
        });
        let Answer::Report(report) = channel.ask(&look).await else {
            panic!("no report");
        };
        assert_eq!(report.facts.mark.get().unwrap(), &None);

        let Answer::Failed { error } = channel.ask(&prepare(1)).await else {
            panic!("acted without a claim");
        };
        assert!(error.contains("has not granted fencing token 1"), "{error}");
        let Answer::Claimed(fencing) = channel.ask(&claim(1, "ann")).await else {
            panic!("not claimed");
        };
        assert!(fencing.connected);

        let first = outcome(when_free(&mut channel, &prepare(1)).await);
        assert_eq!(first.changed.len(), 2, "{:?}", first.changed);
        assert!(first.report.facts.mark.get().unwrap().is_some());
        let second = outcome(when_free(&mut channel, &prepare(1)).await);
        assert!(second.changed.is_empty(), "{:?}", second.changed);
        assert!(!machine.paths.run("action.json").exists());

        let Answer::Claimed(fencing) = channel.ask(&Call::Release(Fence(1))).await else {
            panic!("not released");
        };
        assert!(!fencing.connected && fencing.claim.is_none());
        assert!(matches!(
            when_free(&mut channel, &prepare(1)).await,
            Answer::Failed { .. }
        ));
        channel.close().await.unwrap();
    }

    #[tokio::test]
    async fn a_superseded_operator_is_refused() {
        let machine = testing::machine();
        let mut ann = open(&machine).await;
        ann.ask(&claim(1, "ann")).await;
        let mut bob = open(&machine).await;
        let answer = bob.ask(&claim(2, "bob")).await;
        assert!(
            matches!(answer, Answer::Refused(_)),
            "ann is there: {answer:?}"
        );
        // Ann's connection is closed. Her session's lock is released with it.
        ann.to.shutdown().await.unwrap();
        ann.served.await.unwrap().unwrap();
        let answer = bob.ask(&claim(2, "bob")).await;
        assert!(matches!(answer, Answer::Claimed(_)), "{answer:?}");
        let mut again = open(&machine).await;
        let answer = again.ask(&prepare(1)).await;
        assert!(matches!(answer, Answer::Refused(_)), "{answer:?}");
        outcome(bob.ask(&prepare(2)).await);
        again.close().await.unwrap();
        bob.close().await.unwrap();
    }

    #[tokio::test]
    async fn a_running_action_is_finished_when_the_channel_closes() {
        let machine = testing::machine();
        let mut channel = open(&machine).await;
        channel.ask(&claim(1, "ann")).await;
        frame::write(&mut channel.to, &prepare(1)).await.unwrap();
        channel.close().await.unwrap();
        assert!(machine.paths.state("mark.json").exists());
        assert!(
            machine
                .read("/etc/hosts")
                .contains("10.0.0.9 api.demo.internal")
        );
    }

    #[tokio::test]
    async fn an_action_of_another_session_is_told_and_not_joined() {
        let machine = testing::machine();
        let mut channel = open(&machine).await;
        channel.ask(&claim(7, "ann")).await;
        let lock = File::create(machine.paths.run("lock")).unwrap();
        lock.lock().unwrap();
        machine.write(
            "/run/quorate/action.json",
            r#"{"action":"kubelet runs","sinceMs":1,"fence":6}"#,
        );
        let answer = channel.ask(&prepare(7)).await;
        let Answer::Busy {
            action,
            since_ms,
            fence,
        } = answer
        else {
            panic!("{answer:?}");
        };
        assert_eq!((action.as_str(), fence), ("kubelet runs", Fence(6)));
        assert!(since_ms > 0);
        assert!(!machine.paths.state("mark.json").exists());
        drop(lock);
        outcome(when_free(&mut channel, &prepare(7)).await);
        channel.close().await.unwrap();
    }

    #[tokio::test]
    async fn garbage_is_told_and_too_much_of_it_ends_the_session() {
        let machine = testing::machine();
        let mut channel = open(&machine).await;
        for garbage in ["", "{", "[1]", "{\"nosuch\":1}", "\"\u{1b}[2J\""] {
            let mut bytes = u32::try_from(garbage.len()).unwrap().to_be_bytes().to_vec();
            bytes.extend_from_slice(garbage.as_bytes());
            channel.to.write_all(&bytes).await.unwrap();
            let answer = channel.next().await;
            let Answer::Failed { error } = answer else {
                panic!("{garbage}: {answer:?}");
            };
            assert!(!error.contains('\u{1b}'), "{error}");
        }
        assert!(matches!(
            channel.ask(&Call::Recipient).await,
            Answer::Recipient(_)
        ));
        channel
            .to
            .write_all(&(FRAME_BYTES_MAX + 1).to_be_bytes())
            .await
            .unwrap();
        assert!(matches!(channel.next().await, Answer::Failed { .. }));
        let result = channel.served.await.unwrap();
        assert!(matches!(result, Err(ServeError::Frame(_))), "{result:?}");
    }

    #[tokio::test]
    async fn a_channel_that_breaks_within_a_frame_ends_the_session() {
        let machine = testing::machine();
        let mut channel = open(&machine).await;
        channel.to.write_all(b"\0\0\x01").await.unwrap();
        let result = channel.close().await;
        assert!(matches!(result, Err(ServeError::Frame(_))), "{result:?}");
    }

    #[tokio::test]
    async fn one_request_without_a_session() {
        let machine = testing::machine();
        let ask = async |ticket: Answer| {
            let (Answer::Recipient(ticket), Call::Ensure(request)) = (ticket, prepare(1)) else {
                panic!("no ticket");
            };
            let relayed = RelayedRequest {
                ticket,
                request: *request,
                peer_observations: None,
            };
            run(relayed, machine.paths.clone(), &mut drop)
                .await
                .unwrap()
        };
        let mut channel = open(&machine).await;
        let ticket = channel.ask(&Call::Ticket).await;
        let Answer::Failed { error } = ask(ticket).await else {
            panic!("acted without a claim");
        };
        assert!(error.contains("has not granted fencing token 1"), "{error}");
        channel.ask(&claim(1, "ann")).await;
        let ticket = channel.ask(&Call::Ticket).await;
        channel.close().await.unwrap();
        outcome(ask(ticket.clone()).await);
        let Answer::Failed { error } = ask(ticket).await else {
            panic!("a ticket was good twice");
        };
        assert!(error.contains("was already used"), "{error}");
    }

    /// Observations must not become younger during the transfer: a laptop that was suspended sends old ones.
    #[tokio::test]
    async fn peer_observations_grow_older_on_their_way() {
        let machine = testing::machine();
        let mut channel = open(&machine).await;
        channel.ask(&claim(1, "ann")).await;
        let Answer::Recipient(ticket) = channel.ask(&Call::Ticket).await else {
            panic!("no ticket");
        };
        channel.close().await.unwrap();
        // As if the ticket had been issued two minutes earlier.
        let file = machine.paths.run("tickets").join(&ticket.0);
        let text = std::fs::read_to_string(&file).unwrap();
        let (issued, identity) = text.split_once(' ').unwrap();
        let issued: u64 = issued.parse().unwrap();
        let earlier = issued.checked_sub(120_000).expect("booted two minutes ago");
        std::fs::write(&file, format!("{earlier} {identity}")).unwrap();
        machine.write(
            "/var/lib/quorate/mark.json",
            r#"{"cluster":"demo","node":"lb-1","disposable":true}"#,
        );
        let backend = Peer {
            name: "cp-1".parse().unwrap(),
            address: [10, 0, 0, 1].into(),
        };
        let view = testing::ready_api();
        let mut peer_observations = Observation::default();
        peer_observations
            .api
            .insert(backend.name.clone(), Seen::now(Some(view)));
        let relayed = RelayedRequest {
            ticket,
            request: Request {
                fence: Fence(1),
                ensure: HostState::Backend(state::Backend {
                    backend,
                    address: ([10, 0, 0, 1], 6443).into(),
                }),
                change: None,
                sealed: vec![],
                receipt: None,
                accepted: [].into(),
                peer_observations: Observation::default(),
            },
            peer_observations: Some(peer_observations),
        };
        let answer = run(relayed, machine.paths.clone(), &mut drop)
            .await
            .unwrap();
        let Answer::Refused(refusal) = answer else {
            panic!("{answer:?}");
        };
        assert!(
            refusal.to_string().contains("a recent observation"),
            "{refusal}"
        );
    }
}
