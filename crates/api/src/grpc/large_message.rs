//! Counts a request against the node's memory while it arrives.
//!
//! Decoded, an empty operation takes fifty times its two bytes. So a large message must also consist of
//! few fields, which is checked before it is complete.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::HttpBody;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use kvorum_core::{Error, RequestMemory, Reservation};
use tokio::time::{Sleep, sleep_until};
use tower::BoxError;

use super::status::refuse;
use super::{MESSAGE_OVERHEAD, MIN_MESSAGE};
use crate::data::Data;
use crate::data::transfer::{TOO_SLOW, Transfer};

/// A batch has at most a quarter as many operations. No message within another has a repeated field.
const MAX_FIELDS: usize = 16 << 10;
/// The flag and the length before a message.
const PREFIX_BYTES: u64 = 5;

/// What a call that waits for its message takes beside the bytes that have arrived.
const CALL_BYTES: usize = 16 << 10;
/// A call with fewer bytes than this is refused only beyond this overdraft.
const SHORT_OVERDRAFT: (usize, usize) = (32 << 10, 50);

/// The body of a call.
pub(super) struct Counted<B> {
    inner: B,
    data: Arc<Data>,
    received: usize,
    fields: Fields,
    /// Whether its message may exceed the small limit, and is then counted in `memory`.
    may_be_large: bool,
    memory: Option<Reservation>,
    /// Its share while it is incomplete and not large.
    unfinished: Option<Reservation>,
    /// Starts when the message first has to be waited for.
    transfer: Option<(Transfer, Pin<Box<Sleep>>)>,
}

impl<B> Counted<B> {
    pub(super) const fn new(inner: B, data: Arc<Data>, may_be_large: bool) -> Counted<B> {
        Counted {
            inner,
            data,
            received: 0,
            fields: Fields::START,
            may_be_large,
            memory: None,
            unfinished: None,
            transfer: None,
        }
    }

    /// Counts what the call holds while it waits for more.
    fn wait(&mut self) -> Result<(), Error> {
        let unfinished = self
            .unfinished
            .get_or_insert_with(|| self.data.request_memory().unfinished().reservation());
        let bytes = CALL_BYTES + if self.memory.is_some() { 0 } else { self.received };
        let (short, percent) = SHORT_OVERDRAFT;
        if self.received >= short {
            return unfinished.resize(bytes).map_err(|_| RequestMemory::EXHAUSTED);
        }
        unfinished.force(bytes);
        if unfinished.memory().is_overdrawn(percent) {
            Err(RequestMemory::EXHAUSTED)
        } else {
            Ok(())
        }
    }

    /// Ready once an incomplete message arrives too slowly.
    fn poll_stalled(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // A stream of many messages may idle, unless others need its memory.
        let is_contended = self.unfinished.as_ref().is_some_and(Reservation::is_contended);
        let is_upload = self.received >= if self.may_be_large { 1 } else { SHORT_OVERDRAFT.0 };
        if !is_contended && !is_upload {
            return Poll::Pending;
        }
        let (transfer, timer) = self.transfer.get_or_insert_with(|| {
            let transfer = Transfer::start();
            let timer = Box::pin(sleep_until(transfer.deadline()));
            (transfer, timer)
        });
        timer.as_mut().reset(transfer.deadline());
        timer.as_mut().poll(context)
    }

    fn count(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.received = self.received.saturating_add(bytes.len());
        self.fields.scan(bytes);
        if let Some((transfer, _)) = &mut self.transfer {
            transfer.advance(bytes.len());
        }
        let small = MIN_MESSAGE.max(self.data.max_value() + MESSAGE_OVERHEAD);
        if !self.may_be_large || self.received <= small + PREFIX_BYTES as usize {
            return Ok(());
        }
        let memory = self.memory.get_or_insert_with(|| self.data.request_memory().reservation());
        if self.fields.count > MAX_FIELDS {
            return Err(Error::invalid(format!(
                "a message of more than {small} bytes has at most {MAX_FIELDS} fields"
            )));
        }
        memory.resize(self.received)
    }
}

/// Counts the top-level fields of a protobuf message that arrives in pieces.
struct Fields {
    count: usize,
    /// The bytes to pass over before the next varint.
    skip: u64,
    next: Varint,
    number: u64,
    shift: u32,
}

#[derive(Clone, Copy)]
enum Varint {
    Tag,
    Value,
    Length,
}

impl Fields {
    const START: Fields =
        Fields { count: 0, skip: PREFIX_BYTES, next: Varint::Tag, number: 0, shift: 0 };

    fn scan(&mut self, mut bytes: &[u8]) {
        while self.count <= MAX_FIELDS {
            let skipped = self.skip.min(bytes.len() as u64);
            self.skip -= skipped;
            let Some((byte, rest)) = bytes.split_at(skipped as usize).1.split_first() else {
                return;
            };
            bytes = rest;
            self.number |= u64::from(byte & 0x7f).unbounded_shl(self.shift);
            self.shift = self.shift.saturating_add(7);
            if byte & 0x80 != 0 {
                continue;
            }
            let number = std::mem::take(&mut self.number);
            self.shift = 0;
            self.count += usize::from(matches!(self.next, Varint::Tag));
            (self.next, self.skip) = match (self.next, number % 8) {
                (Varint::Tag, 0) => (Varint::Value, 0),
                (Varint::Tag, 1) => (Varint::Tag, 8),
                (Varint::Tag, 2) => (Varint::Length, 0),
                (Varint::Tag, 5) => (Varint::Tag, 4),
                (Varint::Tag | Varint::Value, _) => (Varint::Tag, 0),
                (Varint::Length, _) => (Varint::Tag, number),
            };
        }
    }
}

impl<B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Unpin> HttpBody for Counted<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.inner).poll_frame(context) else {
            self.wait().map_err(refuse)?;
            ready!(self.poll_stalled(context));
            return Poll::Ready(Some(Err(refuse(Error::invalid(TOO_SLOW)).into())));
        };
        let frame = frame.map(|frame| {
            let frame = frame.map_err(Into::into)?;
            self.count(frame.data_ref().map_or(&[], |bytes| bytes)).map_err(refuse)?;
            Ok(frame)
        });
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::body::{Body, to_bytes};
    use tokio_stream::StreamExt;

    use super::*;
    use crate::backend::memory::Memory;

    #[tokio::test(start_paused = true)]
    async fn message_may_take_minutes_unless_it_trickles() {
        for (chunk, arrives) in [(100_000, true), (1000, false)] {
            let chunks =
                tokio_stream::iter((0..10).map(move |_| Ok::<_, BoxError>(vec![7; chunk])));
            let body = Body::from_stream(chunks.throttle(Duration::from_secs(9)));
            let data = Arc::new(Data::new(Memory::new(), "default"));
            let read = to_bytes(Body::new(Counted::new(body, data, true)), usize::MAX).await;
            assert_eq!(read.is_ok(), arrives);
        }
    }

    #[test]
    fn fields_are_counted_in_pieces_of_any_size() {
        let long = [&b"\x1a\xac\x02"[..], &[0x0a; 300]].concat();
        let message =
            [&b"\0\0\0\0\0\x0a\0\x10\x80\x01"[..], &long, b"\x0d\x0a\0\x0a\0\x0a\0"].concat();
        for size in 1..=message.len() {
            let mut fields = Fields::START;
            message.chunks(size).for_each(|piece| fields.scan(piece));
            assert_eq!(fields.count, 5, "{size}");
        }
    }
}
