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
    let seconds = (time_ms / 1000).cast_signed();
    let time = time::UtcDateTime::from_unix_timestamp(seconds).unwrap_or(time::UtcDateTime::MAX);
    let (year, month, day) = time.to_calendar_date();
    let month = u8::from(month);
    let (hour, minute, second) = time.as_hms();
    let millis = time_ms % 1000;
    format!("{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millis:03}Z")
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
