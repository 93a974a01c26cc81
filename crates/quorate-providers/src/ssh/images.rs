//! Gets the images that the cluster's nodes run for a host that is going to join. The host pulls them. Images that it cannot pull are transferred
//! through this machine from a node that has them, with the same content and name. So are those of which it got another build than the cluster's
//! node has. Start at [`Transfers::bring`].

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_base::escape;
use quorate_exec::HostError;
use quorate_plan::{
    Missing, NodeName, Seen,
    protocol::wire::{Answer, Call, ImageQuestion},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::Mutex,
    time::{Instant, timeout},
};

use super::{
    Handled, Purpose, REPORT_MAX, SshHosts,
    channel::{GREETING_MAX, Process, greeting},
    command::{Control, SshAccess, export_script, import_script, pull_script},
    failure::SshFailure,
    transfer_error,
};

/// Time limit for pulling one image. The host's own limit is shorter.
const PULL_MAX: Duration = Duration::from_secs(660);

/// How long a transfer may stall before the connection counts as lost.
const STALL_MAX: Duration = Duration::from_secs(60);

/// How long containerd may take to unpack an image after the transfer.
const UNPACK_MAX: Duration = Duration::from_secs(300);

/// Number of images to transfer at the same time: one travels while the host unpacks another. Each takes one of the ten sessions that `sshd` allows
/// on a connection.
const TRANSFERS_MAX: usize = 3;

/// Bytes per read.
const BLOCK_BYTES: usize = 1 << 20;

/// How often progress is reported.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// The source and target of a transfer.
pub(crate) struct Transfers<'a> {
    pub(crate) control: &'a Control,
    /// Hashes of the binaries on the hosts.
    pub(crate) hashes: &'a [String],
    /// The node that is asked first.
    pub(crate) of: &'a NodeName,
    pub(crate) from: &'a SshAccess,
    /// The hosts that are asked for an image that `of` lacks: a pod may never have run there.
    pub(crate) others: Vec<(&'a NodeName, SshAccess)>,
    pub(crate) to: &'a SshAccess,
    /// The processor of that host, as `uname -m` names it.
    pub(crate) processor: String,
    /// Shared by all targets. An export keeps a core of its source busy, and that node may have the cluster's only API server. Several at once
    /// can delay it until the controller manager and the scheduler lose their leases.
    pub(crate) exporting: &'a Mutex<()>,
}

/// The side on which a transfer failed.
enum Failed {
    /// Another source may work.
    Source(SshFailure),
    Target(SshFailure),
}

/// Tries `first`, then the other sources, until a transfer works or the target fails. If no source works, the error is that of `first`.
async fn from_any<S>(
    first: S,
    others: impl IntoIterator<Item = S>,
    mut transfer: impl AsyncFnMut(S) -> Result<(), Failed>,
) -> Result<(), SshFailure> {
    let mut reported = None;
    for source in [first].into_iter().chain(others) {
        match transfer(source).await {
            Ok(()) => return Ok(()),
            Err(Failed::Target(failure)) => return Err(failure),
            Err(Failed::Source(failure)) => reported = reported.or(Some(failure)),
        }
    }
    Err(reported.expect("the first source was tried"))
}

impl SshHosts {
    /// Asks a host about images. The host's own time limits are shorter than this one.
    pub(super) async fn images_in_question(
        &self,
        on: &NodeName,
        question: ImageQuestion,
    ) -> Seen<BTreeMap<String, String>> {
        let what = match question {
            ImageQuestion::Unexportable(_) | ImageQuestion::Ids(_) => format!("the images on {on}"),
            ImageQuestion::Unpullable { .. } => format!("the registries of {on}"),
        };
        let mut on_answer = |answer| match answer {
            Answer::Images(images) => Handled::End(Ok(images)),
            Answer::Failed { error } => Handled::End(Err(escape::line(&error))),
            _ => Handled::Strange("a list of images"),
        };
        let call = Call::Images(Box::new(question));
        let asked = self.ask(on, Purpose::Look, &call, &mut on_answer);
        let detail = match timeout(REPORT_MAX, asked).await {
            Ok(Ok(Ok(images))) => return Seen::now(images),
            Ok(Ok(Err(detail))) => detail,
            Ok(Err(failure)) => failure.to_string(),
            Err(_) => format!("no answer within {} s", REPORT_MAX.as_secs()),
        };
        Seen::Unknown(Missing::no_answer(what, detail))
    }

