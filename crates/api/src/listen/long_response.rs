//! Counts the responses of gRPC and REST until they are written, and ends long ones that stall.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::{Buf, Bytes};
use hyper::body::{Frame, SizeHint};
use kvorum_core::RequestMemory;
use kvorum_node::BufferShare;
use tokio::time::{Instant, sleep_until};

use super::Backlog;
use super::body::CHUNK_BYTES;
use crate::data::Reservation;
use crate::data::unsent::{RECHECK, TINY_BYTES, Unsent};

/// A response extension: the bytes that its body keeps beside its frames.
#[derive(Clone, Copy, Debug)]
pub struct Retained(pub usize);

/// The same response, which holds a share of `memory` or `buffers` for its frames and [`Retained`] bytes.
/// It keeps a [`Reservation`] among its extensions until it is sent or abandoned.
pub fn count_if_long(
    mut response: Response,
    memory: &RequestMemory,
    buffers: &BufferShare,
    backlog: Option<Backlog>,
) -> Response {
    let retained = response.extensions().get().map_or(0, |Retained(bytes)| *bytes);
    let reservation = response.extensions_mut().remove::<Reservation>().unwrap_or_default();
    if reservation.is_empty()
        && response.body().size_hint().upper().is_some_and(|length| length <= TINY_BYTES as u64)
    {
        return response;
    }
    response.map(|inner| {
        let unsent = Unsent::new(memory, buffers);
        let mut unsent = if reservation.is_empty() { unsent } else { unsent.timed() };
        unsent.hold(retained);
        let sending = Sending {
            inner,
            rest: Bytes::new(),
            retained,
            _reservation: reservation,
            unsent,
            backlog,
            is_watched: false,
        };
        let body = Counted(Arc::new(Mutex::new(Some(sending))));
        body.watch();
        Body::new(body)
    })
}

/// `None` once the response is abandoned. A stalled body is not polled, so a timer task must reach it too.
type Shared = Mutex<Option<Sending>>;

struct Counted(Arc<Shared>);

struct Sending {
    inner: Body,
    /// What is left of a long frame of `inner`.
    rest: Bytes,
    /// The bytes that `inner` keeps until it ends.
    retained: usize,
    _reservation: Reservation,
    unsent: Unsent,
    /// That of its connection, if that is HTTP/2.
    backlog: Option<Backlog>,
    is_watched: bool,
}

impl Counted {
    /// Starts the timer task if the response holds a share and has none.
    fn watch(&self) {
        if let Some(sending) = lock(&self.0).as_mut().filter(|sending| !sending.is_watched)
            && let Some(deadline) = sending.unsent.deadline()
        {
            sending.is_watched = true;
            tokio::spawn(abandon_if_stalled(Arc::downgrade(&self.0), deadline));
        }
    }
}

impl Sending {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            let frame = ready!(Pin::new(&mut self.inner).poll_frame(context)?);
            let data = match frame.map(Frame::into_data) {
                Some(Ok(data)) => data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            };
            if data.len() <= CHUNK_BYTES {
                self.unsent.advance(data.len());
                return Poll::Ready(Some(Ok(self.queued(data))));
            }
            // tonic splits each frame off a buffer, which keeps its size for the rest of the stream.
            if !data.is_unique() {
                self.retained = self.retained.max(data.len());
            }
            self.unsent.hold(self.retained.max(data.len()));
            self.rest = data;
        }
        // A slice in the connection's queue would keep the whole frame allocated.
        let chunk = Bytes::copy_from_slice(self.rest.get(..CHUNK_BYTES).unwrap_or(&self.rest));
        self.rest.advance(chunk.len());
        self.unsent.advance(chunk.len());
        if self.rest.is_empty() {
            self.rest = Bytes::new();
            self.unsent.hold(self.retained);
        }
        Poll::Ready(Some(Ok(self.queued(chunk))))
    }

    /// A frame that counts until the connection drops it, which may be long after the body has ended.
    fn queued(&self, data: Bytes) -> Frame<Bytes> {
        if data.len() <= TINY_BYTES {
            return Frame::data(data);
        }
        let share = self.unsent.buffer_share();
        share.resize(data.len());
        let backlog = self.backlog.clone().inspect(|backlog| backlog.push(&share));
        Frame::data(Bytes::from_owner(Queued { data, _share: share, backlog }))
    }
}

struct Queued {
    data: Bytes,
    _share: BufferShare,
    backlog: Option<Backlog>,
}

