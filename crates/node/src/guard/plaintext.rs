//! Tells a plaintext HTTP/2 client that the port requires TLS. If the connection were just closed, a
//! gRPC client would have to report that the outcome of its write is unknown.

use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long requests are answered before the connection is shut down; below the handshake timeout.
const LINGER: Duration = Duration::from_secs(3);

/// Answers every request on the connection with an error.
pub(super) async fn refuse_http2(stream: TcpStream) {
    let service = service_fn(|request| ready(refusal(&request)));
    let connection =
        http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    if timeout(LINGER, &mut connection).await.is_err() {
        connection.as_mut().graceful_shutdown();
        // The connection is refused however it ends.
        let _ = connection.await;
    }
}

fn refusal(request: &Request<Incoming>) -> http::Result<Response<String>> {
    let kind = request.headers().get(CONTENT_TYPE);
    if !kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        let body = "this port speaks TLS only: use https://".to_owned();
        return Response::builder().status(StatusCode::BAD_REQUEST).body(body);
    }
    Response::builder()
        .header(CONTENT_TYPE, "application/grpc")
        .header("grpc-status", tonic::Code::Unavailable as i32)
        .header("grpc-message", "this port speaks TLS only: use https:// and the CA (--tls-ca)")
        .header("kvorum-code", "UNREACHABLE")
        .header("kvorum-executed", "no")
        .body(String::new())
}
