//! Frames and requests that have left the inbox and wait for space in the open log frame.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Mono, NodeId, Request};
use kvorum_shard::Class;

use super::callers::Caller;
use crate::inbox;

/// About how many bytes of log a record takes besides its key and value.
const RECORD_OVERHEAD: usize = 96;

/// How long a frame of a peer waits for an index that does not keep up: it may bring what tells that the
/// peer is there, and the answers that others wait for.
const FRAME_TIMEOUT: Duration = Duration::from_millis(250);

/// Data frames may exceed the capacity by one part in this many, so that heartbeats are still
/// handled while bulk data waits for a sync.
const RESERVE_SHARE: usize = 16;

/// A frame of a peer.
pub(super) struct ReceivedFrame {
    pub(super) from: NodeId,
    /// The number of the connection it was read from.
    pub(super) epoch: u64,
    pub(super) body: Bytes,
    /// Not later than it was read.
    pub(super) arrived: Mono,
}

/// The next item for the shard. A request carries a lower bound of its arrival time.
pub(super) enum Next {
    Frame(ReceivedFrame),
    Request(Caller, Request, Mono),
}

/// See [`Backlog::next_cost`].
#[derive(Clone, Copy)]
pub(super) struct Cost {
    pub(super) total: usize,
    pub(super) next: usize,
}

/// FIFO queues of frames and requests. Frames go first, because requests in flight wait for them.
pub(super) struct Backlog {
    data: VecDeque<ReceivedFrame>,
    bulk: VecDeque<ReceivedFrame>,
    requests: VecDeque<(Caller, Request, Mono)>,
    /// About how many bytes of the open frame of the log are filled.
    filled: usize,
    /// How many may be.
    capacity: usize,
    /// Bytes of data frames among `filled`.
    data_filled: usize,
}

impl Backlog {
    pub(super) const fn new(capacity: usize) -> Backlog {
        Backlog {
            data: VecDeque::new(),
            bulk: VecDeque::new(),
            requests: VecDeque::new(),
            filled: 0,
            capacity,
            data_filled: 0,
        }
    }

    pub(super) fn push_frame(&mut self, class: Class, frame: ReceivedFrame) {
        match class {
            Class::Data => self.data.push_back(frame),
            Class::Bulk => self.bulk.push_back(frame),
        }
    }

    /// Data frames overtake bulk frames, but each log frame starts with the oldest: neither starves.
    fn next_frame(&self) -> Option<(Class, &ReceivedFrame)> {
        match (self.data.front(), self.bulk.front()) {
            (Some(data), Some(bulk)) if self.filled == 0 && bulk.arrived < data.arrived => {
                Some((Class::Bulk, bulk))
            }
            (Some(data), _) => Some((Class::Data, data)),
            (None, bulk) => Some((Class::Bulk, bulk?)),
        }
    }

    pub(super) fn push_request(&mut self, caller: Caller, request: Request, arrived: Mono) {
        self.requests.push_back((caller, request, arrived));
    }

    /// Whether no request waits.
    pub(super) fn has_no_requests(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether something waits for the open frame of the log to be sealed.
    pub(super) fn waits(&self) -> bool {
        self.next_frame().is_some() || !self.requests.is_empty()
    }

    /// About how many bytes of records the open frame of the log has to hold with what is next, and how
    /// many of them what is next writes; nothing if nothing waits or that is too much. What writes none
    /// never waits for room.
    pub(super) fn next_cost(&self) -> Option<Cost> {
        let (class, frame) =
            self.next_frame().map(|(class, frame)| (class, frame_cost(&frame.body))).unzip();
        let reserved = |next| {
            class == Some(Class::Data) && self.data_filled + next <= self.capacity / RESERVE_SHARE
        };
        let request = self.requests.front().map(|(_, request, _)| request_cost(request));
        match frame.or(request)? {
            0 => Some(Cost { total: 0, next: 0 }),
            next if self.filled == 0 || self.filled + next <= self.capacity || reserved(next) => {
                Some(Cost { total: self.filled + next, next })
            }
            _ => None,
        }
    }

    /// Until when what is next waits if an index does not keep up until then. What writes nothing does
    /// not wait.
    pub(super) fn hold(&self, crowded_until: Mono) -> Option<Mono> {
        if let Some((_, frame)) = self.next_frame() {
            return Some(crowded_until.min(frame.arrived + FRAME_TIMEOUT));
        }
        let (_, request, _) = self.requests.front()?;
        request.op.is_write().then_some(crowded_until)
    }

    /// Takes what is next, if it fits, and how much the inbox counts for it.
    pub(super) fn next(&mut self) -> Option<(Next, usize)> {
        self.next_cost()?;
        if let Some((class, _)) = self.next_frame() {
            let frame = match class {
                Class::Data => self.data.pop_front()?,
                Class::Bulk => self.bulk.pop_front()?,
            };
            if class == Class::Data {
                self.data_filled += frame_cost(&frame.body);
            }
            self.filled += frame_cost(&frame.body);
            let weight = frame.body.len();
            return Some((Next::Frame(frame), weight));
        }
        let (caller, request, arrived) = self.requests.pop_front()?;
        self.filled += request_cost(&request);
        let weight = inbox::weight(&request);
        Some((Next::Request(caller, request, arrived), weight))
    }

    /// The open frame of the log is empty again. Returns about how many bytes it held.
    pub(super) fn sealed(&mut self) -> usize {
        self.data_filled = 0;
        std::mem::take(&mut self.filled)
    }
}

/// About how many bytes of log a request takes.
fn request_cost(request: &Request) -> usize {
    let op = &request.op;
    if op.is_write() { op.weight() + RECORD_OVERHEAD * op.parts().len() } else { 0 }
}

/// How many bytes of log the records of a peer's frame take at most: in the log they are a little
/// longer than on the wire.
fn frame_cost(body: &Bytes) -> usize {
    body.len() + body.len() / 2
}

#[cfg(test)]
mod tests {
    use kvorum_core::{Identity, KeyspaceId, Op};

