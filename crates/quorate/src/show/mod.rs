//! The output of commands: pure functions that convert values to text. Start at [`plan::text`].

pub mod adoption;
pub mod assessment;
pub mod backup;
pub mod bundle;
pub mod check;
pub mod conversion;
pub mod details;
pub mod infra;
pub mod json;
pub mod lint;
mod markdown;
pub mod plan;
pub mod problems;
pub mod progress;
pub mod refusal;
pub mod route;
pub mod table;
pub mod terraform_adoption;

use std::{path::Path, time::Duration};

pub use markdown::prose;
use quorate_base::escape;

/// A path as one word of a command that the user may run.
pub fn path_word(path: &Path) -> String {
    escape::shell_word(&path.to_string_lossy())
}

/// Formats a duration: `820 ms`, `3.2 s`, `4 min 10 s`.
pub fn duration(duration: Duration) -> String {
    let ms = duration.as_millis();
    if ms < 1000 {
        format!("{ms} ms")
    } else if ms < 60_000 {
        format!("{}.{} s", ms / 1000, ms % 1000 / 100)
    } else if ms < 3_600_000 {
        format!("{} min {} s", ms / 60_000, ms % 60_000 / 1000)
    } else {
        format!("{} h {} min", ms / 3_600_000, ms % 3_600_000 / 60_000)
    }
}

/// Formats a number of bytes: `812 B`, `24.1 MiB`.
pub fn size(bytes: u64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut tenths = u128::from(bytes) * 10 / 1024;
    let mut unit = 0;
    while tenths >= 10_240 && unit + 1 < units.len() {
        tenths /= 1024;
        unit += 1;
    }
    format!("{}.{} {}", tenths / 10, tenths % 10, units[unit])
}

/// Maximum number of differences to list.
pub const DIFFERENCES_MAX: usize = 16;

/// Formats a number with its noun: `1 step`, `2 steps`.
pub fn counted(n: usize, noun: &str) -> String {
    format!("{n} {noun}{}", if n == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_short() {
        for (bytes, shown) in [
            (812, "812 B"),
            (2048, "2.0 KiB"),
            (25_270_000, "24.0 MiB"),
            (5 << 30, "5.0 GiB"),
        ] {
            assert_eq!(size(bytes), shown);
        }
    }

    #[test]
    fn durations_are_short() {
        for (ms, shown) in [
            (7, "7 ms"),
            (3_250, "3.2 s"),
            (250_000, "4 min 10 s"),
            (7_260_000, "2 h 1 min"),
        ] {
            assert_eq!(duration(Duration::from_millis(ms)), shown);
        }
    }
}
