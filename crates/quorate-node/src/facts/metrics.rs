//! Reads the facts that etcd only reports in its metrics: its streams with other members, and the latency of its disk.
//!
//! kubeadm configures etcd to serve them over plain HTTP on the loopback interface, where every process on the host can read them.

use std::{collections::BTreeMap, net::SocketAddr};

use quorate_plan::{MemberId, Missing, Seen, guard::FSYNCS_MIN, observation::Manifest};

use super::{component_http, session_cache::Counted};

/// The histogram of the write-ahead log's sync times.
const FSYNC: &str = "etcd_disk_wal_fsync_duration_seconds_bucket";

/// One sample for each member with which this one has ever had a stream. The value is 1 while the stream exists.
const PEERS: &str = "etcd_network_active_peers";

/// One sample for each member from which this one has ever received data.
const RECEIVED: &str = "etcd_network_peer_received_bytes_total";

/// A histogram for each peer, with a sample or two every 30 s.
const ROUND_TRIP: &str = "etcd_network_peer_round_trip_time_seconds_bucket";

/// Whether the member knows a leader.
const HAS_LEADER: &str = "etcd_server_has_leader";

/// The index of the last log entry that the member has applied.
const APPLIED: &str = "etcd_server_proposals_applied_total";

/// The facts from etcd's metrics.
pub(crate) struct Metrics {
    /// See [`quorate_plan::observation::EtcdView::fsync_p99_ms`].
    pub(crate) fsync_p99_ms: Seen<u64>,
    /// See [`quorate_plan::observation::EtcdView::round_trip_ms`].
    pub(crate) round_trip_ms: Option<u64>,
    /// The peers that it has streams with, and the data received from them.
    pub(crate) peers: Seen<Counted>,
}

pub(super) async fn look(manifests: &BTreeMap<String, Manifest>) -> Metrics {
    let missing = |missing: Missing| Metrics {
        fsync_p99_ms: Seen::Unknown(missing.clone()),
        round_trip_ms: None,
        peers: Seen::Unknown(missing),
    };
    let Some(address) = manifests.get("etcd").and_then(address) else {
        return missing(Missing::unreadable(
            "etcd's metrics",
            "etcd.yaml has no http address in --listen-metrics-urls",
        ));
    };
    let text = match get(address).await {
        Ok(text) => text,
        Err(why) => return missing(Missing::no_answer("etcd's metrics", why)),
    };
    Metrics {
        round_trip_ms: round_trip_ms(&text),
        fsync_p99_ms: match fsync_p99_ms(&text) {
            Ok(ms) => Seen::now(ms),
            Err(missing) => Seen::Unknown(missing),
        },
        peers: match peers(&text) {
            Some(peers) => Seen::now(peers),
            None => Seen::Unknown(Missing::unreadable(
                "etcd's metrics",
                format!("a {PEERS} or {RECEIVED} without a member"),
            )),
        },
    }
}

/// The index of the last log entry that the member has applied. It is 0 for a new member that has not received data yet. `None`: the member knows no
/// leader, or does not respond.
pub(crate) async fn applied(address: SocketAddr) -> Option<u64> {
    let text = get(address).await.ok()?;
    let value = |name| samples(&text, name).next().map(|(_, value)| value);
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it counts entries; beyond 2^53 of them the last ones do not matter"
    )]
    (value(HAS_LEADER)? > 0.0).then_some(value(APPLIED)? as u64)
}

/// Whether the member runs and knows no leader. It serves its metrics before it serves clients.
pub(super) async fn lacks_leader(manifests: &BTreeMap<String, Manifest>) -> bool {
    let Some(address) = manifests.get("etcd").and_then(address) else {
        return false;
    };
    // A member that hangs has used up the usual time limit already.
    let text = tokio::time::timeout(super::patience() / 4, get(address)).await;
    matches!(text, Ok(Ok(text)) if samples(&text, HAS_LEADER).any(|(_, value)| value < 1.0))
}

/// The address at which an etcd with this manifest serves its metrics without TLS.
pub(crate) fn address(etcd: &Manifest) -> Option<SocketAddr> {
    etcd.flag("listen-metrics-urls")?
        .split(',')
        .find_map(|url| url.strip_prefix("http://")?.parse().ok())
}

async fn get(address: SocketAddr) -> Result<String, String> {
    component_http::page(address, "/metrics").await
}

/// The samples of a metric: the unparsed labels, and the value.
fn samples<'a>(text: &'a str, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
    text.lines().filter_map(move |line| {
        let rest = line.strip_prefix(name)?;
        let (labels, value) = match rest.strip_prefix('{') {
            Some(rest) => rest.split_once('}')?,
            None => ("", rest),
        };
        Some((labels, value.split_whitespace().next()?.parse().ok()?))
    })
}

fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    labels.split(',').find_map(|pair| {
        let (key, value) = pair.split_once('=')?;
        (key.trim() == name).then(|| value.trim().trim_matches('"'))
    })
}

/// The metrics about each peer. Empty for a single member. `None`: a peer has no ID.
fn peers(text: &str) -> Option<Counted> {
    let of = |name, label_name| {
        samples(text, name).map(move |(labels, value)| {
            let id = u64::from_str_radix(label(labels, label_name)?, 16).ok()?;
            Some((MemberId(id), value))
        })
    };
    let streams: Option<Vec<_>> = of(PEERS, "Remote").collect();
    let received: Option<Vec<_>> = of(RECEIVED, "From").collect();
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it counts bytes; beyond 2^53 of them the last ones do not matter"
    )]
    let bytes = |value: f64| value as u64;
    Some(Counted {
        streams: streams?
            .into_iter()
            .filter(|(_, value)| *value > 0.0)
            .map(|(id, _)| id)
            .collect(),
        received: received?
            .into_iter()
            .map(|(id, value)| (id, bytes(value)))
            .collect(),
    })
}

/// The upper bound of the bucket that contains the 99th percentile of the sync times, in milliseconds. The last bucket has no upper bound. In that
/// case this returns the lower bound, which is far above every limit.
///
/// # Errors
/// If the histogram does not exist, or has too few samples to judge the disk. It is reset whenever etcd starts.
fn fsync_p99_ms(text: &str) -> Result<u64, Missing> {
    let buckets: Vec<(Option<f64>, f64)> = samples(text, FSYNC)
        .filter_map(|(labels, count)| {
            let bound = label(labels, "le")?;
            Some((bound.parse().ok().filter(|b: &f64| b.is_finite()), count))
        })
        .collect();
    let Some((_, total)) = buckets.last().copied() else {
        return Err(Missing::unreadable("etcd's metrics", format!("no {FSYNC}")));
    };
    if total < f64::from(FSYNCS_MIN) {
        return Err(Missing::no_answer(
            "etcd's disk latency",
            format!("{total} syncs since etcd started, {FSYNCS_MIN} are needed"),
        ));
    }
    let mut largest = 0.0;
    for (bound, count) in buckets {
        match bound {
            Some(bound) => largest = bound,
            None => break,
        }
        if count >= total * 0.99 {
            break;
        }
    }
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "etcd's bounds are between a thousandth of a second and ten seconds"
    )]
    Ok((largest * 1000.0).ceil() as u64)
}

