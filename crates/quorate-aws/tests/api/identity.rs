//! Tests every source of credentials in order, and the messages if one does not work.

use std::path::Path;
use std::time::Duration;

use quorate_aws::{Aws, AwsError, CredentialsError, Options};
use tokio::time::Instant;

use crate::alone::{alone, set};
use crate::fake::{Fault, Network, Reply, SOON, morning};
use crate::services::{Key, Services, group};

/// Only the region and the endpoints, including that of the metadata service.
const BARE: [(&str, &str); 3] = [
    ("AWS_REGION", "eu-central-1"),
    ("AWS_ENDPOINT_URL", "http://aws.test"),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://imds.test"),
];

fn with<'a>(more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    [&BARE, more].concat()
}

/// Opens a client for a user without `~/.aws`.
async fn open(network: &Network, variables: &[(&str, &str)]) -> Result<Aws, AwsError> {
    set(Path::new("/nonexistent"), variables);
    Aws::open(network.options(), SOON).await
}

async fn identity(network: &Network, variables: &[(&str, &str)]) -> Result<String, AwsError> {
    open(network, variables).await?.identity(SOON).await
}

/// A home directory with these files in `~/.aws`.
pub struct Home(pub tempfile::TempDir);

impl Home {
    pub fn new(config: &str, credentials: &str) -> Home {
        let home = Home(tempfile::tempdir().unwrap());
        home.write("config", config);
        home.write("credentials", credentials);
        home
    }

    pub fn write(&self, name: &str, text: &str) {
        let path = self.0.path().join(".aws").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    pub async fn identity(
        &self,
        network: &Network,
        variables: &[(&str, &str)],
    ) -> Result<String, AwsError> {
        set(self.0.path(), &with(variables));
        let aws = Aws::open(network.options(), SOON).await?;
        aws.identity(SOON).await
    }
}

pub fn rfc3339(after: Duration) -> String {
    // All tests run on the same morning.
    let seconds = 6 * 3600 + after.as_secs();
    format!(
        "2026-11-26T{:02}:{:02}:{:02}Z",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    )
}

/// The session token that the metadata service requires with each request.
fn session() -> Reply {
    let lifetime = ("x-aws-ec2-metadata-token-ttl-seconds", "21600".to_owned());
    Reply {
        headers: vec![lifetime],
        ..Reply::new(200, "session")
    }
}

/// A metadata service with one role. The number at the end of its keys counts the requests.
fn metadata(network: &Network, lasts: Duration) {
    let (began, asked) = (Instant::now(), std::sync::atomic::AtomicU32::new(0));
    network.host("imds.test", move |seen| {
        let header = |name: &str| seen.headers.get(name).map(String::as_str);
        if seen.path == "/latest/api/token" {
            let lifetime = header("x-aws-ec2-metadata-token-ttl-seconds");
            return match (seen.method.as_str(), lifetime) {
                ("PUT", Some(_)) => session(),
                _ => Reply::new(400, ""),
            };
        }
        if header("x-aws-ec2-metadata-token") != Some("session") {
            return Reply::new(401, "");
        }
        match seen.path.as_str() {
            "/latest/meta-data/iam/security-credentials/" => Reply::new(200, "operator"),
            "/latest/meta-data/iam/security-credentials/operator" => {
                let number = asked.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
                let ends = rfc3339(began.elapsed() + lasts);
                Reply::new(
                    200,
                    format!(
                        r#"{{"Code":"Success","Type":"AWS-HMAC","AccessKeyId":"ASIA-{number:04}","SecretAccessKey":"secret","Token":"token-{number}","Expiration":"{ends}"}}"#
                    ),
                )
            }
            "/latest/meta-data/placement/region" => Reply::new(200, "eu-north-1"),
            _ => Reply::new(404, ""),
        }
    });
}

const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "AKIDOFENV"),
    ("AWS_SECRET_ACCESS_KEY", "secret"),
];

