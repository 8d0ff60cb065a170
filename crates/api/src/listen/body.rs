//! Response bodies whose progress can be observed.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};

/// The most that the connection gets at once. It asks for more when the client has made room.
pub const CHUNK_BYTES: usize = 64 << 10;

/// Calls `progress` for each chunk that the connection takes, and drops it with the body.
pub fn observed(response: Response, progress: impl Fn() + Send + Unpin + 'static) -> Response {
    response.map(|inner| Body::new(Observed { inner, rest: Bytes::new(), progress }))
}

struct Observed<F> {
    inner: Body,
    /// What is left of the last frame of `inner`.
    rest: Bytes,
    progress: F,
}

impl<F: Fn() + Unpin> HttpBody for Observed<F> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.inner).poll_frame(context)?).map(Frame::into_data) {
                Some(Ok(data)) => self.rest = data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }
        (self.progress)();
        let length = self.rest.len().min(CHUNK_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.inner.size_hint().exact().map(|length| length + self.rest.len() as u64);
        exact.map(SizeHint::with_exact).unwrap_or_default()
    }
}
