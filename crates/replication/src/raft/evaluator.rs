//! The leader's evaluation of requests into entry payloads.
//!
//! **Invariant:** an [`Evaluator`] reflects exactly the leader's log. It starts when the whole log is
//! applied, and is dropped when the term ends or an entry that it built is not appended.

mod operation;

use std::time::Duration;

use bytes::Bytes;
use kvorum_commands::moves::hand_down_intents;
use kvorum_commands::{
    CommandError, Deletions, FullKey, Overlay, Prefetcher, Savepoint, Task, TaskPermit, TimeOffset,
    command_version, ends_batch, evict, expire, field_expiry_op, find, is_timer,
};
use kvorum_core::{
    Answer, BatchOpKind, Change, CommandReply, Done, Error, Frame, Hlc, IdempotencyKey, Intent,
    KeyStats, KeyspaceId, Mono, Op, Outcome, Output, Reply, RequestId, RequestLimits, Store,
    mutated,
};

use crate::raft::Mutation;
use crate::raft::admission::{
    InFlight, batch_bytes, entry_bytes, marker, max_write, part_bytes, reply_room,
};
use crate::raft::dedup::{
    Clients, CommandPosition, DedupScan, Inherited, Sessions, client_reply_bytes, fingerprint, kind,
};
use crate::raft::error::Corrupted;
use crate::raft::eviction::Victim;
use crate::raft::expiry::is_suspended;
use crate::raft::log::{LogKeys, PAGE, Payload, State};
use crate::raft::options::Options;
use crate::raft::spanning::{Cause, Parts, feed_marker};
use crate::raft::split::own_prefix;
use crate::raft::waiters::{QueuedWrite, Waiters};
use crate::wire::reply::{put_batch_reply, put_reply};
use crate::{Context, Report};

/// The replies of reads before a write are logged with it. Beyond this size the batch ends instead.
const MAX_LOGGED_READS: usize = 4 << 10;

/// Pages of dedup records that a new leader loads in one step.
const LOAD_PAGES: usize = 5;
/// The longest wait for the repair of dedup records. Retries that need a lost one fail.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(1);

/// The overlay and dedup tables of one leader in one term.
#[derive(Debug)]
pub(crate) struct Evaluator {
    overlay: Overlay,
    sessions: Sessions,
    clients: Clients,
    inherited: Inherited,
    /// The dedup records that are not loaded yet.
    loading: Option<DedupScan>,
    /// Corrupt dedup records that peers may restore, and the end of the wait for that.
    unreadable: Vec<FullKey>,
    repair_deadline: Option<Mono>,
    has_legacy_ring: bool,
    /// The position of the next command.
    next: CommandPosition,
    applied: u64,
    /// The lowest intent with which the open entry's values were admitted, if it has any.
    intent: Option<Intent>,
    extent: Extent,
}

/// Whether the open entry may become several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    /// No.
    One,
    /// It belongs to a task, and there are timestamps for parts.
    MaySpan,
    /// That task has written so much that it does.
    Spans(Cause),
}

/// What a closed entry is proposed as.
pub(crate) enum Closed {
    Entry(Vec<u8>),
    Parts(Parts),
}

/// The inputs that all requests of an entry share.
pub(crate) struct EntryContext<'a> {
    pub(crate) options: &'a Options,
    pub(crate) deletions: &'a Deletions,
    pub(crate) in_flight: InFlight,
    pub(crate) majority: usize,
    pub(crate) offset: TimeOffset,
    /// Is told of the keys that are written.
    pub(crate) waiters: &'a mut Waiters,
    /// The kind of the request that is evaluated next.
    pub(crate) attempt: Attempt,
    pub(crate) task: TaskStage,
}

/// How the next operation is evaluated. A slow request takes the ordinary path twice: first up to its
/// evaluation, which becomes a task, and then with that task's result.
#[derive(Default)]
pub(crate) enum TaskStage {
    /// In this turn.
    #[default]
    Inline,
    /// As a task that is yet to be created.
    Permitted(TaskPermit),
    /// That task has been created, and holds the overlay.
    Started(Box<Task>),
    /// It has finished, and the overlay has its effects since the savepoint.
    Finished(Savepoint, Result<Reply, CommandError>),
}

