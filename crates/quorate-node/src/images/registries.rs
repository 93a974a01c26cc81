//! Answers questions about images without changing the host, which need not have containerd yet. Start at [`answer`].
//!
//! A pull certainly fails if every server that containerd would try is unreachable, does not have the image, or requires credentials that
//! containerd lacks. Any other result leaves it open: a redirect, a certificate that only containerd's settings make valid.
//! No credentials of a registry are sent.

mod login;
mod settings;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    time::Duration,
};

use futures_util::future::{join_all, select_ok};
use http::{Request, StatusCode, header::ACCEPT};
use quorate_http::{Authorities, Dial, Http, HttpError, Stream};
use quorate_plan::protocol::wire::ImageQuestion;
use tokio::net::TcpStream;

use crate::{
    error::ActionError,
    facts::{CONTAINERD, list_images},
    images::pull,
    system::{
        command::{Command, CommandError, Tools, installed},
        hosts_file,
        paths::Paths,
        shown,
    },
};
use settings::Settings;

/// Time limit for containerd's list of images, and for systemd's environment.
const TOOL_WITHIN: Duration = Duration::from_secs(15);

/// Time limit for name resolution and connection. The resolver tries a second name server after five seconds.
const CONNECT_WITHIN: Duration = Duration::from_secs(12);

/// Time limit for a whole request. All requests run in parallel.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

/// The formats that containerd accepts. A registry may answer 404 if it has the image in no accepted format.
const MANIFESTS: &str = "application/vnd.docker.distribution.manifest.v2+json, application/vnd.docker.distribution.manifest.list.v2+json, \
                         application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, */*";

/// The images that the question asks for, each with the cause or its ID.
pub(crate) async fn answer(
    paths: &Paths,
    question: ImageQuestion,
) -> Result<BTreeMap<String, String>, ActionError> {
    let tools = Tools::default();
    match question {
        ImageQuestion::Unexportable(images) => unexportable(paths, &tools, images).await,
        ImageQuestion::Ids(images) => {
            let ids = pull::ids(&paths.at(CONTAINERD), images).await;
            ids.map_err(|status| {
                ActionError::because(
                    "cannot list containerd's images",
                    status.message(),
                    "look at `journalctl -u containerd`",
                )
            })
        }
        ImageQuestion::Unpullable {
            images,
            mirrors,
            proxy,
        } => {
            let of_systemd = Command::new("systemctl", TOOL_WITHIN).arg("show-environment");
            let of_systemd = tools.run(of_systemd).await?.text()?;
            let settings = Settings::of(paths, &of_systemd, mirrors, proxy.as_ref())?;
            let images = absent(paths, &tools, images).await?.into_keys().collect();
            Ok(unpullable(paths, &settings, &images).await)
        }
    }
}

async fn absent(
    paths: &Paths,
    tools: &Tools,
    images: BTreeSet<String>,
) -> Result<BTreeMap<String, String>, ActionError> {
    let there = match installed(paths, "ctr") && paths.at(CONTAINERD).exists() {
        true => list_images(tools, false, TOOL_WITHIN).await?,
        false => BTreeSet::new(),
    };
    let absent = images.into_iter().filter(|image| !there.contains(image));
    Ok(absent
        .map(|image| (image, "containerd does not have it".to_owned()))
        .collect())
}

/// The absent images, and those that containerd lists without having all their layers. `discard_unpacked_layers` deletes them after each pull.
async fn unexportable(
    paths: &Paths,
    tools: &Tools,
    images: BTreeSet<String>,
) -> Result<BTreeMap<String, String>, ActionError> {
    let mut causes = absent(paths, tools, images.clone()).await?;
    let mut listed = images;
    listed.retain(|image| !causes.contains_key(image));
    if listed.is_empty() {
        return Ok(causes);
    }
    // Not `--quiet`, which also omits images that only another snapshotter than the default one has unpacked.
    let check = Command::new("ctr", TOOL_WITHIN)
        .args(["--namespace", "k8s.io", "images", "check"])
        .args(listed.iter().map(|image| format!("name==\"{image}\"")));
    let table = tools.run(check).await?.text()?;
    for row in table.lines() {
        let columns: Vec<&str> = row.split_whitespace().collect();
        if let [image, _, _, "complete", ..] = columns[..] {
            listed.remove(image);
        }
    }
    for image in listed {
        causes.insert(image, "containerd lacks some of its layers".to_owned());
    }
    Ok(causes)
}

