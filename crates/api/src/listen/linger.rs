//! Drains the request bodies that a handler has left unread.
//!
//! In HTTP/1.1, dropping one closes the connection, so a client that reads only after sending gets a
//! reset instead of the 401 or 413. In HTTP/2, it resets the stream. RFC 9113, section 8.1, allows
//! that after a complete response, but some clients (curl 7.88) then report a stream error.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use http::header::{CONNECTION, EXPECT};
use http::{HeaderValue, Request, Version};
use hyper::body::{Frame, SizeHint};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt;

/// How long a client has to finish sending.
const LINGER: Duration = Duration::from_secs(30);
/// How long it may pause meanwhile.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A client that sends more than this is cut off.
const MAX_DRAINED_BYTES: usize = 256 << 20;

/// The same request, whose body is discarded in the background if it is dropped before its end.
/// That stops when `stopping` changes or closes.
pub fn drain_on_drop(
    request: Request<Body>,
    stopping: watch::Receiver<()>,
) -> (Request<Body>, DeferredDrain) {
    if request.body().is_end_stream() {
        return (request, DeferredDrain(None));
    }
    let expects_continue =
        request.version() != Version::HTTP_2 && request.headers().contains_key(EXPECT);
    let (defer, deferred) = expects_continue.then(oneshot::channel).unzip();
    (request.map(|body| Body::new(Lingering { body, defer, stopping })), DeferredDrain(deferred))
}

/// Holds an unread body behind `Expect: 100-continue` until there is a response, because an earlier
/// read would send `100 Continue`. The client may be sending it anyway (RFC 9110, section 10.1.1).
pub struct DeferredDrain(Option<oneshot::Receiver<Lingering>>);

impl DeferredDrain {
    /// Starts the drain. The connection's task writes the response's head before it reads again.
    pub fn start(self, response: &mut Response) {
        let Some(Ok(body)) = self.0.map(|mut deferred| deferred.try_recv()) else { return };
        // If the client holds the body back, its next request would be drained instead.
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        drop(body);
    }
}

struct Lingering {
    body: Body,
    /// Set while the first read would send `100 Continue`.
    defer: Option<oneshot::Sender<Lingering>>,
    stopping: watch::Receiver<()>,
}

impl Drop for Lingering {
    fn drop(&mut self) {
        if self.body.is_end_stream() {
            return;
        }
        let rest = std::mem::take(&mut self.body);
        let mut stopping = self.stopping.clone();
        if let Some(defer) = self.defer.take() {
            // If the response has begun, this fails and the drain starts now.
            let _ = defer.send(Lingering { body: rest, defer: None, stopping });
            return;
        }
        let Ok(runtime) = Handle::try_current() else { return };
        runtime.spawn(async move {
            tokio::select! {
                () = drain(rest) => {}
                () = sleep(LINGER) => {}
                _ = stopping.changed() => {}
            }
        });
    }
}

async fn drain(body: Body) {
    let mut chunks = body.into_data_stream();
    let mut drained = 0;
    while drained <= MAX_DRAINED_BYTES
        && let Ok(Some(Ok(chunk))) = timeout(STALL_TIMEOUT, chunks.next()).await
    {
        drained += chunk.len();
    }
}

impl HttpBody for Lingering {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.defer = None;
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
mod tests;
