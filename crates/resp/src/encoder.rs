//! Writes replies in RESP2 or RESP3 (Redis serialization protocol specification).

mod stream;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::{Frame, Token};

use self::stream::Stream;

/// A reply of more bytes than this is streamed.
pub(crate) const STREAMED_BYTES: usize = 1 << 20;

/// The version of the protocol a client speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Version {
    /// The one every connection begins with.
    #[default]
    Resp2,
    /// After `HELLO 3`.
    Resp3,
}

impl Version {
    /// Its number.
    pub(crate) const fn number(self) -> i64 {
        match self {
            Version::Resp2 => 2,
            Version::Resp3 => 3,
        }
    }
}

/// A buffer of replies.
#[derive(Debug, Default)]
pub(crate) struct Encoder {
    /// Large replies, and all that precedes the last of them.
    stream: Option<Box<Stream>>,
    buffer: BytesMut,
    /// The version in which replies are written from now on.
    pub(crate) version: Version,
}

impl Encoder {
    /// The bytes written so far.
    pub(crate) const fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// The bytes that go to the socket next. It is empty only if nothing waits.
    pub(crate) fn output(&mut self) -> &mut BytesMut {
        self.stream.take_if(|stream| stream.head().is_empty());
        match &mut self.stream {
            Some(stream) => stream.head(),
            None => &mut self.buffer,
        }
    }

    /// How many bytes wait.
    pub(crate) fn len(&self) -> usize {
        self.buffer.len() + self.stream.as_ref().map_or(0, |stream| stream.len())
    }

    /// How many of them are not in [`Encoder::output`] yet, at most.
    pub(crate) fn streamed_len(&self) -> usize {
        if self.stream.is_some() { self.len() } else { 0 }
    }

    /// As [`Encoder::frame`], but a large one is encoded bit by bit in [`Encoder::output`].
    pub(crate) fn stream(&mut self, frame: Frame) {
        let weight = frame.weight();
        if weight <= STREAMED_BYTES {
            return self.frame(&frame);
        }
        let before = self.take();
        self.stream.get_or_insert_default().push(before, frame, weight, self.version);
    }

    /// Adds a reply that was encoded before.
    pub(crate) fn encoded(&mut self, reply: &[u8]) {
        self.buffer.put_slice(reply);
    }

    /// A reply from `kvorum_commands`. Line ends in a status or an error become spaces.
    pub(crate) fn frame(&mut self, frame: &Frame) {
        let resp3 = self.version == Version::Resp3;
        match frame {
            Frame::Null => self.null(),
            Frame::NullArray => self.null_array(),
            Frame::Simple(text) => self.line(b'+', text),
            Frame::Error(text) => self.line(b'-', text),
            Frame::Integer(number) => self.integer(*number),
            Frame::Boolean(yes) => self.boolean(*yes),
            Frame::Double(text) if resp3 => self.line(b',', text),
            Frame::BigNumber(digits) if resp3 => self.line(b'(', digits),
            Frame::Bulk(bytes) | Frame::Double(bytes) | Frame::BigNumber(bytes) => self.bulk(bytes),
            Frame::Verbatim(text) if resp3 => {
                self.length(b'=', text.len());
                self.buffer.put_slice(text);
                self.line_end();
            }
            Frame::Verbatim(text) => self.bulk(text.get("txt:".len()..).unwrap_or_default()),
            Frame::Array(items) | Frame::Set(items) => {
                self.open(frame, items.len());
                items.iter().for_each(|item| self.item(item));
            }
            Frame::Map(pairs) | Frame::Pairs(pairs) | Frame::Keyed(pairs) => {
                self.open(frame, pairs.len());
                for (key, value) in pairs {
                    self.open_pair(frame);
                    self.item(key);
                    self.item(value);
                }
            }
        }
    }

    /// As [`Encoder::frame`], without its cost for the bulk strings of which long replies consist.
    #[inline]
    fn item(&mut self, frame: &Frame) {
        if let Frame::Bulk(bytes) = frame { self.bulk(bytes) } else { self.frame(frame) }
    }

    /// A short text such as `OK`, without line ends.
    pub(crate) fn simple(&mut self, text: &str) {
        self.buffer.extend_from_slice(b"+");
        self.buffer.extend_from_slice(text.as_bytes());
        self.line_end();
    }

    /// An error: a code in capitals and a text. Line ends in the text become spaces.
    pub(crate) fn error(&mut self, code: &str, text: &str) {
        self.buffer.put_u8(b'-');
        self.buffer.put_slice(code.as_bytes());
        self.line(b' ', text);
    }

