//! Codec primitives for every disk and wire format. Integers are little endian.
//!
//! Encoders append with [`BufMut`]'s `_le` methods and the `put_` functions. [`Reader`] decodes
//! fixed-width fields, as the log and cluster metadata use them. The `get_` functions decode the
//! varint-based fields of replication messages without copying.
//!
//! **Invariant:** decoding checks every length against the input, allocates in proportion to the
//! input and never panics.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};

use crate::layout::Placement;
use crate::{
    Consistency, Cursor, Header, Hlc, IdempotencyKey, Keyspace, KeyspaceId, Layout, Mode, NodeId,
    PartitionId, Slot, ValueType, Version, Want, Writer,
};

/// Truncated or invalid input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed data: {0}")]
pub struct DecodeError(pub &'static str);

/// The input is truncated.
pub const TRUNCATED: DecodeError = DecodeError("unexpected end of input");
const TOO_LARGE: DecodeError = DecodeError("a number is too large");

impl From<TryGetError> for DecodeError {
    #[inline]
    fn from(_: TryGetError) -> DecodeError {
        TRUNCATED
    }
}

/// Flag bits of an encoded record head.
mod flag {
    pub(super) const TOMBSTONE: u8 = 1;
    pub(super) const TAG: u8 = 2;
    pub(super) const EXPIRY: u8 = 4;
    pub(super) const TYPE: u8 = 8;
}

/// A decoding cursor that holds the unread input, as [`Bytes`] or as a borrowed slice.
///
/// Every method returns [`DecodeError`] if the input is truncated or the value is invalid.
#[derive(Debug)]
pub struct Reader<B = Bytes>(pub B);

impl<B: Buf + AsRef<[u8]>> Reader<B> {
    /// Reads a `u8`.
    #[inline]
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        self.array().map(u8::from_le_bytes)
    }

    /// Reads a little-endian `u16`.
    #[inline]
    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        self.array().map(u16::from_le_bytes)
    }

    /// Reads a little-endian `u32`.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a little-endian `u64`.
    #[inline]
    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a little-endian `u128`.
    #[inline]
    pub fn u128(&mut self) -> Result<u128, DecodeError> {
        self.array().map(u128::from_le_bytes)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let front = *self.0.as_ref().first_chunk().ok_or(TRUNCATED)?;
        self.0.advance(N);
        Ok(front)
    }
}

impl<'a> Reader<&'a [u8]> {
    /// Reads from a borrowed slice.
    #[inline]
    #[must_use]
    pub const fn new(input: &'a [u8]) -> Self {
        Reader(input)
    }

    /// Reads `len` bytes without copying.
    #[inline]
    pub fn bytes(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let (front, rest) = self.0.split_at_checked(len).ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(front)
    }
}

impl Reader {
    /// Reads a boolean.
    pub fn flag(&mut self) -> Result<bool, DecodeError> {
        get_flag(&mut self.0)
    }

    /// Reads a node id.
    pub fn node(&mut self) -> Result<NodeId, DecodeError> {
        NodeId::new(self.u32()?).ok_or(DecodeError("a node id is out of range"))
    }

    /// Reads a string written by [`put_text`].
    pub fn text(&mut self) -> Result<String, DecodeError> {
        let len = self.u16()?;
        let bytes = get_slice(&mut self.0, len.into())?.to_vec();
        String::from_utf8(bytes).map_err(|_| DecodeError("a string is not UTF-8"))
    }

    /// Reads a list written by [`put_list`].
    pub fn list<T>(
        &mut self,
        mut element: impl FnMut(&mut Reader) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let mut list = Vec::new();
        for _ in 0..self.u16()? {
            list.push(element(self)?);
        }
        Ok(list)
    }

    /// Reads a value written by [`put_optional`].
    pub fn optional<T>(
        &mut self,
        value: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        if self.flag()? { value(self).map(Some) } else { Ok(None) }
    }

