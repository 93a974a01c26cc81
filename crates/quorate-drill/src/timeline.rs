//! The requests of one stream over time. Start at [`Timeline::gap`].

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// One request of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sample {
    /// When it was sent, since the test began.
    pub sent: Duration,
    /// When its response arrived, or the client gave up.
    pub ended: Duration,
    /// Why it failed. `None`: it succeeded.
    pub error: Option<String>,
    /// It was the only retry of a failed request.
    pub retry: bool,
}

/// All requests of one stream, ordered by their ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timeline(pub Vec<Sample>);

/// The results of a stream in a period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// Number of requests that ended in the period, including retries.
    pub requests: usize,
    /// Number of failed requests, without retries.
    pub failed: usize,
    /// Number of requests whose retry failed too.
    pub failed_after_retry: usize,
    /// Longest time between the ends of two consecutive successes, in milliseconds.
    pub longest_gap_ms: u64,
    /// When that gap began, in milliseconds since the start of the period.
    pub gap_began_ms: u64,
    /// The first few different errors.
    pub errors: Vec<String>,
}

/// Maximum number of different errors in a summary.
const ERRORS_MAX: usize = 5;

impl Timeline {
    /// Longest time between the ends of two consecutive successes within the period, and when it began. The start and the end of the period count as
    /// successes: if a stream never succeeds, its gap is as long as the period.
    pub fn gap(&self, from: Duration, to: Duration) -> (Duration, Duration) {
        let mut last = from;
        let mut longest = (Duration::ZERO, from);
        let ends = self
            .0
            .iter()
            .filter(|sample| sample.error.is_none() && sample.ended > from && sample.ended < to);
        for ended in ends.map(|sample| sample.ended).chain([to]) {
            let gap = ended.saturating_sub(last);
            if gap > longest.0 {
                longest = (gap, last);
            }
            last = ended;
        }
        longest
    }

    /// The success that ended last.
    pub(crate) fn last_success(&self) -> Option<&Sample> {
        self.0.iter().rfind(|sample| sample.error.is_none())
    }

    /// Summarises a period.
    pub fn summary(&self, from: Duration, to: Duration) -> Summary {
        let (gap, began) = self.gap(from, to);
        let mut summary = Summary {
            longest_gap_ms: gap.as_millis() as u64,
            gap_began_ms: began.saturating_sub(from).as_millis() as u64,
            ..Summary::default()
        };
        for sample in self
            .0
            .iter()
            .filter(|sample| sample.ended > from && sample.ended <= to)
        {
            summary.requests += 1;
            let Some(error) = &sample.error else { continue };
            if sample.retry {
                summary.failed_after_retry += 1;
            } else {
                summary.failed += 1;
            }
            if summary.errors.len() < ERRORS_MAX && !summary.errors.contains(error) {
                summary.errors.push(error.clone());
            }
        }
        summary
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(ended_ms: u64, ok: bool, retry: bool) -> Sample {
        Sample {
            sent: Duration::from_millis(ended_ms.saturating_sub(5)),
            ended: Duration::from_millis(ended_ms),
            error: (!ok).then(|| "reset".to_owned()),
            retry,
        }
    }

    #[test]
    fn gaps_are_between_successes() {
        let timeline = Timeline(vec![
            sample(100, true, false),
            sample(150, true, false),
            sample(300, false, false),
            sample(900, true, true),
        ]);
        let summary = timeline.summary(Duration::ZERO, Duration::from_millis(1000));
        assert_eq!(summary.longest_gap_ms, 750);
        assert_eq!(summary.gap_began_ms, 150);
        assert_eq!(
            (summary.requests, summary.failed, summary.failed_after_retry),
            (4, 1, 0)
        );
    }

    #[test]
    fn a_stream_that_never_succeeds_has_one_long_gap() {
        let timeline = Timeline(vec![sample(100, false, false), sample(200, false, true)]);
        let summary = timeline.summary(Duration::ZERO, Duration::from_secs(2));
        assert_eq!(summary.longest_gap_ms, 2000);
        assert_eq!((summary.failed, summary.failed_after_retry), (1, 1));
    }
}
