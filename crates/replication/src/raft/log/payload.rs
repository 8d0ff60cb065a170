//! Entry payload: the batch of commands that the leader received in one turn.
//!
//! ```text
//! payload: format u8 | time u64 | count varint | commands
//! command: kind u8 | session u32 | number varint | since varint
//!          | client session u128 | client number varint | keyspace u32 | fields
//! ```
//!
//! Integers are little endian. The kind says which parts of the request id and the idempotency key
//! are present. Commands of one turn mostly share a session, which is then written once, with the
//! numbers as deltas. An entry without data is a new leader's no-op, by which it learns the commit
//! index.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_commands::Operation;
use kvorum_core::codec::{
    get_bytes, get_idempotency_key, get_size, get_varint, put_bytes, put_idempotency_key, put_size,
    put_varint,
};
use kvorum_core::format::RAFT_ENTRY;
use kvorum_core::{Change, Hlc, IdempotencyKey, KeyspaceId, Op, RequestId, Txn, Writer};
use xxhash_rust::xxh3::xxh3_64;

use crate::wire::WireError;
use crate::wire::txn::{get_expiry, get_txn, put_expiry, put_txn};

/// Flags for the ids of a command, in the high bits of its kind.
mod named {
    /// Session and number.
    pub(crate) const ANEW: u8 = 0x10;
    /// The session of the last command that had one, and the difference to its number.
    pub(crate) const ALIKE: u8 = 0x20;
    /// A retry: the log clock before its first attempt follows.
    pub(crate) const AGAIN: u8 = 0x40;
    /// An idempotency key follows: session u128 and number.
    pub(crate) const KEY: u8 = 0x80;
    pub(crate) const MASK: u8 = 0xf0;
}

/// An operation with the ids that deduplicate it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Command {
    pub(crate) keyspace: KeyspaceId,
    /// Set by the coordinating node if it may retry.
    pub(crate) request_id: Option<RequestId>,
    /// Set by the client.
    pub(crate) key: Option<IdempotencyKey>,
    pub(crate) operation: Operation,
}

/// The commands of an entry and the time at which they happen, wherever and whenever they are
/// applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Payload {
    /// Milliseconds since 1970, by the clock of the leader.
    pub(crate) time_ms: u64,
    pub(crate) commands: Vec<Command>,
}

impl Command {
    /// The command of an operation that changes something; `None` for one that only reads.
    pub(crate) fn new(
        keyspace: KeyspaceId,
        request_id: Option<RequestId>,
        named: Option<IdempotencyKey>,
        op: Op,
    ) -> Option<Command> {
        let operation = match op {
            Op::Put { key, value, expiry, tag } => Operation::Put { key, value, expiry, tag },
            Op::Delete { key } => Operation::Delete { key },
            Op::Txn(txn) => Operation::Txn(txn),
            Op::Get { .. }
            | Op::Scan { .. }
            | Op::Count { .. }
            | Op::Flush { .. }
            | Op::Batch(_) => return None,
        };
        Some(Command { keyspace, request_id, key: named, operation })
    }

    /// A hash of the keyspace and the operation, without ids. Fingerprints are stored, so the
    /// encoding of an existing command must never change.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut buffer = BytesMut::new();
        buffer.put_u8(self.kind());
        put_operation(&mut buffer, self);
        xxh3_64(&buffer)
    }

    const fn kind(&self) -> u8 {
        match self.operation {
            Operation::Put { .. } => 1,
            Operation::Delete { .. } => 2,
            Operation::Txn(Txn { atomic: false, .. }) => 3,
            Operation::Txn(Txn { atomic: true, .. }) => 4,
        }
    }

    /// Upper bound on the bytes needed to store the changes, excluding values.
    pub(crate) fn overhead(&self) -> usize {
        match &self.operation {
            Operation::Put { key, .. } | Operation::Delete { key } => {
                key_overhead(std::iter::once(key))
            }
            Operation::Txn(txn) => key_overhead(txn.keys()),
        }
    }
}

/// Upper bound on the bytes needed to store the changes, excluding values.
pub(crate) fn key_overhead<'a>(keys: impl Iterator<Item = &'a Bytes>) -> usize {
    keys.map(|key| Change::OVERHEAD + 2 * key.len() + 1).sum()
}

