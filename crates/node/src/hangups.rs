//! Lets the shard thread see that a blocked client has closed its connection before its I/O thread does.
//!
//! A push that arrives later, through another thread, must not be popped for that client.

#[cfg_attr(target_os = "linux", path = "hangups/epoll.rs")]
#[cfg_attr(not(target_os = "linux"), path = "hangups/unsupported.rs")]
mod poller;

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::Notify;

use self::poller::Poller;

/// A socket that is dropped with its thread leaves the set without a signal.
const RECHECK: Duration = Duration::from_millis(100);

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

    /// Waits until the sockets that are closed now have been forgotten. A time limit would lose elements.
    pub(crate) async fn settle(&self) {
        let closed = self.poller.closed();
        if closed.is_empty() {
            return;
        }
        loop {
            // It is created before the check, so that no signal is missed.
            let handled = pin!(self.handled.notified());
            if self.poller.closed().is_disjoint(&closed) {
                return;
            }
            let _ = tokio::time::timeout(RECHECK, handled).await;
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn settle_outwaits_a_stalled_thread() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let hangups = Hangups::new().unwrap();
        hangups.watch(&socket);
        drop(listener.accept().await.unwrap());
        socket.readable().await.unwrap();
        let mut settled = pin!(hangups.settle());
        assert!(timeout(Duration::from_secs(2), &mut settled).await.is_err());
        drop(socket);
        assert!(timeout(Duration::from_secs(60), settled).await.is_ok());
    }
}
