//! Reads lengths of time.

use std::time::Duration;

/// Parses Go's notation, as `1m30s`, down to milliseconds. Also accepts spaces, capitals and longer names of the units.
pub fn parse(text: &str) -> Option<Duration> {
    let is_number = |letter: char| letter.is_ascii_digit() || letter == '.';
    let (mut rest, mut seconds) = (text.trim(), 0.0);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|letter| !is_number(letter))?);
        let (unit, after) = after.split_at(after.find(is_number).unwrap_or(after.len()));
        let unit_s = match unit.trim().to_ascii_lowercase().as_str() {
            "h" | "hour" | "hours" => 3600.0,
            "m" | "min" | "minute" | "minutes" => 60.0,
            "s" | "sec" | "second" | "seconds" => 1.0,
            "ms" => 0.001,
            _ => return None,
        };
        seconds += number.parse::<f64>().ok()? * unit_s;
        rest = after;
    }
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_numbers_and_units() {
        for (text, ms) in [
            ("70s", 70_000),
            ("1m30s", 90_000),
            ("1.5s", 1_500),
            ("300ms", 300),
            ("2 min 3 S", 123_000),
        ] {
            assert_eq!(parse(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for text in ["5", "s", "-1s", "1d", "1.2.3s", "1 5s", "1,5s"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
