//! Finds the credentials for the calls. AWS's own code (`aws-config`) finds and renews them. This module defines the order of the sources, which
//! errors end the search, and the message if there are none. Start at [`Search::find`].
//!
//! If a configured source fails, the search ends with an error. The next source could belong to another identity, perhaps in another account.

use std::fmt;
use std::time::{Duration, SystemTime};

use aws_config::ecs::EcsCredentialsProvider;
use aws_config::environment::EnvironmentVariableCredentialsProvider;
use aws_config::imds::{self, credentials::ImdsCredentialsProvider};
use aws_config::profile::{Profile, ProfileFileCredentialsProvider};
use aws_config::provider_config::ProviderConfig;
use aws_config::web_identity_token::WebIdentityTokenCredentialsProvider;
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials;
use aws_credential_types::provider::error::CredentialsError as ProviderError;
use aws_smithy_async::time::SharedTimeSource;
use http::HeaderValue;
use quorate_base::escape;
use quorate_http::Http;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::instrument::WithSubscriber as _;
use tracing::subscriber::NoSubscriber;

use crate::credentials_client::CredentialsClient;
use crate::endpoint::Region;
use crate::error::causes;
use crate::names::{decode, quoted};
use crate::settings::{ProfileError, Settings, variable};

/// Credentials that expire within this time are renewed before use.
const RENEW_BEFORE: Duration = Duration::from_secs(5 * 60);

/// If the renewal fails, the old credentials are still used until this long before they expire.
const USABLE_BEFORE: Duration = Duration::from_secs(30);

/// The time limit for connecting to the metadata service, and for its response. On an instance it responds within milliseconds. On other machines
/// there is no response, and every command would wait this long.
const METADATA_MAX: Duration = Duration::from_secs(1);

/// A place that was searched for credentials, and the result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Looked {
    /// The place.
    pub place: String,
    /// What was found there instead of credentials.
    pub found: String,
}

impl fmt::Display for Looked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\n  {}: {}", self.place, self.found)
    }
}

/// Why no credentials are available. The message never contains a secret.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CredentialsError {
    /// No source has credentials.
    #[error("no AWS credentials found; looked at{}\nhint: `aws sts get-caller-identity` must work where Quorate runs; `aws configure`, `aws login` or `aws sso login` set it up",
        .looked.iter().map(Looked::to_string).collect::<String>())]
    None {
        /// All places that were searched, in order.
        looked: Vec<Looked>,
    },
    /// The environment has only one of two variables that belong together.
    #[error(
        "{present} is set and {absent} is not\nhint: set both, or neither to use a profile: `unset {present}`"
    )]
    Partial {
        /// The variable that is set.
        present: &'static str,
        /// The variable that is not set.
        absent: &'static str,
    },
    /// A profile or a profile file cannot be used.
    #[error(transparent)]
    Profile(#[from] ProfileError),
    /// A profile needs an MFA code.
    #[error(
        "profile `{profile}` has `mfa_serial`: its role needs a code, which Quorate does not ask for\nhint: let AWS's command line do it, then start again: `eval \"$(aws configure export-credentials --profile {} --format env)\"`",
        quoted(profile)
    )]
    Code {
        /// The profile.
        profile: String,
    },
    /// A configured source returned no credentials.
    #[error("{place} gave no credentials: {why}\nhint: {hint}")]
    Failed {
        /// The source.
        place: String,
        /// The error.
        why: String,
        /// What the user can do.
        hint: String,
    },
    /// The credentials have expired, and there are no others.
    #[error(
        "the credentials from {origin} have expired\nhint: get new ones, for example with `aws sso login`, and start again"
    )]
    Expired {
        /// Their source.
        origin: String,
    },
    /// The call timed out during the search.
    #[error("the search for AWS credentials timed out after {0:.1?}")]
    Deadline(Duration),
}

/// Credentials and their source.
#[derive(Clone)]
pub(crate) struct Found {
    pub(crate) credentials: Credentials,
    pub(crate) origin: String,
}

impl Found {
    /// Describes the identity for messages. Never contains a whole key.
    pub(crate) fn identity(&self) -> String {
        let id = self.credentials.access_key_id();
        let count = id.chars().count();
        let end: String = id.chars().skip(count.saturating_sub(4)).collect();
        format!("{} (key …{})", self.origin, escape::value(&end, 4))
    }

    /// Whether the credentials are still valid at `now` plus `later`.
    fn hold(&self, now: SystemTime, later: Duration) -> bool {
        let ends = self.credentials.expiry();
        ends.is_none_or(|ends| ends > now + later)
    }

    fn differs(&self, other: &Found) -> bool {
        let key = |found: &Found| {
            let token = found.credentials.session_token().map(str::to_owned);
            (found.credentials.access_key_id().to_owned(), token)
        };
        key(self) != key(other)
    }
}

/// The source of the credentials.
pub(crate) enum Source {
    /// Search environment, profile and machine.
    Search(Search),
    /// Use these credentials.
    Given(Credentials),
}

