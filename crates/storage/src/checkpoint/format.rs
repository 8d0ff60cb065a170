//! The checkpoint file format: header, blocks, footer.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::BufMut;
use kvorum_core::codec::{Reader, set_u32};
use kvorum_core::format::{CHECKPOINT, UnknownFormat};
use kvorum_core::{Header, Hlc, KeyspaceId, Lsn, Slot, ValueType, Version, Writer};
use xxhash_rust::xxh3::Xxh3;

use super::stream::{Extent, Payload, WINDOW};
use super::{SegmentEnd, len_with_parity};
use crate::checksum;
use crate::disk::DiskFile;
use crate::encryption::{BlockFile, Incarnation, KeyId, Keyring};
use crate::index::{Address, Entry, LoadedSlot, MAX_BUILT, Row, SlotId, SlotIndex};
use crate::log::{self, MAX_LSN};

/// The first version with hashes. Odd versions are plain and even ones encrypted.
const HASHED_FORMAT: u32 = 3;
/// The first version in which the length of a block has 48 bits instead of 32.
const LONG_FORMAT: u32 = 5;
/// A longer part is not read into memory to correct a bit; parity repairs it.
const MAX_CORRECTED: u32 = 256 << 20;
const MAGIC: u64 = u64::from_le_bytes(*b"kvorumcp");
const BLOCK: u32 = u32::from_le_bytes(*b"KCPB");
const FOOTER: u32 = u32::from_le_bytes(*b"KCPE");
/// Length of the file's header.
const HEADER: usize = 48;
/// Length of the header of an encrypted file; a whole block is its own.
const ENCRYPTED_HEADER: usize = 72;
/// Length of what stands before the payload of a block or the footer.
const FRONT: usize = 32;
/// Length of what stands before the entries of a slot.
const SLOT_HEAD: usize = 12;
/// Length of the end of a segment in the footer.
const SEGMENT_END: usize = 16;
/// Length of an entry without its key.
pub(crate) const ENTRY: usize = 40;
/// A block ends with the slot that makes it longer than this.
pub(crate) const BLOCK_TARGET: usize = 256 << 10;

/// The header of a checkpoint file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileHeader {
    pub(crate) format: u32,
    /// The number of the checkpoint, as in its name.
    pub(crate) number: u64,
    pub(crate) store_id: u128,
    /// The start number of the process that wrote it.
    pub(crate) start: u32,
    /// Random, new for each file; only where the file is encrypted.
    pub(crate) epoch: u128,
    /// The data key that the file is encrypted with, if it is.
    pub(crate) key: KeyId,
}

impl FileHeader {
    /// The version of a new file. The previous release reads it unless `new_formats` are allowed.
    pub(crate) fn format_for(key: KeyId, new_formats: bool) -> u32 {
        (if new_formats { LONG_FORMAT } else { HASHED_FORMAT }) + u32::from(key != KeyId::NONE)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let encrypted = self.key != KeyId::NONE;
        let mut out = Vec::with_capacity(log::BLOCK);
        out.put_u64_le(MAGIC);
        out.put_u32_le(self.format);
        out.put_u32_le(0);
        out.put_u128_le(self.store_id);
        out.put_u64_le(self.number);
        out.put_u32_le(self.start);
        out.put_u32_le(0);
        if encrypted {
            out.put_u128_le(self.epoch);
            out.put_u64_le(self.key.0);
        }
        let sum = header_sum(&out);
        set_u32(&mut out, 12, sum);
        if encrypted {
            out.resize(log::BLOCK, 0);
        }
        out
    }

    /// Tells a checkpoint of an unknown version from a corrupt one, which recovery deletes.
    pub(crate) fn check_version(file: &dyn DiskFile) -> io::Result<Result<(), UnknownFormat>> {
        let mut bytes = [0; ENCRYPTED_HEADER];
        if file.size()? >= bytes.len() as u64 {
            file.read_at(&mut bytes, 0)?;
        }
        let mut reader = Reader::new(&bytes);
        let (Ok(MAGIC), Ok(version), sum) = (reader.u64(), reader.u32(), reader.u32().ok()) else {
            return Ok(Ok(()));
        };
        let intact =
            [HEADER, ENCRYPTED_HEADER].iter().any(|&len| bytes.get(..len).map(header_sum) == sum);
        Ok(if intact { CHECKPOINT.check(version) } else { Ok(()) })
    }

