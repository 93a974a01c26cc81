//! Listens and connects in the network namespace of this host's pod, so that the pod needs no program. Start at [`listen`] and [`connect`].

use std::{
    fs::{self, File},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use futures_util::future::{join_all, select_ok};
use nix::sched::{CloneFlags, setns};
use quorate_base::timeouts::scaled;
use quorate_plan::{
    NodeName,
    observation::{Trial, TrialKind, TrialResult},
    protocol::check::{Pod, Pods},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{PORT, VARIABLE, until};
use crate::{
    error::ActionError,
    facts,
    system::{beneath, paths::Paths, process::Process},
};

/// What is sent and returned: several full packets, so that a wrong MTU shows.
const PAYLOAD_BYTES: usize = 32 << 10;

/// Time limit for one connection.
const CONNECTS_WITHIN: Duration = Duration::from_secs(2);

/// Time for the pod network to learn of a new pod.
const REACHES_WITHIN: Duration = Duration::from_secs(5);

/// Time for kube-proxy to learn of a new Service and its pod.
const SERVICE_WITHIN: Duration = Duration::from_secs(15);

/// The process of this host's pod, and its variables.
fn pod(paths: &Paths, namespace: &str) -> Result<(Process, Vec<String>), ActionError> {
    let wanted = format!("{VARIABLE}={namespace}");
    let with_variables = |process: Process| {
        let bytes = fs::read(process.entry("environ")).ok()?;
        let variables = Vec::from_iter(
            String::from_utf8_lossy(&bytes)
                .split('\0')
                .map(str::to_owned),
        );
        variables.contains(&wanted).then_some((process, variables))
    };
    let mut candidates = Process::all(paths)?
        .into_iter()
        .filter(|process| process.name() == "pause");
    candidates.find_map(with_variables).ok_or_else(|| {
        ActionError::new(
            "the pod has no process on this host",
            "its runtime may isolate it, as gVisor and Kata do",
        )
    })
}

/// Runs `work` on a thread of its own that has joined the network namespace of a process.
fn spawn<T: Send + 'static>(
    process: &Process,
    work: impl AsyncFnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<io::Result<T>> {
    let (namespace, (send, result)) = (File::open(process.entry("ns/net")), oneshot::channel());
    std::thread::spawn(move || {
        let run = || {
            setns(namespace?, CloneFlags::CLONE_NEWNET)?;
            Ok(tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?
                .block_on(work()))
        };
        // The caller may have given up.
        let _ = send.send(run());
    });
    result
}

async fn inside<T: Send + 'static>(
    process: &Process,
    work: impl AsyncFnOnce() -> T + Send + 'static,
) -> Result<T, ActionError> {
    let result = spawn(process, work)
        .await
        .unwrap_or_else(|error| Err(io::Error::other(error)));
    result.map_err(cannot_enter)
}

fn cannot_enter(error: io::Error) -> ActionError {
    ActionError::because(
        "cannot use the pod's network namespace",
        error.to_string(),
        "try a pod of your own there",
    )
}

/// Returns what other pods send, for as long as the pod and this session last.
pub(super) async fn listen(paths: &Paths, namespace: &str) -> Result<(), ActionError> {
    let (process, _) = pod(paths, namespace)?;
    // A socket stays in the namespace in which it was created. With IPv6, this one accepts both families.
    let bind = async || {
        std::net::TcpListener::bind((std::net::Ipv6Addr::UNSPECIFIED, PORT))
            .or_else(|_| std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)))
    };
    let listener = inside(&process, bind).await?.map_err(cannot_enter)?;
    listener.set_nonblocking(true).map_err(cannot_enter)?;
    let listener = TcpListener::from_std(listener).map_err(cannot_enter)?;
    tokio::spawn(async move {
        while process.entry("ns/net").exists() {
            tokio::select! {
                Ok((stream, _)) = listener.accept() => drop(tokio::spawn(timeout(scaled(CONNECTS_WITHIN), echo(stream)))),
                () = sleep(Duration::from_secs(1)) => {}
            }
        }
    });
    Ok(())
}

async fn echo(mut stream: TcpStream) -> io::Result<()> {
    let mut payload = vec![0; PAYLOAD_BYTES];
    stream.read_exact(&mut payload).await?;
    stream.write_all(&payload).await
}

async fn open(address: SocketAddr) -> Result<TcpStream, String> {
    let connected = timeout(scaled(CONNECTS_WITHIN), TcpStream::connect(address)).await;
    connected
        .map_err(|_| format!("{address} does not answer"))?
        .map_err(|error| format!("{address}: {error}"))
}

async fn exchange(address: IpAddr) -> Result<(), String> {
    let mut stream = open((address, PORT).into()).await?;
    let mut payload = vec![0; PAYLOAD_BYTES];
    let both_ways = async {
        stream.write_all(&payload).await?;
        stream.read_exact(&mut payload).await
    };
    match timeout(scaled(CONNECTS_WITHIN), both_ways).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(format!(
            "{address} accepts a connection, but full packets are lost: the MTU may be too large"
        )),
    }
}

/// The first name server in a pod's resolv.conf, and the name of the API's Service in its domain.
fn resolver(text: &str) -> Option<(SocketAddr, String)> {
    let values = |key: &'static str| {
        text.lines()
            .filter_map(move |line| line.strip_prefix(key))
            .flat_map(str::split_whitespace)
    };
    let server: IpAddr = values("nameserver").next()?.parse().ok()?;
    let domain = values("search").find(|domain| domain.starts_with("svc."))?;
    Some((
        (server, 53).into(),
        format!("kubernetes.default.{}", domain.trim_end_matches('.')),
    ))
}

