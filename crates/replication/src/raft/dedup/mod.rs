//! Request deduplication: a retried write gets its original reply and is not executed again.
//!
//! [`window`] covers retries by nodes (request ids) and [`clients`] retries by clients (idempotency
//! keys). Both are replicated state: they are committed with the data and included in snapshots.
//! The store holds a ring of records for the window and one record per client session.

mod clients;
mod reply;
mod window;

use bytes::Bytes;
use kvorum_core::{
    Change, Cursor, Hlc, KeyspaceId, Outcome, Record, Reply, Store, Version, Want, Writer,
};

use self::clients::{Clients, Session};
pub(crate) use self::window::{COVERED, CommandPosition};
use self::window::{RING, RingRecord, Window};
use crate::raft::error::Corrupted;
use crate::raft::log::{Command, LogKeys, PAGE, State};
use crate::wire::WireError;

/// The kind of the records of the ring.
const RECENT: u8 = b'r';

/// The kind of the records of clients' sessions.
const CLIENT: u8 = b'c';

/// A cached client reply may use at most 1/32 of an entry's reply-cache budget, because it is
/// rewritten with each write of its session.
const PART: usize = 32;

/// The replicated record of which writes were executed, and their replies.
#[derive(Debug)]
pub(crate) struct Dedup {
    keys: LogKeys,
    window: Window,
    clients: Clients,
}

impl Dedup {
    pub(crate) fn new(keys: LogKeys) -> Dedup {
        Dedup { keys, window: Window::default(), clients: Clients::default() }
    }

    /// Reads the dedup records and advances `state` to the applied index they carry.
    ///
    /// # Errors
    /// [`Corrupted`] if that cannot be read.
    pub(crate) fn load(
        keys: LogKeys,
        state: &mut State,
        store: &mut dyn Store,
    ) -> Result<Dedup, Corrupted> {
        if state.incomplete {
            // The records belong to a partial snapshot.
            return Ok(Dedup::new(keys));
        }
        let mut loader = DedupLoader::default();
        for kind in [RECENT, CLIENT] {
            let (slot, prefix) = (keys.slot, keys.key(kind, None));
            let mut next = Some(Cursor { slot, key: prefix.clone() });
            while let Some(from) = next {
                let page = store.page(KeyspaceId::RAFT, &from, slot, &prefix, PAGE, Want::Value);
                if page.items.iter().any(|(_, stored)| stored.corrupt) {
                    return Err(Corrupted("a dedup record fails its checksum"));
                }
                for (record, _) in &page.items {
                    loader.take(record)?;
                }
                next = page.next;
            }
        }
        for RingRecord { applied, ordinal, clock, .. } in &loader.progress {
            if (*applied, *ordinal) > (state.applied, state.ordinal) {
                (state.applied, state.ordinal) = (*applied, *ordinal);
                state.clock = *clock;
            }
        }
        Ok(loader.restore(keys)?)
    }

    /// The reply to a duplicate; `None` if the write must be executed.
    pub(crate) fn answer(
        &self,
        command: &Command,
        fingerprint: u64,
        majority: usize,
    ) -> Result<Option<Outcome<Reply>>, WireError> {
        if let Some(request_id) = &command.request_id
            && let Some(answer) = self.window.answer(request_id, majority)?
        {
            return Ok(Some(answer));
        }
        let Some(key) = command.key else { return Ok(None) };
        self.clients.answer(key, fingerprint, majority)
    }

    /// Caches a command's reply, within the entry's budget of `most` bytes.
    pub(crate) fn remember(
        &mut self,
        at: CommandPosition,
        command: &Command,
        fingerprint: u64,
        reply: &Reply,
        most: usize,
    ) {
        if let Some(request_id) = &command.request_id {
            self.window.remember(at, request_id, reply, most);
        }
        if let Some(key) = command.key {
            // All writes of a session are one record.
            self.clients.remember(at, key, fingerprint, reply, most / PART);
        }
    }

    /// Slides the window past an applied entry.
    pub(crate) fn entry_applied(&mut self, index: u64) {
        self.window.forget(index);
    }

    /// Upper bound on the bytes to commit for the entries from `first` to `applied`.
    pub(crate) fn pending_bytes(&self, first: u64, applied: u64) -> usize {
        // The replies of a partly applied entry are written again with the rest of it.
        let window = if applied < first { 0 } else { self.window.weight_from(first) };
        window + self.clients.changed_bytes()
    }

    /// Notes that the store has all changes.
    pub(crate) fn committed(&mut self) {
        self.clients.committed();
    }

