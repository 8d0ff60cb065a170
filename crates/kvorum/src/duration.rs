//! Parser of duration flags: `250ms`, `10s`, `5m`, `2h`, `7d`.

use std::time::Duration;

/// Reads a duration.
///
/// # Errors
/// A text that shows the form.
pub fn parse(text: &str) -> Result<Duration, String> {
    kvorum_server::config::duration(text)
        .ok_or_else(|| format!("invalid duration {text:?}; write 250ms, 10s, 5m, 2h or 7d"))
}

/// Like [`parse`], but a bare number is seconds. Not for flags where people think in days:
/// `backup prune --older-than 30` would delete nearly everything.
///
/// # Errors
/// As [`parse`].
pub fn seconds(text: &str) -> Result<Duration, String> {
    let is_bare = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    parse(&format!("{text}s")).ok().filter(|_| is_bare).map_or_else(|| parse(text), Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_is_seconds() {
        assert_eq!(seconds("10"), Ok(Duration::from_secs(10)));
        assert_eq!(seconds("1.5"), Ok(Duration::from_millis(1500)));
        assert_eq!(seconds("5m"), Ok(Duration::from_secs(300)));
        for wrong in ["", ".", "-1", "1h30"] {
            assert!(seconds(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_duration_is_a_number_and_a_unit() {
        assert_eq!(parse("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(parse("10s"), Ok(Duration::from_secs(10)));
        assert_eq!(parse("2h"), Ok(Duration::from_secs(7200)));
        assert_eq!(parse("1.5 s"), Ok(Duration::from_millis(1500)));
        assert_eq!(parse("1h30m"), Ok(Duration::from_secs(5400)));
        for wrong in [
            "",
            "s",
            "10",
            "-1s",
            "1,5s",
            "1 5m",
            "5M",
            "1us",
            "9999999999y",
            "99999999999999999999d",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
