//! The repair phase of a session: sends and fetches the differing records.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kvorum_core::{
    Chunk, ChunkCounts, Cursor, Header, Hlc, KeyspaceId, Mono, NodeId, Record, Version,
};

use super::SyncContext;
use super::answer::read;
use super::message::{Item, SyncMessage, record_weight};
use crate::leaderless::serve::Server;
use crate::pace::Grant;
use crate::{Message, OpId, Report, Status, WriteKind};

/// How many records are in flight without an answer.
const IN_FLIGHT: usize = 128;
/// How many keys are fetched at a time.
const FETCH: usize = 512;
/// How long to wait when the other node has no room.
const NO_ROOM: Duration = Duration::from_millis(20);
/// How long to wait for a rate limit at least: what comes together meanwhile is a slice of it, and
/// many sessions that wait are no work themselves.
const RATE_LIMITED: Duration = Duration::from_millis(1);

/// Records in flight between the two replicas.
#[derive(Debug, Default)]
pub(super) struct Transfer {
    push: VecDeque<(KeyspaceId, Item)>,
    /// Sent and not answered, with what was sent.
    sent: BTreeMap<OpId, (Header, Chunk)>,
    fetch: VecDeque<(KeyspaceId, Item)>,
    /// Asked for.
    asked: Option<PendingFetch>,
    /// Not before then.
    pause: Option<Mono>,
    /// What was found to differ.
    differing: ChunkCounts,
    pub(super) tally: Tally,
}

/// Keys requested from the peer, with the versions it listed.
#[derive(Debug)]
struct PendingFetch {
    keyspace: KeyspaceId,
    items: BTreeMap<Cursor, Version>,
}

/// The counters of a transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    /// Records that the other replica has taken.
    pub(super) pushed: u64,
    /// Records that were taken here.
    pub(super) fetched: u64,
    /// Both by the chunks of their keys.
    pub(super) chunks: ChunkCounts,
    /// Bytes of messages and records in both directions.
    pub(super) bytes: usize,
    /// The oldest record that one of the replicas still lacks.
    pub(super) lacking: Option<Hlc>,
    /// Some of them are no writes in flight.
    pub(super) incomplete: bool,
    /// Why the other replica, or this one, takes no more for now.
    pub(super) refused: Option<&'static str>,
}

impl Tally {
    /// A replica lacks a record that could not be repaired.
    pub(super) fn lacks(&mut self, hlc: Hlc) {
        self.is_in_flight(hlc);
        self.incomplete = true;
    }

    /// A replica lacks a record that is still in flight to it.
    pub(super) fn is_in_flight(&mut self, hlc: Hlc) {
        self.lacking = Some(self.lacking.map_or(hlc, |other| other.min(hlc)));
    }
}

impl Transfer {
    pub(super) fn want_push(&mut self, keyspace: KeyspaceId, item: Item) {
        self.push.push_back((keyspace, item));
    }

    pub(super) fn want_fetch(&mut self, keyspace: KeyspaceId, item: Item) {
        self.fetch.push_back((keyspace, item));
    }

    /// Notes that an item differs, and tells the first one of its chunk.
    pub(super) fn differs(&mut self, at: &mut SyncContext<'_, '_>, with: NodeId, item: &Item) {
        let chunk = Chunk::of(&item.place.key);
        if self.differing.add(chunk, 1) {
            at.ctx.out.report(Report::ChunkDiffers { with, chunk });
        }
    }

    /// Whether nothing is left to be done.
    pub(super) fn is_over(&self) -> bool {
        self.push.is_empty() && self.sent.is_empty() && self.fetch.is_empty() && !self.is_asking()
    }

    pub(super) const fn is_asking(&self) -> bool {
        self.asked.is_some()
    }

    /// Whether an answer is to come.
    pub(super) fn awaits(&self) -> bool {
        self.is_asking() || !self.sent.is_empty()
    }

    pub(super) fn has_sent(&self, op: OpId) -> bool {
        self.sent.contains_key(&op)
    }

    pub(super) const fn pause(&self) -> Option<Mono> {
        self.pause
    }

    /// Does nothing until then.
    pub(super) const fn wait(&mut self, until: Mono) {
        self.pause = Some(until);
    }

    /// Leaves the rest undone.
    pub(super) fn stop(&mut self) {
        self.ask_again();
        for (_, item) in self.push.drain(..).chain(self.fetch.drain(..)) {
            self.tally.lacks(item.version.hlc);
        }
    }

    /// What was asked for has not come.
    pub(super) fn ask_again(&mut self) {
        let Some(PendingFetch { keyspace, items }) = self.asked.take() else { return };
        let items = items.into_iter().map(|(place, version)| (keyspace, Item { place, version }));
        self.fetch.extend(items);
    }

