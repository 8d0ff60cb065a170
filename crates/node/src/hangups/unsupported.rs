//! Without epoll, a closed socket is noticed only by reading it, so there are no I/O threads.

use std::collections::BTreeSet;
use std::io;

use tokio::net::TcpStream;

use super::Token;

pub(crate) enum Poller {}

impl Poller {
    pub(crate) fn new() -> io::Result<Poller> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn add(&self, _: &TcpStream) -> io::Result<Token> {
        match *self {}
    }

    pub(crate) fn remove(&self, _: &TcpStream) {
        match *self {}
    }

    pub(crate) fn closed(&self) -> BTreeSet<Token> {
        match *self {}
    }
}
