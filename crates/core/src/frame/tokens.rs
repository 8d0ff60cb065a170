//! Takes frames apart piece by piece, so that a large reply is encoded over many turns.

use std::vec;

use bytes::{Bytes, BytesMut};

use super::Frame;

/// A piece of a frame.
#[derive(Debug, PartialEq, Eq)]
pub enum Token {
    /// A frame without children.
    Leaf(Frame),
    /// The beginning of a container with so many items or pairs. The frame is an empty one of its kind.
    Open(Frame, usize),
    /// The beginning of a pair, in a container of this kind.
    Pair(Frame),
}

/// The tokens of some frames, in the order in which they are encoded.
#[derive(Debug, Default)]
pub struct Tokens(Vec<Level>);

#[derive(Debug)]
enum Level {
    Items(vec::IntoIter<Frame>),
    Pairs(Frame, vec::IntoIter<(Frame, Frame)>),
    /// What is left of one pair.
    Pair(std::array::IntoIter<Frame, 2>),
}

impl Token {
    /// Appends its wire format. Together, the tokens of a frame give that of [`Frame::encode`].
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Token::Leaf(frame) => frame.encode(out),
            Token::Open(container, len) => container.encode_header(*len, out),
            Token::Pair(_) => {}
        }
    }

    /// The same, but returns the bytes of a bulk string instead of appending them.
    pub fn encode_head(self, out: &mut BytesMut) -> Bytes {
        if let Token::Leaf(Frame::Bulk(bytes)) = self {
            Frame::Bulk(Bytes::new()).encode_header(bytes.len(), out);
            return bytes;
        }
        self.encode(out);
        Bytes::new()
    }
}

impl Tokens {
    /// Those of these frames, one frame after the other.
    #[must_use]
    pub fn new(frames: Vec<Frame>) -> Tokens {
        Tokens(vec![Level::Items(frames.into_iter())])
    }

    fn open(&mut self, mut frame: Frame) -> Token {
        let (level, len) = match &mut frame {
            Frame::Array(items) | Frame::Set(items) => {
                let len = items.len();
                (Level::Items(std::mem::take(items).into_iter()), len)
            }
            Frame::Map(pairs) | Frame::Pairs(pairs) | Frame::Keyed(pairs) => {
                let pairs = std::mem::take(pairs);
                let len = pairs.len();
                (Level::Pairs(frame.clone(), pairs.into_iter()), len)
            }
            _ => return Token::Leaf(frame),
        };
        self.0.push(level);
        Token::Open(frame, len)
    }
}

impl Iterator for Tokens {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        loop {
            let next = match self.0.last_mut()? {
                Level::Items(items) => items.next(),
                Level::Pair(pair) => pair.next(),
                Level::Pairs(container, pairs) => {
                    if let Some(pair) = pairs.next() {
                        let token = Token::Pair(container.clone());
                        self.0.push(Level::Pair(<[Frame; 2]>::from(pair).into_iter()));
                        return Some(token);
                    }
                    None
                }
            };
            match next {
                Some(frame) => return Some(self.open(frame)),
                None => drop(self.0.pop()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_encode_like_their_frames() {
        let pairs =
            vec![(Frame::OK, Frame::Set(vec![Frame::Null])), (Frame::Map(Vec::new()), Frame::OK)];
        let frames =
            vec![Frame::Array(vec![Frame::Keyed(pairs), Frame::Integer(7)]), Frame::NullArray];
        let mut whole = BytesMut::new();
        frames.iter().for_each(|frame| frame.encode(&mut whole));
        let mut pieces = BytesMut::new();
        Tokens::new(frames).for_each(|token| token.encode(&mut pieces));
        assert_eq!(pieces, whole);
    }
}
