//! The dedup state that a group inherits in a split.
//!
//! Copying it to every child would multiply its size. Instead the sealed parent's records stay where
//! they are, and the children on a node share them until the last idempotency key has expired.

use kvorum_core::{Error, IdempotencyKey, KeyspaceId, Outcome, Reply, RequestId, Store, mutated};

use super::clients::{KEPT_MS, Session, session_key};
use super::records::DedupScan;
use super::sessions::Sessions;
use crate::raft::Mutation;
use crate::raft::log::{Ancestor, PAGE, State};
use crate::raft::options::Options;
use crate::wire::WireError;

/// A leader's read-only view of its ancestors' dedup records.
#[derive(Debug)]
pub(crate) struct Inherited {
    tables: Vec<Table>,
}

#[derive(Debug)]
struct Table {
    ancestor: Ancestor,
    sessions: Sessions,
    loading: Option<DedupScan>,
}

impl Inherited {
    pub(crate) fn new(state: &State, options: &Options) -> Inherited {
        let ancestors = state.lineage.ancestors.iter().filter(|one| {
            !has_expired(one, state.time_ms()) && !mutated!(options, Mutation::ForgetParentSessions)
        });
        let table = |one: &Ancestor| Table {
            ancestor: one.clone(),
            sessions: Sessions::default(),
            loading: Some(DedupScan::of_sessions(one.keys())),
        };
        Inherited { tables: ancestors.map(table).collect() }
    }

    /// Loads a page of node sessions. Returns false if none was left.
    pub(crate) fn load(&mut self, store: &mut dyn Store) -> Result<bool, WireError> {
        for Table { sessions, loading, .. } in &mut self.tables {
            if let Some((kind, page)) =
                loading.as_mut().and_then(|scan| scan.next_page(PAGE, store))
            {
                for (record, stored) in page {
                    let value = record.value.filter(|_| !stored.corrupt);
                    sessions.restore(kind, &record.key, record.version.hlc, value)?;
                }
                return Ok(true);
            }
            *loading = None;
        }
        Ok(false)
    }

    pub(crate) fn expire(&mut self, time_ms: u64) {
        self.tables.retain(|table| !has_expired(&table.ancestor, time_ms));
    }

    /// Combines the group's `own` verdict on a request with those of its ancestors. A cached reply wins.
    pub(crate) fn duplicate(
        &self,
        own: Option<Outcome<Reply>>,
        id: &RequestId,
        options: &Options,
    ) -> Option<Outcome<Reply>> {
        if self.tables.is_empty() {
            return own;
        }
        let inherited =
            self.tables.iter().filter_map(|table| table.sessions.duplicate(id, u64::MAX, options));
        inherited.chain(own).max_by_key(Result::is_ok)
    }

    pub(crate) fn is_fenced(&self, id: &RequestId) -> bool {
        self.tables.iter().any(|table| table.sessions.is_fenced(id))
    }

    /// The reply to a write with an idempotency key that an ancestor has executed.
    pub(crate) fn answer(
        &self,
        key: IdempotencyKey,
        fingerprint: u64,
        majority: usize,
        store: &mut dyn Store,
    ) -> Option<Outcome<Reply>> {
        self.tables.iter().find_map(|table| {
            let keys = table.ancestor.keys();
            let stored = store
                .value(KeyspaceId::RAFT, keys.slot, &session_key(keys, key.client))
                .transpose()?;
            let session = stored.ok().and_then(|(_, value)| Session::decode(value).ok());
            let answer =
                session.and_then(|session| session.answer(key, fingerprint, majority).ok());
            answer.unwrap_or(Some(Err(Error::SessionLost)))
        })
    }
}

/// Whether an ancestor's dedup records are no longer needed at this log time.
pub(crate) const fn has_expired(ancestor: &Ancestor, time_ms: u64) -> bool {
    time_ms.saturating_sub(ancestor.sealed.wall_ms()) > KEPT_MS
}
