//! Cuts a forwarded request or reply that no frame may hold into fragments, and joins them again.
//!
//! Fragments take only a part of the send window, so other messages pass between them.
//! Long values and the frames of command replies are taken out of the envelope and encoded as the window
//! moves, so that no turn copies them all. Joined, the fragments are:
//!
//! ```text
//! size hint varint | count varint | (index of a long value varint | length varint | bytes)* |
//! envelope | frames, if they were taken out
//! ```

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use kvorum_core::codec::{get_bytes, get_size, put_size};
use kvorum_core::{Answer, Frame, Outcome, Output, Reply, RequestLimits, Tokens};
use kvorum_replication::Ticket;
use kvorum_replication::wire::WireError;

use super::long_values;
use crate::wire::Envelope;

/// The longest envelope that is joined. Encoding may take more than a reply's weight.
const MAX_BYTES: usize = 2 * RequestLimits::LARGEST.reply;
/// A longer value is taken out of its envelope.
const LONG_BYTES: usize = 1 << 20;

/// What a fragmented envelope carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// A request that this node waits for under this ticket.
    Request(Ticket),
    /// The reply to a request that the peer waits for under this id.
    Reply(Ticket),
}

impl Subject {
    pub(super) const fn of(envelope: &Envelope) -> Option<Subject> {
        match envelope {
            Envelope::Forward { id, .. } => Some(Subject::Request(*id)),
            Envelope::Forwarded { id, .. } => Some(Subject::Reply(*id)),
            _ => None,
        }
    }
}

/// The fragmented envelopes of one link. The node's [`RequestMemory`](kvorum_core::RequestMemory)
/// counts their bytes, and refuses large requests while it is exhausted.
#[derive(Debug, Default)]
pub(super) struct Fragments {
    outgoing: VecDeque<Outgoing>,
    incoming: BytesMut,
}

#[derive(Debug)]
struct Outgoing {
    subject: Subject,
    /// The bytes that come next, and the pieces and frames that follow them.
    encoded: BytesMut,
    pieces: VecDeque<Bytes>,
    frames: Tokens,
    sent: usize,
    /// The memory that it holds.
    weight: usize,
}

impl Fragments {
    /// Queues an encoded envelope.
    pub(super) fn push(&mut self, subject: Subject, encoded: BytesMut) {
        let weight = encoded.len();
        self.queue(subject, Vec::new(), encoded, Tokens::default(), weight);
    }

    /// Queues a request or reply of this weight.
    pub(super) fn push_large(&mut self, subject: Subject, mut envelope: Envelope, weight: usize) {
        let mut frames = Vec::new();
        if let Envelope::Forwarded { outcome, .. } = &mut envelope {
            let take = |frame: &mut Frame| std::mem::replace(frame, Frame::Null);
            frames.extend(command_frames(outcome).into_iter().map(take));
        }
        let mut values = Vec::new();
        let mut index = 0;
        long_values::visit(&mut envelope, &mut |value| {
            if value.len() > LONG_BYTES {
                values.push((index, std::mem::take(value)));
            }
            index += 1;
        });
        let mut encoded = BytesMut::new();
        envelope.encode(&mut encoded);
        self.queue(subject, values, encoded, Tokens::new(frames), weight);
    }

    fn queue(
        &mut self,
        subject: Subject,
        values: Vec<(usize, Bytes)>,
        envelope: BytesMut,
        frames: Tokens,
        weight: usize,
    ) {
        let mut encoded = BytesMut::new();
        put_size(&mut encoded, weight + weight / 16);
        put_size(&mut encoded, values.len());
        let mut pieces = VecDeque::new();
        for (index, value) in values {
            let mut head = BytesMut::new();
            put_size(&mut head, index);
            put_size(&mut head, value.len());
            pieces.extend([head.freeze(), value]);
        }
        pieces.push_back(envelope.freeze());
        self.outgoing.push_back(Outgoing { subject, encoded, pieces, frames, sent: 0, weight });
    }

    pub(super) fn subjects(&self) -> impl Iterator<Item = Subject> {
        self.outgoing.iter().map(|outgoing| outgoing.subject)
    }

    pub(super) fn bytes(&self) -> usize {
        self.incoming.len() + self.outgoing.iter().map(|outgoing| outgoing.weight).sum::<usize>()
    }

    /// The next fragment, of up to `most` bytes.
    pub(super) fn pop(&mut self, most: usize) -> Option<Envelope> {
        let Outgoing { encoded, pieces, frames, sent, .. } = self.outgoing.front_mut()?;
        // A byte beyond the fragment shows that it is not the last.
        while encoded.len() <= most {
            let next = pieces.pop_front().or_else(|| Some(frames.next()?.encode_head(encoded)));
            let Some(mut piece) = next else { break };
            let len = piece.len().min((most + 1).saturating_sub(encoded.len()));
            encoded.extend_from_slice(piece.split_at(len).0);
            if len < piece.len() {
                piece.advance(len);
                pieces.push_front(piece);
            }
        }
        let bytes = encoded.split_to(most.min(encoded.len())).freeze();
        let offset = *sent;
        *sent += bytes.len();
        let is_last = encoded.is_empty();
        if is_last {
            self.outgoing.pop_front();
        }
        Some(Envelope::Fragment { offset, is_last, bytes })
    }

