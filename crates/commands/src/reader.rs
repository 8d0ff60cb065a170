//! Gets, scans, counts and read-only transactions over the applied state.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_core::{
    Cursor, Error, Executed, Item, KeyspaceId, Op, Outcome, Reply, Request, ScanLimit, Slot, Store,
    Stored, Want,
};

use crate::machine::{CorruptValue, read_txn};

/// The most that one page of a scan may hold, whatever is asked.
const PAGE: ScanLimit = ScanLimit { items: 4096, bytes: 1 << 20 };

/// A read-only view of a partition at one time.
pub struct Reader<'a> {
    /// The applied state.
    pub store: &'a mut dyn Store,
    /// The slots that scans and counts cover.
    pub slots: &'a RangeInclusive<Slot>,
    /// Log time, which decides expiry.
    pub time_ms: u64,
    /// The time of the leader's clock when the read arrived.
    pub wall_ms: u64,
}

/// The reason a read cannot be answered now.
#[derive(Debug)]
pub enum ReadError {
    /// A value expires between log time and wall time. An entry must advance log time first, or the
    /// value could vanish for one client and reappear for the next.
    LogTimeBehind,
    /// This replica cannot go on.
    Corrupted(CorruptValue),
}

impl Reader<'_> {
    /// Answers a read.
    ///
    /// # Errors
    /// [`ReadError`] if it cannot be answered now.
    pub fn answer(&mut self, request: &Request) -> Result<Outcome<Reply>, ReadError> {
        let keyspace = request.keyspace;
        match &request.op {
            Op::Get { key, want } => self.get(keyspace, key, *want),
            Op::Scan { from, prefix, limit, want, .. } => {
                self.scan(keyspace, from, prefix, *limit, *want)
            }
            Op::Count { .. } => {
                let (first, last) = (*self.slots.start(), *self.slots.end());
                Ok(Ok(Reply::Count(self.store.live(keyspace, first, last))))
            }
            Op::Txn(txn) => {
                for key in txn.keys() {
                    self.visible(self.store.header(keyspace, Slot::of(key), key))?;
                }
                read_txn(self.store, keyspace, txn, self.time_ms)
                    .map(|done| Ok(Reply::Txn(done)))
                    .map_err(ReadError::Corrupted)
            }
            Op::Put { .. } | Op::Delete { .. } | Op::Flush { .. } | Op::Batch(_) => {
                Ok(Err(Error::invalid("this is not a read")))
            }
        }
    }

    /// Filters out an expired value.
    fn visible(&self, stored: Option<Stored>) -> Result<Option<Stored>, ReadError> {
        let stored = stored.filter(|stored| stored.header.live_at(self.time_ms));
        match stored {
            Some(stored) if !stored.header.live_at(self.wall_ms) => Err(ReadError::LogTimeBehind),
            stored => Ok(stored),
        }
    }

    fn get(
        &mut self,
        keyspace: KeyspaceId,
        key: &Bytes,
        want: Want,
    ) -> Result<Outcome<Reply>, ReadError> {
        let slot = Slot::of(key);
        let Some(stored) = self.visible(self.store.header(keyspace, slot, key))? else {
            return Ok(Ok(Reply::Missing(None)));
        };
        let value = match want {
            Want::Header => Bytes::new(),
            Want::Value => match self.store.value(keyspace, slot, key) {
                Ok(found) => found.map(|(_, value)| value).unwrap_or_default(),
                Err(_) => return Ok(Err(Error::Corrupt { executed: Executed::No })),
            },
        };
        Ok(Ok(Reply::Found(Item { key: key.clone(), header: stored.header, value })))
    }

    fn scan(
        &mut self,
        keyspace: KeyspaceId,
        from: &Cursor,
        prefix: &[u8],
        limit: ScanLimit,
        want: Want,
    ) -> Result<Outcome<Reply>, ReadError> {
        let items = limit.items.clamp(1, PAGE.items);
        let limit = ScanLimit { items, bytes: limit.bytes.min(PAGE.bytes) };
        let page = self.store.page(keyspace, from, *self.slots.end(), prefix, limit, want);
        let mut items = Vec::with_capacity(page.items.len());
        for (record, stored) in page.items {
            let Some(stored) = self.visible(Some(stored))? else { continue };
            if stored.corrupt && want == Want::Value {
                return Ok(Err(Error::Corrupt { executed: Executed::No }));
            }
            let value = record.value.unwrap_or_default();
            items.push(Item { key: record.key, header: stored.header, value });
        }
        Ok(Ok(Reply::Page(items, page.next)))
    }
}
