//! Fuzz entry point for the request parser (`fuzz/README.md`). A test replays its corpus. The
//! target compiles this file and the parser without the rest of the crate.

use bytes::{BufMut, BytesMut};

use super::arg::Arg;
use super::parser::{Command, Parser};

/// Longer arguments are skipped. It is short, so that inputs are that long.
const MAX_VALUE: usize = 1000;

/// Reads what a client sends, at once and in pieces of the length that the first byte says: both must come
/// to the same. What was understood is written as an array of strings and read again.
///
/// # Panics
/// If something else comes out, or the parser holds more than it was sent.
pub fn commands(input: &[u8]) {
    let Some((len, bytes)) = input.split_first() else { return };
    let (whole, is_broken) = parse(&[bytes], MAX_VALUE);
    let pieces: Vec<&[u8]> = bytes.chunks(usize::from(len % 32) + 1).collect();
    assert_eq!(parse(&pieces, MAX_VALUE), (whole.clone(), is_broken));
    // The words of a line may be longer than the strings of an array.
    let written: Vec<u8> = whole.iter().flat_map(written).collect();
    let (again, is_broken) = parse(&[&written], bytes.len());
    assert!(
        !is_broken && again.iter().map(|(args, _)| args).eq(whole.iter().map(|(args, _)| args))
    );
}

/// The arguments of each command and whether it was rejected; and whether the connection is at its end.
fn parse(pieces: &[&[u8]], max_value: usize) -> (Vec<(Vec<Arg>, bool)>, bool) {
    let mut parser = Parser::new();
    let mut input = BytesMut::new();
    let mut commands = Vec::new();
    let mut sent = 0;
    for piece in pieces {
        input.put_slice(piece);
        sent += piece.len();
        loop {
            match parser.next(&mut input, max_value) {
                Ok(Some(Command { args, rejected })) => commands.push((args, rejected.is_some())),
                Ok(None) => break,
                Err(_) => return (commands, true),
            }
        }
        // An argument takes at least four bytes on its way, and counts for 48.
        assert!(parser.held() + input.len() <= 13 * sent, "it holds {} bytes", parser.held());
    }
    (commands, false)
}

fn written((args, _): &(Vec<Arg>, bool)) -> Vec<u8> {
    let mut out = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        out.put_slice(format!("${}\r\n", arg.len()).as_bytes());
        out.put_slice(arg.as_slice());
        out.put_slice(b"\r\n");
    }
    out
}

#[cfg(test)]
#[test]
fn the_corpus_of_commands_holds() {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus/resp_commands");
    let files = std::fs::read_dir(corpus).unwrap();
    let inputs = files.map(|file| std::fs::read(file.unwrap().path()).unwrap());
    assert!(inputs.map(|input| commands(&input)).count() > 0);
}
