//! Segment files: names, headers and incarnations.

use bytes::BufMut;
use kvorum_core::Lsn;
use kvorum_core::codec::{Reader, set_u32};
use kvorum_core::format::{Format, SEGMENT, UnknownFormat};

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::BLOCK;
use super::live_bitmap::LiveBitmap;
use crate::disk::DiskFile;
use crate::encryption::{BlockFile, Incarnation, KeyId, Keyring};
use crate::engine::EngineKind;

const MAGIC: u64 = u64::from_le_bytes(*b"kvorumlg");
/// The end of what the first checksum covers. No version may move it or the checksum: older releases
/// rely on both to tell a newer segment from a corrupt one, which they would delete.
const HEADER: usize = 64;
/// The end of the id of the data key. From version 3 on, a checksum of the whole header follows.
const ENCRYPTED_HEADER: usize = 72;
/// The one version whose first checksum covers the id of the data key too.
const ENCRYPTED_V2: u32 = 2;
const SUFFIX: &str = ".log";
const FREE: &str = "free-";

/// The first version in which frames and checkpoints have parity.
const PARITY_VERSION: u8 = 9;
/// The last version without it.
pub(crate) const NO_PARITY_VERSION: u8 = 8;

/// Where the first frame of a segment begins.
pub(crate) const DATA: usize = BLOCK;

/// The file name of a segment.
pub(crate) fn name(number: u32) -> String {
    format!("{number:010}{SUFFIX}")
}

/// The number of the segment with this file name. There is always a next one, so the highest is none.
pub(crate) fn number(file: &str) -> Option<u32> {
    let number = file.strip_suffix(SUFFIX)?.parse().ok()?;
    (number != 0 && number != u32::MAX && name(number) == file).then_some(number)
}

/// The file name of a spare segment.
pub(crate) fn spare_name(number: u64) -> String {
    format!("{FREE}{number:010}")
}

/// The number of the spare segment with this file name.
pub(crate) fn spare_number(file: &str) -> Option<u64> {
    let number = file.strip_prefix(FREE)?.parse().ok()?;
    (number != u64::MAX && spare_name(number) == file).then_some(number)
}

/// The header stored in the first and last block of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    /// The format version. Older ones are decoded as [`NO_PARITY_VERSION`], which can express them.
    pub(crate) version: u8,
    pub(crate) number: u32,
    /// Random, new in every incarnation of the file.
    pub(crate) epoch: u128,
    /// The same in all files of a store.
    pub(crate) store_id: u128,
    /// The start number of the process that began this incarnation.
    pub(crate) start: u32,
    /// Length of the file.
    pub(crate) bytes: u32,
    /// Where the index of the store is.
    pub(crate) engine: EngineKind,
    /// The data key that its blocks are encrypted with, if they are.
    pub(crate) key: KeyId,
}

/// A failure to decode a segment header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderError {
    /// It does not verify.
    Invalid,
    /// It verifies and is of this other format.
    Format(UnknownFormat),
}

impl SegmentHeader {
    /// What this incarnation is written with; nothing if its key is not in the keyring.
    pub(crate) fn incarnation(&self, keyring: &Keyring) -> Option<Incarnation> {
        let block = self.encode();
        let mut incarnation =
            keyring.incarnation(self.key, SegmentHeader::body(&block), self.seed())?;
        incarnation.parity = self.version >= PARITY_VERSION;
        Some(incarnation)
    }

    /// What a new segment is written with, whose key is the active one.
    pub(crate) fn new_incarnation(&self, keyring: &Keyring) -> Incarnation {
        let mut incarnation =
            keyring.new_incarnation(SegmentHeader::body(&self.encode()), self.seed());
        incarnation.parity = self.version >= PARITY_VERSION;
        incarnation
    }

    /// What makes the key of an encrypted segment another one than that of any other.
    fn body(block: &[u8]) -> &[u8] {
        block.get(16..ENCRYPTED_HEADER).unwrap_or_default()
    }

