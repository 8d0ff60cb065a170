//! Request size limits, enforced identically by every front end.

use std::time::Duration;

use crate::Error;

/// The longest key, in bytes.
pub const MAX_KEY: usize = 4096;
/// The longest value that is one record unless configured otherwise, in bytes.
pub const DEFAULT_MAX_VALUE: usize = 1 << 20;
/// The longest such value that can be configured, in bytes.
pub const HARD_MAX_VALUE: usize = 16 << 20;
/// The longest string or element of a strong keyspace unless configured otherwise, in bytes.
pub const DEFAULT_MAX_STRONG_VALUE: usize = 64 << 20;
/// The longest such value that can be configured, in bytes.
pub const HARD_MAX_STRONG_VALUE: usize = 512 << 20;
/// The most comparisons and steps a transaction has together.
pub const MAX_TXN_OPS: usize = 1024;
/// How long one request may be evaluated, unless configured otherwise.
pub const DEFAULT_SCRIPT_TIME_LIMIT: Duration = Duration::from_secs(20);
/// How long a request may hold the writes of its partition before they are refused as `BUSY`.
pub const DEFAULT_BUSY_REPLY_THRESHOLD: Duration = Duration::from_secs(5);
/// The cluster setting that changes this, in milliseconds; zero means never.
pub const BUSY_REPLY_THRESHOLD: &str = "busy-reply-threshold";
/// The most bytes of values that the answer to a transaction tells; one value is told whatever its
/// length.
pub const MAX_TXN_ANSWER: usize = 8 << 20;
/// The most bytes of values that one request to a strong keyspace writes without a
/// [`RequestMemory`](crate::RequestMemory).
pub const MAX_STRONG_WRITE: usize = 8 << 20;
/// The most operations in a batch.
pub const MAX_BATCH_OPS: usize = 4096;
/// A batch ends once its replies hold this many bytes of keys and values.
pub const MAX_BATCH_REPLY: usize = 512 << 10;
/// The deadline of a request that names none.
pub const DEFAULT_DEADLINE: Duration = Duration::from_secs(2);
/// The longest deadline a request may name.
pub const MAX_DEADLINE: Duration = Duration::from_secs(30);
/// The longest time to live in milliseconds. As in Redis, the expiry time must fit an `i64`.
pub const MAX_TTL_MS: u64 = i64::MAX as u64 - crate::time::MAX_TIME_MS;
/// How far ahead of a replica's clock a client write's version may be, in milliseconds.
pub const MAX_SKEW_MS: u64 = 500;

/// Checks a key of gRPC or REST, where an empty one is a missing one.
///
/// # Errors
/// [`Error::Invalid`] that names the limit.
pub fn check_key(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() { Err(Error::invalid("Key must not be empty")) } else { check_key_len(key) }
}

/// Checks a key that may be empty, as in Redis.
///
/// # Errors
/// [`Error::Invalid`] that names the limit.
pub fn check_key_len(key: &[u8]) -> Result<(), Error> {
    match key.len() {
        ..=MAX_KEY => Ok(()),
        len => Err(Error::invalid(format!("key is {len} bytes long; the limit is {MAX_KEY}"))),
    }
}

/// Checks a time to live in milliseconds.
///
/// # Errors
/// [`Error::Invalid`] outside of 1..=[`MAX_TTL_MS`].
pub fn check_ttl(ms: u64) -> Result<Duration, Error> {
    if (1..=MAX_TTL_MS).contains(&ms) {
        Ok(Duration::from_millis(ms))
    } else {
        Err(Error::invalid(format!("ttl_ms is {ms}; it lies between 1 and {MAX_TTL_MS}")))
    }
}

/// Checks the length of a value against the configured limit.
///
/// # Errors
/// [`Error::Invalid`] that names the limit.
pub fn check_value(len: usize, limit: usize) -> Result<(), Error> {
    if len <= limit {
        Ok(())
    } else {
        Err(Error::invalid(format!(
            "value is {len} bytes long; the limit is {limit} (see max_value and max_strong_value)"
        )))
    }
}
