//! The API's endpoint and the cluster's DNS, as observed from this host.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::{Duration, Instant},
};

use futures_util::{
    StreamExt as _,
    future::{join_all, select_ok},
    stream::FuturesUnordered,
};
use quorate_base::timeouts::scaled;
use quorate_plan::{
    Missing, Seen,
    observation::{EndpointAnswer, EndpointName, EndpointView},
};
use tokio::{
    net::{TcpStream, UdpSocket},
    time::{sleep, timeout},
};

use super::{in_time, patience, readyz::readyz_of};
use crate::{
    kubernetes::clients,
    system::{command::Tools, hosts_file, paths::Paths, random, resolve},
};

/// A name that every cluster DNS can resolve.
const NAME: &str = "kubernetes.default.svc.cluster.local";

/// Time limit for a DNS response. It outlasts the second in which an observation has a low priority.
const ANSWER_WITHIN: Duration = Duration::from_millis(1500);

/// The interval between queries. DNS over UDP sometimes loses a packet.
const RESEND: Duration = Duration::from_millis(60);

/// Number of queries. If one of two DNS servers is dead, the probability that it gets all of them is 1 in 32.
const QUERIES: u32 = 5;

pub(super) async fn look(
    paths: &Paths,
    tools: &Tools,
    endpoint: Option<&EndpointName>,
) -> Seen<Option<EndpointView>> {
    let Some(endpoint) = endpoint else {
        return Seen::now(None);
    };
    let resolves = match timeout(patience(), resolve::resolve(paths, tools, &endpoint.host)).await {
        Ok(Ok(addresses)) => addresses,
        Ok(Err(err)) => return Seen::Unknown(super::no_answer("the endpoint's name", &err)),
        // If the resolver does not respond, the name has no addresses.
        Err(_) => BTreeSet::new(),
    };
    let answers = resolves.iter().map(|to| answer(paths, endpoint, *to));
    let began = Instant::now();
    let answer = best(answers).await;
    let is_late = answer == EndpointAnswer::Nobody && began.elapsed() >= patience();
    let connect = |to: &IpAddr| timeout(patience() / 4, TcpStream::connect((*to, endpoint.port)));
    let only_connects = is_late
        && join_all(resolves.iter().map(connect))
            .await
            .iter()
            .any(|one| matches!(one, Ok(Ok(_))));
    let lines = hosts_file::others(paths, &endpoint.host);
    Seen::now(Some(EndpointView {
        resolves,
        answer,
        only_connects,
        hosts_lines: super::seen("lines of /etc/hosts", lines),
    }))
}

/// The best answer of the endpoint's addresses, because clients try one after the other. Does not wait for the others once one is as good as
/// possible: the address of a lost zone would delay every observation.
pub(super) async fn best(
    answers: impl IntoIterator<Item = impl Future<Output = EndpointAnswer>>,
) -> EndpointAnswer {
    let mut answers = FuturesUnordered::from_iter(answers);
    let mut best = EndpointAnswer::Nobody;
    while let Some(answer) = answers.next().await {
        match &answer {
            EndpointAnswer::Unverified => return answer,
            EndpointAnswer::Apiserver(readyz) if readyz.ready => return answer,
            EndpointAnswer::Apiserver(_) => best = answer,
            EndpointAnswer::Nobody => {}
        }
    }
    best
}

/// The cluster's CA certificate on this host. A load balancer host has it before it joins the cluster, and also if it never does.
pub(super) fn authority(paths: &Paths) -> Option<PathBuf> {
    [
        paths.pki("ca.crt"),
        paths.at(crate::system::paths::BALANCER_CA),
    ]
    .into_iter()
    .find(|path| path.exists())
}

