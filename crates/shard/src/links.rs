//! Peer links: batching into frames, and backpressure through a send window.
//!
//! Every frame with envelopes has a sequence number in its class, and every frame acknowledges
//! those received. Unacknowledged bytes and those in an open frame are *in flight*. Above
//! `max_peer_bytes` the window is full and groups send the peer no more requests. Responses are
//! sent up to twice that; then the link is choked and the peer's requests are dropped before they
//! produce more.
//!
//! All counters reset with each incarnation of the connection.

mod fragments;
mod long_values;
mod proofs;
mod reorder;

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::{Lsn, NodeId, Outcome, Reply, Reservation, mutated};
use kvorum_replication::{Durability, LeaderPreference, Peers, Ticket};

use self::fragments::{Fragments, Subject};
use self::proofs::ProofExchange;
use self::reorder::ReorderBuffer;
use crate::frame::{self, HEADER, Header};
use crate::wire::Envelope;
use crate::{Class, Mutation, Options, Out};

/// A receiver with nothing else to send acknowledges after this many frames at the latest.
const ACK_FRAMES: usize = 64;
/// ... or after this part of `max_peer_bytes`.
const ACK_SHARE: usize = 8;
/// The broker and fragments stop at this part of `max_peer_bytes`, which is enough to be acknowledged.
const BROKER_SHARE: usize = ACK_SHARE / 2;
/// Appends leave the data class while it has this part of `max_peer_bytes` in flight.
const APPEND_SHARE: usize = 8;
/// Where answers stop too, in units of `max_peer_bytes`.
const CHOKED: usize = 2;
/// The position of a fragmented envelope, whose first fragments may leave at any time.
const FRAGMENTED: FramePosition = FramePosition { class: Class::Bulk, seq: 0 };

/// The links to all other nodes.
#[derive(Debug)]
pub(crate) struct Links {
    me: NodeId,
    max_peer_bytes: usize,
    frame_bytes: usize,
    bulk_bytes: usize,
    /// How many envelopes a frame holds at most: as many as its header can count.
    envelopes: u16,
    stamp: SenderState,
    incarnations: u64,
    /// A mutation.
    appends_on_data_lane: bool,
    /// The node that disconnected last, if it had announced that.
    left: Option<NodeId>,
    /// Counts the fragmented envelopes. Without a budget, none is fragmented.
    memory: Reservation,
    /// By node id.
    links: Vec<Link>,
}

/// The sender state that every frame carries.
#[derive(Clone, Copy, Debug)]
struct SenderState {
    layout: u64,
    durable: Lsn,
    proved: Lsn,
    leader_preference: LeaderPreference,
}

impl SenderState {
    fn is_proved(self) -> bool {
        self.proved >= self.durable
    }
}

/// Numbers successive connections to one peer. A message for an earlier incarnation must not be
/// sent in a later one: the peer may have restarted and reset its operation ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Incarnation(u64);

/// The position at which an envelope was queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FramePosition {
    class: Class,
    seq: u64,
}

/// The result of receiving a frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Received {
    /// Its envelopes are to be handled.
    Fresh,
    /// There is nothing in it to handle.
    Nothing,
    /// It is not a frame this node understands; the link is unusable until it is up again.
    Bad(&'static str),
}

#[derive(Debug)]
struct Link {
    node: NodeId,
    /// The present incarnation, while the connection is usable.
    incarnation: Option<Incarnation>,
    /// Of the data class and of the bulk class.
    lanes: [Lane; 2],
    /// The position of the last ordered envelope sent.
    ordered: Option<FramePosition>,
    fragments: Fragments,
    owed_bytes: usize,
    owed_frames: usize,
    /// How far the peer's log is durable, as far as its frames have told.
    durable: Lsn,
    proofs: ProofExchange,
    /// Whether the peer should lead, as its last frame has told.
    leader_preference: LeaderPreference,
}

/// One class of a link.
#[derive(Debug)]
struct Lane {
    open: BytesMut,
    /// The shared end of the frame that is being closed.
    tail: Bytes,
    count: u16,
    /// The sequence number of the open frame.
    next_seq: u64,
    /// The highest sequence number received.
    received: u64,
    unacknowledged: VecDeque<(u64, usize)>,
    unacknowledged_bytes: usize,
    /// The frame named by the last barrier sent in the other class.
    barrier: u64,
    early: ReorderBuffer,
}

