//! Knocks: a member that cannot exchange Hellos with another says so in plaintext on that one's client
//! ports, where a node without the cluster's credentials, or on another gRPC port, may be serving an
//! empty store.
//!
//! A knock is the only data of its connection: [`PREFIX`], the id of the missing member and CRLF. It
//! gets no answer and proves nothing, so it carries no address that an operator might be told to join.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use kvorum_core::NodeId;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cuts::Gate;

const PREFIX: &str = "kvorum-expects-member ";
/// Room for the prefix, any id and the line end.
const MAX_BYTES: usize = 40;
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection that is silent for so long is a client's: a knock follows the TCP handshake at once.
const RECEIVE_TIMEOUT: Duration = Duration::from_millis(100);

/// An unauthenticated claim that a member belongs at this node's address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Knock {
    pub(crate) member: NodeId,
    pub(crate) from: Option<IpAddr>,
}

/// Passes the latest knock from the listeners to the controller.
#[derive(Debug)]
pub struct Knocks {
    /// While it is off, the listeners do not look for knocks and new connections pay nothing.
    listening: AtomicBool,
    latest: Mutex<Option<Knock>>,
}

impl Knocks {
    pub(crate) const fn new(listening: bool) -> Knocks {
        Knocks { listening: AtomicBool::new(listening), latest: Mutex::new(None) }
    }

    pub(crate) fn is_listening(&self) -> bool {
        self.listening.load(Ordering::Relaxed)
    }

    pub(crate) fn stop_listening(&self) {
        self.listening.store(false, Ordering::Relaxed);
    }

    /// Notes the knock of a new connection, if it is one. A client's bytes are left in the socket.
    pub(crate) async fn receive(&self, stream: &TcpStream) -> bool {
        let mut first = [0; MAX_BYTES];
        let Ok(Ok(length)) = timeout(RECEIVE_TIMEOUT, stream.peek(&mut first)).await else {
            return false;
        };
        let Some(member) = first.get(..length).and_then(parse) else { return false };
        self.note(Knock { member, from: stream.peer_addr().ok().map(|address| address.ip()) });
        true
    }

    pub(crate) fn note(&self, knock: Knock) {
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner) = Some(knock);
    }

    pub(crate) fn take(&self) -> Option<Knock> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Knocks at a port of a missing member.
pub(crate) async fn send(member: NodeId, host: String, port: u16, gate: Option<Gate>) {
    let knock = async {
        if let Some(gate) = gate {
            gate.pass().await;
        }
        let mut stream = TcpStream::connect((host.trim_matches(['[', ']']), port)).await?;
        stream.write_all(format!("{PREFIX}{member}\r\n").as_bytes()).await?;
        io::Result::Ok(())
    };
    // Usually nobody listens there.
    let _ = timeout(SEND_TIMEOUT, knock).await;
}

fn parse(bytes: &[u8]) -> Option<NodeId> {
    let id = std::str::from_utf8(bytes).ok()?.strip_prefix(PREFIX)?.strip_suffix("\r\n")?;
    NodeId::new(id.parse().ok()?)
}
