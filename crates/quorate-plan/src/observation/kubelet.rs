//! The settings of a host's kubelet, as far as [`crate::control_plane::inheritance`] knows them. The values of all other arguments and fields never leave the host.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::control_plane::{
    adopted::canonical,
    inheritance::{self, KUBELET, KUBELET_CONFIGURATION, Origin},
};

/// A kubelet's settings.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Kubelet {
    /// Arguments from kubeadm, which writes them again when the host joins.
    pub told: Arguments,
    /// Arguments from the owner of the host: `KUBELET_EXTRA_ARGS`, and others in its unit. They take precedence.
    pub own: Arguments,
    /// Fields of its configuration file, each as JSON. Fields with their default value are left out.
    pub configuration: BTreeMap<String, String>,
}

/// Arguments on a command line.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Arguments {
    /// Values by name, without the dashes.
    pub values: BTreeMap<String, String>,
    /// Names of all other arguments. Their values may contain anything.
    pub others: BTreeSet<String>,
}

impl Arguments {
    /// Parses the words of a command line: `--name=value`, `--name value`, or `--name` alone.
    pub fn read<'a>(words: impl IntoIterator<Item = &'a str>) -> Self {
        let mut found = Self::default();
        let mut words = words.into_iter().peekable();
        while let Some(word) = words.next() {
            let Some(named) = word.strip_prefix('-') else {
                continue;
            };
            let named = named.trim_start_matches('-');
            let (name, value) = match named.split_once('=') {
                Some((name, value)) => (name, value),
                None => match words.next_if(|next| !next.starts_with('-')) {
                    Some(value) => (named, value),
                    None => (named, "true"),
                },
            };
            // The kubelet accepts both characters.
            found.add(&name.replace('_', "-"), value);
        }
        found
    }

    fn add(&mut self, name: &str, value: &str) {
        if inheritance::origin(KUBELET, name).is_none() {
            // A word that cannot be a name belongs to something else.
            let is_name = |c: char| c.is_ascii_alphanumeric() || c == '-';
            if !name.is_empty() && name.chars().all(is_name) {
                self.others.insert(name.to_owned());
            }
            return;
        }
        let there = self.values.entry(name.to_owned()).or_default();
        if inheritance::is_list(name) && !there.is_empty() {
            there.push(',');
            there.push_str(value);
        } else {
            *there = value.to_owned();
        }
    }
}

impl Kubelet {
    /// The fields of a KubeletConfiguration that are reported.
    pub fn configured(configuration: &Value) -> BTreeMap<String, String> {
        let fields = configuration.as_object().into_iter().flatten();
        let known = fields.filter(|(name, value)| {
            let known = match name.as_str() {
                // The host's own resolver file is the default.
                "resolvConf" => !inheritance::is_hosts_resolver(value.as_str().unwrap_or_default()),
                _ => inheritance::origin(KUBELET_CONFIGURATION, name) == Some(Origin::Cluster),
            };
            known && !is_default(name, value)
        });
        known
            .map(|(name, value)| (name.clone(), canonical(value.clone())))
            .collect()
    }

    /// All its arguments.
    pub fn arguments(&self) -> Arguments {
        let mut all = self.told.clone();
        for (name, value) in &self.own.values {
            all.add(name, value);
        }
        all.others.extend(self.own.others.iter().cloned());
        all
    }

    /// Whether it refuses to start on a host with swap.
    pub fn refuses_swap(&self) -> bool {
        let argument = self.arguments().values.remove("fail-swap-on");
        let field = self.configuration.get("failSwapOn").cloned();
        argument.or(field).as_deref() != Some("false")
    }

    /// The free space below which this kubelet evicts pods, in bytes, if images and everything else are on one disk of that size.
    pub fn eviction_bytes(&self, disk_bytes: u64) -> u64 {
        const DEFAULT_PERCENT: u64 = 15;
        let of_argument = self.arguments().values.remove("eviction-hard").map(|list| {
            let pairs = list.split(',').filter_map(|pair| pair.split_once('<'));
            pairs
                .map(|(signal, value)| (signal.trim().to_owned(), value.to_owned()))
                .collect()
        });
        let of_file = || serde_json::from_str(self.configuration.get("evictionHard")?).ok();
        let limits: BTreeMap<String, String> = of_argument.or_else(of_file).unwrap_or_default();
        let own = ["nodefs.available", "imagefs.available"]
            .into_iter()
            .filter_map(|signal| threshold_bytes(limits.get(signal)?, disk_bytes));
        own.max().unwrap_or(disk_bytes / 100 * DEFAULT_PERCENT)
    }