impl Links {
    pub(crate) fn new(options: &Options, layout: u64) -> Links {
        Links {
            me: options.me,
            max_peer_bytes: options.max_peer_bytes,
            frame_bytes: options.frame_bytes,
            bulk_bytes: options.bulk_bytes,
            envelopes: if mutated!(options, Mutation::OverfillFrames) { 0 } else { u16::MAX },
            stamp: SenderState {
                layout,
                durable: Lsn(0),
                proved: Lsn(0),
                leader_preference: LeaderPreference::Willing,
            },
            incarnations: 0,
            appends_on_data_lane: mutated!(options, Mutation::AppendsOnDataLane),
            left: None,
            memory: options.request_memory.reservation(),
            links: Vec::new(),
        }
    }

    /// Begins a new incarnation of the connection to a node.
    pub(crate) fn up(&mut self, node: NodeId) {
        self.incarnations += 1;
        self.down(node);
        let at = self.links.partition_point(|link| link.node < node);
        self.links.insert(at, Link::new(node, Incarnation(self.incarnations)));
    }

    /// Ends the incarnation of the connection to a node, if it has one; what was not sent will not
    /// be.
    pub(crate) fn down(&mut self, node: NodeId) -> bool {
        self.left = (self.leader_preference(node) == LeaderPreference::Leaving).then_some(node);
        let at = self.links.binary_search_by_key(&node, |link| link.node);
        at.map(|at| self.links.remove(at)).is_ok()
    }

