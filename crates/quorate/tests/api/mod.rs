//! A fake API server on the loopback interface, with nodes and a version.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread,
};

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::{
    ServerConfig, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use serde_json::{Value, json};

/// Responds until the test process ends.
pub struct Api {
    pub address: SocketAddr,
    /// The CA certificate as PEM.
    pub ca: String,
}

/// Creates a CA. Returns its certificate, and the issuer for other certificates.
pub fn authority() -> (String, Issuer<'static, KeyPair>) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let pem = params.self_signed(&key).unwrap().pem();
    (pem, Issuer::new(params, key))
}

impl Api {
    /// Starts the server. `nodes` has names and addresses, and the first one is the control-plane node.
    pub fn start(nodes: &[(&str, &str)]) -> Self {
        let (ca, issuer) = authority();
        let key = KeyPair::generate().unwrap();
        let names = ["localhost", "127.0.0.1", "api.lab.example"].map(str::to_owned);
        let certificate = CertificateParams::new(names).unwrap();
        let certificate = certificate.signed_by(&key, &issuer).unwrap().pem();
        let provider = quorate_tls::provider();
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()],
                PrivateKeyDer::from_pem_slice(key.serialize_pem().as_bytes()).unwrap(),
            )
            .unwrap();
        let config = Arc::new(config);
        let items: Vec<Value> = nodes
            .iter()
            .enumerate()
            .map(|(at, (name, address))| {
                let labels = match at {
                    0 => json!({ "node-role.kubernetes.io/control-plane": "" }),
                    _ => json!({}),
                };
                json!({
                    "metadata": { "name": name, "labels": labels },
                    "status": { "addresses": [{ "type": "InternalIP", "address": address }] },
                })
            })
            .collect();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (config, items) = (config.clone(), items.clone());
                thread::spawn(move || answer(stream, config, &items));
            }
        });
        Self { address, ca }
    }
}

/// Answers requests until the client disconnects, or no TLS session can be established.
fn answer(stream: TcpStream, config: Arc<ServerConfig>, items: &[Value]) -> Option<()> {
    let session = ServerConnection::new(config).ok()?;
    let mut stream = BufReader::new(StreamOwned::new(session, stream));
    loop {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            if stream.read_line(&mut request).ok()? == 0 {
                return None;
            }
        }
        let path = request.split([' ', '?']).nth(1)?;
        let body = match path {
            "/version" => json!({ "gitVersion": "v1.35.4" }),
            "/api/v1/nodes" => json!({ "kind": "NodeList", "metadata": {}, "items": items }),
            _ => json!({ "kind": "Status", "code": 404 }),
        };
        let body = body.to_string();
        let head = format!(
            "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        let out = stream.get_mut();
        out.write_all((head + &body).as_bytes()).ok()?;
        out.flush().ok()?;
    }
}
