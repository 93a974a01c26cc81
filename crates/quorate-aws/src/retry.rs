//! Which errors are retried, how often, and after which pause. Start at [`Retries`].

use std::time::Duration;

use ring::rand::{SecureRandom, SystemRandom};

use crate::error::AwsError;
use quorate_http::HttpError;

/// The limit on attempts, and the length of the pauses between them.
///
/// The pause before attempt n+1 is a random time between zero and `pause_min` · 2ⁿ⁻¹, but at most `pause_max` ("full jitter"). So clients that were
/// throttled together do not retry together. The call's deadline includes all attempts: the client does not start a pause that would exceed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retries {
    /// The limit on attempts, including the first one. At least 1.
    pub attempts_max: u32,
    /// The upper limit of the first pause.
    pub pause_min: Duration,
    /// The upper limit of every pause.
    pub pause_max: Duration,
    /// The time limit for one attempt, so that a server that does not respond cannot use up the time of the whole call.
    pub attempt_max: Duration,
}

impl Default for Retries {
    fn default() -> Self {
        Retries {
            // The seven pauses between eight attempts take at most 26 s, on average half of that. That is long enough because AWS measures the
            // request rate over seconds.
            attempts_max: 8,
            pause_min: Duration::from_millis(250),
            pause_max: Duration::from_secs(10),
            attempt_max: Duration::from_secs(15),
        }
    }
}

impl Retries {
    /// The longest pause after this number of attempts.
    fn bound(&self, attempts: u32) -> Duration {
        let doubled = 2_u32.saturating_pow(attempts.saturating_sub(1));
        self.pause_min.saturating_mul(doubled).min(self.pause_max)
    }

    /// Returns a random pause after this number of attempts.
    pub(crate) fn pause(&self, attempts: u32) -> Duration {
        let mut bytes = [0; 4];
        // If the system has no randomness, use the longest pause, which is valid too.
        let share = match SystemRandom::new().fill(&mut bytes) {
            Ok(()) => f64::from(u32::from_le_bytes(bytes)) / f64::from(u32::MAX),
            Err(_) => 1.0,
        };
        self.bound(attempts).mul_f64(share)
    }
}

/// How to handle an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recovery {
    /// Retry after a pause.
    Again,
    /// Search for new credentials, and retry if there are others.
    Renew,
    /// Do not retry, because the error is permanent.
    None,
}

/// The error codes of throttling.
const THROTTLED: [&str; 8] = [
    "EC2ThrottledException",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestThrottledException",
    "ThrottledException",
    "Throttling",
    "ThrottlingException",
    "TooManyRequestsException",
];

/// The error codes of temporary faults.
const TRANSIENT: [&str; 6] = [
    "InternalError",
    "InternalFailure",
    "RequestTimeout",
    "RequestTimeoutException",
    "ServiceUnavailable",
    "Unavailable",
];

pub(crate) fn recovery(error: &AwsError) -> Recovery {
    match error {
        AwsError::Refused(error) => match error.code.as_str() {
            "ExpiredToken" | "ExpiredTokenException" => Recovery::Renew,
            // Some services return this code for an expired session, others for a wrong clock.
            "RequestExpired" if error.skew.is_none() => Recovery::Renew,
            code if THROTTLED.contains(&code) || TRANSIENT.contains(&code) => Recovery::Again,
            _ if matches!(error.status, 429 | 500 | 502 | 503 | 504) => Recovery::Again,
            _ => Recovery::None,
        },
        AwsError::Http { source, .. } => match source {
            HttpError::Unreachable { .. }
            | HttpError::Broken { .. }
            | HttpError::Deadline { .. } => Recovery::Again,
            HttpError::Url { .. }
            | HttpError::Header { .. }
            | HttpError::NoAuthorities { .. }
            | HttpError::Authorities { .. }
            | HttpError::Tls { .. }
            | HttpError::TooLarge { .. } => Recovery::None,
        },
        // A retry would return the same unexpected response.
        AwsError::Unfit { .. }
        | AwsError::Credentials(_)
        | AwsError::Profile(_)
        | AwsError::Region(_)
        | AwsError::GaveUp { .. }
        | AwsError::Deadline { .. } => Recovery::None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_to_their_bound_and_are_spread_below_it() {
        let retries = Retries::default();
        let bounds: Vec<u128> = (1..9).map(|n| retries.bound(n).as_millis()).collect();
        assert_eq!(bounds, [250, 500, 1000, 2000, 4000, 8000, 10_000, 10_000]);
        assert_eq!(retries.bound(u32::MAX), retries.pause_max);
        let pauses: Vec<Duration> = (0..200).map(|_| retries.pause(6)).collect();
        assert!(pauses.iter().all(|pause| *pause <= Duration::from_secs(8)));
        // The probability that 200 pauses leave one half of the range empty is one in 2^199.
        assert!(pauses.iter().any(|pause| *pause < Duration::from_secs(4)));
        assert!(pauses.iter().any(|pause| *pause >= Duration::from_secs(4)));
    }
}