    use super::*;
    use crate::protocol::{CallId, ConnectionId};

    fn request(op: Op) -> Request {
        Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId::DEFAULT,
            op,
            consistency: None,
            min_version: None,
            key: None,
            deadline: Mono(0),
        }
    }

    fn put(bytes: usize) -> Request {
        let key = Bytes::from_static(b"k");
        let value = Bytes::from(vec![0; bytes]);
        request(Op::Put { key, value, expiry: kvorum_core::Expiry::Never, tag: 0 })
    }

    fn caller() -> Caller {
        Caller::Session { connection: ConnectionId::default(), call: CallId(1) }
    }

    fn frame(bytes: usize) -> ReceivedFrame {
        let from = NodeId::new(2).unwrap();
        ReceivedFrame { from, epoch: 1, body: Bytes::from(vec![0; bytes]), arrived: Mono(0) }
    }

    #[test]
    fn small_frames_overtake_bulk_frames_without_starving_them() {
        let mut backlog = Backlog::new(1000);
        (0..3).for_each(|_| backlog.push_frame(Class::Bulk, frame(2000)));
        for _ in 0..3 {
            backlog.push_frame(Class::Data, ReceivedFrame { arrived: Mono(1), ..frame(20) });
            let taken = std::iter::from_fn(|| backlog.next()).map(|(_, bytes)| bytes);
            assert_eq!(taken.collect::<Vec<_>>(), [2000, 20]);
            backlog.sealed();
        }
    }

    #[test]
    fn an_index_that_does_not_keep_up_holds_writes_and_frames_for_a_moment() {
        let crowded = Mono(0) + Duration::from_secs(9);
        let mut backlog = Backlog::new(1000);
        assert_eq!(backlog.hold(crowded), None);
        backlog.push_request(caller(), put(10), Mono(0));
        assert_eq!(backlog.hold(crowded), Some(crowded));
        backlog.push_frame(Class::Data, frame(10));
        assert_eq!(backlog.hold(crowded), Some(Mono(0) + FRAME_TIMEOUT));
        let mut reads = Backlog::new(1000);
        let get = Op::Get { key: Bytes::from_static(b"k"), want: kvorum_core::Want::Header };
        reads.push_request(caller(), request(get), Mono(0));
        assert_eq!(reads.hold(crowded), None);
    }

    #[test]
    fn what_does_not_fit_waits_for_the_next_frame_of_the_log() {
        let mut backlog = Backlog::new(1000);
        backlog.push_request(caller(), put(5000), Mono(0));
        backlog.push_request(caller(), put(10), Mono(0));
        backlog.push_request(
            caller(),
            request(Op::Delete { key: Bytes::from_static(b"k") }),
            Mono(0),
        );
        assert!(backlog.next().is_some(), "one that is too large for any frame goes alone");
        assert!(backlog.next().is_none());
        backlog.sealed();
        assert!(backlog.next().is_some() && backlog.next().is_some());
        assert!(backlog.has_no_requests());
    }

    #[test]
    fn frames_of_peers_come_before_requests() {
        let mut backlog = Backlog::new(1000);
        backlog.push_request(caller(), put(10), Mono(0));
        backlog.push_frame(Class::Data, frame(400));
        backlog.push_frame(Class::Data, frame(400));
        assert!(matches!(backlog.next(), Some((Next::Frame(_), 400))));
        assert!(backlog.next().is_none(), "a request does not overtake a frame");
        backlog.sealed();
        assert!(matches!(backlog.next(), Some((Next::Frame(_), 400))));
        assert!(matches!(backlog.next(), Some((Next::Request(..), _))));
    }
}
