//! A set of sockets that reports those whose peer has stopped sending.

use std::collections::BTreeSet;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use tokio::net::TcpStream;

use super::Token;

/// The events of one system call.
const BATCH: usize = 256;

pub(crate) struct Poller {
    epoll: OwnedFd,
    sockets: AtomicUsize,
    next_token: AtomicU64,
}

impl Poller {
    pub(crate) fn new() -> io::Result<Poller> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        Ok(Poller { epoll, sockets: AtomicUsize::new(0), next_token: AtomicU64::new(0) })
    }

    pub(crate) fn add(&self, socket: &TcpStream) -> io::Result<Token> {
        let token = EventData::new_u64(self.next_token.fetch_add(1, Ordering::Relaxed));
        epoll::add(&self.epoll, socket, token, EventFlags::RDHUP)?;
        self.sockets.fetch_add(1, Ordering::SeqCst);
        Ok(Token(token.u64()))
    }

    pub(crate) fn remove(&self, socket: &TcpStream) {
        if epoll::delete(&self.epoll, socket).is_ok() {
            self.sockets.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// The closed sockets.
    pub(crate) fn closed(&self) -> BTreeSet<Token> {
        let mut closed = BTreeSet::new();
        let mut buffer = [MaybeUninit::uninit(); BATCH];
        // Successive calls rotate through the ready sockets.
        for _ in 0..self.sockets.load(Ordering::SeqCst).div_ceil(BATCH) {
            let polled = epoll::wait(&self.epoll, &mut buffer, Some(&Timespec::default()));
            let Ok((events, spare)) = polled else { break };
            closed.extend(events.iter().map(|event| Token(event.data.u64())));
            if !spare.is_empty() {
                break;
            }
        }
        closed
    }
}
