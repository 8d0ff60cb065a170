//! The initiator of an anti-entropy session.

use std::collections::BTreeSet;

use kvorum_core::{Cursor, Hlc, KeyspaceId, Mono, NodeId, Slot, mutated};

use super::SyncContext;
use super::answer::{SUMS, opening};
use super::diff::{self, Listed, View};
use super::message::{Item, Opening, Ranges, SyncMessage, SyncResult, Unequal, Unmatched};
use super::transfer::{Tally, Transfer, may_send};
use super::walk::{self, Position, Walk};
use crate::leaderless::Mutation;
use crate::pace::Permit;
use crate::{Message, OpId, Report, Status};

/// A session that this replica initiated.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) id: OpId,
    pub(super) with: NodeId,
    /// Counts the questions, so that no answer is taken for that to another one.
    step: u32,
    awaits: Expected,
    /// The other replica takes part.
    is_open: bool,
    /// When it is given up unless the other replica is heard of.
    until: Mono,
    /// The smaller of the two write fences when it began: whatever was read since was read under
    /// it.
    through: Hlc,
    /// Ranges that are unequal, the next one last.
    ranges: Vec<Ranges>,
    /// Buckets that are unequal, and are gone through item by item.
    walk: Option<Walk>,
    transfer: Transfer,
    /// The slot whose difference was reported last.
    reported: Option<(KeyspaceId, Slot)>,
    /// Where to begin, because the session before has come so far.
    resume: Option<Position>,
    /// Where it was left.
    rest: Option<Position>,
    _permit: Permit,
}

/// The response expected next.
#[derive(Debug)]
enum Expected {
    Nothing,
    Opened,
    Unequal(Ranges),
    Unmatched(Listed),
    Fetched,
    /// Everything here is durable.
    Closing,
}

/// The state of a session after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flow {
    Going,
    /// It is over.
    Over(SyncResult),
    Failed(&'static str),
}

impl Session {
    /// Begins a session.
    pub(super) fn begin(
        at: &mut SyncContext<'_, '_>,
        with: NodeId,
        resume: Option<Position>,
        permit: Permit,
    ) -> Session {
        let mut session = Session {
            id: at.ids.next(at.ctx.clock.writer()),
            with,
            step: 0,
            awaits: Expected::Nothing,
            is_open: false,
            until: at.ctx.now.mono,
            through: Hlc::default(),
            ranges: Vec::new(),
            walk: None,
            transfer: Transfer::default(),
            reported: None,
            resume,
            rest: None,
            _permit: permit,
        };
        session.open(at);
        session
    }

    fn open(&mut self, at: &mut SyncContext<'_, '_>) {
        let opening = opening(at.options, at.horizon, at.ctx);
        self.ask(at, SyncMessage::Open(opening), Expected::Opened);
    }

    /// When the session wants to be woken.
    pub(super) fn wake(&self) -> Mono {
        let pause = self.transfer.pause();
        pause.map_or(self.until, |pause| pause.min(self.until))
    }

    pub(super) fn has_sent(&self, op: OpId) -> bool {
        self.transfer.has_sent(op)
    }

    pub(super) const fn tally(&self) -> Tally {
        self.transfer.tally
    }

    /// Where the next session goes on with what this one did not come to.
    pub(super) const fn take_rest(&mut self) -> Option<Position> {
        self.rest.take()
    }

    fn ask(&mut self, at: &mut SyncContext<'_, '_>, body: SyncMessage, awaits: Expected) {
        self.step += 1;
        self.awaits = awaits;
        let weight = body.weight();
        self.transfer.tally.bytes += weight;
        at.ctx.pace.background.correct(0, 0, weight);
        let message = Message::Sync { session: self.id, step: self.step, body };
        at.ctx.out.send(self.with, message);
        self.heard(at);
    }

    fn heard(&mut self, at: &SyncContext<'_, '_>) {
        self.until = at.ctx.now.mono + at.options.limits.session_timeout;
    }

    /// Takes an answer.
    pub(super) fn on_message(
        &mut self,
        at: &mut SyncContext<'_, '_>,
        step: u32,
        body: SyncMessage,
    ) -> Flow {
        if step != self.step {
            return Flow::Going;
        }
        self.heard(at);
        self.transfer.tally.bytes += body.weight();
        match (std::mem::replace(&mut self.awaits, Expected::Nothing), body) {
            (_, SyncMessage::Declined(decline)) => return Flow::Failed(decline.reason()),
            (
                asked @ (Expected::Opened
                | Expected::Unequal(_)
                | Expected::Unmatched(_)
                | Expected::Fetched),
                SyncMessage::Later(pause),
            ) => {
                self.ask_again(asked);
                self.transfer.wait(at.ctx.now.mono + pause.min(at.options.limits.session_timeout));
                return Flow::Going;
            }
            (Expected::Opened, SyncMessage::Opened(theirs)) => self.on_opened(at, &theirs),
            (Expected::Unequal(asked), SyncMessage::Unequal(unequal)) => {
                self.on_unequal(at, &asked, unequal);
            }
            (Expected::Unmatched(listed), SyncMessage::Unmatched(answer))
                if self.gets_on(&answer) =>
            {
                self.on_unmatched(at, listed, answer);
            }
            (Expected::Fetched, SyncMessage::Fetched(records)) => {
                self.transfer.on_fetched(at, records);
            }
            (Expected::Closing, SyncMessage::Close(result)) => return Flow::Over(result),
            _ => return Flow::Failed("the other replica sent an unexpected response"),
        }
        self.advance(at)
    }