    /// Sends what may be sent now. Returns a question, if there is one to ask.
    pub(super) fn pump(
        &mut self,
        at: &mut SyncContext<'_, '_>,
        with: NodeId,
    ) -> Option<SyncMessage> {
        let now = at.ctx.now.mono;
        if self.pause.is_some_and(|until| until > now) {
            return None;
        }
        self.pause = None;
        while self.sent.len() < IN_FLIGHT && !self.push.is_empty() {
            if let Err(until) = may_send(at, with) {
                self.pause = Some(until);
                return None;
            }
            if let Some((keyspace, item)) = self.push.pop_front() {
                self.send(at, with, keyspace, item);
            }
        }
        if self.is_asking() || self.fetch.is_empty() {
            return None;
        }
        if let Err(until) = may_send(at, with) {
            self.pause = Some(until);
            return None;
        }
        let keyspace = self.fetch.front()?.0;
        let of_one = self.fetch.iter().take(FETCH).take_while(|(of, _)| *of == keyspace).count();
        let items = self.fetch.drain(..of_one).map(|(_, item)| (item.place, item.version));
        let items: BTreeMap<Cursor, Version> = items.collect();
        let places = items.keys().cloned().collect();
        self.asked = Some(PendingFetch { keyspace, items });
        Some(SyncMessage::Fetch { keyspace, places })
    }

    fn send(&mut self, at: &mut SyncContext<'_, '_>, to: NodeId, keyspace: KeyspaceId, item: Item) {
        let Item { place: Cursor { slot, key }, version } = item;
        let Some(record) = read(at.ctx, keyspace, slot, key) else {
            // It was removed meanwhile, or cannot be read.
            self.tally.lacks(version.hlc);
            return;
        };
        let weight = record_weight(&record);
        self.tally.bytes += weight;
        at.ctx.pace.background.correct(0, 1, weight);
        let op = at.ids.next(at.ctx.clock.writer());
        self.sent.insert(op, (record.header(), Chunk::of(&record.key)));
        let kind = WriteKind::Repair;
        let timeout = at.options.limits.session_timeout;
        at.ctx
            .out
            .send(to, Message::Write { op, epoch: at.options.epoch(), record, kind, timeout });
    }

    /// Takes the other replica's answer to a record.
    pub(super) fn on_written(&mut self, op: OpId, status: Status) {
        let Some((header, chunk)) = self.sent.remove(&op) else { return };
        let refused = match status {
            Status::Applied { .. } | Status::Superseded(_) => {
                self.tally.pushed += 1;
                self.tally.chunks.add(chunk, 1);
                return;
            }
            // There is nothing left of it, which is as good as holding it.
            Status::Late(horizon) if header.may_be_purged(horizon) => return,
            Status::Late(_) => {
                self.tally.lacks(header.version.hlc);
                return;
            }
            Status::DiskFull => "the other replica has no disk space",
            Status::IndexFull => "the other replica's index is full",
            Status::Overloaded => "the other replica is overloaded",
            Status::Rebuilding => "the other replica is being rebuilt",
            Status::NotReplica => "the other node does not hold the partition",
            Status::ClockSkew => "the other replica treated a repair as a client write",
        };
        self.tally.lacks(header.version.hlc);
        self.tally.refused = Some(refused);
        self.stop();
    }

    /// Takes the records that were asked for.
    pub(super) fn on_fetched(&mut self, at: &mut SyncContext<'_, '_>, records: Vec<Record>) {
        let Some(PendingFetch { keyspace, mut items }) = self.asked.take() else { return };
        let mut took = false;
        for record in records {
            let place = Cursor { slot: record.slot, key: record.key.clone() };
            let wanted = items.remove(&place).filter(|_| record.keyspace == keyspace);
            let Some(version) = wanted else { continue };
            took = true;
            let weight = record_weight(&record);
            self.tally.bytes += weight;
            at.ctx.pace.background.correct(0, 1, weight);
            let chunk = Chunk::of(&record.key);
            match store(at, record) {
                Ok(()) => {
                    self.tally.fetched += 1;
                    self.tally.chunks.add(chunk, 1);
                }
                Err(refused) => {
                    self.tally.lacks(version.hlc);
                    self.tally.refused = Some(refused);
                }
            }
        }
        if took {
            // What did not fit is asked for again.
            self.asked = Some(PendingFetch { keyspace, items });
            self.ask_again();
        } else {
            items.values().for_each(|version| self.tally.lacks(version.hlc));
        }
        if self.tally.refused.is_some() {
            self.stop();
        }
    }
}

/// Whether there is rate limit and room to send something now; else when to try again.
pub(super) fn may_send(at: &mut SyncContext<'_, '_>, to: NodeId) -> Result<(), Mono> {
    let now = at.ctx.now.mono;
    if !at.ctx.peers.has_room(to) {
        return Err(now + NO_ROOM);
    }
    match at.ctx.pace.background.take(now, 0, 0) {
        Grant::Granted => Ok(()),
        Grant::NotBefore(then) => Err(then.max(now + RATE_LIMITED)),
    }
}

/// Stores a record of the other replica here.
fn store(at: &mut SyncContext<'_, '_>, record: Record) -> Result<(), &'static str> {
    let mut server = Server {
        options: at.options,
        rebuilding: false,
        blind: false,
        horizon: at.horizon,
        ctx: at.ctx,
    };
    let header = record.header();
    match server.apply(record, WriteKind::Repair).0 {
        Status::Applied { .. } | Status::Superseded(_) => Ok(()),
        Status::Late(horizon) if header.may_be_purged(horizon) => Ok(()),
        Status::Late(_) => Err("the other replica holds records purged below the GC horizon"),
        Status::DiskFull => Err("there is no disk space"),
        Status::IndexFull => Err("the index is full"),
        _ => Err("this replica is overloaded"),
    }
}
