//! Connects `object_store` to a bucket, with the same credentials and HTTP client as all other calls. Start at [`open_bucket`].

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use http_body_util::BodyExt as _;
use hyper::body::Bytes;
use object_store::{
    BackoffConfig, ClientOptions, CredentialProvider, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AwsCredential, Checksum},
    client::{self, HttpClient, HttpConnector, HttpErrorKind, HttpRequest, HttpResponse},
};
use quorate_base::escape;
use quorate_http::{Authorities, Http, HttpError, server};
use tokio::time::Instant;

use crate::{
    api::{CA_OPTION, Options, authorities, find_region},
    credentials::{Keeper, Search, Source},
    endpoint::{Region, endpoint},
    error::AwsError,
    settings::Settings,
    xml::Xml,
};

/// The time limit for finding the region or credentials, and for opening a connection.
const PREPARED_WITHIN: Duration = Duration::from_secs(30);

/// Compatible storages without regions accept this one in signatures.
const ANY_REGION: &str = "us-east-1";

/// Where a bucket is.
#[derive(Clone, Copy, Debug)]
pub struct BucketPlace<'a> {
    /// Its name.
    pub name: &'a str,
    /// Takes precedence over AWS's settings. A compatible storage may have any word here.
    pub region: Option<&'a str>,
    /// The server of a compatible storage. Takes precedence over AWS's settings.
    pub endpoint: Option<&'a str>,
}

/// Creates the client of a bucket. It finds credentials, and sends nothing to the bucket yet. The server verifies the SHA-256 of all that is written.
///
/// # Errors
/// If there are no credentials, or the region or the endpoint is unknown.
pub async fn open_bucket(place: BucketPlace<'_>, options: Options) -> Result<AmazonS3, AwsError> {
    let Options {
        profile,
        stand_in,
        clock,
        dial,
        retries,
        ..
    } = options;
    let any: Region = ANY_REGION.parse()?;
    let (region, url, http, source) = match stand_in {
        Some(stand_in) => {
            let http = Http::new(dial, Authorities::System { option: CA_OPTION });
            let url = endpoint(&stand_in.url)?;
            (any, url, http, Source::Given(stand_in.credentials))
        }
        None => {
            let settings = Settings::read(profile.as_deref()).await?;
            let http = Http::new(dial, authorities(&settings));
            let region = match (place.region, place.endpoint) {
                (region, Some(_)) => region.and_then(|one| one.parse().ok()).unwrap_or(any),
                (Some(region), None) => region.parse()?,
                (None, None) => find_region(&settings, &http, &clock, PREPARED_WITHIN).await?,
            };
            let url = match place.endpoint {
                Some(url) => endpoint(url)?,
                None => region.endpoint_of("s3", "s3", &settings)?,
            };
            let search = Search {
                profile,
                region: region.clone(),
                http: http.clone(),
                clock: clock.clone(),
            };
            (region, url, http, Source::Search(search))
        }
    };
    let keeper = Keeper::new(source, clock);
    keeper.get(Instant::now() + PREPARED_WITHIN).await?;
    let built = AmazonS3Builder::new()
        .with_bucket_name(place.name)
        .with_region(place.region.unwrap_or(region.as_str()))
        .with_endpoint(server(&url))
        .with_credentials(Arc::new(Keys(keeper)))
        .with_http_connector(Transport {
            http,
            within: retries.attempt_max,
        })
        .with_checksum_algorithm(Checksum::SHA256)
        // Not every compatible storage deletes in bulk.
        .with_disable_bulk_delete(true)
        .with_retry(RetryConfig {
            backoff: BackoffConfig {
                init_backoff: retries.pause_min,
                max_backoff: retries.pause_max,
                base: 2.0,
            },
            max_retries: retries.attempts_max.saturating_sub(1) as usize,
            retry_timeout: retries.attempt_max * 2,
        })
        .build();
    Ok(built.expect("bucket, credentials and connector are set"))
}

struct Keys(Keeper);

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys(..)")
    }
}

#[async_trait]
impl CredentialProvider for Keys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let found = self.0.get(Instant::now() + PREPARED_WITHIN).await;
        let found = found.map_err(|error| object_store::Error::Generic {
            store: "S3",
            source: error.into(),
        })?;
        let keys = found.credentials;
        Ok(Arc::new(AwsCredential {
            key_id: keys.access_key_id().to_owned(),
            secret_key: keys.secret_access_key().to_owned(),
            token: keys.session_token().map(str::to_owned),
        }))
    }
}

/// Sends whole requests and reads whole responses, so callers transfer large objects in parts.
#[derive(Clone, Debug)]
struct Transport {
    http: Http,
    within: Duration,
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl client::HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, client::HttpError> {
        let (parts, body) = request.into_parts();
        let request = http::Request::from_parts(parts, body.collect().await?.to_bytes());
        let response = self.http.ask(request, PREPARED_WITHIN, self.within).await;
        let response = response.map_err(|error| {
            let kind = match error {
                HttpError::Unreachable { .. } => HttpErrorKind::Connect,
                HttpError::Deadline { .. } => HttpErrorKind::Timeout,
                HttpError::Broken { .. } => HttpErrorKind::Interrupted,
                _ => HttpErrorKind::Unknown,
            };
            // `object_store` does not print the causes.
            client::HttpError::new_boxed(kind, escape::chain(&error).into())
        })?;
        let is_success = response.status().is_success();
        Ok(response.map(|body| match is_success {
            true => body.into(),
            false => code_and_message(&body).into(),
        }))
    }
}

/// The part of an error that may be printed. The rest can repeat the session token.
fn code_and_message(body: &[u8]) -> Bytes {
    let error = Xml::parse(body).ok();
    let parts = ["Code", "Message"].map(|name| error.as_ref()?.optional(name));
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    escape::value(&parts.join(": "), 200).into()
}
