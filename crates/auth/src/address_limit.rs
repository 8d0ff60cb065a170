//! Rate limits per client address, regardless of user, so that one client cannot starve the others.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use kvorum_core::Outcome;
use kvorum_core::network_of;

use crate::rate_limit::RateLimit;

/// How many addresses are remembered. With more all begin anew: what they have used is paid for
/// within a second in any case.
const MOST: usize = 100_000;

/// The rate limits of all addresses.
#[derive(Debug)]
pub struct AddressLimits {
    per_second: u64,
    begun: Instant,
    known: Mutex<HashMap<IpAddr, Arc<RateLimit>>>,
}

/// The rate limit of one address. A connection keeps it, so requests take no lock.
#[derive(Clone, Debug)]
pub struct AddressLimit {
    rate_limit: Arc<RateLimit>,
    begun: Instant,
}

impl AddressLimits {
    /// Lets each address make so many requests per second.
    pub fn new(per_second: u64) -> AddressLimits {
        AddressLimits { per_second, begun: Instant::now(), known: Mutex::default() }
    }

    /// What an address has left, which it shares with its network where that is of IPv6.
    pub fn of(&self, from: IpAddr) -> AddressLimit {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let from = network_of(from);
        if known.len() >= MOST && !known.contains_key(&from) {
            known.clear();
        }
        let fresh = || Arc::new(RateLimit::new(Some(self.per_second), None, None));
        let rate_limit = Arc::clone(known.entry(from).or_insert_with(fresh));
        AddressLimit { rate_limit, begun: self.begun }
    }
}

impl AddressLimit {
    /// Uses up a request.
    ///
    /// # Errors
    /// [`kvorum_core::Error::Overloaded`] if none is left; nothing was executed.
    pub fn take(&self) -> Outcome<()> {
        let what = "the requests_per_address quota";
        self.take_at(self.begun.elapsed())
            .then_some(())
            .ok_or_else(|| self.rate_limit.exceeded(what))
    }

    fn take_at(&self, now: Duration) -> bool {
        self.rate_limit.take(now, 1, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_its_own_requests() {
        let addresses = AddressLimits::new(4);
        let taken = |from: &str, second| {
            let from = from.parse().unwrap();
            (0..9).filter(|_| addresses.of(from).take_at(Duration::from_secs(second))).count()
        };
        assert_eq!([taken("10.0.0.1", 0), taken("10.0.0.1", 0), taken("10.0.0.2", 0)], [4, 0, 4]);
        assert_eq!([taken("2001:db8::1", 0), taken("2001:db8::2", 0)], [4, 0]);
        assert_eq!(taken("10.0.0.1", 1), 4);
    }
}
