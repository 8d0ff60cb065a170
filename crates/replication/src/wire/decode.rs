//! Decoding of replication messages.

use bytes::{Buf, Bytes};
use kvorum_core::codec::{
    get_bytes, get_duration, get_flag, get_head, get_header, get_hlc, get_optional, get_size,
    get_slice, get_slot, get_varint, get_version, get_want,
};
use kvorum_core::{Cursor, Header, KeyspaceId, Record, ScanLimit, Slot};

use super::horizon::get_message;
use super::page::get_page;
use super::{WireError, catch_up, found, kind, status, sync};
use crate::{Found, Message, OpId, Status, WriteKind};

/// Takes one message off the front of `input`; keys and values are slices of it.
///
/// # Errors
/// [`WireError`] if the bytes are not a message; `input` is then in an unspecified place.
pub fn decode(input: &mut Bytes) -> Result<Message, WireError> {
    let kind = input.try_get_u8()?;
    if kind == kind::RAFT {
        return get_bytes(input).map(Message::Raft);
    }
    let op = OpId(input.try_get_u64_le()?);
    match kind {
        kind::WRITE => write(input, op),
        kind::WRITTEN => Ok(Message::Written { op, status: status(input)? }),
        kind::READ => {
            let epoch = get_varint(input)?;
            let want = get_want(input)?;
            let timeout = get_duration(input)?;
            let (keyspace, slot) = place(input)?;
            let key = get_bytes(input)?;
            Ok(Message::Read { op, epoch, keyspace, slot, key, want, timeout })
        }
        kind::HELD => Ok(Message::Held { op, found: found(input)? }),
        scan @ (kind::SCAN | kind::SKIPPING_SCAN) => {
            let epoch = get_varint(input)?;
            let want = get_want(input)?;
            let timeout = get_duration(input)?;
            let (keyspace, slot) = place(input)?;
            let from = Cursor { slot, key: get_bytes(input)? };
            let prefix = get_bytes(input)?;
            let limit = ScanLimit { items: get_size(input)?, bytes: get_size(input)? };
            let skip_dead_at_ms =
                (scan == kind::SKIPPING_SCAN).then(|| get_varint(input)).transpose()?;
            Ok(Message::Scan {
                op,
                epoch,
                keyspace,
                from,
                prefix,
                limit,
                want,
                skip_dead_at_ms,
                timeout,
            })
        }
        kind::SYNC => {
            let step = u32::try_from(get_varint(input)?);
            let step = step.map_err(|_| WireError("a number is too large"))?;
            Ok(Message::Sync { session: op, step, body: sync::get_message(input)? })
        }
        kind::SCANNED => {
            let page = get_optional(input, get_page)?;
            Ok(Message::Scanned { op, page })
        }
        kind::DIGEST => {
            Ok(Message::Digest { op, keyspace: kvorum_core::KeyspaceId(input.try_get_u32_le()?) })
        }
        kind::DIGESTED => {
            let digest = get_optional(input, |input| Ok(input.try_get_u64_le()?))?;
            Ok(Message::Digested { op, digest })
        }
        kind::CATCH_UP => Ok(Message::CatchUp {
            op,
            epoch: get_varint(input)?,
            body: catch_up::get_message(input)?,
        }),
        kind::HORIZON => Ok(Message::Horizon { op, body: get_message(input)? }),
        _ => Err(WireError("unknown kind of message")),
    }
}

fn write(input: &mut Bytes, op: OpId) -> Result<Message, WireError> {
    let epoch = get_varint(input)?;
    let kind = if get_flag(input)? { WriteKind::Repair } else { WriteKind::Client };
    let timeout = get_duration(input)?;
    let record = record(input)?;
    Ok(Message::Write { op, epoch, record, kind, timeout })
}

/// Takes what [`encode::put_record`](super::encode::put_record) has appended.
pub(super) fn record(input: &mut Bytes) -> Result<Record, WireError> {
    let (keyspace, slot) = place(input)?;
    let Header { version, tombstone, value_type, tag, expire_ms, .. } = get_head(input)?;
    let key = get_bytes(input)?;
    let value = if tombstone { None } else { Some(get_bytes(input)?) };
    Ok(Record { keyspace, slot, key, version, value_type, tag, expire_ms, value })
}

fn status(input: &mut Bytes) -> Result<Status, WireError> {
    Ok(match input.try_get_u8()? {
        status::APPLIED => Status::Applied { was_live: false, previous: None },
        status::APPLIED_OVER_LIVE => Status::Applied { was_live: true, previous: None },
        status::REPLACED_DEAD => {
            Status::Applied { was_live: false, previous: Some(get_version(input)?) }
        }
        status::REPLACED_LIVE => {
            Status::Applied { was_live: true, previous: Some(get_version(input)?) }
        }
        status::SUPERSEDED => Status::Superseded(get_version(input)?),
        status::REBUILDING => Status::Rebuilding,
        status::LATE => Status::Late(get_hlc(input)?),
        status::CLOCK_SKEW => Status::ClockSkew,
        status::DISK_FULL => Status::DiskFull,
        status::INDEX_FULL => Status::IndexFull,
        status::OVERLOADED => Status::Overloaded,
        status::NOT_REPLICA => Status::NotReplica,
        _ => return Err(WireError("unknown status of a write")),
    })
}

fn found(input: &mut Bytes) -> Result<Found, WireError> {
    Ok(match input.try_get_u8()? {
        found::ABSENT => Found::Absent { horizon: get_hlc(input)? },
        found::HEADER => Found::Header(get_header(input)?),
        found::RECORD => {
            let header = get_header(input)?;
            Found::Record(header, get_slice(input, header.value_len.into())?)
        }
        found::CORRUPT => Found::Corrupt(get_header(input)?),
        found::REBUILDING => Found::Rebuilding,
        found::NOT_REPLICA => Found::NotReplica,
        _ => return Err(WireError("unknown read response")),
    })
}

fn place(input: &mut Bytes) -> Result<(KeyspaceId, Slot), WireError> {
    Ok((KeyspaceId(input.try_get_u32_le()?), get_slot(input)?))
}