#[tokio::test(start_paused = true)]
async fn the_places_are_asked_in_their_order() {
    if !alone("identity::the_places_are_asked_in_their_order") {
        return;
    }
    let network = Network::new();
    metadata(&network, Duration::from_secs(3600));
    let home = Home::new(
        "[profile prod]\nregion = eu-west-1\n",
        "[default]\naws_access_key_id = AKIDOFDEFAULT\naws_secret_access_key = s\n[prod]\naws_access_key_id = AKIDOFPROD\naws_secret_access_key = s\nmfa_serial = arn:aws:iam::123456789012:mfa/x\n",
    );
    let prod = [("AWS_PROFILE", "prod")];
    for (variables, expected) in [
        (
            [&KEYS[..], &prod].concat(),
            "the environment's AWS_ACCESS_KEY_ID (key …FENV)".to_owned(),
        ),
        (prod.to_vec(), "profile `prod` (key …PROD)".to_owned()),
        (Vec::new(), "profile `default` (key …AULT)".to_owned()),
    ] {
        assert_eq!(home.identity(&network, &variables).await.unwrap(), expected);
    }
    assert!(network.seen().is_empty());
    assert_eq!(
        identity(&network, &BARE).await.unwrap(),
        "this instance's role (key …0000)"
    );
    // A profile that the caller requests takes precedence over all other sources.
    set(home.0.path(), &with(&KEYS));
    let options = Options {
        profile: Some("prod".to_owned()),
        ..network.options()
    };
    let aws = Aws::open(options, SOON).await.unwrap();
    assert!(aws.identity(SOON).await.unwrap().ends_with("(key …PROD)"));
}

/// The files are in the format of an editor on Windows.
#[tokio::test(start_paused = true)]
async fn both_files_make_one_profile() {
    if !alone("identity::both_files_make_one_profile") {
        return;
    }
    let services = Services::new();
    let config = "\u{feff}[default]\r\nregion = eu-west-1\r\n[profile prod]\r\nregion=eu-central-1   # Frankfurt\r\nservices = local\r\n\
        [profile 'two words']\r\nregion = eu-central-1\r\nservices = my own\r\n[services my own]\r\nec2 =\r\n  endpoint_url = http://aws.test\r\n\
        elastic_load_balancing_v2 =\r\n  endpoint_url = http://aws.test\r\n[services local]\r\nec2 =\r\n  endpoint_url = http://aws.test\r\nelastic_load_balancing_v2 =\r\n  endpoint_url = http://aws.test\r\n";
    let keys = "[prod]\r\naws_access_key_id = AKIDEXAMPLE\r\nAWS_SECRET_ACCESS_KEY = wJalrXUtnFEMI\r\n\
         [two words]\r\naws_access_key_id = AKIDEXAMPLE\r\naws_secret_access_key = wJalrXUtnFEMI\r\n";
    let home = Home::new(config, keys);
    let open = async |profile| {
        set(home.0.path(), &[("AWS_PROFILE", profile)]);
        Aws::open(services.network.options(), SOON).await
    };
    for profile in ["prod", "two words"] {
        let aws = open(profile).await.unwrap();
        assert_eq!(aws.region().as_str(), "eu-central-1");
        aws.target_health(&group(), SOON).await.unwrap();
    }
    let files = home.0.path().join(".aws");
    assert_eq!(
        open("prd").await.unwrap_err().to_string(),
        format!(
            "profile `prd` (named by AWS_PROFILE) is not in {0}/config and {0}/credentials; there are default, prod, two words\n\
             hint: `aws configure list-profiles` shows them",
            files.display()
        )
    );
}

