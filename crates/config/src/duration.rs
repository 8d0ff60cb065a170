//! Durations as settings and flags write them: `500ms`, `1.5h`, `1h 30m`, `7d`.

use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::friendly::{SpanParser, SpanPrinter};

const SECONDS_PER_DAY: u64 = 86_400;

/// Parses a duration with units up to weeks: zero, or at least a millisecond. Less could be rounded to
/// zero, which means "never" to some settings.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    // The library takes a comma for a decimal point, and `1,000s` for one second.
    if text.contains(',') {
        return None;
    }
    let span = SpanParser::new().parse_span(text.trim()).ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    let duration = Duration::try_from(duration).ok()?;
    let is_zero = !text.contains(|digit| ('1'..='9').contains(&digit));
    (is_zero || duration.as_millis() > 0).then_some(duration)
}

/// Formats a duration so that [`parse`] reads it back: `1h 30m`, `14d`.
pub fn format(duration: Duration) -> String {
    let days = duration.as_secs() / SECONDS_PER_DAY;
    let rest = duration - Duration::from_secs(days * SECONDS_PER_DAY);
    let rest_text = SpanPrinter::new().unsigned_duration_to_string(&rest);
    match (days, rest.is_zero()) {
        (0, _) => rest_text,
        (_, true) => format!("{days}d"),
        (_, false) => format!("{days}d {rest_text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documented_notations_have_their_values() {
        for (text, millis) in [
            ("0", 0),
            ("0s", 0),
            (" 500ms ", 500),
            ("1.05s", 1_050),
            ("5m", 300_000),
            ("1h30m", 5_400_000),
            ("1h 30m", 5_400_000),
            ("7d", 604_800_000),
            ("1day", 86_400_000),
            ("2w", 1_209_600_000),
        ] {
            assert_eq!(parse(text), Some(Duration::from_millis(millis)), "{text}");
        }
    }

    #[test]
    fn malformed_or_out_of_range_durations_are_rejected() {
        let malformed =
            ["", " ", "s", "10", "1h30", "1m s", "1 5m", "1,000s", "1.+5s", "1.s", ".5s", "1.2.3s"];
        let unclear = ["5M", "1H", "1é", "1month", "1y", "-1s", "1s ago"];
        for text in [&malformed[..], &unclear, &["999us", "0.5ns", "9999999999d"]].concat() {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn formatting_round_trips() {
        for text in ["0s", "10m", "1h 30m", "1d", "14d", "800d 1s 500ms"] {
            assert_eq!(parse(text).map(format).as_deref(), Some(text));
        }
    }
}