    /// The seed of all checksums of this incarnation, unless it is encrypted.
    fn seed(&self) -> u32 {
        crc32c::crc32c(&self.epoch.to_le_bytes())
    }

    /// Where the last block begins, which no frame reaches. Like all offsets but those of headers
    /// it counts what blocks of this incarnation hold.
    pub(crate) fn data_end(&self, incarnation: &Incarnation) -> usize {
        DATA + (self.bytes as usize / BLOCK - 2) * incarnation.block()
    }

    fn encode(&self) -> Vec<u8> {
        let format = u32::from(self.version);
        let mut block = Vec::with_capacity(BLOCK);
        block.put_u64_le(MAGIC);
        block.put_u32_le(format);
        block.put_u32_le(0);
        block.put_u32_le(self.number);
        block.put_u32_le(self.start);
        block.put_u128_le(self.epoch);
        block.put_u128_le(self.store_id);
        block.put_u32_le(self.bytes);
        block.put_u32_le(self.engine.code());
        block.put_u64_le(self.key.0);
        let sum = crc32c::crc32c(block.get(16..HEADER).unwrap_or_default());
        set_u32(&mut block, 12, crc32c::crc32c_append(sum, &format.to_le_bytes()));
        block.put_u32_le(crc32c::crc32c(&block));
        block.resize(BLOCK, 0);
        block
    }

    pub(crate) fn decode(block: &[u8]) -> Result<SegmentHeader, HeaderError> {
        let read = || {
            let mut reader = Reader::new(block);
            if reader.u64().ok()? != MAGIC {
                return None;
            }
            let format = reader.u32().ok()?;
            let sum = reader.u32().ok()?;
            let len = if format == ENCRYPTED_V2 { ENCRYPTED_HEADER } else { HEADER };
            let body = crc32c::crc32c(block.get(16..len)?);
            if crc32c::crc32c_append(body, &format.to_le_bytes()) != sum {
                return None;
            }
            if let Err(unknown) = SEGMENT.check(format) {
                return Some(Err(HeaderError::Format(unknown)));
            }
            let number = reader.u32().ok()?;
            let start = reader.u32().ok()?;
            let epoch = reader.u128().ok()?;
            let store_id = reader.u128().ok()?;
            let bytes = reader.u32().ok()?;
            let engine = reader.u32().ok()?;
            let key = KeyId(reader.u64().ok()?);
            if format > ENCRYPTED_V2
                && reader.u32().ok()? != crc32c::crc32c(block.get(..ENCRYPTED_HEADER)?)
            {
                return None;
            }
            // Version 1 has no key id, and no checksum covers those bytes.
            let key = if format < ENCRYPTED_V2 { KeyId::NONE } else { key };
            // An engine that this kvorum does not know is a later format, and no corruption.
            let Some(engine) = EngineKind::from_code(engine) else {
                let format = Format { name: "index engine", oldest: 0, current: 3 };
                return Some(Err(HeaderError::Format(UnknownFormat { format, found: engine })));
            };
            // There is room for both headers, and there will be another start.
            let possible = (bytes as usize).is_multiple_of(BLOCK) && bytes as usize >= 2 * BLOCK;
            let version = u8::try_from(format).ok()?.max(NO_PARITY_VERSION);
            let header =
                SegmentHeader { version, number, epoch, store_id, start, bytes, engine, key };
            (possible && start != u32::MAX).then_some(Ok(header))
        };
        read().unwrap_or(Err(HeaderError::Invalid))
    }

    /// Writes both copies.
    pub(crate) fn write(&self, file: &dyn DiskFile) -> io::Result<()> {
        let block = self.encode();
        file.write_at(&block, 0)?;
        file.write_at(&block, u64::from(self.bytes) - BLOCK as u64)
    }

    /// Whether both copies verify and agree.
    pub(crate) fn is_intact(file: &dyn DiskFile) -> io::Result<bool> {
        let mut block = vec![0; BLOCK];
        file.read_at(&mut block, 0)?;
        let first = SegmentHeader::decode(&block);
        file.read_at(&mut block, file.size()?.saturating_sub(BLOCK as u64))?;
        Ok(first.is_ok() && first == SegmentHeader::decode(&block))
    }

