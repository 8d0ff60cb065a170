//! Connections on which somebody has to log in, within the time that all protocols give.
//!
//! A connection of HTTP/2 needs to say nothing to stay open. Health checks are answered to everybody
//! and do not count: who asks for nothing else is closed, and connects again for the next one.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use axum::extract::Request;
use kvorum_auth::LOGIN_TIMEOUT;
use kvorum_node::{Connection, Proof, Remote};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tonic::transport::server::Connected;

/// A connection that ends by an error unless somebody logs in on it in time.
#[derive(Debug)]
pub struct Visit {
    connection: Connection,
    welcome: Welcome,
    /// Runs until somebody has logged in.
    timeout: Option<Pin<Box<Sleep>>>,
}

/// Whether somebody has logged in on a connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Welcome(Arc<AtomicBool>);

/// What every request of a connection knows of it.
#[derive(Clone, Debug)]
pub struct Visitor {
    /// The client.
    pub remote: Remote,
    /// Cancels the login timeout.
    pub welcome: Welcome,
}

impl Welcome {
    /// Lets the connection stay open.
    pub fn give(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Visit {
    /// A new connection. Whoever has shown a certificate or the secret of the cluster has logged in
    /// by that.
    pub fn new(connection: Connection, login_required: bool) -> Visit {
        let is_stranger = login_required && connection.connect_info().proof == Proof::Nothing;
        let timeout = is_stranger.then(|| Box::pin(tokio::time::sleep(LOGIN_TIMEOUT)));
        Visit { connection, welcome: Welcome::default(), timeout }
    }

    /// Fails when the time is over. Reads and writes both ask: a client that reads nothing could else
    /// keep the connection busy with one of them.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let Some(timeout) = &mut self.timeout else { return Ok(()) };
        if self.welcome.0.load(Ordering::Relaxed) {
            self.timeout = None;
        } else if timeout.as_mut().poll(context).is_ready() {
            return Err(io::Error::new(ErrorKind::TimedOut, "nobody has logged in in time"));
        }
        Ok(())
    }
}

/// Notes with a request who sends it, as HTTP does.
pub async fn mark(mut request: Request) -> Request {
    if let Some(Visitor { remote, welcome }) = request.extensions_mut().remove::<Visitor>() {
        remote.mark(request.extensions_mut());
        request.extensions_mut().insert(remote);
        request.extensions_mut().insert(welcome);
    }
    request
}

impl Connected for Visit {
    type ConnectInfo = Visitor;

    fn connect_info(&self) -> Visitor {
        Visitor { remote: self.connection.connect_info(), welcome: self.welcome.clone() }
    }
}

impl AsyncRead for Visit {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.connection).poll_read(context, buffer)
    }
}

impl AsyncWrite for Visit {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        Pin::new(&mut self.connection).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        Pin::new(&mut self.connection).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}
