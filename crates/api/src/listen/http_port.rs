//! Connections of the HTTP port: REST over HTTP/1.1 and HTTP/2, and gRPC, request by request.
//!
//! gRPC is served here for nodes that know only the gossip ports of their peers: introductions are
//! gRPC, and the HTTP port has the same number as the gossip port.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use http::Request;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use kvorum_node::{Connection, Incoming};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::server::Connected;
use tower::{BoxError, ServiceExt};

use super::body::{CHUNK_BYTES, observed};
use super::idle::Activity;
use super::linger::drain_on_drop;
use crate::backend::Pending;
use crate::grpc::{
    ConnectionInfo, KEEPALIVE, MAX_RESET_STREAMS, MAX_STREAMS, Services, TimedConnection, is_grpc,
};
use crate::http::{Http, Rest};

/// How long a client may take to send the headers of its next request, or stop reading a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How much longer an idle connection gets to close gracefully.
const GRACE: Duration = Duration::from_secs(5);
/// The size limit of a request's headers: what an unauthenticated client can make a request hold.
const MAX_HEADER_BYTES: u16 = 32 << 10;

/// Serves until `stop` resolves, then finishes the requests in flight.
pub fn serve_http(
    incoming: Incoming,
    http: Http,
    grpc: Services,
    stop: Pending<'static, ()>,
) -> Pending<'static, ()> {
    Box::pin(serve_until(incoming, http, grpc, stop))
}

async fn serve_until(
    mut incoming: Incoming,
    http: Http,
    grpc: Services,
    mut stop: Pending<'static, ()>,
) {
    let mut sampling = pin!(http.sample_history());
    let (shutdown, stopping) = watch::channel(());
    let port = Port { rest: http.router(), grpc, stopping };
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            (connection, _) = incoming.accept() => {
                connections.spawn(port.clone().serve(connection));
            }
            Some(ended) = connections.join_next() => {
                if let Ok(Err(error)) = ended {
                    tracing::debug!(%error, "an HTTP connection ended");
                }
            }
            never = &mut sampling => match never {},
            () = &mut stop => break,
        }
    }
    drop((incoming, shutdown));
    while connections.join_next().await.is_some() {}
}

#[derive(Clone)]
struct Port {
    rest: Rest,
    grpc: Services,
    stopping: watch::Receiver<()>,
}

impl Port {
    async fn serve(self, connection: Connection) -> Result<(), BoxError> {
        let mut stopping = self.stopping.clone();
        let http2 = tokio::select! {
            http2 = timeout(IDLE_TIMEOUT, connection.speaks_http2()) => http2??,
            _ = stopping.changed() => return Ok(()),
        };
        let timed = TimedConnection::new(connection, http2 && self.grpc.login_required);
        let info = timed.connect_info();
        let activity = Activity::new();
        let shared = activity.clone();
        let service =
            service_fn(move |request| self.clone().route(request, info.clone(), shared.clone()));
        let builder = builder(http2);
        let mut serving = pin!(builder.serve_connection(TokioIo::new(timed), service));
        tokio::select! {
            ended = &mut serving => return ended,
            () = activity.idle_for(IDLE_TIMEOUT) => {}
            _ = stopping.changed() => {}
        }
        serving.as_mut().graceful_shutdown();
        tokio::select! {
            ended = serving => ended,
            () = activity.idle_for(IDLE_TIMEOUT + GRACE) => Err("idle timeout".into()),
        }
    }

    async fn route(
        self,
        mut request: Request<hyper::body::Incoming>,
        info: ConnectionInfo,
        activity: Activity,
    ) -> Result<Response, Infallible> {
        let response = if is_grpc(&request) {
            activity.grpc_call();
            request.extensions_mut().insert(info);
            self.grpc.router.oneshot(request).await?
        } else {
            // The idle timeout replaces the login timeout, as in HTTP/1.1: a browser shows the login
            // page on this connection.
            info.logged_in.set();
            let _running = activity.rest_request();
            info.remote.mark(request.extensions_mut());
            if request.version() == http::Version::HTTP_2 {
                request.extensions_mut().insert(info.backlog);
            }
            let (request, drain) = drain_on_drop(request.map(Body::new), self.stopping);
            let mut response = self.rest.oneshot(request).await?;
            drain.start(&mut response);
            response
        };
        Ok(observed(response, move || activity.touch()))
    }
}

fn builder(http2: bool) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(MAX_HEADER_BYTES.into());
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEPALIVE)
        .max_concurrent_streams(MAX_STREAMS)
        .max_pending_accept_reset_streams(MAX_RESET_STREAMS)
        .max_send_buf_size(CHUNK_BYTES)
        .max_header_list_size(MAX_HEADER_BYTES.into());
    if http2 { builder.http2_only() } else { builder.http1_only() }
}

#[cfg(test)]
mod tests;
