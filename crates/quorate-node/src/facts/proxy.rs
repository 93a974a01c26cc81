//! kube-proxy: its configuration in the cluster, and its process on this host.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate_kube::{Client, KubeError};
use serde_json::Value;

use super::{component_http, objects::config_map};
use crate::{kubernetes::yaml, system::shown};

const HEALTH: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 10256);
const METRICS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 10249);

/// The configuration in kube-proxy's ConfigMap, if it has no value for `conntrack.maxPerCore`. A value is a decision of Quorate or the cluster's owner.
pub(crate) fn with_default_limit(map: &Value) -> Option<Value> {
    let config: Value = serde_saphyr::from_str(map["data"]["config.conf"].as_str()?).ok()?;
    let conntrack = &config["conntrack"];
    let is_valid = config.is_object() && (conntrack.is_object() || conntrack.is_null());
    (is_valid && conntrack["maxPerCore"].is_null()).then_some(config)
}

/// Whether the configuration lets kube-proxy set the connection tracking limit, and its mode.
pub(super) async fn configuration(client: &Client) -> Result<(bool, Option<String>), KubeError> {
    let map = config_map(client, "kube-system", "kube-proxy").await?;
    let map = map.unwrap_or_default();
    let config = map["data"]["config.conf"].as_str().and_then(yaml::parse);
    let mode = config.map(|config| {
        let written = config["mode"].as_str().filter(|mode| !mode.is_empty());
        shown::line(written.unwrap_or("iptables"))
    });
    Ok((with_default_limit(&map).is_some(), mode))
}

pub(super) async fn is_healthy() -> bool {
    component_http::page(HEALTH, "/healthz").await.is_ok()
}

/// The mode of this host's kube-proxy, or why it is not healthy.
pub(crate) async fn running_mode() -> Result<String, String> {
    let page = async |address, path| {
        let page = component_http::page(address, path).await;
        page.map_err(|why| format!("{address}: {why}"))
    };
    let mode = page(METRICS, "/proxyMode").await?;
    page(HEALTH, "/healthz").await?;
    Ok(shown::line(&mode))
}
