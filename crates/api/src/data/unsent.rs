//! The memory that a response holds until its client has read it: a share of `request_memory` if it is
//! long, and otherwise one of `client_buffer_limit`.

use std::time::Duration;

use kvorum_core::{Error, Executed, Outcome, Queue, RequestMemory, Reservation};
use kvorum_node::BufferShare;
use tokio::time::{Instant, sleep, sleep_until};

use super::transfer::Transfer;

/// A response of up to this size is neither counted nor refused.
pub const TINY_BYTES: usize = 1 << 10;
/// One of up to this size has no deadline, and is the last to be refused.
const SMALL_BYTES: usize = 64 << 10;
/// One of up to this size draws nothing from `request_memory`, so that long ones cannot shut it out.
pub const SHORT_BYTES: usize = 2 << 20;
/// Beyond this overdraft no write starts that returns values. Large requests alone cause less, so they do
/// not shut out small transactions.
pub const WRITE_OVERDRAFT_PERCENT: usize = 25;

/// How often a stalled response looks whether its memory is needed.
pub const RECHECK: Duration = Duration::from_secs(1);

const BUFFERS_FULL: Error = Error::Overloaded {
    what: Queue::Other("the node's memory for unread replies (client_buffer_limit)"),
    executed: Executed::No,
};

/// Checks that a read may add so many bytes to the client buffers. Redis connections are slowed down at
/// the limit, so refusals begin only beyond it.
///
/// # Errors
/// [`Error::Overloaded`] if the buffers are well over their limit.
pub fn check_buffers(buffers: &BufferShare, bytes: usize) -> Outcome<()> {
    let percent = if bytes > SMALL_BYTES { 25 } else { 50 };
    if bytes > TINY_BYTES && buffers.is_overdrawn(percent) { Err(BUFFERS_FULL) } else { Ok(()) }
}

/// Checks that the budget has room for a value of this size, which is yet to be read.
///
/// # Errors
/// Those of [`Reservation::resize`].
pub fn check_room(memory: &RequestMemory, bytes: usize) -> Outcome<()> {
    if bytes > SHORT_BYTES { memory.reservation().resize(bytes) } else { Ok(()) }
}

/// Checks that a reply of this size may become a response. If this node has read it, it still has
/// its share, so asking for room would count it twice.
///
/// # Errors
/// [`RequestMemory::EXHAUSTED`] if it is long and the budget is overdrawn.
pub fn check_reply(memory: &RequestMemory, bytes: usize) -> Outcome<()> {
    if bytes > SHORT_BYTES && memory.is_overdrawn(0) {
        Err(RequestMemory::EXHAUSTED)
    } else {
        Ok(())
    }
}

/// The same for the reply to a write. A burst of those is admitted before any of their replies counts.
///
/// # Errors
/// [`Error::Overloaded`] with an unknown outcome, if it is long and the budget is far overdrawn.
pub fn check_write_reply(memory: &RequestMemory, bytes: usize) -> Outcome<()> {
    if bytes > SHORT_BYTES && memory.is_overdrawn(2 * WRITE_OVERDRAFT_PERCENT) {
        return Err(Error::Overloaded { what: Queue::RequestMemory, executed: Executed::Unknown });
    }
    Ok(())
}

/// The memory of one response, and how fast its client reads.
#[derive(Debug)]
pub struct Unsent {
    memory: Reservation,
    buffers: BufferShare,
    transfer: Option<Transfer>,
    is_always_timed: bool,
}

impl Unsent {
    pub fn new(memory: &RequestMemory, buffers: &BufferShare) -> Unsent {
        let memory = memory.reservation();
        Unsent { memory, buffers: buffers.sibling(), transfer: None, is_always_timed: false }
    }

    /// The same with a deadline even while it is short, because it holds something else that others wait for.
    #[must_use]
    pub fn timed(self) -> Unsent {
        Unsent { transfer: Some(Transfer::start()), is_always_timed: true, ..self }
    }

    /// Records that the response now takes so many bytes. They are allocated, and cannot be refused.
    pub fn hold(&mut self, bytes: usize) {
        let long = if bytes > SHORT_BYTES { bytes } else { 0 };
        self.memory.force(long);
        self.buffers.resize(bytes - long);
        if bytes > SMALL_BYTES {
            self.transfer.get_or_insert_with(Transfer::start);
        } else {
            self.transfer.take_if(|_| !self.is_always_timed);
        }
    }

    /// An empty share of the client buffers.
    pub fn buffer_share(&self) -> BufferShare {
        self.buffers.sibling()
    }

    /// Whether it may miss its deadline, because nobody needs what it holds.
    pub fn is_tolerated(&self) -> bool {
        !self.is_always_timed && self.memory.bytes() == 0 && !self.buffers.is_full()
    }

    /// Resolves when the response must be abandoned, unless the client reads more before.
    pub async fn stalled(&self) {
        let Some(deadline) = self.deadline() else { return std::future::pending().await };
        sleep_until(deadline).await;
        while self.is_tolerated() {
            sleep(RECHECK).await;
        }
    }

    /// Records that the client has taken so many bytes.
    pub fn advance(&mut self, bytes: usize) {
        if let Some(transfer) = &mut self.transfer {
            transfer.advance(bytes);
        }
    }

    /// When the response counts as stalled unless the client reads more. `None` while it holds little.
    pub fn deadline(&self) -> Option<Instant> {
        self.transfer.as_ref().map(Transfer::deadline)
    }
}
