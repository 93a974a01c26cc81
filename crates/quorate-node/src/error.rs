//! Errors of actions. Start at [`ActionError`].

use quorate_backup::{archive::ArchiveError, bucket::BucketError, keys::KeyError};
use quorate_etcd::{EndpointError, EtcdError};
use quorate_kube::{ApplyError, KubeError, KubeconfigError};
use quorate_plan::{Missing, Refusal};

use crate::{
    seal::SealError,
    system::{command::CommandError, durable::FileError, shown},
};

/// Why an action failed or was not completed. Every action may be requested again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ActionError {
    /// A file could not be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// A tool failed.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// A request to etcd failed.
    #[error("etcd: {doing}")]
    Etcd {
        /// The failed action.
        doing: String,
        /// etcd's error.
        #[source]
        source: EtcdError,
    },
    /// The connection to etcd could not be configured.
    #[error("cannot create the etcd client")]
    EtcdEndpoint(#[from] EndpointError),
    /// A request to the API failed.
    #[error("the API: {doing}")]
    Kube {
        /// The failed action.
        doing: String,
        /// The API's error.
        #[source]
        source: KubeError,
    },
    /// A kubeconfig cannot be used.
    #[error("cannot create the API client")]
    Kubeconfig(#[from] KubeconfigError),
    /// A manifest could not be applied.
    #[error("the manifest was not applied")]
    Apply(#[from] ApplyError),
    /// A backup could not be encrypted.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The backup of a restore could not be extracted.
    #[error("the backup did not arrive")]
    Archive(#[from] ArchiveError),
    /// A scheduled backup did not reach its bucket.
    #[error("it is saved on the node, but was not uploaded")]
    Upload(#[source] BucketError),
    /// A secret from another host could not be opened.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// The machine does not have the state that the action needs.
    #[error("{problem}; {next}")]
    Unexpected {
        /// What is wrong, escaped.
        problem: String,
        /// The next action for the operator.
        next: String,
    },
    /// A condition was not met in time.
    #[error("waited {waited_s} s for {what}; last seen: {seen}")]
    Late {
        /// The condition.
        what: String,
        /// The duration of the wait, in seconds.
        waited_s: u64,
        /// The last observed state, escaped. It may have several lines.
        seen: String,
    },
    /// A guard does not allow the action.
    #[error("refused: {0}")]
    Refused(Box<Refusal>),
    /// A new version or new settings did not become healthy.
    #[error("{cause}\n{outcome}")]
    NotUpgraded {
        /// What failed.
        cause: String,
        /// The result of the rollback.
        outcome: String,
    },
}

impl ActionError {
    pub(crate) fn etcd(doing: impl Into<String>) -> impl FnOnce(EtcdError) -> Self {
        let doing = doing.into();
        move |source| Self::Etcd { doing, source }
    }

    pub(crate) fn kube(doing: impl Into<String>) -> impl FnOnce(KubeError) -> Self {
        let doing = doing.into();
        move |source| Self::Kube { doing, source }
    }

    pub(crate) fn no_marker() -> Self {
        Self::new(
            "this host has no ownership marker",
            "run `quorate apply`: it prepares hosts first",
        )
    }

    pub(crate) fn no_api_server() -> Self {
        Self::new(
            "this host runs no API server: it has no kube-apiserver.yaml with an --advertise-address",
            "run `quorate status` to see the control-plane nodes",
        )
    }

    /// `problem` is a sentence about what is wrong, and `next` tells the operator what to do.
    pub(crate) fn new(problem: impl AsRef<str>, next: impl Into<String>) -> Self {
        Self::Unexpected {
            problem: shown::line(problem.as_ref()),
            next: next.into(),
        }
    }

    /// Like [`Self::new`], with a cause that may be long, such as a program's output. It is shortened separately.
    pub(crate) fn because(
        problem: impl AsRef<str>,
        cause: impl AsRef<str>,
        next: impl Into<String>,
    ) -> Self {
        Self::Unexpected {
            problem: [problem.as_ref(), cause.as_ref()]
                .map(shown::line)
                .join(": "),
            next: next.into(),
        }
    }
}

impl From<Refusal> for ActionError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(Box::new(refusal))
    }
}

impl From<Missing> for ActionError {
    fn from(missing: Missing) -> Self {
        Refusal::from(missing).into()
    }
}
