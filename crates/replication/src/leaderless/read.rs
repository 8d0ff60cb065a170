//! The coordinator of one read: ask R members, compare versions, repair, answer.
//!
//! One member is asked for the value, the others for the header: equal versions mean equal values.
//! Another member is asked when one is unreachable, rejects the read, has a corrupt record or is
//! slow (a hedged read).
//!
//! **Invariant:** a read at QUORUM or ALL returns a version only when a majority holds it or a
//! newer one, so such reads are monotonic. Tombstones and expired values are repaired too: a
//! replica that missed them would resurrect the previous value.
//!
//! **Invariant:** a corrupt record proves that its version exists. An older version is never
//! returned instead.

use bytes::Bytes;
use kvorum_core::{
    Consistency, Error, Executed, Header, Item, KeyspaceId, Mono, NodeId, Outcome, Reply, Slot,
    Version, Want, mutated,
};

use super::answers::{Answers, Fetch, MemberState};
use super::coordinator::{Client, Coordinator, Progress};
use super::repair::{self, Repair};
use crate::leaderless::Mutation;
use crate::quorum::{MemberSet, Rule};
use crate::{Event, Found, Message, Status};

/// The parameters of a read.
#[derive(Debug)]
pub(super) struct Query {
    pub(super) keyspace: KeyspaceId,
    pub(super) slot: Slot,
    pub(super) key: Bytes,
    pub(super) want: Want,
    pub(super) consistency: Consistency,
    /// Older versions are not accepted.
    pub(super) min_version: Option<Version>,
}

/// A read that waits for answers.
#[derive(Debug)]
pub(super) struct Read {
    client: Client,
    question: Query,
    /// Which members must tell what they hold.
    rule: Rule,
    answers: Answers,
    /// When one more member may be asked, if the budget allows it.
    hedge: Option<Mono>,
    /// In flight once the answer is known, until a majority holds it.
    repair: Option<Repair>,
}

impl Read {
    /// Asks the first members.
    ///
    /// # Errors
    /// Not executed: too few members can be asked.
    pub(super) fn start(
        at: &mut Coordinator<'_, '_>,
        client: Client,
        question: Query,
    ) -> Outcome<Read> {
        let rule = match question.consistency {
            level if level.is_one() => at.options.complete_quorum(level),
            level => at.options.quorum(level),
        };
        at.require(rule)?;
        let answers = Answers::new(at.seats(|| MemberState::Free));
        let mut read = Read { client, question, rule, answers, hedge: None, repair: None };
        let mut want = read.question.want;
        while !rule.is_met(read.engaged(at)) && read.ask_next(at, want) {
            want = Want::Header;
        }
        // The slowest of those asked has time for all but its slowest answers.
        let spans = read.answers.awaited().map(|(node, _)| at.ctx.pace.hedge_after(node));
        read.hedge = spans.max().map(|span| at.ctx.now.mono + span);
        Ok(read)
    }

    pub(super) const fn client(&self) -> Client {
        self.client
    }

    /// When the read wants to be woken.
    pub(super) fn wake(&self) -> Mono {
        self.hedge.map_or(self.client.deadline, |hedge| hedge.min(self.client.deadline))
    }

    /// Takes what a member holds.
    pub(super) fn on_held(
        &mut self,
        at: &mut Coordinator<'_, '_>,
        from: NodeId,
        found: Found,
    ) -> Progress {
        if let Some(asked) = self.answers.take(from, found) {
            at.ctx.pace.answered(from, asked, at.ctx.now.mono);
        }
        self.advance(at)
    }

    /// Takes a member's answer to a repair.
    pub(super) fn on_repaired(
        &mut self,
        at: &mut Coordinator<'_, '_>,
        from: NodeId,
        status: Status,
    ) -> Progress {
        if let Some(repair) = &mut self.repair {
            repair.on_answer(&at.options.members, from, status);
        }
        self.advance(at)
    }

