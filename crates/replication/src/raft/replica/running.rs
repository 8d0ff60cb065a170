//! One turn of a running replica: routes inputs to the components and orders their work.
//!
//! Requests are only queued as they arrive. The end of the turn proposes the writes, starts one
//! read round and handles Raft's `Ready`, so all groups of a node share one sync and one frame per
//! peer.

mod messages;
mod requests;
use kvorum_commands::Place;
use kvorum_core::{Error, Executed, Hlc, Mono, NodeId, Refused, Want, mutated};
use raft::eraftpb::Entry;

use crate::pace::KeptLog;
use crate::raft::Mutation;
use crate::raft::apply::Applier;
use crate::raft::consensus::{Consensus, Ready};
use crate::raft::dedup::{dedup_removal, has_expired};
use crate::raft::error::Corrupted;
use crate::raft::eviction::{Evictor, Uses};
use crate::raft::expiry::Sweep;
use crate::raft::feed::FeedReads;
use crate::raft::flow::AppendQueues;
use crate::raft::history::History;
use crate::raft::leadership::{Balancer, Ticker};
use crate::raft::log::{Log, LogKeys, LogWriter, PAGE, compact};
use crate::raft::membership::{Membership, Mover};
use crate::raft::message::RaftMessage;
use crate::raft::options::Options;
use crate::raft::proposals::Proposals;
use crate::raft::random::Random;
use crate::raft::read::Reads;
use crate::raft::repair::{Blocked, EntryRepair, TailGuard, ValueFetcher, answer_fetch};
use crate::raft::snapshot::{SnapshotReceiver, SnapshotSender};
use crate::raft::space::{FollowerSpace, SpaceReporter};
use crate::raft::stalled_moves::report_stalled_moves;
use crate::raft::suspended::SuspendedReads;
use crate::{Context, Durability, Event, Input, Message};

/// The most `Ready`s that one end of a turn handles. A few are normal; the rest waits for the next.
const MAX_PASSES: usize = 64;

/// A replica that knows its term, its vote and the extent of its log.
pub(crate) struct Running {
    consensus: Consensus,
    writer: LogWriter,
    proposals: Proposals,
    /// The place of the reads in the line for evaluation time.
    read_place: Place,
    suspended_reads: SuspendedReads,
    applier: Applier,
    reads: Reads,
    feed: FeedReads,
    sender: SnapshotSender,
    receiver: SnapshotReceiver,
    fetcher: ValueFetcher,
    entry_repair: EntryRepair,
    tail_guard: Option<TailGuard>,
    membership: Membership,
    mover: Mover,
    appends: AppendQueues,
    balancer: Balancer,
    ticker: Ticker,
    sweep: Sweep,
    /// Present while it leads a partition of a cache.
    evictor: Option<Evictor>,
    /// The last term in which it has noted the use of a key.
    uses_term: u64,
    /// Those that the other replicas have not been told yet.
    uses: Uses,
    space: SpaceReporter,
    follower_space: FollowerSpace,
    random: Random,
    /// Term and leader at the end of the last turn.
    followed: (u64, Option<NodeId>),
    /// The time to resume work that did not fit into this turn.
    retry: Option<Mono>,
    /// The time to propose the writes that wait for a group commit.
    gathering: Option<Mono>,
    /// This group's share of the node's memory budget for log entries.
    kept_log: KeptLog,
    kept_history: KeptLog,
    /// How many of the oldest ancestors have had their dedup records removed.
    expired_ancestors: usize,
    /// Old history is removed at the end of this turn.
    trims_history: bool,
    /// The first tick at which the store held a part of a write that spans entries.
    partly_applied_since: Option<Mono>,
    stuck: bool,
    /// The last turn spent half of [`MAX_PASSES`] on something other than committed entries.
    was_turn_cut_short: bool,
}

