//! Dispatch over the kinds of coordinated operation.

use kvorum_core::{Mono, NodeId};

use super::coordinator::{Coordinator, Progress};
use super::read::Read;
use super::scan::Scan;
use super::write::Write;
use crate::{Found, ScannedPage, Status};

/// An operation that waits for answers.
#[derive(Debug)]
pub(super) enum Operation {
    Write(Write),
    Read(Read),
    Scan(Scan),
}

/// An input to a pending operation.
pub(super) enum Step {
    Written(NodeId, Status),
    Held(NodeId, Found),
    Scanned(NodeId, Option<ScannedPage>),
    Lost(NodeId),
    Wake,
}

impl Operation {
    /// When it wants to be woken.
    pub(super) fn wake(&self) -> Mono {
        match self {
            Operation::Write(write) => write.wake(),
            Operation::Read(read) => read.wake(),
            Operation::Scan(scan) => scan.wake(),
        }
    }

    /// Takes a step.
    pub(super) fn step(&mut self, at: &mut Coordinator<'_, '_>, step: Step) -> Progress {
        match (self, step) {
            (Operation::Write(write), Step::Written(from, status)) => {
                write.on_answer(at, from, status)
            }
            (Operation::Write(write), Step::Lost(node)) => write.on_lost(at, node),
            (Operation::Write(write), Step::Wake) => write.on_wake(at),
            (Operation::Read(read), Step::Held(from, found)) => read.on_held(at, from, found),
            (Operation::Read(read), Step::Written(from, status)) => {
                read.on_repaired(at, from, status)
            }
            (Operation::Read(read), Step::Lost(node)) => read.on_lost(at, node),
            (Operation::Read(read), Step::Wake) => read.on_wake(at),
            (Operation::Scan(scan), Step::Scanned(from, page)) => scan.on_page(at, from, page),
            (Operation::Scan(scan), Step::Lost(node)) => scan.on_lost(at, node),
            (Operation::Scan(scan), Step::Wake) => scan.on_wake(at),
            // Only a faulty peer answers a question with the answer to another.
            (Operation::Write(_), Step::Held(..) | Step::Scanned(..))
            | (Operation::Read(_), Step::Scanned(..))
            | (Operation::Scan(_), Step::Written(..) | Step::Held(..)) => Progress::Wait,
        }
    }
}
