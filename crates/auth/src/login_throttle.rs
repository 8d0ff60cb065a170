//! Login throttling against password guessing: an address gets a burst of ten failures, then one
//! every six seconds. Where a proxy hides the address, the limit applies per user name.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kvorum_core::network_of;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

/// What a failed login costs an address.
const COST: Duration = Duration::from_secs(6);
/// How much an address may owe.
const CREDIT: Duration = Duration::from_secs(60);
/// How many addresses are remembered. More than this is no guessing but a flood, in which nobody is
/// remembered longer than the others.
const MOST: usize = 100_000;

/// The failed logins of each origin. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct LoginThrottle(Arc<Mutex<HashMap<Origin, Failures>>>);

#[derive(Clone, Copy, Debug)]
struct Failures {
    /// When they will have drained.
    drained: Instant,
    /// The attempts in progress, which may fail too.
    pending: u32,
}

/// A password that is being checked. It counts as a failure unless [`Attempt::succeed`] is called, so a
/// client gains nothing by leaving early.
#[derive(Debug)]
pub struct Attempt {
    throttle: LoginThrottle,
    origin: Option<Origin>,
    has_failed: bool,
}

/// The key under which failed logins are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Origin {
    /// One client address, or one IPv6 network.
    Client(IpAddr),
    /// One user name, hashed, behind trusted proxies that do not report the client address.
    ProxiedUser([u8; 32]),
}

impl Origin {
    /// A client with a known address.
    pub fn client(address: IpAddr) -> Origin {
        Origin::Client(network_of(address))
    }

    /// A client whose address a proxy hides.
    pub fn proxied(user: &str) -> Origin {
        Origin::ProxiedUser(Sha256::digest(user).into())
    }
}

impl LoginThrottle {
    /// Whether a client may try at all. Without an address there is nobody to slow down.
    pub fn may_try(&self, origin: Option<Origin>, now: Instant) -> bool {
        self.failures(origin).is_none_or(|failures| failures.allow(1, now))
    }

    /// Whether it could still try if all its attempts in progress failed.
    pub fn has_room(&self, origin: Option<Origin>, now: Instant) -> bool {
        self.failures(origin).is_none_or(|failures| failures.allow(failures.pending + 1, now))
    }

    /// Begins an attempt.
    pub fn begin(&self, origin: Option<Origin>, now: Instant) -> Attempt {
        if let Some(origin) = origin {
            let mut origins = self.lock();
            if origins.len() >= MOST {
                origins.retain(|_, failures| failures.drained > now || failures.pending > 0);
            }
            if origins.len() >= MOST {
                origins.retain(|_, failures| failures.pending > 0);
            }
            origins.entry(origin).or_insert(Failures { drained: now, pending: 0 }).pending += 1;
        }
        Attempt { throttle: self.clone(), origin, has_failed: true }
    }

    fn failures(&self, origin: Option<Origin>) -> Option<Failures> {
        self.lock().get(&origin?).copied()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Origin, Failures>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Failures {
    fn allow(self, attempts: u32, now: Instant) -> bool {
        self.drained.saturating_duration_since(now) + COST * attempts <= CREDIT
    }
}

impl Attempt {
    /// The password was right.
    pub fn succeed(mut self) {
        self.has_failed = false;
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let mut origins = self.throttle.lock();
        let Some(failures) = self.origin.and_then(|origin| origins.get_mut(&origin)) else {
            return;
        };
        failures.pending -= 1;
        if self.has_failed {
            failures.drained = failures.drained.max(Instant::now()) + COST;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_ten_failures_then_refills_over_time() {
        let failures = LoginThrottle::default();
        // Ahead of the clock, so that the time which the test takes drains nothing.
        let now = Instant::now() + Duration::from_secs(3600);
        let eve = Some(Origin::client(IpAddr::from([10, 0, 0, 1])));
        let tries = |now| {
            let tried = (0..50).take_while(|_| failures.may_try(eve, now));
            tried.map(|_| drop(failures.begin(eve, now))).count()
        };
        assert_eq!(tries(now), 10);
        assert!(failures.may_try(Some(Origin::client(IpAddr::from([10, 0, 0, 2]))), now));
        assert!(failures.may_try(None, now));
        assert_eq!(tries(now + Duration::from_secs(13)), 2);
        let one = Some(Origin::client("2001:db8::1".parse().unwrap()));
        (0..10).for_each(|_| drop(failures.begin(one, now)));
        assert!(!failures.may_try(Some(Origin::client("2001:db8::2".parse().unwrap())), now));
        assert!(failures.may_try(Some(Origin::client("2001:db8:0:1::1".parse().unwrap())), now));
    }
}