async fn resolves(resolv_conf: &str) -> Result<(), String> {
    let (server, name) =
        resolver(resolv_conf).ok_or("its resolv.conf names no DNS of the cluster")?;
    until(REACHES_WITHIN, || async {
        match facts::resolve_at(server, &name).await?.is_empty() {
            true => Err(format!("{server} has no address for {name}")),
            false => Ok(()),
        }
    })
    .await
}

/// Reaches another pod in each family that both have.
async fn reaches(pod: &Pod, has_ipv6: bool) -> Result<(), String> {
    for address in [pod.address]
        .into_iter()
        .chain(pod.ipv6.filter(|_| has_ipv6))
    {
        until(REACHES_WITHIN, || exchange(address)).await?;
    }
    Ok(())
}

/// Reaches the API's Service, and one of the new ones in each family.
async fn reaches_services(api: Option<SocketAddr>, new: [Vec<IpAddr>; 2]) -> Result<(), String> {
    until(REACHES_WITHIN, || async {
        open(api.ok_or("it has no address of the API's Service")?).await
    })
    .await?;
    for family in new.iter().filter(|family| !family.is_empty()) {
        let any = || async {
            select_ok(family.iter().map(|address| Box::pin(exchange(*address))))
                .await
                .map(drop)
        };
        until(SERVICE_WITHIN, any)
            .await
            .map_err(|error| format!("a new Service: {error}"))?;
    }
    Ok(())
}

/// Tries the other pods, DNS and Services from this host's pod.
pub(super) async fn connect(
    paths: &Paths,
    node: NodeName,
    mut pods: Pods,
) -> Result<Vec<Trial>, ActionError> {
    let (process, variables) = pod(paths, &pods.namespace)?;
    let variable = |name: &str| {
        variables
            .iter()
            .find_map(|one| one.strip_prefix(name)?.strip_prefix('='))
    };
    let host = variable("KUBERNETES_SERVICE_HOST").and_then(|host| host.parse::<IpAddr>().ok());
    let api = host
        .zip(variable("KUBERNETES_SERVICE_PORT").and_then(|port| port.parse().ok()))
        .map(SocketAddr::from);
    let resolv_conf = beneath::open(&process.entry("root"), "/etc/resolv.conf".as_ref());
    let resolv_conf = resolv_conf.and_then(io::read_to_string).unwrap_or_default();
    let has_ipv6 = pods.on.remove(&node).is_some_and(|own| own.ipv6.is_some());
    let (own, addresses) = (node.clone(), pods.on.clone());
    let mut trials = inside(&process, async move || {
        let on = Some(&node);
        let reached = join_all(pods.on.iter().map(async |(other, pod)| {
            Trial::of(TrialKind::Reach, on, reaches(pod, has_ipv6).await).with(other)
        }));
        let with_ipv6 = pods
            .on
            .values()
            .filter(|pod| has_ipv6 && pod.ipv6.is_some());
        let new = [
            Vec::from_iter(pods.on.values().filter_map(|pod| pod.service)),
            Vec::from_iter(with_ipv6.filter_map(|pod| pod.service_ipv6)),
        ];
        let (mut trials, resolved, served) =
            tokio::join!(reached, resolves(&resolv_conf), reaches_services(api, new));
        trials.extend([
            Trial::of(TrialKind::Resolve, on, resolved),
            Trial::of(TrialKind::Service, on, served),
        ]);
        trials
    })
    .await?;
    let text = |path| fs::read_to_string(paths.at(path)).unwrap_or_default();
    for trial in &mut trials {
        let other = trial.with.as_ref().and_then(|node| addresses.get(node));
        match (&mut trial.result, other) {
            (TrialResult::Failed(error), Some(pod))
                if error.starts_with(&pod.address.to_string())
                    && lacks_route(&text("/proc/net/route"), pod.address) =>
            {
                *error = format!("{error}, and {own} has no route there except its default route");
                trial.has_local_cause = true;
            }
            (TrialResult::Failed(error), None)
                if text("/proc/sys/net/bridge/bridge-nf-call-iptables").trim() == "0" =>
            {
                error.push_str(", and net.bridge.bridge-nf-call-iptables is 0");
            }
            _ => {}
        }
    }
    Ok(trials)
}

/// Whether the kernel's main table has no route to an address but the default one. It prints networks and masks as numbers in memory.
fn lacks_route(table: &str, address: IpAddr) -> bool {
    let IpAddr::V4(address) = address else {
        return false;
    };
    let covers = |line: &str| {
        let number = |column| u32::from_str_radix(line.split_whitespace().nth(column)?, 16).ok();
        let (network, mask) = (number(1)?, number(7)?);
        Some(mask != 0 && u32::from_ne_bytes(address.octets()) & mask == network)
    };
    !table.lines().any(|line| covers(line) == Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_route_does_not_count() {
        let table = "eth0 00000000 0100000A 0003 0 0 0 00000000\nflannel.1 0001F40A 0001F40A 0003 0 0 0 00FFFFFF\n";
        let lacks = |address: &str| lacks_route(table, address.parse().unwrap());
        assert!(!lacks("10.244.1.7") && lacks("10.244.2.7"));
    }

    #[test]
    fn the_name_is_in_the_clusters_own_domain() {
        let text = "search ns.svc.k8s.example svc.k8s.example k8s.example\nnameserver 169.254.20.10\noptions ndots:5\n";
        let (server, name) = resolver(text).unwrap();
        assert_eq!(
            (server.to_string().as_str(), name.as_str()),
            ("169.254.20.10:53", "kubernetes.default.svc.k8s.example")
        );
        assert_eq!(resolver("nameserver 1.1.1.1\n"), None);
    }
}
