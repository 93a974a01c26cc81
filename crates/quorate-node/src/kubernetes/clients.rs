//! Clients for this cluster's etcd and API, which use the certificates on this host.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Mutex,
    time::{Duration, Instant},
};

use quorate_etcd::{Client as Etcd, Timeouts, Tls};
use quorate_kube::{Client as Kube, KubeError, Kubeconfig, Reason};
use quorate_plan::{control_plane::pods::API_SERVER, observation::Manifest};

use crate::{
    error::ActionError,
    kubernetes::{overload::patience, super_user},
    system::{
        command::Tools,
        durable::{self, FileError},
        paths::Paths,
        resolve,
    },
};

/// The second address of the host's own etcd member, as kubeadm configures it.
pub(crate) const LOCAL_ETCD: &str = "https://127.0.0.1:2379";

/// A name that kubeadm adds to every API server's certificate, whatever the current name of the endpoint.
const SERVER_NAME: &str = "kubernetes";

/// A client for the etcd member at `url`.
///
/// # Errors
/// If this host has no usable etcd certificates.
pub(crate) fn etcd(paths: &Paths, url: &str) -> Result<Etcd, ActionError> {
    let tls = Tls {
        ca_pem: needed(paths.pki("etcd/ca.crt"))?,
        cert_pem: needed(paths.pki("etcd/healthcheck-client.crt"))?,
        key_pem: needed(paths.pki("etcd/healthcheck-client.key"))?,
    };
    let timeouts = Timeouts {
        connect: patience(),
        ..Timeouts::default()
    };
    Ok(Etcd::connect(url, Some(&tls), timeouts)?)
}

/// A client for this host's own API server, with a kubeconfig of this host.
///
/// # Errors
/// If the kubeconfig is missing or cannot be used.
pub(crate) fn api(
    paths: &Paths,
    kubeconfig: &str,
    address: SocketAddr,
) -> Result<Kube, ActionError> {
    api_with(&paths.kubernetes(kubeconfig), address)
}

/// A client with the rights of an administrator. It uses admin.conf, and short-lived credentials for what that may not do.
///
/// # Errors
/// If admin.conf is missing or cannot be used.
pub(crate) fn admin(paths: &Paths, address: SocketAddr) -> Result<Kube, ActionError> {
    let client = api(paths, "admin.conf", address)?;
    let (paths, kept) = (paths.clone(), Mutex::new(None::<(Instant, Kube)>));
    Ok(client.or_if_forbidden(move || {
        let mut kept = kept.lock().ok()?;
        let is_fresh =
            |(since, _): &(Instant, Kube)| since.elapsed().as_secs() < super_user::VALID_S / 2;
        if !kept.as_ref().is_some_and(is_fresh) {
            *kept = Some((Instant::now(), super_admin(&paths, address)?));
        }
        kept.as_ref().map(|(_, client)| client.clone())
    }))
}

/// A client that needs no RBAC rule. `None`: this host has neither the key of the CA nor super-admin.conf.
pub(crate) fn super_admin(paths: &Paths, address: SocketAddr) -> Option<Kube> {
    let Some(credentials) = super_user::issue(paths) else {
        return api(paths, "super-admin.conf", address).ok();
    };
    let config = Kubeconfig::new(
        &format!("https://{address}"),
        needed(paths.pki("ca.crt")).ok()?,
        credentials,
    );
    Kube::new(&config.with_tls_server_name(SERVER_NAME), Some(address)).ok()
}

/// Whether the API server denies this client the rights of an administrator. It does not if it fails to respond.
pub(crate) async fn is_forbidden(client: &Kube, within: Duration) -> bool {
    let answer = client.get("/api/v1/namespaces/kube-system", within).await;
    answer.is_err_and(|err| matches!(err.reason(), Some(Reason::Forbidden)))
}

