//! A streaming reader of the RDB files of Redis and Valkey, a writer, and the codec of their DUMP payloads.
//!
//! `reader` walks the records of a file, and `value` and `stream` decode the value of a key, one
//! element at a time. Below them `input` reads lengths and strings, and `packed` reads the
//! containers that are stored as one string.
//!
//! **Invariant:** memory is bounded by a small multiple of the caller's limit, whatever the size of
//! a collection and whatever a length in the input claims.
//!
//! **Invariant:** every key is returned, even one whose value is skipped, or reading fails with an
//! offset. The end is reported only after the checksum has been verified.

mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod header;
mod input;
mod item;
mod lzf;
mod opaque;
mod output;
mod packed;
mod payload;
mod reader;
mod stream;
mod stream_writer;
#[cfg(test)]
mod tests;
mod value;
mod writer;

pub use error::{Error, ErrorKind};
pub use header::is_rdb;
pub use item::{EXPIRING_SET, Element, IdmpLimits, Item, Key, Kind, StreamId};
pub use payload::{
    PayloadError, Progress, decode_libraries, decode_value, encode_libraries, encode_value,
};
pub use reader::Reader;
pub use writer::{Converted, Loss, Target, Writer};
