//! Decoder of entry formats 2 and 3.
//!
//! ```text
//! payload: format u8 | time u64 | count varint | commands
//! command: kind u8 | session u32 | number varint | since varint
//!          | client session u128 | client number varint | keyspace u32 | fields
//! ```
//!
//! Integers are little endian. The kind says which parts of the request id and the idempotency key
//! are present. Commands of one turn mostly share a session, which is then written once, with the
//! numbers as deltas.

use bytes::{Buf, Bytes};
use kvorum_core::codec::{get_bytes, get_idempotency_key, get_size, get_varint};
use kvorum_core::{Hlc, IdempotencyKey, KeyspaceId, Op, Txn, Writer};

use super::window::RequestId;
use crate::wire::WireError;
use crate::wire::txn::{get_expiry, get_txn};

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
    pub(crate) operation: Op,
}

/// The commands of an entry and the time at which they happen, wherever and whenever they are
/// applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Payload {
    /// Milliseconds since 1970, by the clock of the leader.
    pub(crate) time_ms: u64,
    pub(crate) commands: Vec<Command>,
}

impl Payload {
    /// Decodes what follows the format byte.
    pub(crate) fn decode(mut input: Bytes) -> Result<Payload, WireError> {
        let time_ms = input.try_get_u64_le()?;
        let mut commands = Vec::new();
        let mut last = (Writer(0), 0);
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
    Ok(Some(RequestId { session: last.0, seq: last.1, since }))
}

fn get_command(input: &mut Bytes, last: &mut Last) -> Result<Command, WireError> {
    let kind = input.try_get_u8()?;
    let request_id = get_request_id(input, kind, last)?;
    let key = if kind & named::KEY == 0 { None } else { Some(get_idempotency_key(input)?) };
    let keyspace = KeyspaceId(input.try_get_u32_le()?);
    let operation = match kind & !named::MASK {
        1 => Op::Put {
            key: get_bytes(input)?,
            value: get_bytes(input)?,
            expiry: get_expiry(input)?,
            tag: input.try_get_u32_le()?,
        },
        2 => Op::Delete { key: get_bytes(input)? },
        3 => Op::Txn(get_txn(input)?),
        4 => Op::Txn(Txn { atomic: true, ..get_txn(input)? }),
        _ => return Err(WireError("unknown command")),
    };
    Ok(Command { keyspace, request_id, key, operation })
}
