//! The order of a move's steps, for the client's node and for a leader that takes over.

use std::ops::ControlFlow;

use bytes::Bytes;
use kvorum_core::moves::{MoveId, MoveIntent, MoveRecord, Verdict};
use kvorum_core::{
    Command, Error, Executed, Frame, KeyspaceId, Outcome, Output, Reply, Txn, Version,
};

use super::steps::{CLOSE, DECIDE, LOCK, READ, UNLOCK};
use crate::plan::Plan;
use crate::spec::Spec;

/// The keyspace that a step is sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The one that the key leaves.
    Source,
    /// The one that it goes to.
    Destination,
}

/// Why a move has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveFailure {
    /// A request has failed with this error, which tells whether the key may have moved.
    Request(Error),
    /// A step has replied with this error, and the key stays where it is.
    Refused(Frame),
    /// It was aborted by a leader that had taken it over, or by many flushes, and the key stays where it is.
    Aborted,
    /// The source's leader will finish it, or has done so.
    Unknown,
}

/// How often a key is read again because its destination was flushed, before the move is aborted.
const MAX_REREADS: u8 = 8;

/// What follows a step: the next one, or whether the key has moved.
type Next = ControlFlow<Result<bool, MoveFailure>, (Side, Txn)>;

/// One driver's progress through the steps of a move.
#[derive(Debug)]
pub struct Move {
    key: Bytes,
    /// Its encoded intent; empty until the key is locked.
    intent: Bytes,
    /// The cluster time of the last step.
    time_ms: i64,
    /// The last flush that the destination has told of, and the number of those.
    flush: i64,
    rereads: u8,
    /// The step in flight.
    step: Step,
    /// The result if the move is aborted, which depends on why this driver has asked for that.
    if_aborted: Result<bool, MoveFailure>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Lock,
    Read,
    Store,
    Abort,
    Unlock(Verdict),
    Close(Verdict),
}

impl Move {
    /// A new move, and its first step for the source.
    pub fn begin(key: Bytes, destination: KeyspaceId, layout_version: u64) -> (Move, Txn) {
        let rest = [destination.0.to_string().into(), layout_version.to_string().into()];
        let txn = transaction(&LOCK, &key, rest);
        (Move::new(key, Bytes::new(), 0), txn)
    }

    /// The move of a stalled record at a cluster time, and its next step. `has_peer` is false if the other
    /// keyspace is gone.
    pub fn resume(
        key: Bytes,
        record: MoveRecord,
        time_ms: u64,
        has_peer: bool,
    ) -> (Move, (Side, Txn)) {
        let mut resumed = Move::new(key, record.encode(), time_ms.cast_signed());
        let step = match (record.verdict, has_peer) {
            (None, true) => Step::Read,
            (None, false) => Step::Unlock(Verdict::Aborted),
            (Some(verdict), true) => Step::Unlock(verdict),
            (Some(verdict), false) => Step::Close(verdict),
        };
        let next = resumed.take(step, Vec::new());
        (resumed, next)
    }

    /// A write that changes no key, for a destination that only a write creates.
    pub fn placeholder(key: Bytes) -> Txn {
        let id = MoveId { source: KeyspaceId::DEFAULT, version: Version::default() };
        let intent = MoveIntent { id, destination: id.source, layout_version: 0 };
        let (_, (_, close)) =
            Move::resume(key, MoveRecord { intent, verdict: Some(Verdict::Aborted) }, 0, false);
        close
    }

    const fn new(key: Bytes, intent: Bytes, time_ms: i64) -> Move {
        let if_aborted = Err(MoveFailure::Aborted);
        Move { key, intent, time_ms, flush: 0, rereads: 0, step: Step::Lock, if_aborted }
    }

