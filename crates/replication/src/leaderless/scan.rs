//! The coordinator of one page of a scan: ask R members for a page each, and merge.
//!
//! The members' pages end at different keys. All are complete up to the earliest end, the boundary,
//! and there the newest version of each key wins. Keys after the boundary belong to the next page.
//!
//! A member may skip the dead records with which its page would begin. If another has a live record in
//! that gap, the first may hold its tombstone, and is asked again from there.
//!
//! A scan repairs nothing: two scans may see a write that is in flight in either order.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use kvorum_core::{
    Consistency, Cursor, Error, Executed, Header, Item, KeyspaceId, Mono, NodeId, Outcome, Reply,
    ScanLimit, Slot, Want,
};

use super::coordinator::{Client, Coordinator, Progress};
use super::serve::PAGE;
use crate::quorum::{MemberSet, Rule};
use crate::{Message, PageItem, ScannedPage};

/// The parameters of a scan.
#[derive(Debug)]
pub(super) struct Range {
    pub(super) keyspace: KeyspaceId,
    pub(super) from: Cursor,
    pub(super) prefix: Bytes,
    pub(super) limit: ScanLimit,
    pub(super) want: Want,
    pub(super) consistency: Consistency,
}

/// A scan that waits for pages.
#[derive(Debug)]
pub(super) struct Scan {
    client: Client,
    range: Range,
    rule: Rule,
    seats: Vec<(NodeId, MemberState)>,
    /// The keys of the earlier pages, if it counts all of them instead of returning one.
    counted: Option<u64>,
}

#[derive(Debug)]
enum MemberState {
    Free,
    /// With the start of its page, unless it may skip.
    Asked(Option<Cursor>),
    /// With the place from which its page is complete; `None` if it has skipped everything.
    Told(ScannedPage, Option<Cursor>),
    Out,
}

/// The newest record of a key across the pages.
struct Newest {
    header: Header,
    value: Option<Bytes>,
}

/// A live value that no member could read.
struct Corrupted;

impl Scan {
    /// Asks the first members.
    ///
    /// # Errors
    /// Not executed: too few members can be asked.
    pub(super) fn start(
        at: &mut Coordinator<'_, '_>,
        client: Client,
        mut range: Range,
    ) -> Outcome<Scan> {
        let rule = at.options.complete_quorum(range.consistency);
        at.require(rule)?;
        range.limit.items = range.limit.items.clamp(1, PAGE.items);
        range.limit.bytes = range.limit.bytes.min(PAGE.bytes);
        let seats = at.seats(|| MemberState::Free);
        let mut scan = Scan { client, range, rule, seats, counted: None };
        while !rule.is_met(scan.engaged(at)) && scan.ask_next(at) {}
        Ok(scan)
    }

    /// Starts a scan that answers with the number of keys from a place on.
    ///
    /// # Errors
    /// As [`Scan::start`].
    pub(super) fn count(
        at: &mut Coordinator<'_, '_>,
        client: Client,
        keyspace: KeyspaceId,
        from: Cursor,
        consistency: Consistency,
    ) -> Outcome<Scan> {
        let range = Range {
            keyspace,
            from,
            prefix: Bytes::new(),
            limit: PAGE,
            want: Want::Header,
            consistency,
        };
        Ok(Scan { counted: Some(0), ..Scan::start(at, client, range)? })
    }

    pub(super) const fn client(&self) -> Client {
        self.client
    }

    /// When the scan wants to be woken.
    pub(super) const fn wake(&self) -> Mono {
        self.client.deadline
    }

    /// Takes a member's page, or its refusal.
    pub(super) fn on_page(
        &mut self,
        at: &mut Coordinator<'_, '_>,
        from: NodeId,
        page: Option<ScannedPage>,
    ) -> Progress {
        if let Some(seat) = self.seat(from)
            && let MemberState::Asked(from) = seat
        {
            *seat = page.map_or(MemberState::Out, |page| {
                let first = || page.items.first().map(place).or_else(|| page.next.clone());
                let start = from.take().or_else(first);
                MemberState::Told(page, start)
            });
        }
        self.advance(at)
    }

