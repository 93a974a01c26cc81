//! The configuration file: its keys, and precise errors for invalid content. Start at [`Config::load`].

mod check;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The most backends in a configuration. The data path keeps the set of tried backends in 64 bits. Half of them are for removed backends that still
/// have connections.
pub const BACKENDS_MAX: usize = 32;

/// The largest configuration file that is read, in bytes. 32 backends need about 3 KiB.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The configuration of the load balancer. Another component writes it as JSON, atomically (by a rename).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The address on which to accept clients, for example `0.0.0.0:6443`.
    pub listen: SocketAddr,
    /// The kube-apiservers to forward to. May be empty, because before the bootstrap there are none.
    #[serde(default)]
    pub backends: Vec<BackendConfig>,
    /// Settings of the health checks.
    #[serde(default)]
    pub health: Health,
    /// Settings of client and backend connections.
    #[serde(default)]
    pub connections: Connections,
    /// The unix socket for `status`, `drain`, `reload` and `stop`. An absolute path.
    #[serde(default = "default_admin_socket")]
    pub admin_socket: PathBuf,
}

/// One kube-apiserver.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackendConfig {
    /// Its name in `status`, `drain` and the log: letters, digits, `.`, `-`, `_`.
    pub name: String,
    /// `IP:PORT`. Host names are not supported, so that a DNS failure cannot stop the load balancer.
    pub address: SocketAddr,
}

/// Settings of the health checks. Every duration is in milliseconds in the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Health {
    /// PEM file with the CA that signs the backends' certificates (`/etc/kubernetes/pki/ca.crt`).
    pub ca_file: Option<PathBuf>,
    /// The name that a backend's certificate must contain. kubeadm adds `kubernetes` to every API server certificate.
    pub server_name: String,
    /// Do not verify certificates in health checks. An impostor that responds would get connections. Clients still verify the certificate themselves.
    pub insecure_skip_verify: bool,
    /// Interval between two PINGs on the health connection.
    #[serde(rename = "ping_interval_ms", with = "millis")]
    pub ping_interval: Duration,
    /// A backend becomes *suspect* when a PING is unanswered for this long. This is a minimum: measured jitter raises it.
    #[serde(rename = "suspect_after_ms", with = "millis")]
    pub suspect_after: Duration,
    /// A backend becomes *dead* when a PING is unanswered for this long. This is a minimum as well.
    #[serde(rename = "dead_after_ms", with = "millis")]
    pub dead_after: Duration,
    /// The limit to which jitter can raise `dead_after`.
    #[serde(rename = "dead_after_max_ms", with = "millis")]
    pub dead_after_max: Duration,
    /// A backend whose host still accepts TCP connections becomes *dead* only after this long: its process may just be slow.
    #[serde(rename = "frozen_after_ms", with = "millis")]
    pub frozen_after: Duration,
    /// After a backend came up, its limit shrinks from `dead_after_max` to `dead_after` over this time.
    #[serde(rename = "warm_up_ms", with = "millis")]
    pub warm_up: Duration,
    /// Interval between two `GET /readyz`.
    #[serde(rename = "readyz_interval_ms", with = "millis")]
    pub readyz_interval: Duration,
    /// A backend is not ready when `/readyz` does not respond for this long while PINGs are answered.
    #[serde(rename = "readyz_timeout_ms", with = "millis")]
    pub readyz_timeout: Duration,
    /// Time limit for the health connection to complete TCP, TLS and HTTP/2.
    #[serde(rename = "dial_timeout_ms", with = "millis")]
    pub dial_timeout: Duration,
    /// Minimum interval between two attempts to open the health connection.
    #[serde(rename = "redial_interval_ms", with = "millis")]
    pub redial_interval: Duration,
    /// How many successful `/readyz` in a row a backend needs before it gets connections again after an outage.
    pub rise: u32,
    /// After an outage, the backend's share of new connections grows to the full one over this time.
    #[serde(rename = "slow_start_ms", with = "millis")]
    pub slow_start: Duration,
}