    /// No answer of a member is to be expected any more.
    pub(super) fn on_lost(&mut self, at: &mut Coordinator<'_, '_>, node: NodeId) -> Progress {
        self.answers.lose(at.options, node);
        if let Some(repair) = &mut self.repair {
            repair.on_lost(at.options, node);
        }
        self.advance(at)
    }

    /// The client waits no longer, or the members are slow.
    pub(super) fn on_wake(&mut self, at: &mut Coordinator<'_, '_>) -> Progress {
        if at.ctx.now.mono >= self.client.deadline {
            let (acked, need) = self.rule.tally(self.answers.answered(at.options));
            let error = Error::Timeout { need, acked: acked.min(need), executed: Executed::No };
            return at.reply(self.client, Err(error));
        }
        if self.hedge.take().is_some() {
            self.hedge(at);
        }
        Progress::Wait
    }

    /// The members asked are slower than usual: later reads avoid them, and this one asks one
    /// more if that is allowed.
    fn hedge(&mut self, at: &mut Coordinator<'_, '_>) {
        let now = at.ctx.now.mono;
        for (node, asked) in self.answers.awaited() {
            at.ctx.pace.silent(node, asked, now);
        }
        let another = at.choose(self.rule, self.engaged(at), self.answers.free()).is_some();
        if another && at.ctx.pace.retry_budget.hedge() {
            at.ctx.out.count(Event::HedgedRead);
            self.ask_next(at, self.question.want);
        }
    }

    /// Does what the answers so far allow.
    fn advance(&mut self, at: &mut Coordinator<'_, '_>) -> Progress {
        if self.repair.is_some() {
            return self.advance_repair(at);
        }
        let (told, need) = self.rule.tally(self.answers.answered(at.options));
        if told < need {
            return self.replace_lost(at);
        }
        let newest = self.answers.newest();
        if !self.is_new_enough(newest) {
            let error = Error::Unavailable { need, live: 0 };
            return self.ask_one_more(at, self.question.want, error);
        }
        let Some(header) = newest else {
            return at.reply(self.client, Ok(Reply::Missing(None)));
        };
        let live = header.live_at(at.ctx.now.wall_ms);
        let agreed = self.answers.told().all(|(_, held)| held.shows(&header));
        if agreed && !(live && self.question.want == Want::Value) {
            return self.answer(at, header, Bytes::new());
        }
        match self.answers.record(header.version) {
            Some((header, value)) if agreed => self.answer(at, header, value),
            Some((header, value)) => self.repair(at, header, value),
            None => self.fetch(at, header.version),
        }
    }

    /// Whether what the members have told is not older than the client accepts. A key that nobody
    /// holds is new enough if the version the client knows is one that was removed.
    fn is_new_enough(&self, newest: Option<Header>) -> bool {
        let Some(least) = self.question.min_version else { return true };
        newest.map_or_else(|| self.answers.settled(least), |header| header.version >= least)
    }

    /// Asks as many members as are still missing; fails if there are no more.
    fn replace_lost(&mut self, at: &mut Coordinator<'_, '_>) -> Progress {
        while !self.rule.is_met(self.engaged(at)) {
            if !self.ask_next(at, self.question.want) {
                let (live, need) = self.rule.tally(self.engaged(at));
                return at.reply(self.client, Err(Error::Unavailable { need, live }));
            }
            at.ctx.pace.retry_budget.owe();
        }
        Progress::Wait
    }

    /// Waits for a member that has been asked, else asks another, else fails with `error`.
    fn ask_one_more(&mut self, at: &mut Coordinator<'_, '_>, want: Want, error: Error) -> Progress {
        if self.answers.outstanding() > 0 || self.ask_next(at, want) {
            Progress::Wait
        } else {
            at.reply(self.client, Err(error))
        }
    }

