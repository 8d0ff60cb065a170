//! The memory that a node lends to large requests, and the limits that follow from it.
//!
//! A request within [`RequestLimits::SMALL`] draws nothing. A larger one reserves memory as it grows,
//! and is refused when none is left. It never waits while it holds some, so requests cannot deadlock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::{Error, Executed, Queue, limits};

/// The limits of one request to a strong keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestLimits {
    /// The arguments of a command, or the steps of a transaction.
    pub arguments: usize,
    /// Their bytes.
    pub argument_bytes: usize,
    /// The bytes of its effects.
    pub written: usize,
    /// The bytes that one command reads.
    pub read: usize,
    /// The bytes of its reply, by [`Frame::weight`](crate::Frame::weight).
    pub reply: usize,
    /// The bytes that its script allocates.
    pub script: usize,
    /// The length of a string or element.
    pub value: usize,
}

impl RequestLimits {
    /// What fits into one log entry and one message.
    pub const SMALL: RequestLimits = RequestLimits {
        arguments: 64 << 10,
        argument_bytes: 8 << 20,
        written: 12 << 20,
        read: 64 << 20,
        reply: 16 << 20,
        script: 64 << 20,
        value: limits::MAX_STRONG_WRITE,
    };

    /// The limits of a node that has enough memory.
    pub const LARGEST: RequestLimits =
        RequestLimits::of(4 * RequestMemory::DEFAULT_BYTES, limits::HARD_MAX_STRONG_VALUE);

    const fn of(bytes: usize, value: usize) -> RequestLimits {
        const fn between(value: usize, least: usize, most: usize) -> usize {
            if value < least {
                least
            } else if value > most {
                most
            } else {
                value
            }
        }
        let small = RequestLimits::SMALL;
        // One value must fit with its pages, as far as the budget has room for its copies. A longer one
        // would exhaust the budget by itself, and its client would retry it forever.
        let fits = bytes / 8 >= value || value > limits::DEFAULT_MAX_STRONG_VALUE;
        let longest = if fits { between(value, 0, bytes / 8) } else { 0 };
        let one_value = longest + longest / 16;
        let argument_bytes = between(bytes / 16, small.argument_bytes, 128 << 20);
        let written = between(bytes / 8, small.written, 256 << 20);
        let reply = between(bytes / 4, small.reply, 512 << 20);
        RequestLimits {
            arguments: 2_000_000,
            argument_bytes: between(argument_bytes, one_value, usize::MAX),
            written: between(written, one_value, usize::MAX),
            read: between(bytes / 2, small.read, usize::MAX),
            reply: between(reply, one_value, usize::MAX),
            script: between(bytes / 4, small.script, usize::MAX),
            value,
        }
    }
}

/// A node's budget for large requests. Its clones share it.
#[derive(Clone, Debug, Default)]
pub struct RequestMemory(Option<Arc<Pool>>);

#[derive(Debug)]
struct Pool {
    bytes: usize,
    limits: RequestLimits,
    used: AtomicUsize,
    unfinished: RequestMemory,
}

/// A share of the budget, which is returned when this is dropped.
#[derive(Debug, Default)]
pub struct Reservation {
    memory: RequestMemory,
    bytes: usize,
}

/// The least budget for unfinished requests, so that a few of the longest fit.
const MIN_UNFINISHED_BYTES: usize = 32 << 20;
/// Unfinished requests are counted in whole units of this size, so most count nothing.
const UNFINISHED_UNIT: usize = 32 << 10;

impl RequestMemory {
    /// The default of the setting `request_memory`.
    pub const DEFAULT_BYTES: usize = 2 << 30;

    /// No budget, for work that needs none: the small limits apply, and nothing is counted.
    pub const NONE: RequestMemory = RequestMemory(None);

    /// The refusal of a request for which other large requests leave no room.
    pub const EXHAUSTED: Error =
        Error::Overloaded { what: Queue::RequestMemory, executed: Executed::No };

    /// A budget of so many bytes.
    #[must_use]
    pub fn new(bytes: usize) -> RequestMemory {
        RequestMemory::with_max_value(bytes, limits::DEFAULT_MAX_STRONG_VALUE)
    }

    /// The same for strings and elements of up to `value` bytes.
    #[must_use]
    pub fn with_max_value(bytes: usize, value: usize) -> RequestMemory {
        let limits = RequestLimits::of(bytes, value);
        let pool = |bytes, unfinished| {
            RequestMemory(Some(Arc::new(Pool {
                bytes,
                limits,
                used: AtomicUsize::new(0),
                unfinished,
            })))
        };
        pool(bytes, pool((bytes / 4).max(MIN_UNFINISHED_BYTES), RequestMemory::NONE))
    }

    /// A budget of its own for what connections hold of smaller requests that cannot be executed yet:
    /// uploads, open transactions and blocked commands. So large requests cannot shut those out.
    #[must_use]
    pub fn unfinished(&self) -> RequestMemory {
        self.0.as_ref().map_or(RequestMemory::NONE, |pool| pool.unfinished.clone())
    }

