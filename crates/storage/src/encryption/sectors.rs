//! Encryption of files that are overwritten in place: those of an on-disk index.
//!
//! Each sector of 512 bytes is sealed by itself, so a torn write leaves every sector old or new, as it does
//! in a plain file. A sector is written many times under one nonce, which AES-GCM-SIV allows: it shows only
//! whether the content has changed. A sector of zeros was never written, and reads as zeros.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, UnboundKey};

use super::cipher::nonce;
use super::{Keyring, derive};
use crate::disk::DiskFile;
use crate::engine::corrupted;

const SECTOR: usize = 512;
/// The bytes of the file in a sector. They are followed by the number of them that lie behind the end of
/// the file, which counts only in the last sector, and by the tag.
const PAYLOAD: usize = SEALED - 2;
const SEALED: usize = SECTOR - 16;

type Sector = [u8; SECTOR];

/// The keys that all files of one index share.
pub(super) struct SectorKeys {
    /// The first seals, and each opens.
    keys: RwLock<Arc<[LessSafeKey]>>,
    /// Held while a sector is read, changed and written.
    writing: Mutex<()>,
}

/// A file whose offsets and length are those of its plaintext.
pub(super) struct SectorFile {
    pub(super) raw: Arc<dyn DiskFile>,
    pub(super) keys: Arc<SectorKeys>,
    /// Authenticated with each sector, so that none fits into another file.
    pub(super) label: String,
}

impl SectorKeys {
    pub(super) fn new(ring: &Keyring) -> SectorKeys {
        SectorKeys { keys: RwLock::new(derive_keys(ring)), writing: Mutex::new(()) }
    }

    pub(super) fn replace(&self, ring: &Keyring) {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = derive_keys(ring);
    }

