//! Rate limits and connection limits.
//!
//! This is the generic cell rate algorithm (ITU-T I.371, annex A.1). Its state is one theoretical
//! arrival time, so it needs no refill and no lock.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kvorum_core::{Error, Executed, Queue};

/// What may be used at once after a rest, as time.
const BURST_NS: u64 = 1_000_000_000;

/// Limits on operations per second, bytes per second and connections, with their current usage.
#[derive(Debug, Default)]
pub struct RateLimit {
    operations: Option<Rate>,
    bytes: Option<Rate>,
    /// The most connections; `None` for no limit.
    connections: Option<u64>,
    connected: AtomicU64,
}

/// One of a user's permitted connections; released on drop.
#[derive(Debug)]
pub struct ConnectionPermit(Arc<RateLimit>);

impl ConnectionPermit {
    /// Whether it is one of these.
    #[must_use]
    pub fn is_of(&self, rate_limit: &Arc<RateLimit>) -> bool {
        Arc::ptr_eq(&self.0, rate_limit)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.connected.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Debug)]
struct Rate {
    per_second: u64,
    /// Until when what was used is paid for, in nanoseconds of the caller's clock.
    paid_ns: AtomicU64,
}

impl RateLimit {
    /// A rate limit with these limits; `None` for no limit.
    #[must_use]
    pub fn new(operations: Option<u64>, bytes: Option<u64>, connections: Option<u64>) -> RateLimit {
        let rate = |per_second: u64| Rate { per_second, paid_ns: AtomicU64::new(0) };
        let operations = operations.map(rate);
        let bytes = bytes.map(rate);
        RateLimit { operations, bytes, connections, connected: AtomicU64::new(0) }
    }

    /// The error for a request beyond this rate limit, with its limits. `owner` says whose it is.
    #[must_use]
    pub fn exceeded(&self, owner: &'static str) -> Error {
        let per_second = |rate: &Option<Rate>| rate.as_ref().map(|rate| rate.per_second);
        let limits = [
            (per_second(&self.operations), "operations per second"),
            (per_second(&self.bytes), "bytes per second"),
            (self.connections, "connections"),
        ];
        let limits =
            limits.into_iter().filter_map(|(limit, unit)| Some(format!("{} {unit}", limit?)));
        let what = Queue::Other(intern(format!(
            "{owner} (limit: {})",
            limits.collect::<Vec<_>>().join(", ")
        )));
        Error::Overloaded { what, executed: Executed::No }
    }

    /// Takes a place for a connection; `None` if there is none.
    #[must_use]
    pub fn connect(self: &Arc<Self>) -> Option<ConnectionPermit> {
        // It is counted first: two that come at once do not both take the last place.
        let place = ConnectionPermit(Arc::clone(self));
        let before = self.connected.fetch_add(1, Ordering::Relaxed);
        self.connections.is_none_or(|most| before < most).then_some(place)
    }

    /// Uses up a part of it at a time of a clock that never goes back; says whether there was
    /// something left. What is larger than a second's worth passes once the rest is paid for.
    #[must_use]
    pub fn take(&self, now: Duration, operations: u64, bytes: u64) -> bool {
        let now_ns = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let take = |rate: &Option<Rate>, amount| match rate {
            Some(rate) => rate.take(now_ns, amount),
            None => true,
        };
        take(&self.operations, operations) && take(&self.bytes, bytes)
    }
}

/// [`Error::Overloaded`] holds a static text. There is one for each distinct configured limit.
fn intern(text: String) -> &'static str {
    static TEXTS: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut texts = TEXTS.lock().unwrap_or_else(PoisonError::into_inner);
    let interned = texts.get(text.as_str()).copied().unwrap_or_else(|| text.leak());
    texts.insert(interned);
    interned
}

impl Rate {
    fn take(&self, now_ns: u64, amount: u64) -> bool {
        let cost = u128::from(amount) * 1_000_000_000 / u128::from(self.per_second.max(1));
        let cost = u64::try_from(cost).unwrap_or(u64::MAX);
        let pay = |paid: u64| {
            let from = paid.max(now_ns);
            (from - now_ns < BURST_NS).then(|| from.saturating_add(cost))
        };
        self.paid_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, pay).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_one_second_burst_then_refills() {
        let rate_limit = RateLimit::new(Some(10), None, None);
        let at = Duration::from_millis;
        let taken = |now| (0..20).filter(|_| rate_limit.take(now, 1, 1 << 30)).count();
        assert_eq!(taken(at(5000)), 10);
        assert_eq!(taken(at(5000)), 0);
        assert_eq!(taken(at(5300)), 3);
        assert_eq!(taken(at(60_000)), 10);
    }

    #[test]
    fn closed_connection_frees_its_slot() {
        let rate_limit = Arc::new(RateLimit::new(None, None, Some(2)));
        let one = rate_limit.connect();
        let _two = rate_limit.connect();
        assert!(one.is_some() && rate_limit.connect().is_none());
        drop(one);
        assert!(rate_limit.connect().is_some());
    }

    #[test]
    fn oversized_request_passes_and_incurs_debt() {
        let rate_limit = RateLimit::new(None, Some(1000), None);
        assert!(rate_limit.take(Duration::ZERO, 1, 5000));
        assert!(!rate_limit.take(Duration::from_secs(3), 1, 1));
        assert!(rate_limit.take(Duration::from_millis(4001), 1, 1));
    }

    #[test]
    fn the_error_names_the_limits() {
        let error = RateLimit::new(Some(5), None, Some(2)).exceeded("the quota").to_string();
        assert!(error.contains("(limit: 5 operations per second, 2 connections)"), "{error}");
    }
}
