//! What other connections send to a connection: redirected invalidations, and the lines of MONITOR.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kvorum_node::MAX_MAILBOX;

use crate::clients::lock;
use crate::monitor::Observed;

pub(crate) enum Push {
    /// Keys, or `None` for all of them, and the user who has read them.
    Invalidate(Option<Vec<Bytes>>, String),
    Monitor(Arc<Observed>),
}

impl Push {
    fn weight(&self) -> usize {
        size_of::<Observed>()
            + match self {
                Push::Invalidate(keys, _) => {
                    keys.iter().flatten().map(|key| key.len() + size_of::<Bytes>()).sum()
                }
                Push::Monitor(observed) => observed.words.weight(),
            }
    }
}

/// The pushes that wait for one connection.
#[derive(Default)]
pub(crate) struct Pushes {
    /// Spares the lock on a connection that has never had one.
    is_used: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Push>,
    bytes: usize,
    has_overflowed: bool,
}

impl Pushes {
    pub(crate) fn add(&self, push: Push) {
        let mut state = lock(&self.state);
        if state.has_overflowed || state.bytes > MAX_MAILBOX {
            *state = State { has_overflowed: true, ..State::default() };
        } else {
            state.bytes += push.weight();
            state.waiting.push_back(push);
        }
        self.is_used.store(true, Ordering::Release);
    }

    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    pub(crate) fn pop(&self) -> Option<Push> {
        let mut state = lock(&self.state);
        state.waiting.pop_front().inspect(|push| state.bytes -= push.weight())
    }

    /// The bytes that wait; `None` if some were dropped, so that the connection must be closed.
    pub(crate) fn backlog(&self) -> Option<usize> {
        if !self.is_used() {
            return Some(0);
        }
        let state = lock(&self.state);
        (!state.has_overflowed).then_some(state.bytes)
    }
}
