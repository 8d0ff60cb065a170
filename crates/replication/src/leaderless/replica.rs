//! One replica of a leaderless partition, and the coordinator of the requests it is given.

use super::quorum_count::{self, Comparison};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_core::layout::ReplicaProgress;
use kvorum_core::{
    Error, Executed, Expiry, Hlc, KeyspaceId, Layout, Lsn, Mono, NodeId, Op, Outcome, Request,
    Store, mutated,
};

use super::anti_entropy::{self, AntiEntropy, SyncContext, SyncMessage};
use super::catch_up::{self, CatchUp};
use super::change::Change;
use super::coordinator::{Client, Coordinator, Progress};
use super::count::Counts;
use super::hint::{Hints, Replay};
use super::horizon::{Horizon, request_early_round};
use super::mutation::DeadIds;
use super::operation::{Operation, Pinned, Step};
use super::options::not_here;
use super::pending::{OpIds, Pending};
use super::pressure::Probe;
use super::purge::Purge;
use super::read::{Query, Read};
use super::rebuild::{Rebuild, Rebuilding};
use super::scan::{Range, Scan};
use super::serve::Server;
use super::{HorizonMessage, Options};
use crate::leaderless::Mutation;
use crate::value_repair::ValueRepair;
use crate::{
    Context, Event, Found, Group, Input, Message, OpId, Root, ScannedPage, SentWrite, Status,
    Ticket,
};

/// One replica of a leaderless partition.
#[derive(Debug)]
pub struct Replica {
    options: Arc<Options>,
    ids: OpIds,
    pending: Pending<Pinned>,
    /// The present id of each pending write that was sent again, by the ids of its earlier attempts.
    resent: BTreeMap<OpId, OpId>,
    /// The pending writes that have asked for proofs.
    awaiting_proofs: BTreeSet<OpId>,
    rebuild: Option<Rebuild>,
    /// Takes the place of `rebuild` during a move, and in a stale replica.
    catch_up: Option<CatchUp>,
    repair: ValueRepair,
    horizon: Horizon,
    hints: Hints,
    sync: AntiEntropy,
    purge: Purge,
    counts: Counts,
    probe: Probe,
    dead: DeadIds,
    /// This node is in neither replica set.
    leaving: bool,
    /// When anything but an operation wants to be woken, or earlier; nothing until what is stored of it has
    /// been read. Most inputs concern operations alone, and need not look at the rest.
    upkeep: Option<Mono>,
}

impl Replica {
    /// A replica with nothing pending.
    #[must_use]
    pub fn new(options: Options) -> Replica {
        Replica {
            repair: ValueRepair::new(&options.members, false),
            hints: Hints::default(),
            sync: AntiEntropy::new(&options),
            options: Arc::new(options),
            ids: OpIds::default(),
            pending: Pending::default(),
            resent: BTreeMap::new(),
            awaiting_proofs: BTreeSet::new(),
            rebuild: None,
            catch_up: None,
            horizon: Horizon::default(),
            purge: Purge::default(),
            counts: Counts::default(),
            probe: Probe::default(),
            dead: DeadIds::default(),
            leaving: false,
            upkeep: None,
        }
    }

    /// The GC horizon and the write fence, as far as they are durable.
    #[cfg(test)]
    pub(super) const fn marks(&self) -> (Hlc, Hlc) {
        (self.horizon.horizon(), self.horizon.fence())
    }

    /// The GC horizon, for a test that compares replicas by itself: it is looked at soon.
    #[cfg(test)]
    pub(super) fn horizon_mut(&mut self) -> &mut Horizon {
        self.upkeep = self.upkeep.map(|_| Mono(0));
        &mut self.horizon
    }

