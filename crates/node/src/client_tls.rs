//! Sans-I/O TLS between a session and its socket, so that a turn still makes one write per
//! connection.

use std::io::{self, BufRead, ErrorKind, IoSlice, Write};

use bytes::{Buf, BytesMut};
use kvorum_tls::ServerConnection;
use tokio::net::tcp::OwnedWriteHalf;

/// How many sealed bytes may wait for the socket: as many as one write takes at best.
const SEALED_BYTES: usize = 512 << 10;

/// Encrypts and decrypts one connection after its handshake.
#[derive(Debug)]
pub(crate) struct ClientTls {
    tls: Box<ServerConnection>,
}

/// The result of decrypting input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decrypted {
    /// More may come.
    More,
    /// The client has said that nothing more comes.
    Last,
}

impl ClientTls {
    pub(crate) fn new(mut tls: Box<ServerConnection>) -> ClientTls {
        tls.set_buffer_limit(Some(SEALED_BYTES));
        ClientTls { tls }
    }

    /// Opens all that has arrived and appends it to `clear`. What came together with the handshake
    /// is opened too, even if nothing has arrived since.
    ///
    /// # Errors
    /// The bytes were not sealed by the client, or not in this order.
    pub(crate) fn open(
        &mut self,
        arrived: &mut BytesMut,
        clear: &mut BytesMut,
    ) -> io::Result<Decrypted> {
        loop {
            let mut rest: &[u8] = arrived;
            if !rest.is_empty() {
                self.tls.read_tls(&mut rest)?;
            }
            let taken = arrived.len() - rest.len();
            arrived.advance(taken);
            let state = self.tls.process_new_packets().map_err(io::Error::other)?;
            let mut left = state.plaintext_bytes_to_read();
            let mut reader = self.tls.reader();
            while left > 0 {
                let opened = reader.fill_buf()?;
                let length = opened.len();
                clear.extend_from_slice(opened);
                reader.consume(length);
                left = left.saturating_sub(length);
            }
            if state.peer_has_closed() {
                return Ok(Decrypted::Last);
            }
            if taken == 0 {
                return Ok(Decrypted::More);
            }
        }
    }

    /// Whether sealed bytes wait for the socket.
    pub(crate) fn has_output(&self) -> bool {
        self.tls.wants_write()
    }

    /// Seals the output, as much as may wait, and writes once. Says whether any of it was taken.
    ///
    /// # Errors
    /// Those of the socket, but for being full.
    pub(crate) fn write(
        &mut self,
        output: &mut BytesMut,
        socket: &OwnedWriteHalf,
    ) -> io::Result<bool> {
        let sealed = if output.is_empty() { 0 } else { self.tls.writer().write(output)? };
        output.advance(sealed);
        if self.has_output() {
            match self.tls.write_tls(&mut Once(socket)) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        Ok(sealed > 0)
    }

    /// Sends `close_notify`, if the socket accepts it.
    pub(crate) fn close(&mut self, socket: &OwnedWriteHalf) {
        self.tls.send_close_notify();
        // The connection ends either way.
        let _ = self.tls.write_tls(&mut Once(socket));
    }
}

/// A non-blocking writer.
struct Once<'a>(&'a OwnedWriteHalf);

impl Write for Once<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        crate::socket::write_now(self.0.as_ref(), slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
