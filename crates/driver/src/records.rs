//! Writes the membership and the peers' watermarks to the log.

use std::time::Duration;

use bytes::Bytes;
use kvorum_cluster::bootstrap::{Bootstrap, Decision, MEMBERSHIP_KEY, WATERMARKS_KEY};
use kvorum_core::{Lsn, Mono};
use kvorum_storage::Store;

use crate::local;

/// How often frames that are written anyway carry the watermarks, per member: the record grows with
/// the cluster, and its share of the log must not.
const PIGGYBACK_INTERVAL: Duration = Duration::from_millis(4);
/// How many records of watermarks get a frame of their own after the last other record. The first may
/// come before a peer has reported its sync of the same write.
const TRAILING_RECORDS: u8 = 2;

/// The progress of this process's writes of bootstrap records.
#[derive(Debug, Default)]
pub(crate) struct Records {
    /// The membership that is on its way to the disk, and the LSN of its record.
    writing: Option<(Bytes, Lsn)>,
    /// The last record of watermarks.
    watermarks_at: Lsn,
    /// How many more of them may be written before any other record is.
    trailing: u8,
}

impl Records {
    /// Writes a membership record, unless it is on its way already.
    pub(crate) fn write_membership(&mut self, store: &mut Store, record: &Bytes) {
        if self.writing.as_ref().is_none_or(|(writing, _)| writing != record) {
            let lsn = local::put(store, MEMBERSHIP_KEY, record.clone());
            // If this turn's frame is full the next turn tries again.
            self.writing = lsn.ok().map(|lsn| (record.clone(), lsn));
        }
    }

    pub(crate) const fn is_writing_membership(&self) -> bool {
        self.writing.is_some()
    }

    /// Tells `bootstrap` if its latest membership has become durable, and returns whether it has.
    pub(crate) fn confirm_membership(
        &mut self,
        bootstrap: &mut Bootstrap,
        durable: Lsn,
        now: Mono,
    ) -> bool {
        let Some((record, _)) = self.writing.take_if(|(_, lsn)| *lsn <= durable) else {
            return false;
        };
        // What has changed meanwhile must become durable first.
        let latest = bootstrap.decide(now) == Decision::Persist(record);
        if latest {
            bootstrap.persisted();
        }
        latest
    }

    /// Writes the other nodes' watermarks if they have changed. An idle node soon stops: the record
    /// makes its own watermark grow, which the others would write down in turn.
    pub(crate) fn write_watermarks(
        &mut self,
        bootstrap: &mut Bootstrap,
        store: &mut Store,
        occasion: Occasion,
        now: Mono,
    ) {
        let has_other_records = store.newest() > self.watermarks_at;
        if has_other_records {
            self.trailing = TRAILING_RECORDS;
        }
        let urgent = bootstrap.next_watermarks() == Some(Mono::default());
        let interval = match occasion {
            Occasion::Frame if has_other_records => {
                PIGGYBACK_INTERVAL * u32::try_from(bootstrap.nodes().len()).unwrap_or(u32::MAX)
            }
            Occasion::Tick if self.trailing > 0 => Duration::ZERO,
            Occasion::Frame | Occasion::Tick if !urgent => return,
            Occasion::Frame | Occasion::Tick | Occasion::Stop => Duration::ZERO,
        };
        let Some(record) = bootstrap.watermarks_due_every(interval, now) else { return };
        match local::put(store, WATERMARKS_KEY, record) {
            Ok(_) => {
                self.watermarks_at = store.newest();
                self.trailing = self.trailing.saturating_sub((occasion == Occasion::Tick).into());
            }
            // This turn's frame is full.
            Err(_) => bootstrap.watermarks_unwritten(),
        }
    }
}

/// An opportunity to write the watermarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// A log frame is about to be synced anyway.
    Frame,
    /// The periodic timer, or a lost connection.
    Tick,
    /// The log is about to be closed.
    Stop,
}