    /// The present incarnation of the connection to a node, if it is usable.
    pub(crate) fn incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.link(node)?.incarnation
    }

    /// Whether what was put at `place` has left this node.
    pub(crate) fn has_left(&self, node: NodeId, place: FramePosition) -> bool {
        self.link(node).is_none_or(|link| link.lane(place.class).next_seq > place.seq)
    }

    /// Whether so much is in flight to a node that not even answers can be queued.
    pub(crate) fn is_choked(&self, node: NodeId) -> bool {
        let limit = self.max_peer_bytes.saturating_mul(CHOKED);
        self.link(node).is_some_and(|link| link.in_flight() >= limit)
    }

    /// Whether small messages to a node still flow, even if large replies have choked the link.
    pub(crate) fn takes_small_messages(&self, node: NodeId) -> bool {
        let limit = self.max_peer_bytes.saturating_mul(CHOKED);
        let lane = self.link(node).map(|link| link.lane(Class::Data));
        lane.is_some_and(|lane| lane.in_flight() < limit)
    }

    /// Whether the bulk class takes so little of a node's window that the broker may add to it.
    pub(crate) fn has_bulk_room(&self, node: NodeId) -> bool {
        let limit = self.max_peer_bytes / BROKER_SHARE;
        let lane = self.link(node).map(|link| link.lane(Class::Bulk));
        lane.is_some_and(|lane| lane.in_flight() < limit)
    }

    /// The nodes that have a link.
    pub(crate) fn connected(&self) -> impl Iterator<Item = NodeId> {
        self.links.iter().map(|link| link.node)
    }

    /// Bytes in flight to each connected node.
    pub(crate) fn in_flight(&self) -> Vec<(NodeId, usize)> {
        self.links.iter().map(|link| (link.node, link.in_flight())).collect()
    }

    /// Queues an envelope, and closes the frame it is in when that is full. Nothing happens
    /// unless the node is up.
    pub(crate) fn push(
        &mut self,
        to: NodeId,
        envelope: &Envelope,
        out: &mut Vec<Out>,
    ) -> Option<FramePosition> {
        let weight = envelope.weight();
        let is_bulk = weight > self.bulk_bytes || envelope.is_bulk();
        let mut class = if is_bulk { Class::Bulk } else { Class::Data };
        if !envelope.is_ordered() {
            return self.push_on(class, to, envelope, weight, out);
        }
        let link = self.link(to)?;
        // On a slow link, many small appends would delay the heartbeats of other groups like a large one.
        if link.lane(Class::Data).in_flight() > self.max_peer_bytes / APPEND_SHARE {
            class = Class::Bulk;
        }
        if link.keeps_appends_in_bulk() {
            class = Class::Bulk;
        }
        if self.appends_on_data_lane {
            class = Class::Data;
        }
        if let Some(last) = link.ordered_in_flight().filter(|last| last.class != class) {
            self.link_mut(to)?.lane_mut(last.class).barrier = last.seq;
            self.push_on(class, to, &Envelope::Barrier { seq: last.seq }, 0, out);
        }
        let place = self.push_on(class, to, envelope, weight, out);
        self.link_mut(to)?.ordered = place;
        place
    }

    /// Queues the answer to a forwarded request.
    pub(crate) fn push_reply(
        &mut self,
        to: NodeId,
        id: Ticket,
        outcome: Outcome<Reply>,
        weight: usize,
        out: &mut Vec<Out>,
    ) {
        if weight <= self.max_peer_bytes.saturating_mul(CHOKED) {
            self.push(to, &Envelope::Forwarded { id, outcome }, out);
        } else if let Some(link) = self.link_mut(to) {
            link.fragments.push_large(
                Subject::Reply(id),
                Envelope::Forwarded { id, outcome },
                weight,
            );
        }
    }

    fn push_on(
        &mut self,
        class: Class,
        to: NodeId,
        envelope: &Envelope,
        weight: usize,
        out: &mut Vec<Out>,
    ) -> Option<FramePosition> {
        let frame_bytes = self.frame_bytes;
        let stamp = self.stamp;
        let envelopes = self.envelopes;
        let most = self.max_peer_bytes.saturating_mul(CHOKED);
        let link = self.link_mut(to).filter(|link| link.incarnation.is_some())?;
        if weight > most
            && let Some(subject) = Subject::of(envelope)
        {
            link.fragments.push_large(subject, envelope.clone(), weight);
            return Some(FRAGMENTED);
        }
        if link.lane(class).open.len() + weight > frame_bytes {
            link.close(class, stamp, out);
        }
        let lane = link.lane_mut(class);
        if lane.open.is_empty() {
            lane.open.put_bytes(0, HEADER);
        }
        let start = lane.open.len();
        envelope.encode(&mut lane.open);
        if lane.open.len() - start > most
            && let Some(subject) = Subject::of(envelope)
        {
            // The frame goes on in a new buffer, so that it does not keep the large one alive.
            let mut before = std::mem::take(&mut lane.open);
            let encoded = before.split_off(start);
            if lane.count > 0 {
                lane.open.extend_from_slice(&before);
            }
            link.fragments.push(subject, encoded);
            return Some(FRAGMENTED);
        }
        lane.count = lane.count.saturating_add(1);
        let place = FramePosition { class, seq: lane.next_seq };
        lane.tail = envelope.tail().cloned().unwrap_or_default();
        if !lane.tail.is_empty() || lane.open.len() >= frame_bytes || lane.count == envelopes {
            link.close(class, stamp, out);
        }
        Some(place)
    }

    /// Takes a frame of a peer: notes what it acknowledges and decodes its envelopes into
    /// `envelopes`.
    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        frame: Bytes,
        envelopes: &mut Vec<Envelope>,
    ) -> Received {
        let limit = self.max_peer_bytes.saturating_mul(CHOKED);
        let Some(link) = self.link_mut(from).filter(|link| link.incarnation.is_some()) else {
            return Received::Nothing;
        };
        let received = link.receive(frame, limit, envelopes).unwrap_or_else(Received::Bad);
        if matches!(received, Received::Bad(_)) {
            link.incarnation = None;
        }
        received
    }

    /// Sends the fragments that the windows have room for. The requests that wait for a link that has
    /// advanced must not time out: peers are told, and this node's tickets are returned.
    pub(crate) fn send_fragments(&mut self, out: &mut Vec<Out>) -> Vec<Ticket> {
        let mut waiting = Vec::new();
        self.memory.force(self.links.iter().map(|link| link.fragments.bytes()).sum());
        let has_fragments = |link: &&Link| link.fragments.subjects().next().is_some();
        let busy: Vec<_> = self.links.iter().filter(has_fragments).map(|link| link.node).collect();
        let most = self.frame_bytes;
        for node in busy {
            if !self.is_up(node) || !self.has_bulk_room(node) {
                continue;
            }
            let subjects: Vec<_> =
                self.link(node).into_iter().flat_map(|link| link.fragments.subjects()).collect();
            for subject in subjects {
                match subject {
                    Subject::Request(ticket) => waiting.push(ticket),
                    Subject::Reply(id) => {
                        self.push(node, &Envelope::Progress { id }, out);
                    }
                }
            }
            while self.has_bulk_room(node)
                && let Some(fragment) = self.link_mut(node).and_then(|it| it.fragments.pop(most))
            {
                self.push_on(Class::Bulk, node, &fragment, fragment.weight(), out);
            }
        }
        waiting
    }

    /// Closes the open frames, and acknowledges where much is owed and nothing else is sent.
    pub(crate) fn flush(&mut self, out: &mut Vec<Out>) {
        let stamp = self.stamp;
        let share = self.max_peer_bytes / ACK_SHARE;
        for link in self.links.iter_mut().filter(|link| link.incarnation.is_some()) {
            link.close(Class::Data, stamp, out);
            link.close(Class::Bulk, stamp, out);
            let is_owed = link.owed_frames >= ACK_FRAMES || link.owed_bytes > share;
            if is_owed || link.proofs.needs_frame(stamp.is_proved()) {
                link.acknowledge(stamp, out);
            }
        }
    }

    /// Sends a frame to every node, so that all know what frames tell of this one.
    pub(crate) fn acknowledge_all(&mut self, out: &mut Vec<Out>) {
        for link in self.links.iter_mut().filter(|link| link.incarnation.is_some()) {
            link.acknowledge(self.stamp, out);
        }
    }

    /// Closes the open frames and stamps later ones with a new layout version.
    pub(crate) fn set_layout(&mut self, layout: u64, out: &mut Vec<Out>) {
        self.flush(out);
        self.stamp.layout = layout;
    }

    /// Tells in later frames that this node's log is durable up to here. What depends on it is
    /// sent no earlier, so whoever gets an answer knows how much log stands behind it.
    pub(crate) const fn set_durable(&mut self, reached: Durability, durable: Lsn) {
        self.stamp.durable = durable;
        if matches!(reached, Durability::Proved) {
            self.stamp.proved = durable;
        }
    }

    /// Tells in later frames whether this node should lead. True if that has changed.
    pub(crate) fn set_leader_preference(&mut self, leader_preference: LeaderPreference) -> bool {
        std::mem::replace(&mut self.stamp.leader_preference, leader_preference) != leader_preference
    }

    /// How far a connected node's log is durable, as far as its frames have told.
    pub(crate) fn durable(&self, node: NodeId) -> Option<Lsn> {
        Some(self.link(node)?.durable)
    }

    fn link(&self, node: NodeId) -> Option<&Link> {
        let at = self.links.binary_search_by_key(&node, |link| link.node).ok()?;
        self.links.get(at)
    }

    fn link_mut(&mut self, node: NodeId) -> Option<&mut Link> {
        let at = self.links.binary_search_by_key(&node, |link| link.node).ok()?;
        self.links.get_mut(at)
    }
}

