//! A logarithmic latency histogram for percentiles.

use std::time::Duration;

/// Buckets per power of two microseconds (as in HdrHistogram): the error is at most a sixteenth.
const STEPS: u32 = 8;
/// Enough for latencies of half an hour.
const BUCKETS: usize = 32 * STEPS as usize;
/// After so many seconds counts are forgotten at the latest, and after half of that at the earliest.
const WINDOW: u32 = 6;

/// The latencies of the last seconds.
pub(super) struct Latencies {
    /// Since the window was moved last, and in the half before.
    counts: [[u32; BUCKETS]; 2],
    seconds: u32,
}

impl Latencies {
    pub(super) const fn new() -> Latencies {
        Latencies { counts: [[0; BUCKETS]; 2], seconds: 0 }
    }

    pub(super) fn add(&mut self, took: Duration) {
        let [newest, _] = &mut self.counts;
        if let Some(count) = newest.get_mut(bucket(took)) {
            *count = count.saturating_add(1);
        }
    }

    /// A second is over.
    pub(super) fn second(&mut self) {
        self.seconds += 1;
        if self.seconds >= WINDOW / 2 {
            self.seconds = 0;
            let [newest, before] = &mut self.counts;
            std::mem::swap(newest, before);
            newest.fill(0);
        }
    }

    /// How many microseconds `percent` of the requests took at most; zero if there were none.
    pub(super) fn at_most(&self, percent: u64) -> u64 {
        let [newest, before] = &self.counts;
        let counts = || newest.iter().zip(before).map(|(a, b)| u64::from(*a) + u64::from(*b));
        let wanted = (counts().sum::<u64>() * percent).div_ceil(100);
        let mut seen = 0;
        let found = counts().position(|count| {
            seen += count;
            seen >= wanted && count > 0
        });
        found.map_or(0, middle)
    }
}

/// The bucket of a latency: its highest bit, and the three behind it.
fn bucket(took: Duration) -> usize {
    let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
    if micros < STEPS {
        return micros as usize;
    }
    let magnitude = micros.ilog2();
    let step = (micros >> (magnitude - STEPS.ilog2())) - STEPS;
    ((magnitude - STEPS.ilog2() + 1) * STEPS + step) as usize
}

/// The midpoint of a bucket, in microseconds.
fn middle(bucket: usize) -> u64 {
    let steps = u64::from(STEPS);
    let (magnitude, step) = (bucket as u64 / steps, bucket as u64 % steps);
    if magnitude == 0 {
        return step;
    }
    let width = 1 << (magnitude - 1);
    (steps + step) * width + width / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_is_told_to_within_a_sixteenth() {
        let mut micros = 1;
        while micros < u64::from(u32::MAX) {
            let bucket = bucket(Duration::from_micros(micros));
            assert!(bucket < BUCKETS, "{micros}");
            assert!(middle(bucket).abs_diff(micros) <= micros / 16 + 1, "{micros}");
            micros += micros / 7 + 1;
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