    fn decode(bytes: &[u8], number: u64) -> Option<FileHeader> {
        let mut reader = Reader::new(bytes);
        let magic = reader.u64().ok()?;
        let format = reader.u32().ok()?;
        let sum = reader.u32().ok()?;
        let store_id = reader.u128().ok()?;
        let at = reader.u64().ok()?;
        let start = reader.u32().ok()?;
        let reserved = reader.u32().ok()?;
        CHECKPOINT.check(format).ok()?;
        let (len, epoch, key) = if format.is_multiple_of(2) {
            (ENCRYPTED_HEADER, reader.u128().ok()?, KeyId(reader.u64().ok()?))
        } else {
            (HEADER, 0, KeyId::NONE)
        };
        let valid = magic == MAGIC && at == number && reserved == 0 && start != u32::MAX;
        let header = FileHeader { format, number, store_id, start, epoch, key };
        (valid && sum == header_sum(bytes.get(..len)?)).then_some(header)
    }

    /// What the file is written with; nothing if its key is not in the keyring.
    pub(crate) fn incarnation(&self, keyring: &Keyring) -> Option<Incarnation> {
        keyring.incarnation(self.key, FileHeader::body(&self.encode()), self.seed())
    }

    /// What a new file is written with, whose key is the active one.
    pub(crate) fn new_incarnation(&self, keyring: &Keyring) -> Incarnation {
        keyring.new_incarnation(FileHeader::body(&self.encode()), self.seed())
    }

    /// What makes the key of an encrypted file another one than that of any other.
    fn body(encoded: &[u8]) -> &[u8] {
        encoded.get(16..ENCRYPTED_HEADER).unwrap_or_default()
    }

    /// The seed of all checksums behind the header, unless the file is encrypted: nothing of
    /// another checkpoint verifies.
    fn seed(&self) -> u32 {
        let sum = crc32c::crc32c(&self.store_id.to_le_bytes());
        crc32c::crc32c_append(sum, &self.number.to_le_bytes())
    }
}

/// Of everything but itself.
fn header_sum(header: &[u8]) -> u32 {
    let front = crc32c::crc32c(header.get(..12).unwrap_or_default());
    crc32c::crc32c_append(front, header.get(16..).unwrap_or_default())
}

/// Bytes of a checkpoint, and their offset in its file.
#[derive(Debug)]
pub(crate) struct Piece {
    pub(crate) offset: u64,
    pub(crate) bytes: Vec<u8>,
}

/// Collects the slots of a block.
#[derive(Debug)]
pub(crate) struct BlockBuilder {
    bytes: Vec<u8>,
    slots: u32,
    /// The length of the payload, with the keys that are only announced.
    len: usize,
}

impl BlockBuilder {
    pub(crate) fn new() -> BlockBuilder {
        BlockBuilder { bytes: vec![0; FRONT], slots: 0, len: 0 }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.slots == 0
    }

    pub(crate) const fn is_full(&self) -> bool {
        FRONT + self.len > BLOCK_TARGET
    }

    /// Adds all keys of a slot.
    pub(crate) fn add(&mut self, id: SlotId, keys: &SlotIndex) {
        self.announce(id, keys);
        self.bytes.reserve(FRONT + self.len - self.bytes.len());
        keys.range(b"", None)
            .for_each(|(key, entry)| put_entry(&mut self.bytes, key.as_slice(), entry));
    }

    /// Adds a last slot, whose keys go to [`BlockWriter::add_key`] in order.
    pub(crate) fn announce(&mut self, (keyspace, slot): SlotId, keys: &SlotIndex) {
        self.slots += 1;
        self.len += SLOT_HEAD + keys.len() * ENTRY + keys.key_bytes();
        self.bytes.put_u32_le(keyspace.0);
        self.bytes.put_u16_le(slot.get());
        self.bytes.put_u16_le(0);
        self.bytes.put_u32_le(u32::try_from(keys.len()).unwrap_or(u32::MAX));
    }

