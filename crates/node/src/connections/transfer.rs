//! The minimum transfer rate of a client that holds memory for a large request or reply.

use std::time::Duration;

use tokio::time::Instant;

/// The bytes that restart the timeout. If a single byte did, a client could hold its memory forever.
const MIN_BYTES: u64 = 256 << 10;

/// What a connection has read and written.
#[derive(Default)]
pub(super) struct Transfer {
    /// The start of the timeout, if one is running.
    since: Option<Instant>,
    /// The bytes since then.
    bytes: u64,
}

impl Transfer {
    pub(super) const fn add(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
    }

    /// When the connection is closed unless it transfers more. Without a `timeout`, it holds no memory.
    pub(super) fn deadline(&mut self, timeout: Option<Duration>) -> Option<Instant> {
        if timeout.is_none() || self.bytes >= MIN_BYTES {
            *self = Transfer::default();
        }
        timeout.map(|timeout| *self.since.get_or_insert_with(Instant::now) + timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trickle_does_not_extend_deadline() {
        let timeout = Some(Duration::from_secs(30));
        let since = Instant::now().checked_sub(Duration::from_secs(1));
        let mut transfer = Transfer { since, bytes: 0 };
        let first = transfer.deadline(timeout);
        transfer.add(1000);
        assert_eq!(transfer.deadline(timeout), first);
        transfer.add(256 << 10);
        assert!(transfer.deadline(timeout) > first);
        assert_eq!(transfer.deadline(None), None);
    }
}