    /// Reads and validates a layout.
    pub fn layout(&mut self) -> Result<Layout, DecodeError> {
        const INVALID: DecodeError = DecodeError("inconsistent layout");
        let version = self.u64()?;
        let nodes = self.list(Reader::node)?;
        let keyspaces = self.list(|reader| {
            Ok(Keyspace {
                id: KeyspaceId(reader.u32()?),
                name: reader.text()?,
                mode: reader.mode()?,
                placement: reader.u16()?,
                database: None,
                read: reader.consistency()?,
                write: reader.consistency()?,
            })
        })?;
        let placements = self.list(|reader| {
            let replicas = reader.list(|reader| reader.list(Reader::node))?;
            Placement::new(replicas).map_err(|_| INVALID)
        })?;
        Layout::new(version, nodes, keyspaces, placements).map_err(|_| INVALID)
    }

    /// Takes a keyspace mode.
    pub fn mode(&mut self) -> Result<Mode, DecodeError> {
        match self.u8()? {
            1 => Ok(Mode::Eventual),
            2 => Ok(Mode::Strong),
            _ => Err(DecodeError("unknown keyspace mode")),
        }
    }

    /// Takes a consistency level.
    pub fn consistency(&mut self) -> Result<Consistency, DecodeError> {
        match self.u8()? {
            1 => Ok(Consistency::One),
            2 => Ok(Consistency::Quorum),
            3 => Ok(Consistency::All),
            4 => Ok(Consistency::Lease),
            5 => Ok(Consistency::Safe),
            6 => Ok(Consistency::Follower),
            7 => Ok(Consistency::Stale { max_ms: self.u32()? }),
            8 => Ok(Consistency::LocalOne),
            9 => Ok(Consistency::LocalQuorum),
            _ => Err(DecodeError("unknown consistency level")),
        }
    }

    /// Checks that the input has no trailing bytes.
    pub fn end(&self) -> Result<(), DecodeError> {
        if self.0.is_empty() { Ok(()) } else { Err(DecodeError("trailing bytes")) }
    }
}

/// Overwrites the `u32` at offset `at`, such as a checksum. Does nothing if it is out of bounds.
#[inline]
pub fn set_u32(buffer: &mut [u8], at: usize, value: u32) {
    if let Some(bytes) = buffer.get_mut(at..at + 4) {
        bytes.copy_from_slice(&value.to_le_bytes());
    }
}

/// Appends a LEB128 varint.
#[inline]
pub fn put_varint(out: &mut BytesMut, mut number: u64) {
    // Unlike the `put_` methods of `BytesMut`, `extend_from_slice` is inlined.
    while number > 0x7f {
        out.extend_from_slice(&[(number & 0x7f) as u8 | 0x80]);
        number >>= 7;
    }
    out.extend_from_slice(&[number as u8]);
}

/// Reads a varint.
///
/// # Errors
/// [`DecodeError`] if it is truncated or overflows 64 bits.
#[inline]
pub fn get_varint(input: &mut Bytes) -> Result<u64, DecodeError> {
    let Some(&byte @ ..0x80) = input.first() else { return get_long_varint(input) };
    input.advance(1);
    Ok(byte.into())
}

fn get_long_varint(input: &mut Bytes) -> Result<u64, DecodeError> {
    let mut number = 0;
    for (at, &byte) in input.iter().take(10).enumerate() {
        let shift = 7 * at;
        let bits = u64::from(byte & 0x7f);
        // The tenth byte has room for one bit.
        if shift == 63 && bits > 1 {
            return Err(TOO_LARGE);
        }
        number |= bits << shift;
        if byte & 0x80 == 0 {
            input.advance(at + 1);
            return Ok(number);
        }
    }
    Err(if input.len() < 10 { TRUNCATED } else { TOO_LARGE })
}

/// Appends a count or a size: a varint, whatever the width of the machine's words.
#[inline]
pub fn put_size(out: &mut BytesMut, size: usize) {
    put_varint(out, size as u64);
}

/// Reads a count or a size.
///
/// # Errors
/// [`DecodeError`] if it is truncated or overflows `usize`.
#[inline]
pub fn get_size(input: &mut Bytes) -> Result<usize, DecodeError> {
    usize::try_from(get_varint(input)?).map_err(|_| TOO_LARGE)
}