/// The highest median of any peer. There are too few samples for a higher percentile, and the first ones include a TLS handshake.
fn round_trip_ms(text: &str) -> Option<u64> {
    const SAMPLES_MIN: f64 = 4.0;
    let mut peers: BTreeMap<&str, Vec<(f64, f64)>> = BTreeMap::new();
    for (labels, count) in samples(text, ROUND_TRIP) {
        let bound_s = label(labels, "le")?.parse().ok()?;
        peers
            .entry(label(labels, "To")?)
            .or_default()
            .push((bound_s, count));
    }
    let median_ms = |buckets: &Vec<(f64, f64)>| {
        let (_, total) = buckets.last().filter(|(_, total)| *total >= SAMPLES_MIN)?;
        let (bound_s, _) = buckets.iter().find(|(_, count)| 2.0 * count >= *total)?;
        Some((bound_s * 1000.0).ceil() as u64)
    };
    peers.values().filter_map(median_ms).max()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    const TEXT: &str =
        "# HELP etcd_network_active_peers The current number of active peer connections.
# TYPE etcd_network_active_peers gauge
etcd_network_active_peers{Local=\"8e9e05c52164694d\",Remote=\"91bc3c398fb3c146\"} 1
etcd_network_active_peers{Local=\"8e9e05c52164694d\",Remote=\"fd422379fda50e48\"} 0
etcd_network_peer_received_bytes_total{From=\"0\"} 4321
etcd_network_peer_received_bytes_total{From=\"91bc3c398fb3c146\"} 1.234567e+06
# TYPE etcd_disk_wal_fsync_duration_seconds histogram
etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.001\"} 900
etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.002\"} 980
etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.016\"} 995
etcd_disk_wal_fsync_duration_seconds_bucket{le=\"8.192\"} 999
etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"} 1000
etcd_disk_wal_fsync_duration_seconds_sum 0.9
etcd_disk_wal_fsync_duration_seconds_count 1000
";

    #[test]
    fn the_farthest_peer_decides_the_round_trip() {
        let peer = |to: &str, counts: [u8; 3]| {
            let buckets = ["0.0008", "0.0256", "+Inf"].into_iter().zip(counts);
            buckets
                .map(|(le, count)| format!("{ROUND_TRIP}{{To=\"{to}\",le=\"{le}\"}} {count}\n"))
                .collect::<String>()
        };
        assert_eq!(round_trip_ms(&peer("a", [2, 2, 2])), None);
        assert_eq!(round_trip_ms(&peer("a", [8, 9, 10])), Some(1));
        assert_eq!(
            round_trip_ms(&(peer("a", [8, 9, 10]) + &peer("b", [1, 6, 6]))),
            Some(26)
        );
    }

    #[test]
    fn peers_are_known_by_the_whole_of_their_ids() {
        let counted = peers(TEXT).unwrap();
        let id = MemberId(0x91bc_3c39_8fb3_c146);
        assert_eq!(counted.streams, [id].into());
        assert_eq!(counted.received[&id], 1_234_567);
        assert!(peers("").unwrap().streams.is_empty());
        for odd in [
            "etcd_network_active_peers{Local=\"1\",Remote=\"x\"} 1\n",
            "etcd_network_peer_received_bytes_total 1\n",
        ] {
            assert_eq!(peers(odd), None, "{odd}");
        }
    }

    #[test]
    fn ninety_nine_of_a_hundred() {
        assert_eq!(fsync_p99_ms(TEXT), Ok(16));
        assert!(fsync_p99_ms("etcd_x 1\n").is_err());
        let slow = TEXT.replace("} 995", "} 500").replace("} 999", "} 600");
        assert_eq!(fsync_p99_ms(&slow), Ok(8192), "beyond the last bound");
    }

    /// A member that has just started has few samples, and one of them may be from a busy moment.
    #[test]
    fn a_few_syncs_say_nothing_about_a_disk() {
        let told = |fast: u32, all: u32| {
            fsync_p99_ms(&format!(
                "etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"0.512\"}} {fast}\n\
                 etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"1.024\"}} {all}\n\
                 etcd_disk_wal_fsync_duration_seconds_bucket{{le=\"+Inf\"}} {all}\n"
            ))
        };
        let few = told(88, 90).unwrap_err().to_string();
        assert!(few.contains("90 syncs"), "{few}");
        assert!(told(0, 0).is_err());
        assert_eq!(told(989, 1000), Ok(1024));
        assert_eq!(told(990, 1000), Ok(512));
    }

    /// The limit is compared with a bucket's bound, so it has to be one of these bounds.
    #[test]
    fn the_limit_is_a_bound() {
        assert!(quorate_plan::guard::FSYNC_P99_MS_MAX.is_power_of_two());
    }

    /// The manifest of an etcd that serves its metrics at these URLs.
    pub(crate) fn etcd(urls: &str) -> BTreeMap<String, Manifest> {
        let flags = vec![format!("--listen-metrics-urls={urls}")];
        let manifest = Manifest {
            image: String::new(),
            flags,
            mounts: [].into(),
            files: BTreeMap::new(),
            encryption: None,
            added_mounts: Default::default(),
            container: Default::default(),
            proxies: BTreeMap::new(),
        };
        [("etcd".to_owned(), manifest)].into()
    }

    #[test]
    fn only_where_no_certificate_is_asked_for() {
        let urls = "https://10.0.0.1:2381,http://127.0.0.1:2381";
        let found = |urls| address(&etcd(urls)["etcd"]);
        assert_eq!(found(urls), Some("127.0.0.1:2381".parse().unwrap()));
        assert_eq!(found("https://10.0.0.1:2381"), None);
    }

    async fn answers(with: &'static str) -> Metrics {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut asked = [0; 4096];
            let n = stream.read(&mut asked).await.unwrap();
            assert!(asked[..n].starts_with(b"GET /metrics HTTP/1.1\r\n"));
            stream.write_all(with.as_bytes()).await.unwrap();
        });
        look(&etcd(&url)).await
    }

    #[tokio::test]
    async fn what_is_no_answer_is_not_known() {
        let good = answers(
            "HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n\r\netcd_network_active_peers{Local=\"1\",Remote=\"a\"} 1\n",
        )
        .await;
        assert_eq!(good.peers.get().unwrap().streams, [MemberId(10)].into());
        assert!(good.fsync_p99_ms.get().is_err());
        for bad in [
            "HTTP/1.0 500 Internal Server Error\r\n\r\n",
            "SSH-2.0-x\r\n",
            "",
        ] {
            let seen = answers(bad).await;
            assert!(seen.peers.get().is_err(), "{bad}");
        }
    }
}