    fn current(&self) -> Arc<[LessSafeKey]> {
        Arc::clone(&self.keys.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn derive_keys(ring: &Keyring) -> Arc<[LessSafeKey]> {
    let key =
        |secret| UnboundKey::new(&AES_256_GCM_SIV, &*derive::<32>(secret, &[b"kvorum index"]));
    ring.secrets().map_while(|secret| key(secret).ok()).map(LessSafeKey::new).collect()
}

impl SectorFile {
    /// The bytes on disk of a file of this length.
    pub(super) const fn raw_len(len: u64) -> u64 {
        len.div_ceil(PAYLOAD as u64) * SECTOR as u64
    }

    /// Seals up to `most` sectors from `first` on with the active key, durably. Returns where to go on,
    /// unless that was the rest. A damaged sector stays as it is.
    pub(super) fn reseal(&self, first: usize, most: usize) -> io::Result<Option<usize>> {
        let writing = self.keys.lock();
        let keys = self.keys.current();
        let count = self.count()?;
        let mut sectors = self.read_raw(first, count.saturating_sub(first).min(most))?;
        // Holes are not written, which would take space.
        let mut start = first;
        for run in sectors.split_mut(|sector| *sector == [0; SECTOR]) {
            for (number, sector) in (start..).zip(&mut *run) {
                if self.open(&keys, number, sector) {
                    self.seal(&keys, number, sector)?;
                }
            }
            if !run.is_empty() {
                self.write_raw(start, run)?;
            }
            start += run.len() + 1;
        }
        drop(writing);
        self.raw.sync()?;
        Ok(Some(first + most).filter(|next| *next < count))
    }

    fn count(&self) -> io::Result<usize> {
        Ok(to_index(self.raw.size()?)? / SECTOR)
    }

    fn read_raw(&self, first: usize, count: usize) -> io::Result<Vec<Sector>> {
        let mut sectors = vec![[0; SECTOR]; count];
        if count > 0 {
            self.raw.read_at(sectors.as_flattened_mut(), (first * SECTOR) as u64)?;
        }
        Ok(sectors)
    }

    fn write_raw(&self, first: usize, sectors: &[Sector]) -> io::Result<()> {
        self.raw.write_at(sectors.as_flattened(), (first * SECTOR) as u64)
    }

    /// Reads and decrypts sectors.
    fn read(&self, first: usize, count: usize) -> io::Result<Vec<Sector>> {
        let mut sectors = self.read_raw(first, count)?;
        let keys = self.keys.current();
        let opens = |(number, sector)| self.open(&keys, number, sector);
        let is_intact = (first..).zip(&mut sectors).all(opens);
        if is_intact { Ok(sectors) } else { Err(corrupted("a sector of the encrypted index")) }
    }

    /// The same beside a writer, which may be changing other bytes of these sectors.
    fn read_shared(&self, first: usize, count: usize) -> io::Result<Vec<Sector>> {
        match self.read(first, count) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                let _writing = self.keys.lock();
                self.read(first, count)
            }
            sectors => sectors,
        }
    }

    /// The plaintext of a sector that is to be changed in part.
    fn existing(&self, number: usize, count: usize) -> io::Result<Sector> {
        let mut empty = [0; SECTOR];
        set_unused(&mut empty, PAYLOAD);
        Ok(self.read(number, usize::from(number < count))?.pop().unwrap_or(empty))
    }

    /// Authenticates and decrypts a sector in place, or leaves it as it is.
    fn open(&self, keys: &[LessSafeKey], number: usize, sector: &mut Sector) -> bool {
        let sealed = *sector;
        sealed == [0; SECTOR]
            || keys.iter().any(|key| {
                let opens =
                    key.open_in_place(nonce(number), Aad::from(&self.label), sector).is_ok();
                if !opens {
                    *sector = sealed;
                }
                opens
            })
    }

    fn seal(&self, keys: &[LessSafeKey], number: usize, sector: &mut Sector) -> io::Result<()> {
        let key = keys.first().ok_or(io::ErrorKind::NotFound)?;
        let (text, place) = sector.split_at_mut(SEALED);
        let tag = key.seal_in_place_separate_tag(nonce(number), Aad::from(&self.label), text);
        place.copy_from_slice(tag.map_err(io::Error::other)?.as_ref());
        Ok(())
    }
}

impl DiskFile for SectorFile {
    fn size(&self) -> io::Result<u64> {
        let count = self.count()?;
        let unused = match self.read_shared(count.saturating_sub(1), count.min(1)) {
            Ok(last) => last.first().map_or(0, unused),
            // Whoever reads that sector learns of the damage.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => 0,
            Err(error) => return Err(error),
        };
        Ok((count * PAYLOAD).saturating_sub(unused) as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let start = to_index(offset)?;
        let first = start / PAYLOAD;
        let count =
            if buffer.is_empty() { 0 } else { (start + buffer.len()).div_ceil(PAYLOAD) - first };
        let mut rest = buffer;
        let mut skipped = start % PAYLOAD;
        for sector in self.read_shared(first, count)? {
            let payload = sector.get(std::mem::take(&mut skipped)..PAYLOAD).unwrap_or_default();
            let len = copy(payload, rest);
            rest = rest.get_mut(len..).unwrap_or_default();
        }
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let _writing = self.keys.lock();
        let keys = self.keys.current();
        let count = self.count()?;
        let start = to_index(offset)?;
        let first = start / PAYLOAD;
        let mut sectors = Vec::with_capacity(bytes.len() / PAYLOAD + 2);
        let mut rest = bytes;
        let mut skipped = start % PAYLOAD;
        while !rest.is_empty() {
            let number = first + sectors.len();
            let is_whole = skipped == 0 && rest.len() >= PAYLOAD;
            let mut sector = if is_whole { [0; SECTOR] } else { self.existing(number, count)? };
            let len = copy(rest, sector.get_mut(skipped..PAYLOAD).unwrap_or_default());
            let behind = PAYLOAD - std::mem::take(&mut skipped) - len;
            let unused = unused(&sector).min(behind);
            set_unused(&mut sector, unused);
            self.seal(&keys, number, &mut sector)?;
            sectors.push(sector);
            rest = rest.get(len..).unwrap_or_default();
        }
        self.write_raw(first, &sectors)
    }

    /// A crash in between leaves the length rounded up to a whole sector.
    fn set_len(&self, len: u64) -> io::Result<()> {
        let _writing = self.keys.lock();
        self.raw.set_len(SectorFile::raw_len(len))?;
        let Some(end) = to_index(len)?.checked_sub(1) else { return Ok(()) };
        let last = end / PAYLOAD;
        let used = end % PAYLOAD + 1;
        let mut sector = self.existing(last, last + 1)?;
        sector.get_mut(used..).unwrap_or_default().fill(0);
        set_unused(&mut sector, PAYLOAD - used);
        self.seal(&self.keys.current(), last, &mut sector)?;
        self.write_raw(last, &[sector])
    }

    fn sync(&self) -> io::Result<()> {
        self.raw.sync()
    }

    fn drop_cache(&self) {
        self.raw.drop_cache();
    }
}

fn unused(sector: &Sector) -> usize {
    u16::from_le_bytes([sector[PAYLOAD], sector[PAYLOAD + 1]]).into()
}

fn set_unused(sector: &mut Sector, bytes: usize) {
    [sector[PAYLOAD], sector[PAYLOAD + 1]] = u16::try_from(bytes).unwrap_or(0).to_le_bytes();
}

/// Copies as many bytes as both have, and returns their number.
fn copy(from: &[u8], to: &mut [u8]) -> usize {
    let len = from.len().min(to.len());
    to.split_at_mut(len).0.copy_from_slice(from.split_at(len).0);
    len
}

fn to_index(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(|_| io::ErrorKind::InvalidInput.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::encryption::Secret;
    use crate::{Disk, SimDisk};

    fn ring() -> Keyring {
        Keyring::plain().with_new_key(&Secret::new([7; 32]))
    }

    fn file_of(disk: &SimDisk, contents: &[u8], label: &str) -> SectorFile {
        let raw = disk.create("file", 0).unwrap();
        raw.write_at(contents, 0).unwrap();
        SectorFile { raw, keys: Arc::new(SectorKeys::new(&ring())), label: label.to_owned() }
    }

    fn contents(file: &SectorFile) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0xff; usize::try_from(file.size()?).unwrap()];
        file.read_at(&mut bytes, 0).map(|()| bytes)
    }