    /// No answer of a member is to be expected any more.
    pub(super) fn on_lost(&mut self, at: &mut Coordinator<'_, '_>, node: NodeId) -> Progress {
        if let Some(seat) = self.seat(node)
            && matches!(seat, MemberState::Asked(_))
        {
            *seat = MemberState::Out;
        }
        self.advance(at)
    }

    /// The client waits no longer.
    pub(super) fn on_wake(&self, at: &mut Coordinator<'_, '_>) -> Progress {
        let (acked, need) = self.rule.tally(self.answered(at));
        at.reply(self.client, Err(Error::Timeout { need, acked, executed: Executed::No }))
    }

    fn advance(&mut self, at: &mut Coordinator<'_, '_>) -> Progress {
        while !self.rule.is_met(self.engaged(at)) {
            if !self.ask_next(at) {
                let (live, need) = self.rule.tally(self.engaged(at));
                return at.reply(self.client, Err(Error::Unavailable { need, live }));
            }
        }
        self.fill_gaps(at);
        let told = self.answered(at);
        if !self.rule.is_met(told) {
            return Progress::Wait;
        }
        let expired = |Newest { header, .. }: &Newest| {
            !header.tombstone && !header.live_at(at.ctx.now.wall_ms)
        };
        if !at.ctx.clock_synchronized && self.newest(None).values().any(expired) {
            return at.reply(self.client, Err(Error::ClockSkew { executed: Executed::No }));
        }
        match self.merge(at.ctx.now.wall_ms) {
            Ok((items, next)) => self.on_merged(at, items, next),
            Err(Corrupted) if self.engaged(at) != told || self.ask_next(at) => Progress::Wait,
            Err(Corrupted) => at.reply(self.client, Err(Error::Corrupt { executed: Executed::No })),
        }
    }

    fn on_merged(
        &mut self,
        at: &mut Coordinator<'_, '_>,
        items: Vec<Item>,
        next: Option<Cursor>,
    ) -> Progress {
        let Some(counted) = &mut self.counted else {
            return at.reply(self.client, Ok(Reply::Page(items, next)));
        };
        *counted += items.len() as u64;
        let Some(next) = next else { return at.reply(self.client, Ok(Reply::Count(*counted))) };
        self.range.from = next;
        for (_, seat) in &mut self.seats {
            *seat = match seat {
                MemberState::Told(..) | MemberState::Free => MemberState::Free,
                // Its late page must not pass for the next one.
                MemberState::Asked(_) | MemberState::Out => MemberState::Out,
            };
        }
        self.advance(at)
    }

    /// Asks the members again that have skipped the first value of any page.
    fn fill_gaps(&mut self, at: &mut Coordinator<'_, '_>) {
        let values =
            |page: &ScannedPage| page.items.iter().find(|item| !item.header.tombstone).map(place);
        let Some(first) = self.pages().filter_map(values).min() else { return };
        let has_gap = |seat: &MemberState| matches!(seat, MemberState::Told(_, start) if start.as_ref().is_none_or(|start| *start > first));
        let nodes = self.seats.iter().filter(|(_, seat)| has_gap(seat)).map(|(node, _)| *node);
        for node in nodes.collect::<Vec<_>>() {
            self.ask(at, node, Some(first.clone()));
        }
    }

    /// The live items up to the boundary or the limit, and where the next page begins.
    fn merge(&self, wall_ms: u64) -> Result<(Vec<Item>, Option<Cursor>), Corrupted> {
        let boundary = self.pages().filter_map(|page| page.next.as_ref()).min();
        let mut left = self.range.limit;
        let mut items: Vec<Item> = Vec::new();
        for ((slot, key), Newest { header, value }) in self.newest(boundary) {
            if !header.live_at(wall_ms) {
                continue;
            }
            let value = match (self.range.want, value) {
                (Want::Header, _) => Bytes::new(),
                (Want::Value, Some(value)) => value,
                (Want::Value, None) => return Err(Corrupted),
            };
            let size = key.len() + value.len();
            if !items.is_empty() && (left.items == 0 || left.bytes < size) {
                return Ok((items, Some(Cursor { slot, key })));
            }
            left.items = left.items.saturating_sub(1);
            left.bytes = left.bytes.saturating_sub(size);
            items.push(Item { key, header, value });
        }
        Ok((items, boundary.cloned()))
    }

