//! The coordinator of a quorum write: assign a version, send to all replicas, count
//! acknowledgements and re-stamp if needed.
//!
//! **Invariant:** a write acknowledged by a majority has a larger version than every write
//! acknowledged by a majority before it began. In the first attempt only "applied" counts: a
//! majority without any newer version stored it. If a newer version is in the way, the write is
//! stamped again above the newest that a majority reports; then a replica that holds a still
//! newer one holds the write of a concurrent client, and its answer counts too.
//!
//! A write at consistency ONE is not stamped again for that. Its guarantee is that one replica
//! holds it or something newer, as if it had been overwritten at once, so "superseded" counts.
//!
//! A write rejected as late, at or below a replica's write fence, is re-stamped above that fence.
//! This applies at ONE too, since no replica holds it.
//!
//! At a local level, all of this holds for the replicas of the coordinator's region. The others are
//! sent the write too, but not waited for.
//!
//! A delete that needs several replicas first reads its key from a quorum, to report whether it existed.
//! The answers to the write cannot tell: a tombstone on one replica and a value on another may be
//! a finished delete that one of them missed, or a concurrent one that also counts on this to find the key.
//!
//! A write whose epoch is refused is sent again with the same version, once the layouts agree.
//!
//! After the client is answered, the write keeps its key until the last member responds or the
//! deadline passes, to learn which members need a hint.

use bytes::Bytes;
use kvorum_core::{
    Consistency, Error, Executed, Hlc, Mono, NodeId, Outcome, Queue, Record, Reply, Want, mutated,
};

use super::Options;
use super::coordinator::{Client, Coordinator, Progress};
use super::hint::Missed;
use super::proofs::Proofs;
use crate::leaderless::Mutation;
use crate::pace::Lingering;
use crate::quorum::{MemberSet, Quorum};
use crate::{Event, Found, Message, PriorState, Status, Ticket, WriteKind};

/// A write that waits for answers.
#[derive(Debug)]
pub(super) struct Write {
    client: Client,
    consistency: Consistency,
    record: Record,
    attempt: Attempt,
    /// The votes are those of the read that precedes a delete. Nothing has been written.
    reading: bool,
    votes: Quorum,
    proofs: Proofs,
    /// Members that have compared the version with theirs in this attempt.
    compared: MemberSet,
    /// Members that were sent this attempt and have not told that they did not store it.
    may_hold: MemberSet,
    /// The first attempt may be stored somewhere.
    former_may_be_held: bool,
    /// The clock reading of the newest version, or write fence, that stood in the way.
    overtaken: Option<Hlc>,
    prior: PriorState,
    /// Members that refused the epoch of this attempt.
    fenced: MemberSet,
    /// The first refusal that gives a reason.
    refusal: Option<Status>,
    /// Members that need not be sent this attempt any more: they hold it, or something newer.
    settled: MemberSet,
    /// Members that were not sent this attempt.
    not_sent: MemberSet,
    /// The client has its answer.
    answered: bool,
    /// Leave to wait for the last members after that.
    lingering: Option<Lingering>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    First,
    Second,
}

impl Write {
    /// A write of `record`, which is stamped already, ready to be sent.
    pub(super) fn new(
        options: &Options,
        client: Client,
        consistency: Consistency,
        record: Record,
    ) -> Write {
        let size = options.members.len();
        let rule = options.quorum(consistency);
        let (_, need) = rule.tally(MemberSet::EMPTY);
        Write {
            client,
            consistency,
            reading: record.value.is_none() && need > 1,
            prior: PriorState::new(&record),
            record,
            attempt: Attempt::First,
            votes: Quorum::new(size, rule),
            proofs: Proofs::default(),
            compared: MemberSet::EMPTY,
            may_hold: MemberSet::EMPTY,
            former_may_be_held: false,
            overtaken: None,
            fenced: MemberSet::EMPTY,
            refusal: None,
            settled: MemberSet::EMPTY,
            not_sent: MemberSet::EMPTY,
            answered: false,
            lingering: None,
        }
    }

