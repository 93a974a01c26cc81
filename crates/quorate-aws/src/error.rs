//! Why a call failed, and what the user can do. Start at [`AwsError`].

use std::error::Error;
use std::time::{Duration, SystemTime};

use aws_credential_types::provider::error::CredentialsError as ProviderError;
use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use quorate_base::escape;

use crate::credentials::CredentialsError;
use crate::endpoint::RegionError;
use crate::settings::ProfileError;
use crate::xml::{Unfit, Xml};
use quorate_http::{Answer, HttpError};

/// The longest text from a service that an error keeps, in characters. EC2 sends some longer ones, which are not meant for people.
const TEXT_MAX: usize = 600;

/// The largest difference between the clocks that is not reported. AWS accepts signatures that are up to five minutes old.
const SKEW_MAX: Duration = Duration::from_secs(4 * 60);

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AwsError {
    /// No credentials are available.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// A profile or a profile file cannot be used.
    #[error(transparent)]
    Profile(#[from] ProfileError),
    /// The region is missing or invalid.
    #[error(transparent)]
    Region(#[from] RegionError),
    /// The request got no response.
    #[error("{call} got no response")]
    Http {
        /// The name of the call, as in IAM policies.
        call: String,
        /// The cause.
        #[source]
        source: HttpError,
    },
    /// The service returned an error.
    #[error(transparent)]
    Refused(Box<ServiceError>),
    /// The service returned success, but not the expected response.
    #[error("{peer} sent an unexpected response to {call}: {why} ({request})\nhint: if {peer} is not AWS, look at AWS_ENDPOINT_URL; if it is, this is a bug in Quorate",
        request = request_id.as_deref().map_or_else(|| "no request id".to_owned(), |id| format!("request {id}")))]
    Unfit {
        /// The name of the call.
        call: String,
        /// The server's URL.
        peer: String,
        /// The error.
        why: String,
        /// AWS's request ID.
        request_id: Option<String>,
    },
    /// The call failed after several attempts.
    #[error("{call} was tried {attempts} times in {took:.1?}; the last error")]
    GaveUp {
        /// The name of the call.
        call: String,
        /// The number of attempts.
        attempts: u32,
        /// The total duration.
        took: Duration,
        /// The error of the last attempt.
        #[source]
        last: Box<AwsError>,
    },
    /// The call's time limit was reached before the request could be sent.
    #[error("{call} timed out after {within:?}, {doing}")]
    Deadline {
        /// The name of the call.
        call: String,
        /// The time limit.
        within: Duration,
        /// What the client was doing.
        doing: &'static str,
    },
}

/// An error response.
#[derive(Debug, thiserror::Error)]
#[error("{call} at {peer} answered {status} {code}: {message} ({request}){hint}",
    request = request_id.as_deref().map_or_else(|| "no request id".to_owned(), |id| format!("request {id}")),
    hint = hint(call, code, identity, skew.as_deref()))]
pub struct ServiceError {
    /// The name of the call.
    call: String,
    /// The server's URL.
    peer: String,
    /// The HTTP status.
    pub(crate) status: u16,
    /// The error code of the service, such as `TargetGroupNotFound`. `HTTP <status>` if the response did not come from the service.
    pub(crate) code: String,
    /// The error message of the service, shortened, with control characters escaped.
    message: String,
    /// AWS's request ID, which AWS Support asks for.
    request_id: Option<String>,
    /// The identity of the caller: the source of the credentials, and the last characters of the key ID.
    identity: String,
    /// The difference between this machine's clock and that of the service, if it is too large for signatures.
    pub(crate) skew: Option<String>,
}

impl AwsError {
    /// The service's error code, such as `TargetGroupNotFound`, if the service returned one.
    pub fn code(&self) -> Option<&str> {
        match self {
            AwsError::Refused(error) => Some(&error.code),
            AwsError::GaveUp { last, .. } => last.code(),
            AwsError::Credentials(_)
            | AwsError::Profile(_)
            | AwsError::Region(_)
            | AwsError::Http { .. }
            | AwsError::Unfit { .. }
            | AwsError::Deadline { .. } => None,
        }
    }

    /// AWS's ID of the failed request, if there was a response.
    pub fn request_id(&self) -> Option<&str> {
        match self {
            AwsError::Refused(error) => error.request_id.as_deref(),
            AwsError::Unfit { request_id, .. } => request_id.as_deref(),
            AwsError::GaveUp { last, .. } => last.request_id(),
            AwsError::Credentials(_)
            | AwsError::Profile(_)
            | AwsError::Region(_)
            | AwsError::Http { .. }
            | AwsError::Deadline { .. } => None,
        }
    }

