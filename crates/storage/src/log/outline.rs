//! The value of an applied record: the operations of a batch, with each value replaced by its length.
//!
//! The plain form is a write batch. From segment version 9 on, an operation leaves out what it has in
//! common with the one before it:
//!
//! ```text
//! operation:       head u8 | [keyspace u32] | [slot u16] | fields
//! head:            kind in the low 3 bits, as in a write batch, and a flag for each omitted field
//! put:             version | [type u8 | tag varint | expiry varint] | key | value length varint
//! delete, expire:  version | key
//! delete range:    key | key
//! clear:           last slot u16
//! version:         [timestamp u64] | writer varint
//! key:             length of the prefix that it shares with the last key, varint | length varint | rest
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{get_bytes, get_size, get_varint, put_bytes, put_size, put_varint};
use kvorum_core::{
    BatchOp, BatchOpKind, Header, Hlc, KeyspaceId, Slot, ValueType, Version, Writer,
};

const PUT: u8 = 1;
const DELETE: u8 = 2;
const EXPIRE: u8 = 3;
const DELETE_RANGE: u8 = 4;
const CLEAR: u8 = 5;
const KIND: u8 = 7;

const SAME_KEYSPACE: u8 = 8;
const SAME_SLOT: u8 = 16;
const SAME_STAMP: u8 = 32;
/// A string without a tag or an expiry.
const BARE: u8 = 64;

/// Appends the plain form of an operation.
pub(super) fn encode_plain(op: BatchOp<'_>, out: &mut BytesMut) {
    match op.kind {
        BatchOpKind::Put { key, header, .. } => {
            let value = &header.value_len.to_le_bytes();
            BatchOp { kind: BatchOpKind::Put { key, header, value }, ..op }.encode(out);
        }
        _ => op.encode(out),
    }
}

/// Appends the compact form of some operations.
pub(super) fn encode_compact<'a>(ops: impl Iterator<Item = BatchOp<'a>>, out: &mut BytesMut) {
    let mut last = Previous::new(&[][..]);
    for BatchOp { keyspace, slot, kind } in ops {
        let flag = |holds, flag| if holds { flag } else { 0 };
        let (code, version) = match kind {
            BatchOpKind::Put { header, .. } => {
                let is_bare =
                    (header.value_type, header.tag, header.expire_ms) == (ValueType::STRING, 0, 0);
                (PUT | flag(is_bare, BARE), Some(header.version))
            }
            BatchOpKind::Delete { version, expired, .. } => {
                (if expired { EXPIRE } else { DELETE }, Some(version))
            }
            BatchOpKind::DeleteRange { .. } => (DELETE_RANGE, None),
            BatchOpKind::Clear { .. } => (CLEAR, None),
        };
        let head = code
            | flag(keyspace == last.keyspace, SAME_KEYSPACE)
            | flag(slot == last.slot, SAME_SLOT)
            | flag(version.is_some_and(|version| version.hlc == last.stamp), SAME_STAMP);
        out.put_u8(head);
        if head & SAME_KEYSPACE == 0 {
            out.put_u32_le(keyspace.0);
        }
        if head & SAME_SLOT == 0 {
            out.put_u16_le(slot.get());
        }
        last.keyspace = keyspace;
        last.slot = slot;
        if let Some(version) = version {
            if head & SAME_STAMP == 0 {
                out.put_u64_le(version.hlc.0);
            }
            put_varint(out, version.writer.0.into());
            last.stamp = version.hlc;
        }
        match kind {
            BatchOpKind::Put { key, header, .. } => {
                if head & BARE == 0 {
                    out.put_u8(header.value_type.0);
                    put_varint(out, header.tag.into());
                    put_varint(out, header.expire_ms);
                }
                last.put_key(key, out);
                put_varint(out, header.value_len.into());
            }
            BatchOpKind::Delete { key, .. } => last.put_key(key, out),
            BatchOpKind::DeleteRange { from, to } => {
                last.put_key(from, out);
                last.put_key(to, out);
            }
            BatchOpKind::Clear { last } => out.put_u16_le(last.get()),
        }
    }
}