    /// Reads the header of segment `number` from whichever copy verifies. A stale or misdirected
    /// block may hold the valid header of another segment. The file may have been truncated.
    pub(crate) fn read(
        file: &dyn DiskFile,
        number: u32,
    ) -> io::Result<Result<SegmentHeader, HeaderError>> {
        let mut found: Option<SegmentHeader> = None;
        let size = file.size()?;
        let mut marker = Err(HeaderError::Invalid);
        let mut block = vec![0; BLOCK];
        let mut versions = Vec::new();
        for offset in [0, size.saturating_sub(BLOCK as u64)] {
            if size < BLOCK as u64 {
                break;
            }
            file.read_at(&mut block, offset)?;
            match SegmentHeader::decode(&block) {
                Ok(header) if header.number == number && u64::from(header.bytes) >= size => {
                    // A number is used again after a start that did not finish.
                    found = found.filter(|other| other.start >= header.start).or(Some(header));
                }
                Err(HeaderError::Format(format)) => marker = Err(HeaderError::Format(format)),
                _ => {
                    let mut reader = Reader::new(&block);
                    versions.push(
                        reader
                            .u64()
                            .ok()
                            .filter(|magic| *magic == MAGIC)
                            .and_then(|_| reader.u32().ok()),
                    );
                }
            }
        }
        if let Some(header) = found {
            return Ok(Ok(header));
        }
        // Corruption does not write the same version into both copies.
        if let [Some(first), Some(second)] = *versions
            && first == second
            && size > BLOCK as u64
            && let Err(unknown) = SEGMENT.check(first)
        {
            marker = Err(HeaderError::Format(unknown));
        }
        Ok(marker)
    }
}

/// A segment that holds, or is about to hold, a part of the log.
#[derive(Clone)]
pub(crate) struct Segment {
    /// Open for reading; absent until the segment is initialized.
    pub(crate) file: Option<BlockFile>,
    pub(crate) header: SegmentHeader,
    pub(crate) incarnation: Incarnation,
    /// The offset behind the last frame.
    pub(crate) end: u32,
    /// The LSN of the newest record.
    pub(crate) last: Lsn,
    /// Bytes of records that the index points to.
    pub(crate) live_bytes: u64,
    /// How many records the index points to.
    pub(crate) live: u64,
    /// Where those begin, for a recent segment that this process has written. It may include cleared ones.
    pub(crate) live_bitmap: Option<LiveBitmap>,
    /// The newest record that took an entry of the index away from here.
    pub(crate) left_at: Lsn,
    /// It is to be compacted however full it is: it is damaged, or has records without hashes.
    pub(crate) rewrite: bool,
    /// A correction in it has been counted.
    pub(crate) corrected: bool,
    /// A read has met damage that parity cannot repair.
    pub(crate) repair_failed: Arc<AtomicBool>,
}

impl Segment {
    pub(crate) fn new(
        header: SegmentHeader,
        incarnation: Incarnation,
        file: Option<BlockFile>,
    ) -> Segment {
        Segment {
            file,
            header,
            incarnation,
            end: DATA as u32,
            last: Lsn(0),
            live_bytes: 0,
            live: 0,
            live_bitmap: None,
            left_at: Lsn(0),
            rewrite: false,
            corrected: false,
            repair_failed: Arc::default(),
        }
    }

    /// The index now points to the record of this length at `offset`.
    pub(crate) fn enter(&mut self, offset: u32, bytes: usize) {
        self.live += 1;
        self.live_bytes += bytes as u64;
        if let Some(bitmap) = &mut self.live_bitmap {
            bitmap.set(offset, true);
        }
    }

    /// The record at `at` has taken the index entry away from the record of this length at `offset`.
    pub(crate) fn leave(&mut self, offset: u32, bytes: usize, at: Lsn) {
        if let Some(bitmap) = &mut self.live_bitmap {
            bitmap.set(offset, false);
        }
        self.left_at = at;
        self.live = self.live.saturating_sub(1);
        self.live_bytes = self.live_bytes.saturating_sub(bytes as u64);
    }