    /// Takes the fragments out of a frame's envelopes, and appends what they complete.
    ///
    /// # Errors
    /// What is wrong with them.
    pub(super) fn join(&mut self, frame: &mut Vec<Envelope>) -> Result<(), &'static str> {
        let is_fragment = |envelope: &mut Envelope| matches!(envelope, Envelope::Fragment { .. });
        for fragment in frame.extract_if(.., is_fragment).collect::<Vec<_>>() {
            let Envelope::Fragment { offset, is_last, bytes } = fragment else { continue };
            if offset.saturating_add(bytes.len()) > MAX_BYTES {
                return Err("a fragmented envelope is too long");
            }
            // An envelope that misses a fragment is lost like any other message.
            if offset != self.incoming.len() {
                self.incoming = BytesMut::new();
                if offset > 0 {
                    continue;
                }
            }
            if offset == 0 {
                // This saves the copies of growing. Pages that are not yet written take no memory.
                self.incoming.reserve(get_size(&mut bytes.clone()).unwrap_or(0).min(MAX_BYTES));
            }
            self.incoming.extend_from_slice(&bytes);
            if is_last {
                frame.push(decode(std::mem::take(&mut self.incoming)).map_err(|error| error.0)?);
            }
        }
        Ok(())
    }
}

fn decode(joined: BytesMut) -> Result<Envelope, WireError> {
    let input = &mut joined.freeze();
    get_size(input)?;
    let mut values = VecDeque::new();
    for _ in 0..get_size(input)? {
        let index = get_size(input)?;
        let value = Some(get_bytes(input)?).filter(|value| value.len() > LONG_BYTES);
        values.push_back((index, value.ok_or(WireError("a long value is short"))?));
    }
    let mut envelope = Envelope::decode(input)?;
    let mut index = 0;
    long_values::visit(&mut envelope, &mut |value| {
        if let Some((_, long)) = values.pop_front_if(|(at, _)| *at == index) {
            *value = long;
        }
        index += 1;
    });
    if let Envelope::Forwarded { outcome, .. } = &mut envelope
        && !input.is_empty()
    {
        for frame in command_frames(outcome) {
            *frame = Frame::decode(input)?;
        }
    }
    if Subject::of(&envelope).is_none() || !input.is_empty() || !values.is_empty() {
        return Err(WireError("fragments do not join to a request or reply"));
    }
    Ok(envelope)
}

/// The replies of the commands in an outcome, in order.
fn command_frames(outcome: &mut Outcome<Reply>) -> Vec<&mut Frame> {
    fn of_reply(reply: &mut Reply) -> Vec<&mut Frame> {
        match reply {
            Reply::Txn(answer) => of_answer(answer),
            Reply::Batch(replies) => replies.iter_mut().flat_map(of_reply).collect(),
            _ => Vec::new(),
        }
    }
    fn of_answer(answer: &mut Answer) -> Vec<&mut Frame> {
        let frames = answer.steps.iter_mut().flat_map(|done| match &mut done.output {
            Output::Command(reply) => vec![&mut reply.frame],
            Output::Txn(inner) => of_answer(inner),
            _ => Vec::new(),
        });
        frames.collect()
    }
    outcome.iter_mut().flat_map(of_reply).collect()
}

#[cfg(test)]
mod tests {
    use kvorum_core::{CommandReply, Done};

    use super::*;

    fn outcome() -> Outcome<Reply> {
        let frame = Frame::Array(vec![Frame::Bulk("element".into()); 20]);
        let reply = CommandReply {
            frame,
            blocked: None,
            published: Vec::new(),
            flushed: false,
            denied: None,
        };
        let output = Output::Command(Box::new(reply));
        let done = Done { existed: false, previous: None, version: None, output };
        Ok(Reply::Txn(Answer { held: true, steps: vec![done; 2] }))
    }

    #[test]
    fn long_values_are_copied_a_fragment_at_a_time() {
        let Ok(Reply::Txn(mut answer)) = outcome() else { panic!() };
        for len in [1, 2 << 20, 0, 3 << 20] {
            let output = Output::Value(vec![7; len].into());
            answer.steps.push(Done { existed: false, previous: None, version: None, output });
        }
        let mut outcome = Ok(Reply::Txn(answer));
        *command_frames(&mut outcome)[0] = Frame::Bulk(vec![8; 2 << 20].into());
        let reply = Envelope::Forwarded { id: Ticket(1), outcome };
        let mut sender = Fragments::default();
        sender.push_large(Subject::Reply(Ticket(1)), reply.clone(), 7 << 20);
        assert!(sender.outgoing[0].pieces.back().unwrap().len() < 1000);
        let mut frame = Vec::new();
        while let Some(fragment) = sender.pop(1 << 16) {
            assert!(sender.outgoing.iter().all(|one| one.encoded.len() < 16));
            frame.push(fragment);
        }
        assert_eq!(Fragments::default().join(&mut frame), Ok(()));
        assert!(frame == [reply]);
    }

    #[test]
    fn lost_fragment_costs_only_its_envelope() {
        let reply = |id| Envelope::Forwarded { id: Ticket(id), outcome: outcome() };
        let mut sender = Fragments::default();
        sender.push_large(Subject::Reply(Ticket(1)), reply(1), 1);
        sender.push_large(Subject::Reply(Ticket(2)), reply(2), 1);
        let mut encoded = BytesMut::new();
        reply(3).encode(&mut encoded);
        sender.push(Subject::Reply(Ticket(3)), encoded);
        let mut frame: Vec<_> = std::iter::from_fn(|| sender.pop(16)).collect();
        frame.remove(frame.len() / 2);
        let mut receiver = Fragments::default();
        assert_eq!(receiver.join(&mut frame), Ok(()));
        assert_eq!(frame, [reply(1), reply(3)]);
        assert_eq!(sender.bytes() + receiver.bytes(), 0);
    }
}
