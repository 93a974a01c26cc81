//! Finds backups on the nodes and in a bucket, for `quorate backup list` and `fetch`. Start at [`Places::open`].

use std::cmp::Reverse;

use clap::Args;
use quorate_backup::store::{self, Record, Store};
use quorate_base::escape;
use quorate_exec::observe;
use quorate_plan::{ClusterName, NodeName, backup::BackupSummary, spec::Role};

use super::{
    DirectoryArgument,
    bucket::{BucketArgument, Remote},
};
use crate::{
    args::FileArgument, cluster::ClusterFile, console::Console, exit::Exit, failure::Failure,
    reach::Reach,
};

/// Where to look. With --s3, the cluster file does not have to exist.
#[derive(Debug, Args)]
pub(super) struct PlacesArguments {
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    directory: DirectoryArgument,
    #[command(flatten)]
    pub(super) bucket: BucketArgument,
}

impl PlacesArguments {
    /// The backups of a cluster on this machine.
    pub(super) fn store(
        &self,
        cluster: &ClusterName,
        reach: &impl Reach,
    ) -> Result<Store, Failure> {
        let default = reach.directories()?.cluster(cluster).backups();
        Ok(Store {
            folder: self.directory.dir.clone().unwrap_or(default),
            cluster: cluster.clone(),
        })
    }
}

/// Where a copy is.
pub(super) enum Place {
    Here,
    Node(NodeName),
    Bucket(Box<Record>),
}

#[derive(Default)]
pub(super) struct Places {
    pub(super) cluster: Option<ClusterFile>,
    pub(super) remote: Option<Remote>,
    pub(super) copies: Vec<(Place, BackupSummary)>,
    /// Nodes and buckets that may have more.
    pub(super) unread: Vec<String>,
}

impl Places {
    /// Reads the cluster file and the bucket. An operator may have no credentials for the file's bucket, so only that of --s3 has to respond.
    pub(super) async fn open(
        arguments: &PlacesArguments,
        console: &mut Console,
        reach: &impl Reach,
    ) -> Result<Self, Failure> {
        let (file, named, mut places) = (
            &arguments.file.file,
            arguments.bucket.url.as_ref(),
            Self::default(),
        );
        if named.is_none() || file.exists() {
            places.cluster = Some(reach.cluster_file(file, console)?);
        }
        let spec = places.cluster.as_ref().map(|cluster| &cluster.spec);
        let Some(url) = named.or_else(|| spec?.backups.as_ref()?.s3.as_ref()) else {
            return Ok(places);
        };
        let listed = async {
            let remote = Remote::open(url, spec.map(|spec| &spec.name)).await?;
            Ok::<_, Failure>((remote.list(console).await?, remote))
        };
        match Box::pin(listed).await {
            Ok((listing, remote)) => {
                places
                    .unread
                    .extend(listing.unreadable.first().map(|_| url.to_string()));
                places.copies.extend(
                    listing
                        .records
                        .into_iter()
                        .map(|record| (Place::Bucket(record.clone().into()), record.summary)),
                );
                places.remote = Some(remote);
            }
            Err(failure) if named.is_some() => return Err(failure),
            Err(failure) => {
                console.warn(format!(
                    "the backups in {url} are unknown: {}",
                    failure.causes.join(": ")
                ));
                places.unread.push(url.to_string());
            }
        }
        Ok(places)
    }

    /// Adds the backups of all control-plane nodes that respond, and warns about the others. Returns the connections.
    pub(super) async fn add_nodes<R: Reach>(
        &mut self,
        console: &mut Console,
        reach: &R,
    ) -> Result<Option<R::Hosts>, Failure> {
        let Some(cluster) = &self.cluster else {
            return Ok(None);
        };
        let intent = cluster.intent_for_looking()?;
        let world = reach.world(cluster, &intent).await?;
        let seen = observe(&world, &intent).await;
        for (node, ..) in intent
            .machines()
            .filter(|(.., role)| matches!(role, None | Some(Role::ControlPlane)))
        {
            match seen.host(node).and_then(|facts| facts.stored_backups()) {
                Ok(stored) => {
                    let own = stored
                        .iter()
                        .filter(|one| one.is_plausible() && one.cluster == cluster.spec.name);
                    self.copies
                        .extend(own.map(|one| (Place::Node(node.clone()), one.clone())));
                }
                Err(missing) => {
                    console.warn(format!(
                        "the backups on {node} are unknown: {}",
                        escape::line(&missing.to_string())
                    ));
                    self.unread.push(node.to_string());
                }
            }
        }
        Ok(Some(world.hosts))
    }

    /// Newest first, and of one backup the nearest copy first. Backups with a date in the future come last, with a warning.
    pub(super) fn sort(&mut self, now_s: u64, console: &mut Console) {
        self.copies.sort_by_key(|(place, one)| {
            (
                one.is_from_the_future(now_s),
                Reverse(one.created_s),
                match place {
                    Place::Here => 0,
                    Place::Node(_) => 1,
                    Place::Bucket(_) => 2,
                },
            )
        });
        if let Some((_, one)) = self
            .copies
            .last()
            .filter(|(_, one)| one.is_from_the_future(now_s))
        {
            console.warn(format!("{} has a date in the future, so its age is unknown: check the clocks of {} and of this machine", store::name(one), one.node));
        }
    }

    /// After nothing was found: checks that this is certain.
    pub(super) fn all_read(&self) -> Result<(), Failure> {
        match self.unread.is_empty() {
            true => Ok(()),
            false => Err(Failure::new(
                Exit::Unknown,
                format!(
                    "could not read the backups of {}, and found none elsewhere",
                    self.unread.join(", ")
                ),
            )),
        }
    }
}
