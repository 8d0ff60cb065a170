//! Admission control: size and space checks before an entry is logged.
//!
//! A committed entry must be applied. So the leader rejects a write whose effects exceed the free
//! space, or one store commit unless it can span entries. A follower without room drops entries, as if the network had lost
//! them, and the leader resends them.
//!
//! A full store must be drainable, but a pop rewrites pages like any other write. So while space is
//! short, the leader judges an operation by its [`Growth`], and marks the entry for its followers.

use kvorum_commands::{GARBAGE, Growth};
use kvorum_core::{
    BatchOp, BatchOpKind, Change, Error, Intent, KeyspaceId, Op, Refused, Store, Version,
    WriteBatch,
};
use raft::eraftpb::Entry;

use crate::raft::eviction::SizeLimit;
use crate::raft::log::{LogKeys, Payload};
use crate::raft::message::Shortage;
use crate::raft::options::{Limits, Options};
use crate::raft::spanning::{self, Cause};

/// An entry is budgeted in this many parts: one for earlier requests, one for dedup records, and
/// the rest for a last write of maximum size.
const PARTS: usize = 8;

/// Bytes reserved in each commit for the entry's header and the state record.
const STATE: usize = 1024;

/// The largest entry, whatever the leader's store would take.
const MAX_ENTRY: usize = 16 << 20;

/// The most writes of one entry for an on-disk index. An entry is applied in one turn, and there each
/// write costs a lookup in the engine.
const MAX_TABLE_WRITES: usize = 8192;

/// How much a consumer may add to the data beyond the size of its reply: a new list for the job that
/// it has taken, a lock, a timestamp.
const CONSUMER_BYTES: usize = 16 << 10;

/// The key kinds that mark an entry as admitted with an intent above [`Intent::Append`].
const MARKERS: [(u8, Intent); 2] = [(b'<', Intent::Delete), (b'=', Intent::Consume)];

/// The entries that a leader has proposed and not applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InFlight {
    pub(crate) entries: usize,
    pub(crate) bytes: usize,
    /// What the followers could not commit behind them.
    pub(crate) shortage: Option<Shortage>,
    /// What the size limit lets a write add.
    pub(crate) size_limit: Option<SizeLimit>,
    /// Some replica is short of space.
    pub(crate) is_under_pressure: bool,
}

/// The intent of an operation that stores values, if it helps to drain the store.
pub(crate) fn draining_intent(growth: Growth, reply_bytes: usize) -> Option<Intent> {
    match usize::try_from(growth.bytes) {
        Err(_) => Some(Intent::Delete),
        // A worker renews its lock, or counts down.
        Ok(0) => Some(Intent::Consume),
        Ok(bytes) if growth.consumes && bytes <= CONSUMER_BYTES + reply_bytes => {
            Some(Intent::Consume)
        }
        Ok(_) => None,
    }
}

/// Tells the followers which reserve the open entry may use, since they cannot see what it frees. The
/// marker deletes a key that never exists, so it changes nothing.
pub(crate) fn marker(intent: Option<Intent>, keys: LogKeys) -> WriteBatch {
    let Some(&(kind, _)) = MARKERS.iter().find(|(_, marked)| Some(*marked) == intent) else {
        return WriteBatch::default();
    };
    let key = keys.key(kind, None);
    let delete = BatchOpKind::Delete { key: &key, version: Version::default(), expired: false };
    WriteBatch::from_iter([keys.op(delete)])
}

/// Checks the size of an operation's keys and values.
pub(crate) fn check_size(op: &Op, options: &Options) -> Result<(), Error> {
    let weight = op.weight();
    // The router has reserved the memory of a large write. A load holds a stored record whole,
    // header included.
    let is_exempt = match op {
        Op::Load(_) | Op::Txn(_) => true,
        Op::Put { .. } => !options.is_metadata(),
        _ => false,
    };
    let limit = options.limits.max_write_bytes;
    if weight > limit && !is_exempt {
        let text = format!("the operation holds {weight} bytes; the limit is {limit}");
        return Err(Error::invalid(text));
    }
    Ok(())
}

/// Checks that `bytes` of effects fit into one entry, beside the dedup records and earlier requests.
pub(crate) fn check_entry_size(bytes: usize, store: &dyn Store) -> Result<(), Error> {
    check_log_limit(bytes, max_write(store))
}

/// Checks that `bytes` of effects can be cut into entries.
pub(crate) fn check_spanning_size(
    bytes: usize,
    heaviest: usize,
    store: &dyn Store,
) -> Result<(), Error> {
    check_log_limit(heaviest, max_write(store))?;
    check_log_limit(bytes, spanning::max_bytes(max_entry(store) / PARTS))
}

fn check_log_limit(bytes: usize, most: usize) -> Result<(), Error> {
    if bytes > most {
        return Err(Error::invalid(format!(
            "the operation may write {bytes} bytes at once; this node's segment_size has room \
             for {most}"
        )));
    }
    Ok(())
}

