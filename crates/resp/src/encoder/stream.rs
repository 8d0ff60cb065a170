//! Large replies, which are encoded only as fast as the client reads them.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use kvorum_core::{Frame, Token, Tokens};

use super::{Encoder, Version};

/// How much is encoded at once.
const CHUNK_BYTES: usize = 256 << 10;

/// The output that precedes an encoder's buffer.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// What goes to the socket next.
    head: Encoder,
    pieces: VecDeque<(Piece, usize)>,
    /// The weight of the pieces.
    bytes: usize,
}

#[derive(Debug)]
enum Piece {
    Encoded(Bytes),
    Frame(Tokens, Version),
}

impl Stream {
    /// Appends what was encoded before a frame, and that frame.
    pub(super) fn push(&mut self, before: Bytes, frame: Frame, weight: usize, version: Version) {
        let len = before.len();
        self.bytes += len + weight;
        self.pieces.push_back((Piece::Encoded(before), len));
        self.pieces.push_back((Piece::Frame(Tokens::new(vec![frame]), version), weight));
    }

    /// The bytes that it holds. A frame counts in full until its end.
    pub(super) fn len(&self) -> usize {
        self.bytes + self.head.buffer.len()
    }

    /// The next bytes for the socket; none once all are written.
    pub(super) fn head(&mut self) -> &mut BytesMut {
        let is_drained = self.head.buffer.is_empty();
        while is_drained
            && self.head.buffer.len() < CHUNK_BYTES
            && let Some((piece, weight)) = self.pieces.front_mut()
        {
            match piece {
                Piece::Encoded(bytes) if !bytes.is_empty() => {
                    self.head.encoded(&bytes.split_to(bytes.len().min(CHUNK_BYTES)));
                    continue;
                }
                Piece::Encoded(_) => {}
                Piece::Frame(tokens, version) => match tokens.next() {
                    // Its weight stays with the frame.
                    Some(Token::Leaf(Frame::Bulk(bytes))) if bytes.len() > CHUNK_BYTES => {
                        self.head.length(b'$', bytes.len());
                        self.pieces.push_front((Piece::Encoded(Bytes::from_static(b"\r\n")), 0));
                        self.pieces.push_front((Piece::Encoded(bytes), 0));
                        continue;
                    }
                    Some(token) => {
                        self.head.version = *version;
                        self.head.token(&token);
                        continue;
                    }
                    None => {}
                },
            }
            self.bytes -= *weight;
            self.pieces.pop_front();
        }
        &mut self.head.buffer
    }
}
