//! Damage to a node's files.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng as _;

const BLOCK: usize = 4096;
/// The first segment version in which frames have parity.
const PARITY_VERSION: u8 = 9;

/// The extent of damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// One flipped bit, by its number in the byte.
    Bit(u8),
    /// This many overwritten bytes.
    Bytes(usize),
    /// The zeroed block around a byte.
    Block,
}

impl Damage {
    /// Damages a file at `offset`. A file that a running node has just deleted is skipped.
    ///
    /// # Panics
    /// The file cannot be written.
    pub fn at(self, file: &Path, mut offset: u64) {
        let Ok(file) = OpenOptions::new().read(true).write(true).open(file) else { return };
        let bytes = match self {
            Damage::Bit(bit) => {
                let mut byte = [0];
                file.read_at(&mut byte, offset).expect("the byte to damage");
                vec![byte[0] ^ (1 << bit)]
            }
            Damage::Bytes(len) => vec![0xa5; len],
            Damage::Block => {
                offset -= offset % BLOCK as u64;
                vec![0; BLOCK]
            }
        };
        file.write_all_at(&bytes, offset).expect("a writable file");
    }

    /// Damages every occurrence of `text` in a node's files, and zeroes the parity that would repair it.
    ///
    /// # Panics
    /// There is none.
    pub fn to_value(self, data_dir: &Path, text: &str) {
        let found = occurrences(data_dir, text);
        assert!(!found.is_empty(), "{text:?} is not in {}", data_dir.display());
        let parity: Vec<_> =
            found.iter().filter_map(|(file, at)| Some((file, parity_block(file, *at)?))).collect();
        for (file, offset) in &found {
            self.at(file, *offset);
        }
        for (file, offset) in parity {
            Damage::Block.at(file, offset);
        }
    }
}

/// Flips a random bit of a random file, nine times out of ten in a byte that is not zero. Returns
/// its position.
///
/// # Panics
/// The directory has no data.
pub fn flip_anywhere(data_dir: &Path, rng: &mut ChaCha8Rng) -> String {
    let mut below = |count: usize| rng.next_u32() as usize % count;
    let read = |file: PathBuf| Some((fs::read(&file).ok()?, file));
    let mut all: Vec<_> = files(data_dir).into_iter().filter_map(read).collect();
    let any = below(10) == 0;
    all.retain(|(bytes, _)| bytes.iter().any(|byte| any || *byte != 0));
    let (bytes, file) = &all[below(all.len())];
    let offsets = || (0..).zip(bytes).filter(|(_, byte)| any || **byte != 0);
    let (offset, _) = offsets().nth(below(offsets().count())).expect("a byte");
    let bit = u8::try_from(below(8)).expect("a bit");
    Damage::Bit(bit).at(file, offset);
    format!("bit {bit} of byte {offset} of {}", file.display())
}

/// The files and offsets at which a node stores `text`.
#[must_use]
pub fn occurrences(data_dir: &Path, text: &str) -> Vec<(PathBuf, u64)> {
    let mut found = Vec::new();
    for file in files(data_dir) {
        let bytes = fs::read(&file).unwrap_or_default();
        let offsets = memchr::memmem::find_iter(&bytes, text);
        found.extend(offsets.map(|offset| (file.clone(), offset as u64)));
    }
    found
}

/// Whether all of a node's segments have parity.
#[must_use]
pub fn has_parity(data_dir: &Path) -> bool {
    named(data_dir, |name| name.ends_with(".log")).iter().all(|segment| {
        let mut version = [0];
        let read = fs::File::open(segment).and_then(|file| file.read_exact_at(&mut version, 8));
        read.is_ok() && version[0] >= PARITY_VERSION
    })
}

/// The offset of the parity block of the frame around `offset`, in a plaintext segment with parity.
fn parity_block(file: &Path, offset: u64) -> Option<u64> {
    let segment = fs::read(file).ok().filter(|bytes| bytes[8] >= PARITY_VERSION)?;
    let mut frame = BLOCK;
    while frame as u64 <= offset {
        let header = segment.get(frame..)?.strip_prefix(b"KFRM")?;
        let records = u32::from_le_bytes(*header[8..].first_chunk()?) as usize;
        let opening = usize::from(header[4] & 1) * 64;
        frame += (40 + opening + records + 8).next_multiple_of(BLOCK) + BLOCK;
    }
    Some((frame - BLOCK) as u64)
}

/// The oldest segment of a node's log.
///
/// # Panics
/// There are fewer than two: the newest one would not be an old one.
#[must_use]
pub fn oldest_segment(data_dir: &Path) -> PathBuf {
    let mut segments = named(data_dir, |name| name.ends_with(".log"));
    assert!(segments.len() > 1, "the log has a single segment");
    segments.swap_remove(0)
}

/// The newest checkpoint of a node, if there is one.
#[must_use]
pub fn checkpoint(data_dir: &Path) -> Option<PathBuf> {
    named(data_dir, |name| name.starts_with("checkpoint-")).pop()
}

fn named(data_dir: &Path, wanted: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let mut found = files(data_dir);
    found.retain(|path| path.file_name().and_then(|name| name.to_str()).is_some_and(&wanted));
    found
}

/// All files below a directory, sorted.
fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a data directory can be listed");
    let paths = entries.map(|entry| entry.expect("an entry can be read").path());
    let mut found: Vec<PathBuf> =
        paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    found.sort();
    found
}
