//! The format and checksum of log records.

use bytes::BufMut;
use kvorum_core::codec::{Reader, set_u32};
use kvorum_core::{Header, Hlc, KeyspaceId, Record, Slot, ValueType, Version, Writer};

use crate::checksum;

/// Length of a record without its key and value.
pub(crate) const HEADER: usize = 52;
/// Offset of the length of the key. The value type and the length of the value follow.
const LENGTHS: usize = 36;
/// Offset of the hash of the header and key; the hash of the value follows.
pub(super) const HASHES: usize = 44;
/// The flag of a copy made by compaction.
const MOVED: u8 = 1;
/// The flag of a record with hashes.
const HASHED: u8 = 2;
/// The flag of a record that the operations of a batch follow.
const STAGED: u8 = 4;

/// The variants of the record header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Segment formats 1 to 3: no hashes.
    Legacy,
    Plain,
    /// With the lengths of a staged batch.
    Staged,
}

impl Layout {
    pub(crate) const fn header_len(self) -> usize {
        match self {
            Layout::Legacy => HASHES,
            Layout::Plain => HEADER,
            Layout::Staged => HEADER + 8,
        }
    }
}

/// The record type, which determines its effect on the index during replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The key has this value; a moved one changes only where an entry of this version lies.
    Value,
    /// The key is deleted; a moved one changes only where an entry of this version lies.
    Tombstone,
    /// The value of this version is lost: an entry of this version is corrupt, nothing else.
    Lost,
    /// The node has copied what corruption had taken; the corruption marker is void.
    Rebuilt,
    /// All keys from this one up to the value, which is another key and not among them, are gone.
    Removed,
    /// The key is gone.
    Deleted,
    /// All keys of the slots from this one to the tag are gone.
    Cleared,
    /// A staged batch takes effect; see [`batch`](super::batch).
    Applied,
    /// The head of a value that continues with the batch of the next record, which is staged. It has no
    /// effect until an applied record names it.
    Alias,
}

impl Kind {
    const fn code(self) -> u8 {
        match self {
            Kind::Value => 1,
            Kind::Tombstone => 2,
            Kind::Lost => 3,
            Kind::Rebuilt => 4,
            Kind::Removed => 5,
            Kind::Deleted => 6,
            Kind::Cleared => 7,
            Kind::Applied => 8,
            Kind::Alias => 9,
        }
    }

    const fn from_code(code: u8) -> Option<Kind> {
        match code {
            1 => Some(Kind::Value),
            2 => Some(Kind::Tombstone),
            3 => Some(Kind::Lost),
            4 => Some(Kind::Rebuilt),
            5 => Some(Kind::Removed),
            6 => Some(Kind::Deleted),
            7 => Some(Kind::Cleared),
            8 => Some(Kind::Applied),
            9 => Some(Kind::Alias),
            _ => None,
        }
    }
}

/// A record borrowed from a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordRef<'a> {
    pub(crate) kind: Kind,
    /// Whether compaction made this copy.
    pub(crate) moved: bool,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) slot: Slot,
    pub(crate) version: Version,
    pub(crate) tag: u32,
    pub(crate) expire_ms: u64,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) value_type: ValueType,
    pub(crate) layout: Layout,
    /// Length of the staged batch in its own encoding.
    pub(crate) batch_len: u32,
    /// Length of its members: the records, one per operation, that follow this one.
    pub(crate) members_len: u32,
}

impl<'a> RecordRef<'a> {
    /// The length of the longest header.
    pub(crate) const MAX_HEADER: usize = Layout::Staged.header_len();