    /// Begins to write the block at `offset`, as the state of the slots from `first` on at `lsn`.
    pub(crate) fn begin(
        mut self,
        first: SlotId,
        lsn: Lsn,
        offset: u64,
        incarnation: &Incarnation,
    ) -> BlockWriter {
        let mut front = self.bytes.as_mut_slice();
        front.put_u32_le(BLOCK);
        front.put_u32_le(0);
        front.put_u32_le(self.len as u32);
        front.put_u32_le(self.slots);
        front.put_u64_le(lsn.0);
        front.put_u32_le(first.0.0);
        front.put_u16_le(first.1.get());
        front.put_u16_le(((self.len as u64) >> u32::BITS) as u16);
        BlockWriter::new(self.bytes, offset, incarnation)
    }
}

/// Writes a block or the footer in pieces, so that a large slot is never held in memory. The first disk
/// block goes last: it has the CRC of all others, and an encrypted one can be written only once.
pub(crate) struct BlockWriter {
    head: Option<Piece>,
    rest: Piece,
    /// How much of `rest` the checksums need no more.
    summed: usize,
    crc: u32,
    hash: Box<Xxh3>,
}

impl BlockWriter {
    /// `bytes` begin with the front, without its CRC.
    fn new(bytes: Vec<u8>, offset: u64, incarnation: &Incarnation) -> BlockWriter {
        let hash = Box::new(Xxh3::with_seed(incarnation.seed.into()));
        BlockWriter {
            head: None,
            rest: Piece { offset, bytes },
            summed: 8,
            crc: incarnation.seed,
            hash,
        }
    }

    pub(crate) fn add_key(&mut self, key: &[u8], entry: &Entry) {
        put_entry(&mut self.rest.bytes, key, entry);
    }

    /// Takes the disk blocks that are full.
    pub(crate) fn take_piece(&mut self, incarnation: &Incarnation) -> Piece {
        self.sum();
        let block = incarnation.block();
        if self.head.is_none() && self.summed >= block {
            self.head = Some(self.take(block));
        }
        self.take(self.summed / block * block)
    }

    /// The last pieces. The first of them ends the block, padded if disk blocks have to be whole.
    pub(crate) fn finish(mut self, incarnation: &Incarnation) -> Vec<Piece> {
        self.sum();
        self.rest.bytes.put_u32_le(self.hash.digest() as u32);
        self.sum();
        self.rest.bytes.resize(incarnation.padded(self.summed), 0);
        set_u32(&mut self.head.as_mut().unwrap_or(&mut self.rest).bytes, 4, self.crc);
        std::iter::once(self.rest).chain(self.head).collect()
    }

    fn sum(&mut self) {
        let new = self.rest.bytes.get(self.summed..).unwrap_or_default();
        self.crc = crc32c::crc32c_append(self.crc, new);
        self.hash.update(new);
        self.summed = self.rest.bytes.len();
    }

    fn take(&mut self, len: usize) -> Piece {
        let offset = self.rest.offset + len as u64;
        let rest = Piece { offset, bytes: self.rest.bytes.split_off(len) };
        self.summed -= len;
        std::mem::replace(&mut self.rest, rest)
    }
}

/// The footer of a checkpoint file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Footer {
    pub(crate) blocks: u32,
    pub(crate) highest: Hlc,
    pub(crate) segments: BTreeMap<u32, SegmentEnd>,
}

