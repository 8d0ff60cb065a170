//! Accepts connections up to a limit, and runs their handshakes.
//!
//! Every connection takes a file descriptor, and the node would have to exit if the store found
//! none left. So each listener has a limit, all share a [`ConnectionBudget`], and further
//! connections are refused at once.
//!
//! Handshakes ([`Guard`]) run concurrently, with a timeout, while holding a permit: a slow one
//! blocks no other connection.

use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use kvorum_core::network_of;
use kvorum_tls::{ListenerKind, ServerConnection};
use metrics::{Counter, Gauge};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, timeout};
use tokio_stream::Stream;
use tonic::transport::server::Connected;

use crate::guard::{Guard, Remote};
use crate::socket::Socket;

/// How long to wait when accepting fails (too many open files).
const PAUSE: Duration = Duration::from_millis(100);
/// How long a connection may take to prove what it must.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the log says why connections were refused: anybody can cause it.
const WARNING_PERIOD: Duration = Duration::from_secs(1);
/// How long a connection over the limit has to send its header, if the refusal depends on that.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(500);
/// How much of that header is read, in bytes.
const MAX_REFUSED_HEADER: usize = 16 << 10;
/// How many such connections are open at once. Further ones are closed without the refusal.
const MAX_REFUSALS: usize = 8;

/// The file descriptors that all listeners of a process may use. Each has a reserve of its own, so
/// that a flood at one port shuts out neither peers nor health checks.
#[derive(Clone, Debug)]
pub struct ConnectionBudget {
    reserve: usize,
    shared: Arc<Semaphore>,
    per_listener: usize,
}

impl ConnectionBudget {
    /// Redis, Redis Cluster, gRPC, HTTP, JSON and peers.
    const LISTENERS: usize = 6;
    /// A reserve is this fraction of the budget.
    const RESERVE_FRACTION: usize = 16;

    /// A budget of so many connections.
    #[must_use]
    pub fn new(total: usize) -> ConnectionBudget {
        let total = total.min(Semaphore::MAX_PERMITS);
        let reserve = total / ConnectionBudget::RESERVE_FRACTION;
        let shared = total - ConnectionBudget::LISTENERS * reserve;
        ConnectionBudget {
            reserve,
            shared: Arc::new(Semaphore::new(shared)),
            per_listener: reserve + shared,
        }
    }

    /// How many connections one listener can have while the others stay within their reserves.
    #[must_use]
    pub const fn per_listener(&self) -> usize {
        self.per_listener
    }
}

/// The connections of one listener.
#[derive(Debug)]
pub struct Incoming {
    name: &'static str,
    listener: TcpListener,
    /// Sent to a connection over the limit.
    refusal: &'static [u8],
    /// A request that contains this text is not sent the refusal.
    silent_for: Option<&'static str>,
    refusals: JoinSet<()>,
    permits: Arc<Semaphore>,
    limit: usize,
    /// Its reserve of descriptors, and then those of all listeners; empty without a budget.
    descriptors: Vec<Arc<Semaphore>>,
    addresses: Arc<Addresses>,
    /// The last connection was refused: said once in the log, not for each.
    full: bool,
    pause: Option<Pin<Box<Sleep>>>,
    /// The handshake that precedes serving a connection.
    guard: Guard,
    listener_kind: ListenerKind,
    greetings: JoinSet<(io::Result<Connection>, SocketAddr)>,
    /// The log is silent about refusals until then.
    silent_until: Option<Instant>,
    open: Gauge,
    refused: Counter,
    /// The same count for the protocol, which cannot read a metric.
    refusal_count: Arc<AtomicU64>,
    unproved: Counter,
}

/// An accepted connection and its permit.
#[derive(Debug)]
pub struct Connection {
    socket: Socket,
    remote: Remote,
    permit: Permit,
}

/// A permit for one connection of a listener, released on drop.
#[derive(Debug)]
pub struct Permit {
    _permits: (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>),
    open: Gauge,
    addresses: Arc<Addresses>,
    client: IpAddr,
}