    /// Takes the answer to a record that was sent.
    pub(super) fn on_written(
        &mut self,
        at: &mut SyncContext<'_, '_>,
        op: OpId,
        status: Status,
    ) -> Flow {
        self.heard(at);
        self.transfer.on_written(op, status);
        self.advance(at)
    }

    pub(super) fn on_wake(&mut self, at: &mut SyncContext<'_, '_>) -> Flow {
        let awaits = !matches!(self.awaits, Expected::Nothing) || self.transfer.awaits();
        if awaits && self.until <= at.ctx.now.mono {
            return Flow::Failed("the other replica does not answer");
        }
        self.advance(at)
    }

    /// Goes on as far as that is possible without an answer.
    pub(super) fn advance(&mut self, at: &mut SyncContext<'_, '_>) -> Flow {
        if !matches!(self.awaits, Expected::Nothing) {
            return Flow::Going;
        }
        if let Some(fetch) = self.transfer.pump(at, self.with) {
            self.ask(at, fetch, Expected::Fetched);
            return Flow::Going;
        }
        if !self.transfer.is_over() {
            if self.transfer.pause().is_some() {
                self.heard(at);
            }
            return Flow::Going;
        }
        if !self.is_open {
            self.open(at);
            return Flow::Going;
        }
        if self.transfer.tally.refused.is_some() {
            self.leave_rest();
        }
        if self.walk.is_none() && self.ranges.is_empty() {
            return self.close(at);
        }
        if let Err(until) = may_send(at, self.with) {
            self.transfer.wait(until);
            self.heard(at);
            return Flow::Going;
        }
        self.compare(at);
        Flow::Going
    }

    /// Asks about the next items, or else about the next ranges.
    fn compare(&mut self, at: &mut SyncContext<'_, '_>) {
        if let Some(walk) = &self.walk {
            let view = self.view(at, walk.place.keyspace);
            let most = at.options.limits.session_records;
            let (listing, listed) = walk.list(at.ctx.store, view, most);
            at.ctx.pace.background.looked(listed.looked);
            self.ask(at, SyncMessage::List(listing), Expected::Unmatched(listed));
        } else if let Some(mut ranges) = self.ranges.pop() {
            let store = &*at.ctx.store;
            let sums = (0..u8::MAX).map_while(|number| ranges.range(number));
            ranges.sums =
                sums.map(|(first, last)| store.sum(ranges.keyspace, first, last)).collect();
            self.ask(at, SyncMessage::Compare(ranges.clone()), Expected::Unequal(ranges));
        }
    }

    /// The other replica has done nothing about this question.
    fn ask_again(&mut self, asked: Expected) {
        match asked {
            Expected::Unequal(ranges) => self.ranges.push(ranges),
            Expected::Fetched => self.transfer.ask_again(),
            // It is not open yet, or the walk is still where it was.
            _ => {}
        }
    }

    /// Another half in the next session, in case two hashes have one in common.
    const fn upper(&self) -> bool {
        self.id.0 % 2 == 1
    }

    fn view(&self, at: &SyncContext<'_, '_>, keyspace: KeyspaceId) -> View {
        let shows_corrupt = mutated!(at.options, Mutation::IgnoreCorrupt);
        View { keyspace, upper: self.upper(), horizon: at.horizon.horizon(), shows_corrupt }
    }

    fn on_opened(&mut self, at: &mut SyncContext<'_, '_>, theirs: &Opening) {
        self.is_open = true;
        self.through = at.horizon.fence().min(theirs.fence);
        let ours = opening(at.options, at.horizon, at.ctx);
        let first = *at.options.slots.start();
        let last = *at.options.slots.end();
        let unequal = ours.sums.into_iter().rev().filter(|sum| !theirs.sums.contains(sum));
        let unequal: Vec<KeyspaceId> = unequal.map(|(keyspace, _)| keyspace).collect();
        self.ranges.extend(unequal.iter().map(|of| Ranges::over(*of, first, last)));
        // Before everything, what is known to be lacking, and before that what the session before did
        // not come to.
        let mut dirty = at.hints.dirty(self.with);
        if let Some(first) = dirty.next() {
            let last = dirty.next_back().unwrap_or(first);
            self.ranges.extend(unequal.iter().map(|of| Ranges::over(*of, first, last)));
        }
        let is_unequal = |place: &&Position| unequal.contains(&place.keyspace);
        if let Some(Position { keyspace, at }) = self.resume.as_ref().filter(is_unequal) {
            self.ranges.push(Ranges::over(*keyspace, at.slot, last));
        }
    }

