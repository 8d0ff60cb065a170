//! RFC 3339 times, as milliseconds since 1970.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_core::MAX_TIME_MS;

/// Formats a time in UTC: `2026-03-01T14:30:00.250Z`.
#[must_use]
pub fn format_time(time_ms: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(time_ms.min(MAX_TIME_MS));
    humantime::format_rfc3339_millis(time).to_string()
}

/// Parses a time that ends in `Z` or an offset. Fractions of a millisecond are cut off.
///
/// # Errors
/// A message that shows the form.
pub fn parse_time(text: &str) -> Result<u64, String> {
    let text = text.trim().to_ascii_uppercase().replacen(' ', "T", 1);
    let utc = |local: &str| humantime::parse_rfc3339(&format!("{local}Z")).ok().map(millis);
    let time =
        split_offset(&text).and_then(|(local, ahead)| utc(local)?.checked_add_signed(-ahead));
    time.ok_or_else(|| match utc(&text) {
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

/// The local time, and the milliseconds by which it is ahead of UTC.
fn split_offset(text: &str) -> Option<(&str, i64)> {
    let (local, zone) = text.split_at(text.rfind(['Z', '+', '-'])?);
    if !local.is_ascii() || local.contains(['Z', '+']) || !local.ends_with(char::is_numeric) {
        return None;
    }
    if zone == "Z" {
        return Some((local, 0));
    }
    let (hours, minutes) = zone.strip_prefix(['+', '-'])?.split_once(':')?;
    let number = |digits: &str, end| {
        digits.parse::<i64>().ok().filter(|number| digits.len() == 2 && *number < end)
    };
    let ahead = (number(hours, 24)? * 60 + number(minutes, 60)?) * 60_000;
    Some((local, if zone.starts_with('-') { -ahead } else { ahead }))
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
    fn an_ambiguous_or_impossible_time_is_refused() {
        assert!(parse_time("2026-03-01T14:30:00").unwrap_err().contains("no zone"));
        for text in [
            "",
            "yesterday",
            "2026-03-01",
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