impl Payload {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = BytesMut::new();
        out.put_u8(RAFT_ENTRY.current);
        out.put_u64_le(self.time_ms);
        put_size(&mut out, self.commands.len());
        let mut last = (Writer(0), 0);
        for command in &self.commands {
            put_command(&mut out, command, &mut last);
        }
        out.into()
    }

    /// # Errors
    /// [`WireError`] if the bytes are not a payload: another version wrote them.
    pub(crate) fn decode(mut input: Bytes) -> Result<Payload, WireError> {
        if RAFT_ENTRY.check(input.try_get_u8()?.into()).is_err() {
            return Err(WireError("unknown format of a log entry"));
        }
        let time_ms = input.try_get_u64_le()?;
        let (mut commands, mut last) = (Vec::new(), (Writer(0), 0));
        for _ in 0..get_size(&mut input)? {
            commands.push(get_command(&mut input, &mut last)?);
        }
        if !input.is_empty() {
            return Err(WireError("trailing bytes after a log entry"));
        }
        Ok(Payload { time_ms, commands })
    }
}

/// Session and number of the last command that had any.
type Last = (Writer, u64);

fn put_command(out: &mut BytesMut, command: &Command, last: &mut Last) {
    let key = if command.key.is_some() { named::KEY } else { 0 };
    put_request_id(out, command.kind() | key, command.request_id.as_ref(), last);
    if let Some(key) = command.key {
        put_idempotency_key(out, key);
    }
    put_operation(out, command);
}

fn put_operation(out: &mut BytesMut, command: &Command) {
    out.put_u32_le(command.keyspace.0);
    match &command.operation {
        Operation::Put { key, value, expiry, tag } => {
            put_bytes(out, key);
            put_bytes(out, value);
            put_expiry(out, *expiry);
            out.put_u32_le(*tag);
        }
        Operation::Delete { key } => put_bytes(out, key),
        Operation::Txn(txn) => put_txn(out, txn),
    }
}

fn put_request_id(out: &mut BytesMut, kind: u8, request_id: Option<&RequestId>, last: &mut Last) {
    let Some(RequestId { session, seq, since, .. }) = request_id else { return out.put_u8(kind) };
    let again = if since.is_some() { named::AGAIN } else { 0 };
    let (known, before) = *last;
    *last = (*session, *seq);
    if *session == known {
        out.put_u8(kind | again | named::ALIKE);
        put_varint(out, seq.wrapping_sub(before));
    } else {
        out.put_u8(kind | again | named::ANEW);
        out.put_u32_le(session.0);
        put_varint(out, *seq);
    }
    if let Some(since) = since {
        put_varint(out, since.0);
    }
}

fn get_request_id(
    input: &mut Bytes,
    kind: u8,
    last: &mut Last,
) -> Result<Option<RequestId>, WireError> {
    *last = match kind & (named::ANEW | named::ALIKE) {
        0 => return Ok(None),
        named::ANEW => (Writer(input.try_get_u32_le()?), get_varint(input)?),
        named::ALIKE => (last.0, last.1.wrapping_add(get_varint(input)?)),
        _ => return Err(WireError("unknown kind of request id")),
    };
    let since = if kind & named::AGAIN == 0 { None } else { Some(Hlc(get_varint(input)?)) };
    Ok(Some(RequestId { session: last.0, seq: last.1, since, ..RequestId::default() }))
}

fn get_command(input: &mut Bytes, last: &mut Last) -> Result<Command, WireError> {
    let kind = input.try_get_u8()?;
    let request_id = get_request_id(input, kind, last)?;
    let key = if kind & named::KEY == 0 { None } else { Some(get_idempotency_key(input)?) };
    let keyspace = KeyspaceId(input.try_get_u32_le()?);
    let operation = match kind & !named::MASK {
        1 => Operation::Put {
            key: get_bytes(input)?,
            value: get_bytes(input)?,
            expiry: get_expiry(input)?,
            tag: input.try_get_u32_le()?,
        },
        2 => Operation::Delete { key: get_bytes(input)? },
        3 => Operation::Txn(get_txn(input)?),
        4 => Operation::Txn(Txn { atomic: true, ..get_txn(input)? }),
        _ => return Err(WireError("unknown command")),
    };
    Ok(Command { keyspace, request_id, key, operation })
}