    /// A record whose other fields are empty.
    #[inline]
    pub(crate) const fn new(kind: Kind, keyspace: KeyspaceId, slot: Slot) -> RecordRef<'a> {
        RecordRef {
            kind,
            moved: false,
            keyspace,
            slot,
            version: Version { hlc: Hlc(0), writer: Writer(0) },
            tag: 0,
            expire_ms: 0,
            key: &[],
            value: &[],
            value_type: ValueType::STRING,
            layout: Layout::Plain,
            batch_len: 0,
            members_len: 0,
        }
    }

    /// A value or tombstone.
    #[inline]
    pub(crate) const fn put(
        keyspace: KeyspaceId,
        slot: Slot,
        key: &'a [u8],
        header: &Header,
        value: &'a [u8],
    ) -> RecordRef<'a> {
        let Header { version, tombstone, value_type, tag, expire_ms, .. } = *header;
        let kind = if tombstone { Kind::Tombstone } else { Kind::Value };
        RecordRef {
            version,
            value_type,
            tag,
            expire_ms,
            key,
            value,
            ..RecordRef::new(kind, keyspace, slot)
        }
    }

    #[inline]
    pub(crate) fn of(record: &'a Record) -> RecordRef<'a> {
        let value = record.value.as_deref().unwrap_or_default();
        RecordRef::put(record.keyspace, record.slot, &record.key, &record.header(), value)
    }

    /// The removal of the keys `from..to`.
    pub(crate) const fn removal(
        keyspace: KeyspaceId,
        slot: Slot,
        from: &'a [u8],
        to: &'a [u8],
    ) -> RecordRef<'a> {
        RecordRef { key: from, value: to, ..RecordRef::new(Kind::Removed, keyspace, slot) }
    }

    /// The removal of the slots `first..=last`.
    pub(crate) fn clear(keyspace: KeyspaceId, first: Slot, last: Slot) -> RecordRef<'a> {
        RecordRef { tag: last.get().into(), ..RecordRef::new(Kind::Cleared, keyspace, first) }
    }

    /// The slots that a [`Kind::Cleared`] removes.
    pub(crate) fn cleared_slots(&self) -> impl Iterator<Item = Slot> + use<> {
        (self.slot.get()..=u16::try_from(self.tag).unwrap_or(u16::MAX)).map_while(Slot::new)
    }

    /// The record that voids the corruption marker, unless a later start than this one set it.
    pub(crate) fn rebuilt(start: u32) -> RecordRef<'static> {
        RecordRef {
            tag: start,
            ..RecordRef::new(Kind::Rebuilt, KeyspaceId::LOCAL, Slot::default())
        }
    }

    /// The header as readers see it: a staged batch counts as part of the value.
    #[inline]
    pub(crate) fn header(&self) -> Header {
        Header {
            version: self.version,
            tombstone: self.kind == Kind::Tombstone,
            value_type: self.value_type,
            tag: self.tag,
            expire_ms: self.expire_ms,
            value_len: u32::try_from(self.value.len())
                .unwrap_or(u32::MAX)
                .saturating_add(self.batch_len),
        }
    }

    /// Encoded length in bytes, without members.
    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.value_offset() + self.value.len()
    }

    #[inline]
    pub(crate) const fn value_offset(&self) -> usize {
        self.layout.header_len() + self.key.len()
    }

    /// Appends the record; `seed` is the segment's.
    pub(crate) fn encode(&self, seed: u32, out: &mut Vec<u8>) {
        let layout = match self.layout {
            Layout::Legacy => 0,
            Layout::Plain => HASHED,
            Layout::Staged => HASHED | STAGED,
        };
        let mut header = [0; Layout::Staged.header_len()];
        let mut fields = header.as_mut_slice();
        fields.put_u32_le(0);
        fields.put_u8(self.kind.code());
        fields.put_u8(layout | if self.moved { MOVED } else { 0 });
        fields.put_u16_le(self.slot.get());
        fields.put_u32_le(self.keyspace.0);
        fields.put_u64_le(self.version.hlc.0);
        fields.put_u32_le(self.version.writer.0);
        fields.put_u32_le(self.tag);
        fields.put_u64_le(self.expire_ms);
        fields.put_u16_le(u16::try_from(self.key.len()).unwrap_or(u16::MAX));
        fields.put_u16_le(self.value_type.0.into());
        fields.put_u32_le(u32::try_from(self.value.len()).unwrap_or(u32::MAX));
        fields.put_u32_le(0);
        fields.put_u32_le(checksum::hash(seed, self.value));
        fields.put_u32_le(self.batch_len);
        fields.put_u32_le(self.members_len);
        let start = out.len();
        out.reserve(self.len());
        out.extend_from_slice(header.get(..self.layout.header_len()).unwrap_or_default());
        out.extend_from_slice(self.key);
        out.extend_from_slice(self.value);
        let bytes = out.get_mut(start..).unwrap_or_default();
        if self.layout != Layout::Legacy {
            set_u32(bytes, HASHES, header_hash(bytes, self.value_offset(), seed));
        }
        set_u32(bytes, 0, checksum::syndrome(seed, bytes));
    }

    /// Appends a record with a damaged value so that it reads as damaged again.
    pub(crate) fn encode_damaged(&self, seed: u32, out: &mut Vec<u8>) {
        let start = out.len();
        self.encode(seed, out);
        out.iter_mut().skip(start).take(4).for_each(|byte| *byte = !*byte);
    }

    /// Reads the record at the front of `bytes`; nothing if it is not whole and verified.
    pub(crate) fn decode(bytes: &'a [u8], seed: u32) -> Option<RecordRef<'a>> {
        let record = RecordRef::parse(bytes)?;
        (checksum::syndrome(seed, bytes.get(..record.len())?) == 0).then_some(record)
    }

    /// Reads the record at the front of `bytes` if its header and key verify, whatever its value.
    pub(crate) fn decode_header(bytes: &'a [u8], seed: u32) -> Option<RecordRef<'a>> {
        let record = RecordRef::parse(bytes).filter(|record| record.layout != Layout::Legacy)?;
        RecordRef::has_valid_header(bytes, record.value_offset(), seed).then_some(record)
    }

    /// The offset of the value and the length of a record with hashes, if `bytes` may begin with its header.
    pub(crate) fn peek_lengths(bytes: &[u8]) -> Option<(usize, usize)> {
        let mut reader = Reader::new(bytes.get(4..HASHES)?);
        Kind::from_code(reader.u8().ok()?)?;
        let layout = match reader.u8().ok()? & !MOVED {
            HASHED => Layout::Plain,
            both if both == HASHED | STAGED => Layout::Staged,
            _ => return None,
        };
        let mut reader = Reader::new(bytes.get(LENGTHS..HASHES)?);
        let value_offset = layout.header_len() + usize::from(reader.u16().ok()?);
        let _value_type = reader.u16().ok()?;
        Some((value_offset, value_offset + usize::try_from(reader.u32().ok()?).ok()?))
    }

    /// Whether `bytes` begin with a header and key that verify. The value need not follow.
    pub(crate) fn has_valid_header(bytes: &[u8], value_offset: usize, seed: u32) -> bool {
        let hash = header_hash(bytes, value_offset, seed).to_le_bytes();
        bytes.get(HASHES..HASHES + 4) == Some(&hash)
    }

    /// Corrects a single-bit error in the record at the front of `bytes`.
    #[cold]
    pub(crate) fn correct(bytes: &mut [u8], seed: u32) -> bool {
        let confirm = |bytes: &[u8]| {
            RecordRef::decode_header(bytes, seed).is_some_and(|record| {
                let hash = checksum::hash(seed, record.value).to_le_bytes();
                bytes.get(HASHES + 4..HEADER) == Some(&hash)
                    && RecordRef::decode(bytes, seed).is_some()
            })
        };
        // The syndrome needs the length, which an error in these fields may hide.
        if checksum::try_bits(bytes, 32..HASHES * 8, confirm) {
            return true;
        }
        let len = RecordRef::parse(bytes).map_or(0, |record| record.len());
        checksum::correct(seed, bytes.get_mut(..len).unwrap_or_default(), confirm)
    }

    /// Reads the record at the front of `bytes` without verifying it.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<RecordRef<'a>> {
        let mut reader = Reader::new(bytes.get(4..)?);
        let kind = Kind::from_code(reader.u8().ok()?)?;
        let flags = reader.u8().ok()?;
        let slot = Slot::new(reader.u16().ok()?)?;
        let keyspace = KeyspaceId(reader.u32().ok()?);
        let version = Version { hlc: Hlc(reader.u64().ok()?), writer: Writer(reader.u32().ok()?) };
        let tag = reader.u32().ok()?;
        let expire_ms = reader.u64().ok()?;
        let key_len = usize::from(reader.u16().ok()?);
        let value_type = ValueType(reader.u16().ok()?.try_into().ok()?);
        let value_len = usize::try_from(reader.u32().ok()?).ok()?;
        if flags & HASHED != 0 {
            reader.bytes(HEADER - HASHES).ok()?;
        }
        let (layout, batch_len, members_len) = match flags & !MOVED {
            0 => (Layout::Legacy, 0, 0),
            HASHED => (Layout::Plain, 0, 0),
            both if both == HASHED | STAGED => {
                (Layout::Staged, reader.u32().ok()?, reader.u32().ok()?)
            }
            _ => return None,
        };
        let key = reader.bytes(key_len).ok()?;
        let value = reader.bytes(value_len).ok()?;
        let moved = flags & MOVED != 0;
        Some(RecordRef {
            kind,
            moved,
            keyspace,
            slot,
            version,
            tag,
            expire_ms,
            key,
            value,
            value_type,
            layout,
            batch_len,
            members_len,
        })
    }
}

