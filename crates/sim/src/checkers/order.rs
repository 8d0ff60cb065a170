//! Adds the order of a pipeline to the sequential specification of an object.
//!
//! Answered operations happen in order. Of a batch with an unknown outcome any prefix may happen,
//! until a later write has.

use kvorum_replication::Ticket;
use kvorum_replication::linearizability::{self, Act, Operation};

use crate::strong::object::{ObjectEvent, State};

/// An event, and its batch if it was pipelined.
pub(super) type Event = (Operation<ObjectEvent>, Option<Ticket>);

/// Whether the events are linearizable, with the pipelined ones in the given order.
pub(super) fn is_linearizable(events: impl IntoIterator<Item = Event>) -> bool {
    let mut history = Vec::new();
    let mut before = Progress::default();
    let mut current = None;
    for (number, (Operation { began, ended, act: event }, batch)) in (1..).zip(events) {
        let mut position = None;
        if let (ObjectEvent::Invocation(asked, told), Some(batch)) = (&event, batch) {
            if current.replace(batch) != Some(batch) {
                before.last_write = 0;
            }
            position = Some((number, before));
            before.answered += usize::from(told.is_some());
            // The spurious failure of an unanswered watch is modelled by skipping it.
            if asked.is_write() && asked.watch.is_none() {
                before.last_write = number;
            }
        }
        history.push(Operation { began, ended, act: Ordered { event, position } });
    }
    linearizability::is_linearizable(&history, &Default::default())
}

/// How far a pipeline has been executed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Progress {
    /// The count of answered operations.
    answered: usize,
    /// The number of the last write.
    last_write: usize,
}

struct Ordered {
    event: ObjectEvent,
    /// Its number in the pipeline, and the progress that must precede it.
    position: Option<(usize, Progress)>,
}

impl Act for Ordered {
    type State = (State, Progress);

    fn act(&self, (state, progress): &Self::State) -> Option<Self::State> {
        let mut progress = *progress;
        if let (ObjectEvent::Invocation(asked, told), Some((number, before))) =
            (&self.event, self.position)
        {
            if progress.answered < before.answered
                || !(before.last_write..number).contains(&progress.last_write)
            {
                return None;
            }
            progress.answered += usize::from(told.is_some());
            if asked.is_write() {
                progress.last_write = number;
            }
        }
        Some((self.event.act(state)?, progress))
    }

    fn only_reads(&self) -> bool {
        self.event.only_reads()
    }
}
