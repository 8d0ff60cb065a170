//! When a drain starts, and what ends it.

use std::convert::Infallible;

use http::request::Builder;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use super::*;

/// The client's end of a body that never ends.
struct Upload {
    chunks: mpsc::Sender<Result<Bytes, Infallible>>,
    shutdown: watch::Sender<()>,
}

impl Upload {
    fn start(request: Builder) -> (Upload, Body, DeferredDrain) {
        let (chunks, receiver) = mpsc::channel(1);
        let (shutdown, stopping) = watch::channel(());
        let request = request.body(Body::from_stream(ReceiverStream::new(receiver))).unwrap();
        let (request, deferred) = drain_on_drop(request, stopping);
        (Upload { chunks, shutdown }, request.into_body(), deferred)
    }

    fn refused(request: Builder) -> Upload {
        Upload::start(request).0
    }

    async fn time_until_cut_off(&self) -> Duration {
        let start = Instant::now();
        self.chunks.closed().await;
        start.elapsed()
    }
}

fn expecting() -> Builder {
    Request::builder().header(EXPECT, "100-continue")
}

#[tokio::test(start_paused = true)]
async fn stalled_client_is_cut_off() {
    for request in [Request::builder(), expecting().version(Version::HTTP_2)] {
        assert_eq!(Upload::refused(request).time_until_cut_off().await, STALL_TIMEOUT);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_client_is_cut_off() {
    let upload = Upload::refused(Request::builder());
    let trickle = async {
        while upload.chunks.send(Ok(Bytes::from("v"))).await.is_ok() {
            sleep(STALL_TIMEOUT / 2).await;
        }
    };
    assert_eq!(tokio::join!(upload.time_until_cut_off(), trickle).0, LINGER);
}

#[tokio::test(start_paused = true)]
async fn endless_body_is_cut_off() {
    let upload = Upload::refused(Request::builder());
    let chunk = Bytes::from(vec![0; 1 << 20]);
    let mut sent = 0;
    while sent < 2 * MAX_DRAINED_BYTES && upload.chunks.send(Ok(chunk.clone())).await.is_ok() {
        sent += chunk.len();
    }
    assert!((MAX_DRAINED_BYTES..=MAX_DRAINED_BYTES + 2 * chunk.len()).contains(&sent), "{sent}");
}

#[tokio::test(start_paused = true)]
async fn shutdown_ends_the_drain() {
    let upload = Upload::refused(Request::builder());
    upload.shutdown.send(()).unwrap();
    assert_eq!(upload.time_until_cut_off().await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn unread_body_behind_expect_is_drained_after_the_response() {
    let (upload, body, deferred) = Upload::start(expecting());
    upload.chunks.send(Ok(Bytes::from("v"))).await.unwrap();
    drop(body);
    sleep(LINGER).await;
    assert_eq!(upload.chunks.capacity(), 0, "a read would send 100 Continue");

    let mut response = Response::default();
    deferred.start(&mut response);
    assert_eq!(response.headers()[CONNECTION], "close");
    assert_eq!(upload.time_until_cut_off().await, STALL_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn body_behind_expect_is_drained_at_once_after_a_read() {
    let (upload, body, deferred) = Upload::start(expecting());
    upload.chunks.send(Ok(Bytes::from("v"))).await.unwrap();
    body.into_data_stream().next().await.unwrap().unwrap();
    assert_eq!(upload.time_until_cut_off().await, STALL_TIMEOUT);

    let mut response = Response::default();
    deferred.start(&mut response);
    assert!(response.headers().is_empty());
}