    /// When the write wants to be woken.
    pub(super) fn wake(&self) -> Mono {
        self.proofs.deadline().map_or(self.client.deadline, |at| at.min(self.client.deadline))
    }

    /// Sends the write to every member that can take it.
    pub(super) fn send(&mut self, at: &mut Coordinator<'_, '_>) {
        for &node in &at.options.members {
            self.send_to(at, node);
        }
    }

    /// Begins another attempt, under the coordinator's present assignment.
    pub(super) fn send_again(&mut self, at: &mut Coordinator<'_, '_>) {
        self.votes = Quorum::new(at.options.members.len(), at.options.quorum(self.consistency));
        self.proofs = Proofs::default();
        self.former_may_be_held |= !self.may_hold.is_empty();
        [self.compared, self.may_hold, self.settled, self.not_sent, self.fenced] =
            [MemberSet::EMPTY; 5];
        self.overtaken = None;
        self.send(at);
    }

    /// The client's request and what is known of the key, from the first attempt until the client has
    /// its answer.
    pub(super) fn unanswered(&self) -> Option<(Ticket, &PriorState)> {
        (!self.answered && !self.reading).then_some((self.client.ticket, &self.prior))
    }

    /// Takes a member's answer to an earlier attempt. It counts in no quorum.
    pub(super) fn on_late_answer(&mut self, from: NodeId, status: Status) {
        self.prior.on_answer(from, status);
    }

    /// Whether a member may still answer.
    pub(super) const fn is_in_flight(&self) -> bool {
        self.votes.outstanding() > 0
    }

    /// Retries after a refused epoch: everywhere if the epoch is `outdated`, else with the members that
    /// refused, which may have been behind.
    pub(super) fn retry(&mut self, at: &mut Coordinator<'_, '_>, outdated: bool) -> Progress {
        if self.answered {
            return Progress::Done;
        }
        if outdated {
            return Progress::SendAgain;
        }
        let members = &at.options.members;
        let fenced = std::mem::take(&mut self.fenced);
        for &node in members.iter().filter(|node| fenced.contains(members, **node)) {
            self.votes.ask_again(members, node);
            self.send_to(at, node);
        }
        self.decide(at)
    }

    fn send_to(&mut self, at: &mut Coordinator<'_, '_>, node: NodeId) {
        if self.reading {
            return self.read_from(at, node);
        }
        let members = &at.options.members;
        // A rebuilding replica stores writes too, this node's own included.
        if at.ctx.peers.is_up(node) && at.ctx.peers.has_room(node) {
            self.may_hold.insert(members, node);
            let op = at.op;
            let record = self.record.clone();
            let kind = WriteKind::Client;
            let timeout = self.client.deadline.since(at.ctx.now.mono);
            at.send(node, Message::Write { op, epoch: at.options.epoch(), record, kind, timeout });
        } else {
            self.votes.lose(members, node);
            self.not_sent.insert(members, node);
            at.ctx.out.count(Event::UnderReplicated);
        }
    }

    fn read_from(&mut self, at: &mut Coordinator<'_, '_>, node: NodeId) {
        let members = &at.options.members;
        let counts = at.options.quorum(self.consistency).members().contains(members, node);
        if !counts || !at.can_ask(node) {
            return self.votes.lose(members, node);
        }
        let read = Message::Read {
            op: at.op,
            epoch: at.options.epoch(),
            keyspace: self.record.keyspace,
            slot: self.record.slot,
            key: self.record.key.clone(),
            want: Want::Header,
            timeout: self.client.deadline.since(at.ctx.now.mono),
        };
        at.send(node, read);
    }

    /// Takes a member's answer to the read that precedes a delete.
    pub(super) fn on_held(
        &mut self,
        at: &mut Coordinator<'_, '_>,
        from: NodeId,
        found: &Found,
    ) -> Progress {
        if !self.reading {
            return Progress::Wait;
        }
        let members = &at.options.members;
        match found {
            Found::Header(header) | Found::Record(header, _) | Found::Corrupt(header) => {
                self.prior.on_read(header.version, header.live_at(at.ctx.now.wall_ms));
                self.votes.accept(members, from);
            }
            Found::Absent { .. } => self.votes.accept(members, from),
            Found::Rebuilding => self.votes.refuse(members, from),
            Found::NotReplica => {
                self.fenced.insert(members, from);
                self.votes.refuse(members, from);
            }
        }
        if self.votes.reached() {
            self.reading = false;
            self.prior.decide();
            // No write was sent under this operation id, so it serves for the first attempt too.
            self.send_again(at);
        }
        self.decide(at)
    }

