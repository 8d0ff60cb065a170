//! Drains the request bodies that a handler has left unread.
//!
//! In HTTP/1.1, dropping one closes the connection, so a client that reads only after sending gets a
//! reset instead of the 401 or 413. In HTTP/2, it resets the stream. RFC 9113, section 8.1, allows
//! that after a complete response, but some clients (curl 7.88) then report a stream error.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use http::header::EXPECT;
use http::{Request, Version};
use hyper::body::{Frame, SizeHint};
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_stream::StreamExt;

/// How long an HTTP/1.1 client has to finish sending.
const HTTP1_LINGER: Duration = Duration::from_secs(30);
/// How long an HTTP/2 client has to notice the response and stop sending.
const HTTP2_LINGER: Duration = Duration::from_secs(5);

/// The same request, whose body is discarded in the background if it is dropped before its end.
pub fn drain_on_drop(request: Request<Body>) -> Request<Body> {
    let is_http2 = request.version() == Version::HTTP_2;
    // Reading the body of an HTTP/1.1 request with `Expect` would ask its client to send it.
    if request.body().is_end_stream() || (!is_http2 && request.headers().contains_key(EXPECT)) {
        return request;
    }
    let linger = if is_http2 { HTTP2_LINGER } else { HTTP1_LINGER };
    request.map(|body| Body::new(Lingering { body, linger }))
}

struct Lingering {
    body: Body,
    linger: Duration,
}

impl Drop for Lingering {
    fn drop(&mut self) {
        if !self.body.is_end_stream()
            && let Ok(runtime) = Handle::try_current()
        {
            let mut rest = std::mem::take(&mut self.body).into_data_stream();
            let drain = async move { while let Some(Ok(_)) = rest.next().await {} };
            runtime.spawn(timeout(self.linger, drain));
        }
    }
}

impl HttpBody for Lingering {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::request::Builder;
    use tokio::sync::mpsc;
    use tokio::time::Instant;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    /// How long the body of a dropped request is read if it never ends.
    async fn drained_for(request: Builder) -> Duration {
        let (client, chunks) = mpsc::channel::<Result<Bytes, Infallible>>(1);
        let body = Body::from_stream(ReceiverStream::new(chunks));
        let start = Instant::now();
        drop(drain_on_drop(request.body(body).unwrap()));
        client.closed().await;
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn unread_body_is_drained_for_a_limited_time_unless_it_awaits_continue() {
        let expecting = || Request::builder().header(EXPECT, "100-continue");
        assert_eq!(drained_for(Request::builder()).await, HTTP1_LINGER);
        assert_eq!(drained_for(expecting()).await, Duration::ZERO);
        assert_eq!(drained_for(expecting().version(Version::HTTP_2)).await, HTTP2_LINGER);
    }
}
