//! A read-only [`Store`] over the four lookups that evaluation makes.

use bytes::Bytes;
use kvorum_core::digest::Seed;
use kvorum_core::{
    Change, Cursor, Intent, KeyspaceId, LookupError, Lsn, Page, ReadError, Record, Refused,
    ScanLimit, Slot, Store, Stored, Want,
};

use crate::overlay::{Caching, FullKey};

/// One lookup, with the arguments of the [`Store`] method of that name.
pub(crate) enum Lookup {
    Header(FullKey),
    Value(FullKey, Caching),
    Page {
        keyspace: KeyspaceId,
        from: Cursor,
        last: Slot,
        prefix: Bytes,
        limit: ScanLimit,
        want: Want,
    },
    Live(KeyspaceId, Slot, Slot),
}

/// The result of a [`Lookup`].
pub(crate) enum Found {
    Header(Option<Stored>),
    Value(Result<Option<(Stored, Bytes)>, ReadError>),
    Page(Page),
    Live(u64),
    /// What an empty store answers.
    Nothing,
}

impl Lookup {
    /// Asks a store, and waits for its disk if need be.
    pub(crate) fn ask(&self, store: &mut dyn Store) -> Found {
        match self {
            Lookup::Header((keyspace, slot, key)) => {
                Found::Header(store.header(*keyspace, *slot, key))
            }
            Lookup::Value((keyspace, slot, key), Caching::Bypassed) => {
                Found::Value(store.value(*keyspace, *slot, key))
            }
            Lookup::Value((keyspace, slot, key), Caching::Cached) => {
                let cached = store.cached_value(*keyspace, *slot, key);
                Found::Value(cached.or_else(|_| store.value(*keyspace, *slot, key)))
            }
            Lookup::Page { keyspace, from, last, prefix, limit, want } => {
                Found::Page(store.page(*keyspace, from, *last, prefix, *limit, *want))
            }
            Lookup::Live(keyspace, first, last) => {
                Found::Live(store.live(*keyspace, *first, *last))
            }
        }
    }
}

/// A store without room, whose records a function looks up.
pub(crate) struct View<'a>(pub(crate) &'a dyn Fn(Lookup) -> Found);

impl View<'_> {
    /// A store without records.
    pub(crate) fn empty() -> View<'static> {
        View(&|_| Found::Nothing)
    }

    fn read(&self, key: FullKey, caching: Caching) -> Result<Option<(Stored, Bytes)>, ReadError> {
        match self.0(Lookup::Value(key, caching)) {
            Found::Value(value) => value,
            _ => Ok(None),
        }
    }
}

impl Store for View<'_> {
    fn header(&self, keyspace: KeyspaceId, slot: Slot, key: &[u8]) -> Option<Stored> {
        match self.0(Lookup::Header((keyspace, slot, Bytes::copy_from_slice(key)))) {
            Found::Header(stored) => stored,
            _ => None,
        }
    }

    fn value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, ReadError> {
        self.read((keyspace, slot, Bytes::copy_from_slice(key)), Caching::Cached)
    }

    fn copied_value(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Result<Option<(Stored, Bytes)>, LookupError> {
        Ok(self.read((keyspace, slot, Bytes::copy_from_slice(key)), Caching::Bypassed)?)
    }

    fn page(
        &mut self,
        keyspace: KeyspaceId,
        from: &Cursor,
        last: Slot,
        prefix: &[u8],
        limit: ScanLimit,
        want: Want,
    ) -> Page {
        let prefix = Bytes::copy_from_slice(prefix);
        match self.0(Lookup::Page { keyspace, from: from.clone(), last, prefix, limit, want }) {
            Found::Page(page) => page,
            _ => Page::default(),
        }
    }

    fn live(&self, keyspace: KeyspaceId, first: Slot, last: Slot) -> u64 {
        match self.0(Lookup::Live(keyspace, first, last)) {
            Found::Live(count) => count,
            _ => 0,
        }
    }

    fn tombstones(&self, _: KeyspaceId, _: Slot, _: Slot) -> u64 {
        0
    }

    /// Any slot may be.
    fn next_purgeable(&self, _: KeyspaceId, from: Slot, _: Slot) -> Option<Slot> {
        Some(from)
    }

    fn digest_seed(&self) -> Seed {
        Seed::default()
    }

    fn sum(&self, _: KeyspaceId, _: Slot, _: Slot) -> u64 {
        0
    }

    fn bucket_bits(&self, _: KeyspaceId, _: Slot) -> u8 {
        0
    }

    fn bucket_sums(&self, _: KeyspaceId, _: Slot, bits: u8) -> Vec<u64> {
        vec![0; 1 << bits]
    }

    fn put(&mut self, _: Record) -> Result<Lsn, Refused> {
        Err(Refused::DiskFull)
    }

    fn commit(&mut self, _: &[Change]) -> Result<Lsn, Refused> {
        Err(Refused::DiskFull)
    }

    fn commit_unawaited(&mut self, _: &[Change]) -> Result<Lsn, Refused> {
        Err(Refused::DiskFull)
    }

    fn max_commit_bytes(&self) -> usize {
        0
    }

    fn room_for(&self, _: Intent, _: usize, _: usize) -> Result<(), Refused> {
        Err(Refused::DiskFull)
    }
}