/// Checks what responds at the address. Without a CA certificate on this host, the API server cannot be identified. Then the result only shows
/// whether the port accepts connections.
async fn answer(paths: &Paths, endpoint: &EndpointName, address: IpAddr) -> EndpointAnswer {
    let address = SocketAddr::new(address, endpoint.port);
    let Some(ca) = authority(paths) else {
        return match timeout(patience(), TcpStream::connect(address)).await {
            Ok(Ok(_)) => EndpointAnswer::Unverified,
            Ok(Err(_)) | Err(_) => EndpointAnswer::Nobody,
        };
    };
    let Ok(client) = clients::anonymous(ca, &format!("https://{endpoint}"), address) else {
        return EndpointAnswer::Nobody;
    };
    // A load balancer may close a connection because it is just stopping. Connect again immediately, as every client does.
    let asked = async {
        match client.readyz(patience()).await {
            Ok(readyz) => Ok(readyz),
            Err(_) => client.readyz(patience()).await,
        }
    };
    match timeout(patience(), asked).await {
        Ok(Ok(readyz)) => EndpointAnswer::Apiserver(readyz_of(readyz)),
        Ok(Err(_)) | Err(_) => EndpointAnswer::Nobody,
    }
}

/// Asks the cluster's DNS for [`NAME`]. Only a node of the cluster can reach it, and only over a pod network. On other hosts the query would only
/// time out.
pub(crate) async fn dns(paths: &Paths, server: Option<IpAddr>) -> Seen<Option<BTreeSet<IpAddr>>> {
    let Some(server) = server.filter(|_| paths.kubernetes("kubelet.conf").exists()) else {
        return Seen::now(None);
    };
    let what = "the cluster's DNS";
    if !has_pod_network(paths) {
        let why = "there is no pod network on this host yet";
        return Seen::Unknown(Missing::no_answer(what, why));
    }
    in_time(what, async {
        match ask(SocketAddr::new(server, 53), NAME).await {
            Ok(addresses) => Seen::now(Some(addresses)),
            Err(err) => Seen::Unknown(Missing::no_answer(what, err)),
        }
    })
    .await
}

/// Whether a CNI plugin is configured. A pod network does that when it starts on a host.
pub(crate) fn has_pod_network(paths: &Paths) -> bool {
    let configured = |entry: std::io::Result<std::fs::DirEntry>| {
        entry.is_ok_and(|entry| !entry.file_name().to_string_lossy().starts_with('.'))
    };
    std::fs::read_dir(paths.at("/etc/cni/net.d")).is_ok_and(|mut dir| dir.any(configured))
}

/// Sends several queries and returns the first response. Each query has its own socket: the Service forwards all packets of one socket to the same
/// DNS server, even if that one is dead.
pub(crate) async fn ask(server: SocketAddr, name: &str) -> Result<BTreeSet<IpAddr>, String> {
    let id = random::bytes::<2>().map_err(|err| err.to_string())?;
    let query = &query(id, name);
    let queries = (0..QUERIES).map(|nth| {
        Box::pin(async move {
            sleep(RESEND * nth).await;
            ask_once(server, query, id).await
        })
    });
    match timeout(scaled(ANSWER_WITHIN), select_ok(queries)).await {
        Ok(Ok((found, _))) => Ok(found),
        Ok(Err(err)) if err.kind() == std::io::ErrorKind::HostUnreachable => Err(format!(
            "{err}: a firewall may reject forwarded packets of the pod network"
        )),
        Ok(Err(err)) => Err(err.to_string()),
        Err(_) => Err(format!("{server} does not answer")),
    }
}

async fn ask_once(
    server: SocketAddr,
    query: &[u8],
    id: [u8; 2],
) -> std::io::Result<BTreeSet<IpAddr>> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut answer = [0; 1500];
    loop {
        let length = socket.recv(&mut answer).await?;
        if let Some(found) = addresses(&answer[..length], id) {
            return Ok(found);
        }
    }
}

/// A query for IPv4 addresses, with recursion desired.
fn query(id: [u8; 2], name: &str) -> Vec<u8> {
    let mut out = vec![id[0], id[1], 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        out.push(u8::try_from(label.len()).unwrap_or(0));
        out.extend_from_slice(label.as_bytes());
    }
    out.extend_from_slice(&[0, 0, 1, 0, 1]);
    out
}

