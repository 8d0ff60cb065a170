//! Routes the shard's replies to the sessions and batches that wait for them.

use std::net::IpAddr;

use kvorum_core::{Outcome, Reply};
use kvorum_replication::Ticket;
use slotmap::{Key, SlotMap};
use tokio::sync::oneshot;

use crate::protocol::{CallId, ConnectionId, STOPPING};
use crate::recorder::RequestSummary;
use crate::tickets::Tickets;
use crate::traces::SpanContext;

slotmap::new_key_type! {
    /// A batch that has unanswered requests.
    pub(crate) struct BatchId;
}

/// The driver of a server.
pub(crate) type Driver = kvorum_driver::Driver<Caller>;

/// The origin of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    /// A session.
    Session { thread: u8, connection: ConnectionId, call: CallId },
    /// One place of a batch that came through a handle.
    Batch { batch: BatchId, position: usize },
}

impl kvorum_driver::Caller for Caller {
    fn connection(&self) -> Option<u64> {
        match self {
            // The low half is an index, which stays far below 2²⁴.
            Caller::Session { thread, connection, .. } => {
                Some(connection.data().as_ffi() ^ u64::from(*thread) << 24)
            }
            Caller::Batch { .. } => None,
        }
    }

    fn sender(&self) -> Option<u64> {
        match self {
            Caller::Session { .. } => self.connection(),
            Caller::Batch { batch, .. } => Some(!batch.data().as_ffi()),
        }
    }
}

/// A batch whose answers are collected.
#[derive(Debug)]
struct Batch {
    answers: Vec<Option<Outcome<Reply>>>,
    missing: usize,
    /// The span it belongs to, if it is traced.
    span: Option<SpanContext>,
    client: Option<IpAddr>,
    answer: oneshot::Sender<Vec<Outcome<Reply>>>,
}

/// The requests the shard has not answered yet.
#[derive(Debug)]
pub(crate) struct Callers {
    waiting: Tickets<(Caller, RequestSummary)>,
    batches: SlotMap<BatchId, Batch>,
}

impl Callers {
    pub(crate) fn new() -> Callers {
        Callers { waiting: Tickets::new(), batches: SlotMap::with_key() }
    }

    /// A ticket for a new request.
    pub(crate) fn enter(&mut self, caller: Caller, mut asked: RequestSummary) -> Ticket {
        asked.from_session = matches!(caller, Caller::Session { .. });
        if let Caller::Batch { batch, .. } = caller {
            asked.client = self.batches.get(batch).and_then(|batch| batch.client);
        }
        self.waiting.insert((caller, asked))
    }

    /// Removes a ticket and returns its caller and request; a ticket is answered once.
    pub(crate) fn leave(&mut self, ticket: Ticket) -> Option<(Caller, RequestSummary)> {
        self.waiting.remove(ticket)
    }

    /// A new batch of `len` requests, at least one.
    pub(crate) fn open(
        &mut self,
        len: usize,
        span: Option<SpanContext>,
        client: Option<IpAddr>,
        answer: oneshot::Sender<Vec<Outcome<Reply>>>,
    ) -> BatchId {
        self.batches.insert(Batch { answers: vec![None; len], missing: len, span, client, answer })
    }

    /// The span that a batch belongs to, if it is traced.
    pub(crate) fn span(&self, batch: BatchId) -> Option<SpanContext> {
        self.batches.get(batch)?.span
    }

    /// Notes one answer of a batch and sends the whole once it is complete.
    pub(crate) fn collect(&mut self, batch: BatchId, position: usize, outcome: Outcome<Reply>) {
        let Some(open) = self.batches.get_mut(batch) else { return };
        if let Some(place @ None) = open.answers.get_mut(position) {
            *place = Some(outcome);
            open.missing -= 1;
        }
        if open.missing > 0 {
            return;
        }
        if let Some(done) = self.batches.remove(batch) {
            let answers = done.answers.into_iter().map(|answer| answer.unwrap_or(Err(STOPPING)));
            // A caller that has gone away needs no answer.
            let _ = done.answer.send(answers.collect());
        }
    }

    /// Whether no request is waiting, other than reads of the change feed.
    pub(crate) fn is_drained(&self) -> bool {
        self.waiting.values().all(|(_, request)| request.reads_feed())
    }
}
