//! Keeps secrets out of observations. These are sent to every host, and are stored in plans and journals. So a value that may be a secret is replaced
//! by [`HIDDEN`] as soon as it is read. Start at [`in_text`] for any text, and at [`in_flag`] and [`in_variable`] for settings.

use crate::primitives::proxies;

/// The replacement for a secret. In a URL, it replaces the user and the password.
pub const HIDDEN: &str = "(hidden)";

/// Flags of kubeadm's four components whose values are secrets. They are for etcd's discovery service, where such a value identifies a cluster. All
/// other secrets are in files.
const FLAGS: [&str; 4] = [
    "discovery",
    "discovery-password",
    "discovery-token",
    "discovery-user",
];

/// Environment variables whose values are known to be no secrets. Any other variable may contain one.
const VARIABLES: [&str; 10] = [
    "AWS_DEFAULT_REGION",
    "AWS_REGION",
    "GODEBUG",
    "GOGC",
    "GOMAXPROCS",
    "GOMEMLIMIT",
    "GOTRACEBACK",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "TZ",
];

/// The text without the user and the password of each URL in it.
pub fn in_text(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("://") {
        out.push_str(before);
        out.push_str("://");
        let ends = |c: char| c.is_whitespace() || matches!(c, '/' | '?' | '#' | '"' | '\'' | ',');
        let authority = &after[..after.find(ends).unwrap_or(after.len())];
        rest = match authority.rfind('@') {
            Some(at) => {
                out.push_str(HIDDEN);
                &after[at..]
            }
            None => after,
        };
    }
    out + rest
}

/// A flag of one of kubeadm's components, `--name=value`, without its secrets.
pub fn in_flag(flag: &str) -> String {
    match flag.split_once('=') {
        Some((name, value)) => format!("{name}={}", in_argument(name, value)),
        None => flag.to_owned(),
    }
}

/// The value of such a flag without its secrets.
pub fn in_argument(name: &str, value: &str) -> String {
    if FLAGS.contains(&name.trim_start_matches('-')) {
        HIDDEN.to_owned()
    } else {
        in_text(value)
    }
}

/// The value of an environment variable without its secrets.
pub fn in_variable(name: &str, value: &str) -> String {
    if proxies::NAMES.contains(&name) {
        in_proxy(value)
    } else if VARIABLES.contains(&name) {
        in_text(value)
    } else if let Some(flag) = name.strip_prefix("ETCD_") {
        in_argument(&flag.to_ascii_lowercase().replace('_', "-"), value)
    } else {
        HIDDEN.to_owned()
    }
}

/// A proxy's URL without its user and password. The scheme is optional, and an unencoded password may contain any character.
fn in_proxy(url: &str) -> String {
    let (scheme, rest) = match url.split_once("://") {
        Some((scheme, rest)) => (format!("{scheme}://"), rest),
        None => (String::new(), url),
    };
    match rest.rsplit_once('@') {
        Some((_, host)) => format!("{scheme}{HIDDEN}@{host}"),
        None => url.to_owned(),
    }
}

/// Whether a secret was replaced in a value. Such a value cannot be used as a setting any more.
pub fn is_hidden(value: &str) -> bool {
    value.contains(HIDDEN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_passwords_in_urls() {
        for (text, expected) in [
            (
                "get \"http://ann:s3@proxy:3128/a@b\": refused",
                "get \"http://(hidden)@proxy:3128/a@b\": refused",
            ),
            (
                "https://10.0.0.1:2379,https://u:p@10.0.0.2:2379",
                "https://10.0.0.1:2379,https://(hidden)@10.0.0.2:2379",
            ),
            ("a://u:p@q@h b://x c@d", "a://(hidden)@h b://x c@d"),
            (
                "registry.k8s.io/pause@sha256:0",
                "registry.k8s.io/pause@sha256:0",
            ),
            ("://", "://"),
            ("://ü@", "://(hidden)@"),
            ("", ""),
        ] {
            assert_eq!(in_text(text), expected);
            assert_eq!(in_text(expected), expected, "twice is once");
        }
    }

    #[test]
    fn settings() {
        for (flag, expected) in [
            (
                "--token-auth-file=/etc/tokens",
                "--token-auth-file=/etc/tokens",
            ),
            (
                "--initial-cluster=a=https://b:2380",
                "--initial-cluster=a=https://b:2380",
            ),
            ("--discovery-password=s3", "--discovery-password=(hidden)"),
            (
                "--etcd-servers=http://u:s3@b",
                "--etcd-servers=http://(hidden)@b",
            ),
            ("--profiling", "--profiling"),
        ] {
            assert_eq!(in_flag(flag), expected);
        }
        for (name, value, expected) in [
            (
                "HTTPS_PROXY",
                "http://u:s/3@proxy:1",
                "http://(hidden)@proxy:1",
            ),
            ("http_proxy", "u:s3@proxy:1", "(hidden)@proxy:1"),
            ("NO_PROXY", "10.0.0.0/8,.svc", "10.0.0.0/8,.svc"),
            ("GOGC", "50", "50"),
            ("ETCD_AUTO_COMPACTION_MODE", "periodic", "periodic"),
            ("ETCD_DISCOVERY_TOKEN", "s3", "(hidden)"),
            ("AWS_SECRET_ACCESS_KEY", "s3", "(hidden)"),
            ("PLAIN_NAME", "s3", "(hidden)"),
            ("AWS_REGION", "eu-west-1", "eu-west-1"),
        ] {
            assert_eq!(in_variable(name, value), expected);
            assert_eq!(is_hidden(expected), expected.contains("hidden"));
        }
    }
}
