//! Hot key detection: sampled requests, counted by the Space-Saving algorithm (Metwally, Agrawal
//! and El Abbadi, "Efficient Computation of Frequent and Top-k Elements in Data Streams", 2005)
//! with decaying counts.
//!
//! A new key evicts the one with the smallest count and inherits that count as its error bound.
//! Only the count above the bound is reported.

use bytes::Bytes;
use kvorum_core::KeyspaceId;

use crate::activity::HotKey;

/// How many keys are counted. One that has more than this share of all requests is found.
const COUNTED: usize = 64;
/// The number of keys reported.
const TOLD: usize = 20;
/// The recent samples that a key needs to be reported.
const SEEN: f64 = 5.0;
/// About how many requests per second are looked at: the price is theirs.
const SAMPLES: f64 = 1000.0;
/// The decay factor per second: a rate counts for about ten seconds.
const KEPT: f64 = 0.9;

/// The keys that are counted.
pub(super) struct HotKeys {
    counts: Vec<Count>,
    /// Of how many requests one is looked at.
    every: u64,
    /// How many more are passed over.
    pass: u64,
    /// Requests of this second.
    requests: u64,
    random: u64,
}

struct Count {
    keyspace: KeyspaceId,
    key: Vec<u8>,
    count: f64,
    /// How much of the count may be other keys'.
    doubt: f64,
}

impl HotKeys {
    pub(super) fn new(seed: u64) -> HotKeys {
        HotKeys { counts: Vec::new(), every: 1, pass: 0, requests: 0, random: seed | 1 }
    }

    /// A request is about this key.
    pub(super) fn asked(&mut self, keyspace: KeyspaceId, key: &[u8]) {
        self.requests += 1;
        if self.pass > 0 {
            self.pass -= 1;
            return;
        }
        // A burst must not be sampled at the rate of the quiet second before it.
        self.every = self.every.max(self.requests / SAMPLES as u64);
        // Steps of random length, on average `every`: clients that take turns are all met.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.pass = self.random % (2 * self.every - 1);
        self.count(keyspace, key, self.every as f64);
    }

    fn count(&mut self, keyspace: KeyspaceId, key: &[u8], weight: f64) {
        let known = self.counts.iter_mut().find(|one| one.keyspace == keyspace && one.key == key);
        if let Some(known) = known {
            known.count += weight;
            return;
        }
        if self.counts.len() < COUNTED {
            self.counts.push(Count { keyspace, key: key.to_vec(), count: weight, doubt: 0.0 });
            return;
        }
        if let Some(least) = self.counts.iter_mut().min_by(|a, b| a.count.total_cmp(&b.count)) {
            least.keyspace = keyspace;
            least.key.clear();
            least.key.extend_from_slice(key);
            least.doubt = least.count;
            least.count += weight;
        }
    }

    /// A second is over, or as many as these.
    pub(super) fn second(&mut self, seconds: f64) {
        let rate = std::mem::take(&mut self.requests) as f64 / seconds;
        self.every = (rate / SAMPLES).ceil().max(1.0) as u64;
        self.pass = self.pass.min(2 * self.every);
        let kept = KEPT.powf(seconds);
        for one in &mut self.counts {
            one.count *= kept;
            one.doubt *= kept;
        }
        self.counts.retain(|one| one.count > 0.1);
    }

    /// The keys that are asked for most, the most wanted first.
    pub(super) fn list(&self) -> Vec<HotKey> {
        let sure = |one: &Count| one.count - one.doubt;
        // A rate that lasts adds up to so much more than itself.
        let per_second = |one: &Count| (sure(one) * (1.0 - KEPT) / KEPT).round() as u64;
        let is_hot = |one: &&Count| sure(one) >= SEEN * self.every as f64 && per_second(one) > 0;
        let told = |one: &Count| HotKey {
            keyspace: one.keyspace,
            key: Bytes::copy_from_slice(&one.key),
            per_second: per_second(one),
        };
        let mut counts: Vec<&Count> = self.counts.iter().filter(is_hot).collect();
        counts.sort_unstable_by(|a, b| {
            per_second(b).cmp(&per_second(a)).then_with(|| a.key.cmp(&b.key))
        });
        counts.into_iter().take(TOLD).map(told).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks for one key every `nth` time, and for others in between, for so many seconds.
    fn ask(hot: &mut HotKeys, per_second: u64, nth: u64, seconds: u64) {
        for number in 0..per_second * seconds {
            let key = if number % nth == 0 { "hot".into() } else { format!("cold{number}") };
            hot.asked(KeyspaceId::DEFAULT, key.as_bytes());
            if number % per_second == per_second - 1 {
                hot.second(1.0);
            }
        }
    }

    #[test]
    fn a_burst_after_a_quiet_second_is_sampled() {
        let mut hot = HotKeys::new(1);
        (0..100_000).for_each(|_| hot.asked(KeyspaceId::DEFAULT, b"key"));
        assert!(hot.every >= 90);
        assert!((90_000.0..110_000.0).contains(&hot.counts[0].count));
    }

    #[test]
    fn detects_hot_key_and_estimates_rate() {
        let mut hot = HotKeys::new(7);
        ask(&mut hot, 20_000, 10, 40);
        let list = hot.list();
        let first = list.first().unwrap();
        assert_eq!(first.key, "hot");
        assert!((1_200..=2_400).contains(&first.per_second), "{first:?}");
        assert!(list.iter().skip(1).all(|one| one.per_second < 400), "{list:?}");
    }

    #[test]
    fn idle_key_is_forgotten() {
        let mut hot = HotKeys::new(7);
        ask(&mut hot, 100, 2, 10);
        assert_eq!(hot.list().first().unwrap().key, "hot");
        (0..100).for_each(|_| hot.second(1.0));
        assert!(hot.list().is_empty() && hot.counts.is_empty());
    }
}