/// Why a request is evaluated.
#[derive(PartialEq, Eq)]
pub(crate) enum Attempt {
    /// It has arrived.
    First,
    /// It has arrived as a further round of a blocked command.
    Renewal,
    /// It has arrived as a round that must not be executed now: it is over, or an earlier waiter
    /// goes first. Only a cached reply answers it.
    Withheld,
    /// It is blocked, and this one of its keys was written.
    Retry(Bytes),
}

impl Attempt {
    fn signalled(&self) -> Option<&[u8]> {
        if let Attempt::Retry(key) = self { Some(key) } else { None }
    }
}

impl Evaluator {
    /// Starts from the applied state. [`Self::load`] must finish before the first entry.
    pub(crate) fn new(state: &State, options: &Options) -> Evaluator {
        let mut clients = Clients::new(options.limits.client_sessions);
        clients.release(state.clock);
        Evaluator {
            overlay: Overlay::new(options.seed),
            sessions: Sessions::default(),
            clients,
            inherited: Inherited::new(state, options),
            loading: (!mutated!(options, Mutation::ForgetSessions))
                .then(|| DedupScan::without_clients(LogKeys::of(options), state.applied)),
            unreadable: Vec::new(),
            repair_deadline: None,
            has_legacy_ring: false,
            next: CommandPosition { index: state.applied, stamp: state.clock, ordinal: 0 },
            applied: state.applied,
            intent: None,
            extent: Extent::One,
        }
    }

    /// Loads some more dedup records.
    pub(crate) fn load(&mut self, store: &mut dyn Store) -> Result<(), Corrupted> {
        for _ in 0..LOAD_PAGES {
            if self.inherited.load(store)? {
                continue;
            }
            let page = self.loading.as_mut().and_then(|scan| scan.next_page(PAGE, store));
            let Some((kind, page)) = page else {
                self.loading = None;
                break;
            };
            for (record, stored) in page {
                if stored.corrupt && self.repair_deadline.is_none() {
                    self.unreadable.push((record.keyspace, record.slot, record.key.clone()));
                }
                let value = record.value.filter(|_| !stored.corrupt);
                match kind {
                    kind::LEGACY_RING => self.has_legacy_ring = true,
                    _ => self.sessions.restore(kind, &record.key, record.version.hlc, value)?,
                }
            }
        }
        Ok(())
    }

    /// Loads a second and last time, once corrupt dedup records are repaired or the wait is over.
    pub(crate) fn reload_if_repaired(
        &mut self,
        state: &State,
        options: &Options,
        ctx: &Context<'_>,
    ) {
        if self.unreadable.is_empty() || self.is_loading() {
            return;
        }
        let deadline = *self.repair_deadline.get_or_insert(ctx.now.mono + REPAIR_TIMEOUT);
        let corrupt = |(keyspace, slot, key): &FullKey| {
            ctx.store.header(*keyspace, *slot, key).is_some_and(|stored| stored.corrupt)
        };
        if options.members.len() == 1
            || deadline <= ctx.now.mono
            || !self.unreadable.iter().any(corrupt)
        {
            *self = Evaluator { repair_deadline: Some(deadline), ..Evaluator::new(state, options) };
        }
    }

    pub(crate) const fn is_ready(&self) -> bool {
        !self.is_loading() && self.unreadable.is_empty()
    }

    pub(crate) const fn is_loading(&self) -> bool {
        self.loading.is_some()
    }

    /// Drops the overlay's writes that the store has.
    pub(crate) fn release(&mut self, state: &State) {
        if std::mem::replace(&mut self.applied, state.applied) != state.applied {
            self.overlay.release(state.clock);
            self.clients.release(state.clock);
        }
    }

    /// Looks for the sessions of clients whose hour is over.
    pub(crate) fn sweep(&mut self, time_ms: u64, options: &Options, store: &mut dyn Store) {
        self.clients.sweep(time_ms, LogKeys::of(options), store);
    }

    /// Whether an entry is due just to delete cached replies.
    pub(crate) fn has_garbage(&self, time_ms: u64) -> bool {
        self.sessions.has_garbage(time_ms) || self.clients.has_garbage()
    }

