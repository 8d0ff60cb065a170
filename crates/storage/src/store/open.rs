//! Opening a store: recover, rewrite the unproven tail into a new segment, and only then serve.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use kvorum_core::{Lsn, mutated};

use super::cold::ColdReads;
use super::keys::Keys;
use super::load::{Loaded, check_engine};
use super::maintain::Maintenance;
use super::space::Space;
use super::sync::{Initialized, SegmentInit};
use super::turn::Tail;
use super::{Recovery, Seed, Store};
use crate::cache::ValueCache;
use crate::corruption::Corruption;
use crate::disk::Disk;
use crate::encryption::{BlockFile, Incarnation};
use crate::error::OpenError;
use crate::index::{Address, MemoryIndex, Table};
use crate::inventory::{Found, Inventory, checkpoint_name};
use crate::log::durable_lsn::DurableLsnFile;
use crate::log::frame::{self, Preamble, Summary};
use crate::log::segment::{self, Segment, SegmentHeader};
use crate::options::{Mutation, Options};
use crate::recovery::Recovered;

/// What the seed is used for besides epochs, whose purposes are segment numbers.
const LOG_ID: u64 = 1 << 32;

impl Store {
    /// Opens the store on a disk, or creates it on an empty one; recovers what is there; writes a
    /// new start number. When this returns, everything up to [`Recovery::recovered`] is durable.
    ///
    /// # Errors
    /// [`OpenError`]; corruption is none of them but a corruption marker in [`Recovery::corruption`].
    pub fn open(
        disk: Arc<dyn Disk>,
        options: Options,
        seed: Seed,
    ) -> Result<(Store, Recovery), OpenError> {
        options.validate()?;
        // Lock before reading, so that a second process cannot recover a log that is being written.
        let lock = disk.lock().map_err(OpenError::io("lock the data directory"))?;
        let lock = lock.ok_or(OpenError::Locked)?;
        // The keyring comes first, since the files may be encrypted.
        let mut keys = Keys::load(&*disk, &options, &seed)?;
        let mut inventory = Inventory::read(&*disk, &options, keys.ring())?;
        check_engine(options.engine_kind(), &inventory)?;
        let disk = if options.engine.is_some() { keys.index_disk(disk, &seed)? } else { disk };
        // Load a checkpoint and replay the log after it.
        let found = Loaded::find(&disk, &options, &seed, &mut keys, &mut inventory)?;
        let Loaded { header, incarnation, used, checkpoints, blank, recovered } = found;
        let mut start = Start { disk, options, seed, keys, inventory, header, incarnation, used };
        let (log_id, marker) = start.identity(&recovered);
        // Writing goes on in a new segment, which makes the recovered state durable.
        let (tail, mut space, segments) = start.begin(&recovered, log_id, marker)?;
        let recovery = Recovery {
            log_id,
            start: header.start,
            recovered: tail.durable,
            blank,
            corruption: marker,
            highest: recovered.highest,
        };
        let durable_file =
            DurableLsnFile::new(Arc::clone(&start.disk), start.options.sync_durable_lsn);
        let doing = "create the file durable-lsn, which sync_durable_lsn needs";
        // A store of an older release lacks the file, and must open on a full disk too.
        let reserved = durable_file.reserve().or_else(|error| {
            let is_full = error.kind() == io::ErrorKind::StorageFull;
            let spare = is_full.then(|| space.take_spare()).flatten().ok_or(error)?;
            start.disk.remove(&spare)?;
            start.disk.sync_dir()?;
            durable_file.reserve()
        });
        reserved.map_err(OpenError::io(doing))?;
        let mut store = Store {
            durable_file: Arc::new(durable_file),
            disk: start.disk,
            lock: Arc::new(lock),
            cache: ValueCache::new(start.options.value_cache_bytes),
            cold: ColdReads::default(),
            options: start.options,
            seed,
            keys: start.keys,
            store_id: header.store_id,
            log_id,
            start: header.start,
            marker,
            highest: recovered.highest,
            index: recovered.index,
            segments,
            tail,
            space,
            maintenance: Maintenance::default(),
            syncs: 0,
            aliases: BTreeMap::new(),
            logged_bytes: 0,
            ambiguous_tail: recovered.ambiguous_tail,
            outline: BytesMut::new(),
        };
        let replayed = store.replay_bytes();
        store.maintenance = Maintenance::new(checkpoints, recovery.recovered, replayed);
        store.space.set_work(None, store.maintenance.checkpoints.bytes());
        store.maintenance.corrected = recovered.corrected;
        // Corrupt values do not fail the start. Their slots are reported for repair.
        let mut corrupt = recovered.corrupt;
        corrupt.extend(store.index.memory().into_iter().flat_map(MemoryIndex::corrupt_slots));
        for (keyspace, slot) in corrupt {
            store.maintenance.found_corrupt(keyspace, slot);
        }
        let is_unfinished = |table: &Table| !table.is_blank();
        if store.maintenance.checkpoints.newest().is_none()
            && store.index.table().is_some_and(is_unfinished)
        {
            // Until then every start makes the table again.
            store.maintenance.checkpoints.want();
        }
        Ok((store, recovery))
    }
}

