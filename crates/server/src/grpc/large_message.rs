//! Counts a large request against the node's request memory while it arrives.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::HttpBody;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use kvorum_core::{Error, Reservation};
use tower::BoxError;

use super::status::refuse;
use super::{MESSAGE_OVERHEAD, MIN_MESSAGE};
use crate::data::Data;

/// The body of a call that may carry values.
pub(super) struct Counted<B> {
    inner: B,
    data: Arc<Data>,
    received: usize,
    memory: Option<Reservation>,
}

impl<B> Counted<B> {
    pub(super) const fn new(inner: B, data: Arc<Data>) -> Counted<B> {
        Counted { inner, data, received: 0, memory: None }
    }

    fn count(&mut self, bytes: usize) -> Result<(), Error> {
        self.received = self.received.saturating_add(bytes);
        if self.received <= MIN_MESSAGE {
            return Ok(());
        }
        // A stream holds one message at a time.
        let held = self.received.min(self.data.longest_value() + MESSAGE_OVERHEAD);
        self.memory.get_or_insert_with(|| self.data.request_memory().reservation()).resize(held)
    }
}

impl<B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Unpin> HttpBody for Counted<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(context)).map(|frame| {
            let frame = frame.map_err(Into::into)?;
            self.count(frame.data_ref().map_or(0, Bytes::len)).map_err(refuse)?;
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