/// Checks that there is room for the open entry, which has `entry` bytes.
pub(crate) fn admit_effects(
    intent: Intent,
    entry: usize,
    in_flight: InFlight,
    options: &Options,
    store: &dyn Store,
) -> Result<(), Error> {
    if options.is_metadata() {
        return Ok(());
    }
    if let Some(shortage) = in_flight.shortage.filter(|shortage| intent <= shortage.intent) {
        return Err(Error::no_room(shortage.reason));
    }
    // Each entry takes two commits: one stages it, one applies it.
    store
        .room_for(intent, 2 * (in_flight.entries + 1), in_flight.bytes + entry)
        .map_err(Error::no_room)
}

/// Checks that a follower has room for entries. Those that drain the store may use its reserve.
pub(crate) fn admit_entries(entries: &[Entry], store: &dyn Store) -> Result<(), Refused> {
    if entries.iter().all(|entry| entry.data.is_empty()) {
        // A new leader cannot serve reads until its no-op commits.
        return Ok(());
    }
    let fits = |sum, weight| (weight <= store.max_commit_bytes()).then_some(sum + weight);
    let bytes = entries.iter().map(weight).try_fold(0, fits).ok_or(Refused::TooLarge)?;
    let commits = 2 * entries.len() + 1;
    store.room_for(Intent::Append, commits, bytes).or_else(|_| {
        let intent = entries.iter().map(intent_of).min().unwrap_or(Intent::Delete);
        store.room_for(intent, commits, bytes)
    })
}

/// An entry takes no further request once it has this size.
pub(crate) fn entry_bytes(limits: &Limits, store: &dyn Store) -> usize {
    limits.entry_bytes.min(max_entry(store) / PARTS)
}

/// A batch is cut where its entry would exceed this size.
pub(crate) fn batch_bytes(limits: &Limits, store: &dyn Store) -> usize {
    (16 * limits.entry_bytes).min(max_entry(store) / 2)
}

/// The bytes left for a cached reply in an entry of this size.
pub(crate) fn reply_room(entry: usize, store: &dyn Store) -> usize {
    max_entry(store).saturating_sub(entry + STATE)
}

/// The target size of a part. With one more operation of the largest size, it still fits an entry.
pub(crate) fn part_bytes(limits: &Limits, store: &dyn Store) -> usize {
    limits.part_bytes.min(max_entry(store) / PARTS)
}

/// Why effects of so many `bytes` and `writes` span entries if they can; `None` if they do not.
pub(crate) fn spans(
    bytes: usize,
    writes: usize,
    limits: &Limits,
    store: &dyn Store,
) -> Option<Cause> {
    if bytes > limits.spanning_bytes.min(max_write(store)) {
        return Some(Cause::Bytes);
    }
    (writes > MAX_TABLE_WRITES && store.has_index_on_disk()).then_some(Cause::Keys)
}

/// The most bytes of one write in an ordinary entry, and of one operation in a part.
pub(crate) fn max_write(store: &dyn Store) -> usize {
    (max_entry(store) / PARTS * (PARTS - 2)).saturating_sub(STATE)
}

fn max_entry(store: &dyn Store) -> usize {
    store.max_commit_bytes().min(MAX_ENTRY)
}

/// Upper bound on the commit that stages or applies an entry.
fn weight(entry: &Entry) -> usize {
    match Payload::decode(entry) {
        Ok(Payload::Effects { batch, .. }) => batch.weight() + STATE / 2,
        _ => entry.data.len() + 2 * Change::OVERHEAD,
    }
}

fn intent_of(entry: &Entry) -> Intent {
    let marked = |op: BatchOp<'_>| match op.kind {
        BatchOpKind::Delete { key, .. } if op.keyspace == KeyspaceId::RAFT => {
            let marker =
                MARKERS.iter().find(|(kind, _)| key.get(LogKeys::PREFIX - 1) == Some(kind));
            marker.map(|(_, intent)| *intent)
        }
        _ => None,
    };
    let is_value = |op: BatchOp<'_>| {
        let is_marker = |key: &[u8]| {
            op.keyspace.holds_pages()
                && (key.starts_with(GARBAGE) || kvorum_core::moves::is_move_key(key))
        };
        op.keyspace != KeyspaceId::RAFT
            && !op.keyspace.holds_history()
            && matches!(op.kind, BatchOpKind::Put { key, .. } if !is_marker(key))
    };
    match Payload::decode(entry) {
        Ok(Payload::Effects { batch, .. }) if batch.ops().any(is_value) => {
            batch.ops().find_map(marked).unwrap_or(Intent::Append)
        }
        Ok(Payload::Effects { .. } | Payload::NoOp | Payload::Membership) => Intent::Delete,
        _ => Intent::Append,
    }
}
