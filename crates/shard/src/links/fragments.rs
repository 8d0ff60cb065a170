//! Cuts a forwarded request or reply that no frame may hold into fragments, and joins them again.
//!
//! Fragments take only a part of the send window, so other messages pass between them. Joined, they
//! are an envelope, perhaps followed by the frames of its command replies: those are taken out of a
//! large reply and encoded as the window moves, so that no turn copies them all.

use std::collections::VecDeque;

use bytes::BytesMut;
use kvorum_core::{Answer, Frame, Outcome, Output, Reply, RequestLimits, Tokens};
use kvorum_replication::Ticket;
use kvorum_replication::wire::WireError;

use crate::wire::Envelope;

/// The longest envelope that is joined. Encoding may take more than a reply's weight.
const MAX_BYTES: usize = 2 * RequestLimits::LARGEST.reply;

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
    /// The bytes that come next, and the frames that follow them.
    encoded: BytesMut,
    frames: Tokens,
    sent: usize,
    /// The memory that it holds.
    weight: usize,
}

impl Fragments {
    /// Queues an encoded envelope.
    pub(super) fn push(&mut self, subject: Subject, encoded: BytesMut) {
        let weight = encoded.len();
        let frames = Tokens::default();
        self.outgoing.push_back(Outgoing { subject, encoded, frames, sent: 0, weight });
    }

    /// Queues a reply of this weight.
    pub(super) fn push_reply(&mut self, id: Ticket, mut outcome: Outcome<Reply>, weight: usize) {
        let take = |frame: &mut Frame| std::mem::replace(frame, Frame::Null);
        let frames = Tokens::new(command_frames(&mut outcome).into_iter().map(take).collect());
        let mut encoded = BytesMut::new();
        Envelope::Forwarded { id, outcome }.encode(&mut encoded);
        let subject = Subject::Reply(id);
        self.outgoing.push_back(Outgoing { subject, encoded, frames, sent: 0, weight });
    }

    pub(super) fn subjects(&self) -> impl Iterator<Item = Subject> {
        self.outgoing.iter().map(|outgoing| outgoing.subject)
    }

    pub(super) fn bytes(&self) -> usize {
        self.incoming.len() + self.outgoing.iter().map(|outgoing| outgoing.weight).sum::<usize>()
    }

    /// The next fragment, of up to `most` bytes.
    pub(super) fn pop(&mut self, most: usize) -> Option<Envelope> {
        let Outgoing { encoded, frames, sent, .. } = self.outgoing.front_mut()?;
        // A byte beyond the fragment shows that it is not the last.
        while encoded.len() <= most
            && let Some(token) = frames.next()
        {
            token.encode(encoded);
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
    let mut envelope = Envelope::decode(input)?;
    if let Envelope::Forwarded { outcome, .. } = &mut envelope
        && !input.is_empty()
    {
        for frame in command_frames(outcome) {
            *frame = Frame::decode(input)?;
        }
    }
    if Subject::of(&envelope).is_none() || !input.is_empty() {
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
    fn lost_fragment_costs_only_its_envelope() {
        let reply = |id| Envelope::Forwarded { id: Ticket(id), outcome: outcome() };
        let mut sender = Fragments::default();
        sender.push_reply(Ticket(1), outcome(), 1);
        sender.push_reply(Ticket(2), outcome(), 1);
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
