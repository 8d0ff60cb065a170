//! Reads replies and pushes.

use bytes::{Buf, BytesMut};

/// A reply of the Redis protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Status(String),
    Error(String),
    Integer(i64),
    Bulk(String),
    Null,
    Array(Vec<Reply>),
    Push(Vec<Reply>),
}

impl Reply {
    /// Takes the first reply, if it is complete.
    ///
    /// # Errors
    /// The bytes are no reply.
    pub(super) fn take(input: &mut BytesMut) -> Result<Option<Reply>, String> {
        let text = std::str::from_utf8(input).map_err(|error| error.to_string())?;
        let mut rest = text;
        let reply = parse(&mut rest)?;
        let consumed = if reply.is_some() { text.len() - rest.len() } else { 0 };
        input.advance(consumed);
        Ok(reply)
    }

    /// The first error in it.
    pub(super) fn error(&self) -> Option<&str> {
        match self {
            Reply::Error(text) => Some(text),
            Reply::Array(items) => items.iter().find_map(Reply::error),
            _ => None,
        }
    }
}

/// No value of the workload holds a line end, so a bulk string is a line too.
fn parse(input: &mut &str) -> Result<Option<Reply>, String> {
    let Some(line) = next_line(input) else { return Ok(None) };
    let malformed = || format!("a malformed reply begins with {line:?}");
    let (kind, body) = line.split_at_checked(1).ok_or_else(malformed)?;
    Ok(match (kind, body.parse::<i64>()) {
        ("+", _) => Some(Reply::Status(body.to_owned())),
        ("-", _) => Some(Reply::Error(body.to_owned())),
        (":", Ok(number)) => Some(Reply::Integer(number)),
        ("$" | "*", Ok(-1)) | ("_", _) => Some(Reply::Null),
        ("$", Ok(len)) => match next_line(input) {
            Some(text) if usize::try_from(len) != Ok(text.len()) => return Err(malformed()),
            text => text.map(|text| Reply::Bulk(text.to_owned())),
        },
        ("*" | "%" | ">", Ok(len)) => {
            let len = if kind == "%" { 2 * len } else { len };
            let items = (0..len).map(|_| parse(input));
            items.collect::<Result<Option<_>, _>>()?.map(if kind == ">" {
                Reply::Push
            } else {
                Reply::Array
            })
        }
        _ => return Err(malformed()),
    })
}

fn next_line<'a>(input: &mut &'a str) -> Option<&'a str> {
    let (line, rest) = input.split_once("\r\n")?;
    *input = rest;
    Some(line)
}