impl Footer {
    pub(crate) fn encode(&self, incarnation: &Incarnation) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_u32_le(FOOTER);
        bytes.put_u32_le(0);
        bytes.put_u32_le(u32::try_from(self.segments.len() * SEGMENT_END).unwrap_or(u32::MAX));
        bytes.put_u32_le(self.blocks);
        bytes.put_u64_le(self.highest.0);
        bytes.put_u64_le(0);
        for (segment, end) in &self.segments {
            bytes.put_u32_le(*segment);
            bytes.put_u32_le(end.end);
            bytes.put_u64_le(end.last.0);
        }
        let pieces = BlockWriter::new(bytes, 0, incarnation).finish(incarnation);
        pieces.into_iter().flat_map(|piece| piece.bytes).collect()
    }

    fn decode(front: &Prefix, payload: &[u8]) -> Option<Footer> {
        let mut reader = Reader::new(payload);
        let mut segments = BTreeMap::new();
        while !reader.0.is_empty() {
            let segment = reader.u32().ok()?;
            let end = SegmentEnd { end: reader.u32().ok()?, last: Lsn(reader.u64().ok()?) };
            segments.insert(segment, Some(end).filter(|end| end.last <= MAX_LSN)?);
        }
        Some(Footer { blocks: front.count, highest: Hlc(front.number), segments })
    }
}

/// The prefix of a payload.
struct Prefix {
    magic: u32,
    len: usize,
    count: u32,
    /// The LSN of a block, the highest clock reading of the footer.
    number: u64,
    unit: SlotId,
}

impl Prefix {
    fn decode(bytes: &[u8], format: u32) -> Option<Prefix> {
        let mut reader = Reader::new(bytes);
        let magic = reader.u32().ok()?;
        let _sum = reader.u32().ok()?;
        let low = u64::from(reader.u32().ok()?);
        let count = reader.u32().ok()?;
        let number = reader.u64().ok()?;
        let unit = (KeyspaceId(reader.u32().ok()?), Slot::new(reader.u16().ok()?)?);
        let high = u64::from(reader.u16().ok()?);
        let len = usize::try_from(high << u32::BITS | low).ok()?;
        (high == 0 || format >= LONG_FORMAT).then_some(Prefix { magic, len, count, number, unit })
    }
}

/// A part of the file, verified.
pub(super) enum Part {
    /// The slots from the unit on, and the LSN at which they were copied.
    Block(SlotId, Lsn, Entries),
    Footer(Footer),
}

/// The slots of a block.
pub(super) struct Entries {
    slots: u32,
    payload: Payload,
    /// The length of the hash that ends the payload, if it does.
    trailer: usize,
}

impl Entries {
    /// Builds their index; nothing if they make no sense.
    pub(super) fn decode(mut self) -> io::Result<Option<Vec<LoadedSlot>>> {
        let slots: Option<Vec<_>> = (0..self.slots).map(|_| self.decode_slot()).collect();
        let skip = |reader: &mut Reader<&[u8]>| reader.bytes(self.trailer).ok().map(drop);
        let slots = slots.filter(|_| self.payload.take(skip).is_some());
        Ok(if self.payload.finish()? { slots } else { None })
    }

    fn decode_slot(&mut self) -> Option<LoadedSlot> {
        let (id, count) = self.payload.take(|reader| {
            let id = (KeyspaceId(reader.u32().ok()?), Slot::new(reader.u16().ok()?)?);
            let reserved = reader.u16().ok()?;
            let count = reader.u32().ok()?;
            (reserved == 0).then_some((id, count as usize))
        })?;
        // One run per leaf, so that no row is held twice.
        let mut runs = Vec::new();
        for first in (0..count).step_by(MAX_BUILT) {
            let len = (count - first).min(MAX_BUILT);
            let mut rows = Row::list(len);
            for _ in 0..len {
                rows.push(
                    self.payload.take(|reader| {
                        take_entry(reader).map(|(key, entry)| Row::new(key, entry))
                    })?,
                );
            }
            runs.push(rows);
        }
        Row::are_sorted(runs.iter().flatten()).then(|| LoadedSlot::new(id, runs))
    }
}