impl Drop for Queued {
    fn drop(&mut self) {
        if let Some(backlog) = &self.backlog {
            backlog.pop(self.data.len());
        }
    }
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = match &mut *lock(&self.0) {
            Some(sending) => sending.poll_frame(context),
            None => Poll::Ready(Some(Err(axum::Error::new("the client has read too slowly")))),
        };
        self.watch();
        polled
    }

    fn is_end_stream(&self) -> bool {
        lock(&self.0).as_ref().is_some_and(|it| it.rest.is_empty() && it.inner.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let exact = |it: &Sending| Some(it.inner.size_hint().exact()? + it.rest.len() as u64);
        lock(&self.0).as_ref().and_then(exact).map(SizeHint::with_exact).unwrap_or_default()
    }
}

async fn abandon_if_stalled(body: Weak<Shared>, mut deadline: Instant) {
    loop {
        sleep_until(deadline).await;
        let Some(body) = body.upgrade() else { return };
        let mut body = lock(&body);
        let Some(sending) = body.as_mut() else { return };
        match sending.unsent.deadline() {
            Some(later) if later > deadline => deadline = later,
            Some(_) if sending.unsent.is_tolerated() => deadline += RECHECK,
            Some(_) => return *body = None,
            None => return sending.is_watched = false,
        }
    }
}

fn lock(body: &Shared) -> MutexGuard<'_, Option<Sending>> {
    body.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::time::Duration;

    use futures::{StreamExt, stream};
    use tokio::time::sleep;

    use super::*;
    use crate::data::unsent::SHORT_BYTES;

    const LONG: usize = 3 << 20;

    #[tokio::test(start_paused = true)]
    async fn frame_holds_memory_until_it_is_read() {
        let memory = RequestMemory::new(1 << 30);
        let frames = stream::iter([Ok::<_, Infallible>(vec![7; LONG])]).chain(stream::pending());
        let response = count_if_long(
            Response::new(Body::from_stream(frames)),
            &memory,
            &BufferShare::new(usize::MAX),
            None,
        );
        let mut chunks = response.into_body().into_data_stream();
        let mut read = chunks.next().await.unwrap().unwrap().to_vec();
        while read.len() < LONG {
            assert_eq!(memory.used(), LONG);
            sleep(Duration::from_secs(7)).await;
            read.extend(chunks.next().await.unwrap().unwrap());
        }
        assert!(read == vec![7; LONG]);
        assert_eq!(memory.used(), 0);
        // An idle watch stays open.
        assert!(tokio::time::timeout(Duration::from_secs(99), chunks.next()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_batch_returns_its_reservation() {
        let budget = crate::data::budget::Budget::new();
        let reserve_all = || budget.reserve(usize::MAX, Duration::from_secs(20));
        for length in [SHORT_BYTES, LONG] {
            let mut response = Response::new(Body::from(vec![7; length]));
            response.extensions_mut().insert(reserve_all().await.unwrap());
            let response =
                count_if_long(response, &RequestMemory::NONE, &BufferShare::new(usize::MAX), None);
            let mut chunks = response.into_body().into_data_stream();
            assert_eq!(chunks.next().await.unwrap().unwrap().len(), CHUNK_BYTES);
            assert!(reserve_all().await.is_err());
            assert!(reserve_all().await.is_ok());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_response_is_abandoned() {
        for retained in [0, 2 * LONG] {
            let memory = RequestMemory::new(1 << 30);
            let mut response = Response::new(Body::from(vec![7; LONG]));
            response.extensions_mut().insert(Retained(retained));
            let mut chunks = count_if_long(response, &memory, &BufferShare::new(usize::MAX), None)
                .into_body()
                .into_data_stream();
            for _ in 0..2 {
                chunks.next().await.unwrap().unwrap();
                assert_eq!(memory.used(), LONG.max(retained));
                sleep(Duration::from_secs(16)).await;
            }
            assert_eq!(memory.used(), 0);
            assert!(chunks.next().await.unwrap().is_err());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn short_response_counts_until_written_and_yields_to_full_buffers() {
        let buffers = BufferShare::new(2 << 20);
        let response = Response::new(Body::from(vec![7; 1 << 20]));
        let mut chunks = count_if_long(response, &RequestMemory::NONE, &buffers, None)
            .into_body()
            .into_data_stream();
        let first = chunks.next().await.unwrap().unwrap();
        sleep(Duration::from_secs(99)).await;
        buffers.resize(1 << 20);
        assert!(buffers.is_full());
        sleep(2 * RECHECK).await;
        assert!(chunks.next().await.unwrap().is_err());
        buffers.resize(2 << 20);
        assert!(buffers.is_full());
        drop(first);
        assert!(!buffers.is_full());
    }
}
