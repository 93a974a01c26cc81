//! A kubeconfig with a short-lived certificate for one user. Start at [`issue`].
//!
//! The key is created on this machine, and a control-plane node only gets its public half.

use std::fmt::Write as _;

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use clap::Args;
use quorate_base::{escape, utc};
use quorate_exec::Hosts as _;
use quorate_kube::NewKey;
use quorate_plan::control_plane::certificates::{
    ClientCertificate, ClientRequest, Question, SUPER_GROUP,
};
use zeroize::Zeroizing;

use super::Server;
use crate::{cluster::ClusterFile, console::Console, exit::Exit, failure::Failure, reach::Reach};

/// Default of `--valid-for`.
const VALID_S: u64 = 8 * 3600;

/// Default and limit of `--valid-for` in the group whose rights cannot be revoked.
const SUPER_VALID_S: u64 = 3600;

const NAME_BYTES_MAX: usize = 253;

/// Whose kubeconfig it is.
#[derive(Debug, Args)]
pub(super) struct UserArguments {
    /// Issue a short-lived certificate for this user, instead of copying the admin kubeconfig.
    #[arg(long, value_name = "NAME", value_parser = user_name)]
    pub(super) user: Option<String>,
    /// A group of that user. May be repeated. RBAC gives users and groups their rights.
    #[arg(long = "group", alias = "groups", value_name = "NAME", value_delimiter = ',', value_parser = name, requires = "user")]
    groups: Vec<String>,
    /// How long the certificate is valid, such as 30m or 7d. It cannot be revoked. Default: 8h, and at most 1h in the group `system:masters`.
    #[arg(long = "valid-for", value_name = "TIME", value_parser = crate::args::seconds, requires = "user")]
    valid_s: Option<u64>,
}

fn name(text: &str) -> Result<String, String> {
    let text = text.trim();
    let is_visible = escape::value(text, NAME_BYTES_MAX) == text;
    match is_visible && (1..=NAME_BYTES_MAX).contains(&text.len()) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "expected a name of 1 to {NAME_BYTES_MAX} bytes, without control characters"
        )),
    }
}

fn user_name(text: &str) -> Result<String, String> {
    let user = name(text)?;
    match user.starts_with("system:") {
        true => Err("Kubernetes reserves the prefix `system:` for its components".to_owned()),
        false => Ok(user),
    }
}

impl UserArguments {
    fn valid_s(&self) -> Result<u64, Failure> {
        let is_super = self.groups.iter().any(|group| group == SUPER_GROUP);
        match (self.valid_s, is_super) {
            (Some(valid_s), true) if valid_s > SUPER_VALID_S => Err(Failure::usage(format!(
                "a certificate in the group `{SUPER_GROUP}` is valid for at most 1h, because its rights cannot be revoked"
            ))
            .hint("for longer, use a group of your own, and bind it to the ClusterRole cluster-admin")),
            (Some(valid_s), _) => Ok(valid_s),
            (None, true) => Ok(SUPER_VALID_S),
            (None, false) => Ok(VALID_S),
        }
    }
}

/// A user's kubeconfig.
pub(super) struct Issued {
    pub(super) text: Zeroizing<String>,
    /// Whom it is for, and until when.
    pub(super) description: String,
}

/// The user's name as a part of a file's name.
pub(super) fn file_stem(user: &str) -> String {
    user.replace(|c: char| !c.is_alphanumeric() && !"@.-".contains(c), "_")
}