    fn on_unequal(&mut self, at: &mut SyncContext<'_, '_>, asked: &Ranges, unequal: Unequal) {
        let mut compared = unequal.compared;
        let mut buckets = Vec::new();
        let mut inner = Vec::new();
        let mut room = SUMS;
        for (number, sums) in unequal.ranges {
            let Some((first, last)) = asked.range(number) else { continue };
            if first < last {
                inner.push(Ranges::over(asked.keyspace, first, last));
                continue;
            }
            // To sum up the buckets of very many slots takes long.
            let own = 1 << at.ctx.store.bucket_bits(asked.keyspace, first);
            if own > room && room < SUMS {
                compared = number;
                break;
            }
            room = room.saturating_sub(own);
            match walk::unequal_buckets(at.ctx.store, asked.keyspace, first, &sums) {
                Some(unequal) => buckets.extend(unequal),
                None => self.transfer.tally.lacks(Hlc::default()),
            }
        }
        if usize::from(compared) < asked.sums.len() {
            match asked.range(compared).filter(|_| compared > 0) {
                Some((first, _)) => self.ranges.push(Ranges { first, ..asked.clone() }),
                // Nothing was compared, which makes no sense.
                None => self.transfer.tally.lacks(Hlc::default()),
            }
        }
        self.ranges.extend(inner.into_iter().rev());
        if !buckets.is_empty() {
            // If the session before was left in the middle of a slot, what lies in front of that
            // position comes when everything is compared.
            self.walk = Walk::new(asked.keyspace, buckets, self.resume.take());
        }
    }

    fn gets_on(&self, answer: &Unmatched) -> bool {
        self.walk.as_ref().is_some_and(|walk| walk.gets_on(answer))
    }

    fn on_unmatched(&mut self, at: &mut SyncContext<'_, '_>, listed: Listed, answer: Unmatched) {
        let Some(walk) = self.walk.take() else { return };
        let keyspace = walk.place.keyspace;
        self.walk = walk.go_on(answer.until.iter().chain(&listed.next).min().cloned());
        let settled = at.settled();
        let difference =
            diff::difference(listed, answer, mutated!(at.options, Mutation::SendOlder));
        if difference.has_collision {
            self.transfer.tally.lacks(Hlc::default());
        }
        let mut differing = BTreeSet::new();
        let mut is_settled = |tally: &mut Tally, item: &Item| {
            let is_settled = item.version.hlc <= settled;
            if is_settled {
                differing.insert(item.place.slot);
            } else {
                tally.is_in_flight(item.version.hlc);
            }
            is_settled
        };
        for item in difference.push {
            if is_settled(&mut self.transfer.tally, &item) {
                self.transfer.differs(at, self.with, &item);
                self.transfer.want_push(keyspace, item);
            }
        }
        for item in difference.fetch {
            if is_settled(&mut self.transfer.tally, &item) {
                self.transfer.differs(at, self.with, &item);
                self.transfer.want_fetch(keyspace, item);
            }
        }
        for slot in differing {
            if self.reported != Some((keyspace, slot)) {
                self.reported = Some((keyspace, slot));
                at.ctx.out.report(Report::Mismatch { with: self.with, keyspace, slot });
            }
        }
    }

    /// Leaves everything for another session.
    fn leave_rest(&mut self) {
        let range = self.ranges.drain(..).next_back();
        let range = range.map(|Ranges { keyspace, first, .. }| Position {
            keyspace,
            at: Cursor::start_of(first),
        });
        self.rest = self.walk.take().map(|walk| walk.place).or(range);
    }

    /// The end. If nothing is lacking, the result waits until all that was shown is durable here.
    fn close(&mut self, at: &mut SyncContext<'_, '_>) -> Flow {
        let Tally { lacking, incomplete, .. } = self.transfer.tally;
        let clean = self.rest.is_none() && lacking.is_none_or(|hlc| hlc > self.through);
        if !clean {
            self.tell(at, SyncResult::default());
            return Flow::Over(SyncResult::default());
        }
        let result = SyncResult { through: Some(self.through), complete: !incomplete };
        let Ok(after) = super::newest(at.ctx) else {
            return Flow::Failed("this replica is overloaded");
        };
        let after = Some(after).filter(|_| !mutated!(at.options, Mutation::CleanBeforeDurable));
        self.step += 1;
        let session = self.id;
        let step = self.step;
        let body = SyncMessage::Close(result);
        at.ctx.out.send_after(after, at.ctx.me, Message::Sync { session, step, body });
        self.awaits = Expected::Closing;
        self.heard(at);
        Flow::Going
    }

    /// Tells the other replica what the session has come to.
    pub(super) fn tell(&self, at: &mut SyncContext<'_, '_>, result: SyncResult) {
        let body = SyncMessage::Close(result);
        let message = Message::Sync { session: self.id, step: self.step, body };
        at.ctx.out.send(self.with, message);
    }
}