/// Startup state after recovery.
struct Start {
    disk: Arc<dyn Disk>,
    options: Options,
    seed: Seed,
    keys: Keys,
    inventory: Inventory,
    /// Of the segment that this start begins.
    header: SegmentHeader,
    incarnation: Incarnation,
    /// The number of the checkpoint that recovery began with.
    used: Option<u64>,
}

impl Start {
    /// The identity of this incarnation of the log, and the corruption marker on it: the earlier
    /// one stands, and new corruption makes a new incarnation, because LSNs mean something else
    /// from here on.
    fn identity(&self, recovered: &Recovered) -> (u128, Option<Corruption>) {
        let fresh = self.seed.derive(LOG_ID);
        let marker = match recovered.corruption {
            Some(found) => Some(Corruption::merge(recovered.marker, found)),
            None => recovered.marker,
        };
        let unchanged =
            marker == recovered.marker || mutated!(self.options, Mutation::ForgetMarker);
        (recovered.log_id.filter(|_| unchanged).unwrap_or(fresh), marker)
    }

    /// Begins the new segment, makes it durable, and only then clears away what it replaces.
    fn begin(
        &mut self,
        recovered: &Recovered,
        log_id: u128,
        marker: Option<Corruption>,
    ) -> Result<(Tail, Space, BTreeMap<u32, Segment>), OpenError> {
        let mut space = Space::new(self.header.bytes, self.inventory.next_spare);
        // A process that was killed may have left names that a power cut would take back. Then a
        // file that is a spare now would be a segment again, with what was written into it since.
        self.sync_names()?;
        self.keys.save(&*self.disk, &self.seed)?;
        space.add_spares(self.spares()?);
        self.recycle(&recovered.uninitialized, &mut space)?;
        let initialized = self.init(&mut space)?;
        let opening = Preamble { log_id, start: self.header.start, prev: recovered.prev, marker };
        let mut buffer = recovered.carried.clone();
        let summary = Summary {
            first: recovered.carried_first,
            count: recovered.carried_count,
            synced: Lsn(recovered.carried_first.0.saturating_sub(1)),
            closes: false,
        };
        let offset = segment::DATA as u32;
        frame::finish(&mut buffer, summary, Some(&opening), offset, &self.incarnation);
        let written = initialized.file.write_at(&buffer, u64::from(offset));
        written.map_err(OpenError::io("write the first frame of a segment"))?;
        initialized.file.sync().map_err(OpenError::io("sync the first frame of a segment"))?;
        let end = offset + u32::try_from(buffer.len()).unwrap_or(u32::MAX);
        let durable = Lsn(recovered.next.0 - 1);
        let end = self.prove(&initialized.file, end, durable)?;
        self.recycle(&recovered.carried_over, &mut space)?;
        self.clear()?;
        let mut segments = recovered.segments.clone();
        if let Some(segment) = segments.get_mut(&self.header.number) {
            segment.file = Some(initialized.file);
            segment.end = end;
            segment.last = durable;
        }
        let tail = Tail {
            segment: self.header.number,
            offset: end,
            next: recovered.next,
            durable,
            proved: durable,
            durable_end: Address { segment: self.header.number, offset: end },
            proved_end: Address { segment: self.header.number, offset: end },
            open: None,
            expected: 0,
            in_flight: None,
            unsettled: false,
            closing: false,
            failed: false,
            buffer,
        };
        Ok((tail, space, segments))
    }