impl Peers for Links {
    fn is_up(&self, node: NodeId) -> bool {
        node == self.me || self.incarnation(node).is_some()
    }

    fn has_room(&self, node: NodeId) -> bool {
        node == self.me
            || self.link(node).is_some_and(|link| {
                link.incarnation.is_some() && link.in_flight() < self.max_peer_bytes
            })
    }

    fn queue(&self, node: NodeId) -> usize {
        self.link(node).map_or(0, Link::in_flight)
    }

    fn leader_preference(&self, node: NodeId) -> LeaderPreference {
        match self.link(node) {
            Some(link) => link.leader_preference,
            None if node == self.me => self.stamp.leader_preference,
            None if self.left == Some(node) => LeaderPreference::Leaving,
            None => LeaderPreference::Willing,
        }
    }

    fn unproved(&self, node: NodeId) -> Option<Lsn> {
        let synced = if node == self.me { self.stamp.durable } else { self.durable(node)? };
        (!self.has_proved(node, synced)).then_some(synced)
    }

    fn has_proved(&self, node: NodeId, lsn: Lsn) -> bool {
        self.proved(node) >= lsn
    }
}

impl Link {
    fn new(node: NodeId, incarnation: Incarnation) -> Link {
        let lanes = [Lane::new(), Lane::new()];
        Link {
            node,
            incarnation: Some(incarnation),
            lanes,
            ordered: None,
            fragments: Fragments::default(),
            owed_bytes: 0,
            owed_frames: 0,
            durable: Lsn(0),
            proofs: ProofExchange::default(),
            leader_preference: LeaderPreference::Willing,
        }
    }

    const fn lane(&self, class: Class) -> &Lane {
        let [data, bulk] = &self.lanes;
        match class {
            Class::Data => data,
            Class::Bulk => bulk,
        }
    }

    const fn lane_mut(&mut self, class: Class) -> &mut Lane {
        let [data, bulk] = &mut self.lanes;
        match class {
            Class::Data => data,
            Class::Bulk => bulk,
        }
    }

    fn in_flight(&self) -> usize {
        self.lanes.iter().map(Lane::in_flight).sum()
    }

    fn ordered_in_flight(&self) -> Option<FramePosition> {
        self.ordered.filter(|last| self.lane(last.class).is_in_flight(last.seq))
    }

    /// Whether small appends cannot return to the data class yet. The peer keeps one barrier for each
    /// class, and releases what it has buffered only at the end of a frame.
    fn keeps_appends_in_bulk(&self) -> bool {
        let Some(FramePosition { class: Class::Bulk, seq }) = self.ordered else { return false };
        let bulk = self.lane(Class::Bulk);
        self.lanes.iter().any(|lane| lane.is_in_flight(lane.barrier)) || seq == bulk.next_seq
    }

