//! An ordered stream from this process to every other, and what theirs have told.
//!
//! Nodes announce their neighbours. A peer without a direct link (another gateway, or a node behind
//! a cut) is reached through one node, which passes items on and keeps no state about them. When the
//! route changes, a new stream replaces the old one, and what is left of that is ignored. The new
//! one begins with the [`Backlog`] of messages that the peer has not acknowledged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use kvorum_core::{Mono, NodeId, Publication};

use super::backlog::Backlog;
use super::committed::MessageId;
use super::epochs::Epochs;
use super::message::{BrokerMessage, Position, StreamItem};
use super::sources::Source;
use super::topics::Counts;

/// A stream asks for an acknowledgement after this many bytes.
const SYNC_BYTES: u64 = 1 << 20;
/// Publishers wait while a stream has more unacknowledged bytes than this.
const WINDOW: u64 = 8 << 20;
/// Published messages are dropped while more than this is queued for a link.
const MAX_PUBLISHED: usize = 64 << 20;
/// Beyond this the queue is discarded, and both ends start over.
const MAX_QUEUED: usize = 256 << 20;

/// A peer, and the link over which it is reached.
#[derive(Clone, Copy, Debug)]
pub(super) struct Path {
    pub(super) peer: NodeId,
    link: NodeId,
}

#[derive(Debug, Default)]
pub(super) struct Mesh {
    /// `None` until all peers understand the messages.
    role: Option<Role>,
    links: Links,
    outbound: BTreeMap<NodeId, Outbound>,
    /// The last one counts. There are several only while a restarted peer's old stream lingers.
    inbound: BTreeMap<NodeId, Vec<Inbound>>,
    inbound_epochs: Epochs,
    /// Links or neighbours have changed.
    routes_are_stale: bool,
    /// How many streams were opened.
    epochs: u64,
    /// Rises with each confirmation.
    version: u64,
    /// By peer and process.
    backlogs: BTreeMap<(NodeId, u64), Backlog>,
    /// How many messages were published since then. A new backlog starts with this number, so a peer
    /// that remembers an earlier one finds a gap.
    published: u64,
    /// This process is stopping.
    leaving: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Role {
    me: NodeId,
    process: u64,
    relays: bool,
}

#[derive(Debug, Default)]
struct Links {
    by_node: BTreeMap<NodeId, Link>,
    has_news: bool,
    dropped: u64,
}

#[derive(Debug, Default)]
struct Link {
    /// Whom the other end relays to.
    neighbors: BTreeSet<NodeId>,
    queue: VecDeque<BrokerMessage>,
    bytes: usize,
}

#[derive(Debug)]
struct Outbound {
    path: Path,
    sent_bytes: u64,
    /// The last position that the peer was asked to acknowledge.
    asked: Position,
    acknowledged: Position,
    /// The first version that covers its last message.
    delivering: u64,
    /// It has missed a confirmation and not answered since.
    lagging: bool,
}

#[derive(Debug)]
struct Inbound {
    link: NodeId,
    process: u64,
    counts: Counts,
    /// The counts that the stream begins with have all arrived.
    complete: bool,
}

impl Mesh {
    pub(super) const fn is_started(&self) -> bool {
        self.role.is_some()
    }

    pub(super) fn start(
        &mut self,
        me: NodeId,
        process: u64,
        relays: bool,
        connected: impl Iterator<Item = NodeId>,
    ) {
        let role = Role { me, process, relays };
        match self.role.replace(role) {
            None => connected.for_each(|node| self.on_link(node, true)),
            Some(old) if old != role => connected.for_each(|node| self.restart(node)),
            Some(_) => {}
        }
    }

    pub(super) const fn leave(&mut self) {
        self.leaving = true;
    }

    pub(super) fn on_link(&mut self, node: NodeId, up: bool) {
        if !self.is_started() {
            return;
        }
        if self.links.by_node.remove(&node).is_some() {
            self.close_streams(|path| path.link == node);
            self.announce_neighbors();
        }
        if up {
            self.links.by_node.insert(node, Link::default());
            self.routes_are_stale = true;
            self.announce_neighbors();
        }
    }

