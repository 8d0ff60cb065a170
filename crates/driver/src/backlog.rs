//! Frames and requests that wait for space in the open log frame.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{Mono, NodeId, Request};
use kvorum_shard::Class;

/// Bytes assumed for everything of a request that is neither key nor value: its place in the
/// queues, and what its front end keeps until it is answered.
const REQUEST_OVERHEAD: usize = 256;

/// About how many bytes of log a record takes besides its key and value.
const RECORD_OVERHEAD: usize = 96;

/// How long a frame of a peer waits for an index that does not keep up: it may bring what tells that the
/// peer is there, and the answers that others wait for.
const FRAME_TIMEOUT: Duration = Duration::from_millis(250);

/// Data frames may exceed the capacity by one part in this many, so that heartbeats are still
/// handled while bulk data waits for a sync.
const RESERVE_SHARE: usize = 16;

/// The origin of a request, as the runtime names it.
pub trait Caller {
    /// The client connection, if the request comes from one that has its own backpressure.
    fn connection(&self) -> Option<u64>;

    /// Requests with equal senders reach the shard in order.
    fn sender(&self) -> Option<u64> {
        self.connection()
    }
}

/// A request that waits for its turn.
#[derive(Debug)]
pub struct QueuedRequest<C> {
    /// Who gets the reply.
    pub caller: C,
    /// The request.
    pub request: Request,
    /// A lower bound of its arrival time.
    pub arrived: Mono,
}

/// A frame of a peer.
#[derive(Debug)]
pub struct ReceivedFrame {
    /// The peer.
    pub from: NodeId,
    /// The frame.
    pub body: Bytes,
    /// A lower bound of its arrival time.
    pub arrived: Mono,
}

/// The next item for the shard.
pub(crate) enum Next<C> {
    Frame(ReceivedFrame),
    Request(QueuedRequest<C>),
}

/// See [`Backlog::next_cost`].
#[derive(Clone, Copy)]
pub(crate) struct Cost {
    pub(crate) total: usize,
    pub(crate) next: usize,
}

/// FIFO queues of frames and requests. Frames go first, because requests in flight wait for them.
///
/// The runtime bounds them in bytes: it counts input until that is [released](Backlog::take_released).
#[derive(Debug)]
pub(crate) struct Backlog<C> {
    data: VecDeque<ReceivedFrame>,
    bulk: VecDeque<ReceivedFrame>,
    /// Each with its [`request_cost`]. That walks a whole transaction, and is needed for every frame that passes it.
    requests: VecDeque<(QueuedRequest<C>, usize)>,
    /// About how many bytes of the open frame of the log are filled.
    filled: usize,
    /// How many may be.
    capacity: usize,
    /// Bytes of data frames among `filled`.
    data_filled: usize,
    released: usize,
}

impl<C> Backlog<C> {
    pub(crate) const fn new(capacity: usize) -> Backlog<C> {
        Backlog {
            data: VecDeque::new(),
            bulk: VecDeque::new(),
            requests: VecDeque::new(),
            filled: 0,
            capacity,
            data_filled: 0,
            released: 0,
        }
    }

