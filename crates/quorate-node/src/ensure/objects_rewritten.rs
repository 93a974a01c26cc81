//! Rewrites the objects that etcd holds with an old key or unencrypted, until etcd shows none. Start at [`rewrite`].
//!
//! An empty patch makes the API server store an object again, with its first key. It cannot conflict with another client's write, and carries no
//! content.

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_base::timeouts::scaled;
use quorate_kube::{Client, Content, Listing, PatchKind, Reason};
use quorate_plan::{
    Permit,
    control_plane::{
        encryption::{Encryption, IDENTITY, Pass, own_key},
        pods::API_SERVER,
    },
    state,
};
use serde_json::json;
use tokio::time::sleep;

use super::{Act, NEWS_EVERY, Work, encryption, own_api};
use crate::{
    error::ActionError,
    facts::list,
    kubernetes::{clients, encryption::Configuration},
    system::shown,
};

/// The number of patches in flight. etcd commits concurrent writes together.
const AT_ONCE: usize = 16;

/// Time limit for one request. Admission webhooks may take 30 s.
const REQUEST_WITHIN: Duration = Duration::from_secs(40);

/// How long values may stay that no patch has reached. The API server rewrites its own records every three minutes.
const STALLED_MAX: Duration = Duration::from_secs(240);

/// The number of rounds in which the API server has to reject an object before the step fails.
const REJECTED_MAX: usize = 3;

/// What is escaped in the name of an object.
const IN_NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');

impl Act for state::ObjectsRewritten {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        encryption::store(work).await?;
        rewrite(work, &encryption::own(work)?, &self.key).await?;
        Ok(encryption::record(work.paths, &self.key, true)?)
    }
}

/// Decides which values in etcd need a key that is about to go.
struct Judge {
    /// How values with these keys begin.
    old: Vec<String>,
    /// The resources of [`Encryption::SCANNED`] that are encrypted, and may also be stored unencrypted.
    maybe_plain: Vec<&'static str>,
}

impl Judge {
    fn new(own: &Configuration, key: &str) -> Self {
        let old = own
            .encryption
            .all_keys()
            .filter(|one| own_key(one) != Some(key));
        let maybe_plain = Encryption::SCANNED.into_iter().filter(|resource| {
            let keys = own.encryption.keys(resource);
            keys[0] != IDENTITY && keys.contains(&IDENTITY)
        });
        Self {
            old: old.filter_map(|one| own.prefix(one)).collect(),
            maybe_plain: maybe_plain.collect(),
        }
    }

    /// `place` is the key in etcd, without the cluster's prefix.
    fn is_stale(&self, place: &str, value: &[u8]) -> bool {
        let resource = place.split('/').next().unwrap_or_default();
        match value.starts_with(b"k8s:enc:") {
            true => self
                .old
                .iter()
                .any(|prefix| value.starts_with(prefix.as_bytes())),
            false => self.maybe_plain.contains(&resource),
        }
    }
}

fn path(version: &str, resource: &str, namespace: Option<&str>, name: &str) -> String {
    let within = namespace.map(|namespace| format!("/namespaces/{namespace}"));
    let name = utf8_percent_encode(name, IN_NAME);
    format!("{version}{}/{resource}/{name}", within.unwrap_or_default())
}

/// The path in the API of the object at this place in etcd, if its resource is among [`Encryption::SCANNED`].
fn path_of(place: &str) -> Option<String> {
    let (resource, rest) = place.split_once('/')?;
    let (namespace, name) = rest.split_once('/')?;
    let is_known = Encryption::SCANNED.contains(&resource);
    is_known.then(|| path("/api/v1", resource, Some(namespace), name))
}

/// Returns when etcd has shown that no value needs another key of `own` than the one with this name.
pub(super) async fn rewrite(
    work: &Work<'_>,
    own: &Configuration,
    key: &str,
) -> Result<(), ActionError> {
    if own.encryption.pass(key) < Some(Pass::Writes) {
        return Err(ActionError::new(
            format!("this host's API server does not encrypt with the key {key}"),
            "run `quorate encryption rotate` again",
        ));
    }
    let manifests = work.seen.host(work.node)?.manifests.get()?;
    let prefix = clients::flag_of(manifests, API_SERVER, "etcd-prefix").unwrap_or("/registry");
    let prefix = format!("/{}/", prefix.trim_matches('/')).replace("//", "/");
    let (etcd, api) = (
        clients::etcd(work.paths, clients::LOCAL_ETCD)?,
        own_api(work)?,
    );
    let (judge, began) = (Judge::new(own, key), Instant::now());
    let (mut fewest, mut since, mut rejections, mut total) = (usize::MAX, began, Vec::new(), 0);
    loop {
        let mut stale = Vec::new();
        let scanned = etcd.scan(prefix.as_bytes(), scaled(REQUEST_WITHIN), |entry| {
            let place = String::from_utf8_lossy(&entry.key[prefix.len()..]);
            stale.extend(
                judge
                    .is_stale(&place, &entry.value)
                    .then(|| place.into_owned()),
            );
        });
        scanned
            .await
            .map_err(ActionError::etcd("looking for values with old keys"))?;
        let Some(example) = stale.first() else {
            if total > 0 {
                let took_s = began.elapsed().as_secs_f64();
                work.progress
                    .say(format!("rewrote {total} objects in {took_s:.1} s"));
            }
            return Ok(());
        };
        total = total.max(stale.len());
        if stale.len() < fewest {
            (fewest, since) = (stale.len(), Instant::now());
            rejections.clear();
        } else if rejections.len() >= REJECTED_MAX || since.elapsed() > scaled(STALLED_MAX) {
            return Err(ActionError::because(
                format!(
                    "{} values in etcd are not rewritten, such as {}",
                    stale.len(),
                    shown::line(example)
                ),
                rejections
                    .pop()
                    .unwrap_or_else(|| "they belong to no object of the API".to_owned()),
                "all keys stay until you have fixed or deleted these objects, and run the command again",
            ));
        } else {
            // This round cannot hurry those that others rewrite.
            sleep(Duration::from_secs(5)).await;
        }
        let mut paths = Vec::from_iter(stale.iter().filter_map(|place| path_of(place)));
        if paths.len() < stale.len() {
            paths.extend(of_other_resources(&api, &own.encryption).await?);
        }
        rejections.extend(patch_all(work, &api, &paths).await);
    }
}

