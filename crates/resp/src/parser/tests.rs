//! The parser against hostile bytes and every way to split them.

use bytes::{BufMut, BytesMut};
use kvorum_core::RequestMemory;
use proptest::prelude::{Just, Strategy, any, prop, prop_oneof, proptest};

use super::{Command, Parser, ProtocolError, Rejection};
use crate::arg::Arg;

const MAX_VALUE: usize = 100_000;

/// Feeds the pieces one after another and returns the commands and how it ended.
fn parse(pieces: &[&[u8]]) -> (Vec<Command>, Result<usize, ProtocolError>) {
    let mut parser = Parser::new();
    let mut input = BytesMut::new();
    let mut commands = Vec::new();
    for piece in pieces {
        input.put_slice(piece);
        loop {
            match parser.next(&mut input, MAX_VALUE) {
                Ok(Some(command)) => commands.push(command),
                Ok(None) => break,
                Err(error) => return (commands, Err(error)),
            }
        }
        let limit = 2 * MAX_VALUE + kvorum_core::RequestLimits::SMALL.argument_bytes;
        assert!(parser.held() + input.len() <= limit, "the parser holds too much");
    }
    (commands, Ok(input.len()))
}

fn words(words: &[&str]) -> Command {
    Command { args: words.iter().map(|word| Arg::copy(word.as_bytes())).collect(), rejected: None }
}

