//! The keys that a suspended read has seen, by which it is validated after writes.

use kvorum_core::{Header, Store};

use crate::overlay::FullKey;
use crate::view::{Found, Lookup};

/// The most lookups that are remembered. Validation repeats them before each slice.
const MAX_KEYS: usize = 1024;

/// What an evaluation has read from the store.
#[derive(Default)]
pub(crate) struct ReadSet {
    keys: Vec<(FullKey, Option<Header>)>,
    /// It has listed or counted keys, or read too many: any write may concern it.
    is_unbounded: bool,
}

impl ReadSet {
    pub(crate) const fn unbounded() -> ReadSet {
        ReadSet { keys: Vec::new(), is_unbounded: true }
    }

    pub(crate) fn record(&mut self, lookup: Lookup, found: &Found) {
        let key = match lookup {
            // Records of the history never change, and whoever reads them copes with their removal.
            Lookup::Value((keyspace, ..), _) | Lookup::Page { keyspace, .. }
                if keyspace.holds_history() =>
            {
                return;
            }
            Lookup::Header(key) | Lookup::Value(key, _) => key,
            Lookup::Page { .. } | Lookup::Live(..) => return self.is_unbounded = true,
        };
        // No page changes without the metadata of its collection, which was read before it.
        if self.is_unbounded || key.0.holds_pages() {
            return;
        }
        match found {
            _ if self.keys.len() == MAX_KEYS => self.is_unbounded = true,
            Found::Header(stored) => self.keys.push((key, stored.map(|it| it.header))),
            Found::Value(Ok(value)) => self.keys.push((key, value.as_ref().map(|it| it.0.header))),
            _ => self.is_unbounded = true,
        }
    }

    /// Whether every key is as it was read, and none has expired between two log times.
    pub(crate) fn is_unchanged(&self, store: &dyn Store, from_ms: u64, to_ms: u64) -> bool {
        !self.is_unbounded
            && self.keys.iter().all(|((keyspace, slot, key), seen)| {
                store.header(*keyspace, *slot, key).map(|stored| stored.header) == *seen
                    && seen.is_none_or(|header| header.live_at(from_ms) == header.live_at(to_ms))
            })
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::{KeyspaceId, Slot};

    use super::*;
    use crate::overlay::Caching;
    use crate::testing::Client;

    #[test]
    fn reads_of_history_never_conflict() {
        let mut client = Client::default();
        let mut reads = ReadSet::default();
        for number in 0..2 * MAX_KEYS {
            let key = (KeyspaceId::DEFAULT.history(), Slot::default(), number.to_string().into());
            let lookup = Lookup::Value(key, Caching::Cached);
            let found = lookup.ask(&mut client.store);
            reads.record(lookup, &found);
        }
        assert!(reads.is_unchanged(&client.store, 0, 0));
    }

    #[test]
    fn expiry_or_write_of_read_key_conflicts() {
        let mut client = Client::default();
        client.run("SET a 1 PX 1000");
        let key = (KeyspaceId::DEFAULT, Slot::of(b"a"), "a".into());
        let expire_ms = client.store.header(key.0, key.1, b"a").unwrap().header.expire_ms;
        let lookup = Lookup::Value(key, Caching::Cached);
        let found = lookup.ask(&mut client.store);
        let mut reads = ReadSet::default();
        reads.record(lookup, &found);
        client.run("SET b 1");
        assert!(reads.is_unchanged(&client.store, 0, expire_ms - 1));
        assert!(!reads.is_unchanged(&client.store, 0, expire_ms));
        client.run("SET a 1 KEEPTTL");
        assert!(!reads.is_unchanged(&client.store, 0, 0));
    }
}