async fn unpullable(
    paths: &Paths,
    settings: &Settings,
    images: &BTreeSet<String>,
) -> BTreeMap<String, String> {
    let own = paths.clone();
    let dial = Dial::of(move |host, port| Box::pin(connect(own.clone(), host, port)));
    let dial = dial.with_proxy(&settings.https_proxy, &settings.no_proxy);
    let http = &Http::new(
        dial,
        Authorities::System {
            option: "hosts.toml",
        },
    );
    let causes = images.iter().map(|image| async move {
        let urls = settings.manifest_urls(paths, image)?;
        let causes = join_all(urls.iter().map(|url| fails(http, settings, url))).await;
        let causes: Vec<String> = causes.into_iter().collect::<Option<_>>()?;
        Some((image.clone(), causes.join("; ")))
    });
    join_all(causes).await.into_iter().flatten().collect()
}

/// Why this URL certainly provides no manifest. `None`: it may.
async fn fails(http: &Http, settings: &Settings, url: &str) -> Option<String> {
    let uri = quorate_http::address(url).ok()?;
    let server = quorate_http::server(&uri);
    let request = Request::head(uri).header(ACCEPT, MANIFESTS);
    let request = request.body(Vec::new().into()).ok()?;
    match http.ask(request, CONNECT_WITHIN, ANSWER_WITHIN).await {
        Ok(answer) if answer.status() == StatusCode::UNAUTHORIZED && !settings.may_log_in => {
            let is_required = login::is_required(http, url, &answer).await?;
            is_required.then(|| {
                format!("{server} requires credentials or does not have it, and Quorate uses no imagePullSecrets")
            })
        }
        Ok(answer) => (answer.status() == StatusCode::NOT_FOUND)
            .then(|| format!("{server} does not have it (404)")),
        Err(error @ HttpError::Unreachable { .. }) => {
            let cause = shown::chain(&error);
            let asks_for_credentials =
                cause.ends_with(&StatusCode::PROXY_AUTHENTICATION_REQUIRED.to_string());
            (!asks_for_credentials).then(|| shown::line(&cause))
        }
        Err(_) => None,
    }
}

/// Connects to whichever address of the host accepts first.
async fn connect(paths: Paths, host: String, port: u16) -> io::Result<Box<dyn Stream>> {
    let addresses = addresses(&paths, &host).await?;
    if addresses.is_empty() {
        return Err(io::Error::other("its name does not resolve"));
    }
    let attempts = addresses
        .into_iter()
        .map(|address| Box::pin(TcpStream::connect((address, port))));
    let (stream, _) = select_ok(attempts).await?;
    Ok(Box::new(stream))
}

