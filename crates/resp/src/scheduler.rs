//! Ordering and backpressure for the requests of one connection.
//!
//! Requests for keys of a strong keyspace travel in [`lanes`], as ordered batches. All others travel
//! [`unbatched`]. Only one of the two is in use at a time, and requests enter them in command order.
//!
//! A request that the shard refuses for overload is retried after a backoff, and no later request
//! starts before it.
//!
//! After a split, the lanes start nothing until their requests in flight are answered. What they still
//! hold then enters new lanes, again in command order. So it does after a fence has refused a request.

mod backoff;
mod context;
mod lane;
mod lanes;
mod read_window;
mod shared_window;
mod unbatched;

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use kvorum_control::Fence;
use kvorum_core::limits::MAX_BATCH_OPS;
use kvorum_core::{Error, KeyspaceId, Layout, Mode, Mono, Op, Outcome, Reply, Request, Slot};
use kvorum_node::{CallId, NodeView, Port};

use self::backoff::Backoff;
pub(crate) use self::backoff::timeout;
use self::context::Context;
pub(crate) use self::context::Owner;
use self::lanes::{Lanes, first_key};
#[cfg(test)]
pub(crate) use self::read_window::MAX_VALUES;
use self::read_window::Values;
pub(crate) use self::read_window::value_bytes;
#[cfg(test)]
pub(crate) use self::shared_window::PLACES;
pub(crate) use self::shared_window::SharedWindow;
use self::unbatched::{ByKeyHash, Task, Unbatched};

/// Requests outside of lanes that may be unanswered; commands behind them wait.
pub(crate) const MAX_OPEN_CALLS: usize = 1024;
/// Memory is kept for this many outcomes.
const KEPT_OUTCOMES: usize = 128;

/// The unanswered requests of a connection.
#[derive(Default)]
pub(crate) struct Scheduler {
    waiting: VecDeque<(Path, Request)>,
    /// How many requests have left `waiting`.
    dispatched: usize,
    /// For the run of eventual puts at the end of `waiting`: index plus `dispatched`, by key hash.
    trailing_puts: ByKeyHash<usize>,
    hasher: RandomState,
    /// The latest command that has queued a request.
    newest_command: u64,
    lanes: Lanes,
    unbatched: Unbatched,
    context: Context,
    /// The keyspace used last, and its number of partitions if it is strong.
    routing: Option<(KeyspaceId, Option<usize>)>,
    /// The lanes are those of a placement that was split.
    split: bool,
    /// The command that gets an empty answer when the pause ends.
    sleeper: Option<Owner>,
}

/// How a request travels.
enum Path {
    Lane(Owner),
    Unbatched(Task),
}

impl Scheduler {
    /// Makes its unbatched requests share a window with those of other connections.
    pub(crate) fn join(&mut self, window: &SharedWindow) {
        self.context.places = window.places();
    }

    /// Whether further commands must wait.
    pub(crate) fn is_full(&self) -> bool {
        self.waiting.len() + self.unbatched.unanswered() >= MAX_OPEN_CALLS
            || self.lanes.unanswered() >= MAX_BATCH_OPS
    }

    /// Queues a request. Its deadline is set when it starts.
    pub(crate) fn push(&mut self, owner: Owner, request: Request, node: &dyn NodeView) {
        // A command whose transaction was refused runs again key by key, ahead of later commands.
        let follow_up = owner.command < self.newest_command;
        self.newest_command = self.newest_command.max(owner.command);
        let key = first_key(&request.op);
        if let Some(partitions) = key.and_then(|_| self.partitions(request.keyspace, node)) {
            if follow_up || (self.waiting.is_empty() && self.lanes_accept(&request)) {
                self.lanes.push(owner, partitions, request);
            } else {
                self.trailing_puts.clear();
                self.waiting.push_back((Path::Lane(owner), request));
            }
            return;
        }
        let hash = key.map(|key| self.hasher.hash_one(key));
        // Repeated SETs of an eventual key would otherwise cost one sync each.
        if let (Op::Put { .. }, Some(hash)) = (&request.op, hash) {
            let end = self.dispatched.wrapping_add(self.waiting.len());
            let position = self.trailing_puts.entry(hash).or_insert(end);
            if let Some((Path::Unbatched(task), earlier)) =
                self.waiting.get_mut(position.wrapping_sub(self.dispatched))
                && overwrites(&request, earlier)
            {
                task.coalesce(owner);
                *earlier = request;
                return;
            }
            *position = end;
        } else {
            self.trailing_puts.clear();
        }
        self.waiting.push_back((Path::Unbatched(Task::new(owner, &request.op, hash)), request));
    }

