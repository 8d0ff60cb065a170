//! Write batches: the effects of a Raft entry, encoded once by the leader and read without copying.
//!
//! ```text
//! operation: kind u8 | keyspace u32 | slot u16 | fields
//! 1 put:          version | type u8 | tag u32 | expiry u64 | key | value length u32 | value
//! 2 delete:       version | key
//! 3 expire:       version | key
//! 4 delete range: key | key
//! 5 clear:        last slot u16
//! key:            length u16 | bytes
//! ```
//!
//! Integers are little endian. The encoding is canonical: equal operations give equal bytes.

use bytes::{BufMut, Bytes, BytesMut};

use crate::codec::{DecodeError, Reader};
use crate::{Header, Hlc, KeyspaceId, Slot, ValueType, Version, Writer};

/// The maximum log overhead of an operation beyond its keys and value, in bytes.
pub(crate) const OVERHEAD: usize = 64;
/// The bytes of the version, type, tag and expiry of a put.
const PUT_FIELDS: usize = 25;

/// One operation of a [`WriteBatch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchOp<'a> {
    /// The keyspace it changes.
    pub keyspace: KeyspaceId,
    /// The slot of its keys; the first slot of a [`BatchOpKind::Clear`].
    pub slot: Slot,
    /// The change.
    pub kind: BatchOpKind<'a>,
}

/// What a [`BatchOp`] does. Keys have at most 65,534 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchOpKind<'a> {
    /// Sets a key.
    Put {
        /// The key.
        key: &'a [u8],
        /// The header of the value; never a tombstone.
        header: Header,
        /// The value.
        value: &'a [u8],
    },
    /// Removes a key, without a tombstone.
    Delete {
        /// The key.
        key: &'a [u8],
        /// The version of the deletion, or of the value if it had expired. It is not a condition.
        version: Version,
        /// The value had expired.
        expired: bool,
    },
    /// Removes the slot's keys in `from..to`.
    DeleteRange {
        /// The inclusive start.
        from: &'a [u8],
        /// The exclusive end.
        to: &'a [u8],
    },
    /// Removes all keys of the slots up to `last`.
    Clear {
        /// The last slot, inclusive.
        last: Slot,
    },
}

impl<'a> BatchOp<'a> {
    /// Upper bound on its bytes in the log.
    #[must_use]
    pub const fn weight(&self) -> usize {
        OVERHEAD
            + match self.kind {
                BatchOpKind::Put { key, value, .. } => key.len() + value.len(),
                BatchOpKind::Delete { key, .. } => 2 * key.len() + 1,
                BatchOpKind::DeleteRange { from, to } => from.len() + to.len(),
                BatchOpKind::Clear { .. } => 0,
            }
    }

    /// Inlined, a pass over a batch reads only the fields that it needs.
    #[inline(always)]
    fn decode(input: &mut Reader<&'a [u8]>) -> Result<BatchOp<'a>, DecodeError> {
        let kind = input.u8()?;
        let keyspace = KeyspaceId(input.u32()?);
        let slot = get_slot(input)?;
        let kind = match kind {
            1 => {
                // One bounds check covers the fixed fields.
                let fixed = &mut Reader::new(input.bytes(PUT_FIELDS)?);
                let version = get_version(fixed)?;
                let value_type = ValueType(fixed.u8()?);
                let tag = fixed.u32()?;
                let expire_ms = fixed.u64()?;
                let key = get_key(input)?;
                let value_len = input.u32()?;
                let header =
                    Header { version, tombstone: false, value_type, tag, expire_ms, value_len };
                BatchOpKind::Put { key, header, value: input.bytes(value_len as usize)? }
            }
            2 | 3 => BatchOpKind::Delete {
                version: get_version(input)?,
                key: get_key(input)?,
                expired: kind == 3,
            },
            4 => BatchOpKind::DeleteRange { from: get_key(input)?, to: get_key(input)? },
            5 => BatchOpKind::Clear { last: get_slot(input)? },
            _ => return Err(DecodeError("unknown operation in a write batch")),
        };
        Ok(BatchOp { keyspace, slot, kind })
    }

    /// Appends its encoding. A sequence of these is a [`WriteBatch`].
    #[inline]
    pub fn encode(&self, out: &mut BytesMut) {
        // Fixed fields go through the stack: each append to `out` is a call.
        let mut buffer = [0; OVERHEAD];
        let fixed = &mut buffer.as_mut_slice();
        fixed.put_u8(match self.kind {
            BatchOpKind::Put { .. } => 1,
            BatchOpKind::Delete { expired, .. } => 2 + u8::from(expired),
            BatchOpKind::DeleteRange { .. } => 4,
            BatchOpKind::Clear { .. } => 5,
        });
        fixed.put_u32_le(self.keyspace.0);
        fixed.put_u16_le(self.slot.get());
        match self.kind {
            BatchOpKind::Put { header, .. } => {
                put_version(fixed, header.version);
                fixed.put_u8(header.value_type.0);
                fixed.put_u32_le(header.tag);
                fixed.put_u64_le(header.expire_ms);
            }
            BatchOpKind::Delete { version, .. } => put_version(fixed, version),
            BatchOpKind::DeleteRange { .. } => {}
            BatchOpKind::Clear { last } => fixed.put_u16_le(last.get()),
        }
        let len = OVERHEAD - fixed.len();
        out.reserve(self.weight());
        out.extend_from_slice(buffer.get(..len).unwrap_or_default());
        match self.kind {
            BatchOpKind::Put { key, value, .. } => {
                put_key(out, key);
                out.extend_from_slice(
                    &u32::try_from(value.len()).unwrap_or(u32::MAX).to_le_bytes(),
                );
                out.extend_from_slice(value);
            }
            BatchOpKind::Delete { key, .. } => put_key(out, key),
            BatchOpKind::DeleteRange { from, to } => {
                put_key(out, from);
                put_key(out, to);
            }
            BatchOpKind::Clear { .. } => {}
        }
    }
}

/// A validated sequence of operations that take effect in order, atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteBatch {
    bytes: Bytes,
    weight: usize,
}

