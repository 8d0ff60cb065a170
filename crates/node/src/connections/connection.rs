//! The state of one client connection: when it reads, writes and ends.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;

use bytes::Buf;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::budget::{Budget, Share};
use super::input::Input;
use super::transfer::Transfer;
use crate::client_tls::{ClientTls, Decrypted};
use crate::hangups::Token;
use crate::protocol::{ConnectionId, OffloadedTask, Session};
use crate::socket::write_now;

/// Reading stops while requests of more bytes than this wait for answers.
const PENDING_BYTES: usize = 1 << 20;

pub(super) struct Connection {
    pub(super) id: ConnectionId,
    pub(super) writer: OwnedWriteHalf,
    pub(super) wake: Arc<Signal>,
    pub(super) state: RefCell<State>,
}

/// Tells a connection's task to look at the state again. As a waker, it has the session run too.
#[derive(Default)]
pub(super) struct Signal {
    pub(super) task: Notify,
    session: AtomicBool,
}

impl Signal {
    /// Whether the session was woken since the last call.
    pub(super) fn take_session(&self) -> bool {
        self.session.swap(false, Ordering::AcqRel)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.session.store(true, Ordering::Release);
        self.task.notify_one();
    }
}

pub(super) struct State {
    pub(super) session: Box<dyn Session>,
    /// There is one if the connection is encrypted.
    pub(super) seal: Option<ClientTls>,
    pub(super) share: Share,
    /// The memory of the session's output.
    pub(super) output_bytes: usize,
    pub(super) transfer: Transfer,
    pub(super) next_call: u64,
    /// Calls submitted and not answered, and errands.
    pub(super) unanswered: usize,
    /// Work for the connection's task to run.
    pub(super) offloaded_task: Option<OffloadedTask>,
    /// The turn will write the output.
    pub(super) dirty: bool,
    /// The socket did not take all of the output.
    pub(super) blocked: bool,
    /// The task does not read because too much is pending.
    pub(super) paused: bool,
    /// The client sends nothing more.
    pub(super) ended: bool,
    /// The session has blocked before, so the call queue watches the socket.
    pub(super) watched: Option<Token>,
    /// [`Session::disconnected`] was called.
    pub(super) disconnected: bool,
    /// The session wants to be closed when its output is written.
    pub(super) closing: bool,
    /// The connection is of no use any more.
    pub(super) broken: bool,
}

impl State {
    fn takes_input(&self) -> bool {
        if self.closing {
            // Input is discarded, so that a client that is still sending gets to read.
            return self.blocked;
        }
        self.session.buffers_input() || self.session.pending_bytes() <= PENDING_BYTES
    }

    /// Whether the client may still be sending a pipeline that was refused.
    pub(super) fn must_drain(&self) -> bool {
        self.share.overflowed || !self.broken && self.session.drains_input()
    }

    pub(super) fn account(&mut self, budget: &Budget) {
        let output = self.session.output();
        // The capacity shrinks with every write, but the memory is freed only after the last.
        self.output_bytes =
            if output.is_empty() { 0 } else { self.output_bytes.max(output.capacity()) };
        let bytes = self.session.buffered_bytes() + self.output_bytes;
        budget.update(&mut self.share, bytes);
    }

    /// See [`Transfer::deadline`].
    pub(super) fn transfer_deadline(&mut self) -> Option<Instant> {
        self.transfer.deadline(self.session.idle_timeout())
    }

    /// Whether anything waits for the socket.
    pub(super) fn has_output(&mut self) -> bool {
        !self.session.output().is_empty() || self.seal.as_ref().is_some_and(ClientTls::has_output)
    }

    fn finished(&mut self) -> bool {
        let written = !self.has_output();
        self.broken || (written && (self.closing || (self.ended && self.unanswered == 0)))
    }
}

/// The events that a connection's task waits for.
pub(super) struct Wait {
    pub(super) read: bool,
    pub(super) write: bool,
    /// The client has unread replies while the node is over budget.
    pub(super) throttled: bool,
}

impl Connection {
    /// The events that the task waits for; `None` if the connection is finished.
    pub(super) fn wait(&self, budget: &Budget) -> Option<Wait> {
        let mut state = self.state.borrow_mut();
        if state.finished() {
            return None;
        }
        let throttled = state.blocked && budget.is_full();
        if !state.blocked {
            state.share.progressed();
        }
        // What follows a blocking command only waits, so it may as well wait in the socket.
        let is_held = throttled || (budget.is_full() && state.session.is_blocked());
        let read = !state.ended && (state.share.overflowed || (!is_held && state.takes_input()));
        state.paused = !read;
        Some(Wait { read, write: state.blocked, throttled })
    }

    pub(super) fn is_sealed(&self) -> bool {
        self.state.borrow().seal.is_some()
    }

    /// Makes what has arrived readable for the session.
    pub(super) fn open(&self, input: &mut Input) -> io::Result<Decrypted> {
        match &mut self.state.borrow_mut().seal {
            Some(seal) => seal.open(&mut input.sealed, &mut input.clear),
            None => Ok(Decrypted::More),
        }
    }

    /// Writes once; says whether any of the session's output was taken.
    pub(super) fn write_once(&self) -> bool {
        let mut state = self.state.borrow_mut();
        state.dirty = false;
        if !state.has_output() {
            return false;
        }
        let State { session, seal, transfer, .. } = &mut *state;
        let output = session.output();
        let unwritten = output.len();
        let taken = match seal {
            Some(seal) => seal.write(output, &self.writer),
            None => write_now(self.writer.as_ref(), &[io::IoSlice::new(output)]).map(|written| {
                output.advance(written);
                true
            }),
        };
        let written = unwritten - output.len();
        transfer.add(written);
        session.count_output(written);
        match taken {
            Ok(taken) => taken,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => false,
            Err(_) => {
                state.broken = true;
                false
            }
        }
    }
}