    /// Gets the images that a node of the cluster runs. The host pulls them, or this machine transfers them from a node that has them.
    pub(super) async fn bring_images(
        &self,
        on: &NodeName,
        of: &NodeName,
        images: &BTreeSet<String>,
        progress: &mut dyn FnMut(String),
    ) -> Result<(), HostError> {
        let bring = async {
            let (from, to) = (self.host(of)?.access.look()?, self.host(on)?.access.look()?);
            let others = self
                .hosts
                .iter()
                .filter(|(node, _)| *node != of && *node != on);
            let others = others.filter_map(|(node, host)| Some((node, host.access.look().ok()?)));
            let transfers = Transfers {
                control: &self.common.control,
                hashes: self.common.binaries.hashes(),
                processor: processor_of(&self.common.control, &to).await?,
                of,
                from: &from,
                others: others.collect(),
                to: &to,
                exporting: &self.exporting,
            };
            transfers.bring(images, progress).await?;
            let ids = |node| self.images_in_question(node, ImageQuestion::Ids(images.clone()));
            let (theirs, own) = tokio::join!(Box::pin(ids(of)), Box::pin(ids(on)));
            match (theirs.get(), own.get()) {
                (Ok(theirs), Ok(own)) => {
                    transfers
                        .replace(&other_builds(theirs, own), progress)
                        .await
                }
                (Err(missing), _) | (_, Err(missing)) => {
                    progress(format!(
                        "the builds were not compared with those of {of}: {missing}"
                    ));
                    Ok(())
                }
            }
        };
        bring.await.map_err(|failure| transfer_error(on, &failure))
    }
}

