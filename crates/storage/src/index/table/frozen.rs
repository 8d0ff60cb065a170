//! The contents of an index transaction: the changes up to an LSN, and the statistics that startup
//! would otherwise recompute.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::sync::OnceLock;

use bytes::BufMut;
use kvorum_core::codec::Reader;
use kvorum_core::digest::Seed;
use kvorum_core::format::INDEX_TABLE;
use kvorum_core::{Hlc, Lsn};
use xxhash_rust::xxh3::xxh3_64;

use super::checked::Rows;
use super::delta::Delta;
use super::row::{self, HEAD, SLOTS};
use super::{Verified, leaf};
use crate::checkpoint::SegmentEnd;
use crate::engine::corrupted;
use crate::index::SlotId;
use crate::index::tally::{Live, Tally};

/// The first format that stores the manifest and the checksum of the slot statistics.
const MANIFEST_FORMAT: u32 = 3;

/// The LSN in the head of a table that is being made again from the log.
pub(crate) const UNFINISHED: Lsn = Lsn(0);

/// The statistics of one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SlotStats {
    pub(super) keys: u32,
    pub(super) tombstones: u32,
    /// How many are tombstones or expire.
    pub(super) purgeable: u32,
    /// The sum of the item hashes.
    pub(super) sum: u64,
}

/// Statistics over all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) keys: u64,
    /// The lengths of all keys together.
    pub(super) key_bytes: u64,
    /// What the sums of slots are keyed with, once that is known.
    pub(super) seed: Option<Seed>,
    /// The sum of the hashes of all slot statistics.
    pub(super) stats_sum: u64,
    /// Which records lie in each segment.
    pub(super) segments: BTreeMap<u32, Live>,
}

impl Totals {
    pub(super) fn subtract(&mut self, tally: &Tally) {
        self.key_bytes = self.key_bytes.saturating_sub(tally.key_bytes);
        self.segments.retain(|segment, live| {
            let gone = tally.segments.get(segment).copied().unwrap_or_default();
            live.records = live.records.saturating_sub(gone.records);
            live.bytes = live.bytes.saturating_sub(gone.bytes);
            live.records > 0
        });
    }
}

/// Metadata of the table and the log it covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) format: u32,
    pub(crate) store_id: u128,
    /// The start number of the process that wrote it.
    pub(crate) start: u32,
    /// The table is exactly what the records up to here make of it; [`UNFINISHED`] if it is not.
    pub(crate) lsn: Lsn,
    /// The highest clock reading in the store.
    pub(crate) highest: Hlc,
    /// The segments there were, with their ends.
    pub(crate) segments: BTreeMap<u32, SegmentEnd>,
    pub(super) totals: Totals,
}

impl Head {
    /// What stands about the log; a transaction adds the rest.
    pub(crate) fn of_log(
        store_id: u128,
        start: u32,
        highest: Hlc,
        segments: BTreeMap<u32, SegmentEnd>,
    ) -> Head {
        Head { format: MANIFEST_FORMAT, store_id, start, highest, segments, ..Head::default() }
    }

    /// Whether the table stores its manifest.
    pub(crate) const fn has_manifest(&self) -> bool {
        self.format >= MANIFEST_FORMAT
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u32_le(self.format);
        out.put_u128_le(self.store_id);
        out.put_u32_le(self.start);
        out.put_u64_le(self.lsn.0);
        out.put_u64_le(self.highest.0);
        let Totals { keys, key_bytes, seed, stats_sum, segments } = &self.totals;
        out.put_u64_le(*keys);
        out.put_u64_le(*key_bytes);
        out.put_u8(u8::from(seed.is_some()));
        out.put_u64_le(seed.unwrap_or_default().0);
        out.put_u64_le(*stats_sum);
        out.put_u32_le(u32::try_from(self.segments.len()).unwrap_or(u32::MAX));
        for (segment, end) in &self.segments {
            out.put_u32_le(*segment);
            out.put_u32_le(end.end);
            out.put_u64_le(end.last.0);
        }
        for (segment, live) in segments {
            out.put_u32_le(*segment);
            out.put_u64_le(live.records);
            out.put_u64_le(live.bytes);
        }
        out
    }

    pub(super) fn decode(mut reader: Reader<&[u8]>) -> Option<Head> {
        let format = reader.u32().ok()?;
        if INDEX_TABLE.check(format).is_err() {
            return Some(Head { format, ..Head::default() });
        }
        let store_id = reader.u128().ok()?;
        let start = reader.u32().ok()?;
        let lsn = Lsn(reader.u64().ok()?);
        let highest = Hlc(reader.u64().ok()?);
        let keys = reader.u64().ok()?;
        let key_bytes = reader.u64().ok()?;
        let is_seeded = reader.u8().ok()? == 1;
        let seed = Seed(reader.u64().ok()?);
        let stats_sum = if format >= MANIFEST_FORMAT { reader.u64().ok()? } else { 0 };
        let end = |reader: &mut Reader<&[u8]>| {
            Some((
                reader.u32().ok()?,
                SegmentEnd { end: reader.u32().ok()?, last: Lsn(reader.u64().ok()?) },
            ))
        };
        let count = reader.u32().ok()?;
        let segments = (0..count).map(|_| end(&mut reader)).collect::<Option<_>>()?;
        let mut live = BTreeMap::new();
        while !reader.0.is_empty() {
            live.insert(
                reader.u32().ok()?,
                Live { records: reader.u64().ok()?, bytes: reader.u64().ok()? },
            );
        }
        let seed = is_seeded.then_some(seed);
        let totals = Totals { keys, key_bytes, seed, stats_sum, segments: live };
        Some(Head { format, store_id, start, lsn, highest, segments, totals })
    }

