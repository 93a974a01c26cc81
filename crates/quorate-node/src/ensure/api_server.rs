//! Takes this host's API server out of service without failing a request of its HTTP/2 clients. Start at [`stop`]; `docs/contributing/design/upgrade.md` has the
//! reasons. [`hold_etcd_requests`] only pauses its requests to etcd.
//!
//! An API server that stops does two things at the same time: it begins to answer 503, and it sends GOAWAY. A request that it reads between the two
//! fails. One that it has not read before the GOAWAY does not: the client sends it to another API server. So requests are held back meanwhile.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use quorate_plan::control_plane::pods::API_SERVER;
use tokio::{net::TcpStream, time::sleep};

use super::{ANSWER_WITHIN, Work, apiserver, own_api};
use crate::{
    error::ActionError,
    kubernetes::clients,
    runtime::containers,
    system::{
        command::{Command, Tools},
        shown,
    },
    utc,
};

/// The nftables table that holds requests back.
const TABLE: &str = "inet quorate_api_stop";

/// Drops the segments that end a write.
const DROP_WRITES: &str = "tcp flags & psh == psh drop";

/// How long requests are held back. The GOAWAY is encrypted, so it cannot be awaited; clients that have received it no longer wait. TCP repeats a
/// held PING of Quorate's load balancer after 1.4 s, well before that takes the API server for frozen.
const HOLD: Duration = Duration::from_secs(1);

/// With `--shutdown-delay-duration`, the hold begins this long before the delay ends.
const HOLD_LEAD: Duration = Duration::from_millis(200);

/// The rules expire by themselves after this many seconds, in case this process is killed.
const RULES_LAST_S: u64 = 3;

/// Time for running requests to end. By default an API server also waits for its watches, which never end, and does not show when only they are left.
const REQUESTS_END_WITHIN: Duration = Duration::from_secs(5);

/// The time that the kubelet gives a static pod to stop.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// Time for the kubelet to start the API server again. After several restarts within ten minutes, it waits for up to five.
const READY_WITHIN: Duration = Duration::from_secs(420);

/// Runs `action` while this host's API server has no clients, and waits until a new one is ready. Only a stop makes clients leave connections that
/// they keep open. The last ready API server is not stopped.
///
/// If this process is killed meanwhile, the API server ends by itself, and the kubelet starts it again.
pub(super) async fn without_clients(
    work: &Work<'_>,
    action: impl Future<Output = Result<(), ActionError>>,
) -> Result<(), ActionError> {
    if !has_kubelet(work)? || !another_is_ready(work).await {
        work.progress.say("the API server keeps running and its clients wait, because the kubelet does not run or no other API server is ready");
        return action.await;
    }
    let api = own_api(work)?;
    let old = container(work).await?;
    stop(work).await?;
    let result = action.await;
    if let Some(id) = old {
        // It may have ended already. Its successor must not be killed.
        let _ = containers::signal(work.tools, &id, "SIGKILL").await;
    }
    result?;
    work.wait_for("the API server to restart", READY_WITHIN, || async {
        match api.readyz(ANSWER_WITHIN).await {
            Ok(readyz) if readyz.is_ready() => Ok(()),
            Ok(_) => Err("it is not ready".to_owned()),
            Err(error) => Err(shown::line(&shown::chain(&error))),
        }
    })
    .await
}

/// Whether clients have somewhere to go. The permit for an interruption only counts etcd's members.
async fn another_is_ready(work: &Work<'_>) -> bool {
    let peers = work.claim.intent.spec.peers();
    for peer in peers.iter().filter(|peer| peer.name != *work.node) {
        if let Ok(api) = clients::admin(work.paths, apiserver(peer))
            && let Ok(readyz) = api.readyz(ANSWER_WITHIN).await
            && readyz.is_ready()
        {
            return true;
        }
    }
    false
}

