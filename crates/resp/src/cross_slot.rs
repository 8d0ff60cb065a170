//! Names the clients whose requests a split would refuse, for its plan.

use std::borrow::Cow;

use bytes::Bytes;
use kvorum_core::{CrossSlotLog, Txn};

use crate::call::Call;

/// The scripts and commands that one connection is noted for.
const MAX_NOTED: usize = 64;

/// Counts a request of this client.
pub(crate) fn note(call: &Call<'_, '_>, row: impl Into<Cow<'static, str>>, keys: [&[u8]; 2]) {
    let Some(log) = call.calls.node().cross_slot() else { return };
    log.note(call.client.keyspace, row, keys, || {
        let entry = &call.client.entry;
        Some(
            format!("{} {}", entry.address.ip(), entry.profile().name.text()).trim_end().to_owned(),
        )
    });
}

/// Notes the client among the [`CrossSlotLog::SENDERS`] if only a leader can tell whether this spans slots.
pub(crate) fn note_sender(call: &mut Call<'_, '_>, txn: &Txn) {
    let Some(command) = txn.command() else { return };
    let is_pattern =
        |arg: &Bytes| arg.eq_ignore_ascii_case(b"BY") || arg.eq_ignore_ascii_case(b"GET");
    let sent = match call.command.name {
        "keys" | "scan" | "randomkey" | "dbsize" | "flushdb"
            if call.client.transaction.is_some() =>
        {
            CrossSlotLog::ALL_KEYS.as_bytes()
        }
        "sort" | "sort_ro" if command.args.iter().any(is_pattern) => CrossSlotLog::SORT.as_bytes(),
        _ => match command.args.get(1).filter(|_| command.is_script()) {
            Some(id) => id.as_ref(),
            None => return,
        },
    };
    let keyspace = call.client.keyspace;
    let noted = &mut call.client.noted;
    if noted.len() < MAX_NOTED && !noted.iter().any(|one| one.0 == keyspace && *one.1 == *sent) {
        noted.push((keyspace, sent.into()));
        note(call, format!("{}{}", CrossSlotLog::SENDERS, sent.escape_ascii()), [b"", b""]);
    }
}