    /// Takes a message, and returns the item in it if that is for the broker.
    pub(super) fn receive(
        &mut self,
        link: NodeId,
        message: BrokerMessage,
    ) -> Option<(Path, StreamItem)> {
        let neighbors = &mut self.links.by_node.get_mut(&link)?.neighbors;
        let (peer, item) = match message {
            BrokerMessage::Direct(item) => (link, item),
            BrokerMessage::Relayed { from, item } if neighbors.contains(&from) => (from, item),
            BrokerMessage::Relayed { .. } => return None,
            BrokerMessage::Relay { to, item } => {
                if self.role?.relays {
                    self.links.push(to, BrokerMessage::Relayed { from: link, item });
                }
                return None;
            }
            BrokerMessage::Neighbors(mut nodes) => {
                nodes.remove(&self.role?.me);
                let old = std::mem::replace(neighbors, nodes);
                let lost = &old - neighbors;
                self.close_streams(|path| path.link == link && lost.contains(&path.peer));
                return None;
            }
            BrokerMessage::Restart => {
                self.on_link(link, true);
                // What was in flight still arrives, and what was queued behind it does not. This
                // closes the relayed streams at that gap.
                self.links.push_front(link, BrokerMessage::Neighbors(BTreeSet::new()));
                return None;
            }
        };
        let path = Path { peer, link };
        Some((path, self.take_item(path, item)?))
    }

    fn take_item(&mut self, path: Path, item: StreamItem) -> Option<StreamItem> {
        match item {
            StreamItem::Open { process, epoch } => {
                if self.inbound_epochs.advance(path.peer, process, epoch) {
                    let streams = self.inbound.entry(path.peer).or_default();
                    streams.retain(|one| one.process != process && one.link != path.link);
                    let link = path.link;
                    let counts = Counts::default();
                    streams.push(Inbound { link, process, counts, complete: false });
                }
            }
            StreamItem::Count { topic, count } => self.inbound(path)?.counts.set(&topic, count),
            StreamItem::Sync(position) => {
                self.inbound(path)?.complete = true;
                self.answer(path, StreamItem::Synced(position));
                self.send_backlog(path.peer);
            }
            StreamItem::Synced(position) => {
                let stream = self.outbound.get_mut(&path.peer)?;
                if position.epoch == stream.asked.epoch {
                    (stream.acknowledged, stream.lagging) = (position, false);
                }
                let process = self.inbound(path)?.process;
                let backlog = self.backlogs.get_mut(&(path.peer, process))?;
                backlog.acknowledge(position.epoch, position.bytes);
            }
            // The sender may still take this node for its previous process.
            StreamItem::Numbered { process, .. } | StreamItem::Next { process, .. }
                if process != self.role?.process => {}
            StreamItem::Publish(_) | StreamItem::Numbered { .. } | StreamItem::Next { .. } => {
                return self.inbound(path).map(|_| item);
            }
            // Their timestamps make the order irrelevant.
            StreamItem::Script(_)
            | StreamItem::Flush { .. }
            | StreamItem::Offer { .. }
            | StreamItem::Cached(_) => return Some(item),
        }
        None
    }

    /// Opens a stream to each peer that has none, or a relayed one despite a link. Returns them.
    pub(super) fn reroute(&mut self) -> Vec<NodeId> {
        let overflowed = self.links.by_node.iter().filter(|(_, link)| link.bytes > MAX_QUEUED);
        for node in overflowed.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.restart(node);
        }
        let (Some(role), true) = (self.role, std::mem::take(&mut self.routes_are_stale)) else {
            return Vec::new();
        };
        let links = &self.links.by_node;
        let neighbors = links.values().flat_map(|link| &link.neighbors);
        let peers: BTreeSet<NodeId> = links.keys().chain(neighbors).copied().collect();
        let new_path = |peer: NodeId| {
            let current = self.outbound.get(&peer).map(|stream| stream.path.link);
            if links.contains_key(&peer) {
                return (current != Some(peer)).then_some(Path { peer, link: peer });
            }
            let relays = links.iter().filter(|(_, link)| link.neighbors.contains(&peer));
            // Spreads the pairs over the relays.
            let pair = role.me.get() ^ peer.get();
            let (link, _) = relays.min_by_key(|(node, _)| node.get() ^ pair)?;
            current.is_none().then_some(Path { peer, link: *link })
        };
        let paths: Vec<Path> = peers.into_iter().filter_map(new_path).collect();
        // A version that no stream has asked for yet makes each new one send its first `Sync`.
        self.version += 1;
        for &path in &paths {
            self.epochs += 1;
            let start = Position { epoch: self.epochs, version: 0, bytes: 0 };
            let stream = Outbound {
                path,
                sent_bytes: 0,
                asked: start,
                acknowledged: start,
                delivering: 0,
                lagging: false,
            };
            self.outbound.insert(path.peer, stream);
            self.send(path.peer, StreamItem::Open { process: role.process, epoch: self.epochs });
        }
        paths.into_iter().map(|path| path.peer).collect()
    }

    /// Appends an item to the stream to a peer.
    pub(super) fn send(&mut self, peer: NodeId, item: StreamItem) {
        if let Some(stream) = self.outbound.get_mut(&peer) {
            stream.send(item, &mut self.links);
        }
    }