impl Transfers<'_> {
    /// Makes the host pull all images, and transfers those that it cannot pull.
    ///
    /// # Errors
    /// If an image can neither be pulled nor transferred. The error contains both reasons.
    pub(crate) async fn bring(
        &self,
        images: &BTreeSet<String>,
        progress: &mut dyn FnMut(String),
    ) -> Result<(), SshFailure> {
        // The references come from the cluster's objects and become words of a shell script.
        if let Some(odd) = images.iter().find(|image| !is_reference(image)) {
            return Err(SshFailure::Command {
                doing: "reading the cluster's images".into(),
                detail: format!("`{}` is not an image reference", escape::line(odd)),
            });
        }
        let lacking = self.pull(images, progress).await?;
        let progress = RefCell::new(progress);
        let copies = lacking
            .iter()
            .map(|(image, why)| self.copy(image, why, |line| (progress.borrow_mut())(line)));
        stream::iter(copies)
            .buffer_unordered(TRANSFERS_MAX)
            .try_collect()
            .await
    }

    /// Transfers an image from any node that has it. `why` is the reason why it could not be pulled.
    async fn copy(
        &self,
        image: &str,
        why: &str,
        mut progress: impl FnMut(String),
    ) -> Result<(), SshFailure> {
        let others = self.others.iter().map(|(node, access)| (*node, access));
        let transferred = from_any((self.of, self.from), others, async |(of, from)| {
            self.transfer(of, from, image, &mut progress).await
        })
        .await;
        transferred.map_err(|failure| match failure {
            SshFailure::Command { detail, .. } => SshFailure::Command {
                doing: format!("getting image {image}"),
                detail: format!(
                    "it could not be pulled ({why}), nor copied from {} ({detail}) or another node; let containerd there reach the registry, or \
                     import the image with `ctr --namespace k8s.io images import`",
                    self.of
                ),
            },
            failure => failure,
        })
    }

    /// Replaces the host's builds of these images by those of the node. A containerd that discards unpacked layers cannot export them. Then the host
    /// keeps what the registry provides under that name, which its kubelet would have pulled as well.
    async fn replace(
        &self,
        images: &[&str],
        progress: &mut dyn FnMut(String),
    ) -> Result<(), SshFailure> {
        let of = self.of;
        for image in images {
            progress(format!("{of} has another build of {image}: copying it"));
            match self.transfer(of, self.from, image, progress).await {
                Ok(()) => {}
                Err(Failed::Source(failure @ SshFailure::Command { .. })) => progress(format!(
                    "keeps another build of {image} than {of} has: {failure}"
                )),
                Err(Failed::Source(failure) | Failed::Target(failure)) => return Err(failure),
            }
        }
        Ok(())
    }

    /// Makes the host pull images. Returns those that failed, with the reasons.
    async fn pull(
        &self,
        images: &BTreeSet<String>,
        progress: &mut dyn FnMut(String),
    ) -> Result<Vec<(String, String)>, SshFailure> {
        let words: Vec<&str> = images.iter().map(String::as_str).collect();
        let script = pull_script(self.hashes, &words);
        let mut process = Process::start(self.control, self.to, &script)?;
        drop(process.stdin.take());
        let late = |seconds: Duration| SshFailure::TimedOut {
            detail: format!("pulling images: no answer within {} s", seconds.as_secs()),
        };
        let greeted = timeout(GREETING_MAX, greeting(&mut process, self.hashes)).await;
        if greeted.map_err(|_| late(GREETING_MAX))??.is_some() {
            return Err(SshFailure::NotGreeted {
                seen: "its binary was deleted".into(),
            });
        }
        let mut lacking = Vec::new();
        for image in images {
            let line = timeout(PULL_MAX, process.line()).await;
            let line = line.map_err(|_| late(PULL_MAX))?.ok().flatten();
            let Some(line) = line else {
                process.success("pulling images").await?;
                return Err(SshFailure::NotUnderstood {
                    expected: "a line for each image",
                    seen: "the end".into(),
                });
            };
            match line.split_once(' ') {
                Some(("have", pulled)) if pulled == image => progress(format!("has {image}")),
                Some(("lacks", rest)) if rest.split(' ').next() == Some(image) => {
                    let why = escape::line(rest[image.len()..].trim());
                    lacking.push((image.clone(), why));
                }
                _ => {
                    return Err(SshFailure::NotUnderstood {
                        expected: "the result of an image pull",
                        seen: escape::line(&line),
                    });
                }
            }
        }
        process.success("pulling images").await?;
        Ok(lacking)
    }

    async fn transfer(
        &self,
        of: &NodeName,
        from: &SshAccess,
        image: &str,
        progress: &mut dyn FnMut(String),
    ) -> Result<(), Failed> {
        let stalled = || SshFailure::TimedOut {
            detail: format!(
                "transferring {image}: no progress for {} s",
                STALL_MAX.as_secs()
            ),
        };
        let exporting = self.exporting.lock().await;
        let mut from = Process::start(self.control, from, &export_script(image, &self.processor))
            .map_err(Failed::Source)?;
        drop(from.stdin.take());
        let mut to =
            Process::start(self.control, self.to, &import_script()).map_err(Failed::Target)?;
        let mut stdin = to.stdin.take().expect("it was just started");
        let mut block = vec![0; BLOCK_BYTES];
        let (mut total, mut told) = (0, Instant::now());
        loop {
            let read = timeout(STALL_MAX, from.stdout.read(&mut block)).await;
            let read = read.map_err(|_| Failed::Source(stalled()))?.unwrap_or(0);
            if read == 0 {
                break;
            }
            match timeout(STALL_MAX, stdin.write_all(&block[..read])).await {
                Ok(Ok(())) => total += read,
                // The import ended early. Its own error explains why.
                Ok(Err(_)) => {
                    to.success("importing it").await.map_err(Failed::Target)?;
                    return Err(Failed::Target(SshFailure::Lost {
                        detail: format!("transferring {image}: the import ended early"),
                    }));
                }
                Err(_) => return Err(Failed::Target(stalled())),
            }
            if told.elapsed() >= PROGRESS_EVERY {
                told = Instant::now();
                let megabytes = total / 1_000_000;
                progress(format!("{image} from {of}: {megabytes} MB"));
            }
        }
        // If the export fails, the import fails as well, with a less helpful error. So check the export first.
        from.success("exporting it").await.map_err(Failed::Source)?;
        drop((stdin, exporting));
        while let Ok(Some(_)) = timeout(UNPACK_MAX, to.line())
            .await
            .map_err(|_| Failed::Target(stalled()))?
        {}
        to.success("importing it").await.map_err(Failed::Target)?;
        progress(format!("has {image} from {of}"));
        Ok(())
    }
}