/// Searches for credentials.
pub(crate) struct Search {
    /// The profile that the caller requested. Takes precedence over all other sources.
    pub(crate) profile: Option<String>,
    /// The region of the calls. Roles are assumed there too.
    pub(crate) region: Region,
    pub(crate) http: Http,
    pub(crate) clock: SharedTimeSource,
}

impl Search {
    /// Searches each place in order. Reads files and variables again each time, so that changes take effect.
    async fn find(&self) -> Result<Found, CredentialsError> {
        let mut looked = Vec::new();
        let mut saw = |place: &str, found: String| {
            let place = place.to_owned();
            looked.push(Looked { place, found });
        };
        let config = config(&self.http, &self.clock).with_region(Some(
            aws_types::region::Region::new(self.region.as_str().to_owned()),
        ));
        if self.profile.is_none() {
            if pair("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")?
                || pair("AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID")?
            {
                let origin = "the environment's AWS_ACCESS_KEY_ID";
                return only(origin, EnvironmentVariableCredentialsProvider::new()).await;
            }
            if pair("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN")? {
                let role = variable("AWS_ROLE_ARN").unwrap_or_default();
                let origin = format!("role {} (AWS_ROLE_ARN)", escape::value(&role, 200));
                let provider = WebIdentityTokenCredentialsProvider::builder()
                    .configure(&config)
                    .build();
                return only(&origin, provider).await;
            }
            saw("environment", "AWS_ACCESS_KEY_ID is not set".to_owned());
        }
        let settings = Settings::read(self.profile.as_deref()).await?;
        let needs_code = |profile: &&Profile| {
            ["role_arn", "mfa_serial"]
                .iter()
                .all(|key| profile.get(key).is_some())
        };
        if let Some(profile) = settings.sources().find(needs_code) {
            return Err(CredentialsError::Code {
                profile: escape::value(&decode(profile.name()), 100),
            });
        }
        let place = format!("profile `{}`", escape::value(&settings.profile(), 100));
        let provider = ProfileFileCredentialsProvider::builder()
            .configure(&config)
            .profile_files(settings.files.clone())
            .profile_name(settings.encoded_profile())
            .build();
        // AWS's code reports a missing source profile, or an SSO session without a role, like a profile without credentials.
        let names_identity = settings.sources().any(|profile| {
            ["role_arn", "sso_session"]
                .iter()
                .any(|key| profile.get(key).is_some())
        });
        match ask(&place, provider).await {
            Ok(found) => return Ok(found),
            Err(ProviderError::CredentialsNotLoaded(_)) if !names_identity => {
                let place = format!("{place} in {}", settings.paths);
                saw(&place, "no credentials".to_owned());
            }
            Err(error) => return Err(failed(&place, &error, login(&settings))),
        }
        let uris = [
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ];
        if let Some(uri) = uris.into_iter().find(|uri| variable(uri).is_some()) {
            container_token()?;
            let provider = EcsCredentialsProvider::builder().configure(&config).build();
            return only(&format!("the container's role ({uri})"), provider).await;
        }
        saw(
            "container",
            "neither AWS_CONTAINER_CREDENTIALS_RELATIVE_URI nor …_FULL_URI is set".to_owned(),
        );
        let provider = ImdsCredentialsProvider::builder()
            .configure(&config)
            .imds_client(metadata(&config))
            .build();
        match ask("this instance's role", provider).await {
            Ok(found) => Ok(found),
            Err(error) => {
                saw("instance metadata", causes(&error));
                Err(CredentialsError::None { looked })
            }
        }
    }
}

fn config(http: &Http, clock: &SharedTimeSource) -> ProviderConfig {
    ProviderConfig::without_region()
        .with_http_client(CredentialsClient(http.clone()))
        .with_time_source(clock.clone())
}

fn metadata(config: &ProviderConfig) -> imds::Client {
    imds::Client::builder()
        .configure(config)
        .max_attempts(1)
        .connect_timeout(METADATA_MAX)
        .read_timeout(METADATA_MAX)
        .build()
}

/// Returns the region of the instance on which this process runs. The error describes what was found instead.
pub(crate) async fn region_of_machine(
    http: &Http,
    clock: &SharedTimeSource,
) -> Result<Region, String> {
    if variable("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"))
    {
        return Err("AWS_EC2_METADATA_DISABLED is set".to_owned());
    }
    let client = metadata(&config(http, clock));
    let told = client.get("/latest/meta-data/placement/region");
    let told = told.with_subscriber(NoSubscriber::new()).await;
    let told = told.map_err(|error| causes(&error))?;
    let region = told.as_ref().trim().parse::<Region>();
    region.map_err(|error| error.to_string())
}

/// Whether `present` is set. It needs `needed`, so it is an error if only `present` is set.
fn pair(present: &'static str, needed: &'static str) -> Result<bool, CredentialsError> {
    match (variable(present), variable(needed)) {
        (None, _) => Ok(false),
        (Some(_), Some(_)) => Ok(true),
        (Some(_), None) => Err(CredentialsError::Partial {
            present,
            absent: needed,
        }),
    }
}

