//! The configurations through which a new key is introduced. Start at [`Encryption::after`]; `docs/contributing/design/passes.md` has the reasons.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Encryption, IDENTITY, Rule};

/// The name of the key of a new cluster. It sorts before those of [`key_name`].
pub const FIRST_KEY: &str = "quorate-0";

const SECRETS: &str = "secrets";

/// The name of a key that is created at this time, as `20270108T082636Z`.
pub fn key_name(time: &str) -> String {
    format!("quorate-{}", time.to_ascii_lowercase())
}

/// The name in an entry of [`Rule::keys`], if Quorate has created that key.
pub fn own_key(key: &str) -> Option<&str> {
    let (name, _fingerprint) = key.strip_prefix("secretbox:")?.rsplit_once(':')?;
    name.starts_with("quorate-").then_some(name)
}

/// How far a configuration is on the way to a key. Each pass has to reach every API server before the next one begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Pass {
    /// It decrypts with the key.
    Reads,
    /// It also encrypts with it.
    Writes,
    /// It has no other key.
    Only,
}

impl Pass {
    /// The pass before it.
    pub fn previous(self) -> Option<Self> {
        match self {
            Self::Reads => None,
            Self::Writes => Some(Self::Reads),
            Self::Only => Some(Self::Writes),
        }
    }
}

impl Rule {
    /// Whether the passes change it. An owner excludes resources from encryption by a rule without a key.
    pub fn is_rotated(&self) -> bool {
        self.keys.iter().any(|key| key != IDENTITY)
            || self.resources.iter().any(|name| name == SECRETS)
    }

    /// Whether it has resources other than [`Encryption::SCANNED`].
    pub fn is_wide(&self) -> bool {
        let is_scanned = |name: &String| Encryption::SCANNED.contains(&name.as_str());
        !self.resources.iter().all(is_scanned)
    }

    /// Whether the last pass keeps this key beside the new one.
    fn keeps(&self, key: &str) -> bool {
        key == IDENTITY && self.is_wide()
    }

    fn pass(&self, name: &str) -> Option<Pass> {
        let is_it = |key: &String| own_key(key) == Some(name);
        Some(match self.keys.iter().position(is_it)? {
            0 if self.keys[1..].iter().all(|key| self.keeps(key)) => Pass::Only,
            0 => Pass::Writes,
            _ => Pass::Reads,
        })
    }
}

impl Encryption {
    /// The resources whose places in etcd are known. Only for them can etcd show that no object is unencrypted.
    pub const SCANNED: [&str; 2] = [SECRETS, "configmaps"];

    /// The entry of Quorate's key with this name.
    pub fn key(&self, name: &str) -> Option<&str> {
        self.all_keys().find(|key| own_key(key) == Some(name))
    }

    /// The name of the key that encrypts Secrets, if Quorate has created it.
    pub fn own_writer(&self) -> Option<&str> {
        own_key(self.keys(SECRETS)[0])
    }

    /// How far it is on the way to the key with this name. `None`: it lacks the key, or Quorate does not manage it.
    pub fn pass(&self, name: &str) -> Option<Pass> {
        let rules = self.rules.iter().filter(|rule| rule.is_rotated());
        let least = rules.map(|rule| rule.pass(name)).min()?;
        least.filter(|_| self.is_managed())
    }

    /// The configuration after a pass towards `key`. What later passes have done stays.
    #[must_use]
    pub fn after(&self, pass: Pass, key: &str) -> Self {
        let mut new = self.clone();
        if !self
            .covering(SECRETS)
            .is_some_and(|at| self.rules[at].is_rotated())
        {
            new.rules.insert(0, unencrypted(SECRETS));
        }
        for rule in new.rules.iter_mut().filter(|rule| rule.is_rotated()) {
            let others = rule.keys.iter().filter(|other| *other != key);
            let kept = others.filter(|other| pass < Pass::Only || rule.keeps(other));
            let mut keys: Vec<String> = kept.cloned().collect();
            let place = match pass {
                Pass::Reads => rule.keys.iter().position(|own| own == key),
                Pass::Writes | Pass::Only => Some(0),
            };
            keys.insert(place.unwrap_or(keys.len()), key.to_owned());
            rule.keys = keys;
        }
        new
    }