    fn begin(&mut self, ctx: &mut Context<'_>, ticket: Ticket, request: Request) -> Outcome<()> {
        let Request { keyspace, op, consistency, min_version, deadline, .. } = request;
        let default = match op.is_write() {
            true => self.options.default_write(keyspace),
            false => self.options.default_read(keyspace),
        };
        let Some(consistency) = consistency.or(default) else { return Err(not_here()) };
        if deadline <= ctx.now.mono {
            let need = consistency.required(self.options.assignment.current.len());
            return Err(Error::Timeout { need, acked: 0, executed: Executed::No });
        }
        let client = Client { ticket, deadline };
        ctx.pace.retry_budget.begin(!op.is_write());
        let id = self.ids.next(ctx.clock.writer());
        let rebuilding = self.is_rebuilding();
        let mut at = Coordinator { options: &self.options, rebuilding, fenced: false, op: id, ctx };
        let fence = self.horizon.refused_to_clients();
        let operation = match op {
            Op::Get { key, want } => {
                let slot = self.options.slot_of(keyspace, &key)?;
                let question = Query { keyspace, slot, key, want, consistency, min_version };
                Operation::Read(Read::start(&mut at, client, question)?)
            }
            Op::Put { key, value, expiry, tag } => {
                let change = Change { keyspace, key, value: Some(value), expiry, tag };
                Operation::Write(change.start(&mut at, client, consistency, fence)?)
            }
            Op::Delete { key } => {
                let expiry = Expiry::Never;
                let change = Change { keyspace, key, value: None, expiry, tag: 0 };
                Operation::Write(change.start(&mut at, client, consistency, fence)?)
            }
            Op::Scan { from, prefix, limit, want, .. } => {
                if !self.options.holds(keyspace, from.slot) {
                    return Err(not_here());
                }
                let range = Range { keyspace, from, prefix, limit, want, consistency };
                Operation::Scan(Scan::start(&mut at, client, range)?)
            }
            Op::Count { .. } if rebuilding => {
                return Err(Error::NotServing("this replica is being rebuilt".into()));
            }
            Op::Count { .. } => match Comparison::start(&mut at, client, keyspace, consistency)? {
                Some(comparison) => Operation::Compare(comparison),
                None => {
                    self.count(ctx, client, keyspace);
                    return Ok(());
                }
            },
            Op::Kill { .. } => return Err(Error::NotStrong("a script")),
            Op::Txn(_) => return Err(Error::NotStrong("a transaction")),
            Op::Flush { .. } => return Err(Error::NotStrong("a range delete")),
            Op::Batch(_) => return Err(Error::NotStrong("an ordered batch")),
            Op::Feed(_) | Op::Dump(_) | Op::Load(_) => {
                return Err(Error::NotStrong("the change feed"));
            }
        };
        let operation = Pinned::new(&self.options, operation);
        self.pending.insert(id, operation.wake(), operation);
        Ok(())
    }

    #[cfg(test)]
    pub(super) const fn hints(&self) -> &Hints {
        &self.hints
    }

    /// The hints, for a test that changes them by itself: they are looked at soon.
    #[cfg(test)]
    pub(super) fn hints_mut(&mut self) -> &mut Hints {
        self.upkeep = self.upkeep.map(|_| Mono(0));
        &mut self.hints
    }

    fn count(&mut self, ctx: &mut Context<'_>, client: Client, keyspace: KeyspaceId) {
        self.counts.push(&self.options, ctx, (client.ticket, keyspace), client.deadline);
        self.upkeep = self.upkeep.into_iter().chain(self.counts.wake()).min();
    }

