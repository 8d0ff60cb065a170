//! Lists the files of a data directory and checks that they belong to one store.

use std::collections::BTreeMap;

use crate::checkpoint::FileHeader;
use crate::disk::Disk;
use crate::encryption::{BlockFile, Incarnation, KEYRING, Keyring, UNFINISHED_KEYRING};
use crate::engine::EngineKind;
use crate::error::OpenError;
use crate::index::UNFINISHED_JOURNAL;
use crate::log::BLOCK;
use crate::log::durable_lsn::{self, DurableLsn};
use crate::log::segment::{self, HeaderError, Segment, SegmentHeader};
use crate::options::Options;

const CHECKPOINT: &str = "checkpoint-";
/// The file that a checkpoint is written to before it is complete.
pub(crate) const UNFINISHED: &str = "checkpoint.tmp";

/// What begins like this belongs to the engine, if there is one ...
pub(crate) const ENGINE: &str = "engine.";
/// ... but for this file, which says that the engine's table is corrupted.
pub(crate) const UNTRUSTED: &str = "engine.untrusted";

/// The file name of a checkpoint.
pub(crate) fn checkpoint_name(number: u64) -> String {
    format!("{CHECKPOINT}{number:010}")
}

/// The number of the checkpoint with this file name.
pub(crate) fn checkpoint_number(file: &str) -> Option<u64> {
    let number = file.strip_prefix(CHECKPOINT)?.parse().ok()?;
    (number != u64::MAX && checkpoint_name(number) == file).then_some(number)
}

/// A segment file with a valid header.
pub(crate) struct Found {
    pub(crate) file: BlockFile,
    pub(crate) header: SegmentHeader,
    pub(crate) incarnation: Incarnation,
    /// The offset that no frame can exceed: the last block, or the end of a truncated file.
    pub(crate) end: usize,
}

impl Found {
    /// Whether the file has lost blocks that frames may lie in.
    pub(crate) fn is_truncated(&self) -> bool {
        self.end < self.header.data_end(&self.incarnation)
    }

    /// The segment, without an account of what it holds.
    pub(crate) fn segment(&self) -> Segment {
        Segment::new(self.header, self.incarnation.clone(), Some(self.file.clone()))
    }
}

/// The files of a data directory.
#[derive(Default)]
pub(crate) struct Inventory {
    pub(crate) segments: BTreeMap<u32, Found>,
    /// Segments without a valid header: corruption, never free.
    pub(crate) broken: Vec<u32>,
    /// The length of new segments: the initial one, unless the store has outgrown it.
    pub(crate) segment_bytes: u32,
    /// Spare segments of that length.
    pub(crate) spares: Vec<String>,
    /// The number of the next spare file.
    pub(crate) next_spare: u64,
    /// The numbers of the checkpoints, sorted.
    pub(crate) checkpoints: Vec<u64>,
    /// Files of ours that are of no use.
    pub(crate) scraps: Vec<String>,
    pub(crate) store_id: Option<u128>,
    /// How far the log of this store is known to have been durable.
    pub(crate) durable: Option<DurableLsn>,
    /// Where the index of the store is.
    pub(crate) engine: Option<EngineKind>,
    /// The table of the engine was found corrupted.
    pub(crate) untrusted: bool,
}