    /// Takes the outcome of the last step.
    pub fn advance(&mut self, outcome: Outcome<Reply>) -> Next {
        let results = self.results(outcome);
        let (step, payload) = match (self.step, results.as_deref()) {
            (Step::Lock, Ok([])) => return ControlFlow::Break(Ok(false)),
            (Step::Lock, Ok([Frame::Bulk(intent)])) => {
                self.intent = intent.clone();
                (Step::Read, Vec::new())
            }
            (Step::Lock, Err(failure)) => return ControlFlow::Break(Err(failure.clone())),
            (Step::Read, Ok([Frame::Bulk(payload), Frame::Integer(expire_ms)])) => {
                let [expiry, flush] =
                    [*expire_ms, self.flush].map(|number| number.to_string().into());
                (Step::Store, vec![payload.clone(), expiry, flush])
            }
            (Step::Store, Ok([Frame::Null, Frame::Integer(flush)])) => {
                self.flush = *flush;
                self.rereads += 1;
                (if self.rereads > MAX_REREADS { Step::Abort } else { Step::Read }, Vec::new())
            }
            // The destination may take long to answer, so the client is told at once.
            (Step::Store, Err(MoveFailure::Request(error)))
                if error.executed() == Executed::Unknown =>
            {
                return ControlFlow::Break(Err(MoveFailure::Unknown));
            }
            (Step::Store | Step::Abort, Ok([Frame::Integer(verdict)])) => {
                let Some(verdict) = Verdict::of(*verdict) else {
                    return ControlFlow::Break(Err(MoveFailure::Unknown));
                };
                (Step::Unlock(verdict), Vec::new())
            }
            // Another driver may still store the key, so only the destination can abort the move.
            (Step::Read | Step::Store, results) => {
                // A read without a payload has found that the key has expired.
                self.if_aborted = results.map(|_| false).map_err(MoveFailure::clone);
                (Step::Abort, Vec::new())
            }
            (Step::Unlock(verdict), Ok([Frame::Integer(had_intent)])) => {
                // The move has ended so long ago that its receipt may have expired before the abort.
                if *had_intent == 0 && verdict == Verdict::Aborted {
                    self.if_aborted = Err(MoveFailure::Unknown);
                }
                (Step::Close(verdict), Vec::new())
            }
            (Step::Lock | Step::Abort, _) | (Step::Unlock(Verdict::Aborted), _) => {
                return ControlFlow::Break(Err(MoveFailure::Unknown));
            }
            (Step::Unlock(verdict) | Step::Close(verdict), _) => {
                return ControlFlow::Break(match verdict {
                    Verdict::Stored | Verdict::Exists => Ok(verdict == Verdict::Stored),
                    Verdict::Aborted => self.if_aborted.clone(),
                });
            }
        };
        ControlFlow::Continue(self.take(step, payload))
    }

    /// The results of a step, whose time is noted.
    fn results(&mut self, outcome: Outcome<Reply>) -> Result<Vec<Frame>, MoveFailure> {
        let Reply::Txn(answer) = outcome.map_err(MoveFailure::Request)? else {
            return Err(MoveFailure::Unknown);
        };
        let Some(Output::Command(reply)) = answer.steps.into_iter().next().map(|done| done.output)
        else {
            return Err(MoveFailure::Unknown);
        };
        let Frame::Array(frames) = reply.frame else {
            return Err(MoveFailure::Refused(reply.frame));
        };
        let mut frames = frames.into_iter();
        if let Some(Frame::Integer(time_ms)) = frames.next() {
            self.time_ms = time_ms;
        }
        Ok(frames.collect())
    }

    fn take(&mut self, step: Step, mut rest: Vec<Bytes>) -> (Side, Txn) {
        self.step = step;
        let (side, spec) = match step {
            Step::Lock | Step::Read => (Side::Source, &READ),
            Step::Store | Step::Abort => (Side::Destination, &DECIDE),
            Step::Unlock(_) => (Side::Source, &UNLOCK),
            Step::Close(_) => (Side::Destination, &CLOSE),
        };
        if let Step::Unlock(verdict) | Step::Close(verdict) = step {
            rest.push((verdict as u8).to_string().into());
        }
        let common = [self.intent.clone(), self.time_ms.to_string().into()];
        (side, transaction(spec, &self.key, common.into_iter().chain(rest)))
    }
}

fn transaction(spec: &Spec, key: &Bytes, rest: impl IntoIterator<Item = Bytes>) -> Txn {
    let args: Vec<_> = [spec.name.into(), key.clone()].into_iter().chain(rest).collect();
    let keys = spec.keys.iter().flat_map(|spec| spec.keys(&args)).collect();
    Plan::command(Command { args, keys, writes: spec.writes(), ..Command::default() }).txn
}
