//! Lets the shard thread see that a blocked client has closed its connection before its I/O thread does.
//!
//! A push that arrives later, through another thread, must not be popped for that client.

#[cfg_attr(target_os = "linux", path = "hangups/epoll.rs")]
#[cfg_attr(not(target_os = "linux"), path = "hangups/unsupported.rs")]
mod poller;

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::Notify;

use self::poller::Poller;

/// The longest wait for an I/O thread, so that a stuck one does not stop the clients of the others.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// The sockets of the clients that have used a blocking command.
pub(crate) struct Hangups {
    poller: Poller,
    handled: Notify,
}

impl Hangups {
    pub(crate) fn new() -> io::Result<Hangups> {
        Ok(Hangups { poller: Poller::new()?, handled: Notify::new() })
    }

    pub(crate) fn watch(&self, socket: &TcpStream) {
        if let Err(error) = self.poller.add(socket) {
            tracing::warn!(%error, "cannot watch the connection of a blocked client");
        }
    }

    /// Tells that the session of a watched socket has cancelled its wait.
    pub(crate) fn forget(&self, socket: &TcpStream) {
        self.poller.remove(socket);
        self.handled.notify_waiters();
    }

    /// Waits until the sockets that are closed now have been forgotten. `awaited` holds those of the last call,
    /// which get no second wait.
    pub(crate) async fn settle(&self, awaited: &mut BTreeSet<u64>) {
        let before = std::mem::replace(awaited, self.poller.closed());
        let closed = &*awaited - &before;
        if closed.is_empty() {
            return;
        }
        let settled = async {
            loop {
                // It is created before the check, so that no signal is missed.
                let handled = pin!(self.handled.notified());
                if self.poller.closed().is_disjoint(&closed) {
                    return;
                }
                handled.await;
            }
        };
        let _ = tokio::time::timeout(MAX_WAIT, settled).await;
    }
}
