//! Request ids, by which a strong keyspace deduplicates retried writes.
//!
//! An id is sent as the metadata `idempotency-key: "session"; seq=N`. A session has one write in
//! flight at a time, so the keyspace always remembers its newest sequence number. Sessions are
//! reused, so their number is bounded by the client's peak of concurrent writes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use tonic::metadata::{Ascii, MetadataValue};

/// How many idle sessions are kept. A client that had more writes in flight makes new ones.
const MOST_IDLE: usize = 1024;

/// Allocates request ids from a pool of sessions.
#[derive(Debug, Default)]
pub(crate) struct RequestIds {
    idle: Mutex<Vec<Session>>,
    refused: AtomicBool,
}

/// A random session id and the sequence number of its next write.
#[derive(Debug)]
struct Session {
    id: u128,
    next: u64,
}

/// The request id of one write. Dropping it returns its session to the pool.
#[derive(Debug)]
pub(crate) struct RequestId<'a> {
    request_ids: &'a RequestIds,
    session: Session,
    seq: u64,
}

impl RequestIds {
    /// An id for a new write; none if the keyspace rejects request ids, or without a source of
    /// randomness.
    pub(crate) fn take(&self) -> Option<RequestId<'_>> {
        if self.are_refused() { None } else { self.take_always() }
    }

    /// An id for a write that does not go to the client's keyspace.
    pub(crate) fn take_always(&self) -> Option<RequestId<'_>> {
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let mut session = idle.or_else(Session::new)?;
        let seq = session.next;
        session.next = seq.checked_add(1)?;
        Some(RequestId { request_ids: self, session, seq })
    }

    /// Notes that the keyspace rejects request ids: it is an eventual one, and stays one.
    pub(crate) fn note_refusal(&self) {
        self.refused.store(true, Ordering::Relaxed);
    }

    /// Whether the keyspace is known to reject request ids.
    pub(crate) fn are_refused(&self) -> bool {
        self.refused.load(Ordering::Relaxed)
    }
}

impl Session {
    fn new() -> Option<Session> {
        let mut id = [0; 16];
        getrandom::fill(&mut id).ok()?;
        Some(Session { id: u128::from_le_bytes(id), next: 0 })
    }
}

impl RequestId<'_> {
    /// The id as gRPC metadata.
    pub(crate) fn metadata(&self) -> Option<MetadataValue<Ascii>> {
        format!("\"{:032x}\"; seq={}", self.session.id, self.seq).parse().ok()
    }
}

impl Drop for RequestId<'_> {
    fn drop(&mut self) {
        let mut idle = self.request_ids.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() < MOST_IDLE {
            idle.push(Session { id: self.session.id, next: self.session.next });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_writes_get_distinct_reusable_sessions() {
        let request_ids = RequestIds::default();
        let text = |id: &RequestId<'_>| id.metadata().unwrap().to_str().unwrap().to_owned();
        let one = request_ids.take().unwrap();
        let two = request_ids.take().unwrap();
        assert_ne!(one.session.id, two.session.id);
        assert_eq!(text(&one), format!("\"{:032x}\"; seq=0", one.session.id));
        let first = one.session.id;
        drop(one);
        let again = request_ids.take().unwrap();
        assert_eq!(text(&again), format!("\"{first:032x}\"; seq=1"));
    }

    #[test]
    fn no_ids_sent_after_keyspace_rejects_them() {
        let request_ids = RequestIds::default();
        request_ids.note_refusal();
        assert!(request_ids.take().is_none());
    }
}