    proptest! {
        #[test]
        fn behaves_like_a_plain_file(steps in prop::collection::vec((0..4_u8, 0..2500_usize, 1..1200_usize), 1..30)) {
            let file = file_of(&SimDisk::new(), &[], "a");
            let mut ring = ring();
            let mut model = Vec::new();
            for (byte, (kind, offset, len)) in (1..).zip(steps) {
                match kind {
                    0 => {
                        file.set_len(offset as u64).unwrap();
                        model.resize(offset, 0);
                    }
                    1 => {
                        ring = ring.with_new_key(&Secret::new([100 + byte; 32]));
                        file.keys.replace(&ring);
                        let mut next = Some(0);
                        while let Some(first) = next {
                            next = file.reseal(first, 2).unwrap();
                        }
                        file.keys.replace(&ring.reduced(|_| false));
                    }
                    _ => {
                        file.write_at(&vec![byte; len], offset as u64).unwrap();
                        model.resize(model.len().max(offset + len), 0);
                        model[offset..offset + len].fill(byte);
                    }
                }
                prop_assert_eq!(&contents(&file).unwrap(), &model);
                let mut part = vec![0xff; model.len() / 2];
                file.read_at(&mut part, (model.len() / 3) as u64).unwrap();
                prop_assert_eq!(&part[..], &model[model.len() / 3..][..part.len()]);
            }
        }
    }

    #[test]
    fn format_1_is_read_and_any_change_of_it_is_noticed() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/index-sectors-1");
        let text = b"0123456789".repeat(110);
        let disk = SimDisk::new();
        file_of(&disk, &[], "engine.redb").write_at(&text, 0).unwrap();
        let stored = std::fs::read(path).unwrap();
        assert_eq!(disk.contents("file").unwrap(), stored);
        assert_eq!(contents(&file_of(&disk, &stored, "engine.redb")).unwrap(), text);

        let mut flipped = stored.clone();
        flipped[600] ^= 1;
        let exchanged = [&stored[512..1024], &stored[..512], &stored[1024..]].concat();
        for (bytes, label) in
            [(flipped, "engine.redb"), (exchanged, "engine.redb"), (stored, "engine.journal")]
        {
            let error = contents(&file_of(&disk, &bytes, label)).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
    }
}