/// Returns the last error. An object that was deleted meanwhile is none.
async fn patch_all(work: &Work<'_>, api: &Client, paths: &[String]) -> Option<String> {
    let empty = json!({});
    let (mut left, mut running) = (paths.iter(), FuturesUnordered::new());
    let (mut done, mut told, mut last) = (0, Instant::now(), None);
    loop {
        for path in left.by_ref().take(AT_ONCE - running.len()) {
            running.push(api.patch(path, PatchKind::Merge, &empty, scaled(REQUEST_WITHIN)));
        }
        let Some(answer) = running.next().await else {
            return last;
        };
        let error = answer
            .err()
            .filter(|error| error.reason() != Some(&Reason::NotFound));
        last = error.map(|error| shown::chain(&error)).or(last);
        done += 1;
        if told.elapsed() >= NEWS_EVERY {
            told = Instant::now();
            work.progress
                .say(format!("rewriting: {done} of {} objects", paths.len()));
        }
    }
}

/// The paths of all objects of the other encrypted resources. Their places in etcd follow no rule, so the API names them.
async fn of_other_resources(api: &Client, own: &Encryption) -> Result<Vec<String>, ActionError> {
    let within = scaled(REQUEST_WITHIN);
    let groups = api.get("/apis", within).await;
    let groups = groups.map_err(ActionError::kube("listing its groups"))?;
    let versions = list(&groups["groups"]).flat_map(|group| {
        let versions = list(&group["versions"]).filter_map(|one| one["groupVersion"].as_str());
        versions.map(|version| {
            (
                format!(".{}", group["name"].as_str().unwrap_or_default()),
                format!("/apis/{version}"),
            )
        })
    });
    let versions = Vec::from_iter(versions.chain([(String::new(), "/api/v1".to_owned())]));
    let (mut paths, mut visited) = (Vec::new(), Vec::new());
    for (group, version) in versions {
        // An aggregated API may be down, and has its own storage. What is missed here stays in etcd, which decides.
        let resources = api.get(&version, within).await.unwrap_or_default();
        for resource in list(&resources["resources"]) {
            let name = resource["name"].as_str().unwrap_or_default();
            let whole = format!("{name}{group}");
            if !["list", "patch"]
                .iter()
                .all(|verb| list(&resource["verbs"]).any(|one| one == verb))
                || own.keys(&whole) == [IDENTITY]
                || Encryption::SCANNED.contains(&whole.as_str())
                || visited.contains(&whole)
            {
                continue;
            }
            visited.push(whole);
            let all = format!("{version}/{name}");
            let listing = Listing {
                content: Content::Metadata,
                page_within: within,
                ..Listing::of(&all, scaled(STALLED_MAX))
            };
            let listed = api.each(listing, |object| {
                let (namespace, own) = (
                    &object["metadata"]["namespace"],
                    &object["metadata"]["name"],
                );
                paths.extend(
                    own.as_str()
                        .map(|own| path(&version, name, namespace.as_str(), own)),
                );
            });
            let _ = listed.await;
        }
    }
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_with_a_key_that_goes_are_stale() {
        let text = r#"{"resources": [{"resources": ["secrets", "jobs.batch"], "providers": [
            {"secretbox": {"keys": [{"name": "quorate-2", "secret": "Yg=="}]}},
            {"aescbc": {"keys": [{"name": "k", "secret": "YQ=="}]}}, {"identity": {}}]}]}"#;
        let judge = Judge::new(
            &Configuration::parse(text, String::new()).unwrap(),
            "quorate-2",
        );
        for (place, value, is_stale) in [
            ("secrets/a/b", "k8s:enc:secretbox:v1:quorate-2:x", false),
            ("secrets/a/b", "k8s:enc:aescbc:v1:k:x", true),
            ("jobs/a/b", "k8s:enc:aescbc:v1:k:x", true),
            ("secrets/a/b", "k8s\0", true),
            ("configmaps/a/b", "k8s\0", false),
            ("secrets-store.csi.x-k8s.io/classes/a/b", "{}", false),
            // Its key was lost before.
            ("secrets/a/b", "k8s:enc:aescbc:v1:k0:x", false),
        ] {
            assert_eq!(
                judge.is_stale(place, value.as_bytes()),
                is_stale,
                "{place}: {value}"
            );
        }
        assert_eq!(
            path_of("secrets/a/b.c").unwrap(),
            "/api/v1/namespaces/a/secrets/b.c"
        );
        assert_eq!(path_of("jobs/a/b"), None);
    }
}
