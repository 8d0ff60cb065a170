//! Reads the bootstrap records at the start, and writes the membership and the watermarks.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_cluster::bootstrap::{
    Bootstrap as Core, Decision, MEMBERSHIP_KEY, Membership, Persisted, WATERMARKS_KEY,
};
use kvorum_control::Metadata;
use kvorum_core::{Layout, Lsn, Mono};
use kvorum_storage::{Recovery, Store};

use super::addresses::Addresses;
use crate::local;
use crate::start_error::StartError;

/// How often frames that are written anyway carry the watermarks, per member: the record grows with
/// the cluster, and its share of the log must not.
const PIGGYBACK_INTERVAL: Duration = Duration::from_millis(4);
/// How many records of watermarks get a frame of their own after the last other record. The first may
/// come before a peer has reported its sync of the same write.
const TRAILING_RECORDS: u8 = 2;

/// What the data directory holds at the start.
pub(super) struct Stored {
    pub(super) persisted: Persisted,
    /// The membership, if it can be decoded.
    pub(super) own: Option<Membership>,
    pub(super) metadata: Option<Arc<Metadata>>,
    pub(super) addresses: Addresses,
    /// The log, or one of these records, is corrupt.
    pub(super) corrupted: bool,
}

impl Stored {
    pub(super) fn read(recovery: &Recovery, store: &mut Store) -> Stored {
        let mut corrupted = recovery.corruption.is_some();
        let membership = readable(local::get(store, MEMBERSHIP_KEY), &mut corrupted);
        let watermarks = readable(local::get(store, WATERMARKS_KEY), &mut corrupted);
        let metadata = readable(local::metadata(store), &mut corrupted);
        let own = local::membership(store);
        let founded = own.as_ref().map(|own| &own.bootstrapped.layout);
        let members = metadata.as_ref().map(|metadata| &*metadata.layout).or(founded);
        let addresses = readable(
            Addresses::read(members.map(Layout::nodes).unwrap_or_default(), store),
            &mut corrupted,
        );
        Stored {
            persisted: Persisted { membership, watermarks },
            own,
            metadata,
            addresses,
            corrupted,
        }
    }
}

/// The progress of this process's writes of bootstrap records.
#[derive(Debug)]
pub(super) struct Records {
    /// The membership that is on its way to the disk, and the LSN of its record.
    writing: Option<(Bytes, Lsn)>,
    revision: u64,
    /// The last record of watermarks.
    watermarks_at: Lsn,
    /// How many more of them may be written before any other record is.
    trailing: u8,
    durable: Lsn,
}

impl Records {
    pub(super) fn new(durable: Lsn) -> Records {
        Records { writing: None, revision: 0, watermarks_at: Lsn::default(), trailing: 0, durable }
    }

    /// How far the log is durable.
    pub(super) const fn durable(&self) -> Lsn {
        self.durable
    }

    pub(super) const fn set_durable(&mut self, durable: Lsn) {
        self.durable = durable;
    }

    /// How many membership records this process has made durable.
    pub(super) const fn revision(&self) -> u64 {
        self.revision
    }

    /// Makes the record of this start durable before any Hello. Every watermark of this process then
    /// lies beyond the end of every older image, and a crash cannot erase what the start recovered.
    ///
    /// # Errors
    /// [`StartError::Failed`] if the log cannot be synced.
    pub(super) fn sync_start(
        &mut self,
        core: &mut Core,
        store: &mut Store,
        now: Mono,
    ) -> Result<(), StartError> {
        if core.next_watermarks().is_none() {
            return Ok(());
        }
        self.write_watermarks(core, store, Occasion::Tick, now);
        if let Some(job) = store.seal() {
            let durable = store.complete(job.run());
            self.durable = durable.map_err(|error| StartError::Failed(error.to_string()))?;
        }
        Ok(())
    }

    /// Writes a membership record, unless it is on its way already.
    pub(super) fn write_membership(&mut self, store: &mut Store, record: Bytes) {
        if self.writing.as_ref().is_none_or(|(writing, _)| *writing != record) {
            let lsn = local::put(store, MEMBERSHIP_KEY, record.clone());
            // If this turn's frame is full the next turn tries again.
            self.writing = lsn.ok().map(|lsn| (record, lsn));
        }
    }

    /// Tells `core` if its latest membership has become durable, and returns whether it has.
    pub(super) fn confirm_membership(&mut self, core: &mut Core, now: Mono) -> bool {
        let durable = self.durable;
        let Some((record, _)) = self.writing.take_if(|(_, lsn)| *lsn <= durable) else {
            return false;
        };
        // What has changed meanwhile must become durable first.
        let latest = core.decide(now) == Decision::Persist(record);
        if latest {
            core.persisted();
            self.revision += 1;
        }
        latest
    }

    /// Writes the other nodes' watermarks if they have changed. An idle node soon stops: the record
    /// makes its own watermark grow, which the others would write down in turn.
    pub(super) fn write_watermarks(
        &mut self,
        core: &mut Core,
        store: &mut Store,
        occasion: Occasion,
        now: Mono,
    ) {
        let has_other_records = store.newest() > self.watermarks_at;
        if has_other_records {
            self.trailing = TRAILING_RECORDS;
        }
        let urgent = core.next_watermarks() == Some(Mono::default());
        let interval = match occasion {
            Occasion::Frame if has_other_records => {
                PIGGYBACK_INTERVAL * u32::try_from(core.nodes().len()).unwrap_or(u32::MAX)
            }
            Occasion::Tick if self.trailing > 0 => Duration::ZERO,
            Occasion::Frame | Occasion::Tick if !urgent => return,
            Occasion::Frame | Occasion::Tick | Occasion::Stop => Duration::ZERO,
        };
        let Some(record) = core.watermarks_due_every(interval, now) else { return };
        match local::put(store, WATERMARKS_KEY, record) {
            Ok(_) => {
                self.watermarks_at = store.newest();
                self.trailing = self.trailing.saturating_sub((occasion == Occasion::Tick).into());
            }
            // This turn's frame is full.
            Err(_) => core.watermarks_unwritten(),
        }
    }
}

/// An opportunity to write the watermarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// A log frame is about to be synced anyway.
    Frame,
    /// The periodic timer, or a lost connection.
    Tick,
    /// The log is about to be closed.
    Stop,
}

/// Treats an unreadable local record as absent, and the log as corrupt.
fn readable<T: Default>(read: Result<T, impl Display>, corrupted: &mut bool) -> T {
    read.unwrap_or_else(|error| {
        tracing::error!("a local metadata record is corrupt: {error}");
        *corrupted = true;
        T::default()
    })
}