    fn message(&mut self, ctx: &mut Context<'_>, from: NodeId, message: Message) {
        if let Some(refusal) = self.fence(&message) {
            return ctx.out.send(from, refusal);
        }
        let rebuilding = self.is_rebuilding() && !self.options.is_joining(ctx.me);
        let blind = self.rebuild.as_ref().is_some_and(|rebuild| !rebuild.knows());
        let options = &self.options;
        let horizon = &self.horizon;
        let mut server = Server { options, rebuilding, blind, horizon, ctx };
        match message {
            Message::Write { timeout, .. }
            | Message::Read { timeout, .. }
            | Message::Scan { timeout, .. }
                if timeout.is_zero() && !mutated!(self.options, Mutation::ServeTooLate) =>
            {
                ctx.out.count(Event::Expired);
            }
            Message::Write { op, epoch, record, kind, timeout } => {
                if let Some(read) = server.read_leaf(&record) {
                    let message = Message::Write { op, epoch, record, kind, timeout };
                    return ctx.out.park(read, Input::Message { from, message });
                }
                let purgeable = record.value.is_none() || record.expire_ms != 0;
                server.write(from, op, record, kind);
                if purgeable {
                    self.probe.resume();
                    self.upkeep = self.upkeep.min(self.probe.wake());
                }
            }
            Message::Read { .. } | Message::Scan { .. } => server.read_or_park(from, message),
            Message::Written { op, status } if self.concerns_operation(op) => {
                self.step(ctx, self.dead.resolve(op), Step::Written(from, status));
            }
            Message::Written { op, status } if self.hints.awaits(from, op) => {
                self.hints.on_answer(ctx, (from, op), status);
            }
            Message::Written { op, status } if self.sync.has_sent(op) => {
                self.synced(ctx, |sync, at| sync.on_written(at, from, op, status));
            }
            Message::Written { op, status } => self.late_answer(ctx, (from, op), status),
            Message::Held { op, found } if self.repair.awaits(op) => {
                self.repair.on_held(ctx, from, op, found);
            }
            Message::Held { op, found: Found::NotReplica } if !self.pending.has(op) => {
                self.scanned(ctx, from, op, None);
            }
            Message::Held { op, found } => self.step(ctx, op, Step::Held(from, found)),
            Message::Digest { op, keyspace } => {
                let knows =
                    !rebuilding && self.options.holds(keyspace, *self.options.slots.start());
                let digest =
                    knows.then(|| quorum_count::digest(&self.options, ctx.store, keyspace));
                ctx.out.send(from, Message::Digested { op, digest });
            }
            Message::Digested { op, digest } => self.step(ctx, op, Step::Digested(from, digest)),
            Message::Scanned { op, page } => {
                if let Some(rebuild) = &mut self.rebuild {
                    rebuild.on_state((from, op), page.is_some());
                }
                self.scanned(ctx, from, op, page);
            }
            Message::Sync { session, step, body } => {
                self.probe.resume();
                self.sync_message(ctx, from, (session, step), body);
            }
            Message::Horizon { op, body } => self.horizon_message(ctx, (from, op), body),
            Message::CatchUp { op, epoch, body } if body.asks() => {
                catch_up::serve(options, horizon, ctx, (from, op), epoch, body);
            }
            Message::CatchUp { op, body, .. } => {
                if let Some(catch_up) = &mut self.catch_up {
                    catch_up.on_response(options, ctx, &mut self.horizon, (from, op), body);
                }
                self.advance_catch_up(ctx);
            }
            // The sender takes this partition for one of a strong keyspace.
            Message::Raft(_) | Message::RaftAppend { .. } => {}
        }
    }

    /// The refusal of a request whose epoch is not served. A leaving replica serves none.
    fn fence(&self, message: &Message) -> Option<Message> {
        let refuses = |epoch| !self.options.admits(epoch) || self.leaving;
        match *message {
            Message::Read { epoch: Message::ANY_EPOCH, .. } => None,
            Message::Write { op, epoch, .. } if refuses(epoch) => {
                Some(Message::Written { op, status: Status::NotReplica })
            }
            Message::Read { op, epoch, .. } | Message::Scan { op, epoch, .. } if refuses(epoch) => {
                Some(Message::Held { op, found: Found::NotReplica })
            }
            _ => None,
        }
    }

    fn scanned(
        &mut self,
        ctx: &mut Context<'_>,
        from: NodeId,
        op: OpId,
        page: Option<ScannedPage>,
    ) {
        match &mut self.rebuild {
            Some(rebuild) if rebuild.asked(op) => {
                rebuild.on_page(&self.options, ctx, &mut self.horizon, (from, op), page);
                self.advance_rebuild(ctx);
            }
            _ => self.step(ctx, op, Step::Scanned(from, page)),
        }
    }

    fn horizon_message(
        &mut self,
        ctx: &mut Context<'_>,
        (from, op): (NodeId, OpId),
        body: HorizonMessage,
    ) {
        if let Some(rebuild) = &mut self.rebuild
            && rebuild.on_horizon(ctx.now.mono, &mut self.horizon, (from, op), &body)
        {
            return self.advance_rebuild(ctx);
        }
        let expedites = matches!(body, HorizonMessage::Expedite(_));
        self.horizon.take(&self.options, ctx, &mut self.ids, (from, op), body);
        if expedites && !self.is_rebuilding() {
            self.synced(ctx, AntiEntropy::expedite);
        }
    }

    /// Lets a pending operation take a step, and sees to what follows.
    fn step(&mut self, ctx: &mut Context<'_>, id: OpId, step: Step) {
        let Some(operation) = self.pending.get_mut(id) else {
            ctx.out.count(Event::LateAck);
            return;
        };
        let progress =
            operation.step(ctx, id, self.options.epoch(), self.horizon.is_incomplete(), step);
        let wake = operation.wake();
        match progress {
            Progress::Wait => self.pending.wake_at(id, wake),
            Progress::AwaitProofs => {
                self.pending.wake_at(id, wake);
                self.awaiting_proofs.insert(id);
            }
            Progress::Done => self.finish(ctx, id),
            Progress::SendAgain => self.send_again(ctx, id),
            Progress::Count(client, keyspace) => {
                self.finish(ctx, id);
                self.count(ctx, client, keyspace);
            }
        }
    }

