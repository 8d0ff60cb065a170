//! Format versions of the records that a Raft replica stores.

use bytes::Bytes;
use kvorum_core::format::{RAFT_CLIENTS, RAFT_SESSIONS, RAFT_STATE, UnknownFormat};

use crate::raft::log::{LogKeys, check_entry, get_entry};

/// Checks a record of [`KeyspaceId::RAFT`](kvorum_core::KeyspaceId::RAFT). This must pass for every
/// record before a replica starts: one that cannot decode its state discards it as corrupt.
///
/// # Errors
/// [`UnknownFormat`] if another release wrote it.
pub fn check_record(key: &[u8], value: &[u8]) -> Result<(), UnknownFormat> {
    match key.get(LogKeys::PREFIX - 1) {
        Some(b's') => RAFT_STATE.check_record(value),
        Some(b'd' | b'n' | b'r') => RAFT_SESSIONS.check_record(value),
        Some(b'c') => RAFT_CLIENTS.check_record(value),
        Some(b'e') => get_entry(&mut Bytes::copy_from_slice(value))
            .map_or(Ok(()), |entry| check_entry(&entry)),
        _ => Ok(()),
    }
}
