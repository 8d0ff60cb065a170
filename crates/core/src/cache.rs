//! The size limit and eviction policy of a strong keyspace, which the metadata's settings store.
//!
//! ```text
//! "cache." keyspace id = format, limit in bytes and policy, separated by spaces
//! ```

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::format::CACHE_POLICY;
use crate::{Error, KeyspaceId};

/// The default has no limit and never evicts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CachePolicy {
    /// The most bytes of keys and values on one replica; zero for no limit.
    pub max_bytes: u64,
    /// What happens at the limit, and when a disk or an index is nearly full.
    pub eviction: Eviction,
}

/// One of Redis's values of `maxmemory-policy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Eviction {
    /// Writes are refused.
    #[default]
    Never,
    /// Any key may be evicted.
    AllKeys(EvictionOrder),
    /// Only keys with an expiry may be.
    Volatile(EvictionOrder),
}

/// Which keys are evicted first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionOrder {
    /// The least recently used.
    Lru,
    /// The least frequently used.
    Lfu,
    /// The least recently modified.
    Lrm,
    /// Any.
    Random,
    /// Those that expire soonest.
    Ttl,
}

impl Eviction {
    const NAMED: [(&str, Eviction); 10] = [
        ("noeviction", Eviction::Never),
        ("allkeys-lru", Eviction::AllKeys(EvictionOrder::Lru)),
        ("allkeys-lfu", Eviction::AllKeys(EvictionOrder::Lfu)),
        ("allkeys-lrm", Eviction::AllKeys(EvictionOrder::Lrm)),
        ("allkeys-random", Eviction::AllKeys(EvictionOrder::Random)),
        ("volatile-lru", Eviction::Volatile(EvictionOrder::Lru)),
        ("volatile-lfu", Eviction::Volatile(EvictionOrder::Lfu)),
        ("volatile-lrm", Eviction::Volatile(EvictionOrder::Lrm)),
        ("volatile-random", Eviction::Volatile(EvictionOrder::Random)),
        ("volatile-ttl", Eviction::Volatile(EvictionOrder::Ttl)),
    ];

    /// Its name in Redis.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMED.iter().find(|(_, own)| *own == self).map_or("noeviction", |(name, _)| name)
    }

    /// `None` if it never evicts.
    #[must_use]
    pub const fn order(self) -> Option<EvictionOrder> {
        match self {
            Eviction::Never => None,
            Eviction::AllKeys(order) | Eviction::Volatile(order) => Some(order),
        }
    }
}

impl FromStr for Eviction {
    type Err = Error;

    fn from_str(text: &str) -> Result<Eviction, Error> {
        let found = Self::NAMED.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
        found.map(|(_, eviction)| *eviction).ok_or_else(|| {
            let names = Self::NAMED.map(|(name, _)| name).join(", ");
            Error::invalid(format!("the eviction policy must be one of {names}"))
        })
    }
}

impl CachePolicy {
    /// The policy of a keyspace. An unreadable one is the default, which deletes nothing.
    #[must_use]
    pub fn of(settings: &BTreeMap<String, String>, keyspace: KeyspaceId) -> CachePolicy {
        let parse = |text: &String| {
            let mut fields = text.split(' ');
            CACHE_POLICY.check(fields.next()?.parse().ok()?).ok()?;
            Some(CachePolicy {
                max_bytes: fields.next()?.parse().ok()?,
                eviction: fields.next()?.parse().ok()?,
            })
        };
        settings.get(&setting(keyspace)).and_then(parse).unwrap_or_default()
    }

    /// Makes it the policy of a keyspace.
    pub fn store(self, settings: &mut BTreeMap<String, String>, keyspace: KeyspaceId) {
        if self == CachePolicy::default() {
            settings.remove(&setting(keyspace));
        } else {
            let value =
                format!("{} {} {}", CACHE_POLICY.current, self.max_bytes, self.eviction.name());
            settings.insert(setting(keyspace), value);
        }
    }
}

fn setting(keyspace: KeyspaceId) -> String {
    format!("cache.{}", keyspace.0)
}
