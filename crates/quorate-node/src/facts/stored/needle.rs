//! Decides whether a text refers to an address of the API server.

use std::net::SocketAddr;

/// An address to search for.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Needle {
    pub(super) host: String,
    pub(super) port: u16,
}

impl Needle {
    pub(super) fn of_address(address: &SocketAddr) -> Self {
        Self {
            host: address.ip().to_string(),
            port: address.port(),
        }
    }

    /// Parses a `controlPlaneEndpoint`. Its port is optional.
    pub(super) fn read(text: &str) -> Option<Self> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (text, 6443),
        };
        (!host.is_empty()).then(|| Self {
            host: host.to_owned(),
            port,
        })
    }

    /// Whether a text refers to this address: as `host:port`, or as the host alone in a setting for the API server's address. Anywhere else, the host
    /// alone may be used for other services.
    pub(super) fn is_in(&self, key: &str, text: &str) -> bool {
        if names_the_api(key) && unquoted(text) == self.host {
            return true;
        }
        let whole = format!("{}:{}", self.host, self.port);
        let starts = |at: usize| {
            let before = text[..at].chars().next_back();
            before.is_none_or(|c| !(c.is_alphanumeric() || matches!(c, '.' | '-' | '_')))
        };
        let ends = |at: usize| {
            let after = text[at..].chars().next();
            after.is_none_or(|c| !c.is_ascii_digit())
        };
        let led = text
            .match_indices(&whole)
            .any(|(at, found)| starts(at) && ends(at + found.len()));
        led || text.lines().any(|line| {
            let pair = line.split_once([':', '=']);
            pair.is_some_and(|(key, value)| {
                let key = key.split_whitespace().next_back().unwrap_or_default();
                names_the_api(unquoted(key)) && unquoted(value) == self.host
            })
        })
    }
}

/// Whether a setting has the API server's address: `KUBERNETES_SERVICE_HOST`, which every client in a pod reads, or Cilium's name for it.
fn names_the_api(key: &str) -> bool {
    let letters = key.chars().filter(|c| c.is_ascii_alphanumeric());
    let plain = letters.collect::<String>().to_ascii_lowercase();
    matches!(plain.as_str(), "kubernetesservicehost" | "k8sservicehost")
}

fn unquoted(text: &str) -> &str {
    text.trim()
        .trim_end_matches(',')
        .trim_matches(['"', '\''])
        .trim()
}
