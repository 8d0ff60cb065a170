//! The damage that the corruption sweep does to a disk.

use std::path::Path;

use anyhow::{Context as _, ensure};
use kvorum_storage::{Disk as _, SimDisk};

use crate::rng::Rng;

const BLOCK: usize = 4096;
/// Holds no data, so it is seldom drawn.
const DURABLE_LSN: &str = "durable-lsn";

/// Flips a bit of a random file: mostly in a byte that is not zero, and often near either end of
/// those, where the file's header and its last frame are.
pub(super) fn flip(disk: &SimDisk, rng: &mut Rng) -> anyhow::Result<String> {
    let names = disk.list()?;
    loop {
        let name = rng.pick(&names).context("the disk is empty")?;
        if name == DURABLE_LSN && rng.permille(900) {
            continue;
        }
        let any = rng.permille(100);
        let bytes = (0..).zip(disk.contents(name).unwrap_or_default());
        let used: Vec<u64> =
            bytes.filter(|(_, byte)| any || *byte != 0).map(|(at, _)| at).collect();
        let part = match rng.between(0, 5) {
            0 => used.chunks(256).next(),
            1 => used.rchunks(256).next(),
            _ => Some(used.as_slice()),
        };
        let Some(&byte) = rng.pick(part.unwrap_or_default()) else { continue };
        let bit = u8::try_from(rng.between(0, 7))?;
        ensure!(disk.flip(name, byte, bit), "cannot flip byte {byte} of {name}");
        return Ok(format!("bit {bit} of byte {byte} of {name}"));
    }
}

/// Replaces a used block of a random file, often one of its first or last. It becomes zeros, what was
/// at its offset in the `earlier` disk (stale), or another block of this disk (misdirected).
pub(super) fn spoil_block(
    disk: &SimDisk,
    earlier: &SimDisk,
    rng: &mut Rng,
) -> anyhow::Result<String> {
    loop {
        let (name, index, old) = used_block(disk, rng)?;
        let (kind, mut new) = match rng.between(0, 2) {
            0 => ("zeroed", Vec::new()),
            1 => {
                // A file that is new since then may have been any segment before.
                let names = earlier.list()?;
                let former = names.iter().find(|it| **it == name).or_else(|| rng.pick(&names));
                let bytes = former.and_then(|former| earlier.contents(former)).unwrap_or_default();
                ("stale", bytes.chunks(BLOCK).nth(index).unwrap_or_default().to_vec())
            }
            _ => ("misdirected", used_block(disk, rng)?.2),
        };
        new.resize(old.len(), 0);
        if new != old {
            disk.overwrite(&name, index * BLOCK, &new);
            return Ok(format!("{kind} block {index} of {name}"));
        }
    }
}

/// The file, index and content of a block that is not blank. Spare segments are seldom drawn.
fn used_block(disk: &SimDisk, rng: &mut Rng) -> anyhow::Result<(String, usize, Vec<u8>)> {
    let names = disk.list()?;
    loop {
        let name = rng.pick(&names).context("the disk is empty")?;
        if (name.starts_with("free") || name == DURABLE_LSN) && rng.permille(900) {
            continue;
        }
        let bytes = disk.contents(name).unwrap_or_default();
        let blocks = bytes.chunks(BLOCK).enumerate();
        let used: Vec<_> = blocks.filter(|(_, block)| block.iter().any(|it| *it != 0)).collect();
        let part = match rng.between(0, 5) {
            0 => used.chunks(3).next(),
            1 => used.rchunks(5).next(),
            _ => Some(used.as_slice()),
        };
        if let Some((index, block)) = rng.pick(part.unwrap_or_default()) {
            return Ok((name.clone(), *index, block.to_vec()));
        }
    }
}

/// Takes the frames of every segment back to what they were in the `earlier` disk.
pub(super) fn revert_segments(disk: &SimDisk, earlier: &SimDisk) -> anyhow::Result<()> {
    let is_segment = |name: &String| Path::new(name).extension().is_some_and(|it| it == "log");
    for name in disk.list()?.into_iter().filter(is_segment) {
        let len = disk.contents(&name).unwrap_or_default().len();
        let bytes = earlier.contents(&name).unwrap_or_else(|| vec![0; len]);
        let frames = bytes.get(BLOCK..len.saturating_sub(BLOCK));
        disk.overwrite(&name, BLOCK, frames.context("a segment has changed its length")?);
    }
    Ok(())
}

/// Overwrites the start of every copy of a value in a plaintext log, and the parity of its frames.
pub(super) fn destroy_value(disk: &SimDisk, value: &[u8]) -> anyhow::Result<()> {
    for name in disk.list()? {
        let bytes = disk.contents(&name).unwrap_or_default();
        for at in memchr::memmem::find_iter(&bytes, value) {
            disk.overwrite(&name, at, &[0xa5; 8]);
            if let Some(parity) = parity_block(&bytes, at) {
                disk.overwrite(&name, parity, &[0; BLOCK]);
            }
        }
    }
    Ok(())
}

/// The offset of the parity block of the frame around `offset`, in a segment that has parity.
fn parity_block(segment: &[u8], offset: usize) -> Option<usize> {
    let mut frame = BLOCK;
    while frame <= offset {
        let header = segment.get(frame..)?.strip_prefix(b"KFRM")?;
        let records = u32::from_le_bytes(*header.get(8..)?.first_chunk()?) as usize;
        let opening = usize::from(header.get(4)? & 1) * 64;
        frame += (40 + opening + records + 8).next_multiple_of(BLOCK) + BLOCK;
    }
    Some(frame - BLOCK)
}