/// Appends a boolean: 0 or 1.
#[inline]
pub fn put_flag(out: &mut BytesMut, flag: bool) {
    out.extend_from_slice(&[u8::from(flag)]);
}

/// Reads a boolean.
///
/// # Errors
/// [`DecodeError`] if it is neither 0 nor 1.
#[inline]
pub fn get_flag(input: &mut Bytes) -> Result<bool, DecodeError> {
    match input.try_get_u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError("a boolean is neither 0 nor 1")),
    }
}

/// Appends an optional value: 0, or 1 and the value as `put` writes it.
#[inline]
pub fn put_optional<T>(out: &mut BytesMut, value: Option<T>, put: impl FnOnce(&mut BytesMut, T)) {
    put_flag(out, value.is_some());
    if let Some(value) = value {
        put(out, value);
    }
}

/// Reads an optional value.
///
/// # Errors
/// Those of `get`, and [`DecodeError`] if the presence flag is invalid.
#[inline]
pub fn get_optional<T>(
    input: &mut Bytes,
    get: impl FnOnce(&mut Bytes) -> Result<T, DecodeError>,
) -> Result<Option<T>, DecodeError> {
    if get_flag(input)? { get(input).map(Some) } else { Ok(None) }
}

/// Appends a byte string: its length as a varint, and the bytes.
#[inline]
pub fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_size(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Reads a byte string; it is a slice of the input.
///
/// # Errors
/// [`DecodeError`] if the input is shorter.
#[inline]
pub fn get_bytes(input: &mut Bytes) -> Result<Bytes, DecodeError> {
    let len = get_varint(input)?;
    get_slice(input, len)
}

/// Reads `len` bytes; they are a slice of the input.
///
/// # Errors
/// [`DecodeError`] if the input is shorter.
#[inline]
pub fn get_slice(input: &mut Bytes, len: u64) -> Result<Bytes, DecodeError> {
    match usize::try_from(len) {
        Ok(0) => Ok(Bytes::new()),
        Ok(len) if len <= input.len() => Ok(input.split_to(len)),
        _ => Err(TRUNCATED),
    }
}

/// Appends a duration: a varint of microseconds.
#[inline]
pub fn put_duration(out: &mut BytesMut, span: Duration) {
    put_varint(out, u64::try_from(span.as_micros()).unwrap_or(u64::MAX));
}

/// Reads a duration.
///
/// # Errors
/// [`DecodeError`] if it is truncated or invalid.
#[inline]
pub fn get_duration(input: &mut Bytes) -> Result<Duration, DecodeError> {
    get_varint(input).map(Duration::from_micros)
}

/// Appends a timestamp: u64.
#[inline]
pub fn put_hlc(out: &mut BytesMut, reading: Hlc) {
    out.extend_from_slice(&reading.0.to_le_bytes());
}

/// Reads a timestamp.
///
/// # Errors
/// [`DecodeError`] if it is truncated or invalid.
#[inline]
pub fn get_hlc(input: &mut Bytes) -> Result<Hlc, DecodeError> {
    Ok(Hlc(input.try_get_u64_le()?))
}

/// Appends a version: `hlc u64 | writer u32`.
#[inline]
pub fn put_version(out: &mut BytesMut, version: Version) {
    put_hlc(out, version.hlc);
    out.extend_from_slice(&version.writer.0.to_le_bytes());
}

/// Reads a version.
///
/// # Errors
/// [`DecodeError`] if it is truncated or invalid.
#[inline]
pub fn get_version(input: &mut Bytes) -> Result<Version, DecodeError> {
    let hlc = get_hlc(input)?;
    let writer = Writer(input.try_get_u32_le()?);
    Ok(Version { hlc, writer })
}

/// Appends an idempotency key: `session u128 | number`.
#[inline]
pub fn put_idempotency_key(out: &mut BytesMut, key: IdempotencyKey) {
    out.put_u128_le(key.client);
    put_varint(out, key.seq);
}

/// Reads an idempotency key.
///
/// # Errors
/// [`DecodeError`] if it is truncated or invalid.
#[inline]
pub fn get_idempotency_key(input: &mut Bytes) -> Result<IdempotencyKey, DecodeError> {
    Ok(IdempotencyKey { client: input.try_get_u128_le()?, seq: get_varint(input)? })
}

/// Appends a slot: u16.
#[inline]
pub fn put_slot(out: &mut BytesMut, slot: Slot) {
    out.put_u16_le(slot.get());
}

/// Reads a slot.
///
/// # Errors
/// [`DecodeError`] if it is truncated or out of range.
#[inline]
pub fn get_slot(input: &mut Bytes) -> Result<Slot, DecodeError> {
    Slot::new(input.try_get_u16_le()?).ok_or(DecodeError("slot out of range"))
}

/// Appends a scan cursor: slot, key bytes.
#[inline]
pub fn put_cursor(out: &mut BytesMut, cursor: &Cursor) {
    put_slot(out, cursor.slot);
    put_bytes(out, &cursor.key);
}

/// Reads a scan cursor.
///
/// # Errors
/// [`DecodeError`] if it is truncated or invalid.
#[inline]
pub fn get_cursor(input: &mut Bytes) -> Result<Cursor, DecodeError> {
    Ok(Cursor { slot: get_slot(input)?, key: get_bytes(input)? })
}

/// Appends a [`Want`]: 0 for the value, 1 for the header.
#[inline]
pub fn put_want(out: &mut BytesMut, want: Want) {
    put_flag(out, want == Want::Header);
}

/// Reads a [`Want`].
///
/// # Errors
/// [`DecodeError`] if it is neither 0 nor 1.
#[inline]
pub fn get_want(input: &mut Bytes) -> Result<Want, DecodeError> {
    Ok(if get_flag(input)? { Want::Header } else { Want::Value })
}

/// Appends a header: its head, and the length of the value as a varint.
#[inline]
pub fn put_header(out: &mut BytesMut, header: &Header) {
    put_head(out, header);
    put_varint(out, header.value_len.into());
}

/// Reads a header.
///
/// # Errors
/// [`DecodeError`] if it is truncated or invalid.
#[inline]
pub fn get_header(input: &mut Bytes) -> Result<Header, DecodeError> {
    let head = get_head(input)?;
    let value_len = u32::try_from(get_varint(input)?).map_err(|_| TOO_LARGE)?;
    Ok(Header { value_len, ..head })
}

/// Appends a head, which is a header without the length of the value:
/// `flags u8 | version | [tag u32] | [expiry u64] | [type u8]`.
#[inline]
pub fn put_head(out: &mut BytesMut, header: &Header) {
    let mut flags = 0;
    if header.tombstone {
        flags |= flag::TOMBSTONE;
    }
    if header.tag != 0 {
        flags |= flag::TAG;
    }
    if header.expire_ms != 0 {
        flags |= flag::EXPIRY;
    }
    if header.value_type != ValueType::STRING {
        flags |= flag::TYPE;
    }
    out.put_u8(flags);
    put_version(out, header.version);
    if header.tag != 0 {
        out.put_u32_le(header.tag);
    }
    if header.expire_ms != 0 {
        out.put_u64_le(header.expire_ms);
    }
    if header.value_type != ValueType::STRING {
        out.put_u8(header.value_type.0);
    }
}

/// Reads a head: a header whose value has the length zero.
///
/// # Errors
/// [`DecodeError`] if it is truncated or has unknown flags.
#[inline]
pub fn get_head(input: &mut Bytes) -> Result<Header, DecodeError> {
    let flags = input.try_get_u8()?;
    if flags & !(flag::TOMBSTONE | flag::TAG | flag::EXPIRY | flag::TYPE) != 0 {
        return Err(DecodeError("unknown record flags"));
    }
    let version = get_version(input)?;
    let tag = if flags & flag::TAG != 0 { input.try_get_u32_le()? } else { 0 };
    let expire_ms = if flags & flag::EXPIRY != 0 { input.try_get_u64_le()? } else { 0 };
    let tombstone = flags & flag::TOMBSTONE != 0;
    Ok(Header {
        version,
        tombstone,
        tag,
        expire_ms,
        value_type: ValueType(if flags & flag::TYPE == 0 { 0 } else { input.try_get_u8()? }),
        value_len: 0,
    })
}

/// Appends a string: `length u16 | UTF-8`, truncated to 65535 bytes.
pub fn put_text(out: &mut BytesMut, text: &str) {
    let bytes = text.as_bytes();
    let len = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    out.put_u16_le(len);
    out.put_slice(bytes.get(..usize::from(len)).unwrap_or_default());
}

/// Appends a list: `count u16 | elements`, truncated to 65535 elements.
pub fn put_list<T>(out: &mut BytesMut, list: &[T], mut element: impl FnMut(&mut BytesMut, &T)) {
    let len = u16::try_from(list.len()).unwrap_or(u16::MAX);
    out.put_u16_le(len);
    for item in list.iter().take(usize::from(len)) {
        element(out, item);
    }
}

/// Appends a node id: u32.
pub fn put_node(out: &mut BytesMut, node: NodeId) {
    out.put_u32_le(node.get());
}

/// Appends a layout: `version u64 | nodes | keyspaces | placements`.
pub fn put_layout(out: &mut BytesMut, layout: &Layout) {
    out.put_u64_le(layout.version());
    put_list(out, layout.nodes(), |out, node| put_node(out, *node));
    put_list(out, layout.keyspaces(), |out, keyspace| {
        out.put_u32_le(keyspace.id.0);
        put_text(out, &keyspace.name);
        put_mode(out, keyspace.mode);
        out.put_u16_le(keyspace.placement);
        put_consistency(out, keyspace.read);
        put_consistency(out, keyspace.write);
    });
    let first = |placement: &u16| layout.replicas(PartitionId { placement: *placement, number: 0 });
    let placements: Vec<u16> = (0..=u16::MAX).take_while(|one| !first(one).is_empty()).collect();
    put_list(out, &placements, |out, &placement| {
        let replicas = |number| layout.replicas(PartitionId { placement, number });
        let lists: Vec<&[NodeId]> =
            (0..=u16::MAX).map(replicas).take_while(|list| !list.is_empty()).collect();
        put_list(out, &lists, |out, list| {
            put_list(out, list, |out, node| put_node(out, *node));
        });
    });
}

/// Appends a keyspace mode.
pub fn put_mode(out: &mut BytesMut, mode: Mode) {
    out.put_u8(match mode {
        Mode::Eventual => 1,
        Mode::Strong => 2,
    });
}

/// Appends a consistency level.
pub fn put_consistency(out: &mut BytesMut, level: Consistency) {
    out.put_u8(match level {
        Consistency::One => 1,
        Consistency::Quorum => 2,
        Consistency::All => 3,
        Consistency::Lease => 4,
        Consistency::Safe => 5,
        Consistency::Follower => 6,
        Consistency::Stale { .. } => 7,
        Consistency::LocalOne => 8,
        Consistency::LocalQuorum => 9,
    });
    if let Consistency::Stale { max_ms } = level {
        out.put_u32_le(max_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn little_endian_and_short_read_consumes_nothing() {
        let mut reader = Reader::new(&[1, 2, 3, 4, 5, 6, 7]);
        assert_eq!(reader.u16(), Ok(0x0201));
        assert_eq!(reader.u64(), Err(TRUNCATED));
        assert_eq!(reader.bytes(6), Err(TRUNCATED));
        assert_eq!(reader.u32(), Ok(0x0605_0403));
        assert_eq!(reader.bytes(1), Ok(&[7][..]));
    }

    #[test]
    fn unused_placement_survives_round_trip() {
        let nodes = vec![NodeId::FIRST];
        let placement = Placement::new(vec![nodes.clone(); 2]).unwrap();
        let layout = Layout::new(1, nodes, Vec::new(), vec![placement]).unwrap();
        let mut out = BytesMut::new();
        put_layout(&mut out, &layout);
        assert_eq!(Reader(out.freeze()).layout(), Ok(layout));
    }
}