/// Open connections per client address; counted only if there is a limit.
#[derive(Debug, Default)]
struct Addresses {
    limit: usize,
    open: Mutex<HashMap<IpAddr, usize>>,
}

impl Addresses {
    /// Counts a connection, unless its address has too many.
    fn admit(&self, client: IpAddr) -> bool {
        if self.limit == 0 {
            return true;
        }
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let own = open.entry(client).or_default();
        *own += 1;
        if *own > self.limit {
            *own -= 1;
            return false;
        }
        true
    }

    fn leave(&self, client: IpAddr) {
        if self.limit == 0 {
            return;
        }
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let left = open.get_mut(&client).map(|own| {
            *own -= 1;
            *own
        });
        if left == Some(0) {
            open.remove(&client);
        }
    }
}

impl Incoming {
    /// The connections of `listener`, of which `limit` may be open; the next one is told `refusal`.
    /// `name` is that of the protocol in logs and metrics.
    #[must_use]
    pub fn new(
        name: &'static str,
        listener: TcpListener,
        limit: usize,
        refusal: &'static [u8],
    ) -> Incoming {
        Incoming {
            name,
            listener,
            refusal,
            silent_for: None,
            refusals: JoinSet::new(),
            permits: Arc::new(Semaphore::new(limit.min(Semaphore::MAX_PERMITS))),
            limit,
            descriptors: Vec::new(),
            addresses: Arc::default(),
            full: false,
            pause: None,
            guard: Guard::Nothing,
            listener_kind: ListenerKind::Redis,
            greetings: JoinSet::new(),
            silent_until: None,
            open: metrics::gauge!("kvorum_connections", "protocol" => name),
            refused: metrics::counter!("kvorum_connections_refused_total", "protocol" => name),
            refusal_count: Arc::default(),
            unproved: metrics::counter!("kvorum_handshakes_failed_total", "protocol" => name),
        }
    }

    /// Draws its connections from a budget.
    #[must_use]
    pub fn within(self, budget: &ConnectionBudget) -> Incoming {
        let reserve = Arc::new(Semaphore::new(budget.reserve));
        Incoming { descriptors: vec![reserve, Arc::clone(&budget.shared)], ..self }
    }

    /// Adds the connections that it refuses at a limit to a count.
    pub(crate) fn counting(self, refusal_count: Arc<AtomicU64>) -> Incoming {
        Incoming { refusal_count, ..self }
    }

    /// Lets each address have only so many of the connections; 0 for no such limit.
    #[must_use]
    pub fn per_address(mut self, limit: usize) -> Incoming {
        self.addresses = Arc::new(Addresses { limit, ..Addresses::default() });
        self
    }

    /// Closes a connection over the limit without the refusal if its request contains `text`: for
    /// clients that retry after a failed connection, but not after an error.
    #[must_use]
    pub fn closing_silently_for(self, text: &'static str) -> Incoming {
        Incoming { silent_for: Some(text), ..self }
    }

    /// Requires the guard's handshake for this kind of listener.
    #[must_use]
    pub fn guarded(self, guard: &Guard, listener_kind: ListenerKind) -> Incoming {
        Incoming { guard: guard.clone(), listener_kind, ..self }
    }

    /// The next connection that has a permit and has completed its handshake, and its address.
    pub async fn accept(&mut self) -> (Connection, SocketAddr) {
        poll_fn(|context| self.poll_accept(context)).await
    }

