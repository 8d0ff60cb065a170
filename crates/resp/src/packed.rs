//! A packed batch: the plain GETs and SETs of one read, as one request over one buffer.

use bytes::Bytes;
use kvorum_core::{Expiry, Op, Reply, Want, limits};

use crate::encoder::Encoder;
use crate::parser::{short_bulk, short_length};

/// The most input that is packed. Any of its keys keeps the whole buffer alive.
const MAX_BYTES: usize = 16 << 10;

/// The key of a GET, or the key and value of a SET.
type Plain<'a> = (&'a [u8], Option<&'a [u8]>);

/// The operation for `input`, if that consists of at most `max_ops` complete and valid plain commands.
pub(crate) fn parse(input: &[u8], max_value: usize, max_ops: usize) -> Option<Op> {
    if input.is_empty() || input.len() > MAX_BYTES {
        return None;
    }
    // Other input must not pay for an allocation, and the count sizes the batch exactly.
    let mut rest = input;
    let mut count = 0;
    while !rest.is_empty() {
        command(&mut rest, max_value).filter(|_| count < max_ops)?;
        count += 1;
    }
    let buffer = Bytes::copy_from_slice(input);
    let mut rest = &buffer[..];
    let mut ops = (0..count).map(|_| {
        let (key, value) = command(&mut rest, max_value).unwrap_or_default();
        let key = buffer.slice_ref(key);
        match value.map(|value| buffer.slice_ref(value)) {
            Some(value) => Op::Put { key, value, expiry: Expiry::Never, tag: 0 },
            None => Op::Get { key, want: Want::Value },
        }
    });
    if count == 1 { ops.next() } else { Some(Op::Batch(ops.collect())) }
}

fn command<'a>(input: &mut &'a [u8], max_value: usize) -> Option<Plain<'a>> {
    let count = short_length(input, b'*')?;
    let name = short_bulk(input, max_value)?;
    let is_set = count == 3 && name.eq_ignore_ascii_case(b"set");
    let is_get = count == 2 && name.eq_ignore_ascii_case(b"get");
    if !is_set && !is_get {
        return None;
    }
    let key = short_bulk(input, max_value.min(limits::MAX_KEY))?;
    let value = if is_set { Some(short_bulk(input, max_value)?) } else { None };
    Some((key, value))
}

/// The bytes of the values in the replies, if every operation has succeeded.
pub(crate) fn value_bytes(ops: &[Op], replies: &[Reply]) -> Option<usize> {
    if ops.len() != replies.len() {
        return None;
    }
    let bytes = ops.iter().zip(replies).map(|pair| match pair {
        (Op::Get { .. }, Reply::Found(item)) if !item.header.value_type.is_collection() => {
            Some(item.value.len())
        }
        (Op::Get { .. }, Reply::Missing(_)) | (Op::Put { .. }, Reply::Written { .. }) => Some(0),
        _ => None,
    });
    bytes.sum()
}

/// Writes replies that [`value_bytes`] has accepted.
pub(crate) fn encode(replies: &[Reply], out: &mut Encoder, last_acked: &mut usize) {
    for reply in replies {
        match reply {
            Reply::Found(item) => out.bulk(&item.value),
            Reply::Written { acked, .. } => {
                *last_acked = *acked;
                out.simple("OK");
            }
            _ => out.null(),
        }
    }
}