    /// An answer to an earlier attempt of a write may still report whether its key existed.
    fn late_answer(&mut self, ctx: &mut Context<'_>, (from, op): (NodeId, OpId), status: Status) {
        ctx.out.count(Event::LateAck);
        if let Some(write) = self.resent.get(&op).and_then(|id| self.pending.get_mut(*id)) {
            write.on_late_answer(from, status);
        }
    }

    /// Ends an operation, and remembers who has missed what it wrote.
    fn finish(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(operation) = self.pending.remove(id) else { return };
        self.awaiting_proofs.remove(&id);
        for former in operation.former() {
            self.resent.remove(former);
        }
        if let Some(missed) = operation.missed(ctx.me) {
            self.hints.missed(&self.options, ctx, &missed);
            self.upkeep = self.upkeep.into_iter().chain(self.hints.wake()).min();
        }
    }

    /// The hints, and what they may use.
    fn replay<'a, 'c>(&'a mut self, ctx: &'a mut Context<'c>) -> (&'a mut Hints, Replay<'a, 'c>) {
        let Replica { options, hints, ids, horizon, .. } = self;
        (hints, Replay { options, rebuilding: horizon.is_incomplete(), ids, ctx })
    }

    /// Sends a write under a new id, so that answers to the former attempt count no more.
    fn send_again(&mut self, ctx: &mut Context<'_>, former: OpId) {
        let Some(mut operation) = self.pending.remove(former) else { return };
        self.awaiting_proofs.remove(&former);
        let id = self.ids.next(ctx.clock.writer());
        self.dead.bury(&self.options, former, id);
        let options = &self.options;
        let rebuilding = self.is_rebuilding();
        operation.send_again(
            options,
            former,
            &mut Coordinator { options, rebuilding, fenced: false, op: id, ctx },
        );
        self.resent.extend(operation.former().iter().map(|former| (*former, id)));
        self.pending.insert(id, operation.wake(), operation);
    }

    /// Takes a message of a session with another replica.
    fn sync_message(
        &mut self,
        ctx: &mut Context<'_>,
        from: NodeId,
        place: (OpId, u32),
        body: SyncMessage,
    ) {
        if !self.is_rebuilding() {
            self.synced(ctx, |sync, at| sync.on_message(at, from, place, body));
        } else if body.asks() {
            anti_entropy::decline(ctx, from, place);
        }
    }

    fn synced(
        &mut self,
        ctx: &mut Context<'_>,
        act: impl FnOnce(&mut AntiEntropy, &mut SyncContext<'_, '_>),
    ) {
        let Replica { options, horizon, hints, ids, .. } = self;
        act(&mut self.sync, &mut SyncContext { options, horizon, hints, ids, ctx });
    }

