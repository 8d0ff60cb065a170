//! The shard loop: the data path of a node. One iteration is a *turn*.
//!
//! 1. Gather input: the loop yields so that every readable connection and stream fills the inbox,
//!    and yields again while the inbox keeps growing.
//! 2. Step the shard with all of it; the shard closes one frame per peer.
//! 3. Send the frames, and yield once more so that they leave before this node's own sync begins:
//!    the syncs of all replicas overlap.
//! 4. Write each client connection once.
//! 5. Write and fsync the WAL ([`wal`]). The new durable LSN is the first input of a later turn,
//!    together with all that has arrived meanwhile: group commit without timers.
//!
//! Everything that is not a request, a frame or disk I/O goes to the [`Controller`].

mod backlog;
mod callers;
mod maintenance;
mod wal;

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_core::{Mono, NodeId, Now, Outcome, Reply, Request};
use kvorum_shard::{In, Out, Shard};
use kvorum_storage::{Fatal, SyncJob};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{spawn_local, yield_now};

use self::backlog::{Backlog, Cost, Next, ReceivedFrame};
use self::callers::{Caller, Callers};
use self::maintenance::Maintenance;
use self::wal::Wal;
use crate::clock::Clock;
use crate::connections::Connections;
use crate::controller::{Controller, Occasion};
use crate::handle::{Ending, Shared};
use crate::host::Host;
use crate::inbox::{Arrival, Inbox, SyncDone};
use crate::options::Options;
use crate::peer::Links;
use crate::recorder::RequestSummary;
use crate::telemetry::{BrokerMetrics, EventMetrics, TurnMetrics, seconds};
use crate::traces::SpanContext;

/// How long a stopping node waits for pending requests.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Moves requests, frames and log writes between the shard and the outside.
pub(crate) struct ShardLoop {
    clock: Clock,
    shared: Arc<Shared>,
    inbox: Rc<Inbox>,
    connections: Rc<Connections>,
    links: Rc<Links>,
    host: Host,
    controller: Controller,
    callers: Callers,
    backlog: Backlog,
    wal: Wal,
    maintenance: Maintenance,
    /// A frame was sent in this turn.
    sent: bool,
    metrics: TurnMetrics,
    events: EventMetrics,
    broker_metrics: BrokerMetrics,
}