    /// Whether a request would start at once, and alone.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
            && self.lanes.unanswered() + self.unbatched.unanswered() == 0
            && self.context.backoff.pause().is_none()
    }

    /// Takes over a request that was submitted while it was idle. Each operation is one command,
    /// beginning with `first`.
    pub(crate) fn adopt(
        &mut self,
        first: u64,
        scope: &lanes::Scope,
        partitions: usize,
        call: CallId,
        op: Op,
    ) {
        for (command, op) in (first..).zip(op.parts()) {
            self.newest_command = command;
            let request = lanes::request(scope, op.clone(), None, Mono(0));
            self.lanes.push(Owner { command, part: 0 }, partitions, request);
        }
        self.lanes.adopt(call, op, &mut self.context);
    }

    /// Learns from the replies to a packed batch.
    pub(crate) fn observe_packed(&mut self, replies: &[Reply]) {
        self.context.backoff = Backoff::default();
        for reply in replies {
            match reply {
                Reply::Found(item) => self.context.window.observe_value(item.value.len()),
                Reply::Missing(_) => self.context.window.observe_value(0),
                Reply::Txn(answer) => self.context.window.observe_value(answer.weight()),
                _ => {}
            }
        }
    }

    /// Answers a request without sending it.
    pub(crate) fn finish(&mut self, owner: Owner, outcome: Outcome<Reply>) {
        self.context.finish(owner, Values::NONE, outcome);
    }

    /// Sends an operation past the lanes, if they have a request in flight. Its answer is ignored.
    pub(crate) fn overtake(&self, op: Op, port: &mut Port<'_>) {
        self.lanes.overtake(op, port);
    }

    /// Fails the requests that wait for or in a lane, unless one is in flight.
    pub(crate) fn cancel(&mut self) {
        self.wake();
        if self.has_in_flight() {
            return;
        }
        let unsent = std::mem::take(&mut self.lanes).into_unsent();
        let mut owners: Vec<Owner> = unsent.into_iter().map(|(owner, _)| owner).collect();
        while let Some((Path::Lane(owner), _)) =
            self.waiting.pop_front_if(|(path, _)| matches!(path, Path::Lane(_)))
        {
            self.dispatched = self.dispatched.wrapping_add(1);
            owners.push(owner);
        }
        for owner in owners {
            self.finish(owner, Err(Error::invalid("the request was cancelled")));
        }
    }

    /// Starts nothing until a pause has passed.
    pub(crate) const fn pause(&mut self, pause: Duration) {
        self.context.backoff.start(pause);
    }

    /// Answers a command, without a request, when the pause ends or is cancelled.
    pub(crate) const fn wake_after_pause(&mut self, owner: Owner) {
        self.sleeper = Some(owner);
    }

    /// Adopts a new layout.
    pub(crate) fn follow(&mut self, layout: &Layout) {
        self.routing = None;
        self.split |= self.lanes.were_split(layout);
    }

    /// Whether the lanes wait for [`Scheduler::rebind`].
    pub(crate) fn needs_rebinding(&self) -> bool {
        self.context.is_fenced && !self.has_in_flight()
    }

    /// Queues the requests of the lanes again, and fails those that `update` cannot bring up to date.
    pub(crate) fn rebind(&mut self, mut update: impl FnMut(Owner, &mut Request) -> bool) {
        self.context.is_fenced = false;
        let mut unsent = std::mem::take(&mut self.lanes).into_unsent();
        for (owner, _) in unsent.extract_if(.., |(owner, request)| !update(*owner, request)) {
            self.finish(owner, Err(Fence::ERROR));
        }
        self.requeue(unsent);
    }

    fn requeue(&mut self, unsent: Vec<(Owner, Request)>) {
        self.trailing_puts.clear();
        for (owner, request) in unsent.into_iter().rev() {
            self.waiting.push_front((Path::Lane(owner), request));
        }
    }

    /// Starts what may start. While `congested`, too many replies are buffered behind the oldest
    /// command, so little more starts than that needs.
    pub(crate) fn dispatch(&mut self, congested: bool, port: &mut Port<'_>) {
        if self.context.backoff.pause().is_some()
            || self.context.is_fenced
            || ((congested || self.split) && self.has_in_flight())
        {
            return;
        }
        if std::mem::take(&mut self.split) {
            let unsent = std::mem::take(&mut self.lanes).into_unsent();
            self.requeue(unsent);
        }
        self.context.window.update(port.node().client_buffers_are_full(), congested);
        self.unbatched.retry(&mut self.context, port);
        while self.waiting.front().is_some_and(|(path, request)| self.may_enter(path, request))
            && let Some((path, request)) = self.waiting.pop_front()
        {
            self.dispatched = self.dispatched.wrapping_add(1);
            match path {
                Path::Lane(owner) => {
                    let partitions = self.partitions(request.keyspace, port.node()).unwrap_or(1);
                    if partitions > 1 && spans_slots(&request.op) {
                        // Its command replans before any later request starts.
                        return self.finish(owner, Err(Error::CrossSlot));
                    }
                    self.lanes.push(owner, partitions, request);
                }
                Path::Unbatched(task) => {
                    if let Some(hash) = task.written_key() {
                        self.trailing_puts.remove(&hash);
                    }
                    self.unbatched.start(task, request, &mut self.context, port);
                }
            }
        }
        while self.lanes.start_next(&mut self.context, port) && !congested {}
    }

    /// The request of a scan in flight.
    pub(crate) fn request_of(&self, call: CallId) -> Option<&Request> {
        self.unbatched.request_of(call)
    }

    /// Takes the outcome of a call. [`Scheduler::next_outcome`] returns those that are final.
    pub(crate) fn complete(&mut self, call: CallId, outcome: Outcome<Reply>) {
        if self.lanes.has_in_flight() {
            self.lanes.complete(call, outcome, &mut self.context);
        } else {
            self.unbatched.complete(call, outcome, &mut self.context);
        }
    }

    /// Takes the final outcome of a request.
    pub(crate) fn next_outcome(&mut self) -> Option<(Owner, Outcome<Reply>)> {
        let outcomes = &mut self.context.outcomes;
        if outcomes.capacity() > KEPT_OUTCOMES && outcomes.is_empty() {
            *outcomes = VecDeque::new();
        }
        outcomes.pop_front()
    }

    /// How long to sleep before [`Scheduler::resume`], if only retries are left.
    pub(crate) fn backoff(&self) -> Option<Duration> {
        self.context.backoff.pause().filter(|_| !self.has_in_flight())
    }

    /// Ends the backoff.
    pub(crate) fn resume(&mut self) {
        self.context.backoff.resume();
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(owner) = self.sleeper.take() {
            self.finish(owner, Ok(Reply::Missing(None)));
        }
    }

    fn has_in_flight(&self) -> bool {
        self.lanes.has_in_flight() || self.unbatched.has_in_flight()
    }

    fn may_enter(&self, path: &Path, request: &Request) -> bool {
        match path {
            Path::Lane(..) => self.lanes_accept(request),
            Path::Unbatched(task) => {
                self.lanes.unanswered() == 0 && self.unbatched.may_start(task, &self.context)
            }
        }
    }

    fn lanes_accept(&self, request: &Request) -> bool {
        self.unbatched.unanswered() == 0 && self.lanes.accepts(request)
    }

    /// The number of partitions of a keyspace, if it is strong.
    pub(crate) fn partitions(
        &mut self,
        keyspace: KeyspaceId,
        node: &dyn NodeView,
    ) -> Option<usize> {
        if self.routing.is_none_or(|(cached, _)| cached != keyspace) {
            let layout = node.layout()?;
            let strong = layout.keyspace(keyspace)?.mode == Mode::Strong;
            self.routing = Some((keyspace, strong.then(|| layout.partitions(keyspace).count())));
        }
        self.routing?.1
    }
}

fn spans_slots(op: &Op) -> bool {
    matches!(op, Op::Txn(txn) if !txn.keys().map(|key| Slot::of(key)).is_sorted_by(|a, b| a == b))
}

/// Whether `later` leaves nothing of `earlier`, and is acknowledged on the same terms.
fn overwrites(later: &Request, earlier: &Request) -> bool {
    matches!((&later.op, &earlier.op), (Op::Put { key: a, .. }, Op::Put { key: b, .. }) if a == b)
        && (later.keyspace, later.consistency) == (earlier.keyspace, earlier.consistency)
}