    /// Drops all cached replies: a deliberate fault.
    pub(crate) fn forget_replies(&mut self) {
        self.window = self.window.emptied();
        self.clients = Clients::default();
    }

    /// The record of what has been applied since the entry `first` began.
    pub(crate) fn progress_record(&self, state: &State, first: u64) -> Change {
        let State { applied, ordinal, clock, .. } = *state;
        let (at, value) = self.window.record(first, (applied, ordinal), clock);
        let version = Version { hlc: Hlc(applied), writer: Writer(ordinal) };
        Change::Put(self.keys.record(self.keys.key(RECENT, Some(at)), version, value))
    }

    /// The changes that persist the dirty client sessions.
    pub(crate) fn client_changes(&self) -> impl Iterator<Item = Change> {
        let keys = self.keys;
        self.clients.changed().map(move |(client, session)| match session {
            Some(session) => Change::Put(client_record(keys, client, session)),
            None => Change::remove(KeyspaceId::RAFT, keys.slot, client_key(keys, client)),
        })
    }

    /// The dedup records of a snapshot; without replies if `emptied`.
    pub(crate) fn snapshot_records(&self, state: &State, emptied: bool) -> Vec<Record> {
        let State { applied, clock, .. } = *state;
        let version = Version { hlc: Hlc(applied), writer: Writer(0) };
        let window = if emptied { &self.window.emptied() } else { &self.window };
        let recent = window.records(applied, clock).into_iter();
        let key = |at| self.keys.key(RECENT, Some(at));
        let recent = recent.map(|(at, value)| self.keys.record(key(at), version, value));
        let clients = self.clients.all().filter(|_| !emptied);
        let clients = clients.map(|(client, session)| client_record(self.keys, client, session));
        recent.chain(clients).collect()
    }
}

/// Rebuilds [`Dedup`] from records of the store or of a snapshot.
#[derive(Debug, Default)]
pub(crate) struct DedupLoader {
    progress: Vec<RingRecord>,
    clients: Clients,
}

impl DedupLoader {
    /// Decodes and adds a record.
    ///
    /// # Errors
    /// [`WireError`] if that is malformed.
    pub(crate) fn take(&mut self, record: &Record) -> Result<(), WireError> {
        let value = record.value.clone().unwrap_or_default();
        match record.key.get(LogKeys::PREFIX..).and_then(|rest| rest.try_into().ok()) {
            Some(client) => {
                let session = Session::decode(value)?;
                self.clients.put(u128::from_be_bytes(client), session);
            }
            None => self.progress.push(RingRecord::decode(value)?),
        }
        Ok(())
    }

    /// Whether all ring records describe the state at the end of this entry.
    pub(crate) fn is_of(&self, index: u64) -> bool {
        self.progress.iter().all(|p| (p.applied, p.ordinal) == (index, 0))
    }

    /// Assembles the records.
    ///
    /// # Errors
    /// [`WireError`] if that is malformed.
    pub(crate) fn restore(self, keys: LogKeys) -> Result<Dedup, WireError> {
        Ok(Dedup { keys, window: Window::restore(self.progress)?, clients: self.clients })
    }
}

/// The changes that delete all dedup records.
pub(crate) fn dedup_removal(keys: LogKeys) -> [Change; 2] {
    [RECENT, CLIENT].map(|kind| {
        let (from, to) = (keys.key(kind, None), keys.key(kind + 1, None));
        Change::Remove { keyspace: KeyspaceId::RAFT, slot: keys.slot, from, to }
    })
}

/// Whether a record has a dedup key of this group.
pub(crate) fn is_dedup_record(keys: LogKeys, record: &Record) -> bool {
    let recent = |at| keys.key(RECENT, Some(at));
    let key = &record.key;
    let of_ring = key.len() == recent(0).len() && *key >= recent(0) && *key < recent(RING);
    let (first, last) = (client_key(keys, 0), client_key(keys, u128::MAX));
    let of_client = key.len() == first.len() && *key >= first && *key <= last;
    let ours = record.keyspace == KeyspaceId::RAFT && record.slot == keys.slot;
    ours && (of_ring || of_client)
}

/// The key of a client's session.
fn client_key(keys: LogKeys, client: u128) -> Bytes {
    [&keys.key(CLIENT, None)[..], &client.to_be_bytes()].concat().into()
}

fn client_record(keys: LogKeys, client: u128, session: &Session) -> Record {
    let (hlc, ordinal) = session.used;
    let version = Version { hlc, writer: Writer(ordinal) };
    keys.record(client_key(keys, client), version, session.encode())
}