    pub(crate) fn push_frame(&mut self, class: Class, frame: ReceivedFrame) {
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

    pub(crate) fn push_request(&mut self, request: QueuedRequest<C>) {
        let cost = request_cost(&request.request);
        self.requests.push_back((request, cost));
    }

    pub(crate) fn drop_frames_of(&mut self, peer: NodeId) {
        for frames in [&mut self.data, &mut self.bulk] {
            let dropped = frames.iter().filter(|frame| frame.from == peer);
            self.released += dropped.map(|frame| frame.body.len()).sum::<usize>();
            frames.retain(|frame| frame.from != peer);
        }
    }

    /// The weight of what was taken or dropped since the last call. A frame weighs its length.
    pub(crate) fn take_released(&mut self) -> usize {
        std::mem::take(&mut self.released)
    }

    /// Whether no request waits.
    pub(crate) fn has_no_requests(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether something waits for the open frame of the log to be sealed.
    pub(crate) fn waits(&self) -> bool {
        self.next_frame().is_some() || !self.requests.is_empty()
    }

    /// About how many bytes of records the open frame of the log has to hold with what is next, and how
    /// many of them what is next writes; nothing if nothing waits or that is too much. What writes none
    /// never waits for room.
    pub(crate) fn next_cost(&self) -> Option<Cost> {
        let (class, frame) =
            self.next_frame().map(|(class, frame)| (class, frame_cost(&frame.body))).unzip();
        let reserved = |next| {
            class == Some(Class::Data) && self.data_filled + next <= self.capacity / RESERVE_SHARE
        };
        let request = self.requests.front().map(|(_, cost)| *cost);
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
    pub(crate) fn hold(&self, crowded_until: Mono) -> Option<Mono> {
        if let Some((_, frame)) = self.next_frame() {
            return Some(crowded_until.min(frame.arrived + FRAME_TIMEOUT));
        }
        self.requests.front().filter(|(_, cost)| *cost > 0).map(|_| crowded_until)
    }

    /// Takes what is next, if it fits.
    pub(crate) fn next(&mut self) -> Option<Next<C>> {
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
            self.released += frame.body.len();
            return Some(Next::Frame(frame));
        }
        let (queued, cost) = self.requests.pop_front()?;
        self.filled += cost;
        self.released += weight(&queued.request);
        Some(Next::Request(queued))
    }

    /// The open frame of the log is empty again. Returns about how many bytes it held.
    pub(crate) fn sealed(&mut self) -> usize {
        self.data_filled = 0;
        std::mem::take(&mut self.filled)
    }
}

/// About how many bytes of memory a request takes while it waits.
#[must_use]
pub fn weight(request: &Request) -> usize {
    REQUEST_OVERHEAD * request.op.parts().len() + request.op.weight()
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

    type Backlog = super::Backlog<()>;

    fn request(op: Op) -> QueuedRequest<()> {
        let request = Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId::DEFAULT,
            op,
            consistency: None,
            min_version: None,
            key: None,
            deadline: Mono(0),
            layout_version: Request::CURRENT_LAYOUT,
        };
        QueuedRequest { caller: (), request, arrived: Mono(0) }
    }

    fn put(bytes: usize) -> QueuedRequest<()> {
        let key = Bytes::from_static(b"k");
        let value = Bytes::from(vec![0; bytes]);
        request(Op::Put { key, value, expiry: kvorum_core::Expiry::Never, tag: 0 })
    }

    fn frame(bytes: usize) -> ReceivedFrame {
        let from = NodeId::new(2).unwrap();
        ReceivedFrame { from, body: Bytes::from(vec![0; bytes]), arrived: Mono(0) }
    }

    #[test]
    fn small_frames_overtake_bulk_frames_without_starving_them() {
        let mut backlog = Backlog::new(1000);
        (0..3).for_each(|_| backlog.push_frame(Class::Bulk, frame(2000)));
        for _ in 0..3 {
            backlog.push_frame(Class::Data, ReceivedFrame { arrived: Mono(1), ..frame(20) });
            let taken = std::iter::from_fn(|| backlog.next().map(|_| backlog.take_released()));
            assert_eq!(taken.collect::<Vec<_>>(), [2000, 20]);
            backlog.sealed();
        }
    }

    #[test]
    fn a_write_stall_holds_writes_and_frames() {
        let crowded = Mono(0) + Duration::from_secs(9);
        let mut backlog = Backlog::new(1000);
        assert_eq!(backlog.hold(crowded), None);
        backlog.push_request(put(10));
        assert_eq!(backlog.hold(crowded), Some(crowded));
        backlog.push_frame(Class::Data, frame(10));
        assert_eq!(backlog.hold(crowded), Some(Mono(0) + FRAME_TIMEOUT));
        let mut reads = Backlog::new(1000);
        let get = Op::Get { key: Bytes::from_static(b"k"), want: kvorum_core::Want::Header };
        reads.push_request(request(get));
        assert_eq!(reads.hold(crowded), None);
    }

    #[test]
    fn excess_input_waits_for_the_next_frame() {
        let mut backlog = Backlog::new(1000);
        backlog.push_request(put(5000));
        backlog.push_request(put(10));
        backlog.push_request(request(Op::Delete { key: Bytes::from_static(b"k") }));
        assert!(backlog.next().is_some(), "one that is too large for any frame goes alone");
        assert!(backlog.next().is_none());
        backlog.sealed();
        assert!(backlog.next().is_some() && backlog.next().is_some());
        assert!(backlog.has_no_requests());
    }

    #[test]
    fn frames_of_peers_come_before_requests() {
        let mut backlog = Backlog::new(1000);
        backlog.push_request(put(10));
        backlog.push_frame(Class::Data, frame(400));
        backlog.push_frame(Class::Data, frame(400));
        assert!(matches!(backlog.next(), Some(Next::Frame(_))));
        assert!(backlog.next().is_none(), "a request does not overtake a frame");
        backlog.sealed();
        assert!(matches!(backlog.next(), Some(Next::Frame(_))));
        assert!(matches!(backlog.next(), Some(Next::Request(_))));
    }

    #[test]
    fn a_lost_link_releases_only_its_frames() {
        let mut backlog = Backlog::new(1000);
        backlog.push_frame(Class::Data, frame(10));
        backlog.push_frame(Class::Bulk, frame(200));
        backlog.push_frame(Class::Data, ReceivedFrame { from: NodeId::FIRST, ..frame(3) });
        backlog.drop_frames_of(frame(0).from);
        assert_eq!(backlog.take_released(), 210);
        assert!(matches!(backlog.next(), Some(Next::Frame(kept)) if kept.from == NodeId::FIRST));
        assert!(backlog.next().is_none());
    }
}