    /// Where the listener is bound.
    ///
    /// # Errors
    /// Those of the system.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<(Connection, SocketAddr)> {
        loop {
            if let Poll::Ready(Some(greeted)) = self.greetings.poll_join_next(context) {
                match greeted {
                    Ok((Ok(connection), client)) => return Poll::Ready((connection, client)),
                    Ok((Err(error), client)) => self.note_refusal(client, &error),
                    Err(error) => tracing::error!(%error, "a handshake task failed"),
                }
                continue;
            }
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(context));
                self.pause = None;
            }
            match ready!(self.listener.poll_accept(context)) {
                Ok((stream, client)) => {
                    let Some(connection) = self.admit(stream, client.ip()) else { continue };
                    if !self.guard.greets(self.listener_kind) {
                        return Poll::Ready((connection, client));
                    }
                    let guard = self.guard.clone();
                    let listener_kind = self.listener_kind;
                    self.greetings.spawn(async move {
                        (greet(&guard, listener_kind, connection).await, client)
                    });
                }
                Err(error) => {
                    tracing::warn!(protocol = self.name, %error, "cannot accept a connection");
                    self.pause = Some(Box::pin(tokio::time::sleep(PAUSE)));
                }
            }
        }
    }

    /// Counts a connection that did not prove what it must, and says so now and then.
    fn note_refusal(&mut self, client: SocketAddr, error: &io::Error) {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            // Who only looks whether somebody listens leaves without a word.
            tracing::debug!("a connection from {client} ended before its handshake");
            return;
        }
        self.unproved.increment(1);
        let now = Instant::now();
        if self.silent_until.is_none_or(|until| until <= now) {
            self.silent_until = Some(now + WARNING_PERIOD);
            let protocol = self.name;
            tracing::warn!(protocol, "a connection from {client} was refused: {error}");
        }
    }

    /// Gives a connection its permit; `None` at the limit, or if the client has gone.
    fn admit(&mut self, stream: TcpStream, client: IpAddr) -> Option<Connection> {
        let acquire = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
        let descriptor = self.descriptors.iter().find_map(acquire);
        let has_descriptor = descriptor.is_some() || self.descriptors.is_empty();
        let Some(permit) = acquire(&self.permits).filter(|_| has_descriptor) else {
            if !std::mem::replace(&mut self.full, true) {
                let protocol = self.name;
                let open = self.limit.saturating_sub(self.permits.available_permits());
                let cause = if has_descriptor { "max_connections" } else { "the open file limit" };
                tracing::warn!(protocol, "connections are refused: {open} are open ({cause})");
            }
            self.refuse(stream);
            return None;
        };
        self.full = false;
        if !self.addresses.admit(network_of(client)) {
            self.refuse(stream);
            return None;
        }
        // Without it small answers would wait for the client's acknowledgements.
        let set = stream.set_nodelay(true).and_then(|()| crate::socket::enable_keepalive(&stream));
        self.open.increment(1.0);
        let open = self.open.clone();
        let addresses = Arc::clone(&self.addresses);
        let permit =
            Permit { _permits: (permit, descriptor), open, addresses, client: network_of(client) };
        set.ok()?;
        let remote = Remote::new(stream.connect_info());
        Some(Connection { socket: Socket::Plain(stream), remote, permit })
    }
}

impl Incoming {
    /// Counts a connection over the limit and sends it the refusal, unless that would need TLS.
    fn refuse(&mut self, stream: TcpStream) {
        self.refused.increment(1);
        self.refusal_count.fetch_add(1, Ordering::Relaxed);
        if matches!(self.guard, Guard::Tls(_)) {
            return;
        }
        let Some(text) = self.silent_for else {
            // A socket that does not even take this has nobody who reads it.
            let _ = stream.try_write(self.refusal);
            return;
        };
        while self.refusals.try_join_next().is_some() {}
        if self.refusals.len() < MAX_REFUSALS {
            self.refusals.spawn(refuse_unless(text, stream, self.refusal));
        }
    }
}

/// Sends the refusal, unless the HTTP header of the request contains `text`.
async fn refuse_unless(text: &str, mut stream: TcpStream, refusal: &[u8]) {
    let mut request = Vec::with_capacity(MAX_REFUSED_HEADER);
    let read_header = async {
        while request.len() < MAX_REFUSED_HEADER
            && !request.windows(4).any(|bytes| bytes == b"\r\n\r\n")
            && stream.read_buf(&mut request).await.is_ok_and(|read| read > 0)
        {}
    };
    let _ = timeout(REFUSAL_TIMEOUT, read_header).await;
    if !String::from_utf8_lossy(&request).contains(text) {
        let _ = stream.try_write(refusal);
    }
}

