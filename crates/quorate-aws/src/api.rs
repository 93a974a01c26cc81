//! Calls the AWS query API: sends the parameters as a signed form, retries where that helps, and parses the XML response. Start at [`Aws`].

use std::fmt;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings, sign};
use aws_sigv4::sign::v4;
use aws_smithy_async::time::SharedTimeSource;
use http::uri::Uri;
use http::{HeaderValue, header};
use tokio::time::Instant;
use tracing::subscriber::NoSubscriber;

use crate::credentials::{Found, Keeper, Search, Source, region_of_machine};
use crate::endpoint::{Region, RegionError, Service, endpoint};
use crate::error::{AwsError, request_id};
use crate::retry::{Recovery, Retries, recovery};
use crate::settings::{Settings, home_path, variable};
use crate::xml::{Unfit, Xml};
use quorate_http::{Answer, Ask, Authorities, Dial, Http, HttpError, server};

/// The variable that names a file with CA certificates.
pub(crate) const CA_OPTION: &str = "AWS_CA_BUNDLE";

/// The most pages of a list that are read. The lists of a control plane's account are shorter. A longer list means that the service never ends it.
const PAGES_MAX: usize = 100;

const FORM: &str = "application/x-www-form-urlencoded; charset=utf-8";

/// The options of a client. Commands use [`Options::of_process`].
#[derive(Debug, Clone)]
pub struct Options {
    /// The profile to use. Takes precedence over the environment.
    pub profile: Option<String>,
    /// The region to use. Takes precedence over environment and profile. Callers set it to the region of the ARN that they query.
    pub region: Option<Region>,
    /// A server to use instead of AWS. The environment and the AWS files are not read then.
    pub stand_in: Option<StandIn>,
    /// The source of the current time.
    pub clock: SharedTimeSource,
    /// How connections are opened.
    pub dial: Dial,
    /// How often a call is tried.
    pub retries: Retries,
}

/// A server that replaces AWS, and the key for it.
#[derive(Debug, Clone)]
pub struct StandIn {
    pub(crate) url: String,
    pub(crate) credentials: Credentials,
}

impl StandIn {
    /// Uses the same URL for both services.
    pub fn new(url: &str, key_id: &str, secret: &str) -> StandIn {
        StandIn {
            url: url.to_owned(),
            credentials: Credentials::new(key_id, secret, None, None, "stand-in"),
        }
    }
}

impl Options {
    /// The default options, for the environment of this process.
    pub fn of_process() -> Options {
        Options {
            profile: None,
            region: None,
            stand_in: None,
            clock: SharedTimeSource::default(),
            dial: Dial::default(),
            retries: Retries::default(),
        }
    }
}

/// A client for one region. Cheap to clone. Clones share credentials.
///
/// Each call takes `within`, its time limit. It includes the search for credentials, retries and pauses.
#[derive(Clone)]
pub struct Aws {
    inner: Arc<Inner>,
}

struct Inner {
    region: Region,
    balancers: Uri,
    ec2: Uri,
    http: Http,
    keeper: Keeper,
    clock: SharedTimeSource,
    retries: Retries,
}

impl fmt::Debug for Aws {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Aws")
            .field("region", &self.inner.region)
            .finish_non_exhaustive()
    }
}

impl Aws {
    /// Creates a client. The region comes from the options, the environment, the profile or the metadata of this machine, in this order. Only the
    /// last one needs the network. The client searches for credentials at the first call.
    ///
    /// # Errors
    /// [`AwsError::Region`], [`AwsError::Profile`].
    pub async fn open(options: Options, within: Duration) -> Result<Aws, AwsError> {
        let Options {
            profile,
            region,
            stand_in,
            clock,
            dial,
            retries,
        } = options;
        let (region, balancers, ec2, http, source) = match stand_in {
            Some(StandIn { url, credentials }) => {
                let region = region.ok_or_else(|| RegionError::None {
                    looked: "the stand-in has none".to_owned(),
                })?;
                let url = endpoint(&url)?;
                let source = Source::Given(credentials);
                let http = Http::new(dial, Authorities::System { option: CA_OPTION });
                (region, url.clone(), url, http, source)
            }
            None => {
                let settings = Settings::read(profile.as_deref()).await?;
                let http = Http::new(dial, authorities(&settings));
                let region = match region {
                    Some(region) => region,
                    None => find_region(&settings, &http, &clock, within).await?,
                };
                let endpoint = |service| region.endpoint(service, &settings);
                let (balancers, ec2) = (endpoint(Service::Balancers)?, endpoint(Service::Ec2)?);
                let source = Source::Search(Search {
                    profile,
                    region: region.clone(),
                    http: http.clone(),
                    clock: clock.clone(),
                });
                (region, balancers, ec2, http, source)
            }
        };
        Ok(Aws {
            inner: Arc::new(Inner {
                region,
                balancers,
                ec2,
                http,
                keeper: Keeper::new(source, clock.clone()),
                clock,
                retries,
            }),
        })
    }

    /// The client's region.
    pub fn region(&self) -> &Region {
        &self.inner.region
    }

