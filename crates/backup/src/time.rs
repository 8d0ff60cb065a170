//! RFC 3339 times, as milliseconds since 1970.

use std::time::{SystemTime, UNIX_EPOCH};

pub use kvorum_core::format_time;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Parses a time that ends in `Z` or an offset. Fractions of a millisecond are cut off.
///
/// # Errors
/// A message that shows the form.
pub fn parse_time(text: &str) -> Result<u64, String> {
    let text = text.trim();
    rfc3339_millis(text).ok_or_else(|| match rfc3339_millis(&format!("{text}Z")) {
        Some(_) => "the time has no zone; append Z for UTC, or an offset such as +02:00".to_owned(),
        None => {
            "write a time like 2026-03-01T14:30:00Z or 2026-03-01T16:30:00.250+02:00".to_owned()
        }
    })
}

/// Zero before 1970.
pub(crate) fn millis(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// `None` if the text is malformed or before 1970.
fn rfc3339_millis(text: &str) -> Option<u64> {
    // The library accepts any character between the date and the time.
    if !matches!(text.get(10..11)?, "T" | "t" | " ") {
        return None;
    }
    // Unix time has no leap seconds, so second 60 repeats second 59.
    let mut text = text.to_owned();
    if text.get(17..19)? == "60" {
        text.replace_range(17..19, "59");
    }
    let time = OffsetDateTime::parse(&text, &Rfc3339).ok()?;
    u64::try_from(time.unix_timestamp_nanos().div_euclid(1_000_000)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_notations_parse_to_same_instant() {
        for text in [
            "2026-03-01T14:30:00.250Z",
            "2026-03-01t14:30:00.25z",
            "2026-03-01 16:30:00.250999999+02:00",
            "2026-03-01T09:00:00.25-05:30",
            "2026-03-02T00:30:00.250+10:00",
        ] {
            assert_eq!(parse_time(text).map(format_time).unwrap(), "2026-03-01T14:30:00.250Z");
        }
    }

    #[test]
    fn leap_second_repeats_previous_second() {
        let time = parse_time("2026-03-01T14:30:60.250Z").map(format_time);
        assert_eq!(time.unwrap(), "2026-03-01T14:30:59.250Z");
    }

    #[test]
    fn formatting_covers_whole_range() {
        assert_eq!(format_time(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(format_time(u64::MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!(parse_time(&format_time(u64::MAX)), Ok(kvorum_core::MAX_TIME_MS));
    }

    /// The calendar repeats after 400 years.
    #[test]
    fn every_date_round_trips() {
        for day in 0..400 * 366 {
            let time_ms = day * 86_400_000 + day * 7_919 % 86_400_000;
            assert_eq!(parse_time(&format_time(time_ms)), Ok(time_ms));
        }
    }

    #[test]
    fn an_ambiguous_or_impossible_time_is_refused() {
        assert!(parse_time("2026-03-01T14:30:00").unwrap_err().contains("no zone"));
        for text in [
            "",
            "yesterday",
            "2026-03-01",
            "2026-03-01014:30:00Z",
            "2026-02-30T00:00:00Z",
            "2026-03-01T14:30:00+24:00",
            "2026-03-01T14:30:00+2",
            "2026-03-01T14:30:00Z+02:00",
            "2026-03-01T14:30:00.éZ",
            "1970-01-01T00:00:00+01:00",
        ] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