    /// Starts the entry with this index.
    pub(crate) fn begin(&mut self, index: u64, time_ms: u64, options: &Options, ctx: &Context<'_>) {
        // Each membership change in between advances the clock by one.
        let least = Hlc(self.next.stamp.0 + index.saturating_sub(self.next.index));
        let stamp = least.max(Hlc::from_wall_ms(time_ms)).with_mark(ctx.peers.stamp_epoch());
        self.next = CommandPosition { index, stamp, ordinal: 0 };
        self.intent = None;
        self.extent = Extent::One;
        if mutated!(options, Mutation::IgnoreOverlay) {
            self.overlay = Overlay::default();
        }
        let source = (*options.slots.start(), ctx.me);
        self.overlay.record_notifications(ctx.peers.notifies().then_some(source));
        self.inherited.expire(time_ms);
        self.sessions.begin(index, stamp);
        self.sessions.collect(entry_bytes(&options.limits, ctx.store), options, &mut self.overlay);
        if std::mem::take(&mut self.has_legacy_ring) {
            // Legacy entries precede this one, and their sessions ended with the upgrade.
            let keys = LogKeys::of(options);
            let [from, to] = &[0, 1].map(|step| keys.key(kind::LEGACY_RING + step, None));
            self.overlay.emit(keys.op(BatchOpKind::DeleteRange { from, to }));
        }
    }

    /// Whether the open entry has effects.
    pub(crate) const fn has_effects(&self) -> bool {
        self.overlay.weight() > 0
    }

    /// Upper bound on the log bytes of the open entry.
    pub(crate) fn weight(&self) -> usize {
        self.overlay.weight() + self.sessions.pending_bytes() + self.clients.changed_bytes()
    }

    /// Ends the entry.
    pub(crate) fn finish(&mut self, options: &Options, store: &dyn Store) -> Closed {
        let keys = LogKeys::of(options);
        let marker = marker(self.intent, keys);
        if !matches!(self.extent, Extent::Spans(_)) {
            marker.ops().for_each(|op| self.overlay.emit(op));
        }
        self.sessions.emit(keys, &mut self.overlay);
        self.clients.emit(keys, &mut self.overlay);
        let Extent::Spans(cause) = self.extent else {
            return Closed::Entry(Payload::encode(self.next.stamp, &mut self.overlay));
        };
        let part_bytes = part_bytes(&options.limits, store);
        let effects = self.overlay.take_batch(part_bytes);
        let stamp = self.next.stamp;
        let marker = marker.ops().chain(feed_marker(stamp, cause, options)).collect();
        let intent = self.intent.unwrap_or(Intent::Delete);
        let parts = Parts::new(&effects, part_bytes, stamp, intent, marker);
        self.next.index += parts.len() as u64 - 1;
        Closed::Parts(parts)
    }

    /// Records a request as executed without a reply, so that no later attempt of it is.
    pub(crate) fn retire(&mut self, id: &RequestId) {
        self.sessions.remember(id, 0, |_| {});
    }

    /// Takes the overlay back from a task.
    pub(crate) fn restore(&mut self, overlay: Overlay) {
        self.overlay = overlay;
    }

    /// Undoes the effects of a task whose request was not executed after all.
    pub(crate) fn roll_back(&mut self, savepoint: Savepoint) {
        self.overlay.roll_back(savepoint);
    }

    /// Deletes a key that the sweep has found, or the fields of a timer's hash, if that is still due.
    pub(crate) fn expire(
        &mut self,
        key: FullKey,
        entry: &mut EntryContext<'_>,
        ctx: &mut Context<'_>,
    ) {
        if is_suspended(key.0, &key.2, self.next.stamp.wall_ms(), &ctx.pace.runtime.import_mode) {
            return;
        }
        if !(key.0.holds_pages() && is_timer(&key.2)) {
            let version = command_version(self.next.stamp, self.next.ordinal);
            return expire(&mut self.overlay, ctx.store, key, version);
        }
        let Some(op) = field_expiry_op(&self.overlay, ctx.store, &key) else { return };
        // The purge is bounded, and could not be suspended. If it fails, the sweep finds the timer again.
        let stopwatch = ctx.pace.runtime.stopwatch.take();
        let _ = self.run((key.0.owner(), None), &op, entry, ctx);
        ctx.pace.runtime.stopwatch = stopwatch;
    }