    /// The newest record of every key before the boundary, in order.
    fn newest(&self, boundary: Option<&Cursor>) -> BTreeMap<(Slot, Bytes), Newest> {
        let mut newest: BTreeMap<(Slot, Bytes), Newest> = BTreeMap::new();
        for PageItem { slot, key, header, value } in self.pages().flat_map(|page| &page.items) {
            if boundary.is_some_and(|end| (*slot, key) >= (end.slot, &end.key)) {
                continue;
            }
            let found = || Newest { header: *header, value: value.clone() };
            match newest.entry((*slot, key.clone())) {
                Entry::Vacant(entry) => {
                    entry.insert(found());
                }
                Entry::Occupied(mut entry) => {
                    let known = entry.get_mut();
                    if header.version > known.header.version {
                        *known = found();
                    } else if header.version == known.header.version && known.value.is_none() {
                        known.value.clone_from(value);
                    }
                }
            }
        }
        newest
    }

    fn pages(&self) -> impl Iterator<Item = &ScannedPage> {
        self.seats.iter().filter_map(|(_, seat)| match seat {
            MemberState::Told(page, _) => Some(page),
            _ => None,
        })
    }

    fn nodes(&self, test: fn(&MemberState) -> bool) -> impl Iterator<Item = NodeId> {
        self.seats.iter().filter(move |(_, seat)| test(seat)).map(|(node, _)| *node)
    }

    fn answered(&self, at: &Coordinator<'_, '_>) -> MemberSet {
        at.options.set(self.nodes(|seat| matches!(seat, MemberState::Told(..))))
    }

    fn engaged(&self, at: &Coordinator<'_, '_>) -> MemberSet {
        at.options
            .set(self.nodes(|seat| matches!(seat, MemberState::Asked(_) | MemberState::Told(..))))
    }

    fn seat(&mut self, node: NodeId) -> Option<&mut MemberState> {
        self.seats.iter_mut().find(|(member, _)| *member == node).map(|(_, seat)| seat)
    }

    /// Asks the next member that can be asked; tells whether there was one.
    fn ask_next(&mut self, at: &mut Coordinator<'_, '_>) -> bool {
        let free = self.nodes(|seat| matches!(seat, MemberState::Free));
        let Some(node) = at.choose(self.rule, self.engaged(at), free) else { return false };
        self.ask(at, node, None);
        true
    }

    /// Asks for a page from exactly this place, or else for one that may skip.
    fn ask(&mut self, at: &mut Coordinator<'_, '_>, node: NodeId, exactly: Option<Cursor>) {
        let Some(seat) = self.seat(node) else { return };
        *seat = MemberState::Asked(exactly.clone());
        let Range { keyspace, ref from, ref prefix, limit, want, .. } = self.range;
        // A clock that is not confirmed must not decide what has expired.
        let time_ms = if at.ctx.clock_synchronized { at.ctx.now.wall_ms } else { 0 };
        let skip_dead_at_ms = exactly.is_none().then_some(time_ms);
        let message = Message::Scan {
            op: at.op,
            epoch: at.options.epoch(),
            keyspace,
            from: exactly.unwrap_or_else(|| from.clone()),
            prefix: prefix.clone(),
            limit,
            want,
            skip_dead_at_ms,
            timeout: self.client.deadline.since(at.ctx.now.mono),
        };
        at.send(node, message);
    }
}

fn place(item: &PageItem) -> Cursor {
    Cursor { slot: item.slot, key: item.key.clone() }
}
