//! Time as an argument: the pure crates never read a clock.

use std::ops::Add;
use std::time::Duration;

/// The end of the year 9999, the last time that RFC 3339 can express, in milliseconds since 1970.
pub const MAX_TIME_MS: u64 = 253_402_300_799_999;

/// Formats milliseconds since 1970 in RFC 3339: `2026-03-01T14:30:00.250Z`. Later times than
/// [`MAX_TIME_MS`] are clamped to it.
#[must_use]
pub fn format_time(time_ms: u64) -> String {
    let time_ms = time_ms.min(MAX_TIME_MS);
    let seconds = time_ms / 1000;
    let (year, month, day) = date(seconds / 86_400);
    let hour = seconds / 3600 % 24;
    let minute = seconds / 60 % 60;
    let second = seconds % 60;
    let millis = time_ms % 1000;
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z")
}

/// The year, month and day that lie `days` after 1970-01-01. The date libraries read clocks, so this
/// crate cannot use one.
fn date(mut days: u64) -> (u64, u64, u64) {
    let leap_days = |year: u64| {
        u64::from(year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400)))
    };
    let mut year = 1970;
    while days >= 365 + leap_days(year) {
        days -= 365 + leap_days(year);
        year += 1;
    }
    let mut month = 1;
    for length in [31, 28 + leap_days(year), 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        if days < length {
            break;
        }
        days -= length;
        month += 1;
    }
    (year, month, days + 1)
}

/// A reading of a monotonic clock, in microseconds since an arbitrary start of the process.
///
/// Only differences between two readings of the same process mean anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mono(pub u64);

impl Mono {
    /// The time from `earlier` to `self`; zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Mono) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }

    /// The first moment after `self` whose reading is a multiple of `span`: whoever acts at such moments
    /// acts together. Spans are whole microseconds, at least one.
    #[must_use]
    pub fn next_multiple(self, span: Duration) -> Mono {
        let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX).max(1);
        Mono((self.0 / micros + 1).saturating_mul(micros))
    }
}

impl Add<Duration> for Mono {
    type Output = Mono;

    fn add(self, span: Duration) -> Mono {
        let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        Mono(self.0.saturating_add(micros))
    }
}

/// The current time, supplied by the driver of a pure state machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time: deadlines and durations.
    pub mono: Mono,
    /// Wall clock, milliseconds since 1970-01-01 UTC: versions and expiry.
    pub wall_ms: u64,
}