    /// Describes the client's identity: the source of the credentials, and the last characters of the key ID.
    ///
    /// # Errors
    /// [`AwsError::Credentials`].
    pub async fn identity(&self, within: Duration) -> Result<String, AwsError> {
        let found = self.inner.keeper.get(Instant::now() + within).await?;
        Ok(found.identity())
    }

    fn url(&self, service: Service) -> &Uri {
        match service {
            Service::Balancers => &self.inner.balancers,
            Service::Ec2 => &self.inner.ec2,
        }
    }

    /// Sends a call and parses its result with `read`.
    pub(crate) async fn call<T>(
        &self,
        call: &Call,
        within: Duration,
        read: impl FnOnce(&Xml) -> Result<T, Unfit>,
    ) -> Result<T, AwsError> {
        self.call_until(call, &Limit::new(within), read).await
    }

    /// Reads all pages of a list.
    pub(crate) async fn pages<T>(
        &self,
        call: Call,
        paging: &Paging,
        within: Duration,
        read: impl Fn(&Xml) -> Result<Vec<T>, Unfit>,
    ) -> Result<Vec<T>, AwsError> {
        let limit = Limit::new(within);
        let mut all = Vec::new();
        let mut seen: Vec<String> = Vec::new();
        loop {
            let mut page = call.clone();
            if let Some(token) = seen.last() {
                page = page.with(paging.parameter, token);
            }
            let (items, next) = self
                .call_until(&page, &limit, |xml| {
                    let next = xml.optional(paging.element);
                    if next.as_ref().is_some_and(|next| seen.contains(next)) {
                        return Err(Unfit(format!(
                            "`{}` repeats an earlier page",
                            paging.element
                        )));
                    }
                    if next.is_some() && seen.len() + 1 == PAGES_MAX {
                        return Err(Unfit(format!("there are more than {PAGES_MAX} pages")));
                    }
                    Ok((read(xml)?, next))
                })
                .await?;
            all.extend(items);
            match next {
                Some(next) => seen.push(next),
                None => return Ok(all),
            }
        }
    }

    async fn call_until<T>(
        &self,
        call: &Call,
        limit: &Limit,
        read: impl FnOnce(&Xml) -> Result<T, Unfit>,
    ) -> Result<T, AwsError> {
        let answer = self.answer(call, limit).await?;
        let unfit = |why, xml: Option<&Xml>| {
            AwsError::unfit(
                call.name(),
                server(self.url(call.service)),
                why,
                request_id(&answer, xml),
            )
        };
        let root = Xml::parse(answer.body()).map_err(|why| unfit(why, None))?;
        let result = call.result(&root).and_then(read);
        result.map_err(|why| unfit(why, Some(&root)))
    }

    /// Sends a call until it succeeds, fails with a permanent error, or reaches the limit on attempts or time.
    async fn answer(&self, call: &Call, limit: &Limit) -> Result<Answer, AwsError> {
        let inner = &self.inner;
        let began = Instant::now();
        let mut attempts = 0;
        let mut renewed = false;
        let mut credentials = inner.keeper.get(limit.at).await?;
        loop {
            let left = limit.left();
            if left.is_zero() {
                return Err(AwsError::Deadline {
                    call: call.name(),
                    within: limit.within,
                    doing: "before it was sent",
                });
            }
            attempts += 1;
            let within = left.min(inner.retries.attempt_max);
            let error = match self.once(call, &credentials, within).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let gave_up = |last: AwsError| match attempts {
                1 => last,
                _ => AwsError::GaveUp {
                    call: call.name(),
                    attempts,
                    took: began.elapsed(),
                    last: Box::new(last),
                },
            };
            match recovery(&error) {
                Recovery::None => return Err(error),
                Recovery::Again if attempts < inner.retries.attempts_max => {
                    let pause = inner.retries.pause(attempts);
                    if pause >= limit.left() {
                        return Err(gave_up(error));
                    }
                    tokio::time::sleep(pause).await;
                }
                Recovery::Renew if !renewed => {
                    renewed = true;
                    match inner.keeper.renew(&credentials, limit.at).await? {
                        Some(others) => credentials = others,
                        None => return Err(error),
                    }
                }
                Recovery::Again | Recovery::Renew => return Err(gave_up(error)),
            }
        }
    }

    /// Sends a call once.
    async fn once(
        &self,
        call: &Call,
        credentials: &Found,
        within: Duration,
    ) -> Result<Answer, AwsError> {
        let inner = &self.inner;
        let url = self.url(call.service);
        let failed = |source| AwsError::Http {
            call: call.name(),
            source,
        };
        // AWS's code logs the text that it signs, which contains tokens.
        let ask = tracing::subscriber::with_default(NoSubscriber::new(), || {
            self.signed(call, &credentials.credentials)
        });
        let answer = inner.http.ask(ask.map_err(failed)?, within, within).await;
        let answer = answer.map_err(failed)?;
        if answer.status() == http::StatusCode::OK {
            return Ok(answer);
        }
        Err(AwsError::refused(
            call.name(),
            server(url),
            &answer,
            credentials.identity(),
            inner.clock.now(),
        ))
    }

