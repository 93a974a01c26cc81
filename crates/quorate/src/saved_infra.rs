//! Saved Terraform plans. A plan is only valid for the cluster file and the etcd members at the time of its approval. Start at [`SavedInfra`].
//!
//! A Terraform plan may contain sensitive values. So only its owner can read the file, and it is deleted when the plan is applied.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use quorate_base::sha256::Sha256;
use quorate_infra::terraform_cli::ToolVersion;
use quorate_plan::{ClusterName, MemberId, Observation, Quorum};
use serde::{Deserialize, Serialize};

use crate::{
    cluster::Configured,
    exit::Exit,
    failure::Failure,
    saved::{parse_saved, write_saved},
    show::json::API_VERSION,
    text_file,
};

/// Value of `kind` in the file.
const KIND: &str = "SavedInfraPlan";

/// Maximum size of the file in bytes. Terraform compresses plans, and that of a cluster has less than a megabyte.
const BYTES_MAX: u64 = 64 << 20;

/// The content of a saved Terraform plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SavedInfra {
    api_version: String,
    kind: String,
    /// Absolute path of the cluster file.
    pub cluster_file: PathBuf,
    cluster_file_sha256: String,
    /// The cluster on these machines, if there was one.
    pub cluster: Option<ClusterName>,
    /// Its observed etcd members.
    pub members: Members,
    /// The Terraform program that created the plan.
    pub terraform: ToolVersion,
    plan_sha256: String,
    plan: Packed,
}

/// The observed etcd members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "seen")]
pub enum Members {
    /// Terraform's state contains no cluster, so that there was nothing to observe.
    NoCluster,
    /// The members could not be determined.
    Unknown,
    /// No observed host runs etcd.
    NoEtcd,
    /// The members are known.
    #[serde(rename_all = "camelCase")]
    Known {
        /// The etcd cluster ID.
        cluster_id: String,
        /// Members by ID.
        members: BTreeMap<MemberId, Member>,
    },
}

/// An etcd member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Member {
    /// Its peer URLs.
    pub peer_urls: BTreeSet<String>,
    /// Whether it is a learner.
    pub learner: bool,
}

/// Terraform's plan file in base64.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
struct Packed(String);

impl std::fmt::Debug for Packed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Packed")
    }
}

impl Members {
    /// The members in an observation.
    pub fn of(seen: &Observation) -> Self {
        match Quorum::of(seen) {
            Ok(None) => Self::NoEtcd,
            Err(_) => Self::Unknown,
            Ok(Some(quorum)) => Self::Known {
                cluster_id: quorum.cluster_id,
                members: quorum
                    .members
                    .into_iter()
                    .map(|(id, member)| {
                        let kept = Member {
                            peer_urls: member.peer_urls,
                            learner: member.learner,
                        };
                        (id, kept)
                    })
                    .collect(),
            },
        }
    }

    /// A short description.
    pub fn words(&self) -> String {
        match self {
            Self::NoCluster => "no cluster".to_owned(),
            Self::Unknown => "no answer".to_owned(),
            Self::NoEtcd => "no etcd".to_owned(),
            Self::Known { members, .. } => {
                let each = members.iter().map(|(id, member)| {
                    let urls: Vec<&str> = member.peer_urls.iter().map(String::as_str).collect();
                    let learner = if member.learner { ", a learner" } else { "" };
                    format!("{id} ({}{learner})", urls.join(" "))
                });
                let each: Vec<String> = each.collect();
                quorate_base::escape::line(&each.join(", "))
            }
        }
    }
}

/// SHA-256 in hexadecimal.
pub fn digest(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}

impl SavedInfra {
    /// Creates the content for a new plan.
    pub fn new(
        configured: &Configured,
        cluster: Option<&ClusterName>,
        members: &Members,
        terraform: ToolVersion,
        plan: &[u8],
    ) -> Self {
        Self {
            api_version: API_VERSION.into(),
            kind: KIND.into(),
            cluster_file: configured.path.clone(),
            cluster_file_sha256: digest(configured.text.as_bytes()),
            cluster: cluster.cloned(),
            members: members.clone(),
            terraform,
            plan_sha256: digest(plan),
            plan: Packed(BASE64_STANDARD.encode(plan)),
        }
    }

    /// Writes the file, or replaces an existing one. Only its owner can read it, even if others could read the replaced file.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), Failure> {
        write_saved(path, "plan", self)
    }

    /// Reads a saved plan.
    ///
    /// # Errors
    /// If it cannot be read or is not a saved plan.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let text = text_file::read_up_to(BYTES_MAX, "the plan", path)?;
        let no_plan = |detail: String| {
            Failure::usage(format!(
                "`{}` is not a saved plan: {detail}",
                path.display()
            ))
            .hint("use -f for a cluster file; `quorate infra plan --out FILE` saves a plan")
        };
        parse_saved(&text, KIND).map_err(no_plan)
    }

    /// Returns Terraform's plan if neither the plan nor the cluster file has changed.
    ///
    /// # Errors
    /// If one of them has changed. The message says which.
    pub fn plan(&self, configured: &Configured) -> Result<Vec<u8>, Failure> {
        if digest(configured.text.as_bytes()) != self.cluster_file_sha256 {
            return Err(unfit(format!(
                "the cluster file `{}` has changed",
                configured.path.display()
            )));
        }
        let plan = BASE64_STANDARD.decode(&self.plan.0).ok();
        let plan = plan.filter(|plan| digest(plan) == self.plan_sha256);
        plan.ok_or_else(|| unfit("the plan in it is damaged"))
    }

    /// Checks that the plan was approved for this cluster with these members.
    ///
    /// # Errors
    /// If not. The message contains the difference.
    pub fn fits(&self, cluster: Option<&ClusterName>, members: &Members) -> Result<(), Failure> {
        if self.cluster.as_ref() != cluster {
            let name = |name: Option<&ClusterName>| {
                name.map_or_else(|| "no cluster".to_owned(), ToString::to_string)
            };
            return Err(unfit(format!(
                "it was created for {}, found {}",
                name(self.cluster.as_ref()),
                name(cluster)
            )));
        }
        same(&self.members, members)
    }
}

/// Checks that two observations have the same members.
///
/// # Errors
/// If not. The message contains both.
pub fn same(before: &Members, now: &Members) -> Result<(), Failure> {
    if before == now {
        return Ok(());
    }
    Err(unfit("etcd's members have changed").because(format!(
        "expected {}, found {}",
        before.words(),
        now.words()
    )))
}

fn unfit(why: impl std::fmt::Display) -> Failure {
    Failure::new(
        Exit::Refused,
        format!("the saved plan is out of date: {why}"),
    )
    .hint("review and save a new plan: `quorate infra plan --out FILE`")
}
