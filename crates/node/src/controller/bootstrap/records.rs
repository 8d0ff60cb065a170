//! Reads the bootstrap records at the start, and writes the membership and the watermarks.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_cluster::bootstrap::{
    Bootstrap as Core, Decision, MEMBERSHIP_KEY, Membership, Persisted, WATERMARKS_KEY,
};
use kvorum_control::Metadata;
use kvorum_core::{Layout, Lsn, Mono};
use kvorum_storage::{Recovery, Store};

use super::addresses::Addresses;
use crate::local;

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
    /// The last record of watermarks: nothing else written since means nothing to add.
    watermarks_at: Lsn,
    durable: Lsn,
}

impl Records {
    pub(super) fn new(durable: Lsn) -> Records {
        Records { writing: None, revision: 0, watermarks_at: Lsn::default(), durable }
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

    /// Writes the other nodes' watermarks if it is time. On an idle node it is not: the record
    /// would make this node's own watermark grow, which the others would write down in turn.
    pub(super) fn write_watermarks(&mut self, core: &mut Core, store: &mut Store, now: Mono) {
        let urgent = core.next_watermarks() == Some(Mono::default());
        if self.durable <= self.watermarks_at && !urgent {
            return;
        }
        if let Some(record) = core.watermarks_due(now) {
            match local::put(store, WATERMARKS_KEY, record) {
                Ok(lsn) => self.watermarks_at = lsn,
                Err(refused) => tracing::warn!("the watermarks were not written: {refused}"),
            }
        }
    }
}

/// Treats an unreadable local record as absent, and the log as corrupt.
fn readable<T: Default>(read: Result<T, impl Display>, corrupted: &mut bool) -> T {
    read.unwrap_or_else(|error| {
        tracing::error!("a local metadata record is corrupt: {error}");
        *corrupted = true;
        T::default()
    })
}