fn encode(words: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

#[test]
fn arrays_and_lines_follow_each_other() {
    let (commands, end) =
        parse(&[b"*2\r\n$3\r\nGET\r\n$1\r\na\r\nPING\r\n\r\n*0\r\n*-1\r\nget b\n*1"]);
    assert_eq!(commands, [words(&["GET", "a"]), words(&["PING"]), words(&["get", "b"])]);
    assert_eq!(end, Ok(2));
}

#[test]
fn violations_are_named_as_redis_names_them() {
    for (bytes, text) in [
        (&b"*x\r\n"[..], "invalid multibulk length"),
        (b"*2147483648\r\n", "invalid multibulk length"),
        (b"*01\r\n", "invalid multibulk length"),
        (b"*\r\n", "invalid multibulk length"),
        (b"*999999999999999999999999", "invalid multibulk length"),
        (b"*1\r\nx", "expected '$', got 'x'"),
        (b"*1\r\n\r\n", "expected '$', got ' '"),
        (b"*1\r\n$-1\r\n", "invalid bulk length"),
        (b"*1\r\n$536870913\r\n", "invalid bulk length"),
        (b"*1\r\n$4x", "invalid bulk length"),
        (b"*1\rx", "invalid CRLF in request"),
        (b"*1\r\n$4\rxPING\r\n", "invalid CRLF in request"),
        (b"*1\r\n$4\r\nPING\rx", "invalid CRLF in request"),
        (b"get \"x\r\n", "unbalanced quotes in request"),
    ] {
        let (_, end) = parse(&[bytes]);
        assert_eq!(end.unwrap_err().to_string(), text, "{}", bytes.escape_ascii());
    }
    let line = vec![b'x'; super::MAX_INLINE + 1];
    assert_eq!(parse(&[&line]).1, Err(ProtocolError::InlineTooLong));
}

#[test]
fn miscounted_argument_is_not_truncated() {
    for len in [3, super::LARGE] {
        let header = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${len}\r\n");
        let bytes = [header.as_bytes(), &vec![b'v'; len + 1], b"\r\n"].concat();
        for piece in [7, bytes.len()] {
            let mut parser = Parser::new();
            let mut input = BytesMut::new();
            let mut outcomes = bytes.chunks(piece).map(|piece| {
                input.extend_from_slice(piece);
                parser.next(&mut input, 1 << 20)
            });
            assert_eq!(outcomes.find(|it| *it != Ok(None)), Some(Err(ProtocolError::LineEnd)));
        }
    }
}

#[test]
fn parsing_resumes_after_oversized_argument() {
    let big = vec![b'v'; MAX_VALUE + 1];
    let mut bytes = encode(&[b"SET".to_vec(), b"k".to_vec(), big.clone(), b"EX".to_vec()]);
    bytes.extend_from_slice(b"PING\r\n");
    let pieces: Vec<&[u8]> = bytes.chunks(4096).collect();
    let (commands, _) = parse(&pieces);
    assert_eq!(commands[0].rejected, Some(Rejection::Argument(2, big.len())));
    assert_eq!(commands[0].args.len(), 2);
    assert_eq!(commands[1], words(&["PING"]));
}

#[test]
fn oversized_command_is_skipped_whole() {
    let mut parts = vec![b"MSET".to_vec()];
    parts.resize(120, vec![b'v'; MAX_VALUE]);
    let mut bytes = encode(&parts);
    bytes.extend_from_slice(b"PING\r\n");
    let pieces: Vec<&[u8]> = bytes.chunks(50_000).collect();
    let (commands, _) = parse(&pieces);
    assert!(matches!(commands[0].rejected, Some(Rejection::Command(_))));
    assert_eq!(commands[1], words(&["PING"]));
}

#[test]
fn too_many_arguments_keeps_only_command_name() {
    let most = kvorum_core::RequestLimits::SMALL.arguments;
    let mut bytes = encode(&vec![b"DEL".to_vec(); most]);
    bytes.extend_from_slice(&encode(&vec![b"DEL".to_vec(); most + 1]));
    bytes.extend_from_slice(b"PING\r\n");
    let pieces: Vec<&[u8]> = bytes.chunks(50_000).collect();
    let (commands, _) = parse(&pieces);
    assert_eq!((commands[0].args.len(), commands[0].rejected), (most, None));
    assert_eq!(commands[1].rejected, Some(Rejection::Count(most as i64 + 1)));
    assert_eq!(commands[1].args.len(), 1);
    assert_eq!(commands[2], words(&["PING"]));
}

#[test]
fn an_announced_length_alone_takes_no_memory() {
    let mut parser = Parser::new();
    let mut input = BytesMut::from(&b"*60000\r\n$3\r\nSET\r\n$100000\r\nabc"[..]);
    assert_eq!(parser.next(&mut input, MAX_VALUE), Ok(None));
    assert!(parser.held() < 200 && input.is_empty());
}

fn word() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        8 => prop::collection::vec(any::<u8>(), 0..60),
        1 => (16_000_usize..18_000).prop_map(|len| vec![b'v'; len]),
        1 => (99_990_usize..100_010).prop_map(|len| vec![b'v'; len]),
    ]
}

/// Bytes that look enough like requests to get deep into the parser.
fn noise() -> impl Strategy<Value = Vec<u8>> {
    let token = prop_oneof![
        Just(b"*3\r\n".to_vec()),
        Just(b"$3\r\nGET\r\n".to_vec()),
        Just(b"$5\r\n".to_vec()),
        Just(b"$20000\r\n".to_vec()),
        Just(b"\r\n".to_vec()),
        Just(b"\"".to_vec()),
        prop::collection::vec(any::<u8>(), 0..20),
    ];
    prop::collection::vec(token, 0..40).prop_map(|tokens| tokens.concat())
}

/// Cuts bytes into pieces of the given lengths, used in turn.
fn cut<'a>(mut bytes: &'a [u8], lengths: &[usize]) -> Vec<&'a [u8]> {
    let mut pieces = Vec::new();
    for &len in lengths.iter().cycle() {
        if bytes.is_empty() {
            break;
        }
        let (piece, rest) = bytes.split_at(len.min(bytes.len()));
        pieces.push(piece);
        bytes = rest;
    }
    pieces
}