impl Default for Health {
    fn default() -> Health {
        Health {
            ca_file: None,
            server_name: "kubernetes".to_owned(),
            insecure_skip_verify: false,
            // 50 PINGs a second from one load balancer cost a kube-apiserver about a thousandth of a core.
            ping_interval: Duration::from_millis(20),
            // The round trip on loopback of a busy machine stays below 22 ms at p99.999. A wrong suspicion only sends new connections to other
            // backends.
            suspect_after: Duration::from_millis(20),
            // Twice that worst round trip. With the PING interval, a silent backend is detected in 45 to 65 ms.
            dead_after: Duration::from_millis(45),
            // A machine that is overloaded several times over sometimes responds this late. A slower one is of no use.
            dead_after_max: Duration::from_secs(1),
            // API servers on machines with 10 to 20 times too much work were silent for up to two seconds, and then continued.
            frozen_after: Duration::from_secs(3),
            warm_up: Duration::from_secs(10),
            readyz_interval: Duration::from_millis(500),
            readyz_timeout: Duration::from_secs(2),
            dial_timeout: Duration::from_secs(2),
            redial_interval: Duration::from_millis(250),
            // In other projects, one successful response returned control-plane nodes to service when they were only half ready. Three avoid that.
            rise: 3,
            slow_start: Duration::from_secs(10),
        }
    }
}

/// Settings of client and backend connections. Every duration is in milliseconds in the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Connections {
    /// The limit on concurrent client connections. The default, and the maximum, is what the descriptors allow.
    pub max: Option<u32>,
    /// Forwarding threads. By default one for each core, four at most.
    pub workers: Option<usize>,
    /// If a backend does not accept a connection within this time, a second one is tried in parallel. The first to accept wins.
    #[serde(rename = "hedge_after_ms", with = "millis")]
    pub hedge_after: Duration,
    /// If no backend accepts within this time, the client's connection is reset.
    #[serde(rename = "dial_timeout_ms", with = "millis")]
    pub dial_timeout: Duration,
    /// `TCP_USER_TIMEOUT` on both sides: a connection ends when sent bytes are unacknowledged for this long.
    #[serde(rename = "user_timeout_ms", with = "millis")]
    pub user_timeout: Duration,
    /// TCP keepalive starts after this much idle time, on both sides.
    #[serde(rename = "keepalive_ms", with = "millis")]
    pub keepalive: Duration,
    /// Connections to a backend that was removed from the file are reset after this time.
    #[serde(rename = "drain_max_ms", with = "millis")]
    pub drain_max: Duration,
    /// After a stop request, the remaining connections are reset after this time.
    #[serde(rename = "stop_max_ms", with = "millis")]
    pub stop_max: Duration,
}

impl Default for Connections {
    fn default() -> Connections {
        Connections {
            max: None,
            workers: None,
            // More than ten times the round trip of a local network.
            hedge_after: Duration::from_millis(15),
            dial_timeout: Duration::from_secs(4),
            user_timeout: Duration::from_secs(30),
            keepalive: Duration::from_secs(30),
            drain_max: Duration::from_secs(300),
            stop_max: Duration::from_secs(5),
        }
    }
}

fn default_admin_socket() -> PathBuf {
    PathBuf::from("/run/quorate/lb.sock")
}