#[tokio::test(start_paused = true)]
async fn where_there_are_none_every_place_is_named() {
    if !alone("identity::where_there_are_none_every_place_is_named") {
        return;
    }
    let network = Network::new();
    let err = identity(&network, &BARE).await.unwrap_err();
    let text = err.to_string();
    assert_eq!(
        text,
        "no AWS credentials found; looked at\n\
         \x20 environment: AWS_ACCESS_KEY_ID is not set\n\
         \x20 profile `default` in /nonexistent/.aws/config and /nonexistent/.aws/credentials: no credentials\n\
         \x20 container: neither AWS_CONTAINER_CREDENTIALS_RELATIVE_URI nor …_FULL_URI is set\n\
         \x20 instance metadata: http://imds.test cannot be reached: connection refused\n\
         hint: `aws sts get-caller-identity` must work where Quorate runs; `aws configure`, `aws login` or `aws sso login` set it up"
    );
    // If the metadata service does not respond, the search still ends quickly.
    network.host("imds.test", |_| unreachable!("it is silent"));
    network.faults([Fault::Silence]);
    let began = Instant::now();
    let err = identity(&network, &BARE).await.unwrap_err();
    assert!(
        err.to_string()
            .contains("instance metadata: http://imds.test did not answer within 2s"),
        "{err}"
    );
    assert_eq!(began.elapsed(), Duration::from_secs(2));
    let disabled = with(&[("AWS_EC2_METADATA_DISABLED", "true")]);
    let err = identity(&network, &disabled).await.unwrap_err();
    assert!(
        err.to_string()
            .contains("instance metadata: IMDS disabled by AWS_EC2_METADATA_DISABLED"),
        "{err}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_place_that_does_not_work_is_no_reason_to_be_somebody_else() {
    if !alone("identity::a_place_that_does_not_work_is_no_reason_to_be_somebody_else") {
        return;
    }
    let network = Network::new();
    metadata(&network, Duration::from_secs(3600));
    let half = with(&KEYS[..1]);
    let err = identity(&network, &half).await.unwrap_err();
    assert_eq!(
        err.to_string(),
        "AWS_ACCESS_KEY_ID is set and AWS_SECRET_ACCESS_KEY is not\n\
         hint: set both, or neither to use a profile: `unset AWS_ACCESS_KEY_ID`"
    );
    let web = with(&[("AWS_WEB_IDENTITY_TOKEN_FILE", "/var/run/token")]);
    let err = identity(&network, &web).await.unwrap_err();
    assert!(
        err.to_string()
            .starts_with("AWS_WEB_IDENTITY_TOKEN_FILE is set and AWS_ROLE_ARN is not\n"),
        "{err}"
    );
    let home = Home::new(
        "[profile role]\nrole_arn = arn:aws:iam::123456789012:role/x\nsource_profile = gone\n\
         [profile bare]\nrole_arn = arn:aws:iam::123456789012:role/x\n\
         [profile circle]\nrole_arn = arn:aws:iam::123456789012:role/x\nsource_profile = round\n\
         [profile round]\nrole_arn = arn:aws:iam::123456789012:role/x\nsource_profile = circle\n\
         [profile login]\nlogin_session = arn:aws:iam::123456789012:user/x\n\
         [profile sso]\nsso_start_url = https://corp.example/start\nsso_region = eu-west-1\nsso_account_id = 123456789012\nsso_role_name = Admin\n\
         [profile session]\nsso_session = corp\n[sso-session corp]\nsso_start_url = https://corp.example/start\nsso_region = eu-west-1\n\
         [profile token]\nweb_identity_token_file = /var/run/token\n\
         [profile code]\nrole_arn = arn:aws:iam::123456789012:role/x\nsource_profile = half\nmfa_serial = arn:aws:iam::123456789012:mfa/x\n",
        "[half]\naws_access_key_id = AKID\n",
    );
    for (name, expected) in [
        ("role", "profile `gone` was not defined"),
        ("bare", "`source_profile` or `credential_source`"),
        ("circle", "infinite loop"),
        ("token", "`role_arn`"),
        ("login", "hint: `aws login --profile login`"),
        ("sso", "hint: `aws sso login --profile sso`"),
        ("session", "`sso_role_name`"),
        ("code", "profile `code` has `mfa_serial`"),
        ("half", "secret"),
        (
            "absent",
            "profile `absent` (named by AWS_PROFILE) is not in ",
        ),
    ] {
        let variables = [("AWS_PROFILE", name)];
        let err = home.identity(&network, &variables).await.unwrap_err();
        let text = err.to_string();
        assert!(text.contains(name) && text.contains(expected), "{text}");
    }
    // Older AWS tools use this variable.
    let older = [("AWS_DEFAULT_PROFILE", "half")];
    let err = home.identity(&network, &older).await.unwrap_err();
    assert!(err.to_string().contains("profile `half`"), "{err}");
    let err = home
        .identity(&network, &[("AWS_PROFILE", "code")])
        .await
        .unwrap_err();
    assert!(
        err.to_string().ends_with(
            "start again: `eval \"$(aws configure export-credentials --profile code --format env)\"`"
        ),
        "{err}"
    );
    let container = with(&[(
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "http://127.0.0.1:81/keys",
    )]);
    let err = identity(&network, &container).await.unwrap_err();
    assert!(
        matches!(err, AwsError::Credentials(CredentialsError::Failed { .. })),
        "{err:?}"
    );
    // Files that exist but cannot be used, because of another encoding or an invalid line. The messages do not contain their content.
    for (text, expected) in [
        (&b"\xff\xfe[\0d\0"[..], "cannot read "),
        (
            b"[default]\nwJalrXUtnFEMI\n",
            "credentials is not a valid AWS profile file: ",
        ),
    ] {
        std::fs::write(home.0.path().join(".aws/credentials"), text).unwrap();
        let err = home.identity(&network, &[]).await.unwrap_err();
        assert!(err.to_string().contains(expected), "{err}");
        assert!(!format!("{err} {err:?}").contains("wJalr"), "{err:?}");
    }
    let err = home
        .identity(&network, &[("AWS_CONFIG_FILE", "/absent")])
        .await;
    let expected = "cannot read /absent (named by AWS_CONFIG_FILE)";
    assert_eq!(err.unwrap_err().to_string(), expected);
    // The instance has a role, but the client never requested it.
    assert!(network.seen().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_role_is_renewed_before_it_ends() {
    if !alone("identity::a_role_is_renewed_before_it_ends") {
        return;
    }
    let services = Services::new();
    let hour = Duration::from_secs(3600);
    metadata(&services.network, hour);
    let key = |number: u64, ends| {
        let key = Key {
            secret: "secret".to_owned(),
            token: Some(format!("token-{number}")),
            ends: Some(morning() + ends),
        };
        (format!("ASIA-{number:04}"), key)
    };
    services.state().keys = [key(0, hour), key(1, hour * 2), key(2, hour * 3)].into();
    let aws = open(&services.network, &BARE).await.unwrap();
    let used = async || {
        aws.target_health(&group(), SOON).await.unwrap();
        let seen = services.network.take_seen();
        let asked = seen.iter().filter(|seen| seen.host == "imds.test").count();
        let last = seen.last().unwrap().headers["authorization"].clone();
        let id = last.split("Credential=").nth(1).unwrap()[..9].to_owned();
        (id, asked)
    };
    let minutes = |minutes: u64| tokio::time::sleep(Duration::from_secs(minutes * 60));
    assert_eq!(used().await, ("ASIA-0000".to_owned(), 3));
    minutes(54).await;
    assert_eq!(used().await, ("ASIA-0000".to_owned(), 0));
    // Less than five minutes are left.
    minutes(2).await;
    assert_eq!(used().await, ("ASIA-0001".to_owned(), 3));
    // If the renewal fails, the old credentials are used until they expire, and not longer.
    minutes(57).await;
    services.network.host("imds.test", |_| Reply::new(503, ""));
    assert_eq!(used().await, ("ASIA-0001".to_owned(), 1));
    minutes(4).await;
    let err = aws.target_health(&group(), SOON).await.unwrap_err();
    assert!(err.to_string().contains("instance metadata: "), "{err}");
}

#[tokio::test(start_paused = true)]
async fn what_the_metadata_service_says_is_not_believed_blindly() {
    if !alone("identity::what_the_metadata_service_says_is_not_believed_blindly") {
        return;
    }
    for (body, expected) in [
        ("<html>", "JSON"),
        (
            r#"{"Code":"AssumeRoleUnauthorizedAccess","Message":"EC2 cannot\u001b assume"}"#,
            r"[AssumeRoleUnauthorizedAccess] EC2 cannot\u{1b} assume",
        ),
        (r#"{"Code":"Success"}"#, "AccessKeyId"),
        (
            r#"{"Code":"Success","AccessKeyId":"A","SecretAccessKey":"s3cret","Token":"s3cret","Expiration":"soon"}"#,
            "Expiration",
        ),
    ] {
        let network = Network::new();
        network.host("imds.test", move |seen| {
            match seen.path.rsplit('/').next().unwrap() {
                "token" => session(),
                "" => Reply::new(200, "operator"),
                _ => Reply::new(200, body),
            }
        });
        let err = identity(&network, &BARE).await.unwrap_err();
        let text = format!("{err} {err:?}");
        assert!(err.to_string().contains(expected), "{err}");
        assert!(!text.contains("s3cret"), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_container_has_a_role() {
    if !alone("identity::a_container_has_a_role") {
        return;
    }
    let keys = |token: &'static str| {
        move |seen: &crate::fake::Seen| {
            if seen.headers.get("authorization").map(String::as_str) != Some(token) {
                return Reply::new(403, "");
            }
            Reply::new(
                200,
                format!(
                    r#"{{"RoleArn":"arn","AccessKeyId":"ASIACONT","SecretAccessKey":"s","Token":"t","Expiration":"{}"}}"#,
                    rfc3339(Duration::from_secs(3600))
                ),
            )
        }
    };
    let network = Network::new();
    network.host("127.0.0.1", keys("Basic abc"));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "Basic abc").unwrap();
    let path = file.path().display().to_string();
    let full = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:81/"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", path.as_str()),
    ];
    assert!(identity(&network, &with(&full)).await.is_ok());
    let err = identity(&network, &with(&full[..1])).await.unwrap_err();
    assert_eq!(
        err.to_string(),
        "the container's role (AWS_CONTAINER_CREDENTIALS_FULL_URI) gave no credentials: \
         Non-success status from HTTP credential provider: StatusCode(403)\n\
         hint: `aws sts get-caller-identity` must work where Quorate runs"
    );
    // The token has a trailing line break. The message reports the problem without the token.
    std::fs::write(file.path(), "Basic abc\n").unwrap();
    let err = identity(&network, &with(&full)).await.unwrap_err();
    let text = format!("{err} {err:?}");
    assert!(text.contains("invalid in an HTTP header"), "{text}");
    assert!(!text.contains("abc"), "{text}");
    let plain = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://192.0.2.1/")];
    let err = identity(&network, &with(&plain)).await.unwrap_err();
    assert!(err.to_string().contains("allowed IP address"), "{err}");
}

#[tokio::test(start_paused = true)]
async fn the_region_is_looked_for_too() {
    if !alone("identity::the_region_is_looked_for_too") {
        return;
    }
    let network = Network::new();
    let imds = &BARE[1..];
    let region = async |variables: &[(&str, &str)]| {
        let aws = open(&network, variables).await;
        aws.map(|aws| aws.region().to_string())
    };
    let Err(err) = region(imds).await else {
        panic!("nobody says which")
    };
    assert_eq!(
        err.to_string(),
        "no AWS region found (looked at AWS_REGION and AWS_DEFAULT_REGION: not set; \
         profile `default` in /nonexistent/.aws/config and /nonexistent/.aws/credentials: no `region`; \
         instance metadata: http://imds.test cannot be reached: connection refused)\n\
         hint: set AWS_REGION, or `region` in the profile: `aws configure set region eu-central-1`"
    );
    metadata(&network, Duration::from_secs(3600));
    assert_eq!(region(imds).await.unwrap(), "eu-north-1");
    let home = Home::new("[default]\nregion = eu-south-1\n", "");
    let config = home.0.path().join(".aws/config").display().to_string();
    let file = [imds, &[("AWS_CONFIG_FILE", config.as_str())]].concat();
    assert_eq!(region(&file).await.unwrap(), "eu-south-1");
    let default = [&file[..], &[("AWS_DEFAULT_REGION", "eu-west-3")]].concat();
    assert_eq!(region(&default).await.unwrap(), "eu-west-3");
    let named = [&default[..], &[("AWS_REGION", "eu-west-2")]].concat();
    assert_eq!(region(&named).await.unwrap(), "eu-west-2");
    let wrong = [&default[..], &[("AWS_REGION", "Frankfurt")]].concat();
    let Err(err) = region(&wrong).await else {
        panic!("it is none")
    };
    assert!(
        err.to_string().starts_with("`Frankfurt` is not a region\n"),
        "{err}"
    );
    // The region of an ARN takes precedence over all other sources.
    set(Path::new("/nonexistent"), &named);
    let options = Options {
        region: Some(group().region().clone()),
        ..network.options()
    };
    let aws = Aws::open(options, SOON).await.unwrap();
    assert_eq!(aws.region().as_str(), "eu-central-1");
}