/// The plain form of a compact outline; `None` if that is malformed.
pub(super) fn expand(mut input: Bytes) -> Option<Bytes> {
    let input = &mut input;
    let mut out = BytesMut::with_capacity(4 * input.len());
    let mut last = Previous::new(Vec::new());
    while let Ok(head) = input.try_get_u8() {
        if head & SAME_KEYSPACE == 0 {
            last.keyspace = KeyspaceId(input.try_get_u32_le().ok()?);
        }
        if head & SAME_SLOT == 0 {
            last.slot = Slot::new(input.try_get_u16_le().ok()?)?;
        }
        let from;
        let kind = match head & KIND {
            PUT => {
                let mut header = Header {
                    version: last.take_version(head, input)?,
                    tombstone: false,
                    value_type: ValueType::STRING,
                    tag: 0,
                    expire_ms: 0,
                    value_len: 0,
                };
                if head & BARE == 0 {
                    header.value_type = ValueType(input.try_get_u8().ok()?);
                    header.tag = get_u32(input)?;
                    header.expire_ms = get_varint(input).ok()?;
                }
                last.take_key(input)?;
                header.value_len = get_u32(input)?;
                BatchOpKind::Put { key: &last.key, header, value: &[] }
            }
            code @ (DELETE | EXPIRE) => {
                let version = last.take_version(head, input)?;
                last.take_key(input)?;
                BatchOpKind::Delete { key: &last.key, version, expired: code == EXPIRE }
            }
            DELETE_RANGE => {
                last.take_key(input)?;
                from = last.key.clone();
                last.take_key(input)?;
                BatchOpKind::DeleteRange { from: &from, to: &last.key }
            }
            CLEAR => BatchOpKind::Clear { last: Slot::new(input.try_get_u16_le().ok()?)? },
            _ => return None,
        };
        encode_plain(BatchOp { keyspace: last.keyspace, slot: last.slot, kind }, &mut out);
    }
    Some(out.freeze())
}

/// The fields that the next operation may omit.
struct Previous<K> {
    keyspace: KeyspaceId,
    slot: Slot,
    stamp: Hlc,
    key: K,
}

impl<K> Previous<K> {
    fn new(key: K) -> Previous<K> {
        Previous { keyspace: KeyspaceId::LOCAL, slot: Slot::default(), stamp: Hlc(0), key }
    }
}

impl<'a> Previous<&'a [u8]> {
    fn put_key(&mut self, key: &'a [u8], out: &mut BytesMut) {
        let shared = key.iter().zip(self.key).take_while(|(new, old)| new == old).count();
        put_size(out, shared);
        put_bytes(out, key.get(shared..).unwrap_or_default());
        self.key = key;
    }
}

impl Previous<Vec<u8>> {
    fn take_key(&mut self, input: &mut Bytes) -> Option<()> {
        let shared = get_size(input).ok().filter(|shared| *shared <= self.key.len())?;
        self.key.truncate(shared);
        self.key.extend_from_slice(&get_bytes(input).ok()?);
        (self.key.len() < usize::from(u16::MAX)).then_some(())
    }

    fn take_version(&mut self, head: u8, input: &mut Bytes) -> Option<Version> {
        if head & SAME_STAMP == 0 {
            self.stamp = Hlc(input.try_get_u64_le().ok()?);
        }
        Some(Version { hlc: self.stamp, writer: Writer(get_u32(input)?) })
    }
}

fn get_u32(input: &mut Bytes) -> Option<u32> {
    get_varint(input).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compact_fixture_expands_to_plain_form() {
        let version = Version { hlc: Hlc(7), writer: Writer(8) };
        let bare = Header {
            version,
            tombstone: false,
            value_type: ValueType::STRING,
            tag: 0,
            expire_ms: 0,
            value_len: 300,
        };
        let hash = Header { value_type: ValueType::HASH, tag: 4, expire_ms: 5, ..bare };
        let ops = [
            BatchOpKind::Put { key: b"key1", header: bare, value: &[] },
            BatchOpKind::Put { key: b"key2", header: hash, value: &[] },
            BatchOpKind::Delete { key: b"k", version, expired: false },
            BatchOpKind::Delete { key: b"k", version: Version::default(), expired: true },
            BatchOpKind::DeleteRange { from: b"ka", to: b"kb" },
            BatchOpKind::Clear { last: Slot::new(9).unwrap() },
        ]
        .map(|kind| BatchOp { keyspace: KeyspaceId(2), slot: Slot::new(3).unwrap(), kind });
        let fixture = b"\x41\x02\0\0\0\x03\0\x07\0\0\0\0\0\0\0\x08\0\x04key1\xac\x02\
            \x39\x08\x01\x04\x05\x03\x012\xac\x02\x3a\x08\x01\0\x1b\0\0\0\0\0\0\0\0\0\x01\0\
            \x1c\x01\x01a\x01\x01b\x1d\x09\0";
        let mut compact = BytesMut::new();
        encode_compact(ops.into_iter(), &mut compact);
        assert_eq!(compact, fixture[..]);
        let mut plain = BytesMut::new();
        for op in ops {
            encode_plain(op, &mut plain);
        }
        assert_eq!(expand(Bytes::from_static(fixture)), Some(plain.freeze()));
        let prefixes = (0..fixture.len()).map(|len| Bytes::from_static(&fixture[..len]));
        assert_eq!(prefixes.filter_map(expand).count(), ops.len());
    }
}