    /// An integer.
    pub(crate) fn integer(&mut self, number: i64) {
        self.header(b':', number);
    }

    /// A count as an integer.
    pub(crate) fn count(&mut self, number: u64) {
        self.integer(i64::try_from(number).unwrap_or(i64::MAX));
    }

    /// A string of bytes.
    pub(crate) fn bulk(&mut self, bytes: &[u8]) {
        self.length(b'$', bytes.len());
        self.buffer.reserve(bytes.len() + 2);
        self.buffer.extend_from_slice(bytes);
        self.line_end();
    }

    /// A text for people: a bulk string, in RESP3 marked as plain text.
    pub(crate) fn text(&mut self, text: &str) {
        match self.version {
            Version::Resp2 => self.bulk(text.as_bytes()),
            Version::Resp3 => {
                self.length(b'=', text.len() + 4);
                self.buffer.put_slice(b"txt:");
                self.buffer.put_slice(text.as_bytes());
                self.line_end();
            }
        }
    }

    /// The absence of a value.
    pub(crate) fn null(&mut self) {
        self.buffer.put_slice(match self.version {
            Version::Resp2 => b"$-1\r\n",
            Version::Resp3 => b"_\r\n",
        });
    }

    /// The absence of an array.
    pub(crate) fn null_array(&mut self) {
        self.buffer.put_slice(match self.version {
            Version::Resp2 => b"*-1\r\n",
            Version::Resp3 => b"_\r\n",
        });
    }

    /// The beginning of an array of so many items.
    pub(crate) fn array(&mut self, items: usize) {
        self.length(b'*', items);
    }

    /// The beginning of a map of so many pairs; in RESP2 an array of keys and values in turn.
    pub(crate) fn map(&mut self, pairs: usize) {
        match self.version {
            Version::Resp2 => self.length(b'*', 2 * pairs),
            Version::Resp3 => self.length(b'%', pairs),
        }
    }

    /// The beginning of a set of so many items; in RESP2 an array.
    pub(crate) fn set(&mut self, items: usize) {
        match self.version {
            Version::Resp2 => self.length(b'*', items),
            Version::Resp3 => self.length(b'~', items),
        }
    }

    /// A number with decimals, as it is to be read; in RESP2 a string.
    pub(crate) fn double(&mut self, text: &str) {
        match self.version {
            Version::Resp2 => self.bulk(text.as_bytes()),
            Version::Resp3 => self.line(b',', text),
        }
    }

    /// An integer of any size in decimal; in RESP2 a string.
    pub(crate) fn big_number(&mut self, digits: &str) {
        match self.version {
            Version::Resp2 => self.bulk(digits.as_bytes()),
            Version::Resp3 => self.line(b'(', digits),
        }
    }

    /// Yes or no; in RESP2 1 or 0.
    pub(crate) fn boolean(&mut self, yes: bool) {
        match self.version {
            Version::Resp2 => self.integer(i64::from(yes)),
            Version::Resp3 => self.line(b'#', if yes { "t" } else { "f" }),
        }
    }

    /// The beginning of so many attributes of the reply behind them. RESP2 has none.
    pub(crate) fn attribute(&mut self, pairs: usize) {
        self.length(b'|', pairs);
    }

    /// The beginning of a message of so many items that is no reply. RESP2 has none.
    pub(crate) fn push(&mut self, items: usize) {
        self.length(b'>', items);
    }

    /// Takes everything written so far.
    pub(crate) fn take(&mut self) -> Bytes {
        self.buffer.split().freeze()
    }

    fn token(&mut self, token: &Token) {
        match token {
            Token::Leaf(frame) => self.frame(frame),
            Token::Open(container, len) => self.open(container, *len),
            Token::Pair(container) => self.open_pair(container),
        }
    }

    /// The beginning of a container like this one, with so many items or pairs.
    fn open(&mut self, container: &Frame, len: usize) {
        match container {
            Frame::Set(_) => self.set(len),
            Frame::Map(_) | Frame::Pairs(_) | Frame::Keyed(_) if !self.nests_pairs(container) => {
                self.map(len);
            }
            _ => self.array(len),
        }
    }

    fn open_pair(&mut self, container: &Frame) {
        if self.nests_pairs(container) {
            self.array(2);
        }
    }

    /// Whether a container is an array of pairs in this version, and not a map.
    const fn nests_pairs(&self, container: &Frame) -> bool {
        matches!(
            (container, self.version),
            (Frame::Pairs(_), Version::Resp3) | (Frame::Keyed(_), Version::Resp2)
        )
    }