    /// Takes a member's answer to the present attempt.
    pub(super) fn on_answer(
        &mut self,
        at: &mut Coordinator<'_, '_>,
        from: NodeId,
        status: Status,
    ) -> Progress {
        if self.reading {
            return Progress::Wait;
        }
        let members = &at.options.members;
        self.prior.on_answer(from, status);
        self.proofs.note(at, from);
        match status {
            Status::Applied { .. } => self.votes.accept(members, from),
            Status::Superseded(version) => {
                // The replica has a newer version. Another attempt must be stamped above it.
                self.overtaken = self.overtaken.max(Some(version.hlc));
                self.may_hold.remove(members, from);
                if self.superseded_counts(at.options) {
                    self.votes.accept(members, from);
                } else {
                    self.votes.refuse(members, from);
                }
            }
            Status::Late(fence) => {
                self.overtaken = self.overtaken.max(Some(fence));
                // A repair may have brought it there before.
                self.votes.refuse(members, from);
            }
            Status::Rebuilding => self.votes.refuse(members, from),
            Status::ClockSkew
            | Status::DiskFull
            | Status::IndexFull
            | Status::Overloaded
            | Status::NotReplica => {
                // The replica has certainly not stored the write, which helps to report "not
                // executed".
                self.may_hold.remove(members, from);
                self.votes.refuse(members, from);
                if status == Status::NotReplica {
                    self.fenced.insert(members, from);
                } else {
                    self.refusal = self.refusal.or(Some(status));
                }
            }
        }
        if compares(status) {
            self.compared.insert(members, from);
        }
        if settles(status) {
            self.settled.insert(members, from);
        }
        self.decide(at)
    }

    /// A member's answer is not to be expected any more.
    pub(super) fn on_lost(&mut self, at: &mut Coordinator<'_, '_>, node: NodeId) -> Progress {
        let members = &at.options.members;
        if self.may_hold.contains(members, node) {
            self.prior.may_hold(node);
        }
        if mutated!(at.options, Mutation::CountLostMembers) {
            self.votes.give_up(members, node);
        } else {
            self.votes.lose(members, node);
        }
        self.decide(at)
    }

    /// A member is late, or the client waits no longer.
    pub(super) fn on_wake(&mut self, at: &mut Coordinator<'_, '_>) -> Progress {
        if at.ctx.now.mono < self.client.deadline {
            return self.decide(at);
        }
        if self.answered {
            return Progress::Done;
        }
        let executed = if self.reading { Executed::No } else { Executed::Unknown };
        at.reply(self.client, Err(self.timeout(executed)))
    }

    /// Who may not hold the write, now that it is over; nothing if nobody does.
    pub(super) fn missed(&self, options: &Options, me: NodeId) -> Option<Missed> {
        if self.may_hold.is_empty() && !self.former_may_be_held {
            return None;
        }
        let missing = |node: &NodeId| {
            let not_sent = self.not_sent.contains(&options.members, *node);
            !self.settled.contains(&options.members, *node)
                && (not_sent || !mutated!(options, Mutation::HintOnlyWhoWasNotSent))
        };
        let members: Vec<NodeId> = options.members.iter().copied().filter(missing).collect();
        let Record { keyspace, slot, version, .. } = self.record;
        let key = self.record.key.clone();
        let held = self.settled.contains(&options.members, me);
        (!members.is_empty()).then_some(Missed { keyspace, slot, key, version, members, held })
    }