/// Unlike [`crate::system::resolve`], this includes IPv6 and waits for a slow resolver, as containerd does.
async fn addresses(paths: &Paths, host: &str) -> io::Result<BTreeSet<IpAddr>> {
    let listed = match host.parse() {
        Ok(address) => [address].into(),
        Err(_) => hosts_file::resolve(paths, host),
    };
    if !listed.is_empty() {
        return Ok(listed);
    }
    let query = Command::new("getent", ANSWER_WITHIN).args(["ahosts", "--", host]);
    match Tools::default().run(query).await.and_then(|out| out.text()) {
        Ok(text) => {
            let words = text
                .lines()
                .filter_map(|line| line.split_whitespace().next());
            Ok(words.filter_map(|word| word.parse().ok()).collect())
        }
        // getent has an exit code for "no such name".
        Err(CommandError::Ended { .. }) => Ok(BTreeSet::new()),
        Err(error) => Err(io::Error::other(shown::chain(&error))),
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, TcpSocket},
        task::JoinHandle,
    };

    use super::*;
    use crate::testing::{self, Machine};

    /// A server for one request: its address, and the request that it got.
    async fn server(status: u16) -> (String, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let served = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap().into());
            }
            let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
            request
        });
        (address, served)
    }

    /// An address that refuses connections for as long as the socket exists.
    fn closed() -> (String, TcpSocket) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        (socket.local_addr().unwrap().to_string(), socket)
    }

    async fn cause(
        machine: &Machine,
        mirrors: BTreeMap<String, String>,
        image: &str,
    ) -> Option<String> {
        let settings = Settings::of(&machine.paths, "", mirrors, None).unwrap();
        let images = [image.to_owned()].into();
        unpullable(&machine.paths, &settings, &images)
            .await
            .remove(image)
    }

    #[tokio::test]
    async fn an_unreachable_registry_is_named() {
        let machine = testing::machine();
        let (registry, _socket) = closed();
        let cause = cause(&machine, [].into(), &format!("{registry}/agent:1"))
            .await
            .unwrap();
        let expected = format!("https://{registry} cannot be reached: Connection refused");
        assert!(cause.starts_with(&expected), "{cause}");
    }

    #[tokio::test]
    async fn of_all_responses_only_not_found_is_certain() {
        let machine = testing::machine();
        let (registry, _socket) = closed();
        for status in [200, 307, 401, 403, 404, 405, 429, 503] {
            let (mirror, served) = server(status).await;
            let mirrors = [(registry.clone(), format!("http://{mirror}"))].into();
            let cause = cause(&machine, mirrors, &format!("{registry}/a/b:1")).await;
            assert_eq!(cause.is_some(), status == 404, "{status}: {cause:?}");
            let expected = format!("http://{mirror} does not have it (404); https://{registry} ");
            assert!(cause.is_none_or(|cause| cause.starts_with(&expected)));
            let request = served.await.unwrap();
            let expected = format!("HEAD /v2/a/b/manifests/1?ns={registry} HTTP/1.1");
            assert!(request.starts_with(&expected), "{request}");
        }
    }

    /// A registry that issues tokens itself. It answers the request for a token, and the one with the token, with these statuses.
    async fn with_login(scheme: &'static str, statuses: [u16; 2]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let challenge = format!(
            r#"{scheme} realm="http://{address}/token",service="My registry",scope="repository:a/b:pull""#
        );
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = String::new();
                while !request.ends_with("\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap().into());
                }
                let for_token = "GET /token?service=My%20registry&scope=repository:a/b:pull ";
                let (status, body) = if request.starts_with(for_token) {
                    (statuses[0], r#"{"token":"t"}"#)
                } else if request.contains(": Bearer t\r\n") {
                    (statuses[1], "")
                } else {
                    (401, "")
                };
                let length = body.len();
                let response = format!(
                    "HTTP/1.1 {status} X\r\nwww-authenticate: {challenge}\r\ncontent-length: {length}\r\n\r\n{body}"
                );
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn a_private_image_needs_credentials_in_containerd() {
        let (registry, _socket) = closed();
        let own = "[plugins.cri.registry.configs.'r.test'.auth]\nusername = 'me'\n";
        let default = "imports = ['/etc/containerd/conf.d/*.toml']\n";
        for (scheme, statuses, config, is_certain) in [
            ("Bearer", [200, 200], "", false),
            ("Bearer", [200, 429], "", false),
            ("Bearer", [200, 401], "", true),
            ("Bearer", [403, 200], default, true),
            ("Basic", [200, 200], "", true),
            ("Basic", [200, 200], own, false),
            ("Basic", [200, 200], "imports = ['more.toml']", false),
        ] {
            let machine = testing::machine();
            machine.write("/etc/containerd/config.toml", config);
            let mirror = with_login(scheme, statuses).await;
            let mirrors = [(registry.clone(), format!("http://{mirror}"))].into();
            let cause = cause(&machine, mirrors, &format!("{registry}/a/b:1")).await;
            assert_eq!(
                cause.is_some(),
                is_certain,
                "{scheme} {statuses:?} {config}"
            );
            assert!(cause.is_none_or(|cause| cause.contains("requires credentials")));
        }
    }

    #[tokio::test]
    async fn the_proxy_of_containerd_is_used() {
        for (status, is_certain) in [(403, true), (407, false)] {
            let machine = testing::machine();
            machine.write("/etc/hosts", "127.0.0.1 registry.test\n");
            let (proxy, served) = server(status).await;
            machine.write(
                "/etc/systemd/system/containerd.service.d/proxy.conf",
                format!("[Service]\nEnvironment=\"HTTPS_PROXY=http://me:hunter2@{proxy}\"\n"),
            );
            let cause = cause(&machine, [].into(), "registry.test/agent:1").await;
            assert_eq!(cause.is_some(), is_certain, "{cause:?}");
            assert!(cause.is_none_or(|cause| cause.contains(&proxy) && !cause.contains("hunter2")));
            assert!(
                served
                    .await
                    .unwrap()
                    .starts_with("CONNECT registry.test:443 ")
            );
        }
    }

    #[tokio::test]
    async fn a_host_without_containerd_has_no_image() {
        let machine = testing::machine();
        let question = ImageQuestion::Unexportable(["a.test/b:1".to_owned()].into());
        let absent = answer(&machine.paths, question).await.unwrap();
        assert_eq!(Vec::from_iter(absent.into_keys()), ["a.test/b:1"]);
    }

    /// containerd lists two images. It has discarded the layers of one, and another snapshotter than the default one has unpacked the other.
    const CTR: &str = r#"#!/bin/sh
case "$*" in
'--namespace k8s.io images list -q') printf '%s\n' a.test/discarded:1 a.test/whole:1 ;;
'--namespace k8s.io images check name=="a.test/discarded:1" name=="a.test/whole:1"')
    echo 'REF                TYPE                                    DIGEST    STATUS           SIZE            UNPACKED'
    echo 'a.test/discarded:1 application/vnd.oci.image.index.v1+json sha256:ab incomplete (1/3) 1.2 KiB/9.0 MiB true'
    echo 'a.test/whole:1     application/vnd.oci.image.index.v1+json sha256:cd complete (3/3)   9.0 MiB/9.0 MiB false' ;;
*) exit 1 ;;
esac
"#;

    #[tokio::test]
    async fn only_a_host_with_ctr_and_all_layers_can_export_an_image() {
        use std::{fs, os::unix::fs::PermissionsExt as _};

        let machine = testing::machine();
        machine.write(CONTAINERD, "");
        let mut tools = Tools::default();
        tools.first = Some(machine.paths.at("/bin"));
        let all = ["a.test/absent:1", "a.test/discarded:1", "a.test/whole:1"];
        let images = BTreeSet::from(all.map(str::to_owned));

        let without_ctr = unexportable(&machine.paths, &tools, images.clone()).await;
        assert_eq!(Vec::from_iter(without_ctr.unwrap().into_keys()), all);

        machine.write("/bin/ctr", CTR);
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(machine.paths.at("/bin/ctr"), executable).unwrap();
        let with_ctr = unexportable(&machine.paths, &tools, images.clone()).await;
        assert_eq!(Vec::from_iter(with_ctr.unwrap().into_keys()), all[..2]);

        // A joining host that lists an image can run it, even without its layers.
        let to_pull = absent(&machine.paths, &tools, images).await;
        assert_eq!(Vec::from_iter(to_pull.unwrap().into_keys()), all[..1]);
    }
}
