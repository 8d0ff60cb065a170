//! Durations as settings and flags write them: `500ms`, `1.5h`, `1h 30m`.
//!
//! The syntax is a released interface. Unlike the parsers of the date libraries, it allows units in
//! any order and fractions of days, and gives months and years a fixed length.

use std::time::Duration;

const SECOND: u128 = 1_000_000_000;
const DAY: u128 = 86_400 * SECOND;
const WEEK: u128 = 7 * DAY;

/// Each unit's length in nanoseconds with its printed name and its aliases, longest unit first.
/// `M` is left out, because some people mean months by it and others minutes.
const UNITS: [(u128, &str, &[&str]); 10] = [
    (DAY * 36_525 / 100, "year", &["years", "yr", "yrs", "y"]),
    (DAY * 3_044 / 100, "month", &["months"]),
    (WEEK, "week", &["weeks", "wk", "wks", "w"]),
    (DAY, "day", &["days", "d"]),
    (3_600 * SECOND, "h", &["hr", "hrs", "hour", "hours"]),
    (60 * SECOND, "m", &["min", "mins", "minute", "minutes"]),
    (SECOND, "s", &["sec", "secs", "second", "seconds"]),
    (1_000_000, "ms", &["msec", "millis"]),
    (1_000, "us", &["µs", "usec"]),
    (1, "ns", &["nsec", "nanos"]),
];

/// Parses a duration with units: zero, or from 1 to `u64::MAX` milliseconds.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let mut rest = text.trim();
    let mut nanos = take_term(&mut rest)?;
    while !rest.is_empty() {
        nanos = nanos.checked_add(take_term(&mut rest)?)?;
    }
    let millis = u64::try_from(nanos / 1_000_000).ok()?;
    (millis > 0 || nanos == 0).then(|| Duration::from_nanos_u128(nanos))
}

/// Removes a number and its unit from the front of `rest`, and returns their nanoseconds.
fn take_term(rest: &mut &str) -> Option<u128> {
    let (number, tail) = rest.split_at(rest.find(char::is_alphabetic)?);
    *rest = tail.trim_start_matches(char::is_alphabetic);
    let name = tail.strip_suffix(*rest)?;
    let (unit, ..) =
        UNITS.iter().find(|(_, printed, aliases)| *printed == name || aliases.contains(&name))?;

    let number: String = number.split_whitespace().collect();
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, "0"));
    let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    // Rounding down could give zero, which means "never" to some settings.
    let fraction = digits(fraction)?.checked_mul(*unit)?.div_ceil(scale);
    digits(whole)?.checked_mul(*unit)?.checked_add(fraction)
}

/// Unlike `str::parse`, this rejects a sign.
fn digits(text: &str) -> Option<u128> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

/// Formats a duration so that [`parse`] reads it back: `1h 30m`, `14days`.
pub fn format(duration: Duration) -> String {
    let mut nanos = duration.as_nanos();
    let mut terms = Vec::new();
    for (unit, name, _) in UNITS.into_iter().filter(|(unit, ..)| *unit != WEEK) {
        let count = nanos / unit;
        nanos %= unit;
        if count > 0 {
            let plural = if count > 1 && unit >= DAY { "s" } else { "" };
            terms.push(format!("{count}{name}{plural}"));
        }
    }
    if terms.is_empty() { "0s".to_owned() } else { terms.join(" ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_notations_keep_their_values() {
        for (text, millis) in [
            ("0", 0),
            ("0s", 0),
            (" 1 000 millis ", 1_000),
            ("2000µs", 2),
            ("1.05s", 1_050),
            ("30min 1hr", 5_400_000),
            ("1s1s", 2_000),
            ("1.5d 1h", 133_200_000),
            ("2wks", 1_209_600_000),
            ("1month", 2_630_016_000),
            ("1y", 31_557_600_000),
        ] {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn malformed_or_out_of_range_durations_are_rejected() {
        let malformed =
            ["", " ", "s", "10", "1h30", "1m s", "+1s", "1.+5s", "1.s", ".5s", "1.2.3s"];
        for text in malformed.into_iter().chain(["5M", "1H", "1é", "999us", "0.5ns", "9999999999y"])
        {
            assert_eq!(parse(text), None, "{text}");
        }
        assert_eq!(parse(&format!("{}y", u128::MAX)), None);
    }

    #[test]
    fn formatting_round_trips() {
        for text in ["0s", "10m", "1h 30m", "1day", "14days", "2years 1month 1s 500ms 2us 3ns"] {
            assert_eq!(parse(text).map(format).as_deref(), Some(text));
        }
    }
}