    /// Gets the value of the newest version from a member that has it.
    fn fetch(&mut self, at: &mut Coordinator<'_, '_>, version: Version) -> Progress {
        match self.answers.fetch_from(version) {
            Fetch::InFlight => Progress::Wait,
            Fetch::From(node) if at.can_ask(node) => {
                self.ask(at, node, Want::Value);
                Progress::Wait
            }
            Fetch::From(node) => {
                self.answers.discard(node);
                self.advance(at)
            }
            Fetch::Nowhere => {
                self.ask_one_more(at, Want::Value, Error::Corrupt { executed: Executed::No })
            }
        }
    }

    /// Members disagree: brings them to the newest record, before the answer if it must be.
    fn repair(&mut self, at: &mut Coordinator<'_, '_>, header: Header, value: Bytes) -> Progress {
        at.ctx.out.count(Event::ReadRepair);
        let record = repair::record(&self.question, header, value.clone());
        let told = self.answers.told();
        let holders =
            at.options.set(told.filter(|(_, held)| held.shows(&header)).map(|(node, _)| node));
        let waits = !self.question.consistency.is_one()
            && !at.options.quorum(self.question.consistency.majority()).is_met(holders)
            && !mutated!(at.options, Mutation::NonBlockingRepair);
        if !waits {
            let timeout = self.client.deadline.since(at.ctx.now.mono);
            repair::push_and_forget(at, &self.answers, &record, timeout);
            return self.answer(at, header, value);
        }
        self.repair = Some(Repair::new(record));
        self.advance_repair(at)
    }

    /// Answers once a majority holds the record. From here on the answer is fixed: whatever else
    /// turns up is concurrent with this read.
    fn advance_repair(&mut self, at: &mut Coordinator<'_, '_>) -> Progress {
        let Some(repair) = &mut self.repair else { return Progress::Wait };
        repair.push(at, &self.answers, self.client.deadline.since(at.ctx.now.mono));
        let majority = at.options.quorum(self.question.consistency.majority());
        let (live, need) = majority.tally(repair.held());
        if live >= need {
            let header = repair.record.header();
            let value = repair.record.value.clone();
            return self.answer(at, header, value.unwrap_or_default());
        }
        if majority.is_met(repair.expected().union(self.answers.expected(at.options))) {
            return Progress::Wait;
        }
        self.ask_one_more(at, Want::Header, Error::Unavailable { need, live })
    }

    fn answer(&self, at: &mut Coordinator<'_, '_>, header: Header, value: Bytes) -> Progress {
        at.ctx.clock.observe(header.version.hlc);
        let reply = if header.live_at(at.ctx.now.wall_ms) {
            let value = if self.question.want == Want::Value { value } else { Bytes::new() };
            Reply::Found(Item { key: self.question.key.clone(), header, value })
        } else if !header.tombstone && !at.ctx.clock_synchronized {
            return at.reply(self.client, Err(Error::ClockSkew { executed: Executed::No }));
        } else {
            Reply::Missing(Some(header.version))
        };
        at.reply(self.client, Ok(reply))
    }

    /// The members that have answered or may still answer.
    fn engaged(&self, at: &Coordinator<'_, '_>) -> MemberSet {
        self.answers.answered(at.options).union(self.answers.expected(at.options))
    }

    /// Asks the next member that can be asked; tells whether there was one.
    fn ask_next(&mut self, at: &mut Coordinator<'_, '_>, want: Want) -> bool {
        let next = at.choose(self.rule, self.engaged(at), self.answers.free());
        if let Some(node) = next {
            self.ask(at, node, want);
        }
        next.is_some()
    }

    fn ask(&mut self, at: &mut Coordinator<'_, '_>, node: NodeId, want: Want) {
        self.answers.ask(node, at.ctx.now.mono);
        let Query { keyspace, slot, key, .. } = &self.question;
        let op = at.op;
        let key = key.clone();
        let timeout = self.client.deadline.since(at.ctx.now.mono);
        let message = Message::Read {
            op,
            epoch: at.options.epoch(),
            keyspace: *keyspace,
            slot: *slot,
            key,
            want,
            timeout,
        };
        at.send(node, message);
    }
}
