//! Parity for checkpoints, which are the only record of the keys in the log before them.
//!
//! The file is padded to whole blocks. For each group of [`GROUP`] blocks, the two blocks that make it
//! a [stripe](crate::parity) follow at the end. They cover the bytes on disk, so they need no key.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use crate::checksum;
use crate::disk::DiskFile;
use crate::log::BLOCK;
use crate::parity::{self, Repair};

/// Bytes of a group.
const GROUP: u64 = 256 * BLOCK as u64;
/// Bytes of a group's checksum block and parity block.
const TRAILER: u64 = 2 * BLOCK as u64;

/// The length of a checkpoint of `len` bytes with its parity.
pub(crate) const fn len_with_parity(len: u64) -> u64 {
    len.next_multiple_of(BLOCK as u64) + len.div_ceil(GROUP) * TRAILER
}

/// Appends parity to a complete checkpoint.
///
/// # Errors
/// Those of the operating system.
pub(crate) fn append_parity(file: &dyn DiskFile, number: u64) -> io::Result<()> {
    let len = file.size()?;
    let mut appended = vec![0; (len.next_multiple_of(BLOCK as u64) - len) as usize];
    for group in 0..len.div_ceil(GROUP) {
        let mut stripe = vec![0; GROUP.min(len - group * GROUP) as usize];
        file.read_at(&mut stripe, group * GROUP)?;
        let padded = stripe.len().next_multiple_of(BLOCK);
        stripe.resize(padded, 0);
        parity::append(&mut stripe, BLOCK, seed(number, group));
        appended.extend(stripe.drain(padded..));
    }
    file.write_at(&appended, len)
}

/// A read-only view of a checkpoint with its bad blocks rebuilt. `None` if parity finds none.
///
/// # Errors
/// Those of the operating system.
pub(super) fn repaired(
    file: Arc<dyn DiskFile>,
    number: u64,
) -> io::Result<Option<Arc<dyn DiskFile>>> {
    let size = file.size()?;
    let groups = size.div_ceil(GROUP + TRAILER);
    let len = size.saturating_sub(groups * TRAILER);
    if len_with_parity(len) != size {
        return Ok(None);
    }
    let mut blocks = BTreeMap::new();
    for group in 0..groups {
        let data_len = GROUP.min(len - group * GROUP) as usize;
        let mut stripe = vec![0; data_len + TRAILER as usize];
        let (data, trailer) = stripe.split_at_mut(data_len);
        file.read_at(data, group * GROUP)?;
        file.read_at(trailer, len + group * TRAILER)?;
        if let Repair::Repaired(index) = parity::repair(&mut stripe, BLOCK, seed(number, group))
            && let Some(block) = stripe.chunks(BLOCK).take(data_len / BLOCK).nth(index)
        {
            blocks.insert(group * GROUP + (index * BLOCK) as u64, block.to_vec());
        }
    }
    Ok((!blocks.is_empty()).then(|| Arc::new(Repaired { file, blocks }) as Arc<dyn DiskFile>))
}

fn seed(number: u64, group: u64) -> u32 {
    checksum::hash(group as u32, &number.to_le_bytes())
}

/// A file, and the blocks that replace its bad ones, by offset.
struct Repaired {
    file: Arc<dyn DiskFile>,
    blocks: BTreeMap<u64, Vec<u8>>,
}

impl DiskFile for Repaired {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_at(buffer, offset)?;
        let first = offset - offset % BLOCK as u64;
        for (&start, block) in self.blocks.range(first..offset + buffer.len() as u64) {
            let into = buffer.iter_mut().skip(start.saturating_sub(offset) as usize);
            let from = block.iter().skip(offset.saturating_sub(start) as usize);
            into.zip(from).for_each(|(into, from)| *into = *from);
        }
        Ok(())
    }

    fn write_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn drop_cache(&self) {
        self.file.drop_cache();
    }
}