/// Creates a key, and has a control-plane node sign it.
///
/// # Errors
/// If no node that responds has the key of the cluster's CA.
pub(super) async fn issue(
    (user, arguments): (&str, &UserArguments),
    cluster: &ClusterFile,
    server: &Server,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<Issued, Failure> {
    let key = NewKey::generate()
        .ok_or_else(|| Failure::new(Exit::Unexpected, "this machine has no random numbers"))?;
    let request = ClientRequest {
        user: user.to_owned(),
        groups: arguments.groups.clone(),
        valid_s: arguments.valid_s()?,
        public_key: key.public,
    };
    let signed = signed(request, cluster, console, reach).await?;
    let groups = match &arguments.groups[..] {
        [] => String::new(),
        [one] => format!(" in the group `{one}`"),
        several => format!(" in the groups `{}`", several.join("`, `")),
    };
    let until = utc::rfc3339(signed.not_after_s);
    Ok(Issued {
        text: render(cluster.spec.name.as_str(), server, user, &signed, &key.pem),
        description: format!("for {user}{groups}, valid until {until}"),
    })
}

async fn signed(
    request: ClientRequest,
    cluster: &ClusterFile,
    console: &mut Console,
    reach: &impl Reach,
) -> Result<ClientCertificate, Failure> {
    let question = Question {
        client: Some(request),
        ..Question::default()
    };
    let intent = cluster.intent_for_looking()?;
    let world = reach.world(cluster, &intent).await?;
    let interrupts = console.interrupts()?;
    let mut failure = Failure::new(
        Exit::Refused,
        "no control-plane node signed the certificate",
    );
    for node in cluster.spec.control_plane.keys() {
        let asked = world.hosts.certificates(node, &question);
        match interrupts.interruptible(asked).await? {
            Ok(reply) => match reply.client {
                Some(signed) => return Ok(signed),
                None => failure.causes.push(format!(
                    "{node} lacks pki/ca.key, or a valid certificate for it in pki/ca.crt"
                )),
            },
            Err(error) => {
                failure.exit = Exit::Unknown;
                failure.causes.push(escape::chain(&error));
            }
        }
    }
    if failure.exit == Exit::Refused {
        failure = failure.hint("if your CA is external, it has to issue the user's certificate");
    }
    Err(failure.hint(super::status_hint(cluster)))
}

fn render(
    cluster: &str,
    server: &Server,
    user: &str,
    signed: &ClientCertificate,
    key_pem: &[u8],
) -> Zeroizing<String> {
    // A string of JSON is one of YAML too.
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    // Files of several clusters can be merged.
    let (entry, cluster) = (quoted(&format!("{user}@{cluster}")), quoted(cluster));
    let tls_name = server.tls_name.as_ref();
    let tls_name = tls_name.map(|name| format!("    tls-server-name: {}\n", quoted(name)));
    let mut text = Zeroizing::new(format!(
        "apiVersion: v1
kind: Config
current-context: {entry}
clusters:
- name: {cluster}
  cluster:
    certificate-authority-data: {ca}
{tls_name}    server: {url}
contexts:
- name: {entry}
  context:
    cluster: {cluster}
    user: {entry}
users:
- name: {entry}
  user:
    client-certificate-data: {certificate}
",
        ca = BASE64.encode(&signed.ca_pem),
        tls_name = tls_name.unwrap_or_default(),
        url = server.url(),
        certificate = BASE64.encode(&signed.pem),
    ));
    let key = Zeroizing::new(BASE64.encode(key_pem));
    // Growing afterwards would leave a copy of the key in memory.
    text.reserve(2 * key.len());
    writeln!(text, "    client-key-data: {}", *key).expect("a String takes everything");
    text
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use quorate_kube::{Credentials, Kubeconfig};

    use super::*;

    #[test]
    fn each_accepted_name_stays_text_in_the_kubeconfig_and_its_file_name() {
        let file = "apiVersion: quorate/v1\nname: demo\ncontrolPlane: { count: 1 }\nprovider: { kind: local }\n";
        let server = Server::for_this_machine(&quorate_plan::spec::parse(file, "f").unwrap().0);
        let signed = ClientCertificate {
            pem: "leaf".to_owned(),
            ca_pem: "ca".to_owned(),
            not_after_s: 0,
        };
        for (user, stem) in [
            ("a.b@example.org", "a.b@example.org"),
            ("Zoë O'Neil", "Zoë_O_Neil"),
            ("../\"a\": #b", "..__a____b"),
        ] {
            assert_eq!(file_stem(&user_name(user).unwrap()), stem);
            let text = render("demo", &server, user, &signed, b"key");
            let config = Kubeconfig::parse(&text, Path::new(".")).unwrap();
            assert_eq!(config.context(), format!("{user}@demo"));
            assert_eq!(
                (config.server(), config.ca_pem()),
                (&*server.url(), &b"ca"[..])
            );
            let Credentials::Certificate { cert_pem, key_pem } = config.credentials() else {
                panic!("no certificate");
            };
            assert_eq!((&cert_pem[..], &key_pem[..]), (&b"leaf"[..], &b"key"[..]));
        }
        for wrong in [
            "",
            " ",
            "a\nb",
            "a\u{1b}[2J",
            "system:node:a",
            &"a".repeat(254),
        ] {
            assert!(user_name(wrong).is_err(), "{wrong:?}");
        }
    }
}