    /// All settings that should be the same for every kubelet of the cluster, by the names that users know.
    pub(crate) fn comparable(&self) -> BTreeMap<String, String> {
        let Arguments { values, others } = self.arguments();
        let mut found: BTreeMap<String, String> = inheritance::inherited(&values)
            .into_iter()
            .map(|(name, value)| (format!("--{name}"), value))
            .collect();
        for (name, value) in values {
            if inheritance::origin(KUBELET, &name) == Some(Origin::Owner) {
                found.insert(format!("--{name}"), value);
            }
        }
        found.extend(
            others
                .iter()
                .map(|name| (format!("--{name}"), "set".into())),
        );
        found.extend(self.configuration.clone());
        found
    }
}

/// Whether the field has its default value. kubeadm writes many such fields.
fn is_default(name: &str, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => *set == (name == "failSwapOn"),
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => matches!(text.as_str(), "" | "0s" | "none" | "None"),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
    }
}

/// A percentage of the disk, or a quantity such as `1.5Gi`.
fn threshold_bytes(text: &str, disk_bytes: u64) -> Option<u64> {
    let text = text.trim();
    let number = text.trim_end_matches(|last: char| !last.is_ascii_digit());
    let unit: u64 = match &text[number.len()..] {
        // This turns the threshold off.
        "%" if number == "100" => 0,
        "%" => disk_bytes / 100,
        "" => 1,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        "k" => 1000,
        "M" => 1_000_000,
        "G" => 1_000_000_000,
        _ => return None,
    };
    Some((number.parse::<f64>().ok()? * unit as f64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_eviction_threshold_is_the_highest_of_the_disk() {
        let (mut kubelet, disk_bytes) = (Kubelet::default(), 100 << 30);
        assert_eq!(kubelet.eviction_bytes(disk_bytes), 15 << 30);
        kubelet.configuration.insert(
            "evictionHard".into(),
            r#"{"nodefs.available":"5%","imagefs.available":"1Gi"}"#.into(),
        );
        assert_eq!(kubelet.eviction_bytes(disk_bytes), 5 << 30);
        kubelet.own =
            Arguments::read(["--eviction-hard=memory.available<9Gi,nodefs.available<1.5Gi"]);
        assert_eq!(kubelet.eviction_bytes(disk_bytes), 1536 << 20);
    }

    #[test]
    fn arguments_in_all_forms() {
        let line = "--cloud-provider external --v=2 --node-labels=a=b --node_labels=c=d --api-token=secret --seccomp-default -x ./y";
        let read = Arguments::read(line.split(' '));
        let known: Vec<String> = read
            .values
            .iter()
            .map(|(a, b)| format!("{a} {b}"))
            .collect();
        assert_eq!(
            known,
            [
                "cloud-provider external",
                "node-labels a=b,c=d",
                "seccomp-default true",
                "v 2"
            ]
        );
        assert_eq!(read.others, ["api-token", "x"].map(str::to_owned).into());
        assert!(!format!("{read:?}").contains("secret"));
    }

    #[test]
    fn what_the_owner_says_counts_more() {
        let read = |line: &str| Arguments::read(line.split(' '));
        let kubelet = Kubelet {
            told: read("--max-pods=110 --node-labels=a=b"),
            own: read("--max-pods=250 --node-labels=c=d --fail-swap-on=false"),
            configuration: [("failSwapOn".to_owned(), "true".to_owned())].into(),
        };
        let all = kubelet.arguments().values;
        assert_eq!(all["max-pods"], "250");
        assert_eq!(all["node-labels"], "a=b,c=d");
        assert!(!kubelet.refuses_swap());
        assert!(Kubelet::default().refuses_swap());
    }

    #[test]
    fn fields_that_say_nothing_are_left_out() {
        let value = serde_json::json!({
            "kind": "KubeletConfiguration", "staticPodURLHeader": { "Authorization": ["secret"] },
            "maxPods": 250, "evictionHard": {}, "failSwapOn": true, "podPidsLimit": 0, "readOnlyPort": null,
            "resolvConf": "/etc/resolv.conf", "protectKernelDefaults": false,
        });
        let read = Kubelet::configured(&value);
        assert_eq!(read, [("maxPods".to_owned(), "250".to_owned())].into());
    }
}
