//! Fault injection: simulated network partitions between this node and chosen peers.
//!
//! Outgoing bytes are held back and incoming bytes are not read. Both sides see silence, as with
//! total packet loss: no connection is reset and none is established. After healing, the held bytes
//! arrive like retransmissions.
//!
//! A node blocks only the connections that it has dialled and the datagrams that it sends. So a cut
//! must be set on both nodes, and is symmetric.
//!
//! **Invariant:** no network input can cut a node off: only the code that started it with
//! `Options::cuts` holds the handle.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Read};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::thread;

use kvorum_core::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::socket::Socket;

/// No line that names peers is longer, in bytes.
const LINE_BYTES: u64 = 4096;

/// The peers that a node is cut off from. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Cuts {
    peers: Arc<watch::Sender<BTreeSet<NodeId>>>,
}

impl Cuts {
    /// Reads lines of peer ids such as `2 3`, each of which replaces the cuts. Waits for the first
    /// line; a thread reads the rest.
    ///
    /// # Errors
    /// Nothing can be read, or no thread can be started.
    pub fn follow(mut lines: impl BufRead + Send + 'static) -> io::Result<Cuts> {
        let cuts = Cuts::default();
        cuts.set(next(&mut lines)?.unwrap_or_default());
        let followed = cuts.clone();
        thread::Builder::new().name("cuts".to_owned()).spawn(move || {
            while let Ok(Some(peers)) = next(&mut lines) {
                followed.set(peers);
            }
        })?;
        Ok(cuts)
    }

    /// Cuts the node off from these peers, and from no others any more.
    fn set(&self, peers: BTreeSet<NodeId>) {
        self.peers.send_replace(peers);
    }

    /// Whether the node is cut off from this peer.
    pub(crate) fn has(&self, peer: NodeId) -> bool {
        self.peers.borrow().contains(&peer)
    }
}

/// The peers that the next line names; nothing after the last one.
fn next(lines: &mut impl BufRead) -> io::Result<Option<BTreeSet<NodeId>>> {
    let mut line = String::new();
    let read = Read::take(lines, LINE_BYTES).read_line(&mut line)?;
    let peers = line.split_whitespace().filter_map(|peer| NodeId::new(peer.parse().ok()?));
    Ok((read > 0).then(|| peers.collect()))
}

/// Blocks the traffic to one peer while it is cut off.
#[derive(Clone, Debug)]
pub(crate) struct Gate {
    pub(crate) cuts: Cuts,
    pub(crate) peer: NodeId,
}

impl Gate {
    /// Waits while the node is cut off from the peer.
    pub(crate) async fn pass(self) {
        let mut peers = self.cuts.peers.subscribe();
        // It cannot fail: the sender is in our hands.
        let _ = peers.wait_for(|cut| !cut.contains(&self.peer)).await;
    }
}

/// The socket of a connection that this node has dialled.
pub(crate) struct Dialled {
    /// There until the connection is given up.
    socket: Option<Socket>,
    /// There is none unless the node can be cut off.
    gate: Option<Gate>,
    /// The wait for the end of a cut: one for both directions, which one task drives.
    passing: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Dialled {
    pub(crate) const fn new(socket: Socket, gate: Option<Gate>) -> Dialled {
        Dialled { socket: Some(socket), gate, passing: None }
    }

    /// The socket, as soon as nothing is cut.
    fn poll_socket(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut Socket>>> {
        if let Some(gate) = &self.gate {
            while self.passing.is_some() || gate.cuts.has(gate.peer) {
                let pass = || Box::pin(gate.clone().pass()) as _;
                ready!(self.passing.get_or_insert_with(pass).as_mut().poll(context));
                self.passing = None;
            }
        }
        let gone = || io::Error::from(io::ErrorKind::NotConnected);
        Poll::Ready(self.socket.as_mut().map(Pin::new).ok_or_else(gone))
    }
}

impl Drop for Dialled {
    /// A closed socket tells the other end so; during a cut that must not get through either.
    fn drop(&mut self) {
        let (Some(gate), Some(socket)) = (self.gate.take(), self.socket.take()) else { return };
        if gate.cuts.has(gate.peer)
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move {
                gate.pass().await;
                drop(socket);
            });
        }
    }
}

impl AsyncRead for Dialled {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_socket(context))?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Dialled {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_socket(context))?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_socket(context))?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.as_ref().is_some_and(AsyncWrite::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_socket(context))?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_socket(context))?.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// What comes of something at once, if anything does.
    async fn at_once<T>(future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = future => Some(done),
            () = std::future::ready(()) => None,
        }
    }

    #[tokio::test]
    async fn cut_link_delays_data_until_healed() {
        let peer = NodeId::new(2).unwrap();
        let cuts = Cuts::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut far, _) = listener.accept().await.unwrap();
        let mut near = Dialled::new(Socket::Plain(stream), Some(Gate { cuts: cuts.clone(), peer }));
        near.write_all(b"a").await.unwrap();
        assert_eq!(far.read_u8().await.unwrap(), b'a');

        cuts.set(BTreeSet::from([peer]));
        far.write_all(b"b").await.unwrap();
        if let Some(Socket::Plain(stream)) = &near.socket {
            stream.readable().await.unwrap();
        }
        assert!(at_once(near.read_u8()).await.is_none());
        assert!(at_once(near.write_u8(b'c')).await.is_none());
        cuts.set(BTreeSet::new());
        assert_eq!(near.read_u8().await.unwrap(), b'b');

        cuts.set(BTreeSet::from([peer]));
        drop(near);
        let mut far = far.into_std().unwrap();
        assert_eq!(far.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        cuts.set(BTreeSet::new());
        let mut far = TcpStream::from_std(far).unwrap();
        assert_eq!(far.read(&mut [0]).await.unwrap(), 0, "now it is closed");
    }
}
