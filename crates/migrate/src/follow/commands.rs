//! The commands of a replication stream: their framing, their kinds, and how they are cut to size.

use bytes::{Bytes, BytesMut};

use crate::error::{Error, Result};

/// A script passes a command's words on Lua's stack, which holds a little more.
pub(super) const STACK_WORDS: usize = 7900;
/// The words of one piece of a longer command.
const MAX_WORDS: usize = 4000;
/// `*` or `$`, twenty digits and the line end.
const MAX_HEADER_BYTES: usize = 23;

/// A name and its arguments.
pub(super) type Words = Vec<Bytes>;

/// What the follower does with a command.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// It concerns no data.
    Ignored,
    Select(u32),
    /// `MULTI` or `EXEC`.
    Transaction {
        begins: bool,
    },
    /// It changes keys of the selected database.
    Write,
    /// The same, and the source may have sent it for an expiry.
    Deletion,
    /// `MOVE` or `COPY` to this database.
    Transfer {
        to: u32,
        keeps_key: bool,
    },
    Flush {
        all: bool,
    },
    Function,
    Swap(u32, u32),
}

/// Takes the next command and its length from a buffer, if all of it is there.
pub(super) fn parse(buffer: &mut BytesMut) -> Result<Option<(Words, usize)>> {
    let mut end = 0;
    let Some(count) = length(buffer, &mut end, b'*')? else { return Ok(None) };
    let mut spans = Vec::with_capacity(count.min(MAX_WORDS));
    for _ in 0..count {
        let Some(len) = length(buffer, &mut end, b'$')? else { return Ok(None) };
        if buffer.len() - end < len.saturating_add(2) {
            return Ok(None);
        }
        spans.push(end..end + len);
        end += len + 2;
    }
    let bytes = buffer.split_to(end).freeze();
    Ok(Some((spans.into_iter().map(|span| bytes.slice(span)).collect(), end)))
}

/// Reads a line with a mark and a number.
fn length(buffer: &[u8], at: &mut usize, mark: u8) -> Result<Option<usize>> {
    let malformed = || Error::Inapplicable("its replication stream is malformed".to_owned());
    let rest = buffer.split_at(*at).1;
    let Some(end) = rest.iter().take(MAX_HEADER_BYTES).position(|byte| *byte == b'\n') else {
        return if rest.len() < MAX_HEADER_BYTES { Ok(None) } else { Err(malformed()) };
    };
    *at += end + 1;
    let digits = rest.split_at(end).0.strip_prefix(&[mark]).map(<[u8]>::trim_ascii_end);
    digits.and_then(number).map(Some).ok_or_else(malformed)
}

fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// The name in lower case.
pub(super) fn name(words: &[Bytes]) -> Vec<u8> {
    words.first().map(|name| name.to_ascii_lowercase()).unwrap_or_default()
}

pub(super) fn classify(words: &[Bytes]) -> Kind {
    let database = |at: usize| words.get(at).and_then(|word| number(word));
    let transfer = |at, keeps_key| database(at).map(|to| Kind::Transfer { to, keeps_key });
    let kind = match &*name(words) {
        b"" | b"ping" | b"replconf" | b"publish" | b"spublish" | b"script" => Some(Kind::Ignored),
        // It only caches its result in the value.
        b"pfcount" => Some(Kind::Ignored),
        b"select" => database(1).map(Kind::Select),
        b"multi" => Some(Kind::Transaction { begins: true }),
        b"exec" => Some(Kind::Transaction { begins: false }),
        b"del" | b"unlink" | b"hdel" => Some(Kind::Deletion),
        b"move" => transfer(2, false),
        b"copy" => {
            let option = words.iter().skip(3).rposition(|word| word.eq_ignore_ascii_case(b"db"));
            option.and_then(|at| transfer(at + 4, true))
        }
        b"flushdb" => Some(Kind::Flush { all: false }),
        b"flushall" => Some(Kind::Flush { all: true }),
        b"function" => Some(Kind::Function),
        b"swapdb" => database(1).zip(database(2)).map(|(one, other)| Kind::Swap(one, other)),
        _ => None,
    };
    kind.unwrap_or(Kind::Write)
}

