//! RESP2 replies as JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use schemars::JsonSchema;
use serde::Serialize;

/// Each element takes hundreds of bytes as a JSON value.
pub const MAX_ELEMENTS: usize = 16_384;

/// A Redis reply. Integers are decimal strings, because JavaScript would round them.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub enum RedisReply {
    Null,
    Text(String),
    Binary { base64: String },
    Integer { integer: String },
    Status { status: String },
    Error { error: String },
    Array(Vec<RedisReply>),
}

impl RedisReply {
    /// Consumes one reply of this node, whose depth [`kvorum_core::Frame::MAX_DEPTH`] limits.
    /// `None` if its arrays have more elements than are `left`.
    pub fn decode(input: &mut &[u8], left: &mut usize) -> Option<RedisReply> {
        let end = input.windows(2).position(|pair| pair == b"\r\n")?;
        let (kind, line) = take_line(input, end)?.split_first()?;
        let line = String::from_utf8_lossy(line).into_owned();
        Some(match *kind {
            b'+' => RedisReply::Status { status: line },
            b'-' => RedisReply::Error { error: line },
            b':' => RedisReply::Integer { integer: line },
            b'$' | b'*' if line == "-1" => RedisReply::Null,
            b'$' => {
                let bytes = take_line(input, line.parse().ok()?)?;
                match str::from_utf8(bytes) {
                    Ok(text) => RedisReply::Text(text.to_owned()),
                    Err(_) => RedisReply::Binary { base64: STANDARD.encode(bytes) },
                }
            }
            b'*' => {
                let count = line.parse().ok()?;
                *left = left.checked_sub(count)?;
                let items = (0..count).map(|_| RedisReply::decode(input, left));
                RedisReply::Array(items.collect::<Option<_>>()?)
            }
            _ => return None,
        })
    }
}

fn take_line<'a>(input: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (line, rest) = input.split_at_checked(length)?;
    *input = rest.strip_prefix(b"\r\n")?;
    Some(line)
}