    /// Appends an item to all streams.
    pub(super) fn broadcast(&mut self, item: &StreamItem) {
        for stream in self.outbound.values_mut() {
            stream.send(item.clone(), &mut self.links);
        }
    }

    /// Sends an item back the way that another came.
    pub(super) fn answer(&mut self, path: Path, item: StreamItem) {
        self.links.send(path, item);
    }

    /// Sends a message to the peers that have subscribers for it, and returns their number.
    pub(super) fn publish(&mut self, id: Option<MessageId>, publication: &Publication) -> u64 {
        self.published += 1;
        let mut receivers = 0;
        let mut copy = None;
        for ((peer, process), backlog) in &mut self.backlogs {
            let theirs = complete(&self.inbound, *peer).filter(|one| one.process == *process);
            let stream = self.outbound.get_mut(peer).zip(theirs);
            let there = stream.as_ref().map(|(_, theirs)| {
                theirs.counts.receivers(&publication.channel, publication.sharded)
            });
            // While the peer's subscriptions are unknown, any message may be wanted.
            if there == Some(0) {
                continue;
            }
            // A slice would keep a whole read buffer alive.
            let copy = copy.get_or_insert_with(|| Publication {
                channel: Bytes::copy_from_slice(&publication.channel),
                message: Bytes::copy_from_slice(&publication.message),
                sharded: publication.sharded,
            });
            backlog.push(id, copy.clone());
            let Some((stream, _)) = stream else { continue };
            stream.delivering = self.version + 1;
            if stream.send_backlog(backlog, self.leaving, &mut self.links) {
                receivers += there.unwrap_or(0);
            }
        }
        receivers
    }

    /// Sends a peer what it has not been sent on the current stream, once its process is known.
    fn send_backlog(&mut self, peer: NodeId) {
        let theirs = complete(&self.inbound, peer);
        let Some((stream, theirs)) = self.outbound.get_mut(&peer).zip(theirs) else { return };
        let new = || Backlog::new(theirs.process, self.published);
        let backlog = self.backlogs.entry((peer, theirs.process)).or_insert_with(new);
        stream.send_backlog(backlog, self.leaving, &mut self.links);
    }

    /// Sends all backlogs, and drops those of the peers that have been unreachable for too long.
    pub(super) fn send_backlogs(&mut self, now: Mono) {
        let mut after = Bound::Unbounded;
        while let Some((&peer, _)) = self.outbound.range((after, Bound::Unbounded)).next() {
            self.send_backlog(peer);
            after = Bound::Excluded(peer);
        }
        self.backlogs.retain(|(peer, process), backlog| {
            let is_current =
                complete(&self.inbound, *peer).is_some_and(|one| one.process == *process);
            let has_stream = is_current && self.outbound.contains_key(peer);
            has_stream || !backlog.has_expired(now)
        });
    }

    /// The process whose stream an item has arrived on.
    pub(super) fn source(&mut self, path: Path) -> Option<Source> {
        Some((path.peer, self.inbound(path)?.process))
    }

    pub(super) fn has_stream(&self, (peer, process): Source) -> bool {
        self.inbound.get(&peer).is_some_and(|all| all.iter().any(|one| one.process == process))
    }

    /// The subscriber counts of each peer.
    pub(super) fn tables(&self) -> impl Iterator<Item = &Counts> {
        self.inbound.values().filter_map(|streams| Some(&streams.last()?.counts))
    }

    pub(super) const fn version(&self) -> u64 {
        self.version
    }

    /// A version that covers everything sent so far.
    pub(super) fn next_version(&mut self) -> u64 {
        self.links.has_news |= !self.outbound.is_empty();
        self.version += 1;
        self.version
    }

    pub(super) fn has_confirmed(&self, version: u64) -> bool {
        !self.routes_are_stale && self.outbound.values().all(|one| !self.awaits(one, version))
    }

    /// Whether the peers that were sent a message before this version have processed it.
    pub(super) fn has_delivered(&self, version: u64) -> bool {
        self.outbound
            .values()
            .all(|one| one.lagging || one.acknowledged.version >= version.min(one.delivering))
    }