/// The hash of everything before the value, except the CRC and both hashes.
fn header_hash(bytes: &[u8], value_offset: usize, seed: u32) -> u32 {
    let fields = checksum::hash(seed, bytes.get(4..HASHES).unwrap_or_default());
    checksum::hash(fields, bytes.get(HEADER..value_offset).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(layout: Layout) -> Vec<u8> {
        let record = RecordRef {
            moved: true,
            version: Version { hlc: Hlc(9), writer: Writer(3) },
            tag: 5,
            expire_ms: 11,
            key: b"key",
            value: b"value",
            value_type: ValueType(3),
            layout,
            ..RecordRef::new(Kind::Value, KeyspaceId(7), Slot::of(b"key"))
        };
        let mut bytes = Vec::new();
        record.encode(42, &mut bytes);
        assert_eq!(bytes.len(), record.len());
        assert_eq!(RecordRef::decode(&bytes, 42), Some(record));
        assert_eq!(RecordRef::decode(&bytes, 43), None);
        bytes
    }

    #[test]
    fn bit_flip_is_detected_and_corrected_with_hashes() {
        for layout in [Layout::Legacy, Layout::Plain, Layout::Staged] {
            let intact = encoded(layout);
            for bit in 0..intact.len() * 8 {
                let mut bytes = intact.clone();
                checksum::flip(&mut bytes, bit);
                assert_eq!(RecordRef::decode(&bytes, 42), None, "bit {bit}");
                let hashed = layout != Layout::Legacy;
                assert_eq!(
                    (RecordRef::correct(&mut bytes, 42), bytes == intact),
                    (hashed, hashed),
                    "bit {bit}"
                );
            }
        }
    }

    #[test]
    fn corruption_mimicking_bit_flip_is_not_corrected() {
        let intact = encoded(Layout::Plain);
        for byte in 4..intact.len() {
            let mut bytes = intact.clone();
            bytes[byte] ^= 0xff;
            let sum = crc32c::crc32c_append(42, &bytes[4..]);
            set_u32(&mut bytes, 0, sum);
            checksum::flip(&mut bytes, intact.len() * 8 - 1);
            assert!(!RecordRef::correct(&mut bytes, 42), "byte {byte}");
        }
    }
}