/// The last line counts, because a login may print others.
async fn processor_of(control: &Control, access: &SshAccess) -> Result<String, SshFailure> {
    let mut process = Process::start(control, access, "uname -m")?;
    let mut last = String::new();
    let read = async {
        while let Ok(Some(line)) = process.line().await {
            last = line;
        }
    };
    timeout(GREETING_MAX, read)
        .await
        .map_err(|_| SshFailure::TimedOut {
            detail: format!("`uname`: no answer within {} s", GREETING_MAX.as_secs()),
        })?;
    process.success("asking for its processor").await?;
    Ok(last)
}

/// The images that both hosts have, with different IDs. The names come from hosts and become words of a shell script.
fn other_builds<'a>(
    theirs: &BTreeMap<String, String>,
    own: &'a BTreeMap<String, String>,
) -> Vec<&'a str> {
    own.iter()
        .filter(|(image, id)| theirs.get(*image).is_some_and(|other| other != *id))
        .map(|(image, _)| image.as_str())
        .filter(|image| is_reference(image))
        .collect()
}

/// Whether a text can be an image reference and has no special meaning in any shell.
fn is_reference(text: &str) -> bool {
    let mut bytes = text.bytes();
    bytes
        .next()
        .is_some_and(|byte| byte.is_ascii_alphanumeric())
        && text.len() <= 512
        && bytes.all(|byte| byte.is_ascii_alphanumeric() || b"._-/:@".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn other_nodes_are_asked_until_one_has_the_image_or_the_target_fails() {
        for (sources, expected, error) in [
            (["has", "has", "has"], 1, None),
            (["lacks", "off", "has"], 3, None),
            (["lacks", "off", "off"], 3, Some("lacks")),
            (["lacks", "disk full", "has"], 2, Some("disk full")),
        ] {
            let mut asked = 0;
            let [first, others @ ..] = sources;
            let result = from_any(first, others, async |source: &'static str| {
                asked += 1;
                let failure = SshFailure::Lost {
                    detail: source.into(),
                };
                match source {
                    "has" => Ok(()),
                    "disk full" => Err(Failed::Target(failure)),
                    _ => Err(Failed::Source(failure)),
                }
            })
            .await;
            let detail = match &result {
                Ok(()) => None,
                Err(SshFailure::Lost { detail }) => Some(detail.as_str()),
                Err(other) => panic!("{other}"),
            };
            assert_eq!((asked, detail), (expected, error), "{sources:?}");
        }
    }

    #[test]
    fn only_images_with_another_id_are_replaced() {
        let ids = |pairs: [(&str, &str); 4]| -> BTreeMap<String, String> {
            pairs
                .map(|(image, id)| (image.to_owned(), id.to_owned()))
                .into()
        };
        let theirs = ids([
            ("same:1", "a"),
            ("moved:1", "b"),
            ("$(x)", "c"),
            ("old:1", "d"),
        ]);
        let own = ids([
            ("same:1", "a"),
            ("moved:1", "x"),
            ("$(x)", "y"),
            ("new:1", "z"),
        ]);
        assert_eq!(other_builds(&theirs, &own), ["moved:1"]);
    }

    #[test]
    fn references_are_plain_words() {
        for good in [
            "registry.k8s.io/coredns/coredns:v1.13.1",
            "mirror:5000/a/b@sha256:0123",
            "busybox",
        ] {
            assert!(is_reference(good), "{good}");
        }
        for bad in ["", "-a", "a b", "$(x)", "a;b", "a'b", "a\nb", "/a"] {
            assert!(!is_reference(bad), "{bad:?}");
        }
    }
}