    /// The head of a table; nothing if there never was a transaction.
    ///
    /// # Errors
    /// An engine error, or corruption.
    pub(super) fn read(engine: &Verified) -> io::Result<Option<Head>> {
        engine.first(&[])?.map(|(key, value)| Head::of_row(&key, &value)).transpose()
    }

    /// Decodes the first row of a table.
    ///
    /// # Errors
    /// Corruption.
    pub(super) fn of_row(key: &[u8], value: &[u8]) -> io::Result<Head> {
        let head = Head::decode(Reader::new(value)).filter(|_| key == HEAD);
        head.ok_or_else(|| corrupted("the head of the index"))
    }
}

impl SlotStats {
    /// Its share of [`Totals::stats_sum`]. An empty slot, which need not have a row, has none.
    pub(super) fn hash(&self, (keyspace, slot): SlotId) -> u64 {
        if *self == SlotStats::default() {
            return 0;
        }
        let mut bytes = [0; 26];
        let mut fields = bytes.as_mut_slice();
        fields.put_u32_le(keyspace.0);
        fields.put_u16_le(slot.get());
        self.put(&mut fields);
        xxh3_64(&bytes)
    }

    fn put(&self, out: &mut impl BufMut) {
        out.put_u32_le(self.keys);
        out.put_u32_le(self.tombstones);
        out.put_u32_le(self.purgeable);
        out.put_u64_le(self.sum);
    }

    fn encode(&self, unit: SlotId) -> (Vec<u8>, Vec<u8>) {
        let mut value = Vec::new();
        self.put(&mut value);
        (row::of_slot(unit), value)
    }

    fn decode(mut reader: Reader<&[u8]>) -> Option<SlotStats> {
        let keys = reader.u32().ok()?;
        let tombstones = reader.u32().ok()?;
        let purgeable = reader.u32().ok()?;
        Some(SlotStats { keys, tombstones, purgeable, sum: reader.u64().ok()? })
    }

    /// Shows the statistics of all slots.
    ///
    /// # Errors
    /// An engine error, or corruption.
    pub(super) fn read_all(
        engine: &dyn Rows,
        mut visit: impl FnMut(SlotId, SlotStats),
    ) -> io::Result<()> {
        let mut whole = true;
        engine.range(SLOTS, &mut |key, value| {
            if !key.starts_with(SLOTS) {
                return ControlFlow::Break(());
            }
            let stats = SlotStats::decode(Reader::new(value));
            match (row::slot_of(key), stats) {
                (Some(unit), Some(stats)) => visit(unit, stats),
                _ => whole = false,
            }
            ControlFlow::Continue(())
        })?;
        if whole { Ok(()) } else { Err(corrupted("a slot statistics row of the index")) }
    }
}

/// The changes that a transaction writes. They are immutable, so one thread can flush them while
/// another reads.
#[derive(Debug)]
pub(crate) struct Frozen {
    pub(super) delta: Delta,
    /// The slots whose statistics have changed.
    pub(super) slots: Vec<(SlotId, SlotStats)>,
    pub(super) totals: Totals,
    /// The newest record among the changes.
    pub(super) lsn: Lsn,
    /// Computed only once, because a failed transaction may have changed the table.
    pub(super) tally: OnceLock<Tally>,
}

impl Frozen {
    /// The log must be durable up to here before the changes are written: the table is never ahead.
    pub(crate) const fn lsn(&self) -> Lsn {
        self.lsn
    }

    /// What the cleared slots held; known once the changes are written.
    pub(crate) fn tally(&self) -> Option<&Tally> {
        self.tally.get()
    }

    #[cfg(test)]
    pub(crate) fn has_cleared(&self) -> bool {
        !self.delta.cleared().is_empty()
    }

    fn count_cleared(&self, engine: &dyn Rows, blank: bool) -> io::Result<&Tally> {
        if let Some(tally) = self.tally() {
            return Ok(tally);
        }
        let mut tally = Tally::default();
        for (unit, slot) in self.delta.cleared() {
            let below = (!blank && !slot.is_opaque()).then_some(engine);
            leaf::scan(below, (*unit, &[]), slot.from((*unit, &[])), |(_, key), entry| {
                tally.add(key.len(), entry);
                ControlFlow::Continue(())
            })?;
        }
        Ok(self.tally.get_or_init(|| tally))
    }

    /// Writes everything in one transaction. `head` says what stands about the log. Doing it again
    /// does no harm.
    ///
    /// # Errors
    /// An engine error, or corruption.
    pub(crate) fn write(&self, engine: &Verified, head: Head) -> io::Result<()> {
        let blank = Head::read(engine)?.is_none();
        let mut head =
            Head { format: MANIFEST_FORMAT, lsn: self.lsn, totals: self.totals.clone(), ..head };
        head.totals.subtract(self.count_cleared(engine, blank)?);
        engine.write(|batch| {
            if !blank {
                batch.take(&[])?;
            }
            batch.put(HEAD, &head.encode())?;
            for (unit, stats) in &self.slots {
                let (key, value) = stats.encode(*unit);
                batch.put(&key, &value)?;
            }
            leaf::merge(batch, blank, &self.delta)
        })
    }
}