    /// The configuration that also decrypts all that `other` does. It encrypts as before.
    #[must_use]
    pub fn reading(&self, other: &Self) -> Self {
        let mut new = self.clone();
        let rules = self.rules.iter().chain(&other.rules);
        let resources: BTreeSet<&String> = rules.flat_map(|rule| &rule.resources).collect();
        // The API server rejects a rule that comes after a wider one, and `*` sorts before letters, `*.*` before `*.apps`.
        for resource in resources.into_iter().rev() {
            for key in other.keys(resource) {
                if new.keys(resource).contains(&key) {
                    continue;
                }
                let at = new.covering(resource).unwrap_or_else(|| {
                    new.rules.push(unencrypted(resource));
                    new.rules.len() - 1
                });
                new.rules[at].keys.push(key.to_owned());
            }
        }
        new
    }

    /// The place of the most specific rule for a resource.
    fn covering(&self, resource: &str) -> Option<usize> {
        let group = resource.split_once('.').map_or("", |(_, group)| group);
        let has = |name: &str| {
            let mut rules = self.rules.iter();
            rules.position(|rule| rule.resources.iter().any(|one| one == name))
        };
        [resource, &format!("*.{group}"), "*.*"]
            .into_iter()
            .find_map(has)
    }
}

fn unencrypted(resource: &str) -> Rule {
    Rule {
        resources: vec![resource.to_owned()],
        keys: vec![IDENTITY.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::{super::tests::of as parse, *};

    const KEY: &str = "secretbox:quorate-1:ab";

    fn of(text: &str) -> Encryption {
        parse(&text.replace('K', KEY))
    }

    #[test]
    fn each_pass_can_run_beside_the_one_before() {
        for [start, reads, writes, only] in [
            ["", "secrets=identity,K", "secrets=K,identity", "secrets=K"],
            ["secrets=old", "secrets=old,K", "secrets=K,old", "secrets=K"],
            [
                "events=identity *.*=old,identity",
                "events=identity *.*=old,identity,K",
                "events=identity *.*=K,old,identity",
                "events=identity *.*=K,identity",
            ],
            [
                "configmaps=old",
                "secrets=identity,K configmaps=old,K",
                "secrets=K,identity configmaps=K,old",
                "secrets=K configmaps=K",
            ],
        ] {
            let mut before = of(start);
            assert_eq!(before.pass("quorate-1"), None);
            for (pass, text) in [
                (Pass::Reads, reads),
                (Pass::Writes, writes),
                (Pass::Only, only),
            ] {
                let after = before.after(pass, KEY);
                assert_eq!(after, of(text), "{start}: {pass:?}");
                assert_eq!(after.pass("quorate-1"), Some(pass));
                assert_eq!(after.cannot_read(&before), None);
                assert_eq!(before.cannot_read(&after), None);
                assert_eq!(after.after(Pass::Reads, KEY), after);
                before = after;
            }
        }
    }

    #[test]
    fn the_keys_of_a_backup_become_readers() {
        for (own, backup, both) in [
            ("secrets=K", "secrets=K", "secrets=K"),
            ("secrets=K", "", "secrets=K,identity"),
            ("secrets=K", "secrets=b,a", "secrets=K,b,a"),
            ("", "secrets=K", "secrets=identity,K"),
            ("*.*=K", "secrets=a", "*.*=K,a,identity"),
            (
                "secrets=K",
                "jobs.batch=b *.*=a",
                "secrets=K,a jobs.batch=identity,b *.*=identity,a",
            ),
        ] {
            let merged = of(own).reading(&of(backup));
            assert_eq!(merged, of(both), "{own} and {backup}");
            assert_eq!(merged.cannot_read_stored(&of(backup)), None);
            assert_eq!(of(own).cannot_read(&merged), None);
        }
    }
}
