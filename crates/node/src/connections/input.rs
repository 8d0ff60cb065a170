//! The read buffer of a connection and its sizing.

use bytes::BytesMut;

/// How much is read at once: little while a client sends little, since every connection holds
/// a buffer of this size.
pub(super) const READ_BYTES: std::ops::RangeInclusive<usize> = 4 << 10..=256 << 10;
/// A connection that reads more at once gives its buffer back when its client pauses.
pub(super) const IDLE_BYTES: usize = 16 << 10;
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

/// How much to read next after `bytes` came of a read of at least `chunk`.
pub(super) fn next_chunk(chunk: usize, bytes: usize) -> usize {
    if bytes >= chunk {
        (chunk * 2).min(*READ_BYTES.end())
    } else if bytes < chunk / 4 {
        (chunk / 2).max(*READ_BYTES.start())
    } else {
        chunk
    }
}
