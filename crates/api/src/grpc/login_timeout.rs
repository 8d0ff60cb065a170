//! The timeouts of gRPC connections: that of the login, and that of their [`Backlog`].
//!
//! An idle HTTP/2 connection could otherwise stay open forever. Health checks need no login and do
//! not cancel the timeout: a client that sends nothing else is disconnected, and reconnects.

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

use crate::listen::Backlog;

/// A connection that fails unless its client logs in, and reads, in time.
#[derive(Debug)]
pub struct TimedConnection {
    connection: Connection,
    logged_in: LoggedIn,
    backlog: Backlog,
    /// Runs until somebody has logged in.
    timeout: Option<Pin<Box<Sleep>>>,
}

/// Set once a client has logged in on the connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct LoggedIn(Arc<AtomicBool>);

/// Connection data attached to every request.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// The client.
    pub remote: Remote,
    /// Cancels the login timeout.
    pub logged_in: LoggedIn,
    /// Its unread frames.
    pub backlog: Backlog,
}

impl LoggedIn {
    /// Lets the connection stay open.
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl TimedConnection {
    /// A new connection. Whoever has shown a certificate or the secret of the cluster has logged in
    /// by that.
    pub fn new(connection: Connection, login_required: bool) -> TimedConnection {
        let is_unauthenticated =
            login_required && connection.connect_info().proof == Proof::Nothing;
        let timeout = is_unauthenticated.then(|| Box::pin(tokio::time::sleep(LOGIN_TIMEOUT)));
        TimedConnection {
            connection,
            logged_in: LoggedIn::default(),
            backlog: Backlog::default(),
            timeout,
        }
    }

    /// Fails when the time is over. Reads and writes both ask: a client that reads nothing could else
    /// keep the connection busy with one of them.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if self.backlog.poll_stalled(context) {
            return Err(io::Error::new(ErrorKind::TimedOut, "the client has read too slowly"));
        }
        let Some(timeout) = &mut self.timeout else { return Ok(()) };
        if self.logged_in.0.load(Ordering::Relaxed) {
            self.timeout = None;
        } else if timeout.as_mut().poll(context).is_ready() {
            return Err(io::Error::new(ErrorKind::TimedOut, "login timed out"));
        }
        Ok(())
    }
}

/// Notes with a request who sends it, as HTTP does. Returns the backlog of its connection.
pub fn mark(request: &mut Request) -> Option<Backlog> {
    let ConnectionInfo { remote, logged_in, backlog } = request.extensions_mut().remove()?;
    remote.mark(request.extensions_mut());
    request.extensions_mut().insert(remote);
    request.extensions_mut().insert(logged_in);
    Some(backlog)
}

impl Connected for TimedConnection {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        ConnectionInfo {
            remote: self.connection.connect_info(),
            logged_in: self.logged_in.clone(),
            backlog: self.backlog.clone(),
        }
    }
}

impl AsyncRead for TimedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.connection).poll_read(context, buffer)
    }
}

impl AsyncWrite for TimedConnection {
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