    pub(crate) fn evict(&mut self, (key, chosen): Victim, store: &mut dyn Store) {
        evict(
            &mut self.overlay,
            store,
            key,
            chosen,
            command_version(self.next.stamp, self.next.ordinal),
        );
        // A client's write must not share its version with the deletion.
        self.next.ordinal += 1;
    }

    /// Takes the counts of the open entry.
    pub(crate) fn take_stats(&mut self) -> KeyStats {
        self.overlay.take_stats()
    }

    /// Gives the children of a split the locks of the keys that are being moved. Returns whether it could.
    pub(crate) fn hand_down_intents(&mut self, options: &Options, store: &mut dyn Store) -> bool {
        let version = command_version(self.next.stamp, self.next.ordinal);
        let children = options.children.unwrap_or(1);
        options.keyspaces.iter().filter(|one| one.holds_pages()).all(|pages| {
            let partition = (pages.owner(), &options.slots);
            hand_down_intents(&mut self.overlay, store, partition, children, version).is_ok()
        })
    }

    /// Whether a key has a value, expired or not.
    pub(crate) fn contains(&self, key: &FullKey, store: &dyn Store) -> bool {
        self.overlay.contains(store, key)
    }

    /// Adds a request to the open entry. The outcome may depend on uncommitted writes, so it must
    /// wait until the entry commits. `None` means that the request blocks and was not executed.
    ///
    /// # Errors
    /// Nothing was executed, and the client may be told at once.
    pub(crate) fn evaluate(
        &mut self,
        write: &QueuedWrite,
        entry: &mut EntryContext<'_>,
        ctx: &mut Context<'_>,
    ) -> Result<Option<Outcome<Reply>>, CommandError> {
        let QueuedWrite { request, id, ticket, .. } = write;
        let options = entry.options;
        ctx.pace.runtime.begin_request(options.seed ^ ticket.0);
        let key =
            request.key.as_deref().map(|key| (*key, fingerprint(request.keyspace, &request.op)));
        // A waiter has passed this check, and any other attempt would have replaced it.
        let cached = entry.attempt.signalled().is_none().then(|| self.cached(*id, key, entry, ctx));
        // A retry of a write that was executed gets the first reply and changes nothing.
        if let Some(mut outcome) =
            cached.flatten().filter(|_| !mutated!(options, Mutation::ApplyTwice))
        {
            if mutated!(options, Mutation::RereadOnRetry)
                && let (Op::Batch(ops), Ok(Reply::Batch(replies))) = (&request.op, &mut outcome)
            {
                for (op, reply) in ops.iter().zip(replies).filter(|(op, _)| !op.is_write()) {
                    *reply = self.run((request.keyspace, None), op, entry, ctx)?;
                }
            }
            return Ok(Some(outcome));
        }
        // The write is from an epoch that its session has abandoned, and must not take effect late.
        if id.is_some_and(|id| self.sessions.is_fenced(&id) || self.inherited.is_fenced(&id))
            && !mutated!(options, Mutation::IgnoreEpoch)
        {
            // A node that still waits for it retries with its current epoch.
            return Err(Error::NotLeader { leader: Some(ctx.me) }.into());
        }
        let ops = own_prefix(&request.op, options)?;
        let at = self.next;
        let before = self.overlay.weight();
        let savepoint = self.overlay.savepoint();
        let reply = match &request.op {
            _ if entry.attempt == Attempt::Withheld => return Ok(None),
            Op::Batch(_) => Reply::Batch(self.run_batch(request.keyspace, ops, entry, ctx)?),
            op => self.run((request.keyspace, None), op, entry, ctx)?,
        };
        // A blocking command has found nothing to take.
        if let (Some((command, _)), Some(args)) = (write.blocking(), blocked_args(&reply)) {
            if entry.attempt.signalled().is_some() {
                self.overlay.roll_back(savepoint);
                return Ok(None);
            }
            // Its node must learn new arguments first, or a failover would lose them.
            if command.args == args {
                return Ok(None);
            }
        }
        // A session is a record like any other. Deletes always get one, since they make room.
        if key.is_some_and(|(key, _)| self.clients.would_grow(key.client))
            && !matches!(self.extent, Extent::Spans(_))
            && self.overlay.cost_since(savepoint).0 != Intent::Delete
            && let Err(refused) = ctx.store.room_for(Intent::NewKey, 1, 0)
        {
            self.overlay.roll_back(savepoint);
            return Err(Error::no_room(refused).into());
        }
        if has_flushed(&reply) && ops.iter().any(Op::has_script) {
            ctx.out.report(Report::ScriptFlush {
                keyspace: request.keyspace,
                user: request.identity.user().map(Box::from),
                before_ms: at.stamp.wall_ms().min(ctx.now.wall_ms).saturating_sub(1),
            });
        }
        if mutated!(options, Mutation::ForgetNoOpReplies) && self.overlay.weight() == before {
            return Ok(Some(Ok(reply)));
        }
        // The reply is logged with the effects, so that any later leader can answer a retry.
        if let Some((key, print)) = key {
            self.clients.remember(at, key, print, &reply, client_reply_bytes(&options.limits));
        }
        self.remember(write, &reply, ctx);
        Ok(Some(Ok(reply)))
    }

