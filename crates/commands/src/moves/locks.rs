//! Intents as locks: the requests that must wait for them, and the moves that have stalled.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use kvorum_core::moves::{INTENT_PREFIX, MoveRecord, OPEN_PREFIX, moving_key};
use kvorum_core::{
    Cursor, Error, Header, Intent, KeyspaceId, ScanLimit, Slot, Store, Version, Want,
};

use crate::error::CommandError;
use crate::evaluate::Evaluation;
use crate::overlay::{FullKey, Overlay};

/// The error of a request that must wait for a move. Its node tries it again after a pause.
pub(crate) const LOCKED: Error = Error::NotLeader { leader: None };
/// The age at which the source's leader takes a move over.
const STALLED_AFTER_MS: u64 = 1000;
/// The intents, and the open receipts, of one partition. Further moves wait, so that one page lists them
/// all and one entry holds them.
const MAX_OPEN: usize = 64;
const STALLED_PAGE: ScanLimit = ScanLimit { items: 4 * MAX_OPEN, bytes: 1 << 20 };
/// How long new moves give way to a request that needs all keys. It is tried again within this time.
const YIELD_MS: u64 = 100;

/// What the evaluation of moves depends on, besides the store.
#[derive(Clone, Copy, Debug, Default)]
pub struct MoveRules {
    /// A fault for the simulator: steps do not wait for the time of their predecessors.
    pub ignores_order: bool,
    /// No key is taken for locked: a task has begun without intents, or a move reads its own key.
    pub(crate) ignores_locks: bool,
    /// The cluster time at which a request that needs all keys last had to wait.
    pub(crate) contended_ms: u64,
    /// When a flush last had to wait for nothing but receipts, and in which keyspace.
    pub(crate) flushing: Option<(u64, KeyspaceId)>,
}

pub(super) fn intent_key(
    keyspace: KeyspaceId,
    slots: &RangeInclusive<Slot>,
    key: &[u8],
) -> FullKey {
    (keyspace.pages(), *slots.start(), [INTENT_PREFIX, key].concat().into())
}

/// Whether a store may hold intents of a partition. They have an expiry, and few other records in their
/// slot do, so this spares nearly all requests a second lookup.
pub(crate) fn may_have_intents(store: &dyn Store, keyspace: KeyspaceId, first: Slot) -> bool {
    store.next_purgeable(keyspace.pages(), first, first).is_some()
}

/// Whether a key has an applied intent.
pub(crate) fn is_locked(
    store: &dyn Store,
    keyspace: KeyspaceId,
    slots: &RangeInclusive<Slot>,
    key: &[u8],
) -> bool {
    may_have_intents(store, keyspace, *slots.start()) && {
        let (pages, slot, intent) = intent_key(keyspace, slots, key);
        store.header(pages, slot, &intent).is_some()
    }
}

/// The records in a slot that have a prefix.
fn list(
    overlay: &Overlay,
    store: &mut dyn Store,
    keyspace: KeyspaceId,
    slot: Slot,
    prefix: &'static [u8],
) -> BTreeMap<FullKey, Header> {
    let from = Cursor { slot, key: Bytes::from_static(prefix) };
    overlay.list(store, keyspace.pages(), (&from, slot), prefix).0
}

/// Before a split, copies each intent and open receipt to the first slot of the child that gets its key. The parent needs
/// the original until it is sealed, and the first child deletes it afterwards.
///
/// # Errors
/// An intent is unreadable.
pub fn hand_down_intents(
    overlay: &mut Overlay,
    store: &mut dyn Store,
    (keyspace, slots): (KeyspaceId, &RangeInclusive<Slot>),
    children: usize,
    version: Version,
) -> Result<(), CommandError> {
    let range = slots.start().get()..=slots.end().get();
    let starts: Vec<_> = range
        .clone()
        .step_by((range.len() / children).max(1))
        .skip(1)
        .filter_map(Slot::new)
        .collect();
    // An earlier attempt may have copied the intents of moves that have ended since.
    for start in &starts {
        for (key, header) in list(overlay, store, keyspace, *start, OPEN_PREFIX) {
            overlay.delete(key, &header, version);
        }
    }
    for key in list(overlay, store, keyspace, *slots.start(), OPEN_PREFIX).into_keys() {
        let slot = Slot::of(moving_key(&key.2).unwrap_or_default());
        if let Some(&start) = starts.iter().rfind(|start| **start <= slot && slots.contains(&slot))
            && let Some(mut copy) = overlay.value(store, &key, 0)?
        {
            copy.header.version = version;
            overlay.put((key.0, start, key.2), copy, Intent::Delete);
        }
    }
    Ok(())
}