    /// Writes an empty frame after the first, so that later corruption of the first is not mistaken
    /// for an uninitialized segment. It holds no data and need not be durable.
    fn prove(&self, file: &BlockFile, offset: u32, durable: Lsn) -> Result<u32, OpenError> {
        let mut buffer = Vec::new();
        frame::begin(&mut buffer, false);
        let summary =
            Summary { first: Lsn(durable.0 + 1), count: 0, synced: durable, closes: false };
        frame::finish(&mut buffer, summary, None, offset, &self.incarnation);
        let written = file.write_at(&buffer, u64::from(offset));
        written.map_err(OpenError::io("write the second frame of a segment"))?;
        Ok(offset + u32::try_from(buffer.len()).unwrap_or(u32::MAX))
    }

    /// The spare segments. Those of a store that was not encrypted may hold what was once stored
    /// there, so they are deleted. So are copy-on-write ones: on a full disk, the first segment
    /// needs their space.
    fn spares(&self) -> Result<Vec<String>, OpenError> {
        let are_plain =
            self.keys.ring().is_converting() && !mutated!(self.options, Mutation::RecyclePlain);
        let spares = self.inventory.spares.iter().cloned();
        let (kept, deleted): (Vec<_>, Vec<_>) =
            spares.partition(|name| !are_plain && self.disk.is_recyclable(name));
        for name in &deleted {
            self.disk.remove(name).map_err(OpenError::io(format!("remove {name}")))?;
        }
        if are_plain || !deleted.is_empty() {
            self.sync_names()?;
        }
        Ok(kept)
    }

    fn init(&self, space: &mut Space) -> Result<Initialized, OpenError> {
        let spare = space.take_spare();
        let init = SegmentInit {
            disk: Arc::clone(&self.disk),
            header: self.header,
            incarnation: self.incarnation.clone(),
            create: spare.is_none().then(|| space.spare_name()),
            spare,
            skip_directory_sync: mutated!(self.options, Mutation::SkipDirectorySync),
        };
        init.run().map_err(|source| match source.kind() {
            io::ErrorKind::StorageFull => {
                OpenError::NoSpace { needed: u64::from(self.header.bytes) }
            }
            _ => OpenError::Io { doing: "begin a segment".to_owned(), source },
        })
    }

    /// Makes spares of segments that hold nothing. Their new names are durable before anything is
    /// written into them under yet another one.
    fn recycle(&self, numbers: &[u32], space: &mut Space) -> Result<(), OpenError> {
        for number in numbers {
            let name = segment::name(*number);
            let may_recycle = |found: &Found| {
                found.header.bytes == self.header.bytes
                    && !found.incarnation.corrected.get()
                    && self.keys.may_recycle(found.header.key, &self.options)
                    && self.disk.is_recyclable(&name)
            };
            if self.inventory.segments.get(number).is_some_and(may_recycle) {
                let spare = space.spare_name();
                let renamed = self.disk.rename(&name, &spare);
                renamed.map_err(OpenError::io(format!("rename {name}")))?;
                space.add_spares([spare]);
            } else {
                self.disk.remove(&name).map_err(OpenError::io(format!("remove {name}")))?;
            }
        }
        if numbers.is_empty() { Ok(()) } else { self.sync_names() }
    }

    fn sync_names(&self) -> Result<(), OpenError> {
        self.disk.sync_dir().map_err(OpenError::io("sync the data directory"))
    }

    /// Removes files of no use; a segment without a header and a checkpoint that does not verify
    /// are among them as soon as the corruption marker on them is durable.
    fn clear(&self) -> Result<(), OpenError> {
        let Inventory { broken, checkpoints, scraps, .. } = &self.inventory;
        let broken = broken.iter().map(|number| segment::name(*number));
        let unused = checkpoints.iter().filter(|number| self.used != Some(**number));
        let unused = unused.map(|number| checkpoint_name(*number));
        let useless: Vec<String> = scraps.iter().cloned().chain(broken).chain(unused).collect();
        for name in &useless {
            match self.disk.remove(name) {
                // This start has already replaced it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map_err(OpenError::io(format!("remove {name}")))?,
            }
        }
        if useless.is_empty() { Ok(()) } else { self.sync_names() }
    }
}