    /// Buffers the early envelopes of a frame, and appends those that have waited for it.
    fn reorder(&mut self, class: Class, limit: usize, frame: &mut Vec<Envelope>) {
        let [data, bulk] = &mut self.lanes;
        match class {
            Class::Data => data.early.hold(bulk.received, frame),
            Class::Bulk => bulk.early.hold(data.received, frame),
        }
        data.early.release(bulk.received, limit, frame);
        bulk.early.release(data.received, limit, frame);
    }

    /// What every frame to the peer tells, as the header of one without envelopes. Nothing is owed any more.
    fn header(&mut self, class: Class, stamp: SenderState) -> Header {
        (self.owed_bytes, self.owed_frames) = (0, 0);
        Header {
            class,
            count: 0,
            layout: stamp.layout,
            seq: 0,
            acks: self.lanes.each_ref().map(|lane| lane.received),
            durable: stamp.durable,
            is_proved: stamp.is_proved(),
            // A write waits for this exchange, which must not queue behind bulk data.
            asks_for_proof: class == Class::Data && self.proofs.send(stamp.is_proved()),
            leader_preference: stamp.leader_preference,
        }
    }

    /// Closes the open frame of a class, if there is one.
    fn close(&mut self, class: Class, stamp: SenderState, out: &mut Vec<Out>) {
        if self.lane(class).count == 0 {
            return;
        }
        let header = self.header(class, stamp);
        let to = self.node;
        let lane = self.lane_mut(class);
        let header = Header { count: lane.count, seq: lane.next_seq, ..header };
        let tail = std::mem::take(&mut lane.tail);
        let frame = frame::seal(&header, &mut lane.open, &tail);
        let len = frame.len() + tail.len();
        lane.unacknowledged.push_back((lane.next_seq, len));
        lane.unacknowledged_bytes += len;
        lane.next_seq += 1;
        lane.count = 0;
        out.push(Out::Send { to, class, frame, tail });
    }

    /// Sends a frame that only acknowledges.
    fn acknowledge(&mut self, stamp: SenderState, out: &mut Vec<Out>) {
        let header = self.header(Class::Data, stamp);
        let frame = frame::seal(&header, &mut BytesMut::zeroed(HEADER), &[]);
        out.push(Out::Send { to: self.node, class: header.class, frame, tail: Bytes::new() });
    }

    fn receive(
        &mut self,
        frame: Bytes,
        reorder_limit: usize,
        envelopes: &mut Vec<Envelope>,
    ) -> Result<Received, &'static str> {
        let len = frame.len();
        let (header, body) = frame::open(frame)?;
        if self.lanes.iter().zip(header.acks).any(|(lane, ack)| ack >= lane.next_seq) {
            return Err("the frame acknowledges an unsent sequence number");
        }
        let fresh = header.seq > self.lane(header.class).received;
        if fresh {
            frame::decode(header.count, body, envelopes)?;
            self.lane_mut(header.class).received = header.seq;
            self.reorder(header.class, reorder_limit, envelopes);
            if header.class == Class::Bulk {
                self.fragments.join(envelopes)?;
            }
            self.owed_bytes += len;
            self.owed_frames += 1;
        }
        for (lane, ack) in self.lanes.iter_mut().zip(header.acks) {
            lane.acknowledged(ack);
        }
        self.durable = self.durable.max(header.durable);
        self.proofs.receive(&header);
        self.leader_preference = header.leader_preference;
        Ok(if fresh { Received::Fresh } else { Received::Nothing })
    }
}

impl Lane {
    fn new() -> Lane {
        Lane {
            open: BytesMut::new(),
            tail: Bytes::new(),
            count: 0,
            next_seq: 1,
            received: 0,
            unacknowledged: VecDeque::new(),
            unacknowledged_bytes: 0,
            barrier: 0,
            early: ReorderBuffer::default(),
        }
    }

    fn in_flight(&self) -> usize {
        self.unacknowledged_bytes + self.open.len()
    }

    fn is_in_flight(&self, seq: u64) -> bool {
        seq >= self.unacknowledged.front().map_or(self.next_seq, |(first, _)| *first)
    }

    /// The peer has received everything up to `seq`.
    fn acknowledged(&mut self, seq: u64) {
        while let Some(&(sent, bytes)) = self.unacknowledged.front() {
            if sent > seq {
                break;
            }
            self.unacknowledged.pop_front();
            self.unacknowledged_bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests;