impl Inventory {
    /// Looks at every file.
    ///
    /// # Errors
    /// [`OpenError::Foreign`] if this is not one store, [`OpenError::Format`] if it is of another
    /// format, [`OpenError::Keyring`] if the keyring lacks the key of a segment,
    /// [`OpenError::Io`].
    pub(crate) fn read(
        disk: &dyn Disk,
        options: &Options,
        keyring: &Keyring,
    ) -> Result<Inventory, OpenError> {
        let mut inventory = Inventory::default();
        let mut foreign = None;
        let mut spares = Vec::new();
        for name in disk.list().map_err(OpenError::io("list the data directory"))? {
            if let Some(number) = segment::number(&name) {
                inventory.add_segment(disk, number, &name, keyring)?;
            } else if let Some(number) = segment::spare_number(&name) {
                inventory.next_spare = inventory.next_spare.max(number + 1);
                let size = disk.open(&name).and_then(|file| file.size());
                let size = size.map_err(OpenError::io(format!("open {name}")))?;
                spares.push((name, size));
            } else if let Some(number) = checkpoint_number(&name) {
                let version = disk.open(&name).and_then(|file| FileHeader::check_version(&*file));
                version.map_err(OpenError::io(format!("read {name}")))??;
                inventory.checkpoints.push(number);
            } else if name == durable_lsn::NAME {
                inventory.durable = DurableLsn::read(disk)?;
            } else if [UNFINISHED, UNFINISHED_JOURNAL, UNFINISHED_KEYRING, UNTRUSTED]
                .contains(&name.as_str())
            {
                inventory.untrusted |= name == UNTRUSTED;
                inventory.scraps.push(name);
            } else if !is_ignored(&name) {
                foreign = Some(name);
            }
        }
        inventory.check(foreign)?;
        let initial = options.initial_segment_bytes();
        let grown = inventory.segments.values().any(|found| found.header.bytes > initial)
            || spares.iter().any(|(_, size)| *size == u64::from(options.segment_bytes));
        inventory.segment_bytes = if grown { options.segment_bytes } else { initial };
        for (name, size) in spares {
            let fits = size == u64::from(inventory.segment_bytes);
            if fits { &mut inventory.spares } else { &mut inventory.scraps }.push(name);
        }
        Ok(inventory)
    }

    fn add_segment(
        &mut self,
        disk: &dyn Disk,
        number: u32,
        name: &str,
        keyring: &Keyring,
    ) -> Result<(), OpenError> {
        let file = disk.open(name).map_err(OpenError::io(format!("open {name}")))?;
        let size = file.size().map_err(OpenError::io(format!("read {name}")))?;
        let header =
            SegmentHeader::read(&*file, number).map_err(OpenError::io(format!("read {name}")))?;
        match header {
            Err(HeaderError::Format(unknown)) => return Err(unknown.into()),
            Ok(header) => {
                if *self.store_id.get_or_insert(header.store_id) != header.store_id {
                    let text = format!("{name} belongs to another store than the segments before");
                    return Err(OpenError::Foreign(text));
                }
                let Some(incarnation) = header.incarnation(keyring) else {
                    return Err(OpenError::missing_key(name, header.key));
                };
                let file =
                    incarnation.of(file).map_err(OpenError::io(format!("decrypt {name}")))?;
                self.engine.get_or_insert(header.engine);
                incarnation.corrected.note(size < header.bytes.into());
                let blocks = (size as usize / BLOCK).saturating_sub(1);
                let end = segment::DATA + blocks * incarnation.block();
                let end = end.min(header.data_end(&incarnation));
                self.segments.insert(number, Found { file, header, incarnation, end });
            }
            Err(HeaderError::Invalid) => self.broken.push(number),
        }
        Ok(())
    }

    fn check(&self, foreign: Option<String>) -> Result<(), OpenError> {
        let no_log = self.segments.is_empty() && self.checkpoints.is_empty();
        if let Some(number) = self.broken.first().filter(|_| no_log) {
            let name = segment::name(*number);
            return Err(OpenError::Foreign(format!("no segment can be read, including {name}")));
        }
        match foreign.filter(|_| no_log && self.next_spare == 0) {
            Some(name) => Err(OpenError::Foreign(format!("it contains {name}"))),
            None => Ok(()),
        }
    }

    /// The highest number any segment has.
    pub(crate) fn highest(&self) -> u32 {
        let readable = self.segments.keys().next_back().copied().unwrap_or(0);
        readable.max(self.broken.iter().copied().max().unwrap_or(0))
    }

    /// Nothing was ever stored here.
    pub(crate) fn is_blank(&self) -> bool {
        self.segments.is_empty() && self.broken.is_empty() && self.checkpoints.is_empty()
    }
}

/// Whether a file that is no part of the log may lie beside it.
fn is_ignored(name: &str) -> bool {
    name.starts_with('.') || name.starts_with(ENGINE) || name == "lost+found" || name == KEYRING
}
