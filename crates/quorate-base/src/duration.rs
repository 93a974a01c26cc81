//! Reads lengths of time.

use std::time::Duration;

/// Parses Go's notation, as `1m30s`, down to milliseconds. Also accepts days, spaces, capitals and longer names of the units.
pub fn parse(text: &str) -> Option<Duration> {
    let is_number = |letter: char| letter.is_ascii_digit() || letter == '.';
    let (mut rest, mut seconds) = (text.trim(), 0.0);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|letter| !is_number(letter))?);
        let (unit, after) = after.split_at(after.find(is_number).unwrap_or(after.len()));
        let unit_s = match unit.trim().to_ascii_lowercase().as_str() {
            "d" | "day" | "days" => 86_400.0,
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

/// The number of units in a text such as `12` or `1h30m`. A number alone has that unit. `None`: it is no time, or no whole number of them.
pub fn count(text: &str, unit: Duration) -> Option<u64> {
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let (time_ns, unit_ns) = (parse(text)?.as_nanos(), unit.as_nanos());
    let is_whole = !text.trim().is_empty() && time_ns.is_multiple_of(unit_ns);
    u64::try_from(time_ns / unit_ns).ok().filter(|_| is_whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_counted_without_rounding() {
        let hours = |text| count(text, Duration::from_secs(3600));
        assert_eq!(
            ["12", "12h", "1d", "120m"].map(hours),
            [12, 12, 24, 2].map(Some)
        );
        assert_eq!(["90m", "", "-1", "1.5"].map(hours), [None; 4]);
    }

    #[test]
    fn a_duration_has_numbers_and_units() {
        for (text, ms) in [
            ("70s", 70_000),
            ("1m30s", 90_000),
            ("1.5s", 1_500),
            ("1d", 86_400_000),
            ("300ms", 300),
            ("2 min 3 S", 123_000),
        ] {
            assert_eq!(parse(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for text in ["5", "s", "-1s", "1w", "1.2.3s", "1 5s", "1,5s"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