    /// The size of the budget, if there is one.
    #[must_use]
    pub fn bytes(&self) -> Option<usize> {
        self.0.as_ref().map(|pool| pool.bytes)
    }

    /// Whether more than half is reserved.
    #[must_use]
    pub fn is_scarce(&self) -> bool {
        self.bytes().is_some_and(|bytes| self.used() > bytes / 2)
    }

    /// Whether this is [`RequestMemory::NONE`].
    #[must_use]
    pub const fn is_none(&self) -> bool {
        self.0.is_none()
    }

    /// The limits of one request.
    #[must_use]
    pub fn limits(&self) -> &RequestLimits {
        self.0.as_ref().map_or(&RequestLimits::SMALL, |pool| &pool.limits)
    }

    /// The longest string or element of a strong keyspace.
    #[must_use]
    pub fn max_value(&self) -> usize {
        self.limits().value
    }

    /// The bytes that are reserved.
    #[must_use]
    pub fn used(&self) -> usize {
        self.0.as_ref().map_or(0, |pool| pool.used.load(Relaxed))
    }

    /// Whether memory that could not be refused exceeds the budget by more than so many percent.
    #[must_use]
    pub fn is_overdrawn(&self, percent: usize) -> bool {
        let limit = |pool: &Pool| pool.bytes + pool.bytes / 100 * percent;
        self.0.as_ref().is_some_and(|pool| self.used() > limit(pool))
    }

    /// An empty share.
    #[must_use]
    pub fn reservation(&self) -> Reservation {
        Reservation { memory: self.clone(), bytes: 0 }
    }
}

impl Reservation {
    /// The budget that it draws on.
    #[must_use]
    pub const fn memory(&self) -> &RequestMemory {
        &self.memory
    }

    /// Its size.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the share to so many bytes.
    ///
    /// # Errors
    /// [`RequestMemory::EXHAUSTED`], or [`Error::Invalid`] if the whole budget is too small. The
    /// share is then unchanged.
    pub fn resize(&mut self, bytes: usize) -> Result<(), Error> {
        if let Some(pool) = self.memory.0.as_ref().filter(|_| bytes > self.bytes) {
            if bytes > pool.bytes {
                return Err(Error::invalid(format!(
                    "the request needs more than {} bytes of memory (request_memory); split it \
                     into smaller ones",
                    pool.bytes
                )));
            }
            let grown = |used| Some(used + bytes - self.bytes).filter(|used| *used <= pool.bytes);
            pool.used
                .fetch_update(Relaxed, Relaxed, grown)
                .map_err(|_| RequestMemory::EXHAUSTED)?;
            self.bytes = bytes;
        }
        self.force(bytes);
        Ok(())
    }

    /// [`Reservation::resize`] for a share of [`RequestMemory::unfinished`].
    ///
    /// # Errors
    /// [`RequestMemory::EXHAUSTED`]; the share is then unchanged.
    pub fn resize_unfinished(&mut self, bytes: usize) -> Result<(), Error> {
        self.resize(bytes - bytes % UNFINISHED_UNIT).map_err(|_| RequestMemory::EXHAUSTED)
    }

    /// Whether it holds memory that others may be short of.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        self.bytes > 0 && self.memory.is_scarce()
    }

    /// Changes the share even beyond the budget, for memory that can no longer be refused.
    pub fn force(&mut self, bytes: usize) {
        if let Some(pool) = self.memory.0.as_ref().filter(|_| bytes != self.bytes) {
            pool.used.fetch_add(bytes, Relaxed);
            pool.used.fetch_sub(std::mem::replace(&mut self.bytes, bytes), Relaxed);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.force(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_share_budget_and_return_it() {
        let memory = RequestMemory::new(100);
        let mut first = memory.reservation();
        let mut second = memory.reservation();
        assert_eq!(first.resize(60), Ok(()));
        assert_eq!(second.resize(41), Err(RequestMemory::EXHAUSTED));
        assert!(matches!(second.resize(101), Err(Error::Invalid(_))));
        second.force(70);
        assert_eq!(memory.used(), 130);
        assert_eq!(first.resize(50), Ok(()), "shrinking always succeeds");
        drop(second);
        assert_eq!(memory.used(), 50);
    }

    #[test]
    fn limits_follow_budget() {
        let memory = RequestMemory::new(RequestMemory::DEFAULT_BYTES);
        let RequestLimits { argument_bytes, written, reply, .. } = *memory.limits();
        assert_eq!([argument_bytes, written, reply], [128 << 20, 256 << 20, 512 << 20]);
        assert!(RequestMemory::new(512 << 20).limits().argument_bytes > 64 << 20);
        assert_eq!(RequestMemory::new(1 << 20).limits().reply, RequestLimits::SMALL.reply);
    }
}