/// Appends a key and its entry.
pub(crate) fn put_entry(out: &mut Vec<u8>, key: &[u8], entry: &Entry) {
    let header = entry.header();
    let address = entry.address();
    let mut bytes = [0; ENTRY];
    let mut fields = bytes.as_mut_slice();
    fields.put_u64_le(header.version.hlc.0);
    fields.put_u64_le(header.expire_ms);
    fields.put_u32_le(header.version.writer.0);
    fields.put_u32_le(header.tag);
    fields.put_u32_le(header.value_len);
    fields.put_u32_le(address.segment);
    fields.put_u32_le(address.offset);
    fields.put_u16_le(u16::try_from(key.len()).unwrap_or(u16::MAX));
    fields.put_u8(entry.kept_flags());
    fields.put_u8(header.value_type.0);
    out.extend_from_slice(&bytes);
    out.extend_from_slice(key);
}

/// Takes a key and its entry; nothing if they make no sense.
pub(crate) fn take_entry<'a>(reader: &mut Reader<&'a [u8]>) -> Option<(&'a [u8], Entry)> {
    let hlc = Hlc(reader.u64().ok()?);
    let expire_ms = reader.u64().ok()?;
    let writer = Writer(reader.u32().ok()?);
    let tag = reader.u32().ok()?;
    let value_len = reader.u32().ok()?;
    let address = Address { segment: reader.u32().ok()?, offset: reader.u32().ok()? };
    let key_len = usize::from(reader.u16().ok()?);
    let flags = reader.u8().ok()?;
    let value_type = ValueType(reader.u8().ok()?);
    let key = reader.bytes(key_len).ok()?;
    let version = Version { hlc, writer };
    let header = Header { version, tombstone: false, value_type, tag, expire_ms, value_len };
    Some((key, Entry::new(&header, address).with_flags(flags)?))
}

/// Reads a checkpoint part by part.
pub(super) struct CheckpointReader {
    file: BlockFile,
    pub(super) header: FileHeader,
    incarnation: Incarnation,
    offset: u64,
    size: u64,
    /// The length on disk, which includes authentication tags.
    stored_size: u64,
    buffer: Vec<u8>,
}

impl CheckpointReader {
    /// Nothing if the header does not verify, or the keyring lacks its key.
    pub(super) fn open(
        file: Arc<dyn DiskFile>,
        number: u64,
        keyring: &Keyring,
    ) -> io::Result<Option<CheckpointReader>> {
        let size = file.size()?;
        if size < HEADER as u64 {
            return Ok(None);
        }
        let mut bytes = vec![0; usize::try_from(size).map_or(log::BLOCK, |it| it.min(log::BLOCK))];
        file.read_at(&mut bytes, 0)?;
        // The fields seed the checksums of the blocks, which confirm a correction.
        let is_valid = |bytes: &[u8]| FileHeader::decode(bytes, number).is_some();
        let corrected =
            !is_valid(&bytes) && checksum::try_bits(&mut bytes, 0..ENCRYPTED_HEADER * 8, is_valid);
        let Some(header) = FileHeader::decode(&bytes, number) else { return Ok(None) };
        let Some(incarnation) = header.incarnation(keyring) else { return Ok(None) };
        incarnation.corrected.note(corrected);
        let file = incarnation.of(file)?;
        let stored_size = size;
        let offset = header.encode().len() as u64;
        let size = file.size()?;
        Ok(Some(CheckpointReader {
            file,
            header,
            incarnation,
            offset,
            size,
            stored_size,
            buffer: Vec::new(),
        }))
    }

