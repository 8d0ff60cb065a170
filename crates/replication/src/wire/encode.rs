//! Encoding of replication messages.

use bytes::{BufMut, BytesMut};
use kvorum_core::codec::{
    put_bytes, put_duration, put_head, put_header, put_hlc, put_optional, put_size, put_slot,
    put_varint, put_version, put_want,
};
use kvorum_core::{KeyspaceId, Record, Slot};

use super::horizon::put_message;
use super::page::{of_value, put_page};
use super::{catch_up, found, kind, status, sync};
use crate::{Found, Message, OpId, Status, WriteKind};

/// Appends a message, except for the tail of a [`Message::RaftAppend`], which must follow.
pub fn encode(message: &Message, out: &mut BytesMut) {
    match message {
        Message::Raft(body) => {
            out.put_u8(kind::RAFT);
            put_bytes(out, body);
        }
        Message::RaftAppend { head, tail } => {
            out.put_u8(kind::RAFT);
            put_varint(out, (head.len() + tail.len()) as u64);
            out.put_slice(head);
        }
        Message::Horizon { op, body } => {
            begin(out, kind::HORIZON, *op);
            put_message(out, body);
        }
        Message::Write { op, epoch, record, kind, timeout } => {
            begin(out, kind::WRITE, *op);
            put_varint(out, *epoch);
            out.put_u8(match kind {
                WriteKind::Client => 0,
                WriteKind::Repair => 1,
            });
            put_duration(out, *timeout);
            put_record(out, record);
        }
        Message::Written { op, status } => {
            begin(out, kind::WRITTEN, *op);
            put_status(out, *status);
        }
        Message::Read { op, epoch, keyspace, slot, key, want, timeout } => {
            begin(out, kind::READ, *op);
            put_varint(out, *epoch);
            put_want(out, *want);
            put_duration(out, *timeout);
            put_place(out, *keyspace, *slot);
            put_bytes(out, key);
        }
        Message::Held { op, found } => {
            begin(out, kind::HELD, *op);
            put_found(out, found);
        }
        Message::Scan {
            op,
            epoch,
            keyspace,
            from,
            prefix,
            limit,
            want,
            skip_dead_at_ms,
            timeout,
        } => {
            begin(
                out,
                if skip_dead_at_ms.is_some() { kind::SKIPPING_SCAN } else { kind::SCAN },
                *op,
            );
            put_varint(out, *epoch);
            put_want(out, *want);
            put_duration(out, *timeout);
            put_place(out, *keyspace, from.slot);
            put_bytes(out, &from.key);
            put_bytes(out, prefix);
            put_size(out, limit.items);
            put_size(out, limit.bytes);
            if let Some(time_ms) = skip_dead_at_ms {
                put_varint(out, *time_ms);
            }
        }
        Message::Sync { session, step, body } => {
            begin(out, kind::SYNC, *session);
            put_varint(out, u64::from(*step));
            sync::put_message(out, body);
        }
        Message::Scanned { op, page } => {
            begin(out, kind::SCANNED, *op);
            put_optional(out, page.as_ref(), put_page);
        }
        Message::Digest { op, keyspace } => {
            begin(out, kind::DIGEST, *op);
            out.put_u32_le(keyspace.0);
        }
        Message::Digested { op, digest } => {
            begin(out, kind::DIGESTED, *op);
            put_optional(out, *digest, BufMut::put_u64_le);
        }
        Message::CatchUp { op, epoch, body } => {
            begin(out, kind::CATCH_UP, *op);
            put_varint(out, *epoch);
            catch_up::put_message(out, body);
        }
    }
}

fn begin(out: &mut BytesMut, kind: u8, op: OpId) {
    out.put_u8(kind);
    out.put_u64_le(op.0);
}

fn put_status(out: &mut BytesMut, status: Status) {
    out.put_u8(match status {
        Status::Applied { was_live: false, previous: None } => status::APPLIED,
        Status::Applied { was_live: true, previous: None } => status::APPLIED_OVER_LIVE,
        Status::Applied { was_live: false, previous: Some(_) } => status::REPLACED_DEAD,
        Status::Applied { was_live: true, previous: Some(_) } => status::REPLACED_LIVE,
        Status::Superseded(_) => status::SUPERSEDED,
        Status::Rebuilding => status::REBUILDING,
        Status::Late(_) => status::LATE,
        Status::ClockSkew => status::CLOCK_SKEW,
        Status::DiskFull => status::DISK_FULL,
        Status::IndexFull => status::INDEX_FULL,
        Status::Overloaded => status::OVERLOADED,
        Status::NotReplica => status::NOT_REPLICA,
    });
    match status {
        Status::Superseded(version) | Status::Applied { previous: Some(version), .. } => {
            put_version(out, version);
        }
        Status::Late(reading) => put_hlc(out, reading),
        _ => {}
    }
}

fn put_found(out: &mut BytesMut, found: &Found) {
    match found {
        Found::Absent { horizon } => {
            out.put_u8(found::ABSENT);
            put_hlc(out, *horizon);
        }
        Found::Header(header) => {
            out.put_u8(found::HEADER);
            put_header(out, header);
        }
        Found::Record(header, value) => {
            out.put_u8(found::RECORD);
            put_header(out, &of_value(header, value));
            out.put_slice(value);
        }
        Found::Corrupt(header) => {
            out.put_u8(found::CORRUPT);
            put_header(out, header);
        }
        Found::Rebuilding => out.put_u8(found::REBUILDING),
        Found::NotReplica => out.put_u8(found::NOT_REPLICA),
    }
}

/// Place, head, key, and value unless it is a tombstone.
pub(super) fn put_record(out: &mut BytesMut, record: &Record) {
    put_place(out, record.keyspace, record.slot);
    put_head(out, &record.header());
    put_bytes(out, &record.key);
    if let Some(value) = &record.value {
        put_bytes(out, value);
    }
}

fn put_place(out: &mut BytesMut, keyspace: KeyspaceId, slot: Slot) {
    out.put_u32_le(keyspace.0);
    put_slot(out, slot);
}
