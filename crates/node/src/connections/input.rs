//! The read buffer of a connection and its sizing.

use std::cell::Cell;

use bytes::BytesMut;

/// How much is read at once: little while a client sends little, since every connection holds
/// a buffer of this size.
const READ_BYTES: std::ops::RangeInclusive<usize> = 4 << 10..=256 << 10;
/// A connection that reads more at once gives its buffer back when its client pauses.
const IDLE_BYTES: usize = 16 << 10;
/// What the connections of a thread may read at once beyond that, together. No other budget counts it.
const SHARED_BYTES: usize = 8 << 20;
/// A buffer that has grown beyond this is given back once it is empty.
pub(super) const KEPT_BYTES: usize = 64 << 10;

/// Bytes received and not yet consumed.
#[derive(Default)]
pub(super) struct Input {
    /// As the session reads it.
    pub(super) clear: BytesMut,
    /// As it came, on a connection with TLS.
    pub(super) sealed: BytesMut,
}

impl Input {
    /// Where the socket is read into, with room for `chunk` bytes.
    pub(super) fn room(&mut self, is_sealed: bool, chunk: usize) -> &mut BytesMut {
        for buffer in [&mut self.clear, &mut self.sealed] {
            if buffer.is_empty() && buffer.capacity() > KEPT_BYTES.max(chunk) {
                *buffer = BytesMut::new();
            }
        }
        let arrived = if is_sealed { &mut self.sealed } else { &mut self.clear };
        arrived.reserve(chunk);
        arrived
    }

    /// Gives back the memory beyond what the buffers hold.
    pub(super) fn shrink(&mut self) {
        for buffer in [&mut self.clear, &mut self.sealed] {
            *buffer = BytesMut::from(&buffer[..]);
        }
    }
}

/// How much a connection reads at once.
pub(super) struct ReadSize<'a> {
    bytes: usize,
    /// How much of [`SHARED_BYTES`] is taken.
    shared: &'a Cell<usize>,
}

impl<'a> ReadSize<'a> {
    pub(super) const fn new(shared: &'a Cell<usize>) -> ReadSize<'a> {
        ReadSize { bytes: *READ_BYTES.start(), shared }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) const fn is_large(&self) -> bool {
        self.bytes > IDLE_BYTES
    }

    /// Adapts to a read that brought so many bytes.
    pub(super) fn adapt(&mut self, read: usize) {
        if read >= self.bytes {
            self.set((self.bytes * 2).min(*READ_BYTES.end()));
        } else if read < self.bytes / 4 {
            self.set((self.bytes / 2).max(*READ_BYTES.start()));
        }
    }

    pub(super) fn reset(&mut self) {
        self.set(*READ_BYTES.start());
    }

    fn set(&mut self, bytes: usize) {
        let others = self.shared.get() - self.bytes.saturating_sub(IDLE_BYTES);
        let shared = others + bytes.saturating_sub(IDLE_BYTES);
        if shared <= SHARED_BYTES {
            self.shared.set(shared);
            self.bytes = bytes;
        }
    }
}

impl Drop for ReadSize<'_> {
    fn drop(&mut self) {
        self.reset();
    }
}