/// Has a connection prove what it must, in time.
async fn greet(
    guard: &Guard,
    listener_kind: ListenerKind,
    connection: Connection,
) -> io::Result<Connection> {
    let Connection { socket, remote, permit } = connection;
    let stream = socket.into_parts().0;
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "handshake timed out");
    let greeted = timeout(GREETING_TIMEOUT, guard.greet(listener_kind, stream)).await;
    let (socket, proof) = greeted.map_err(late)??;
    Ok(Connection { socket, remote: remote.proving(proof), permit })
}

impl Stream for Incoming {
    type Item = io::Result<Connection>;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Connection>>> {
        self.poll_accept(context).map(|(connection, _)| Some(Ok(connection)))
    }
}

impl Connection {
    /// Whether the client speaks HTTP/2: agreed on in the handshake of TLS, or seen in the first bytes
    /// once there are any, which are left there.
    ///
    /// # Errors
    /// Those of the socket.
    pub async fn speaks_http2(&self) -> io::Result<bool> {
        self.socket.speaks_http2().await
    }

    /// The socket, what seals its bytes if anything does, and the place that must be kept as long as
    /// it is.
    pub(crate) fn into_parts(self) -> (TcpStream, Option<Box<ServerConnection>>, Permit) {
        let (stream, tls) = self.socket.into_parts();
        (stream, tls, self.permit)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.open.decrement(1.0);
        self.addresses.leave(self.client);
    }
}

impl Connected for Connection {
    type ConnectInfo = Remote;

    fn connect_info(&self) -> Remote {
        self.remote.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn accepted_connections_have_tcp_keepalive() {
        use rustix::net::sockopt::{socket_keepalive, tcp_keepidle};

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (connection, _) = Incoming::new("test", listener, 1, b"").accept().await;
        let (stream, ..) = connection.into_parts();
        assert_eq!(socket_keepalive(&stream), Ok(true));
        assert_eq!(tcp_keepidle(&stream), Ok(Duration::from_secs(300)));
    }

    #[tokio::test]
    async fn connection_limit_rejects_until_slot_is_freed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming = Incoming::new("test", listener, 1, b"full\n");
        let mut first = TcpStream::connect(address).await.unwrap();
        let (served, _) = incoming.accept().await;

        let mut second = TcpStream::connect(address).await.unwrap();
        let third = async {
            let mut told = String::new();
            second.read_to_string(&mut told).await.unwrap();
            assert_eq!(told, "full\n");
            drop(served);
            TcpStream::connect(address).await.unwrap()
        };
        let ((mut again, _), mut third) = tokio::join!(incoming.accept(), third);
        third.write_all(b"x").await.unwrap();
        assert_eq!(again.read_u8().await.unwrap(), b'x');
        assert_eq!(first.read(&mut [0]).await.unwrap(), 0, "the first connection is closed");
    }

    #[tokio::test]
    async fn flooded_listener_leaves_others_their_reserve() {
        let budget = ConnectionBudget::new(32);
        let mut held = Vec::new();
        // The first listener takes all that is shared.
        for expected in [budget.per_listener(), 2] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let mut incoming = Incoming::new("test", listener, 100, b"").within(&budget);
            let mut admitted = 0;
            for _ in 0..32 {
                let _client = TcpStream::connect(address).await.unwrap();
                let (stream, from) = incoming.listener.accept().await.unwrap();
                let connection = incoming.admit(stream, from.ip());
                admitted += usize::from(connection.is_some());
                held.push(connection);
            }
            assert_eq!(admitted, expected);
        }
    }

    #[tokio::test]
    async fn per_address_connection_limit_is_enforced() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming = Incoming::new("test", listener, 9, b"full\n").per_address(1);
        let _first = TcpStream::connect(address).await.unwrap();
        let (served, _) = incoming.accept().await;
        let mut second = TcpStream::connect(address).await.unwrap();
        let again = async {
            let mut told = String::new();
            second.read_to_string(&mut told).await.unwrap();
            assert_eq!(told, "full\n");
            drop(served);
            TcpStream::connect(address).await.unwrap()
        };
        tokio::join!(incoming.accept(), again);
    }
}