    /// Answers a round that has ended without being served. The reply is cached like that of a
    /// write, so that a delayed attempt is not executed after all.
    pub(crate) fn time_out(
        &mut self,
        write: &QueuedWrite,
        options: &Options,
        ctx: &Context<'_>,
    ) -> Reply {
        let blocked = write.blocking().map(|_| Vec::new());
        let reply = CommandReply {
            frame: Frame::NullArray,
            blocked,
            published: Vec::new(),
            flushed: false,
            denied: None,
        };
        let output = Output::Command(Box::new(reply));
        let done = Done { existed: false, previous: None, version: None, output };
        let reply = Reply::Txn(Answer { held: true, steps: vec![done] });
        if !mutated!(options, Mutation::ForgetTimeouts) {
            self.remember(write, &reply, ctx);
        }
        reply
    }

    /// The outcome of an earlier attempt.
    fn cached(
        &mut self,
        id: Option<RequestId>,
        key: Option<(IdempotencyKey, u64)>,
        entry: &EntryContext<'_>,
        ctx: &mut Context<'_>,
    ) -> Option<Outcome<Reply>> {
        let EntryContext { options, majority, .. } = *entry;
        let by_id = id.and_then(|id| {
            self.inherited.duplicate(
                self.sessions.duplicate(&id, self.applied, options),
                &id,
                options,
            )
        });
        by_id.or_else(|| {
            let (key, print) = key?;
            if let Err(lost) = self.clients.load(key.client, LogKeys::of(options), ctx.store) {
                return Some(Err(lost));
            }
            let own = self.clients.answer(key, print, majority);
            own.unwrap_or(Some(Err(Error::SessionLost)))
                .or_else(|| self.inherited.answer(key, print, majority, ctx.store))
        })
    }

    fn remember(&mut self, write: &QueuedWrite, reply: &Reply, ctx: &Context<'_>) {
        let Some(id) = &write.id else { return };
        let blocking = write.blocking().map(|(command, _)| command);
        // XREAD only waits among the writes, and may run again like any read.
        if blocking.and_then(|command| find(&command.args)).is_some_and(|spec| !spec.writes()) {
            return;
        }
        let store = &*ctx.store;
        let room = match self.extent {
            Extent::Spans(_) => max_write(store).saturating_sub(self.sessions.pending_bytes()),
            Extent::One | Extent::MaySpan => reply_room(self.weight(), store),
        };
        self.sessions.remember(id, room, |out| {
            match (&write.request.op, reply) {
                // It would only be encoded to be left out.
                (Op::Txn(_), _) if reply.weight() > RequestLimits::SMALL.reply => {}
                (Op::Batch(ops), Reply::Batch(replies)) => {
                    put_batch_reply(out, to_last_write(ops, replies));
                }
                _ => put_reply(out, reply),
            }
        });
        // The groups of a stream all get the entry that has woken them.
        if blocking.is_some() {
            self.sessions.share_last();
        }
    }