    fn line(&mut self, kind: u8, text: impl AsRef<[u8]>) {
        let on_one_line = |&byte: &u8| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte };
        self.buffer.put_u8(kind);
        self.buffer.extend(text.as_ref().iter().map(on_one_line));
        self.line_end();
    }

    #[inline]
    fn length(&mut self, kind: u8, len: usize) {
        self.header(kind, i64::try_from(len).unwrap_or(i64::MAX));
    }

    /// A kind and a number in decimal. Unlike the `put_` methods, `extend_from_slice` is inlined.
    #[inline]
    fn header(&mut self, kind: u8, number: i64) {
        match u8::try_from(number) {
            Ok(digit @ ..10) => self.buffer.extend_from_slice(&[kind, b'0' + digit, b'\r', b'\n']),
            _ => {
                self.buffer.extend_from_slice(&[kind]);
                self.buffer.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
                self.line_end();
            }
        }
    }

    #[inline]
    fn line_end(&mut self) {
        self.buffer.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(version: Version, write: impl FnOnce(&mut Encoder)) -> String {
        let mut encoder = Encoder { version, ..Encoder::default() };
        write(&mut encoder);
        encoder.take().escape_ascii().to_string()
    }

    #[test]
    fn numbers_are_written_in_decimal() {
        for number in [0, 1, 9, 10, -1, 1234, i64::MAX, i64::MIN] {
            let text = written(Version::Resp2, |out| out.integer(number));
            assert_eq!(text, format!(":{number}\\r\\n"));
        }
    }

    #[test]
    fn nulls_maps_and_text_follow_resp_version() {
        let write = |out: &mut Encoder| {
            out.map(1);
            out.null();
            out.text("a");
            out.set(0);
            out.null_array();
        };
        assert_eq!(written(Version::Resp2, write), r"*2\r\n$-1\r\n$1\r\na\r\n*0\r\n*-1\r\n");
        assert_eq!(written(Version::Resp3, write), r"%1\r\n_\r\n=5\r\ntxt:a\r\n~0\r\n_\r\n");
    }

    #[test]
    fn streamed_reply_keeps_its_bytes_and_its_place() {
        let pair = (Frame::Bulk(vec![b'k'; 1000].into()), Frame::Set(vec![Frame::Null]));
        let long = Frame::Bulk(vec![b'v'; STREAMED_BYTES].into());
        let large = Frame::Array(vec![
            Frame::Pairs(vec![pair.clone(); 2000]),
            long,
            Frame::Keyed(vec![pair]),
        ]);
        for version in [Version::Resp2, Version::Resp3] {
            let mut whole = Encoder { version, ..Encoder::default() };
            let mut streamed = Encoder { version, ..Encoder::default() };
            for frame in [Frame::OK, large.clone(), Frame::Integer(1), large.clone(), Frame::OK] {
                whole.frame(&frame);
                streamed.stream(frame);
            }
            let mut sent = BytesMut::new();
            while !streamed.output().is_empty() {
                assert!(streamed.output().len() < STREAMED_BYTES / 2);
                sent.extend_from_slice(&streamed.output().split());
            }
            assert!(sent == whole.take() && streamed.len() == 0);
        }
    }

    #[test]
    fn an_error_stays_on_one_line() {
        let text = written(Version::Resp2, |out| out.error("ERR", "a\r\nb"));
        assert_eq!(text, r"-ERR a  b\r\n");
        let frame = Frame::Array(vec![Frame::simple("a\r\n+b"), Frame::Error("E\n-x".into())]);
        assert_eq!(written(Version::Resp3, |out| out.frame(&frame)), r"*2\r\n+a  +b\r\n-E -x\r\n");
    }

    #[test]
    fn frames_take_the_shape_of_each_version() {
        let pairs = || vec![(Frame::Boolean(true), Frame::double(0.5))];
        for (frame, resp2, resp3) in [
            (Frame::Map(pairs()), "*2 :1 $3 0.5", "%1 #t ,0.5"),
            (Frame::Pairs(pairs()), "*2 :1 $3 0.5", "*1 *2 #t ,0.5"),
            (Frame::Keyed(pairs()), "*1 *2 :1 $3 0.5", "%1 #t ,0.5"),
            (Frame::Set(vec![Frame::BigNumber("7".into())]), "*1 $1 7", "~1 (7"),
            (Frame::Verbatim("txt:a".into()), "$1 a", "=5 txt:a"),
        ] {
            for (version, expected) in [(Version::Resp2, resp2), (Version::Resp3, resp3)] {
                let text = written(version, |out| out.frame(&frame)).replace(r"\r\n", " ");
                assert_eq!(text.trim_end(), expected);
            }
        }
    }
}
