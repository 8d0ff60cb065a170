//! The read-only phase of startup: loads the newest checkpoint or the engine's table and replays
//! the log.

use std::io;
use std::sync::Arc;

use kvorum_core::format::INDEX_TABLE;
use kvorum_core::{KeyspaceId, Slot, mutated};

use super::Seed;
use super::checkpoint::Checkpoints;
use super::keys::Keys;
use crate::checkpoint::Base;
use crate::disk::Disk;
use crate::encryption::{Incarnation, KeyId, Keyring};
use crate::engine::{EngineKind, OpenEngine, corrupted};
use crate::error::OpenError;
use crate::index::{Head, Index, Journal, Table, UNFINISHED};
use crate::inventory::{Inventory, checkpoint_name};
use crate::log::segment::{Segment, SegmentHeader};
use crate::options::{Mutation, Options};
use crate::parallel::Parallel;
use crate::recovery::{self, Recovered};

/// What the seed is used for besides epochs, whose purposes are segment numbers.
const STORE_ID: u64 = 2 << 32;

/// The state loaded at startup.
pub(super) struct Loaded {
    /// Of the segment that it is going to begin.
    pub(super) header: SegmentHeader,
    pub(super) incarnation: Incarnation,
    /// The number of the checkpoint that recovery began with.
    pub(super) used: Option<u64>,
    pub(super) checkpoints: Checkpoints,
    /// Nothing was ever stored here.
    pub(super) blank: bool,
    pub(super) recovered: Recovered,
}

impl Loaded {
    /// Recovers what is there. A table that turns out to be corrupted is begun again: then the log
    /// is replayed as far back as it goes, and recovery says if that is not far enough.
    ///
    /// # Errors
    /// [`OpenError`].
    pub(super) fn find(
        disk: &Arc<dyn Disk>,
        options: &Options,
        seed: &Seed,
        keys: &mut Keys,
        inventory: &mut Inventory,
    ) -> Result<Loaded, OpenError> {
        let mut anew = inventory.untrusted;
        loop {
            let (base, used) = match &options.engine {
                None => load_checkpoint(&**disk, inventory, keys.ring(), options.parallel)?,
                Some(engine) => (load_table(disk, &**engine, options, inventory, &mut anew)?, None),
            };
            let found = Loaded::of(base, used, options, seed, keys, inventory)?;
            match found.recovered.index.failure() {
                None => return Ok(found),
                Some(error) if error.kind() == io::ErrorKind::InvalidData && !anew => anew = true,
                Some(error) if made_room(&**disk, inventory, error) => {}
                Some(error) => {
                    let source = io::Error::new(error.kind(), error.to_string());
                    return Err(OpenError::Io { doing: "read the index".to_owned(), source });
                }
            }
        }
    }

    fn of(
        base: Base,
        used: Option<u64>,
        options: &Options,
        seed: &Seed,
        keys: &mut Keys,
        inventory: &Inventory,
    ) -> Result<Loaded, OpenError> {
        let blank = inventory.is_blank() && base.store_id.is_none();
        if blank {
            keys.forget_former();
        }
        let checkpoints = Checkpoints::after(&base, used, &inventory.checkpoints);
        let known = inventory.store_id.or(base.store_id);
        let starts = inventory.segments.values().map(|found| found.header.start);
        let last_start = starts.max().unwrap_or(0).max(base.start);
        let start = if mutated!(options, Mutation::RepeatStart) { 1 } else { last_start + 1 };
        // The checkpoint's addresses in a lost segment must not resolve to the new one.
        let listed = base.segments.keys().copied().rfind(|number| *number < u32::MAX - 1);
        let number = inventory.highest().max(listed.unwrap_or(0)) + 1;
        let header = SegmentHeader {
            version: options.segment_version(),
            number,
            epoch: seed.epoch(number, options),
            store_id: known.unwrap_or_else(|| seed.derive(STORE_ID)),
            start,
            bytes: inventory.segment_bytes,
            engine: options.engine_kind(),
            key: keys.ring().active(),
        };
        let incarnation = header.new_incarnation(keys.ring());
        let segment = Segment::new(header, incarnation.clone(), None);
        let recovered = recovery::recover(inventory, base, options, &segment)?;
        recovered.check_formats(options.check_format)?;
        Ok(Loaded { header, incarnation, used, checkpoints, blank, recovered })
    }
}

/// The engine cannot change: another one would lack the index entries that the log can no longer
/// replay.
pub(super) fn check_engine(wanted: EngineKind, inventory: &Inventory) -> Result<(), OpenError> {
    match inventory.engine.filter(|found| *found != wanted) {
        Some(found) => Err(OpenError::OtherEngine { found, wanted }),
        None => Ok(()),
    }
}