/// A client for an API server, with any kubeconfig.
///
/// # Errors
/// If the kubeconfig is missing or cannot be used.
pub(crate) fn api_with(kubeconfig: &Path, address: SocketAddr) -> Result<Kube, ActionError> {
    let config = Kubeconfig::load(kubeconfig)?.with_tls_server_name(SERVER_NAME);
    Kube::new(&config, Some(address)).map_err(ActionError::kube("its client cannot be created"))
}

/// A client for the server in a kubeconfig of this host, under the name in it.
///
/// # Errors
/// If the kubeconfig is missing or cannot be used, or if the server's name does not resolve.
pub(crate) async fn through_endpoint(
    paths: &Paths,
    tools: &Tools,
    kubeconfig: &str,
) -> Result<Kube, ActionError> {
    let config = Kubeconfig::load(&paths.kubernetes(kubeconfig))?;
    let server = config.server().to_owned();
    let (host, port) = server
        .strip_prefix("https://")
        .and_then(|rest| rest.trim_end_matches('/').rsplit_once(':'))
        .and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?)))
        .ok_or_else(|| {
            ActionError::because(
                "the server's address does not have the form https://NAME:PORT",
                &server,
                "look at the kubeconfig",
            )
        })?;
    let addresses = resolve::resolve(paths, tools, host).await?;
    let address = resolve::first_that_answers(&addresses, port).await;
    let address = address.ok_or_else(|| {
        ActionError::new(
            format!("this host cannot resolve `{host}`"),
            "add a DNS record for the name, or let Quorate manage /etc/hosts",
        )
    })?;
    Kube::new(&config, Some(SocketAddr::new(address, port)))
        .map_err(ActionError::kube("its client cannot be created"))
}

/// An anonymous client for an API server.
///
/// # Errors
/// If the CA is missing or cannot be used.
pub(crate) fn anonymous(
    ca: PathBuf,
    server: &str,
    address: SocketAddr,
) -> Result<Kube, ActionError> {
    let config = Kubeconfig::new(server, needed(ca)?, quorate_kube::Credentials::None);
    Kube::new(&config, Some(address)).map_err(ActionError::kube("its client cannot be created"))
}

/// An anonymous client for an API server of the cluster, whatever names its certificate currently has.
///
/// # Errors
/// If the CA is missing or cannot be used.
pub(crate) fn of_any_name(ca: PathBuf, address: SocketAddr) -> Result<Kube, ActionError> {
    let server = format!("https://{address}");
    let config = Kubeconfig::new(&server, needed(ca)?, quorate_kube::Credentials::None);
    Kube::new(&config.with_tls_server_name(SERVER_NAME), Some(address))
        .map_err(ActionError::kube("its client cannot be created"))
}

/// The address of this host's API server according to its manifest. `None`: the manifest is missing or has no address.
pub(crate) fn apiserver_address(manifests: &BTreeMap<String, Manifest>) -> Option<SocketAddr> {
    let address = flag_of(manifests, API_SERVER, "advertise-address")?
        .parse()
        .ok()?;
    let port = match flag_of(manifests, API_SERVER, "secure-port") {
        Some(port) => port.parse().ok()?,
        None => 6443,
    };
    Some(SocketAddr::new(address, port))
}

/// The content of a file that has to exist.
pub(crate) fn needed(path: PathBuf) -> Result<Vec<u8>, FileError> {
    durable::read(&path)?
        .ok_or_else(|| FileError::new("read", &path)(std::io::ErrorKind::NotFound.into()))
}

/// `None` where the server says that there is no such thing.
pub(crate) fn present<T>(result: Result<T, KubeError>) -> Result<Option<T>, KubeError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(err) if matches!(err.reason(), Some(Reason::NotFound)) => Ok(None),
        Err(err) => Err(err),
    }
}

/// The value of a flag of a manifest among others.
pub(crate) fn flag_of<'a>(
    manifests: &'a BTreeMap<String, Manifest>,
    name: &str,
    flag: &str,
) -> Option<&'a str> {
    manifests.get(name)?.flag(flag)
}