fn has_kubelet(work: &Work<'_>) -> Result<bool, ActionError> {
    let units = work.seen.host(work.node)?.units.get()?;
    Ok(units.get("kubelet").is_some_and(|unit| unit.active))
}

/// Makes the API server send its clients away, and lets its running requests end. It may still serve watches afterwards: the next SIGTERM, from the
/// kubelet or from systemd, ends it immediately.
///
/// Does nothing if it does not serve, or if no kubelet would start it again.
pub(super) async fn stop(work: &Work<'_>) -> Result<(), ActionError> {
    let manifests = work.seen.host(work.node)?.manifests.get()?;
    let has_kubelet = has_kubelet(work)?;
    let Some(address) = clients::apiserver_address(manifests).filter(|_| has_kubelet) else {
        return Ok(());
    };
    if !accepts(address).await {
        return Ok(());
    }
    super::kube_vip::hand_over(work).await;
    let Some(id) = container(work).await? else {
        return Ok(());
    };
    let Some(process) = containers::process(work.tools, &id).await? else {
        return Ok(());
    };
    let flag = |name| clients::flag_of(manifests, API_SERVER, name);
    let time = |name| {
        flag(name)
            .and_then(quorate_base::duration::parse)
            .unwrap_or_default()
    };
    let binds_one_address = flag("bind-address")
        .and_then(|text| text.parse().ok())
        .is_some_and(|bound: IpAddr| !bound.is_unspecified());

    work.progress.say("stopping the API server");
    let process = Pid::from_raw(process);
    // It may have ended at this moment. `ctr` would take longer to start than the API server takes to send its GOAWAY.
    let terminate = || _ = kill(process, Signal::SIGTERM);
    let delay = time("shutdown-delay-duration").saturating_sub(HOLD_LEAD);
    if !delay.is_zero() {
        terminate();
        sleep(delay).await;
    }
    let held = nft(work.tools, &hold(address, binds_one_address, utc::now())).await;
    if delay.is_zero() {
        terminate();
    }
    match held {
        Ok(()) => {
            sleep(HOLD).await;
            release(work.tools).await;
        }
        Err(error) => work.progress.say(format!(
            "some requests may get 503, because nft cannot hold them back: {error}"
        )),
    }

    // Neither wait is an error if its time is up: the caller ends the process in any case.
    let closed = work.wait_for("the API server to stop", GRACE_PERIOD, || async {
        match accepts(address).await && kill(process, None).is_ok() {
            true => Err("it still accepts connections".to_owned()),
            false => Ok(()),
        }
    });
    let _ = closed.await;
    let within = match time("shutdown-watch-termination-grace-period").is_zero() {
        true => REQUESTS_END_WITHIN,
        // It ends its watches, and exits after its last request.
        false => GRACE_PERIOD,
    };
    let ended = work.wait_for("the API server's requests to end", within, || async {
        match kill(process, None) {
            Ok(()) => Err("it still runs".to_owned()),
            Err(_) => Ok(()),
        }
    });
    let _ = ended.await;
    Ok(())
}

/// Ends the API server immediately. The kubelet starts it again.
pub(super) async fn end(work: &Work<'_>) -> Result<(), ActionError> {
    if let Some(id) = container(work).await? {
        // It may have ended at this moment.
        let _ = containers::signal(work.tools, &id, "SIGKILL").await;
    }
    Ok(())
}

/// Holds back all requests to [`clients::LOCAL_ETCD`] until [`release`], or until the rule expires. TCP then repeats them.
pub(super) async fn hold_etcd_requests(tools: &Tools) -> Result<(), String> {
    nft(tools, &hold_etcd(utc::now())).await
}

/// Lets requests pass again.
pub(super) async fn release(tools: &Tools) {
    // The rules expire anyway.
    let _ = nft(tools, &format!("delete table {TABLE}")).await;
}