/// The key that decides the slot of a write.
pub(super) fn key(words: &[Bytes]) -> &[u8] {
    let at = match &*name(words) {
        b"bitop" | b"msetex" | b"pfdebug" | b"xgroup" => 2,
        _ => 1,
    };
    words.get(at).map_or(&[], |key| key)
}

/// Cuts a write that has very many elements, or with `by_key` several keys, into writes of the same effect.
pub(super) fn split(mut words: Words, by_key: bool) -> Vec<Words> {
    if words.len() <= MAX_WORDS && !by_key {
        return vec![words];
    }
    // The words that each piece repeats, the words per element, and whether those begin with a key.
    let (head, width, has_keys) = match &*name(&words) {
        b"del" | b"unlink" => (1, 1, true),
        b"mset" => (1, 2, true),
        // The source sends it only if it has set all its keys.
        b"msetnx" => {
            words.splice(..1, [Bytes::from_static(b"MSET")]);
            (1, 2, true)
        }
        b"hdel" | b"lpush" | b"lpushx" | b"pfadd" | b"rpush" | b"rpushx" | b"sadd" | b"srem"
        | b"xdel" | b"zrem" => (2, 1, false),
        b"hmset" | b"hset" => (2, 2, false),
        b"xack" => (3, 1, false),
        b"zadd" => {
            let is_option = |word: &&Bytes| {
                [b"nx", b"xx", b"gt", b"lt", b"ch"].iter().any(|it| word.eq_ignore_ascii_case(*it))
            };
            (2 + words.iter().skip(2).take_while(is_option).count(), 2, false)
        }
        _ => return vec![words],
    };
    let step = if by_key && has_keys { width } else { MAX_WORDS };
    match words.split_at_checked(head) {
        Some((head, elements)) if elements.len() > step => {
            elements.chunks(step).map(|piece| [head, piece].concat()).collect()
        }
        _ => vec![words],
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::link::command;

    fn words(line: &str) -> Words {
        line.split(' ').map(|word| word.to_owned().into()).collect()
    }

    proptest! {
        #[test]
        fn commands_are_the_same_however_they_arrive(
            sent in prop::collection::vec(prop::collection::vec(any::<Vec<u8>>(), 1..4), 1..5),
            step in 1..40_usize,
        ) {
            let pack = |one: &Vec<Vec<u8>>| {
                command(&Vec::from_iter(one.iter().map(Vec::as_slice))).get_packed_command()
            };
            let bytes = Vec::from_iter(sent.iter().flat_map(pack));
            let mut buffer = BytesMut::new();
            let mut parsed = Vec::new();
            let mut total = 0;
            for chunk in bytes.chunks(step) {
                buffer.extend_from_slice(chunk);
                while let Some((words, len)) = parse(&mut buffer).unwrap() {
                    parsed.push(Vec::from_iter(words.iter().map(|word| word.to_vec())));
                    total += len;
                }
            }
            assert_eq!((parsed, total), (sent, bytes.len()));
        }
    }

    #[test]
    fn other_bytes_are_an_error() {
        for bytes in ["PING\r\n", "*1\r\n:1\r\n", "*-1\r\n", "*111111111111111111111111"] {
            assert!(parse(&mut BytesMut::from(bytes)).is_err(), "{bytes}");
        }
    }

    #[test]
    fn copy_leaves_its_database_only_by_its_option() {
        assert_eq!(classify(&words("COPY db 1 REPLACE")), Kind::Write);
        let to_two = Kind::Transfer { to: 2, keeps_key: true };
        assert_eq!(classify(&words("copy a b REPLACE DB 2")), to_two);
    }

    #[test]
    fn pieces_keep_options_and_pairs() {
        assert_eq!(split(words("MSETNX a 1 b 2"), true), ["MSET a 1", "MSET b 2"].map(words));
        assert_eq!(split(words("SADD s a b"), true), [words("SADD s a b")]);
        let long = words(&format!("ZADD z GT ch{}", " 1 m".repeat(MAX_WORDS / 2 + 1)));
        assert_eq!(split(long, false)[1..], [words("ZADD z GT ch 1 m")]);
    }
}
