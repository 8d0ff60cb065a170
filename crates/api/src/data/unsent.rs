//! The share of `request_memory` that a long response holds until its client has read it.

use kvorum_core::{Error, Executed, Outcome, Queue, RequestMemory, Reservation};
use tokio::time::Instant;

use super::transfer::Transfer;

/// A response of up to this size draws nothing, so that long ones cannot shut it out.
pub const SHORT_BYTES: usize = 2 << 20;
/// Beyond this overdraft no write starts that returns values. Large requests alone cause less, so they do
/// not shut out small transactions.
pub const WRITE_OVERDRAFT_PERCENT: usize = 25;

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
    transfer: Option<Transfer>,
    is_always_timed: bool,
}

impl Unsent {
    pub fn new(memory: &RequestMemory) -> Unsent {
        Unsent { memory: memory.reservation(), transfer: None, is_always_timed: false }
    }

    /// One that has a deadline even while it is short, because it holds something else that others wait for.
    pub fn timed(memory: &RequestMemory) -> Unsent {
        let transfer = Some(Transfer::start());
        Unsent { memory: memory.reservation(), transfer, is_always_timed: true }
    }

    /// Records that the response now takes so many bytes. They are allocated, and cannot be refused.
    pub fn hold(&mut self, bytes: usize) {
        if bytes > SHORT_BYTES {
            self.memory.force(bytes);
            self.transfer.get_or_insert_with(Transfer::start);
        } else {
            self.memory.force(0);
            self.transfer.take_if(|_| !self.is_always_timed);
        }
    }

    /// Records that the client has taken so many bytes.
    pub fn advance(&mut self, bytes: usize) {
        if let Some(transfer) = &mut self.transfer {
            transfer.advance(bytes);
        }
    }

    /// When the response is abandoned unless the client reads more. `None` while it holds nothing.
    pub fn deadline(&self) -> Option<Instant> {
        self.transfer.as_ref().map(Transfer::deadline)
    }
}
