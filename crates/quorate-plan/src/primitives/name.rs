//! Identifiers as types. They are parsed once, where they enter the program. Inside, no node is a string and no member ID a float.

use std::{borrow::Cow, fmt, str::FromStr};

use quorate_base::escape;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Maximum length of a cluster's name. The name becomes part of host names, interface names and certificate subjects.
const CLUSTER_LENGTH_MAX: usize = 40;

/// Maximum length of a node's name in Kubernetes.
const NODE_LENGTH_MAX: usize = 253;

/// Maximum length of a DNS label, the part of a name between two dots.
const LABEL_LENGTH_MAX: usize = 63;

/// Why a name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` is not a name: {expected}")]
pub struct NameError {
    /// The given text, shortened and escaped.
    pub name: String,
    /// The rule that it breaks, and where: "expected …".
    pub expected: String,
}

fn plain(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit()
}

/// Whether the text begins and ends with a letter or digit.
fn ends_well(label: &str) -> bool {
    let bytes = label.as_bytes();
    bytes.first().is_some_and(|&b| plain(b)) && bytes.last().is_some_and(|&b| plain(b))
}

/// Parses the name of a cluster, which is one DNS label.
fn cluster_name(raw: &str) -> Result<Box<str>, String> {
    let good = raw.len() <= CLUSTER_LENGTH_MAX
        && raw.bytes().all(|b| plain(b) || b == b'-')
        && ends_well(raw);
    if good {
        Ok(raw.into())
    } else {
        Err(format!(
            "expected 1 to {CLUSTER_LENGTH_MAX} of a-z, 0-9 and `-`, beginning and ending with a letter or digit"
        ))
    }
}

/// Parses the name of a node, which is an RFC 1123 subdomain by Kubernetes' own rule. Capitals become small letters, as with kubeadm and the kubelet.
fn node_name(raw: &str) -> Result<Box<str>, String> {
    let name = raw.to_ascii_lowercase();
    if let Some(other) = name
        .chars()
        .find(|c| !(c.is_ascii_alphanumeric() || matches!(c, '-' | '.')))
    {
        return Err(format!(
            "expected a-z, 0-9, `-` and `.`, found `{}`",
            other.escape_debug()
        ));
    }
    if name.is_empty() || name.len() > NODE_LENGTH_MAX {
        return Err(format!(
            "expected 1 to {NODE_LENGTH_MAX} characters, found {}",
            name.len()
        ));
    }
    if let Some(long) = name.split('.').find(|label| label.len() > LABEL_LENGTH_MAX) {
        return Err(format!(
            "expected at most {LABEL_LENGTH_MAX} characters between dots, `{long}` has {}",
            long.len()
        ));
    }
    if !name.split('.').all(ends_well) {
        return Err("expected a letter or digit at both ends and on both sides of a dot".into());
    }
    Ok(name.into())
}

macro_rules! name_type {
    ($(#[$doc:meta])* $name:ident, $parse:ident, $length_max:ident, $pattern:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Box<str>);

        impl $name {
            /// The name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
        impl FromStr for $name {
            type Err = NameError;
            fn from_str(raw: &str) -> Result<Self, NameError> {
                $parse(raw).map(Self).map_err(|expected| NameError {
                    name: escape::value(raw, 60),
                    expected,
                })
            }
        }
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                s.serialize_str(&self.0)
            }
        }
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                Cow::<'de, str>::deserialize(d)?.parse().map_err(de::Error::custom)
            }
        }
        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }
            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string", "maxLength": $length_max, "pattern": $pattern })
            }
        }
    };
}

name_type! {
    /// The name of a machine in the cluster. It is the Kubernetes node name and the etcd member name, and usually also the host name.
    NodeName,
    node_name,
    NODE_LENGTH_MAX,
    "^[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"
}
name_type! {
    /// The name of a cluster. It is unique among the clusters of one operator.
    ClusterName,
    cluster_name,
    CLUSTER_LENGTH_MAX,
    "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"
}

/// The ID of an etcd member, a full 64-bit number. A float would lose digits of it, so it is serialized as hex text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}
impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
impl FromStr for MemberId {
    type Err = std::num::ParseIntError;
    fn from_str(raw: &str) -> Result<Self, Self::Err> {
        u64::from_str_radix(raw, 16).map(Self)
    }
}
impl Serialize for MemberId {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}
impl<'de> Deserialize<'de> for MemberId {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Cow::<'de, str>::deserialize(d)?
            .parse()
            .map_err(de::Error::custom)
    }
}
impl JsonSchema for MemberId {
    fn schema_name() -> Cow<'static, str> {
        "MemberId".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "pattern": "^[0-9a-f]{1,16}$" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_called_as_kubernetes_calls_them() {
        let label = "x".repeat(63);
        let longest = [label.as_str(), &label, &label, &"x".repeat(61)].join(".");
        assert_eq!(longest.len(), 253);
        for good in [
            "cp-1",
            "a",
            "0",
            "10.0.0.11",
            "ip-10-0-1-11.eu-central-1.compute.internal",
            "a--b.c",
            &longest,
        ] {
            assert_eq!(good.parse::<NodeName>().unwrap().as_str(), good);
        }
        let long = "y".repeat(64);
        for (bad, expected) in [
            ("", "expected 1 to 253 characters, found 0"),
            (
                &*format!("{longest}x"),
                "expected 1 to 253 characters, found 254",
            ),
            (&*format!("a.{long}.b"), &*format!("`{long}` has 64")),
            ("a_b", "found `_`"),
            ("a b", "found ` `"),
            ("../x", "found `/`"),
            ("k\u{f6}ln", "found `\u{f6}`"),
            ("\u{1b}[2J", "found `\\u{1b}`"),
            ("-a", "at both ends"),
            ("a-", "at both ends"),
            ("a..b", "both sides of a dot"),
            ("a.-b", "both sides of a dot"),
            ("a.", "at both ends"),
            ("..", "at both ends"),
        ] {
            let error = bad.parse::<NodeName>().unwrap_err().to_string();
            assert!(error.contains(expected), "{bad}: {error}");
            assert!(!error.contains('\u{1b}'), "{error:?}");
        }
    }

    /// A host called `K8S-Master01` registers as the node `k8s-master01`.
    #[test]
    fn capitals_of_a_node_are_small_letters() {
        for written in ["K8S-Master01.Example.COM", "k8s-master01.example.com"] {
            let name: NodeName = written.parse().unwrap();
            assert_eq!(name.as_str(), "k8s-master01.example.com");
            let read: NodeName = serde_json::from_value(written.into()).unwrap();
            assert_eq!(read, name);
        }
    }

    #[test]
    fn clusters_are_called_by_one_label() {
        for good in ["demo", "a-1", &"x".repeat(40)] {
            assert!(good.parse::<ClusterName>().is_ok(), "{good}");
        }
        for bad in ["", "-a", "a-", "A", "a.b", "../x", &"x".repeat(41)] {
            let error = bad.parse::<ClusterName>().unwrap_err().to_string();
            assert!(error.contains("expected 1 to 40 of a-z"), "{bad}: {error}");
        }
    }

    #[test]
    fn member_ids_keep_all_64_bits() {
        let id = MemberId(0x8e9e_05c5_2164_694d);
        assert_eq!(serde_json::to_string(&id).unwrap(), "\"8e9e05c52164694d\"");
        assert_eq!(
            serde_json::from_str::<MemberId>("\"8e9e05c52164694d\"").unwrap(),
            id
        );
    }
}
