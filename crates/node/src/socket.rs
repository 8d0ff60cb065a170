//! A plain or TLS socket.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use kvorum_tls::{ServerConnection, TlsStream};
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A socket.
#[derive(Debug)]
pub(crate) enum Socket {
    /// Bytes travel as they are.
    Plain(TcpStream),
    /// They travel in TLS, whose handshake is over.
    Tls(Box<TlsStream<TcpStream>>),
}

/// Idle time before the first keepalive probe: the default of Redis.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(300);
/// Unanswered probes, spread over another [`KEEPALIVE_IDLE`], after which the connection is closed.
const KEEPALIVE_PROBES: u32 = 3;

/// Writes what the kernel takes now. A full socket is reported writable only when a third of its
/// buffer is free, which would make a slow reader look like one that has stopped.
pub(crate) fn write_now(stream: &TcpStream, slices: &[io::IoSlice<'_>]) -> io::Result<usize> {
    let written = match slices {
        [bytes] => stream.try_write(bytes),
        _ => stream.try_write_vectored(slices),
    };
    match written {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Ok(rustix::io::writev(stream, slices)?)
        }
        written => written,
    }
}

/// Turns on TCP keepalive, so that a client that vanished does not hold its connection for ever.
pub(crate) fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_IDLE / KEEPALIVE_PROBES)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?;
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}

/// The start of the HTTP/2 preface (RFC 9113, section 3.4), which is no HTTP/1 method.
const PREFACE: [u8; 3] = *b"PRI";

impl Socket {
    /// Whether the other end speaks HTTP/2: agreed on in the handshake of TLS, or seen in the first
    /// bytes, which are left there.
    pub(crate) async fn speaks_http2(&self) -> io::Result<bool> {
        match self {
            Socket::Plain(stream) => {
                let mut first = [0; PREFACE.len()];
                stream.peek(&mut first).await?;
                Ok(first == PREFACE)
            }
            Socket::Tls(stream) => Ok(stream.get_ref().1.alpn_protocol() == Some(b"h2")),
        }
    }

    /// The two parts, for who seals and opens the bytes itself.
    pub(crate) fn into_parts(self) -> (TcpStream, Option<Box<ServerConnection>>) {
        match self {
            Socket::Plain(stream) => (stream, None),
            Socket::Tls(stream) => match *stream {
                TlsStream::Server(stream) => {
                    let (stream, tls) = stream.into_inner();
                    (stream, Some(Box::new(tls)))
                }
                // This node has dialled: it serves nobody there.
                TlsStream::Client(stream) => (stream.into_inner().0, None),
            },
        }
    }
}

/// Runs a method of whichever stream it is.
macro_rules! on_stream {
    ($socket:expr, $stream:ident => $run:expr) => {
        match $socket.get_mut() {
            Socket::Plain(stream) => {
                let $stream = Pin::new(stream);
                $run
            }
            Socket::Tls(stream) => {
                let $stream = Pin::new(&mut **stream);
                $run
            }
        }
    };
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        on_stream!(self, stream => stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        on_stream!(self, stream => stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        on_stream!(self, stream => stream.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Socket::Plain(stream) => stream.is_write_vectored(),
            Socket::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_stream!(self, stream => stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_stream!(self, stream => stream.poll_shutdown(context))
    }
}