impl ShardLoop {
    /// Creates the loop and spawns its WAL and maintenance threads.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub(crate) fn new(
        options: &Options,
        shared: Arc<Shared>,
        inbox: Rc<Inbox>,
        connections: Rc<Connections>,
        links: Rc<Links>,
        host: Host,
        controller: Controller,
    ) -> io::Result<ShardLoop> {
        let (completions, completed) = mpsc::unbounded_channel();
        spawn_local(Rc::clone(&inbox).forward_completions(completed));
        // A log frame holds a quarter of a segment; compaction and local records need a part of it.
        let frame_capacity = usize::try_from(options.segment_bytes / 6).unwrap_or(usize::MAX);
        Ok(ShardLoop {
            clock: shared.clock,
            wal: Wal::new(options.wal_sync, host.durable(), completions.clone())?,
            maintenance: Maintenance::new(completions)?,
            shared,
            inbox,
            connections,
            links,
            host,
            controller,
            callers: Callers::new(),
            backlog: Backlog::new(frame_capacity),
            sent: false,
            metrics: TurnMetrics::new(),
            events: EventMetrics::new(),
            broker_metrics: BrokerMetrics::new(),
        })
    }

    /// Runs turns until the node has stopped.
    ///
    /// # Errors
    /// [`Fatal`]: the state of the disk is unknown, and the process must exit.
    pub(crate) async fn run(mut self) -> Result<Ending, Fatal> {
        let mut arrivals = Vec::new();
        self.controller.advance_bootstrap(&mut self.host, self.clock.now());
        while !self.stopped() {
            self.wait().await;
            self.inbox.gather().await;
            self.turn(&mut arrivals).await?;
        }
        self.controller.keep_watermarks(&mut self.host, Occasion::Stop);
        let ending = self.controller.close();
        self.host.close(self.clock.mono())?;
        Ok(ending)
    }

    async fn turn(&mut self, arrivals: &mut Vec<Arrival>) -> Result<(), Fatal> {
        let begun = Instant::now();
        let oldest = self.inbox.take(arrivals);
        if let Some(oldest) = oldest {
            self.metrics.queue.record(seconds(begun - oldest));
            self.metrics.inputs.record(arrivals.len() as f64);
        }
        // All inputs of the turn are handled with this reading of the clock.
        let now = self.clock.now();
        let arrived = oldest.map_or(now.mono, |oldest| self.clock.reading(oldest));
        self.connections.set_now(self.shared.cluster_time(now));
        self.host.recorder().times().turn_begun(now.mono);
        // Frames and requests, except `ReadAt`, only join the backlog here, which then decides
        // their order.
        for arrival in arrivals.drain(..) {
            self.dispatch(now, arrived, arrival)?;
        }
        self.drain_backlog(now, arrived);
        // The writes of the turn are proposed together, so that they share entries and frames.
        self.host.end_of_turn(now);
        self.publish_time(now);
        self.execute_outputs()?;
        self.controller.publish_readiness(&mut self.host);
        // Let the peers' writer tasks run first, so that followers write while this node syncs.
        if std::mem::take(&mut self.sent) {
            yield_now().await;
        }
        self.connections.flush();
        self.controller.advance_shutdown(&self.host, &self.connections, now);
        self.maintain(now);
        let took = begun.elapsed();
        self.metrics.turn.record(seconds(took));
        self.host.recorder().times().turn_ended(took);
        // One sync covers everything logged so far, and may be deferred to a later turn. Replies
        // that wait for it leave later.
        self.sync()
    }

    /// Gives the front ends the time base by which this turn's replies state expiry.
    fn publish_time(&self, now: Now) {
        let base = self.host.shard().map(Shard::time_base).unwrap_or_default();
        self.shared.time_base.store(base.0, Ordering::Relaxed);
        self.connections.set_now(base.convert(now));
    }

    /// Waits for input or for the next deadline.
    async fn wait(&self) {
        let deadline = self.host.shard().and_then(Shard::next_deadline);
        // The backlog stalls while the index engine is behind.
        let next = self.next_cost();
        let held = self.held_until();
        let held = held.filter(|_| next.is_some());
        let deadline = deadline.into_iter().chain(held).min();
        let filled = self.inbox.filled();
        match deadline {
            _ if !self.inbox.is_empty() => {}
            _ if held.is_none() && next.is_some() => {}
            None => filled.await,
            Some(at) => {
                let at = tokio::time::Instant::from_std(self.clock.instant(at));
                // Whichever it is, the turn finds out.
                let _ = tokio::time::timeout_at(at, filled).await;
            }
        }
    }

    /// Dispatches one arrival. The oldest of this turn came at `arrived`.
    fn dispatch(&mut self, now: Now, arrived: Mono, arrival: Arrival) -> Result<(), Fatal> {
        match arrival {
            Arrival::Call { connection, call, request } => {
                let caller = Caller::Session { connection, call };
                self.backlog.push_request(caller, request, arrived);
            }
            Arrival::Batch { requests, bytes, span, answer } => {
                self.batch(arrived, requests, bytes, span, answer);
            }
            Arrival::ReadAt { node, request, answer } => {
                self.read_at(now, arrived, node, request, answer);
            }
            Arrival::Frame { from, epoch, class, body } => {
                self.backlog.push_frame(class, ReceivedFrame { from, epoch, body, arrived });
            }
            Arrival::PeerUp { peer, epoch, process } => {
                if self.links.is_current(peer, epoch) {
                    self.controller.peer_connected(peer, process, now);
                    self.link_changed(now, In::PeerUp(peer))?;
                }
            }
            Arrival::PeerDown { peer } => {
                self.controller.peer_disconnected(&mut self.host, peer);
                self.link_changed(now, In::PeerDown(peer))?;
            }
            Arrival::Synced(done) => {
                self.wal.finished(done.took);
                self.synced(done)?;
            }
            Arrival::Durable(lsn) => self.host.step(now, In::Durable(lsn)),
            Arrival::Worked(done) => self.host.store_mut().work_done(done),
            Arrival::Broker => {}
            Arrival::Tick => {
                self.broker_metrics.record(self.host.broker().stats());
                self.controller.tick(&mut self.host, now);
                self.sync_on_tick()?;
            }
            Arrival::Control(control) => self.controller.handle(&mut self.host, now, control)?,
        }
        Ok(())
    }

    /// A peer has connected or disconnected. Pending outputs belong to the previous connection, so
    /// they are executed first.
    fn link_changed(&mut self, now: Now, input: In) -> Result<(), Fatal> {
        self.execute_outputs()?;
        self.host.step(now, input);
        self.controller.publish_status(&mut self.host);
        Ok(())
    }

    /// Feeds the backlog to the shard while the open log frame has capacity and the index engine
    /// keeps up; the rest waits. The oldest input of the turn came at `oldest`.
    fn drain_backlog(&mut self, now: Now, oldest: Mono) {
        let mut released = 0;
        let mut requests = false;
        let mut first_connection = None;
        let mut lone = true;
        while self.held_until().is_none_or(|until| until <= now.mono)
            && let Some(Cost { total, .. }) = self.next_cost()
            && let Some((next, weight)) = self.backlog.next()
        {
            self.host.store_mut().expect(total);
            released += weight;
            match next {
                // A frame of a connection that has ended means nothing any more.
                Next::Frame(ReceivedFrame { from, epoch, body, arrived }) => {
                    if self.links.is_current(from, epoch) {
                        self.host.step(now, In::Frame { from, body, arrived });
                    }
                }
                Next::Request(caller, request, arrived) => {
                    requests = true;
                    lone &= match caller {
                        Caller::Session { connection, .. } => {
                            *first_connection.get_or_insert(connection) == connection
                        }
                        Caller::Batch { .. } => false,
                    };
                    self.request(now, arrived, caller, request);
                }
            }
        }
        // What the shard has taken no longer counts against the inbox, whose senders may go on.
        self.inbox.release(released);
        if requests {
            self.measure_wait(now, oldest, lone);
        }
    }

    /// The end of the write stall, if the index engine is behind and the next item must wait.
    fn held_until(&self) -> Option<Mono> {
        self.backlog.hold(self.host.store().crowded_until()?)
    }

    /// The log space that the next item needs, if the open frame has it.
    fn next_cost(&self) -> Option<Cost> {
        let cost = self.backlog.next_cost();
        cost.filter(|Cost { total, next }| self.host.store().takes(*total, *next))
    }

    /// Reports this turn's queue delay to the shard, for load shedding: from the first arrival until
    /// the last request was submitted. It excludes an earlier sync, because nothing arrives while
    /// this thread syncs, and the wait for log space, which is bounded in bytes and does not shrink
    /// when reads are shed.
    ///
    /// A `lone` connection is limited by its own backpressure, so its wait causes no shedding.
    fn measure_wait(&mut self, now: Now, arrived: Mono, lone: bool) {
        let waited = self.clock.mono().since(arrived);
        self.metrics.wait.record(seconds(waited));
        self.host.recorder().waited(waited);
        self.host.step(now, In::Waited(if lone { Duration::ZERO } else { waited }));
    }

    /// Submits a request to the shard.
    fn request(&mut self, now: Now, arrived: Mono, caller: Caller, request: Request) {
        if !self.controller.accepts_requests(&self.host) {
            return self.answer(caller, Err(self.controller.rejection()));
        }
        let span = self.span(caller);
        let asked = self.host.recorder().asked(&request, arrived, now.mono, span);
        let ticket = self.callers.enter(caller, asked);
        self.host.step(now, In::Request { ticket, request });
    }

    /// The span of a request, if it is traced.
    fn span(&self, caller: Caller) -> Option<SpanContext> {
        let tracer = self.shared.tracer.as_ref()?;
        match caller {
            Caller::Session { .. } => tracer.sample_session(),
            Caller::Batch { batch, .. } => {
                let SpanContext { trace, span, front_end, .. } = self.callers.span(batch)?;
                Some(tracer.within(trace, span, front_end))
            }
        }
    }

    /// Submits a read that the replica on `node` answers alone.
    fn read_at(
        &mut self,
        now: Now,
        arrived: Mono,
        node: NodeId,
        request: Request,
        answer: oneshot::Sender<Vec<Outcome<Reply>>>,
    ) {
        let caller = Caller::Batch { batch: self.callers.open(1, None, answer), position: 0 };
        if !self.controller.accepts_requests(&self.host) {
            return self.answer(caller, Err(self.controller.rejection()));
        }
        let ticket = self.callers.enter(caller, RequestSummary::new(&request, arrived, now.mono));
        self.host.step(now, In::ReadAt { node, ticket, request });
    }

    /// Appends the requests of a batch to the backlog.
    fn batch(
        &mut self,
        arrived: Mono,
        requests: Vec<Request>,
        bytes: usize,
        span: Option<SpanContext>,
        answer: oneshot::Sender<Vec<Outcome<Reply>>>,
    ) {
        self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        let batch = self.callers.open(requests.len(), span, answer);
        for (position, request) in requests.into_iter().enumerate() {
            self.backlog.push_request(Caller::Batch { batch, position }, request, arrived);
        }
    }

    /// Delivers a reply to its caller.
    fn answer(&mut self, caller: Caller, outcome: Outcome<Reply>) {
        match caller {
            Caller::Session { connection, call } => {
                self.connections.complete(connection, call, outcome);
            }
            Caller::Batch { batch, position } => self.callers.collect(batch, position, outcome),
        }
    }

    /// Executes the shard's outputs.
    fn execute_outputs(&mut self) -> Result<(), Fatal> {
        // Executing an output can step the shard again, which may produce more outputs.
        while let Some(mut outs) = self.host.take_outputs()? {
            let now = self.clock.now();
            for out in outs.drain(..) {
                match out {
                    Out::Reply { ticket, outcome } => {
                        if let Some((caller, asked)) = self.callers.leave(ticket) {
                            self.host.recorder().answered(&asked, &outcome, now);
                            self.answer(caller, outcome);
                        }
                    }
                    Out::Send { to, class, frame } => {
                        self.sent = true;
                        let messages = kvorum_shard::messages(&frame);
                        self.metrics.frame_messages.record(f64::from(messages));
                        self.metrics.frame_bytes.record(frame.len() as f64);
                        self.links.send(to, class, frame);
                    }
                    Out::Metadata(metadata) => {
                        self.controller.adopted(&mut self.host, now, &metadata);
                    }
                    Out::ViewChanged => self.controller.publish_cluster(&self.host),
                    Out::Admin { ticket, outcome } => self.controller.administered(
                        &mut self.host,
                        ticket,
                        outcome.map(|plan| *plan),
                    ),
                    Out::Reset => self.controller.replicas_reset(&mut self.host, now),
                    Out::Restored => self.controller.restored(&mut self.host, now),
                    Out::Rebuilt(_) => self.controller.rebuilt(),
                    Out::GaveUp { partition, reason } => {
                        self.controller.replica_failed(partition, reason);
                    }
                    Out::Report { partition, report } => {
                        self.controller.report(&self.host, now, partition, &report);
                    }
                    Out::Count(event) => {
                        self.events.count(event);
                        self.controller.count(event);
                    }
                    Out::BadFrame { from, reason } => self.links.lose(from, None, reason),
                }
            }
            self.host.recycle(outs);
        }
        Ok(())
    }

    /// Seals and syncs the open log frame, if something waits for it and the WAL is ready.
    fn sync(&mut self) -> Result<(), Fatal> {
        let unawaited = self.host.store().is_unawaited() && !self.backlog.waits();
        if unawaited || !self.wal.should_sync(!self.inbox.is_empty()) {
            return Ok(());
        }
        if self.host.store().newest() > self.host.durable() {
            self.controller.keep_watermarks(&mut self.host, Occasion::Frame);
        }
        let bytes = self.backlog.sealed();
        self.host.store_mut().seal().map_or(Ok(()), |job| self.start_sync(job, bytes))
    }

    /// Bounds how long a record stays in memory only to one tick. After an idle tick, also writes
    /// the proof that the log's tail is durable.
    fn sync_on_tick(&mut self) -> Result<(), Fatal> {
        self.host.store_mut().wait_for_all();
        if self.wal.idle_since_last_tick(self.host.durable()) {
            match self.host.store_mut().settle() {
                Some(job) => self.start_sync(job, 0)?,
                None => self.host.store_mut().checkpoint_if_cheap(),
            }
        }
        Ok(())
    }

    fn start_sync(&mut self, job: SyncJob, bytes: usize) -> Result<(), Fatal> {
        if let Some(done) = self.wal.start(job, bytes) {
            return self.synced(done);
        }
        let now = self.clock.mono();
        self.controller.sync_started(now);
        self.host.recorder().times().sync_begun(now);
        Ok(())
    }

    fn synced(&mut self, SyncDone { done, took }: SyncDone) -> Result<(), Fatal> {
        let records = self.host.complete_sync(done)?;
        self.metrics.sync.record(seconds(took));
        self.metrics.sync_records.record(records as f64);
        self.host.recorder().times().synced(took);
        self.controller.synced(&mut self.host, took);
        self.inbox.push(Arrival::Durable(self.host.durable()));
        Ok(())
    }

    /// Schedules background maintenance, but not during a sync: the records that compaction
    /// relocates would fill the open frame and crowd out requests.
    fn maintain(&mut self, now: Now) {
        if self.wal.is_syncing() {
            return;
        }
        // The store issues no second job until the first has completed.
        while let Some(work) = self.host.store_mut().maintain(now.mono) {
            if let Some(done) = self.maintenance.start(work) {
                self.host.store_mut().work_done(done);
            }
        }
    }

    /// Whether the node is stopping and has drained: no request, frame or sync is in flight.
    fn stopped(&self) -> bool {
        let Some(since) = self.controller.shutdown().stopping_since() else { return false };
        let waited = self.clock.mono().since(since);
        let drained = self.host.shard().is_none_or(Shard::is_drained);
        let unanswered = !drained || !self.callers.is_drained() || !self.backlog.has_no_requests();
        let unsent = !self.inbox.is_empty() || self.links.queued() > 0;
        let idle = self.controller.shutdown().connections_closed() && !unanswered && !unsent;
        !self.wal.is_syncing() && (idle || waited > STOP_TIMEOUT)
    }
}