    /// Parses an error response: one of the two formats of the services, or any text from a proxy in between.
    pub(crate) fn refused(
        call: String,
        peer: String,
        answer: &Answer,
        identity: String,
        now: SystemTime,
    ) -> AwsError {
        let status = answer.status().as_u16();
        let xml = Xml::parse(answer.body()).ok();
        let error = xml.as_ref().and_then(|xml| xml.find("Error"));
        let code = error.and_then(|error| error.optional("Code"));
        let message = match error.and_then(|error| error.optional("Message")) {
            Some(message) => message,
            None if code.is_some() => "no message".to_owned(),
            None => String::from_utf8_lossy(answer.body()).into_owned(),
        };
        AwsError::Refused(Box::new(ServiceError {
            call,
            peer,
            status,
            code: code.map_or_else(
                || format!("HTTP {status}"),
                |code| escape::value(&code, 100),
            ),
            message: escape::value(message.trim(), TEXT_MAX),
            request_id: request_id(answer, xml.as_ref()),
            identity,
            skew: skew(answer, now),
        }))
    }

    pub(crate) fn unfit(
        call: String,
        peer: String,
        why: Unfit,
        request_id: Option<String>,
    ) -> AwsError {
        AwsError::Unfit {
            call,
            peer,
            why: escape::value(&why.0, TEXT_MAX),
            request_id,
        }
    }
}

/// Returns AWS's request ID from the response body or a header.
pub(crate) fn request_id(answer: &Answer, xml: Option<&Xml>) -> Option<String> {
    ["RequestId", "requestId", "RequestID"]
        .iter()
        .find_map(|name| Some(xml?.find(name)?.own_text().to_owned()))
        .filter(|id| !id.is_empty())
        .or_else(|| header(answer, "x-amzn-requestid").map(str::to_owned))
        .or_else(|| header(answer, "x-amz-request-id").map(str::to_owned))
        .map(|id| escape::value(&id, 100))
}

fn header<'a>(answer: &'a Answer, name: &str) -> Option<&'a str> {
    answer.headers().get(name)?.to_str().ok()
}

/// The difference between this machine's clock and the response's `Date`, if it is too large for signatures.
fn skew(answer: &Answer, now: SystemTime) -> Option<String> {
    let there = DateTime::from_str(header(answer, "date")?, Format::HttpDate).ok()?;
    let there = SystemTime::try_from(there).ok()?;
    let (apart, way) = match now.duration_since(there) {
        Ok(ahead) => (ahead, "ahead of"),
        Err(behind) => (behind.duration(), "behind"),
    };
    (apart > SKEW_MAX).then(|| format!("{} s {way}", apart.as_secs()))
}

/// The next command for the user, if there is one.
fn hint(call: &str, code: &str, identity: &str, skew: Option<&str>) -> String {
    let advice = match code {
        // EC2 also returns this code if the clock is wrong.
        "AuthFailure" if skew.is_some() => wrong_clock(skew.unwrap_or_default()),
        "AccessDenied" | "AccessDeniedException" | "UnauthorizedOperation" => format!(
            "the call was made as {identity}, and that identity may not do it; its policy must allow {call}"
        ),
        "ExpiredToken" | "ExpiredTokenException" => format!(
            "{identity}: the session has expired; get a new one, for example with `aws sso login`, and start again"
        ),
        "InvalidClientTokenId" | "UnrecognizedClientException" | "AuthFailure" => format!(
            "the call was made as {identity}, and AWS does not know that key; check it with `aws sts get-caller-identity`"
        ),
        "SignatureDoesNotMatch"
        | "InvalidSignatureException"
        | "RequestExpired"
        | "RequestTimeTooSkewed" => match skew {
            Some(skew) => wrong_clock(skew),
            None => format!(
                "the secret key of {identity} does not belong to its id; check it with `aws sts get-caller-identity`"
            ),
        },
        "OptInRequired" => "the region is not enabled for this account".to_owned(),
        _ => return String::new(),
    };
    format!("\nhint: {advice}")
}

fn wrong_clock(skew: &str) -> String {
    format!(
        "this machine's clock is {skew} the service's, and signatures carry the time; set it right: `timedatectl`"
    )
}

/// Joins an error with all its causes, safe to print. Leaves out wrappers of AWS's code that add no information.
pub(crate) fn causes(error: &(dyn Error + 'static)) -> String {
    let mut texts = Vec::new();
    let mut next = Some(error);
    while let Some(error) = next {
        next = error.source();
        if error.is::<HttpError>() {
            texts.clear();
        }
        if next.is_none() || !error.is::<ProviderError>() {
            texts.push(error.to_string());
        }
    }
    escape::value(&texts.join(": "), TEXT_MAX)
}
