//! Input that a connection has received but cannot execute yet.

use std::collections::VecDeque;

use bytes::BytesMut;

/// Input is kept in chunks of this size, so that a long backlog is never reallocated and frees its
/// memory as it drains.
const CHUNK: usize = 64 << 10;

/// A queue of unparsed bytes.
#[derive(Default)]
pub(crate) struct Backlog {
    chunks: VecDeque<BytesMut>,
    bytes: usize,
}

impl Backlog {
    pub(crate) const fn len(&self) -> usize {
        self.bytes
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Moves all of `input` to the end.
    pub(crate) fn append(&mut self, input: &mut BytesMut) {
        self.bytes += input.len();
        for part in input.chunks(CHUNK) {
            match self.chunks.back_mut().filter(|last| last.len() + part.len() <= CHUNK) {
                Some(last) => last.extend_from_slice(part),
                None => self.chunks.push_back(part.into()),
            }
        }
        input.clear();
    }

    /// Moves the first chunk to the end of `input`; false if there is none.
    pub(crate) fn refill(&mut self, input: &mut BytesMut) -> bool {
        let Some(chunk) = self.chunks.pop_front() else { return false };
        self.bytes -= chunk.len();
        input.unsplit(chunk);
        true
    }

    /// Returns bytes that were taken and not parsed to the front.
    pub(crate) fn put_back(&mut self, rest: BytesMut) {
        if !rest.is_empty() {
            self.bytes += rest.len();
            self.chunks.push_front(rest);
        }
    }
}
