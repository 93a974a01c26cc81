//! The facts about the cluster that a conversion needs. Start at [`look`].

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use quorate_kube::{Client, KubeError};
use quorate_plan::{
    Missing, Seen,
    control_plane::inheritance::{self, MARKS, Origin},
    observation::{ApiConversion, ConversionLook, Stored},
};
use serde_json::Value;
use zeroize::Zeroizing;

use super::{
    lists_within,
    objects::{config_map, list},
    patience, seen, server_of, stored,
};
use crate::{
    system::{paths::Paths, shown},
    utc,
};

/// All bootstrap tokens, including those that Quorate did not create.
const TOKENS: &str =
    "/api/v1/namespaces/kube-system/secrets?fieldSelector=type%3Dbootstrap.kubernetes.io%2Ftoken";
/// Control-plane nodes, by the label that every version of kubeadm sets.
const CONTROL_PLANE: &str = "/api/v1/nodes?labelSelector=node-role.kubernetes.io%2Fcontrol-plane";
/// The name of the fact that [`address_search`] collects.
const STORED: &str = "objects that hold an old address";

/// All these facts except the objects that contain an old address. Those take a search through all objects, see [`address_search`].
pub(super) async fn look(client: &Client) -> ApiConversion {
    let (unsigned, proxy, networks, sockets, marks) = tokio::join!(
        Box::pin(unsigned(client)),
        Box::pin(proxy(client)),
        Box::pin(stored::networks(client)),
        Box::pin(stored::sockets(client)),
        Box::pin(marks(client)),
    );
    ApiConversion {
        unsigned: seen("signatures of cluster-info", unsigned),
        proxy: seen("kube-proxy's configuration", proxy),
        stored: Seen::Unknown(Missing::not_looked(STORED)),
        networks: seen("DaemonSets", networks),
        sockets: seen("nodes' annotations", sockets),
        marks: seen("labels of the control plane's nodes", marks),
    }
}

/// Labels and taints that operators have added to control-plane nodes.
async fn marks(client: &Client) -> Result<BTreeMap<String, BTreeSet<String>>, KubeError> {
    let nodes = client.list(CONTROL_PLANE, patience()).await?;
    Ok(nodes.items.iter().filter_map(marks_of).collect())
}

fn marks_of(node: &Value) -> Option<(String, BTreeSet<String>)> {
    let given = |key: &str| inheritance::origin(MARKS, key) != Some(Origin::Node);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let labels = node["metadata"]["labels"].as_object().into_iter().flatten();
    let labels = labels.filter(|(key, _)| given(key));
    let mut found: BTreeSet<String> = labels
        .map(|(key, value)| shown::line(&format!("{key}={}", text(value))))
        .collect();
    for taint in list(&node["spec"]["taints"]) {
        let (key, value, effect) = (
            text(&taint["key"]),
            text(&taint["value"]),
            text(&taint["effect"]),
        );
        if given(&key) {
            found.insert(shown::line(&format!("{key}={value}:{effect}")));
        }
    }
    Some((shown::line(node["metadata"]["name"].as_str()?), found))
}

/// The objects that contain a watched address, or the cluster's endpoint from before the conversion.
pub(super) async fn address_search(
    paths: &Paths,
    client: &Client,
    look: &ConversionLook,
) -> Seen<BTreeSet<Stored>> {
    let before = super::backup(paths).ok().flatten();
    let before = before.and_then(|backup| Some(backup.objects?.endpoint));
    let stored = stored::take(client, &look.watched, before.as_deref()).await;
    seen(STORED, stored)
}

/// IDs of tokens for which `cluster-info` has no valid signature. Empty if `cluster-info` does not exist.
pub(crate) async fn unsigned(client: &Client) -> Result<BTreeSet<String>, KubeError> {
    let (map, secrets) = tokio::join!(
        config_map(client, "kube-public", "cluster-info"),
        client.list(TOKENS, lists_within())
    );
    let (Some(map), secrets) = (map?, secrets?) else {
        return Ok(BTreeSet::new());
    };
    let now = utc::now_ms();
    let tokens = secrets
        .items
        .iter()
        .filter_map(|secret| Signing::of(secret, now));
    Ok(tokens
        .filter(|token| !token.signed(&map["data"]))
        .map(|token| shown::line(&token.id))
        .collect())
}

/// A token with which joining nodes verify `cluster-info`.
struct Signing {
    id: String,
    secret: Zeroizing<Vec<u8>>,
}

impl Signing {
    /// `None`: the token has another purpose, or has expired.
    fn of(secret: &Value, now_ms: u64) -> Option<Self> {
        let data = |key: &str| {
            let text = secret["data"][key].as_str()?;
            let bytes = base64::engine::general_purpose::STANDARD.decode(text);
            bytes.ok().map(Zeroizing::new)
        };
        let text = |key: &str| String::from_utf8(data(key)?.to_vec()).ok();
        if text("usage-bootstrap-signing").as_deref() != Some("true") {
            return None;
        }
        if let Some(end) = text("expiration")
            && utc::parse_ms(&end).is_some_and(|end| end <= now_ms)
        {
            return None;
        }
        Some(Self {
            id: text("token-id")?,
            secret: data("token-secret")?,
        })
    }

