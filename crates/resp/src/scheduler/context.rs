//! The state that batched and unbatched requests of a connection have in common.

use std::collections::VecDeque;

use kvorum_core::{Outcome, Reply};

use super::backoff::Backoff;
use super::read_window::{ReadWindow, Values};
use super::shared_window::Places;

/// The command that a request belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner {
    /// The sequence number of the command.
    pub(crate) command: u64,
    /// Which of the command's requests it is.
    pub(crate) part: u32,
}

/// Flow control, and the outcomes that their commands have yet to take.
#[derive(Default)]
pub(super) struct Context {
    pub(super) window: ReadWindow,
    pub(super) places: Places,
    pub(super) backoff: Backoff,
    /// A fence has refused a request of the lanes.
    pub(super) is_fenced: bool,
    pub(super) outcomes: VecDeque<(Owner, Outcome<Reply>)>,
}

impl Context {
    /// Records the final outcome of an operation that could return `values`.
    pub(super) fn finish(&mut self, owner: Owner, values: Values, outcome: Outcome<Reply>) {
        self.window.observe(values, &outcome);
        self.outcomes.push_back((owner, outcome));
    }
}