    /// Creates the signed form for a POST to the root path of the service.
    fn signed(&self, call: &Call, credentials: &Credentials) -> Result<Ask, HttpError> {
        let (url, body) = (self.url(call.service), call.body());
        let unfit = |name| HttpError::Header {
            name,
            peer: server(url),
        };
        let identity = credentials.clone().into();
        let params = v4::SigningParams::builder()
            .identity(&identity)
            .region(self.inner.region.as_str())
            .name(call.service.name())
            .time(self.inner.clock.now())
            .settings(SigningSettings::default())
            .build()
            .expect("all of them are set")
            .into();
        let form = [(header::CONTENT_TYPE.as_str(), FORM)];
        let bytes = SignableBody::Bytes(body.as_bytes());
        let signature = SignableRequest::new("POST", url.to_string(), form.into_iter(), bytes)
            .and_then(|request| sign(request, &params))
            .map_err(|_| unfit("authorization"))?;
        let mut ask = http::Request::new(body.clone().into());
        *ask.method_mut() = http::Method::POST;
        *ask.uri_mut() = url.clone();
        let headers = ask.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(FORM));
        for part in signature.into_parts().0.into_parts().0 {
            let name = part.name();
            let mut value = HeaderValue::try_from(part.value()).map_err(|_| unfit(name))?;
            value.set_sensitive(true);
            headers.insert(name, value);
        }
        Ok(ask)
    }
}

/// The CA certificates that verify AWS's servers.
pub(crate) fn authorities(settings: &Settings) -> Authorities {
    match settings.get(CA_OPTION, "ca_bundle", None) {
        Some(path) => Authorities::File {
            option: CA_OPTION,
            path: home_path(&path),
            text: None,
        },
        None => Authorities::System { option: CA_OPTION },
    }
}

pub(crate) async fn find_region(
    settings: &Settings,
    http: &Http,
    clock: &SharedTimeSource,
    within: Duration,
) -> Result<Region, RegionError> {
    let said =
        variable("AWS_REGION").or_else(|| settings.get("AWS_DEFAULT_REGION", "region", None));
    if let Some(said) = said {
        return said.parse();
    }
    let told = tokio::time::timeout(within, Box::pin(region_of_machine(http, clock))).await;
    told.unwrap_or_else(|_| Err("no answer in time".to_owned()))
        .map_err(|found| RegionError::None {
            looked: format!(
                "AWS_REGION and AWS_DEFAULT_REGION: not set; profile `{}` in {}: no `region`; instance metadata: {found}",
                settings.profile(),
                settings.paths
            ),
        })
}

/// The time limit for a call with all its pages and attempts.
struct Limit {
    at: Instant,
    within: Duration,
}

impl Limit {
    fn new(within: Duration) -> Limit {
        Limit {
            at: Instant::now() + within,
            within,
        }
    }

    fn left(&self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }
}

/// How a list refers to its next page.
pub(crate) struct Paging {
    /// The parameter that selects the next page.
    pub(crate) parameter: &'static str,
    /// The element with the value for that parameter.
    pub(crate) element: &'static str,
}

/// An action of the query API with its parameters.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    service: Service,
    action: &'static str,
    parameters: Vec<(String, String)>,
}

impl Call {
    pub(crate) fn new(service: Service, action: &'static str) -> Call {
        Call {
            service,
            action,
            parameters: Vec::new(),
        }
    }

    #[must_use]
    pub(crate) fn with(mut self, name: impl Into<String>, value: impl fmt::Display) -> Call {
        self.parameters.push((name.into(), value.to_string()));
        self
    }

    /// The name as in IAM policies.
    fn name(&self) -> String {
        format!("{}:{}", self.service.name(), self.action)
    }

    fn body(&self) -> String {
        let mut body = format!("Action={}&Version={}", self.action, self.service.version());
        for (name, value) in &self.parameters {
            write!(body, "&{}={}", encoded(name), encoded(value)).expect("writing to a string");
        }
        body
    }

    /// Returns the element with the result. ELBv2 has one more level than EC2.
    fn result<'x>(&self, root: &'x Xml) -> Result<&'x Xml, Unfit> {
        let name = format!("{}Response", self.action);
        if root.name != name {
            return Err(Unfit(format!("it is `{}` instead of `{name}`", root.name)));
        }
        match self.service {
            Service::Balancers => root.has(&format!("{}Result", self.action)),
            Service::Ec2 => Ok(root),
        }
    }
}

/// Percent-encodes text for a signed form: everything except the unreserved characters of RFC 3986.
fn encoded(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                out.push(char::from(byte));
            }
            _ => write!(out, "%{byte:02X}").expect("writing to a string"),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_a_form() {
        let call = Call::new(Service::Ec2, "DescribeInstances")
            .with("Filter.1.Name", "tag:a b")
            .with("MaxResults", 5);
        assert_eq!(
            call.body(),
            "Action=DescribeInstances&Version=2016-11-15&Filter.1.Name=tag%3Aa%20b&MaxResults=5"
        );
        assert_eq!(encoded("aZ09-._~/é+"), "aZ09-._~%2F%C3%A9%2B");
    }
}