proptest! {
    #[test]
    fn parsing_is_independent_of_chunk_boundaries(
        commands in prop::collection::vec(prop::collection::vec(word(), 1..6), 1..6),
        lengths in prop::collection::vec(1_usize..5000, 1..8),
    ) {
        let bytes: Vec<u8> = commands.iter().flat_map(|words| encode(words)).collect();
        let (whole, end) = parse(&[&bytes]);
        assert_eq!(end, Ok(0));
        assert_eq!(whole.len(), commands.len());
        for (parsed, sent) in whole.iter().zip(&commands) {
            if parsed.rejected.is_none() {
                assert!(parsed.args.iter().map(Arg::as_slice).eq(sent.iter().map(Vec::as_slice)));
            } else {
                assert!(sent.iter().any(|word| word.len() > MAX_VALUE));
            }
        }
        assert_eq!(parse(&cut(&bytes, &lengths)), (whole, end));
    }

    #[test]
    fn noise_never_panics_and_splits_of_it_agree(
        bytes in noise(),
        lengths in prop::collection::vec(1_usize..30, 1..8),
    ) {
        let (whole, end) = parse(&[&bytes]);
        let (parts, end_of_parts) = parse(&cut(&bytes, &lengths));
        assert_eq!(whole, parts);
        assert_eq!(end.is_err(), end_of_parts.is_err());
    }
}

/// A parser that has seen the announcement of a value of 32 MiB.
fn amid_long_value(memory: &RequestMemory) -> Parser {
    let mut parser = Parser::new();
    parser.set_memory(memory);
    parser.allow_long_values(true);
    let mut head = BytesMut::from("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$33554432\r\n");
    assert_eq!(parser.next(&mut head, 1 << 20), Ok(None));
    parser
}

#[test]
fn only_bytes_that_arrived_reserve_memory() {
    let memory = RequestMemory::new(1 << 30);
    let mut parser = amid_long_value(&memory);
    assert_eq!(memory.used(), 0);
    assert_eq!(parser.next(&mut BytesMut::zeroed(8 << 20), 1 << 20), Ok(None));
    assert_eq!(memory.used() >> 20, 16);
}

#[test]
fn exhausted_budget_skips_rest_of_argument() {
    let memory = RequestMemory::new(1 << 30);
    let mut parser = amid_long_value(&memory);
    assert_eq!(parser.next(&mut BytesMut::zeroed(8 << 20), 1 << 20), Ok(None));
    let mut other = memory.reservation();
    other.force(1 << 30);
    let mut rest = BytesMut::zeroed(24 << 20);
    rest.extend_from_slice(b"\r\nPING\r\n");
    let command = parser.next(&mut rest, 1 << 20).unwrap().unwrap();
    assert_eq!(command.rejected, Some(Rejection::Exhausted));
    assert_eq!(rest, "PING\r\n");
    assert_eq!(memory.used(), other.bytes());
}

#[test]
fn unfinished_commands_share_a_budget_that_large_requests_do_not_touch() {
    let memory = RequestMemory::new(128 << 20);
    let mut large = memory.reservation();
    large.force(128 << 20);
    let upload = || {
        let mut parser = Parser::new();
        parser.set_memory(&memory);
        let mut input = BytesMut::from("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1048576\r\n");
        input.extend_from_slice(&vec![0; 1 << 20]);
        assert_eq!(parser.next(&mut input, 1 << 20), Ok(None));
        parser
    };
    let mut parsers = Vec::from_iter((0..40).map(|_| upload()));
    assert_eq!(memory.unfinished().used(), 32 << 20);
    assert!(parsers[0].unfinished().is_contended());
    let finish = |parser: &mut Parser| parser.next(&mut "\r\n".into(), 1 << 20).unwrap().unwrap();
    let rejected = Vec::from_iter(parsers.iter_mut().map(|parser| finish(parser).rejected));
    assert_eq!(rejected, [vec![None; 32], vec![Some(Rejection::Exhausted); 8]].concat());
    assert_eq!(memory.unfinished().used(), 0);
}