impl Running {
    /// Starts from a log; fails if raft-rs rejects it.
    pub(crate) fn new(
        mut log: Log,
        mut writer: LogWriter,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Result<Running, Corrupted> {
        let mut changes = Vec::new();
        log.drop_damaged(&mut changes);
        if !changes.is_empty() {
            writer.write_atomic(changes);
        }
        if mutated!(options, Mutation::SkipDamagedEntries) {
            log.ignore_damage();
        }
        // A joiner's new id has never voted.
        let is_new = writer.written().is_some() && log.state().incomplete;
        let tail_guard = TailGuard::new(log.state(), options, ctx).filter(|_| !is_new);
        let mut random = Random::new(options.seed);
        let membership = Membership::new(ctx.me, log.state());
        let applier = Applier::new(&log, options);
        let reads = Reads::new(&log, options, ctx.now.mono);
        let mut consensus = Consensus::new(membership.id(), log, &options.limits, random.fork())?;
        if !mutated!(options, Mutation::ForgetImpliedCommit) {
            consensus.commit_implied();
        }
        consensus.hold_back(tail_guard.is_some());
        let keys = LogKeys::of(options);
        // An older release may have left the pre-images of a snapshot.
        if !keys.page(b'a', None, PAGE, Want::Header, ctx.store).items.is_empty() {
            writer.write_atomic(vec![keys.remove_kind(b'a')]);
        }
        Ok(Running {
            consensus,
            writer,
            proposals: Proposals::default(),
            read_place: Place::default(),
            suspended_reads: SuspendedReads::default(),
            applier,
            reads,
            feed: FeedReads::default(),
            sender: SnapshotSender::default(),
            receiver: SnapshotReceiver::default(),
            fetcher: ValueFetcher::new(options),
            entry_repair: EntryRepair::default(),
            tail_guard,
            membership,
            mover: Mover::default(),
            appends: AppendQueues::default(),
            balancer: Balancer::new(options, ctx),
            ticker: Ticker::new(&options.limits, ctx.now.mono),
            sweep: Sweep::default(),
            evictor: None,
            uses_term: 0,
            uses: Uses::default(),
            space: SpaceReporter::default(),
            follower_space: FollowerSpace::default(),
            random,
            followed: (0, None),
            retry: None,
            gathering: None,
            kept_log: ctx.pace.kept_logs.group(),
            kept_history: ctx.pace.histories.group(),
            expired_ancestors: 0,
            trims_history: false,
            partly_applied_since: None,
            stuck: false,
            was_turn_cut_short: false,
        })
    }

    pub(crate) const fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    pub(crate) const fn mover(&self) -> &Mover {
        &self.mover
    }

    /// Adopts a new assignment.
    pub(crate) fn reconfigure(&mut self, options: &Options, ctx: &mut Context<'_>) {
        self.fetcher.reconfigure(options, ctx);
        self.balancer.reconfigure(options);
        self.mover.reconfigure();
    }

    pub(crate) const fn incarnation(&self) -> u64 {
        self.writer.incarnation()
    }

    pub(crate) const fn is_member(&self) -> bool {
        self.membership.is_member()
    }

    /// Whether it needs a commit that can never fit into this store.
    pub(crate) const fn is_stuck(&self) -> bool {
        self.stuck
    }

    pub(crate) const fn was_turn_cut_short(&self) -> bool {
        self.was_turn_cut_short
    }

    /// The next deadline.
    pub(crate) fn wake(&self) -> Mono {
        let others = [
            self.retry,
            self.gathering,
            self.consensus.proof_deadline(),
            self.proposals.deadline(),
            self.fetcher.wake(),
            self.feed.deadline(),
            self.balancer.deadline(),
            self.sweep.deadline(),
            self.evictor.as_ref().and_then(Evictor::deadline),
            self.sender.deadline(),
            self.reads.lease().silent_until(),
        ];
        others.into_iter().flatten().fold(self.ticker.deadline(self.is_idle()), Mono::min)
    }

    /// Takes an input of the current turn.
    ///
    /// # Errors
    /// [`Corrupted`] if it shows that this replica has lost state.
    pub(crate) fn handle(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
        input: Input,
    ) -> Result<(), Corrupted> {
        self.update_clock(options, ctx);
        // Run due ticks first: time that passed before a heartbeat must not count after it.
        if self.ticker.is_due(ctx.now.mono) || matches!(input, Input::Deadline) {
            self.run_timers(options, ctx);
        }
        match input {
            Input::Request { ticket, request, attempt } => {
                self.request(options, ctx, ticket, request, attempt);
            }
            Input::Message { from, message: Message::Raft(body) } => {
                return self.message(options, ctx, from, body);
            }
            Input::Message { from, message: Message::Read { op, keyspace, slot, key, .. } } => {
                let incomplete = self.consensus.log().state().incomplete;
                answer_fetch(&(keyspace, slot, key), incomplete, options, ctx, (from, op));
            }
            Input::Message { from, message: Message::Held { op, found } } => {
                self.fetcher.on_held(ctx, from, op, found);
            }
            Input::Corrupt(keyspace, slot) => {
                ctx.out.count(Event::Corrupt);
                self.fetcher.suspect(keyspace, slot, ctx.now.mono);
                if keyspace.is_local() {
                    self.entry_repair.suspect();
                }
            }
            Input::Durable(token) => {
                if let Some(number) = self.writer.synced(token) {
                    self.consensus.persisted(number, ctx.peers);
                }
            }
            Input::PeerLost(node) => {
                self.proposals.peer_lost(node, ctx.out);
                self.balancer.peer_lost(node, ctx);
                if self.consensus.lost(node) || self.consensus.concede_split_vote() {
                    self.balancer.leader_lost(&self.consensus, options, ctx);
                }
            }
            // Timers ran above, and proofs count at the end of the turn. `Replica` handles rebuilds, and the
            // rest is for leaderless groups.
            Input::Deadline
            | Input::Proved
            | Input::Message { .. }
            | Input::Compared { .. }
            | Input::Rebuild => {}
        }
        Ok(())
    }

    /// Returns whether the entry replaced a damaged one.
    fn restore_entry(&mut self, entry: Entry) -> bool {
        let Some(change) = self.consensus.log_mut().restore(&entry) else { return false };
        self.writer.write_atomic(vec![change]);
        self.applier.restore(entry);
        self.consensus.commit_implied();
        true
    }

    /// Proposes the queued writes and processes each `Ready`.
    ///
    /// # Errors
    /// [`Corrupted`] if this replica has lost state.
    pub(crate) fn end_of_turn(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Result<(), Corrupted> {
        if mutated!(options, Mutation::CommitOlderByCount) {
            self.consensus.commit_by_count();
        }
        self.update_clock(options, ctx);
        // Requests that waited for the repair of a corrupt value start again.
        for Blocked { ticket, request, id, .. } in
            self.fetcher.advance(&self.consensus.log().state().lineage, options, ctx)
        {
            self.request(options, ctx, ticket, request, id);
        }
        self.reads.grant_stale(options, ctx.system_now());
        self.observe_leader(options, ctx);
        self.suspended_reads.supervise(options, ctx);
        // The reads of this turn share one confirmation of the leadership.
        self.reads.begin_reads(&mut self.consensus, options, ctx);
        let shortage = self.follower_space.quorum_shortage(&self.consensus, ctx);
        self.proposals.set_shortage(shortage, self.follower_space.has_reports());
        if let Some(reason) = self.follower_space.stall_refusal(&self.consensus, ctx) {
            self.proposals.refuse_queued(&Error::no_room(reason), ctx);
        }
        // The expiry sweep reads the store, so it waits until the committed entries are applied. A
        // partition that is being split or loaded is not swept.
        let ready = self.applier.is_done()
            && !self.proposals.is_expiring()
            && options.children.is_none()
            && !options.is_staging;
        let floor_ms = self.watched_since_ms(ctx);
        if let Some(keys) = self.sweep.run(&self.consensus, ready, floor_ms, options, ctx) {
            self.proposals.expire(keys);
        }
        self.kept_history.set(self.applier.history().map_or(0, History::bytes));
        Evictor::update(&mut self.evictor, &self.consensus, options, ctx);
        if let Some(evictor) = &mut self.evictor {
            self.proposals.evict(evictor.run(
                &self.consensus,
                ready,
                self.follower_space.has_reports(),
                ctx,
            ));
        }
        self.proposals.set_size_limit(self.evictor.as_ref().and_then(Evictor::limit));
        self.trim_history(options, ctx);
        let mut idle_passes = 0;
        // Each pass logs, applies, replies, proposes and takes the next `Ready`. That can commit
        // entries at once, as in a group of one, so the passes repeat up to a bound.
        for pass in 1.. {
            let mut refused = self.writer.flush(options, ctx).err();
            if refused.is_none() {
                refused = self.apply(options, ctx)?;
                self.update_clock(options, ctx);
                self.reply(options, ctx);
            }
            // Also after a change of members, which may have made a smaller majority enough.
            self.consensus.commit_proved(ctx.peers);
            self.stuck |= refused == Some(Refused::TooLarge);
            self.proposals.propose(&mut self.consensus, &self.applier, options, ctx)?;
            for write in self.proposals.take_blocked() {
                self.fetcher.hold(write, options, ctx);
            }
            // The store has refused a change, or the turn is long enough. Go on in a later turn.
            if !self.writer.is_empty() || refused.is_some() || pass == MAX_PASSES {
                self.retry = Some(ctx.now.mono + std::time::Duration::from_millis(1));
                break;
            }
            if mutated!(options, Mutation::ConfirmInEveryPass) {
                self.consensus.confirm(0);
            }
            // To apply a change of members may append an entry, which leaves with what is next.
            self.reads.note_created(&self.consensus, options, ctx);
            let releases = !self.reads.lease().is_silent(ctx.now.mono);
            let lease = self.reads.lease().remaining(ctx.now.mono);
            let ready = self.consensus.ready(releases, |message| {
                RaftMessage::announce_lease(message, lease);
                self.appends.admit(message, &options.limits, ctx)
            });
            let Some(ready) = ready else { break };
            idle_passes += usize::from(ready.committed.is_empty());
            self.handle_ready(ready, options, ctx);
        }
        self.consensus.ask_for_proofs(ctx);
        self.was_turn_cut_short = idle_passes >= MAX_PASSES / 2;
        self.gathering = self.proposals.gathers_until(ctx.now.mono);
        let has_parts_to_apply = !self.applier.is_done() && !self.is_incomplete();
        if self.proposals.is_loading() || has_parts_to_apply && self.retry.is_none() {
            self.retry = Some(ctx.now.mono);
        }
        if let Some(error) = self.proposals.take_rejection() {
            self.balancer.write_rejected(&error);
        }
        // After the applier, since a snapshot chunk must show the store at a known log position.
        self.sender.send(&mut self.consensus, self.applier.is_done(), options, ctx);
        self.membership.update(&self.consensus, self.writer.written(), ctx);
        let resume = self.appends.flush(self.consensus.leads(), ctx);
        self.retry = self.retry.or(resume);
        self.balancer.set_preference(ctx.leader_preference);
        Ok(())
    }

    fn update_clock(&mut self, options: &Options, ctx: &Context<'_>) {
        self.consensus.log_mut().update_clock(self.proposals.is_evaluating(), options, ctx);
        self.consensus.log_mut().share_history(options);
    }

    fn handle_ready(&mut self, ready: Ready, options: &Options, ctx: &mut Context<'_>) {
        if ready.transfers_leadership {
            self.reads.lease_mut().release(options);
        }
        for (to, message) in ready.messages {
            ctx.out.send(to, message);
        }
        self.writer.write(ready.changes, ctx.store);
        self.writer.send_when(Durability::Proved, ready.durable_messages);
        self.writer.send_when(Durability::Synced, ready.acknowledgements);
        self.writer.notify_when(self.consensus.required_durability(), ready.number);
        self.applier.push(ready.committed);
        self.sender.enqueue(ready.behind);
        for (round, index) in ready.reads {
            self.reads.confirmed(&self.consensus, ctx, round, index);
        }
    }

    fn apply(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Result<Option<Refused>, Corrupted> {
        if self.is_incomplete() {
            return Ok(None);
        }
        let refused = self.applier.run(
            &mut self.consensus,
            &mut self.sender,
            &mut |batch, store| {
                self.sweep.record(batch);
                if let Some(evictor) = &mut self.evictor {
                    evictor.record(batch, store);
                }
            },
            options,
            ctx,
        )?;
        self.sender.abort_if_invalid(&mut self.consensus);
        Ok(refused)
    }

    /// Restarts consensus from an installed snapshot.
    fn restart(
        &mut self,
        log: Log,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Result<(), Corrupted> {
        self.applier = Applier::new(&log, options);
        self.consensus =
            Consensus::new(self.membership.id(), log, &options.limits, self.random.fork())?;
        self.consensus.commit_implied();
        self.writer.next_incarnation();
        self.suspended_reads.fail_all(&Error::NotLeader { leader: None }, ctx.out);
        self.expired_ancestors = 0;
        ctx.out.count(Event::SnapshotReceived);
        self.reads.lease_mut().received(options.limits.lease, ctx.now.mono);
        for (ticket, executed) in self.proposals.take_all() {
            ctx.out.reply(ticket, Err(Error::CoordinatorLost { executed }));
        }
        Ok(())
    }

    fn run_timers(&mut self, options: &Options, ctx: &mut Context<'_>) {
        let now = ctx.now.mono;
        self.reads.lease_mut().end_silence_if_due(now);
        self.retry.take_if(|at| *at <= now);
        self.feed.end_waits(now);
        self.gathering.take_if(|at| *at <= now);
        self.balancer.campaign_if_due(&mut self.consensus, options, now);
        if !self.ticker.is_due(now) {
            return;
        }
        let heartbeat = self.ticker.is_heartbeat_due(now);
        for _ in 0..self.ticker.take_ticks(&options.limits, self.is_idle(), now) {
            self.tick(options, ctx);
        }
        if heartbeat {
            self.consensus.align_heartbeats();
        }
    }

    fn tick(&mut self, options: &Options, ctx: &mut Context<'_>) {
        let now = ctx.now.mono;
        let ticks = self.ticker.advance();
        if self.ticker.counts_for_election() {
            self.balancer.observe(&self.consensus, options, ctx);
        } else {
            self.consensus.postpone_election();
        }
        self.tail_guard.take_if(|guard| !guard.tick(&mut self.consensus, ctx));
        for entry in
            self.entry_repair.tick(self.consensus.log_mut(), &mut self.writer, options, ctx)
        {
            self.restore_entry(entry);
        }
        self.consensus.tick();
        // A leader without writes logs an empty entry to renew its lease while reads keep arriving,
        // or when the log must record the time.
        let logs_time = self.needs_time_entry(ctx) && self.proposals.is_empty();
        let renews =
            self.reads.lease_mut().renews(options, ctx.pace.farthest(&options.members), now);
        if (renews && !ctx.clock_suspect) || logs_time {
            self.proposals.renew();
        }
        self.receiver.tick(self.consensus.term(), now);
        self.sender.tick(&mut self.consensus, now);
        self.membership.join(&self.consensus, self.writer.written(), ticks, options, ctx);
        self.mover.tick(&mut self.consensus, options, ctx);
        self.expire_ancestor();
        self.uses.share(options, ctx);
        if self.proposals.is_evaluating() {
            let foreign =
                report_stalled_moves(self.consensus.log().clock_ms(ctx), ticks, options, ctx);
            if !self.proposals.is_expiring() {
                self.proposals.expire(foreign);
            }
        }
        self.follower_space.tick(&mut self.consensus, now);
        self.follower_space.watch_quorum(&self.consensus, self.sender.take_failed(), ctx);
        if let Some(reason) = self.follower_space.stall_refusal(&self.consensus, ctx) {
            self.proposals.refuse_unserved_rounds(&Error::no_room(reason), ctx.out);
        }
        self.compact_log(options, ctx);
        self.trims_history = true;
        self.proposals.tick(self.consensus.log().clock_ms(ctx));
        self.balancer.tick(&mut self.consensus, ticks, options, ctx);
        self.proposals.refuse_held(ctx);
        self.refuse_reads_behind_parts(ctx);
        // Reads that time out have changed nothing. A write may be in the log already, so each has
        // its own outcome.
        let need = self.consensus.majority();
        let timeout = Error::Timeout { need, acked: 0, executed: Executed::No };
        self.fetcher.fail_overdue(now, &timeout, ctx);
        self.feed.fail_overdue(now, &timeout, ctx);
        for read in self.reads.take_overdue(now) {
            ctx.out.reply(read.ticket, Err(timeout.clone()));
        }
        for (ticket, executed) in self.proposals.take_overdue(now) {
            ctx.out.reply(ticket, Err(Error::Timeout { need, acked: 0, executed }));
        }
    }

    /// Whether an entry is due just to record the time: for the log's offset, because the history
    /// waits for the log to reach its floor, or to give readers a position with the epoch's mark.
    fn needs_time_entry(&self, ctx: &Context<'_>) -> bool {
        let log = self.consensus.log();
        let lacks_mark = !log.state().clock.has_mark(ctx.peers.stamp_epoch());
        log.clock().needs_entry()
            || self.applier.awaits_floor(log) && ctx.clock_synchronized
            || lacks_mark && self.applier.history().is_some()
    }

    /// The log time from which a watcher may still ask for the pages of replaced strings.
    fn watched_since_ms(&self, ctx: &Context<'_>) -> u64 {
        // Space comes before those watchers.
        let is_short = self.follower_space.has_reports() || ctx.store.is_under_pressure();
        let Some(history) = self.applier.history().filter(|_| !is_short) else { return u64::MAX };
        let floor = history.floor(Hlc(u64::MAX));
        // While the history reaches back to a split, a watcher may come from that of the parent, whose
        // floor only the first child knows.
        let ancestors = &self.consensus.log().state().lineage.ancestors;
        if ancestors.iter().any(|ancestor| ancestor.sealed == floor) { 0 } else { floor.wall_ms() }
    }

    /// Takes one step of trimming after each tick, and more in the next turns if that is not enough.
    fn trim_history(&mut self, options: &Options, ctx: &Context<'_>) {
        // The children of a sealed group have taken over its history.
        let is_sealed = self.consensus.log().state().is_sealed();
        if std::mem::take(&mut self.trims_history) && !self.is_incomplete() && !is_sealed {
            let log = self.consensus.log();
            self.trims_history = self.applier.trim_history(log, &mut self.sender, options, ctx);
            if self.trims_history {
                self.retry = Some(ctx.now.mono + std::time::Duration::from_millis(1));
            }
        }
    }

    /// Removes the dedup records of the oldest ancestor once they have expired.
    fn expire_ancestor(&mut self) {
        let state = self.consensus.log().state();
        let oldest = state.lineage.ancestors.iter().rev().nth(self.expired_ancestors);
        if let Some(ancestor) = oldest.filter(|one| has_expired(one, state.time_ms())) {
            self.writer.write_atomic(dedup_removal(ancestor.keys()).into());
            self.expired_ancestors += 1;
        }
    }

    fn compact_log(&mut self, options: &Options, ctx: &Context<'_>) {
        if self.applier.is_done() && !self.is_incomplete() {
            let pinned = self.sender.pinned_index(&self.consensus, ctx);
            let followers = self.consensus.leads().then(|| self.consensus.log_followers());
            let log = self.consensus.log_mut();
            let mut changes = Vec::new();
            compact(log, followers, &options.limits, ctx, pinned, &mut changes);
            // Without the entry that stalls it, a follower is sent a snapshot.
            let applied = log.state().applied;
            if let Some(index) =
                self.follower_space.stalled(ctx.now.mono).filter(|index| *index <= applied).max()
            {
                log.compact_to(index, &mut changes);
            }
            if !changes.is_empty() {
                // The new start of the log and the removal of earlier entries go together.
                self.writer.write_atomic(changes);
            }
        }
        self.kept_log.set(self.consensus.log().bytes());
    }

    /// Fails all pending requests, so that their clients try another replica.
    pub(crate) fn abandon(&mut self, ctx: &mut Context<'_>) {
        self.fetcher.fail_overdue(Mono(u64::MAX), &Error::NotLeader { leader: None }, ctx);
        self.feed.fail_overdue(Mono(u64::MAX), &Error::NotLeader { leader: None }, ctx);
        self.reads.abandon(&self.consensus, ctx);
        self.suspended_reads.fail_all(&Error::NotLeader { leader: None }, ctx.out);
        for (ticket, executed) in self.proposals.take_all() {
            let error = match executed {
                Executed::No => Error::NotLeader { leader: None },
                Executed::Unknown => Error::CoordinatorLost { executed },
            };
            ctx.out.reply(ticket, Err(error));
        }
    }

    /// Whether the leader is healthy and no component needs a tick before the next heartbeat.
    fn is_idle(&self) -> bool {
        let (last, committed) = self.consensus.last_and_committed();
        self.is_member()
            && self.consensus.has_heard()
            && last == committed
            && self.writer.is_empty()
            && self.applier.is_done()
            && !self.sender.has_queued()
            && !self.in_snapshot()
            && !(self.balancer.is_reluctant() && self.consensus.leads())
            && self.proposals.is_empty()
            && self.reads.is_idle()
            && self.suspended_reads.is_empty()
            && self.feed.is_idle()
            && self.fetcher.is_idle()
            && self.mover.is_idle()
    }

    /// Whether this replica is sending a snapshot or waiting for one.
    fn in_snapshot(&self) -> bool {
        self.is_incomplete() || self.sender.is_active() || self.receiver.is_active()
    }

    fn is_incomplete(&self) -> bool {
        !self.consensus.log().is_whole()
    }

    #[cfg(test)]
    pub(crate) fn transfer_leadership(&mut self, to: NodeId) {
        crate::raft::leadership::transfer_leadership(&mut self.consensus, to);
    }

    #[cfg(test)]
    pub(crate) fn notes_all(&self) -> bool {
        let (last, committed) = self.consensus.last_and_committed();
        last == committed || self.reads.lease().last_noted() == Some(last)
    }
}
