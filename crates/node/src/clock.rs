//! The clocks of the machine, read in one place.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kvorum_core::{Mono, Now};

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Reads the machine's clocks. Copies agree with each other.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: Instant,
}

impl Clock {
    /// A clock whose monotonic time has begun two to four seconds ago, so that a moment shortly before
    /// now can be expressed, and with an even second of the wall clock: what the nodes do regularly, a
    /// whole number of times in two seconds, they do at the same moments. Then their frames meet, and each
    /// node wakes up less often.
    pub(crate) fn start() -> Clock {
        let now = Instant::now();
        let before = Duration::from_millis(2000 + wall_ms() % 2000);
        Clock { origin: now.checked_sub(before).unwrap_or(now) }
    }

    /// The present.
    pub(crate) fn now(self) -> Now {
        // In this order, a pause between the readings cannot put log time ahead for good.
        let wall_ms = wall_ms();
        Now { mono: self.mono(), wall_ms }
    }

    /// The present on the monotonic clock.
    pub(crate) fn mono(self) -> Mono {
        self.reading(Instant::now())
    }

    /// The monotonic time of an instant.
    pub(crate) fn reading(self, at: Instant) -> Mono {
        let micros = at.saturating_duration_since(self.origin).as_micros();
        Mono(u64::try_from(micros).unwrap_or(u64::MAX))
    }

    /// The next moment whose monotonic reading is a multiple of this.
    pub(crate) fn next(self, period: Duration) -> Instant {
        self.instant(self.mono().next_multiple(period))
    }

    /// The moment of a monotonic reading, for timers.
    pub(crate) fn instant(self, at: Mono) -> Instant {
        // Timers overflow on distant deadlines. The cap moves with the present, so it never passes.
        self.origin + Duration::from_micros(at.min(self.mono() + YEAR).0)
    }
}

/// The monotonic time since the first call.
pub(crate) fn stopwatch() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_stay_in_the_future_after_any_uptime() {
        let hour = Duration::from_secs(3600);
        let u32_millis = Duration::from_millis(u32::MAX.into());
        for uptime in [Duration::ZERO, u32_millis, YEAR, 2 * YEAR, 200 * YEAR] {
            let began = Instant::now();
            let clock = Clock { origin: began.checked_sub(uptime).unwrap() };
            let deadline = clock.mono() + hour;
            assert_eq!(clock.reading(clock.instant(deadline)), deadline, "{uptime:?}");
            assert!(clock.next(hour) > began, "{uptime:?}");
            let never = clock.instant(Mono(u64::MAX));
            assert!((began + YEAR..began + 2 * YEAR).contains(&never), "{uptime:?}");
        }
    }
}
