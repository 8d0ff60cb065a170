//! Percentiles of the recent latencies.

use std::time::Duration;

use hdrhistogram::Histogram;

/// Longer latencies count as this one, which is an hour.
const LONGEST_US: u64 = 3_600_000_000;
/// The significant decimal digits of a latency.
const DIGITS: u8 = 2;
/// After so many seconds counts are forgotten at the latest, and after half of that at the earliest.
const WINDOW: u32 = 6;

/// The latencies of the last seconds, in microseconds.
pub(super) struct Latencies {
    /// The current half of the window.
    newest: Histogram<u32>,
    /// The half before it.
    before: Histogram<u32>,
    seconds: u32,
}

impl Latencies {
    pub(super) fn new() -> Latencies {
        let Ok(empty) = Histogram::new_with_max(LONGEST_US, DIGITS) else {
            unreachable!("the bounds of the histogram are valid");
        };
        Latencies { newest: empty.clone(), before: empty, seconds: 0 }
    }

    pub(super) fn add(&mut self, took: Duration) {
        self.newest.saturating_record(u64::try_from(took.as_micros()).unwrap_or(LONGEST_US));
    }

    /// A second is over.
    pub(super) fn second(&mut self) {
        self.seconds += 1;
        if self.seconds >= WINDOW / 2 {
            self.seconds = 0;
            std::mem::swap(&mut self.newest, &mut self.before);
            self.newest.reset();
        }
    }

    /// How many microseconds `percent` of the requests took at most; zero if there were none.
    pub(super) fn at_most(&self, percent: u8) -> u64 {
        (self.newest.clone() + &self.before).value_at_percentile(percent.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_is_kept_within_one_percent() {
        for micros in [0, 1, 999, 123_456, 60_000_000, LONGEST_US] {
            let mut latencies = Latencies::new();
            latencies.add(Duration::from_micros(micros));
            assert!(latencies.at_most(50).abs_diff(micros) <= micros / 100, "{micros}");
        }
    }

    #[test]
    fn percentiles_are_those_of_the_last_seconds() {
        let mut latencies = Latencies::new();
        assert_eq!(latencies.at_most(99), 0);
        for micros in 1..=1000 {
            latencies.add(Duration::from_micros(micros));
        }
        assert!(latencies.at_most(50).abs_diff(500) < 40, "{}", latencies.at_most(50));
        assert!(latencies.at_most(99).abs_diff(990) < 70, "{}", latencies.at_most(99));
        for _ in 0..WINDOW {
            latencies.second();
        }
        assert_eq!(latencies.at_most(50), 0);
    }
}
