//! The minimum rate of a long request or response. Without one, a client could hold memory forever.

use std::time::Duration;

use tokio::time::Instant;

/// A client must transfer so many bytes within each timeout.
const MIN_BYTES: usize = 256 << 10;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a request is refused that has missed its deadline.
pub const TOO_SLOW: &str = "the request is too slow: less than 256 KiB have arrived in 30 s";

/// The progress of one transfer.
#[derive(Debug)]
pub struct Transfer {
    deadline: Instant,
    /// The bytes since the deadline was set.
    bytes: usize,
}

impl Transfer {
    pub fn start() -> Transfer {
        Transfer { deadline: Instant::now() + TIMEOUT, bytes: 0 }
    }

    /// Records that so many more bytes were transferred.
    pub fn advance(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes >= MIN_BYTES {
            *self = Transfer::start();
        }
    }

    /// When it is abandoned unless it advances.
    pub const fn deadline(&self) -> Instant {
        self.deadline
    }
}
