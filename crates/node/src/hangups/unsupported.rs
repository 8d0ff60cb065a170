//! Without epoll, a closed socket is noticed only by reading it, so there are no I/O threads.

use std::collections::BTreeSet;
use std::io;

use tokio::net::TcpStream;

pub(super) enum Poller {}

impl Poller {
    pub(super) fn new() -> io::Result<Poller> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn add(&self, _: &TcpStream) -> io::Result<()> {
        match *self {}
    }

    pub(super) fn remove(&self, _: &TcpStream) {
        match *self {}
    }

    pub(super) fn closed(&self) -> BTreeSet<u64> {
        match *self {}
    }
}