/// The running container of the static pod, if containerd has it. Other clusters' API servers may run as pods on this node.
async fn container(work: &Work<'_>) -> Result<Option<String>, ActionError> {
    if work
        .seen
        .system(work.node)
        .is_some_and(|system| system.other_runtime.is_some())
    {
        return Ok(None);
    }
    let created = containers::created(work.tools, API_SERVER, work.node).await?;
    let running = containers::running(work.tools).await?;
    Ok(created.intersection(&running).next().cloned())
}

async fn accepts(address: SocketAddr) -> bool {
    let connected = tokio::time::timeout(ANSWER_WITHIN, TcpStream::connect(address)).await;
    matches!(connected, Ok(Ok(_)))
}

async fn nft(tools: &Tools, commands: &str) -> Result<(), String> {
    let command = Command::new("nft", ANSWER_WITHIN).arg(commands);
    let ran = tools.run(command).await;
    ran.map(drop).map_err(|error| shown::chain(&error))
}

/// The rules that hold requests back from `now_s` on.
///
/// They drop only segments with PSH, which end a write, so the API server still gets acknowledgements for what it sends. New connections are refused,
/// as they will be in a moment: one that completes its handshake after the GOAWAY would get 503 until the process ends. The API server's requests to
/// itself must pass, and use its own address if it is bound to that. There is no set with a timeout, because older versions of `nft` crash on the
/// sets of newer ones.
fn hold(address: SocketAddr, binds_one_address: bool, now_s: u64) -> String {
    let (ip, port) = (address.ip(), address.port());
    let family = if ip.is_ipv4() { "ip" } else { "ip6" };
    let mut packets = format!("{family} daddr {ip} tcp dport {port}");
    if binds_one_address {
        packets += &format!(" {family} saddr != {ip}");
    }
    let rules = ["tcp flags & syn == syn reject with tcp reset", DROP_WRITES];
    expiring(&packets, &rules, now_s)
}

/// The rule that holds requests to etcd's loopback address back from `now_s` on. It matches no traffic between members.
fn hold_etcd(now_s: u64) -> String {
    let packets = "ip daddr 127.0.0.1 tcp dport 2379";
    expiring(packets, &[DROP_WRITES], now_s)
}

/// The commands that replace the table's rules by these, for the incoming `packets` and for a limited time.
fn expiring(packets: &str, rules: &[&str], now_s: u64) -> String {
    let (from, until) = (now_s.saturating_sub(1), now_s + RULES_LAST_S);
    let mut commands = vec![
        format!("add table {TABLE}"),
        format!("flush table {TABLE}"),
        format!("add chain {TABLE} input {{ type filter hook input priority 0; }}"),
    ];
    commands.extend(rules.iter().map(|rule| {
        format!("add rule {TABLE} input {packets} meta time >= {from} meta time < {until} {rule}")
    }));
    commands.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_expires_and_names_only_the_api_server() {
        for (address, binds_one_address, wanted) in [
            ("10.0.0.1:6443", false, "ip daddr 10.0.0.1 tcp dport 6443"),
            (
                "[fd00::1]:443",
                true,
                "ip6 daddr fd00::1 tcp dport 443 ip6 saddr != fd00::1",
            ),
        ] {
            let text = hold(address.parse().unwrap(), binds_one_address, 100);
            let wanted = format!("input {wanted} meta time >= 99 meta time < 103 tcp flags");
            assert_eq!(text.matches("add rule").count(), 2, "{text}");
            assert_eq!(text.matches(&wanted).count(), 2, "{text}");
        }
    }

    #[test]
    fn the_hold_of_etcd_expires_and_names_only_its_loopback_address() {
        let text = hold_etcd(100);
        let address = clients::LOCAL_ETCD.trim_start_matches("https://");
        let (ip, port) = address.split_once(':').unwrap();
        let wanted = format!(
            "input ip daddr {ip} tcp dport {port} meta time >= 99 meta time < 103 {DROP_WRITES}"
        );
        assert_eq!(text.matches("add rule").count(), 1, "{text}");
        assert!(text.ends_with(&wanted), "{text}");
    }
}