    fn peer_lost(&mut self, ctx: &mut Context<'_>, node: NodeId) {
        self.horizon.peer_lost(node);
        for id in self.pending.ids() {
            self.step(ctx, id, Step::Lost(node));
        }
        self.hints.on_lost(node, ctx);
        if let Some(rebuild) = &mut self.rebuild {
            rebuild.on_lost(node);
        }
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.on_lost(node);
        }
        self.synced(ctx, |sync, at| sync.lost(at, node));
        self.advance_catch_up(ctx);
        self.advance_rebuild(ctx);
    }

    fn wake(&mut self, ctx: &mut Context<'_>) {
        while let Some(id) = self.pending.due(ctx.now.mono) {
            self.step(ctx, id, Step::Wake);
        }
        let (hints, mut replay) = self.replay(ctx);
        hints.advance(&mut replay);
        self.repair.advance(ctx, |_| true);
        self.synced(ctx, AntiEntropy::on_wake);
        self.advance_rebuild(ctx);
        self.advance_catch_up(ctx);
        self.horizon.advance(&self.options, ctx, &mut self.ids);
        self.purge.advance(&self.options, ctx, self.horizon.horizon());
        self.counts.advance(&self.options, ctx);
        let paused = self.is_rebuilding() || self.purge.wake().is_some();
        if self.probe.advance(&self.options, ctx, paused) {
            request_early_round(&self.options, ctx);
        }
    }

    /// Whether an answer is one that an operation waits for.
    fn concerns_operation(&self, op: OpId) -> bool {
        self.pending.has(self.dead.resolve(op))
    }

    /// Whether an input may change more than the operations of clients and the records.
    fn concerns_upkeep(&self, input: &Input) -> bool {
        match input {
            Input::Request { .. } | Input::Proved => false,
            Input::Message { message, .. } => match message {
                Message::Write { .. } | Message::Read { .. } => false,
                Message::Held { op, .. } => self.repair.awaits(*op) || self.rebuild.is_some(),
                Message::Written { op, .. } => !self.concerns_operation(*op),
                _ => true,
            },
            _ => true,
        }
    }

    /// Writes down what has changed of the GC horizon, and notes when to look at the time.
    fn tend(&mut self, ctx: &mut Context<'_>) {
        if self.horizon.is_lost() {
            self.begin_rebuild(ctx, false);
        }
        self.horizon.keep(&self.options, ctx);
        self.horizon.drain(&self.options, ctx, self.pending.oldest());
        let rebuild = self.rebuild.as_ref().and_then(Rebuild::wake);
        let wakes = [
            self.hints.wake(),
            self.sync.wake(),
            self.purge.wake(),
            self.counts.wake(),
            self.repair.wake(),
            self.probe.wake(),
            rebuild,
            self.catch_up.as_ref().map(CatchUp::wake),
        ];
        self.upkeep = Some(wakes.into_iter().flatten().fold(self.horizon.wake(), Mono::min));
    }

    /// Something stored here was lost, or with `stale` on another disk: it is copied from the others.
    fn begin_rebuild(&mut self, ctx: &mut Context<'_>, stale: bool) {
        self.horizon.begin_rebuild(ctx, stale);
        self.purge.stop();
        self.probe.resume();
        self.synced(ctx, |sync, at| sync.abandon(at, "this replica needs a rebuild"));
        self.begin_stage(ctx);
    }

    /// Loads the stored state.
    fn open(&mut self, ctx: &mut Context<'_>) {
        self.ids = OpIds::starting_at(self.options.assignment.since(ctx.me));
        self.leaving = self.options.assignment.leaving.contains(&ctx.me);
        self.hints.set_members(&self.options, ctx);
        if self.horizon.load(&self.options, ctx) {
            self.begin_rebuild(ctx, self.horizon.is_stale());
        } else {
            self.begin_stage(ctx);
        }
    }

    /// Starts to copy what the assignment and the state of the data call for.
    fn begin_stage(&mut self, ctx: &mut Context<'_>) {
        let options = &self.options;
        let incomplete = self.is_rebuilding();
        (self.rebuild, self.catch_up) = match options.is_moving() || self.horizon.is_stale() {
            true => (None, CatchUp::new(options, ctx.me, &self.horizon)),
            false => (incomplete.then(|| Rebuild::new(options, ctx.me)), None),
        };
        self.advance_rebuild(ctx);
        self.advance_catch_up(ctx);
    }

    fn advance_catch_up(&mut self, ctx: &mut Context<'_>) {
        let Some(catch_up) = &mut self.catch_up else { return };
        if !catch_up.advance(&self.options, ctx, &mut self.ids) {
            return;
        }
        if !self.is_rebuilding() {
            self.catch_up = None;
        } else if self.end_rebuild(ctx, None) && !self.options.assignment.leaving.is_empty() {
            // The hand-over is still to be done.
            self.begin_stage(ctx);
        }
    }

    /// Marks the replica as complete. False if the log has no room for that.
    fn end_rebuild(&mut self, ctx: &mut Context<'_>, after: Option<Lsn>) -> bool {
        let Some(marked) = self.horizon.end_rebuild(&self.options, ctx) else { return false };
        (self.rebuild, self.catch_up) = (None, None);
        self.purge.begin(&self.options, ctx.now.mono);
        ctx.out.rebuilt(after.max(Some(marked)));
        true
    }

    fn advance_rebuild(&mut self, ctx: &mut Context<'_>) {
        let Some(rebuild) = &mut self.rebuild else { return };
        let settled = self.horizon.refused();
        let rebuilding = rebuild.advance(&self.options, ctx, settled, &mut self.ids);
        if let Rebuilding::Over(after) = rebuilding {
            self.end_rebuild(ctx, after);
        }
    }
}