    /// Reads the next `len` bytes; nothing if they are not what was written there.
    fn read(&mut self, len: usize) -> io::Result<Option<()>> {
        self.buffer.resize(len, 0);
        match self.file.read_at(&mut self.buffer, self.offset) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
            read => read.map(Some),
        }
    }

    /// The prefix that was just read.
    fn prefix(&self) -> Option<Prefix> {
        Prefix::decode(&self.buffer, self.header.format)
    }

    /// The length of the hash behind a payload.
    const fn trailer(&self) -> usize {
        if self.header.format < HASHED_FORMAT { 0 } else { 4 }
    }

    /// Verifies the block whose front was just read, if it is longer than a window, and moves on.
    /// Nothing if it is not, or needs a correction.
    fn large_block(&mut self) -> io::Result<Option<Part>> {
        let is_large = |it: &Prefix| it.magic == BLOCK && it.len > WINDOW && it.number <= MAX_LSN.0;
        let Some(front) = self.prefix().filter(is_large) else { return Ok(None) };
        let len = FRONT + front.len + self.trailer();
        let padded = self.incarnation.padded(len) as u64;
        let mut summed = Reader::new(self.buffer.get(4..).unwrap_or_default());
        let Ok(sum) = summed.u32() else { return Ok(None) };
        let crc = crc32c::crc32c_append(self.incarnation.seed, summed.0);
        let range = self.offset + FRONT as u64..self.offset + len as u64;
        let extent = Extent::new(self.file.clone(), range, crc, sum);
        if padded > self.size.saturating_sub(self.offset) || !extent.clone().verify()? {
            return Ok(None);
        }
        self.offset += padded;
        let payload = Payload::stored(extent);
        let entries = Entries { slots: front.count, payload, trailer: self.trailer() };
        Ok(Some(Part::Block(front.unit, Lsn(front.number), entries)))
    }

    /// Reads a part, assuming the length of its payload, and moves on if it verifies.
    fn read_part(&mut self, payload: u32) -> io::Result<bool> {
        let len = FRONT + payload as usize + self.trailer();
        let padded = self.incarnation.padded(len) as u64;
        let seed = self.incarnation.seed;
        let fits = payload <= MAX_CORRECTED && padded <= self.size.saturating_sub(self.offset);
        if !fits || self.read(len)?.is_none() {
            return Ok(false);
        }
        let bytes = self.buffer.get_mut(4..).unwrap_or_default();
        let confirm = |bytes: &[u8]| checksum::ends_with_hash(seed, bytes);
        let intact = checksum::syndrome(seed, bytes) == 0
            || self.incarnation.corrected.note(checksum::correct(seed, bytes, confirm));
        if intact {
            self.offset += padded;
        }
        Ok(intact)
    }

    /// Whether a bit was corrected so far.
    pub(super) fn corrected(&self) -> bool {
        self.incarnation.corrected.get()
    }

    /// The next part; nothing if it does not verify.
    pub(super) fn next(&mut self) -> io::Result<Option<Part>> {
        let left = self.size.saturating_sub(self.offset);
        if left < FRONT as u64 || self.read(FRONT)?.is_none() {
            return Ok(None);
        }
        if let Some(block) = self.large_block()? {
            return Ok(Some(block));
        }
        let stated = Reader::new(self.buffer.get(8..).unwrap_or_default()).u32().unwrap_or(0);
        let mut intact = self.read_part(stated)?;
        for bit in 0..u32::BITS {
            intact = intact || self.read_part(stated ^ (1 << bit))?;
        }
        let Some(front) = self.prefix().filter(|_| intact) else { return Ok(None) };
        let Some(payload) = self.buffer.get(FRONT..FRONT + front.len) else { return Ok(None) };
        // No checksum covers the magics, but they differ in three bits.
        let nearest = [BLOCK, FOOTER].into_iter().find(|it| (it ^ front.magic).is_power_of_two());
        self.incarnation.corrected.note(nearest.is_some());
        Ok(match nearest.unwrap_or(front.magic) {
            BLOCK if front.number <= MAX_LSN.0 => {
                self.buffer.truncate(FRONT + front.len);
                let payload = Payload::in_memory(std::mem::take(&mut self.buffer), FRONT);
                let entries = Entries { slots: front.count, payload, trailer: 0 };
                Some(Part::Block(front.unit, Lsn(front.number), entries))
            }
            FOOTER => Footer::decode(&front, payload).map(Part::Footer),
            _ => None,
        })
    }

    /// Whether the file ends here, or only its parity follows.
    pub(super) fn at_end(&self) -> bool {
        let block = log::BLOCK as u64;
        let blocks =
            1 + self.offset.saturating_sub(block).div_ceil(self.incarnation.block() as u64);
        self.offset == self.size || len_with_parity(blocks * block) == self.stored_size
    }
}