async fn ask(origin: &str, provider: impl ProvideCredentials) -> Result<Found, ProviderError> {
    let credentials = provider.provide_credentials().await?;
    Ok(Found {
        credentials,
        origin: origin.to_owned(),
    })
}

/// Uses a source that ends the search, whether it succeeds or not.
async fn only(origin: &str, provider: impl ProvideCredentials) -> Result<Found, CredentialsError> {
    let found = ask(origin, provider).await;
    found.map_err(|error| {
        let hint = "`aws sts get-caller-identity` must work where Quorate runs";
        failed(origin, &error, hint.to_owned())
    })
}

fn failed(place: &str, error: &ProviderError, hint: String) -> CredentialsError {
    CredentialsError::Failed {
        place: place.to_owned(),
        why: causes(error),
        hint,
    }
}

/// The command that the user needs next if a profile returns no credentials.
fn login(settings: &Settings) -> String {
    let by = |keys: &[&str]| {
        let has = |profile: &&Profile| keys.iter().any(|key| profile.get(key).is_some());
        let found = settings.sources().find(has)?;
        Some(escape::value(&quoted(&decode(found.name())), 100))
    };
    if let Some(profile) = by(&["login_session"]) {
        return format!("`aws login --profile {profile}`");
    }
    if let Some(profile) = by(&["sso_session", "sso_start_url"]) {
        return format!("`aws sso login --profile {profile}`");
    }
    let profile = escape::value(&quoted(&settings.profile()), 100);
    format!("`aws sts get-caller-identity --profile {profile}`")
}

/// Checks that the authorization token for a container's endpoint is a valid header value. Otherwise the error of AWS's code would contain the token.
fn container_token() -> Result<(), CredentialsError> {
    const FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
    const TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";
    let (place, token) = match variable(FILE) {
        // If the file cannot be read, AWS's code reports it.
        Some(path) => (FILE, std::fs::read(path).unwrap_or_default()),
        None => (TOKEN, variable(TOKEN).unwrap_or_default().into_bytes()),
    };
    match HeaderValue::from_bytes(&token) {
        Ok(_) => Ok(()),
        Err(_) => Err(CredentialsError::Failed {
            place: format!("the container's role ({place})"),
            why: "the token has characters that are invalid in an HTTP header".to_owned(),
            hint: "look for a line break at its end".to_owned(),
        }),
    }
}

/// Caches credentials while they are valid, and searches again when they are not.
pub(crate) struct Keeper {
    source: Source,
    clock: SharedTimeSource,
    kept: Mutex<Option<Found>>,
}

impl Keeper {
    pub(crate) fn new(source: Source, clock: SharedTimeSource) -> Keeper {
        Keeper {
            source,
            clock,
            kept: Mutex::default(),
        }
    }

    async fn find(&self, deadline: Instant) -> Result<Found, CredentialsError> {
        let search = match &self.source {
            Source::Search(search) => search,
            Source::Given(credentials) => {
                return Ok(Found {
                    credentials: credentials.clone(),
                    origin: "the key given".to_owned(),
                });
            }
        };
        let began = Instant::now();
        // AWS's code logs requests with tokens, and the arguments of programs, so disable its logs. Box the future, because the futures of AWS's code
        // are too large to be part of every command's.
        let found = Box::pin(search.find()).with_subscriber(NoSubscriber::new());
        let found = tokio::time::timeout_at(deadline, found).await;
        found.unwrap_or_else(|_| Err(CredentialsError::Deadline(began.elapsed())))
    }

    /// Returns credentials that are currently valid.
    pub(crate) async fn get(&self, deadline: Instant) -> Result<Found, CredentialsError> {
        let mut kept = self.kept.lock().await;
        let now = self.clock.now();
        if let Some(kept) = kept.as_ref().filter(|kept| kept.hold(now, RENEW_BEFORE)) {
            return Ok(kept.clone());
        }
        let found = match (self.find(deadline).await, kept.as_ref()) {
            (Ok(found), _) => found,
            // The source is temporarily unavailable, and the old credentials are still valid for a while.
            (Err(_), Some(old)) if old.hold(now, USABLE_BEFORE) => return Ok(old.clone()),
            (Err(err), _) => return Err(err),
        };
        if !found.hold(now, Duration::ZERO) {
            let origin = found.origin;
            return Err(CredentialsError::Expired { origin });
        }
        *kept = Some(found.clone());
        Ok(found)
    }

    /// Searches again, because AWS reported that `refused` has expired. Returns `None` if there are no other credentials.
    pub(crate) async fn renew(
        &self,
        refused: &Found,
        deadline: Instant,
    ) -> Result<Option<Found>, CredentialsError> {
        let mut kept = self.kept.lock().await;
        // Another call has already renewed the credentials.
        if let Some(kept) = kept.as_ref().filter(|kept| kept.differs(refused)) {
            return Ok(Some(kept.clone()));
        }
        *kept = None;
        let found = self.find(deadline).await?;
        if !found.differs(refused) {
            return Ok(None);
        }
        *kept = Some(found.clone());
        Ok(Some(found))
    }
}