/// Why a configuration was refused.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file could not be read.
    #[error("cannot read the load balancer's configuration `{}`", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The system error.
        #[source]
        err: io::Error,
    },
    /// The file is too large to be a configuration.
    #[error("`{}` has {bytes} bytes; a configuration has at most {FILE_BYTES_MAX}", path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// Its size.
        bytes: u64,
    },
    /// The file is UTF-16, as some Windows programs save it.
    #[error("`{}` is UTF-16: save it as UTF-8", path.display())]
    Utf16 {
        /// The file.
        path: PathBuf,
    },
    /// Not JSON, an unknown key, a missing key or a wrong type.
    #[error("`{}` is not a load balancer configuration", path.display())]
    Parse {
        /// The file.
        path: PathBuf,
        /// The parse error, with line and column.
        #[source]
        err: serde_json::Error,
    },
    /// A value that cannot work.
    #[error("{}: `{key}`: expected {expected}, found {found}", path.display())]
    Value {
        /// The file.
        path: PathBuf,
        /// The key. In a list of backends, with the backend's position.
        key: String,
        /// The expected value.
        expected: String,
        /// The actual value.
        found: String,
    },
    /// The CA file could not be used.
    #[error("{}: `health.ca_file`: cannot read CA certificates from `{}`", path.display(), ca_file.display())]
    Ca {
        /// The configuration.
        path: PathBuf,
        /// The CA file it names.
        ca_file: PathBuf,
        /// The reason.
        #[source]
        err: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl Config {
    /// Reads and checks a configuration file, and the CA file it names.
    ///
    /// # Errors
    /// [`ConfigError`] with the expected and the actual value.
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        let read = |err| ConfigError::Read {
            path: path.to_owned(),
            err,
        };
        let bytes = std::fs::metadata(path).map_err(read)?.len();
        if bytes > FILE_BYTES_MAX {
            return Err(ConfigError::TooLarge {
                path: path.to_owned(),
                bytes,
            });
        }
        let text = std::fs::read(path).map_err(read)?;
        Config::parse(path, &text)
    }

    /// Parses and checks the text of a configuration. `path` is for the messages.
    ///
    /// # Errors
    /// As [`Config::load`].
    pub fn parse(path: &Path, text: &[u8]) -> Result<Config, ConfigError> {
        let text = match text {
            // Skip a UTF-8 byte order mark.
            [0xef, 0xbb, 0xbf, text @ ..] => text,
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
                return Err(ConfigError::Utf16 {
                    path: path.to_owned(),
                });
            }
            text => text,
        };
        let config: Config = serde_json::from_slice(text).map_err(|err| ConfigError::Parse {
            path: path.to_owned(),
            err,
        })?;
        config.check(path)?;
        Ok(config)
    }
}

impl fmt::Display for BackendConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name, self.address)
    }
}