impl WriteBatch {
    /// Validates an encoded batch.
    ///
    /// # Errors
    /// [`DecodeError`] if an operation is truncated or invalid.
    pub fn decode(bytes: Bytes) -> Result<WriteBatch, DecodeError> {
        let mut input = Reader::new(&bytes);
        let mut weight = 0;
        while !input.0.is_empty() {
            weight += BatchOp::decode(&mut input)?.weight();
        }
        Ok(WriteBatch { bytes, weight })
    }

    /// The encoding.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The sum of [`BatchOp::weight`].
    #[must_use]
    pub const fn weight(&self) -> usize {
        self.weight
    }

    /// Appends the encoding of the operations that `keeps` accepts.
    pub fn select(&self, keeps: impl Fn(&BatchOp<'_>) -> bool, out: &mut BytesMut) {
        let mut input = Reader::new(&self.bytes);
        // Consecutive operations are copied at once.
        let mut run = input.0;
        let mut len = 0;
        while let Ok(op) = BatchOp::decode(&mut input) {
            if keeps(&op) {
                len = run.len() - input.0.len();
            } else {
                out.extend_from_slice(run.get(..len).unwrap_or_default());
                (run, len) = (input.0, 0);
            }
        }
        out.extend_from_slice(run.get(..len).unwrap_or_default());
    }

    /// Cuts it between operations. Every piece but the last weighs at least `least`.
    #[must_use]
    pub fn split(&self, least: usize) -> Vec<WriteBatch> {
        let mut pieces = Vec::new();
        let mut input = Reader::new(&self.bytes);
        let mut start = 0;
        let mut weight = 0;
        while let Ok(op) = BatchOp::decode(&mut input) {
            weight += op.weight();
            if weight >= least || input.0.is_empty() {
                let end = self.bytes.len() - input.0.len();
                pieces.push(WriteBatch { bytes: self.bytes.slice(start..end), weight });
                start = end;
                weight = 0;
            }
        }
        pieces
    }

    /// The operations in order.
    pub fn ops(&self) -> impl Iterator<Item = BatchOp<'_>> {
        Ops(Reader::new(&self.bytes))
    }
}

struct Ops<'a>(Reader<&'a [u8]>);

impl<'a> Iterator for Ops<'a> {
    type Item = BatchOp<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<BatchOp<'a>> {
        BatchOp::decode(&mut self.0).ok()
    }
}

impl<'a> FromIterator<BatchOp<'a>> for WriteBatch {
    fn from_iter<I: IntoIterator<Item = BatchOp<'a>>>(ops: I) -> WriteBatch {
        let mut out = BytesMut::new();
        let mut weight = 0;
        for op in ops {
            op.encode(&mut out);
            weight += op.weight();
        }
        WriteBatch { bytes: out.freeze(), weight }
    }
}

#[inline]
fn put_key(out: &mut BytesMut, key: &[u8]) {
    out.extend_from_slice(&u16::try_from(key.len()).unwrap_or(u16::MAX).to_le_bytes());
    out.extend_from_slice(key);
}

#[inline]
fn put_version(out: &mut &mut [u8], version: Version) {
    out.put_u64_le(version.hlc.0);
    out.put_u32_le(version.writer.0);
}

#[inline]
fn get_key<'a>(input: &mut Reader<&'a [u8]>) -> Result<&'a [u8], DecodeError> {
    match input.u16()? {
        u16::MAX => Err(DecodeError("a key is too long")),
        len => input.bytes(len.into()),
    }
}

#[inline]
fn get_slot(input: &mut Reader<&[u8]>) -> Result<Slot, DecodeError> {
    Slot::new(input.u16()?).ok_or(DecodeError("slot out of range"))
}

#[inline]
fn get_version(input: &mut Reader<&[u8]>) -> Result<Version, DecodeError> {
    Ok(Version { hlc: Hlc(input.u64()?), writer: Writer(input.u32()?) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_round_trip_and_reject_truncation() {
        let version = Version { hlc: Hlc(7), writer: Writer(8) };
        let header = Header {
            version,
            tombstone: false,
            value_type: ValueType(3),
            tag: 4,
            expire_ms: 5,
            value_len: 2,
        };
        let ops = [
            BatchOpKind::Put { key: b"k", header, value: b"vv" },
            BatchOpKind::Delete { key: b"k", version, expired: false },
            BatchOpKind::Delete { key: b"k", version, expired: true },
            BatchOpKind::DeleteRange { from: b"a", to: b"b" },
            BatchOpKind::Clear { last: Slot::of(b"a") },
        ]
        .map(|kind| BatchOp { keyspace: KeyspaceId(2), slot: Slot::of(b"k"), kind });
        let batch = WriteBatch::from_iter(ops);
        assert_eq!(batch.ops().collect::<Vec<_>>(), ops);
        assert_eq!(WriteBatch::decode(batch.bytes.clone()).as_ref(), Ok(&batch));
        let prefixes = (0..batch.bytes.len()).map(|len| batch.bytes.slice(..len));
        assert_eq!(prefixes.flat_map(WriteBatch::decode).count(), ops.len());
    }
}
