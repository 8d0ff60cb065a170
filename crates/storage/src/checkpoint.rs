//! Index checkpoints.
//!
//! A checkpoint is a list of blocks, each an exact copy of the index for a range of slots at an LSN
//! of its own, and a footer with the block count.

mod format;
mod stream;
mod stripes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use kvorum_core::{Hlc, KeyspaceId, Lsn, Slot};

use crate::disk::DiskFile;
use crate::encryption::{KeyId, Keyring};
use crate::index::{Index, MemoryIndex, SlotId};
use crate::parallel::Parallel;
#[cfg(test)]
pub(crate) use format::BLOCK_TARGET;
pub(crate) use format::{
    BlockBuilder, BlockWriter, ENTRY, FileHeader, Footer, Piece, put_entry, take_entry,
};
use format::{CheckpointReader, Entries, Part};
pub(crate) use stripes::{append_parity, len_with_parity};

/// The starting point of recovery: the newest checkpoint, an engine's table, or an empty index.
#[derive(Debug, Default)]
pub(crate) struct Base {
    pub(crate) index: Index,
    /// The first unit of each block, and the LSN up to which it is in the index. Sorted.
    pub(crate) ranges: Vec<(SlotId, Lsn)>,
    pub(crate) highest: Hlc,
    pub(crate) store_id: Option<u128>,
    /// The start number of the process that wrote it.
    pub(crate) start: u32,
    /// The segments there were, with their ends.
    pub(crate) segments: BTreeMap<u32, SegmentEnd>,
    /// Length of the file, or of the table.
    pub(crate) bytes: u64,
    /// The data key that it is encrypted with, if it is.
    pub(crate) key: KeyId,
    /// A bit or a block was repaired while reading it.
    pub(crate) corrected: bool,
    /// It is a table without a current journal.
    pub(crate) unjournaled: bool,
}

/// The end position of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentEnd {
    pub(crate) end: u32,
    pub(crate) last: Lsn,
}

impl Base {
    /// Reads a checkpoint; nothing if a part of it neither verifies nor can be repaired.
    ///
    /// # Errors
    /// Those of the operating system.
    pub(crate) fn load(
        file: Arc<dyn DiskFile>,
        number: u64,
        keyring: &Keyring,
        parallel: Parallel,
    ) -> io::Result<Option<Base>> {
        if let Some(base) = Base::read(Arc::clone(&file), number, keyring, parallel)? {
            return Ok(Some(base));
        }
        let Some(file) = stripes::repaired(file, number)? else { return Ok(None) };
        let base = Base::read(file, number, keyring, parallel)?;
        Ok(base.map(|base| Base { corrected: true, ..base }))
    }

    fn read(
        file: Arc<dyn DiskFile>,
        number: u64,
        keyring: &Keyring,
        parallel: Parallel,
    ) -> io::Result<Option<Base>> {
        let mut base = Base { bytes: file.size()?, ..Base::default() };
        let Some(reader) = CheckpointReader::open(file, number, keyring)? else { return Ok(None) };
        let mut blocks = Blocks::new(reader);
        let mut index = MemoryIndex::new(parallel);
        for (range, slots) in parallel.map(&mut blocks, |(range, it)| (range, it.decode())) {
            let Some(slots) = slots? else { return Ok(None) };
            base.ranges.push(range);
            slots.into_iter().for_each(|slot| index.add_loaded(slot));
        }
        Ok(blocks.finish()?.map(|(header, footer, corrected)| Base {
            corrected,
            index: Index::Memory(index),
            highest: footer.highest,
            store_id: Some(header.store_id),
            start: header.start,
            key: header.key,
            segments: footer.segments,
            ..base
        }))
    }

    /// The LSN up to which the keys of a slot are in the index.
    pub(crate) fn covers(&self, keyspace: KeyspaceId, slot: Slot) -> Lsn {
        let behind = self.ranges.partition_point(|(first, _)| *first <= (keyspace, slot));
        behind.checked_sub(1).and_then(|at| self.ranges.get(at)).map_or(Lsn(0), |(_, lsn)| *lsn)
    }

    /// The LSN up to which everything is in the index: nothing before it is replayed.
    pub(crate) fn min(&self) -> Lsn {
        self.ranges.iter().map(|(_, lsn)| *lsn).min().unwrap_or_default()
    }

    /// The newest LSN that is in the index.
    pub(crate) fn max(&self) -> Lsn {
        self.ranges.iter().map(|(_, lsn)| *lsn).max().unwrap_or_default()
    }
}

/// Whether every part of a checkpoint verifies without a correction.
///
/// # Errors
/// Those of the operating system.
pub(crate) fn verify(file: Arc<dyn DiskFile>, number: u64, keyring: &Keyring) -> io::Result<bool> {
    let Some(reader) = CheckpointReader::open(file, number, keyring)? else { return Ok(false) };
    let mut blocks = Blocks::new(reader);
    blocks.by_ref().for_each(drop);
    Ok(blocks.finish()?.is_some_and(|(.., corrected)| !corrected))
}

/// The blocks of a checkpoint, up to the first part that is none or is out of order.
struct Blocks {
    reader: CheckpointReader,
    count: u32,
    previous: Option<SlotId>,
    /// What has ended them.
    footer: io::Result<Option<Footer>>,
}

impl Blocks {
    const fn new(reader: CheckpointReader) -> Blocks {
        Blocks { reader, count: 0, previous: None, footer: Ok(None) }
    }

    /// The header and footer, if all parts belong together, and whether a bit was corrected.
    fn finish(self) -> io::Result<Option<(FileHeader, Footer, bool)>> {
        let Blocks { reader, count, footer, .. } = self;
        let footer = footer?.filter(|it| it.blocks == count && count > 0 && reader.at_end());
        Ok(footer.map(|footer| (reader.header, footer, reader.corrected())))
    }
}

impl Iterator for Blocks {
    type Item = ((SlotId, Lsn), Entries);

    fn next(&mut self) -> Option<Self::Item> {
        match self.reader.next() {
            Ok(Some(Part::Block(unit, lsn, entries))) => {
                self.count += 1;
                // The first block begins where everything begins, and each one behind the last.
                let in_order = match self.previous.replace(unit) {
                    None => unit == (KeyspaceId(0), Slot::default()),
                    Some(previous) => previous < unit,
                };
                return in_order.then_some(((unit, lsn), entries));
            }
            Ok(Some(Part::Footer(footer))) => self.footer = Ok(Some(footer)),
            Ok(None) => {}
            Err(error) => self.footer = Err(error),
        }
        None
    }
}