    /// Answers the client; the write goes on if it has to be seen who stores it.
    fn reply(&mut self, at: &mut Coordinator<'_, '_>, outcome: Outcome<Reply>) -> Progress {
        let done = at.reply(self.client, outcome);
        self.answered = true;
        if !at.options.limits.hints || self.votes.outstanding() == 0 {
            return done;
        }
        self.lingering = at.ctx.pace.hints.linger();
        if self.lingering.is_none() {
            return done;
        }
        // Both are parts of the frame or the connection's input that they came in.
        self.record.value = None;
        self.record.key = Bytes::copy_from_slice(&self.record.key);
        Progress::Wait
    }

    fn superseded_counts(&self, options: &Options) -> bool {
        self.attempt == Attempt::Second
            || self.consistency.is_one()
            || mutated!(options, Mutation::CountSupersededInFirstAttempt)
    }

    /// Answers the client if the answers so far decide the write.
    pub(super) fn decide(&mut self, at: &mut Coordinator<'_, '_>) -> Progress {
        if self.answered {
            return if self.votes.outstanding() > 0 { Progress::Wait } else { Progress::Done };
        }
        if let Some(waiting) = self.proofs.wait(&self.votes, self.consistency, at) {
            return waiting;
        }
        if self.votes.reached() {
            let version = self.record.version;
            let acked = self.votes.tally().0;
            let written = Reply::Written { version, acked, was_live: self.prior.was_live() };
            return self.reply(at, Ok(written));
        }
        if !self.votes.impossible() {
            return Progress::Wait;
        }
        if let (Attempt::First, Some(above)) = (self.attempt, self.overtaken) {
            // Only the answers of a majority contain the newest version a majority acknowledged. At
            // consistency ONE only write fences can be in the way. A write at ALL must also get above
            // local quorums, which a majority may miss.
            let regional = at.options.spans_regions()
                && !mutated!(at.options, Mutation::RestampAllAfterMajority);
            let enough = match self.consistency {
                Consistency::All if !regional => Consistency::Quorum,
                level => level,
            };
            if at.options.quorum(enough).is_met(self.compared) {
                self.stamp_again(at, above);
                return Progress::SendAgain;
            }
        }
        if self.is_in_flight() || !self.fenced.is_empty() {
            return Progress::Wait;
        }
        let failure = self.failure();
        self.reply(at, Err(failure))
    }

    fn stamp_again(&mut self, at: &mut Coordinator<'_, '_>, above: Hlc) {
        let ctx = &mut *at.ctx;
        ctx.clock.observe(above);
        ctx.out.count(Event::Restamp);
        ctx.pace.retry_budget.owe();
        self.record.version = if ctx.clock_suspect {
            ctx.clock.tick(ctx.now.wall_ms)
        } else {
            ctx.clock.tick_above(above.max(self.record.version.hlc), ctx.now.wall_ms)
        };
        self.attempt = Attempt::Second;
    }

    /// The error once success is impossible and nobody is left to answer.
    fn failure(&self) -> Error {
        let held = self.former_may_be_held || !self.may_hold.is_empty();
        let executed = if held { Executed::Unknown } else { Executed::No };
        match self.refusal {
            Some(Status::DiskFull) => Error::DiskFull { executed },
            Some(Status::IndexFull) => Error::IndexFull { executed },
            Some(Status::ClockSkew) => Error::ClockSkew { executed },
            Some(Status::Overloaded) => Error::Overloaded { what: Queue::Replica, executed },
            _ => self.timeout(executed),
        }
    }

    const fn timeout(&self, executed: Executed) -> Error {
        let (acked, need) = self.votes.tally();
        Error::Timeout { need, acked, executed }
    }
}

/// Whether a replica that answers so has compared the version with the one it holds. A refusal
/// for space, skew or lateness comes after the comparison; the others tell nothing of what is stored.
const fn compares(status: Status) -> bool {
    match status {
        Status::Applied { .. }
        | Status::Superseded(_)
        | Status::Late(_)
        | Status::ClockSkew
        | Status::DiskFull
        | Status::IndexFull => true,
        Status::Overloaded | Status::NotReplica | Status::Rebuilding => false,
    }
}

/// Whether a replica that answers so holds the write or something newer.
const fn settles(status: Status) -> bool {
    matches!(status, Status::Applied { .. } | Status::Superseded(_))
}
