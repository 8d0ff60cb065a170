//! The published messages that one peer has not acknowledged, kept to be resent on its next stream.

use std::collections::VecDeque;
use std::time::Duration;

use kvorum_core::{Mono, Publication};

use super::committed::MessageId;
use super::message::StreamItem;

/// How long both ends wait for a lost stream to be replaced.
pub(crate) const RESEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Beyond this the oldest messages are dropped. It is twice the send window.
const MAX_BYTES: usize = 16 << 20;

/// Messages with consecutive sequence numbers.
#[derive(Debug)]
pub(super) struct Backlog {
    /// The peer's process. Its successor has other subscribers, and is not sent these messages.
    process: u64,
    /// The sequence number of the first message.
    first: u64,
    messages: VecDeque<(Option<MessageId>, Publication)>,
    bytes: usize,
    /// The current stream, and the position in it after each message that it has carried.
    epoch: Option<u64>,
    positions: VecDeque<u64>,
    /// The peer knows that no further message follows.
    is_closed: bool,
    /// When to give up on a peer without a stream.
    expires: Option<Mono>,
}

impl Backlog {
    pub(super) const fn new(process: u64, first: u64) -> Backlog {
        Backlog {
            process,
            first,
            messages: VecDeque::new(),
            bytes: 0,
            epoch: None,
            positions: VecDeque::new(),
            is_closed: false,
            expires: None,
        }
    }

    pub(super) fn push(&mut self, id: Option<MessageId>, publication: Publication) {
        self.bytes += weight(&publication);
        self.messages.push_back((id, publication));
        self.is_closed = false;
        while self.bytes > MAX_BYTES && self.messages.len() > 1 {
            self.pop();
        }
    }

    /// Passes `send` what the stream with this epoch has not carried yet; it returns the position
    /// after each item. A `leaving` process adds that nothing follows.
    pub(super) fn send(
        &mut self,
        epoch: u64,
        leaving: bool,
        mut send: impl FnMut(StreamItem) -> u64,
    ) {
        self.expires = None;
        let process = self.process;
        if self.epoch.replace(epoch) != Some(epoch) {
            self.positions.clear();
            self.is_closed = false;
            send(StreamItem::Next { process, sequence: self.first, is_last: false });
        }
        let mut sequence = self.first + self.positions.len() as u64;
        for (id, publication) in self.messages.range(self.positions.len()..) {
            let item = StreamItem::Numbered {
                process,
                sequence,
                id: *id,
                publication: publication.clone(),
            };
            self.positions.push_back(send(item));
            sequence += 1;
        }
        if leaving && !std::mem::replace(&mut self.is_closed, true) {
            send(StreamItem::Next { process, sequence, is_last: true });
        }
    }

    /// Drops the messages that the peer has processed.
    pub(super) fn acknowledge(&mut self, epoch: u64, position: u64) {
        while self.epoch == Some(epoch)
            && self.positions.front().is_some_and(|end| *end <= position)
        {
            self.pop();
        }
    }

    /// Notes that the peer has no stream. Returns whether that has lasted too long.
    pub(super) fn has_expired(&mut self, now: Mono) -> bool {
        *self.expires.get_or_insert(now + RESEND_TIMEOUT) <= now
    }

    fn pop(&mut self) {
        if let Some((_, publication)) = self.messages.pop_front() {
            self.bytes -= weight(&publication);
            self.positions.pop_front();
            self.first += 1;
        }
    }
}

const fn weight(publication: &Publication) -> usize {
    size_of::<(Option<MessageId>, Publication)>() + size_of::<u64>() + publication.weight()
}