/// The newest checkpoint that verifies, and its number.
fn load_checkpoint(
    disk: &dyn Disk,
    inventory: &Inventory,
    keyring: &Keyring,
    parallel: Parallel,
) -> Result<(Base, Option<u64>), OpenError> {
    for number in inventory.checkpoints.iter().rev() {
        let name = checkpoint_name(*number);
        let file = disk.open(&name).map_err(OpenError::io(format!("open {name}")))?;
        let base = Base::load(file, *number, keyring, parallel)
            .map_err(OpenError::io(format!("read {name}")))?;
        let Some(base) = base else { continue };
        if inventory.store_id.is_some() && inventory.store_id != base.store_id {
            return Err(OpenError::Foreign(format!("{name} belongs to another store")));
        }
        return Ok((base, Some(*number)));
    }
    Ok((Base::default(), None))
}

/// Deletes a spare segment if the engine may have failed for lack of space, which not every library
/// tells. The last one is for the segment that this start begins.
fn made_room(disk: &dyn Disk, inventory: &mut Inventory, error: &io::Error) -> bool {
    if error.kind() == io::ErrorKind::InvalidData || inventory.spares.len() < 2 {
        return false;
    }
    let spare = inventory.spares.pop();
    spare.is_some_and(|name| disk.remove(&name).and_then(|()| disk.sync_dir()).is_ok())
}

/// The table of the engine, restored from its journal or begun again if it is corrupt or unfinished.
fn load_table(
    disk: &Arc<dyn Disk>,
    engine: &dyn OpenEngine,
    options: &Options,
    inventory: &mut Inventory,
    anew: &mut bool,
) -> Result<Base, OpenError> {
    let journal = Journal::open(&**disk).map_err(OpenError::io("read the journal of the index"))?;
    let journaled = journal.as_ref().map(Journal::lsn);
    let loaded = engine.open(disk, *anew).and_then(|engine| {
        if *anew && let Some(journal) = Journal::intact_prefix(&**disk)? {
            journal.restore(Arc::clone(&engine), options.index_limit_bytes / 2)?;
        }
        let bytes = engine.bytes() + journal.as_ref().map_or(0, Journal::bytes);
        let (table, head) = Table::load(engine)?;
        // A library may answer corruption by silently going back to an earlier state.
        let is_behind = match &head {
            Some(head) => INDEX_TABLE.check(head.format).is_ok() && Some(head.lsn) < journaled,
            None => journaled.is_some() || Journal::intact_prefix(&**disk)?.is_some(),
        };
        if !*anew && is_behind {
            return Err(corrupted("the last transaction of the index"));
        }
        if let (Some(head), Some(journal)) = (&head, &journal)
            && !*anew
            && !head.has_manifest()
            && head.lsn == journal.lsn()
        {
            journal.verify_local_records(&table)?;
        }
        Ok((table, head, bytes))
    });
    let (table, head, bytes) = match loaded {
        Err(error) if error.kind() == io::ErrorKind::InvalidData && !*anew => {
            *anew = true;
            return load_table(disk, engine, options, inventory, anew);
        }
        Err(error) if made_room(&**disk, inventory, &error) => {
            return load_table(disk, engine, options, inventory, anew);
        }
        // The start before this one has not come to the end of the log.
        Ok((table, Some(Head { format, lsn: UNFINISHED, .. }), _))
            if !*anew && INDEX_TABLE.check(format).is_ok() =>
        {
            drop(table);
            *anew = true;
            return load_table(disk, engine, options, inventory, anew);
        }
        loaded => loaded.map_err(OpenError::io(format!("open the engine {}", engine.kind())))?,
    };
    let index = Index::Table(Box::new(table));
    let Some(head) = head else { return Ok(Base { index, ..Base::default() }) };
    let Head { format, store_id, start, lsn, highest, segments, .. } = head;
    INDEX_TABLE.check(format)?;
    if inventory.store_id.is_some_and(|known| known != store_id) {
        let text = format!("the table of the engine {} belongs to another store", engine.kind());
        return Err(OpenError::Foreign(text));
    }
    Ok(Base {
        index,
        ranges: vec![((KeyspaceId(0), Slot::default()), lsn)],
        highest,
        store_id: Some(store_id),
        start,
        segments,
        bytes,
        key: KeyId::NONE,
        corrected: *anew,
        unjournaled: journaled != Some(lsn),
    })
}