/// The IPv4 addresses in a response. `None`: it is no response to this query.
fn addresses(answer: &[u8], id: [u8; 2]) -> Option<BTreeSet<IpAddr>> {
    let number = |at: usize| Some(u16::from_be_bytes(answer.get(at..at + 2)?.try_into().ok()?));
    if answer.get(..2)? != id || answer.get(2)? & 0x80 == 0 {
        return None;
    }
    let (questions, answers) = (number(4)?, number(6)?);
    let mut at = 12;
    for _ in 0..questions {
        at = after_name(answer, at)? + 4;
    }
    let mut found = BTreeSet::new();
    for _ in 0..answers {
        at = after_name(answer, at)?;
        let (kind, class, length) = (number(at)?, number(at + 2)?, usize::from(number(at + 8)?));
        let data = answer.get(at + 10..at + 10 + length)?;
        if let (1, 1, Ok(address)) = (kind, class, <[u8; 4]>::try_from(data)) {
            found.insert(IpAddr::from(address));
        }
        at += 10 + length;
    }
    Some(found)
}

/// The position after a name. A name ends with its last label, or with a pointer to the rest of it.
fn after_name(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *message.get(at)? {
            0 => return Some(at + 1),
            length if length & 0xc0 == 0xc0 => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(query: &[u8], records: &[&[u8]]) -> Vec<u8> {
        let mut out = query.to_vec();
        out[2] |= 0x80;
        out[7] = u8::try_from(records.len()).unwrap();
        for record in records {
            out.extend_from_slice(record);
        }
        out
    }

    const A: &[u8] = b"\xc0\x0c\0\x01\0\x01\0\0\0\x05\0\x04\x0a\x60\0\x01";
    const CNAME: &[u8] = b"\x01a\0\0\x05\0\x01\0\0\0\x05\0\x02\xc0\x0c";

    #[test]
    fn answers_are_read_and_others_not() {
        let query = query([7, 9], NAME);
        let good = answer(&query, &[CNAME, A]);
        let expected = Some(["10.96.0.1".parse().unwrap()].into());
        assert_eq!(addresses(&good, [7, 9]), expected);
        assert_eq!(addresses(&good, [7, 8]), None, "another query's");
        assert_eq!(addresses(&query, [7, 9]), None, "a query is no answer");
        assert_eq!(addresses(&answer(&query, &[]), [7, 9]), Some([].into()));
        for length in 0..good.len() {
            assert_eq!(addresses(&good[..length], [7, 9]), None, "cut at {length}");
        }
    }

    #[tokio::test]
    async fn a_lost_packet_is_asked_again() {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap();
        let answering = tokio::spawn(async move {
            let mut buffer = [0; 512];
            let (_, lost) = server.recv_from(&mut buffer).await.unwrap();
            let (length, from) = server.recv_from(&mut buffer).await.unwrap();
            assert_ne!(
                from, lost,
                "packets of one socket are all led to one server"
            );
            server
                .send_to(&answer(&buffer[..length], &[A]), from)
                .await
                .unwrap();
        });
        let found = ask(address, NAME).await.unwrap();
        assert_eq!(found, ["10.96.0.1".parse().unwrap()].into());
        answering.await.unwrap();
    }

    #[tokio::test]
    async fn without_a_pod_network_nothing_is_asked() {
        let machine = crate::testing::machine();
        // No server ever responds at this address.
        let server = Some("192.0.2.1".parse().unwrap());
        assert_eq!(dns(&machine.paths, server).await.get().unwrap(), &None);
        machine.write("/etc/kubernetes/kubelet.conf", "");
        machine.write("/etc/cni/net.d/.kubernetes-cni-keep", "");
        let started = std::time::Instant::now();
        let missing = dns(&machine.paths, server)
            .await
            .get()
            .cloned()
            .unwrap_err();
        assert!(missing.to_string().contains("no pod network"), "{missing}");
        assert!(started.elapsed() < RESEND);
    }

    /// A host that has not joined cannot identify an API server. It must not report the endpoint as unresponsive for that reason.
    #[tokio::test]
    async fn without_an_authority_only_connections_count() {
        let machine = crate::testing::machine();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = EndpointName {
            host: "127.0.0.1".into(),
            port: listener.local_addr().unwrap().port(),
        };
        let answers = async || {
            let view = look(&machine.paths, &Tools::default(), Some(&endpoint)).await;
            view.get().unwrap().clone().unwrap().answer
        };
        assert_eq!(answers().await, EndpointAnswer::Unverified);
        drop(listener);
        assert_eq!(answers().await, EndpointAnswer::Nobody);
    }

    /// A broken connection does not show whether the next one works.
    #[tokio::test]
    async fn a_connection_that_breaks_is_made_once_more() {
        let machine = crate::testing::machine();
        let key = rcgen::KeyPair::generate().unwrap();
        let authority = rcgen::CertificateParams::default().self_signed(&key);
        machine.write("/etc/kubernetes/pki/ca.crt", authority.unwrap().pem());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = EndpointName {
            host: "127.0.0.1".into(),
            port: listener.local_addr().unwrap().port(),
        };
        let mut dials = 0;
        let tools = Tools::default();
        let view = look(&machine.paths, &tools, Some(&endpoint));
        let mut view = std::pin::pin!(view);
        let view = loop {
            tokio::select! {
                view = &mut view => break view,
                accepted = listener.accept() => {
                    drop(accepted.unwrap());
                    dials += 1;
                }
            }
        };
        let answer = view.get().unwrap().clone().unwrap().answer;
        assert_eq!((answer, dials), (EndpointAnswer::Nobody, 2));
    }

    #[tokio::test]
    async fn an_address_needs_no_resolver() {
        let found = resolve::resolve(&Paths::host(), &Tools::default(), "10.0.0.9")
            .await
            .unwrap();
        assert_eq!(found, ["10.0.0.9".parse().unwrap()].into());
    }

    /// Responds to one request after the other with `ok`. Returns the certificate of its CA.
    fn serve_readyz(listener: tokio::net::TcpListener) -> String {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let (own, key) = (rcgen::KeyPair::generate(), rcgen::KeyPair::generate());
        let (own, key) = (own.unwrap(), key.unwrap());
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let authority = params.self_signed(&own).unwrap().pem();
        let names = ["kubernetes".to_owned(), "api.test".to_owned()];
        let certificate = rcgen::CertificateParams::new(names).unwrap();
        let certificate = certificate.signed_by(&key, &rcgen::Issuer::new(params, own));
        let provider = quorate_tls::provider();
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.unwrap().der().clone()],
                key.serialize_der().try_into().unwrap(),
            );
        let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(config.unwrap()));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut stream = acceptor.accept(stream).await.unwrap();
                assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
                let response = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
                stream.write_all(response).await.unwrap();
                stream.flush().await.unwrap();
            }
        });
        authority
    }

    #[tokio::test]
    async fn the_address_of_a_lost_zone_neither_counts_nor_delays() {
        let machine = crate::testing::machine();
        let listener = tokio::net::TcpListener::bind("127.0.0.2:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        // The first address never responds.
        let _silent = std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
        machine.write("/etc/hosts", "127.0.0.1 api.test\n127.0.0.2 api.test\n");
        machine.write("/etc/kubernetes/pki/ca.crt", serve_readyz(listener));
        let endpoint = EndpointName {
            host: "api.test".into(),
            port,
        };
        let (paths, tools, began) = (&machine.paths, Tools::default(), Instant::now());
        let leads = super::super::conversion::leads(paths, &tools, Some(&endpoint)).await;
        assert!(leads.get().unwrap().as_ref().is_some_and(|it| it.ready));
        let view = look(paths, &tools, Some(&endpoint)).await;
        let view = view.get().unwrap().clone().unwrap();
        assert!(matches!(view.answer, EndpointAnswer::Apiserver(readyz) if readyz.ready));
        assert_eq!(view.resolves.len(), 2);
        assert!(began.elapsed() < patience(), "{:?}", began.elapsed());
    }
}