/// Durations as whole milliseconds.
mod millis {
    use super::Duration;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(value: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(u64::try_from(value.as_millis()).unwrap_or(u64::MAX))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        u64::deserialize(from).map(Duration::from_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> Result<Config, String> {
        Config::parse(Path::new("lb.json"), text.as_bytes())
            .map_err(|err| quorate_base::escape::chain(&err))
    }

    fn refused(text: &str, expected: &str) {
        match check(text) {
            Ok(config) => panic!("accepted {config:?}, expected: {expected}"),
            Err(shown) => assert!(
                shown.contains(expected),
                "said: {shown}\nexpected: {expected}"
            ),
        }
    }

    #[test]
    fn a_listener_alone_is_enough_before_the_cluster_exists() {
        let config = check(r#"{"listen": "0.0.0.0:6443"}"#).expect("accepted");
        assert_eq!(config.admin_socket, Path::new("/run/quorate/lb.sock"));
        assert_eq!(config.health, Health::default());
        assert!(config.backends.is_empty());
    }

    #[test]
    fn what_is_written_is_read_back() {
        let text = r#"{"listen": "0.0.0.0:6443", "backends": [{"name": "cp-1", "address": "10.0.0.1:6443"},
            {"name": "control-plane-with-a-long-name.kubernetes.eu-central-1.compute.internal", "address": "10.0.0.2:6443"}],
            "health": {"insecure_skip_verify": true, "ping_interval_ms": 50}, "connections": {"max": 100}}"#;
        let config = check(text).expect("accepted");
        assert_eq!(config.health.ping_interval, Duration::from_millis(50));
        let written = serde_json::to_string(&config).expect("a configuration is JSON");
        assert_eq!(check(&written).expect("accepted"), config);
    }

    #[test]
    fn a_file_of_windows_is_read_or_named() {
        let text = "\u{feff}{\r\n\"listen\": \"0.0.0.0:6443\"}";
        check(text).expect("accepted");
        let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let refused = Config::parse(Path::new("lb.json"), &wide).expect_err("UTF-16");
        assert_eq!(refused.to_string(), "`lb.json` is UTF-16: save it as UTF-8");
    }

    #[test]
    fn refusals_say_what_and_where() {
        let with = |backends: &str| {
            format!(
                r#"{{"listen": "0.0.0.0:6443", "health": {{"insecure_skip_verify": true}}, "backends": [{backends}]}}"#
            )
        };
        refused("{", "lb.json` is not a load balancer configuration: EOF");
        refused(r#"{"backends": []}"#, "missing field `listen`");
        refused(
            r#"{"listen": "0.0.0.0:6443", "listne": 1}"#,
            "unknown field `listne`, expected one of `listen`",
        );
        refused(r#"{"listen": "0.0.0.0"}"#, "invalid socket address");
        refused(
            r#"{"listen": "0.0.0.0:1", "health": {"ping_interval": 5}}"#,
            "unknown field `ping_interval`, expected one of",
        );
        refused(
            &with(r#"{"name": "a", "address": "cp-1:6443"}"#),
            "invalid socket address",
        );
        refused(
            &with(r#"{"name": "a b", "address": "10.0.0.1:1"}"#),
            "`backends[0].name`: expected 1 to 253 letters",
        );
        refused(
            &with(
                r#"{"name": "a", "address": "10.0.0.1:1"}, {"name": "a", "address": "10.0.0.2:1"}"#,
            ),
            "`backends[1].name`: expected a name no other backend has, found \"a\" again",
        );
        refused(
            &with(
                r#"{"name": "a", "address": "10.0.0.1:1"}, {"name": "b", "address": "10.0.0.1:1"}"#,
            ),
            "`backends[1].address`: expected an address no other backend has, found 10.0.0.1:1 again",
        );
        refused(
            &with(r#"{"name": "a", "address": "0.0.0.0:6443"}"#),
            "expected an address to connect to",
        );
        refused(
            r#"{"listen": "127.0.0.1:9", "health": {"insecure_skip_verify": true},
                "backends": [{"name": "a", "address": "127.0.0.1:9"}]}"#,
            "the balancer would connect to itself",
        );
        refused(
            r#"{"listen": "0.0.0.0:1", "backends": [{"name": "a", "address": "10.0.0.1:1"}]}"#,
            "`health.ca_file`: expected the cluster's CA certificate",
        );
        refused(
            r#"{"listen": "0.0.0.0:1", "health": {"ca_file": "/x", "insecure_skip_verify": true}}"#,
            "they exclude each other",
        );
        refused(
            r#"{"listen": "0.0.0.0:1", "health": {"ca_file": "/nowhere/ca.crt"}}"#,
            "cannot read CA certificates from `/nowhere/ca.crt`",
        );
        refused(
            r#"{"listen": "0.0.0.0:1", "health": {"ca_file": "ca.crt"}}"#,
            "expected an absolute path",
        );
        refused(
            r#"{"listen": "0.0.0.0:1", "admin_socket": "lb.sock"}"#,
            "`admin_socket`: expected an absolute path",
        );
        refused(
            r#"{"listen": "0.0.0.0:1", "health": {"ping_interval_ms": 1}}"#,
            "`health.ping_interval_ms`: expected 5 to 60000 milliseconds, found 1",
        );
        refused(
            r#"{"listen": "0.0.0.0:1", "health": {"suspect_after_ms": 80}}"#,
            "`health.dead_after_ms`: expected at least `health.suspect_after_ms`, which is 80, found 45",
        );
        refused(
            r#"{"listen": "0.0.0.0:1", "health": {"rise": 0}}"#,
            "`health.rise`: expected at least 1, found 0",
        );
        refused(
            r#"{"listen": "0.0.0.0:1", "connections": {"workers": 65}}"#,
            "expected at most 64",
        );
    }

    #[test]
    fn an_empty_ca_file_is_no_ca() {
        let dir = tempfile::tempdir().expect("a directory");
        let ca = dir.path().join("ca.crt");
        std::fs::write(&ca, "nothing here\n").expect("written");
        let text = format!(r#"{{"listen": "0.0.0.0:1", "health": {{"ca_file": {ca:?}}}}}"#);
        refused(&text, "it holds no certificate in PEM form");
    }
}
