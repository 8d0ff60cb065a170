//! The job of an [atomic MOVE](kvorum_commands::moves).

use std::ops::ControlFlow;

use bytes::Bytes;
use kvorum_commands::moves::{Move, MoveFailure, Side};
use kvorum_core::{Frame, Op, Outcome, Reply, Request, Slot, Want};

use crate::call::Step;
use crate::error::{ErrorReply, layout_unknown};
use crate::plan;
use crate::queue::{Calls, Finish, Job, Target};

/// Begins to move a key to the database with a number.
pub(crate) fn start(
    calls: &mut Calls<'_, '_>,
    key: Bytes,
    [source, destination]: [Target; 2],
    number: u16,
) -> Step {
    // A destination that is unavailable or has the key is found before the key is locked. One that has
    // no keyspace yet gets none for a key that does not exist.
    let is_new = calls.is_unassigned(destination);
    let probed = if is_new { source } else { destination };
    calls.submit(probed, Op::Get { key: key.clone(), want: Want::Header }, 0);
    let stage = if is_new { Stage::ProbingSource } else { Stage::ProbingDestination };
    Step::Barrier(Box::new(MoveJob { key, source, destination, number, stage }))
}

struct MoveJob {
    key: Bytes,
    source: Target,
    destination: Target,
    number: u16,
    stage: Stage,
}

enum Stage {
    ProbingDestination,
    ProbingSource,
    CreatingDestination,
    Moving(Move),
    Done(Result<Frame, ErrorReply>),
}

impl MoveJob {
    fn lock(&mut self, calls: &mut Calls<'_, '_>) -> Result<Stage, ErrorReply> {
        let layout = calls.node().layout().ok_or_else(layout_unknown)?;
        if matches!(self.stage, Stage::CreatingDestination) {
            self.destination.keyspace = layout.database(self.number).ok_or_else(layout_unknown)?.id;
        }
        let (driver, txn) =
            Move::begin(self.key.clone(), self.destination.keyspace, layout.version());
        calls.submit(self.source, Op::Txn(txn), 0);
        Ok(Stage::Moving(driver))
    }

    /// The stage after a probe or the creation of the destination.
    fn prepare(&mut self, reply: &Reply, calls: &mut Calls<'_, '_>) -> Result<Stage, ErrorReply> {
        match (&self.stage, matches!(reply, Reply::Found(_))) {
            (Stage::ProbingDestination, true) | (Stage::ProbingSource, false) => {
                Ok(Stage::Done(Ok(Frame::Integer(0))))
            }
            (Stage::ProbingSource, true) => {
                calls.submit(self.destination, Op::Txn(Move::placeholder(self.key.clone())), 0);
                Ok(Stage::CreatingDestination)
            }
            _ => self.lock(calls),
        }
    }
}

impl Job for MoveJob {
    fn answer(&mut self, _: u32, outcome: Outcome<Reply>, calls: &mut Calls<'_, '_>) -> bool {
        let Stage::Moving(driver) = &mut self.stage else {
            let next = outcome.map_err(Into::into).and_then(|reply| self.prepare(&reply, calls));
            self.stage = next.unwrap_or_else(|error| Stage::Done(Err(error)));
            return matches!(self.stage, Stage::Done(_));
        };
        match driver.advance(outcome) {
            ControlFlow::Continue((side, txn)) => {
                let target = if side == Side::Source { self.source } else { self.destination };
                // Once the key is locked, a SWAPDB must not stop the move.
                let target = Target { layout_version: Request::CURRENT_LAYOUT, ..target };
                calls.submit(target, Op::Txn(txn), 0);
                false
            }
            ControlFlow::Break(moved) => {
                self.stage = Stage::Done(moved.map(Frame::count).or_else(failure_reply));
                true
            }
        }
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        let Stage::Done(reply) = self.stage else { return Err(ErrorReply::incomplete()) };
        let reply = reply?;
        for keyspace in [self.source.keyspace, self.destination.keyspace] {
            plan::note_write_in(keyspace, Some(Slot::of(&self.key)), finish);
        }
        finish.frame(reply);
        Ok(())
    }
}

fn failure_reply(failure: MoveFailure) -> Result<Frame, ErrorReply> {
    match failure {
        MoveFailure::Request(error) => Err(error.into()),
        MoveFailure::Refused(reply) => Ok(reply),
        MoveFailure::Aborted => Err(ErrorReply::new(
            "TRYAGAIN",
            "MOVE was aborted, and the key stays in its database; nothing was executed",
        )),
        MoveFailure::Unknown => Err(ErrorReply::new(
            "TIMEOUT",
            "MOVE was interrupted, and the key will be in one of the two databases; the outcome is unknown",
        )),
    }
}
