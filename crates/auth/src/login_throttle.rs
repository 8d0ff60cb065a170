//! Login throttling against password guessing: an address gets a burst of ten failures, then one
//! every six seconds. Where a proxy hides the address, the limit applies per user name.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use kvorum_core::network_of;
use sha2::{Digest, Sha256};

/// What a failed login costs an address.
const COST: Duration = Duration::from_secs(6);
/// How much an address may owe.
const CREDIT: Duration = Duration::from_secs(60);
/// How many addresses are remembered. More than this is no guessing but a flood, in which nobody is
/// remembered longer than the others.
const MOST: usize = 100_000;

/// The time at which each origin's failures will have drained.
#[derive(Debug, Default)]
pub struct LoginThrottle(Mutex<HashMap<Origin, Instant>>);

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
    pub fn may_try(&self, from: Option<Origin>, now: Instant) -> bool {
        let Some(from) = from else { return true };
        let paid = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        paid.get(&from).is_none_or(|paid| paid.saturating_duration_since(now) + COST <= CREDIT)
    }

    /// Notes a failed login.
    pub fn note(&self, from: Option<Origin>, now: Instant) {
        let Some(from) = from else { return };
        let mut paid = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if paid.len() >= MOST {
            paid.retain(|_, paid| *paid > now);
            if paid.len() >= MOST {
                paid.clear();
            }
        }
        let own = paid.entry(from).or_insert(now);
        *own = (*own).max(now) + COST;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_failures_are_free_and_time_pays_for_more() {
        let (failures, now) = (LoginThrottle::default(), Instant::now());
        let eve = Some(Origin::client(IpAddr::from([10, 0, 0, 1])));
        let tries = |now| {
            let tried = (0..50).take_while(|_| failures.may_try(eve, now));
            tried.map(|_| failures.note(eve, now)).count()
        };
        assert_eq!(tries(now), 10);
        assert!(failures.may_try(Some(Origin::client(IpAddr::from([10, 0, 0, 2]))), now));
        assert!(failures.may_try(None, now));
        assert_eq!(tries(now + Duration::from_secs(13)), 2);
        let one = Some(Origin::client("2001:db8::1".parse().unwrap()));
        (0..10).for_each(|_| failures.note(one, now));
        assert!(!failures.may_try(Some(Origin::client("2001:db8::2".parse().unwrap())), now));
        assert!(failures.may_try(Some(Origin::client("2001:db8:0:1::1".parse().unwrap())), now));
    }
}