    /// Checks a detached JWS. It has a header, no payload, and a signature over the header and the text of the kubeconfig.
    fn signed(&self, data: &Value) -> bool {
        let engine = base64::engine::general_purpose::URL_SAFE_NO_PAD;
        let signature = data[format!("jws-kubeconfig-{}", self.id)].as_str();
        let Some((header, signature)) = signature.and_then(|text| text.split_once("..")) else {
            return false;
        };
        let text = data["kubeconfig"].as_str().unwrap_or_default();
        let message = format!("{header}.{}", engine.encode(text));
        let wanted = hmac(&self.secret, message.as_bytes());
        engine.decode(signature).is_ok_and(|bytes| bytes == wanted)
    }
}

/// HMAC-SHA256. Its result is compared with public data, so the comparison need not take constant time.
fn hmac(key: &[u8], message: &[u8]) -> Vec<u8> {
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key);
    ring::hmac::sign(&key, message).as_ref().to_vec()
}

/// The server in kube-proxy's kubeconfig. `None`: the ConfigMap does not exist, or contains no server.
async fn proxy(client: &Client) -> Result<Option<String>, KubeError> {
    let map = config_map(client, "kube-system", "kube-proxy").await?;
    Ok(map
        .and_then(|map| server_of(map["data"]["kubeconfig.conf"].as_str()?))
        .map(|server| shown::line(&server)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn hmac_is_that_of_the_standard() {
        // RFC 4231, test cases 2 and 6.
        let hex = |bytes: Vec<u8>| crate::facts::hex(&bytes);
        assert_eq!(
            hex(hmac(b"Jefe", b"what do ya want for nothing?")),
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
        );
        let long = b"Test Using Larger Than Block-Size Key - Hash Key First";
        assert_eq!(
            hex(hmac(&[0xaa; 131], long)),
            "60e431591ee0b67f0d8a26aacbf5b77f8e0bc6213728c5140546040f0ee37f54"
        );
    }

    fn secret(expiration: &str) -> Value {
        let encode = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
        json!({ "data": {
            "usage-bootstrap-signing": encode("true"),
            "token-id": encode("abcdef"),
            "token-secret": encode("0123456789abcdef"),
            "expiration": encode(expiration),
        } })
    }

    #[test]
    fn signatures_are_of_this_very_text() {
        let engine = base64::engine::general_purpose::URL_SAFE_NO_PAD;
        let token = Signing::of(&secret("2999-01-01T00:00:00Z"), 0).unwrap();
        let header = engine.encode(r#"{"alg":"HS256","kid":"abcdef"}"#);
        let text = "clusters: []\n";
        let message = format!("{header}.{}", engine.encode(text));
        let signature = engine.encode(hmac(b"0123456789abcdef", message.as_bytes()));
        let data =
            |text: &str, jws: &str| json!({ "kubeconfig": text, "jws-kubeconfig-abcdef": jws });
        let jws = format!("{header}..{signature}");
        assert!(token.signed(&data(text, &jws)));
        assert!(!token.signed(&data("clusters: [x]\n", &jws)));
        for jws in ["", "..", "a..b", &header] {
            assert!(!token.signed(&data(text, jws)), "{jws}");
        }
        assert!(!token.signed(&json!({ "kubeconfig": text })));
    }

    #[test]
    fn marks_that_somebody_gave_a_node() {
        let node = json!({
            "metadata": { "name": "cp-1", "labels": {
                "env": "prod", "kubernetes.io/hostname": "cp-1", "node-role.kubernetes.io/control-plane": "",
                "topology.kubernetes.io/zone": "a", "node-role.kubernetes.io/ingress": "",
            } },
            "spec": { "taints": [
                { "key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule" },
                { "key": "dedicated", "value": "api", "effect": "NoExecute" },
                { "key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule" },
            ] },
        });
        let marks = [
            "dedicated=api:NoExecute",
            "env=prod",
            "node-role.kubernetes.io/ingress=",
        ]
        .map(str::to_owned);
        assert_eq!(marks_of(&node), Some(("cp-1".to_owned(), marks.into())));
    }

    #[test]
    fn expired_tokens_and_others_sign_nothing() {
        assert!(Signing::of(&secret("2020-01-01T00:00:00Z"), utc::now_ms()).is_none());
        let mut other = secret("2999-01-01T00:00:00Z");
        other["data"]["usage-bootstrap-signing"] = json!("!");
        assert!(Signing::of(&other, 0).is_none());
        assert!(Signing::of(&json!({}), 0).is_none());
    }
}