    /// Evaluates a prefix of a batch; fails only if the first operation does.
    fn run_batch(
        &mut self,
        keyspace: KeyspaceId,
        ops: &[Op],
        entry: &mut EntryContext<'_>,
        ctx: &mut Context<'_>,
    ) -> Result<Vec<Reply>, CommandError> {
        let most = batch_bytes(&entry.options.limits, ctx.store);
        let mut replies = Vec::with_capacity(ops.len());
        let mut bytes = 0;
        let mut read_bytes = 0;
        let mut prefetcher = Prefetcher::new(keyspace, ops);
        let start = (self.overlay.savepoint(), self.next.ordinal, self.intent);
        // The timestamp of the entry is old by then, so the rest of the batch gets another.
        let was_suspended = matches!(entry.task, TaskStage::Finished(..));
        while let Some((op, slot)) = prefetcher.next(ctx.store) {
            if op.is_write() && read_bytes > MAX_LOGGED_READS {
                break;
            }
            let savepoint = self.overlay.savepoint();
            let reply = match self.run((keyspace, slot), op, entry, ctx) {
                Ok(reply) => reply,
                // The whole batch waits, or a pipeline would go on in ever smaller entries. It has
                // woken no waiter, since that ends a batch.
                Err(CommandError::Cold) => {
                    self.find_misses(keyspace, ops.iter().skip(replies.len() + 1), entry, ctx);
                    let (savepoint, ordinal, intent) = start;
                    self.overlay.roll_back(savepoint);
                    self.next.ordinal = ordinal;
                    self.intent = intent;
                    return Err(CommandError::Cold);
                }
                Err(error) if replies.is_empty() => return Err(error),
                Err(_) => break,
            };
            bytes += reply.weight();
            read_bytes = if op.is_write() { 0 } else { read_bytes + reply.weight() };
            if !replies.is_empty()
                && self.weight() + bytes + replies.len() * Change::OVERHEAD > most
            {
                self.overlay.roll_back(savepoint);
                break;
            }
            replies.push(reply);
            // As in Redis, blocked clients are served before the next command of a pipeline.
            let yields = was_suspended
                || entry.waiters.has_work()
                || op.may_be_slow() && ctx.pace.runtime.time_share.is_overdrawn();
            if yields || ends_batch(&replies, bytes) {
                break;
            }
        }
        Ok(replies)
    }

    /// After a miss, runs the remaining commands of a batch to find theirs. Each is rolled back.
    fn find_misses<'a>(
        &mut self,
        keyspace: KeyspaceId,
        ops: impl Iterator<Item = &'a Op>,
        entry: &mut EntryContext<'_>,
        ctx: &mut Context<'_>,
    ) {
        for op in ops.filter(|op| op.has_commands()) {
            if ctx.pace.runtime.time_share.is_overdrawn() {
                return;
            }
            let _ = self.run((keyspace, None), op, entry, ctx);
        }
    }
}

/// The next arguments of a lone command that would block.
pub(crate) fn blocked_args(reply: &Reply) -> Option<&[Bytes]> {
    let Reply::Txn(answer) = reply else { return None };
    let [Done { output: Output::Command(reply), .. }] = &*answer.steps else { return None };
    reply.blocked.as_deref()
}

/// The replies of a batch that must be cached. A repeated read could see the batch's later writes,
/// so only the reads after the last write can be sent again.
fn to_last_write<'a>(ops: &[Op], replies: &'a [Reply]) -> &'a [Reply] {
    let last = ops.iter().take(replies.len()).rposition(Op::is_write);
    last.and_then(|last| replies.get(..=last)).unwrap_or_default()
}

fn has_flushed(reply: &Reply) -> bool {
    let flushed = |step: &Done| matches!(&step.output, Output::Command(reply) if reply.flushed);
    match reply {
        Reply::Txn(answer) => answer.steps.iter().any(flushed),
        Reply::Batch(replies) => replies.iter().any(has_flushed),
        _ => false,
    }
}
