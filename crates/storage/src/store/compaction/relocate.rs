//! Appends the copies of live records to the log.

use kvorum_core::{KeyspaceId, PREFETCHED, Slot, Store as _, mutated};

use crate::index::{Address, Entry};
use crate::log::live_bitmap::LiveBitmap;
use crate::log::record::{Kind, Layout, RecordRef};
use crate::options::Mutation;
use crate::store::Store;
use crate::store::live_read::Records;

/// The memory of all live bitmaps, which is enough for the newest 4 GiB of the log.
const BITMAP_BYTES: usize = 16 << 20;

/// Whether more relocated records fit into this turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Copied(usize),
    Skipped,
    NoRoom,
}

impl Store {
    pub(super) fn prefetch_records(&self, chunk: &Records, first: usize) {
        let records: [_; PREFETCHED] = std::array::from_fn(|step| {
            let (record, _) = chunk.get(first + step)?;
            Some(record).filter(|it| !it.keyspace.is_local() && !it.keyspace.holds_history())
        });
        if let Some(&RecordRef { keyspace, .. }) = records.iter().flatten().next() {
            self.index.prefetch(keyspace, &records.map(|it| it.map(|it| (it.slot, it.key))));
        }
    }

    /// Copies a record if it is still what the index points to, in this very turn.
    pub(super) fn copy_record(&mut self, record: &RecordRef<'_>, address: Address) -> Progress {
        let RecordRef { keyspace, slot, key, .. } = *record;
        let Some(entry) = self.index.get(keyspace, slot, key) else {
            return Progress::Skipped;
        };
        if entry.address() != address && !mutated!(self.options, Mutation::CopyDead) {
            return Progress::Skipped;
        }
        if record.layout == Layout::Staged {
            // It becomes a plain record. Members that the index points to are copied by themselves.
            return self.copy_leftover(address.segment, keyspace, slot, key);
        }
        self.append_copy(record, entry)
    }

    /// Copies a record whose frame does not verify: the record itself may. If it does not, the log
    /// says that it is lost, so that its key is never taken for absent.
    pub(super) fn copy_leftover(
        &mut self,
        victim: u32,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
    ) -> Progress {
        let Some(entry) = self.index.get(keyspace, slot, key) else {
            return Progress::Skipped;
        };
        if entry.address().segment != victim {
            return Progress::Skipped;
        }
        let value = self.values().read(&entry, key);
        let mut record = RecordRef::put(
            keyspace,
            slot,
            key,
            &entry.header(),
            value.as_deref().unwrap_or_default(),
        );
        if value.is_none() {
            self.mark_corrupt(keyspace, slot, key);
            if entry.layout() == Layout::Staged
                && let Some(salvaged) = self.salvage(slot, key)
            {
                // Its other operations may be the only copy.
                let value_type = record.value_type.lost();
                return self
                    .append_copy(&RecordRef { value_type, value: &salvaged, ..record }, entry);
            }
            record.kind = Kind::Lost;
        }
        self.append_copy(&record, entry)
    }

    fn append_copy(&mut self, record: &RecordRef<'_>, old: Entry) -> Progress {
        let record = &mut RecordRef { moved: true, layout: Layout::Plain, ..*record };
        if record.len() > self.options.frame_bytes() {
            record.layout = Layout::Legacy;
        }
        let Ok((_, address)) = self.append(record) else { return Progress::NoRoom };
        let RecordRef { keyspace, slot, key, .. } = *record;
        self.count_dead(&old, key.len());
        let mut entry = old;
        entry.move_to(record, address);
        entry.mark_copied();
        self.count_live(&entry, key.len());
        self.index.update(keyspace, slot, key, |place| *place = entry);
        Progress::Copied(record.len())
    }

    /// Gives a new segment a live bitmap, and takes away the oldest ones beyond the limit.
    pub(in crate::store) fn add_live_bitmap(&mut self, number: u32) {
        if let Some(segment) = self.segments.get_mut(&number) {
            segment.live_bitmap = Some(LiveBitmap::new(segment.header.bytes));
        }
        let mut bytes = 0;
        for segment in self.segments.values_mut().rev() {
            segment.live_bitmap.take_if(|bitmap| {
                bytes += bitmap.bytes();
                bytes > BITMAP_BYTES
            });
        }
    }
}