/// The keys and values of the records whose moves a leader must take over at a log time.
pub fn stalled_moves(
    store: &mut dyn Store,
    keyspace: KeyspaceId,
    first: Slot,
    time_ms: u64,
) -> Vec<(Bytes, MoveRecord)> {
    if !may_have_intents(store, keyspace, first) {
        return Vec::new();
    }
    let from = Cursor { slot: first, key: Bytes::from_static(OPEN_PREFIX) };
    let page = store.page(keyspace.pages(), &from, first, OPEN_PREFIX, STALLED_PAGE, Want::Value);
    let stalled = page.items.into_iter().filter(|(_, stored)| has_stalled(&stored.header, time_ms));
    stalled
        .filter_map(|(record, _)| Some((record.key, MoveRecord::decode(record.value?).ok()?)))
        .collect()
}

const fn has_stalled(intent: &Header, time_ms: u64) -> bool {
    intent.version.hlc.wall_ms().saturating_add(STALLED_AFTER_MS) <= time_ms
}

impl Evaluation<'_> {
    /// Whether a key of this keyspace may be locked.
    pub(crate) fn may_meet_locks(&self, keyspace: KeyspaceId) -> bool {
        !keyspace.holds_pages()
            && !self.environment.runtime.moves.ignores_locks
            && (self.overlay.has_intents()
                || may_have_intents(self.store, keyspace, *self.slots.start()))
    }

    /// Whether a further intent, or open receipt, may be logged now.
    pub(super) fn admits_move(&mut self, keyspace: KeyspaceId, prefix: &'static [u8]) -> bool {
        let MoveRules { contended_ms, flushing, .. } = self.environment.runtime.moves;
        let waited_ms = match flushing {
            _ if prefix == INTENT_PREFIX => contended_ms,
            Some((time_ms, flushed)) if flushed == keyspace => time_ms,
            _ => 0,
        };
        self.cluster_ms().abs_diff(waited_ms) >= YIELD_MS
            && list(self.overlay, self.store, keyspace, *self.slots.start(), prefix).len()
                < MAX_OPEN
    }

    /// Fails while a key is being moved away.
    pub(crate) fn check_unlocked(&self, (keyspace, _, key): &FullKey) -> Result<(), CommandError> {
        let is_locked = self.may_meet_locks(*keyspace)
            && self.overlay.contains(self.store, &intent_key(*keyspace, self.slots, key));
        if is_locked { Err(LOCKED.into()) } else { Ok(()) }
    }

    /// Fails while a move has a record with this prefix. New moves then wait, or they would starve the request.
    pub(crate) fn check_no_move(
        &mut self,
        keyspace: KeyspaceId,
        prefix: &'static [u8],
    ) -> Result<(), CommandError> {
        if !self.may_meet_locks(keyspace) {
            return Ok(());
        }
        let records = list(self.overlay, self.store, keyspace, *self.slots.start(), prefix);
        let Some((_, _, first)) = records.keys().next() else { return Ok(()) };
        let now_ms = self.cluster_ms();
        let rules = &mut self.environment.runtime.moves;
        rules.contended_ms = now_ms;
        // Arriving keys do not give way to a wait for intents, or two flushes would wait for each other.
        if !first.starts_with(INTENT_PREFIX) {
            rules.flushing = Some((now_ms, keyspace));
        }
        Err(LOCKED.into())
    }
}