impl Group for Replica {
    fn handle(&mut self, ctx: &mut Context<'_>, input: Input) {
        let opens = self.upkeep.is_none();
        if opens {
            self.open(ctx);
        }
        let tends = opens || self.concerns_upkeep(&input);
        match input {
            Input::Request { ticket, request, .. } => {
                if let Err(error) = self.begin(ctx, ticket, request) {
                    ctx.out.reply(ticket, Err(error));
                }
            }
            Input::Message { from, message } => self.message(ctx, from, message),
            Input::PeerLost(node) => self.peer_lost(ctx, node),
            Input::Deadline => self.wake(ctx),
            Input::Proved => {
                for id in std::mem::take(&mut self.awaiting_proofs) {
                    self.step(ctx, id, Step::Proved);
                }
            }
            Input::Durable(number) => {
                if self.horizon.became_durable(ctx, number) && !self.is_rebuilding() {
                    ctx.pace.overdraft.release(self.options.partition);
                    self.purge.begin(&self.options, ctx.now.mono);
                }
            }
            Input::Compared { with, taken, equal } if !self.is_rebuilding() => {
                self.synced(ctx, |sync, at| sync.compared(at, with, taken, equal));
            }
            Input::Compared { .. } => {}
            Input::Corrupt(keyspace, slot) => self.repair.suspect(keyspace, slot, ctx.now.mono),
            Input::Rebuild => self.begin_rebuild(ctx, false),
        }
        if tends {
            self.tend(ctx);
        }
    }

    fn reconfigure(&mut self, ctx: &mut Context<'_>, layout: &Layout) {
        let Options { partition, limits, mutation, .. } = *self.options;
        let Some(options) = Options::new(layout, partition, ctx.me, limits, mutation) else {
            return;
        };
        let old = std::mem::replace(&mut self.options, Arc::new(options));
        self.repair.set_members(self.options.assignment.hosts().collect());
        let current = &self.options.assignment.current;
        if current.len() != old.assignment.current.len()
            || !current.iter().all(|node| old.is_current(*node))
        {
            self.synced(ctx, |sync, at| sync.abandon(at, "the replica set has changed"));
            self.sync = AntiEntropy::new(&self.options);
        }
        if self.upkeep.is_none() {
            self.open(ctx);
        } else if self.options.epoch() != old.epoch() {
            self.leaving = self.options.assignment.leaving.contains(&ctx.me);
            self.hints.set_members(&self.options, ctx);
            self.horizon.begin_epoch();
            self.probe.resume();
            self.begin_stage(ctx);
        }
        self.tend(ctx);
    }

    fn mark_stale(&mut self, ctx: &mut Context<'_>) {
        if self.upkeep.is_none() {
            self.open(ctx);
        }
        // A replica that has lost data of its own stays no source for the others.
        self.begin_rebuild(ctx, self.horizon.is_stale() || !self.is_rebuilding());
        self.tend(ctx);
    }

    fn sent_writes(&self) -> Vec<SentWrite> {
        self.pending.iter().filter_map(|(op, operation)| operation.sent_write(op)).collect()
    }

    fn write_ticket(&self, op: OpId) -> Option<Ticket> {
        self.pending.get(self.resent.get(&op).copied().unwrap_or(op))?.write_ticket()
    }

    fn has_recorded_loss(&self) -> bool {
        self.horizon.is_incarnation_durable()
    }

    fn progress(&self) -> ReplicaProgress {
        let draining = self.leaving && self.pending.oldest().is_some();
        let done = self.upkeep.is_some() && self.catch_up.is_none() && !draining;
        ReplicaProgress {
            done: if done { self.options.epoch() } else { 0 },
            ..ReplicaProgress::default()
        }
    }

    fn next_deadline(&self) -> Option<Mono> {
        // A new replica wants to be woken at once.
        let upkeep = self.upkeep.unwrap_or_default();
        Some(self.pending.next_wake().map_or(upkeep, |wake| wake.min(upkeep)))
    }

    fn horizon(&self) -> Option<Hlc> {
        self.horizon.known()
    }

    fn is_rebuilding(&self) -> bool {
        self.horizon.is_incomplete()
    }

    fn root(&self, store: &dyn Store) -> Option<Root> {
        let whole = !self.is_rebuilding();
        whole.then(|| anti_entropy::root(&self.options, &self.horizon, store))
    }
}