    /// Whether frames reach as far as the end of a record of this length.
    pub(crate) fn holds(&self, offset: u32, len: u64) -> bool {
        u64::from(offset) + len <= u64::from(self.end)
    }

    /// Where the last block begins, which no frame reaches.
    pub(crate) fn data_end(&self) -> usize {
        self.header.data_end(&self.incarnation)
    }

    /// Bytes of frames, padding included.
    pub(crate) fn used(&self) -> u64 {
        u64::from(self.end).saturating_sub(DATA as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, SimDisk};

    #[test]
    fn header_survives_one_corrupt_copy_not_two() {
        let disk = SimDisk::new();
        let bytes = 64 << 10;
        for key in [KeyId::NONE, KeyId(9)] {
            let epoch = 5;
            let store_id = 7;
            let engine = EngineKind::Redb;
            let header = SegmentHeader {
                version: SEGMENT.current,
                number: 3,
                epoch,
                store_id,
                start: 2,
                bytes,
                engine,
                key,
            };
            let file = disk.create("a", u64::from(bytes)).unwrap();
            header.write(&*file).unwrap();
            assert_eq!(SegmentHeader::read(&*file, 3).unwrap(), Ok(header));
            disk.flip("a", 20, 3);
            assert_eq!(SegmentHeader::read(&*file, 3).unwrap(), Ok(header));
            disk.flip("a", u64::from(bytes) - 4096 + 40, 3);
            assert_eq!(SegmentHeader::read(&*file, 3).unwrap(), Err(HeaderError::Invalid));
        }
    }

    /// This is how b5e232b decides that a segment is newer and not corrupt.
    #[test]
    fn first_release_recognizes_newer_header_as_intact() {
        for key in [KeyId::NONE, KeyId(9)] {
            let epoch = 5;
            let store_id = 7;
            let engine = EngineKind::Log;
            let block = SegmentHeader {
                version: SEGMENT.current,
                number: 3,
                epoch,
                store_id,
                start: 2,
                bytes: 8192,
                engine,
                key,
            }
            .encode();
            let sum = crc32c::crc32c_append(crc32c::crc32c(&block[16..64]), &block[8..12]);
            assert_eq!((&block[..8], &block[12..16]), (&b"kvorumlg"[..], &sum.to_le_bytes()[..]));
            assert!(block[8] > 2);
            for byte in 0..ENCRYPTED_HEADER {
                let mut flipped = block.clone();
                flipped[byte] ^= 4;
                assert_eq!(SegmentHeader::decode(&flipped), Err(HeaderError::Invalid), "{byte}");
            }
        }
    }

    #[test]
    fn names_round_trip() {
        assert_eq!(number(&name(17)), Some(17));
        assert_eq!(number("17.log"), None);
        assert_eq!(number("0000000000.log"), None);
        assert_eq!(spare_number(&spare_name(4)), Some(4));
        assert_eq!(spare_number("free-x"), None);
    }

    #[test]
    fn behind_every_number_there_is_another_one() {
        assert_eq!((number(&name(u32::MAX)), spare_number(&spare_name(u64::MAX))), (None, None));
        let epoch = 5;
        let store_id = 7;
        let engine = EngineKind::Log;
        let key = KeyId::NONE;
        let whole = SegmentHeader {
            version: SEGMENT.current,
            number: 3,
            epoch,
            store_id,
            start: 2,
            bytes: 8192,
            engine,
            key,
        };
        assert_eq!(SegmentHeader::decode(&whole.encode()), Ok(whole));
        for header in [
            SegmentHeader { start: u32::MAX, ..whole },
            SegmentHeader { bytes: 4096, ..whole },
            SegmentHeader { bytes: 8193, ..whole },
        ] {
            assert_eq!(SegmentHeader::decode(&header.encode()), Err(HeaderError::Invalid));
        }
    }
}