    /// Marks the peers that have not confirmed a version as lagging.
    pub(super) fn stop_waiting(&mut self, version: u64) {
        let late = self.outbound.values().filter(|stream| self.awaits(stream, version));
        for peer in late.map(|stream| stream.path.peer).collect::<Vec<_>>() {
            self.outbound.entry(peer).and_modify(|stream| stream.lagging = true);
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.outbound.values().any(|stream| {
            let in_flight = stream.sent_bytes.saturating_sub(stream.acknowledged.bytes);
            self.awaits(stream, 0) || (!stream.lagging && in_flight > WINDOW)
        })
    }

    /// Asks for the acknowledgements that are due, and offers `send` what is queued.
    pub(super) fn flush(&mut self, mut send: impl FnMut(NodeId, &BrokerMessage) -> bool) {
        for Outbound { path, sent_bytes, asked, .. } in self.outbound.values_mut() {
            if asked.version < self.version || *sent_bytes - asked.bytes >= SYNC_BYTES {
                (asked.version, asked.bytes) = (self.version, *sent_bytes);
                self.links.send(*path, StreamItem::Sync(*asked));
            }
        }
        for (node, link) in &mut self.links.by_node {
            while let Some(sent) = link.queue.pop_front_if(|message| send(*node, message)) {
                link.bytes -= weight(&sent);
            }
            if link.queue.is_empty() {
                link.queue.shrink_to(256);
            }
        }
        self.links.has_news = false;
    }

    pub(super) const fn has_news(&self) -> bool {
        self.links.has_news
    }

    pub(super) const fn dropped(&self) -> u64 {
        self.links.dropped
    }

    fn awaits(&self, stream: &Outbound, version: u64) -> bool {
        let is_known = complete(&self.inbound, stream.path.peer).is_some();
        !stream.lagging && (stream.acknowledged.version < version || !is_known)
    }

    fn inbound(&mut self, path: Path) -> Option<&mut Inbound> {
        self.inbound.get_mut(&path.peer)?.iter_mut().find(|stream| stream.link == path.link)
    }

    /// Makes both ends of a link act as if it had been reconnected.
    fn restart(&mut self, node: NodeId) {
        self.on_link(node, true);
        self.links.push_front(node, BrokerMessage::Restart);
    }

    fn close_streams(&mut self, is_lost: impl Fn(Path) -> bool) {
        self.routes_are_stale = true;
        self.outbound.retain(|_, stream| !is_lost(stream.path));
        self.inbound.retain(|&peer, streams| {
            streams.retain(|stream| !is_lost(Path { peer, link: stream.link }));
            !streams.is_empty()
        });
    }

    fn announce_neighbors(&mut self) {
        if self.role.is_some_and(|role| role.relays) {
            let nodes: BTreeSet<NodeId> = self.links.by_node.keys().copied().collect();
            for node in &nodes {
                self.links.push(*node, BrokerMessage::Neighbors(nodes.clone()));
            }
        }
    }
}

impl Outbound {
    fn send(&mut self, item: StreamItem, links: &mut Links) -> bool {
        self.sent_bytes += (size_of::<BrokerMessage>() + item.weight()) as u64;
        links.send(self.path, item)
    }

    /// Returns false if a message was dropped.
    fn send_backlog(&mut self, backlog: &mut Backlog, leaving: bool, links: &mut Links) -> bool {
        let mut is_queued = true;
        backlog.send(self.asked.epoch, leaving, |item| {
            is_queued &= self.send(item, links);
            self.sent_bytes
        });
        is_queued
    }
}

impl Links {
    fn send(&mut self, Path { peer, link }: Path, item: StreamItem) -> bool {
        match peer == link {
            true => self.push(link, BrokerMessage::Direct(item)),
            false => self.push(link, BrokerMessage::Relay { to: peer, item }),
        }
    }

    /// Queues a message; false if it is dropped.
    fn push(&mut self, to: NodeId, mut message: BrokerMessage) -> bool {
        let Some(link) = self.by_node.get_mut(&to) else { return false };
        let mut is_kept = true;
        if let Some(item) = message.item_mut().filter(|_| link.bytes > MAX_PUBLISHED) {
            match *item {
                StreamItem::Publish(_) => {
                    self.dropped += 1;
                    return false;
                }
                // The receiver must learn of the gap, even if no message follows.
                StreamItem::Numbered { process, sequence, .. } => {
                    self.dropped += 1;
                    is_kept = false;
                    *item = StreamItem::Next {
                        process,
                        sequence: sequence.saturating_add(1),
                        is_last: false,
                    };
                }
                _ => {}
            }
        }
        link.bytes += weight(&message);
        link.queue.push_back(message);
        self.has_news = true;
        is_kept
    }

    fn push_front(&mut self, to: NodeId, message: BrokerMessage) {
        if let Some(link) = self.by_node.get_mut(&to) {
            link.bytes += weight(&message);
            link.queue.push_front(message);
        }
    }
}

/// The current stream of a peer, if all the counts that it begins with have arrived.
fn complete(inbound: &BTreeMap<NodeId, Vec<Inbound>>, peer: NodeId) -> Option<&Inbound> {
    inbound.get(&peer)?.last().filter(|stream| stream.complete)
}

fn weight(message: &BrokerMessage) -> usize {
    size_of::<BrokerMessage>() + message.weight()
}
