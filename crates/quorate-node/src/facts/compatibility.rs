//! What may not work with later versions of Kubernetes. Start at [`look`].

use std::collections::BTreeMap;

use quorate_kube::{Client, Listing, Request};
use quorate_plan::observation::Compatibility;
use serde_json::Value;

use super::{api, lists_within, objects::list, stored};
use crate::{
    error::ActionError,
    system::{paths::Paths, shown},
};

/// The metrics of an API server grow with the number of CRDs.
const METRICS_BYTES_MAX: usize = 256 << 20;

pub(super) async fn look(paths: &Paths) -> Result<Compatibility, ActionError> {
    let client = api::ready(paths)
        .await?
        .ok_or_else(|| ActionError::new("the API server is not ready", "run `quorate status`"))?;
    let mut found = Compatibility {
        deprecated_apis: deprecated_apis(&client).await?,
        ..Compatibility::default()
    };
    let network = |set: Value| {
        let containers = list(&set["spec"]["template"]["spec"]["containers"])
            .filter(|_| stored::network(&set).is_some());
        found
            .network_images
            .extend(containers.filter_map(|one| one["image"].as_str().map(shown::line)));
    };
    client
        .each(
            Listing::of("/apis/apps/v1/daemonsets", lists_within()),
            network,
        )
        .await
        .map_err(ActionError::kube("listing DaemonSets"))?;
    let runtime = |node: Value| {
        if has_old_containerd(&node)
            && let Some(Ok(name)) = node["metadata"]["name"].as_str().map(str::parse)
        {
            found.old_containerd.insert(name);
        }
    };
    client
        .each(Listing::of("/api/v1/nodes", lists_within()), runtime)
        .await
        .map_err(ActionError::kube("listing nodes"))?;
    Ok(found)
}

pub(crate) fn has_old_containerd(node: &Value) -> bool {
    let runtime = node["status"]["nodeInfo"]["containerRuntimeVersion"].as_str();
    runtime
        .and_then(|text| text.strip_prefix("containerd://"))
        .is_some_and(|version| version.trim_start_matches('v').starts_with("1."))
}

/// See [`Compatibility::deprecated_apis`].
pub(crate) async fn deprecated_apis(client: &Client) -> Result<BTreeMap<String, u32>, ActionError> {
    let request = Request {
        answer_bytes_max: METRICS_BYTES_MAX,
        ..Request::get("/metrics")
    };
    let response = client
        .raw(request, crate::system::command::TOOL_WITHIN)
        .await
        .map_err(ActionError::kube("reading its metrics"))?;
    if !response.status.is_success() {
        return Err(ActionError::new(
            format!("/metrics answers {}", response.status),
            "let the user of admin.conf read it",
        ));
    }
    Ok(String::from_utf8_lossy(&response.body)
        .lines()
        .filter_map(deprecated_api)
        .collect())
}

fn deprecated_api(metric: &str) -> Option<(String, u32)> {
    let labels = metric.strip_prefix("apiserver_requested_deprecated_apis{")?;
    let label = |name: &str| {
        labels.split(',').find_map(|pair| {
            pair.strip_prefix(name)?
                .strip_prefix("=\"")?
                .split('"')
                .next()
        })
    };
    let api = format!(
        "{} of {}/{}",
        label("resource")?,
        label("group")?,
        label("version")?
    );
    Some((
        shown::line(&api),
        label("removed_release")?.strip_prefix("1.")?.parse().ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use quorate_plan::primitives::version::Version;

    use super::*;

    #[test]
    fn only_apis_that_the_target_removes_count() {
        let found = |release: &str| {
            let metric = format!(
                r#"apiserver_requested_deprecated_apis{{group="g.io",removed_release="{release}",resource="things",subresource="",version="v1beta1"}} 1"#
            );
            Compatibility::removed(
                &deprecated_api(&metric).into_iter().collect(),
                Version([1, 36, 3]),
            )
            .concat()
        };
        assert_eq!(
            found("1.36"),
            "clients use things of g.io/v1beta1, which 1.36 removes"
        );
        assert_eq!(found("1.37") + &found(""), "");
    }
}
