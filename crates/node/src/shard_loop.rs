//! The shard loop: the data path of a node. One iteration is a *turn*.
//!
//! 1. Gather input: the loop yields so that every readable connection and stream fills the inbox,
//!    and yields again while the inbox keeps growing.
//! 2. Run the turn of the [driver](kvorum_driver) with all of it; the shard closes one frame per peer.
//! 3. Write the frames to their sockets before this node's own sync begins, so that the syncs of all
//!    replicas overlap.
//! 4. Write each client connection once, or send each [I/O thread](crate::io_threads) its replies.
//! 5. Write and fsync the WAL ([`wal`]). The new durable LSN is the first input of a later turn,
//!    together with all that has arrived meanwhile: group commit without timers.
//!
//! Everything that is not a request, a frame or disk I/O goes to the [`Controller`].

mod maintenance;
mod read_pool;
mod wal;

use std::cell::RefCell;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_core::{Error, Mono, NodeId, Now, Outcome, Reply, Request};
use kvorum_driver::{QueuedRequest, ReceivedFrame, SealedFrame};
use kvorum_shard::{In, Out, Shard};
use kvorum_storage::Fatal;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{spawn_local, yield_now};

use self::maintenance::Maintenance;
use self::read_pool::ReadPool;
use self::wal::Wal;
use crate::batcher::Batch;
use crate::callers::{Caller, Callers, Driver};
use crate::clock::Clock;
use crate::controller::Controller;
use crate::handle::{Ending, Shared};
use crate::inbox::{Arrival, Inbox, SyncDone};
use crate::io_threads::IoThreads;
use crate::options::Options;
use crate::peer::Links;
use crate::recorder::{Recorder, RequestSummary};
use crate::telemetry::{BrokerMetrics, EventMetrics, TurnMetrics, seconds};
use crate::traces::SpanContext;

/// How long a stopping node waits for pending requests.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Moves requests, frames and log writes between the shard and the outside.
pub(crate) struct ShardLoop {
    clock: Clock,
    shared: Arc<Shared>,
    inbox: Rc<Inbox>,
    io_threads: IoThreads,
    links: Rc<Links>,
    driver: Driver,
    controller: Controller,
    callers: Callers,
    recorder: Rc<RefCell<Recorder>>,
    wal: Wal,
    reads: ReadPool,
    maintenance: Maintenance,
    /// A frame of this turn waits for the task of its stream.
    has_queued_frames: bool,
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
        io_threads: IoThreads,
        links: Rc<Links>,
        driver: Driver,
        controller: Controller,
    ) -> io::Result<ShardLoop> {
        let (completions, completed) = mpsc::unbounded_channel();
        spawn_local(Rc::clone(&inbox).forward_completions(completed));
        Ok(ShardLoop {
            clock: shared.clock,
            wal: Wal::new(options.wal_sync, completions.clone())?,
            reads: ReadPool::new(completions.clone()),
            maintenance: Maintenance::new(completions)?,
            shared,
            inbox,
            io_threads,
            links,
            driver,
            recorder: controller.recorder(),
            controller,
            callers: Callers::new(),
            has_queued_frames: false,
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
        self.controller.advance_bootstrap(&mut self.driver, self.clock.now());
        while !self.stopped() {
            self.wait().await;
            self.inbox.gather().await;
            self.turn(&mut arrivals).await?;
        }
        let ending = self.controller.close(&mut self.driver);
        self.driver.close(self.clock.mono())?;
        Ok(ending)
    }

    async fn turn(&mut self, arrivals: &mut Vec<Arrival>) -> Result<(), Fatal> {
        let begun = Instant::now();
        self.shared.watchdog.feed();
        let oldest = self.inbox.take(arrivals);
        if let Some(oldest) = oldest {
            self.metrics.queue.record(seconds(begun - oldest));
            self.metrics.inputs.record(arrivals.len() as f64);
        }
        // All inputs of the turn are handled with this reading of the clock.
        let now = self.clock.now();
        let arrived = oldest.map_or(now.mono, |oldest| self.clock.reading(oldest));
        self.io_threads.set_now(self.shared.cluster_time(now));
        self.recorder.borrow_mut().times().turn_begun(now.mono);
        // Frames and requests, except `ReadAt`, only join the backlog here, which then decides
        // their order.
        for arrival in arrivals.drain(..) {
            self.dispatch(now, arrived, arrival)?;
        }
        let waited = self.submit_requests(now, arrived);
        // The writes of the turn are proposed together, so that they share entries and frames.
        self.driver.end_of_turn(now, waited);
        self.publish_time(now);
        self.execute_outputs()?;
        self.reads.fill(|| self.driver.next_read());
        self.controller.publish_readiness(&mut self.driver, now.mono);
        // Let the peers' writer tasks run first, so that followers write while this node syncs.
        if std::mem::take(&mut self.has_queued_frames) {
            yield_now().await;
        }
        self.io_threads.flush();
        self.controller.advance_shutdown(&self.driver, &mut self.io_threads, now);
        self.maintain(now);
        let took = begun.elapsed();
        self.metrics.turn.record(seconds(took));
        self.recorder.borrow_mut().times().turn_ended(took);
        // One sync covers everything logged so far, and may be deferred to a later turn. Replies
        // that wait for it leave later.
        let more_input = !self.inbox.is_empty();
        let frame = self.driver.seal(self.controller.bootstrap().state(), more_input, now.mono);
        frame.map_or(Ok(()), |frame| self.start_sync(frame))
    }

    /// Gives the front ends the time base by which this turn's replies state expiry.
    fn publish_time(&self, now: Now) {
        let base = self.driver.shard().map(Shard::time_base).unwrap_or_default();
        self.shared.time_base.store(base.0, Ordering::Relaxed);
        self.io_threads.set_now(base.convert(now));
    }

    /// Waits for input or for the next deadline.
    async fn wait(&self) {
        let filled = self.inbox.filled();
        match self.driver.next_deadline() {
            _ if !self.inbox.is_empty() || self.driver.has_work() => {}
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
            Arrival::Call { thread, connection, call, request } => {
                let caller = Caller::Session { thread, connection, call };
                self.driver.push_request(QueuedRequest { caller, request, arrived });
            }
            Arrival::Cancelled { thread, connection, call } => {
                let error = Error::NotServing("the client has closed the connection".into());
                self.io_threads.complete(thread, connection, call, Err(error));
            }
            Arrival::Batches(batches) => {
                batches.into_iter().for_each(|one| self.batch(arrived, one));
            }
            Arrival::ReadAt { client, node, request, answer } => {
                self.read_at(now, arrived, client, node, request, answer);
            }
            Arrival::Frame { from, epoch, class, body } => {
                if self.links.is_current(from, epoch) {
                    self.driver.push_frame(class, ReceivedFrame { from, body, arrived });
                } else {
                    // A frame of a connection that has ended means nothing any more.
                    self.inbox.release(body.len());
                }
            }
            // Pending outputs belong to the previous connection, so they are executed first.
            Arrival::PeerUp { peer, epoch, process } => {
                if self.links.is_current(peer, epoch) {
                    self.execute_outputs()?;
                    self.controller.peer_connected(&mut self.driver, now, peer, process);
                }
            }
            Arrival::PeerDown { peer } => {
                self.execute_outputs()?;
                self.controller.peer_disconnected(&mut self.driver, now, peer);
            }
            Arrival::Synced(done) => {
                self.wal.finished(done.took);
                self.synced(done)?;
            }
            Arrival::Durable(input) => self.driver.step(now, input),
            Arrival::Read(done) => {
                self.reads.finished();
                self.driver.complete_read(now, done);
            }
            Arrival::Worked(done) => self.driver.store_mut().work_done(done),
            Arrival::Broker => {}
            Arrival::SessionsClosed => self.io_threads.confirm_closed(),
            Arrival::Tick => {
                self.broker_metrics.record(self.driver.broker().stats());
                self.controller.tick(&mut self.driver, now);
                if let Some(frame) = self.driver.seal_if_idle() {
                    self.start_sync(frame)?;
                }
            }
            Arrival::Control(control) => self.controller.handle(&mut self.driver, now, control)?,
        }
        Ok(())
    }

    /// Submits the requests that the driver admits to this turn, and returns their queue delay: the time
    /// since `oldest`, the turn's first arrival. Nothing arrives during an inline sync, so that is excluded.
    fn submit_requests(&mut self, now: Now, oldest: Mono) -> Duration {
        let mut has_requests = false;
        self.driver.limit_replies(self.shared.client_buffers.reply_room());
        while let Some(queued) = self.driver.next_request(now) {
            has_requests = true;
            self.submit(now, queued);
        }
        // What the shard has taken no longer counts against the inbox, whose senders may go on.
        self.inbox.release(self.driver.take_released());
        if !has_requests {
            return Duration::ZERO;
        }
        let waited = self.clock.mono().since(oldest);
        self.metrics.wait.record(seconds(waited));
        self.recorder.borrow_mut().waited(waited);
        waited
    }

    fn submit(
        &mut self,
        now: Now,
        QueuedRequest { caller, request, arrived }: QueuedRequest<Caller>,
    ) {
        if !self.controller.accepts_requests(&self.driver) {
            return self.answer(caller, Err(self.controller.rejection()));
        }
        let span = self.span(caller);
        let asked = self.recorder.borrow_mut().asked(&request, arrived, now.mono, span);
        let ticket = self.callers.enter(caller, asked);
        self.driver.submit(now, ticket, request);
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
        client: Option<IpAddr>,
        node: NodeId,
        request: Request,
        answer: oneshot::Sender<Vec<Outcome<Reply>>>,
    ) {
        let caller =
            Caller::Batch { batch: self.callers.open(1, None, client, answer), position: 0 };
        if !self.controller.accepts_requests(&self.driver) {
            return self.answer(caller, Err(self.controller.rejection()));
        }
        let ticket = self.callers.enter(caller, RequestSummary::new(&request, arrived, now.mono));
        self.driver.step(now, In::ReadAt { node, ticket, request });
    }

    /// Appends the requests of a batch to the backlog.
    fn batch(&mut self, arrived: Mono, Batch { requests, span, client, answer, .. }: Batch) {
        let batch = self.callers.open(requests.len(), span, client, answer);
        for (position, request) in requests.into_iter().enumerate() {
            let caller = Caller::Batch { batch, position };
            self.driver.push_request(QueuedRequest { caller, request, arrived });
        }
    }

    /// Delivers a reply to its caller.
    fn answer(&mut self, caller: Caller, outcome: Outcome<Reply>) {
        match caller {
            Caller::Session { thread, connection, call } => {
                self.io_threads.complete(thread, connection, call, outcome);
            }
            Caller::Batch { batch, position } => self.callers.collect(batch, position, outcome),
        }
    }

    /// Executes the shard's outputs.
    fn execute_outputs(&mut self) -> Result<(), Fatal> {
        // Executing an output can step the shard again, which may produce more outputs.
        while let Some(mut outs) = self.driver.take_outputs()? {
            let now = self.clock.now();
            for out in outs.drain(..) {
                match out {
                    Out::Reply { ticket, outcome } => {
                        if let Some((caller, asked)) = self.callers.leave(ticket) {
                            self.recorder.borrow_mut().answered(&asked, &outcome, now);
                            self.answer(caller, outcome);
                        }
                    }
                    Out::Send { to, class, frame, tail } => {
                        let messages = kvorum_shard::messages(&frame);
                        self.metrics.frame_messages.record(f64::from(messages));
                        self.metrics.frame_bytes.record((frame.len() + tail.len()) as f64);
                        self.has_queued_frames |= self.links.send(to, class, frame, tail);
                    }
                    Out::Metadata(metadata) => {
                        self.controller.adopted(&mut self.driver, now, &metadata);
                    }
                    Out::ViewChanged => self.controller.publish_cluster(&self.driver),
                    Out::Admin { ticket, outcome } => self.controller.administered(
                        &mut self.driver,
                        ticket,
                        outcome.map(|plan| *plan),
                    ),
                    Out::Reset => self.controller.replicas_reset(&mut self.driver, now),
                    Out::Restored => self.controller.restored(&mut self.driver, now),
                    Out::Rebuilt(_) => self.controller.rebuilt(),
                    Out::GaveUp { partition, reason } => {
                        self.controller.replica_failed(partition, reason);
                    }
                    Out::Report { partition, report } => {
                        self.controller.report(&self.driver, now, partition, &report);
                    }
                    Out::Count(event) => {
                        self.events.count(event);
                        self.controller.count(event);
                    }
                    Out::BadFrame { from, reason } => self.links.lose(from, None, reason),
                }
            }
            self.driver.recycle(outs);
        }
        Ok(())
    }

    fn start_sync(&mut self, SealedFrame { job, bytes }: SealedFrame) -> Result<(), Fatal> {
        if let Some(done) = self.wal.start(job, bytes) {
            return self.synced(done);
        }
        let now = self.clock.mono();
        self.controller.sync_started(now);
        self.recorder.borrow_mut().times().sync_begun(now);
        Ok(())
    }

    fn synced(&mut self, SyncDone { done, took }: SyncDone) -> Result<(), Fatal> {
        let now = self.clock.now();
        let synced =
            self.driver.complete_sync(self.controller.bootstrap().state(), done, took, now.mono)?;
        self.metrics.sync.record(seconds(took));
        self.metrics.sync_records.record(synced.records as f64);
        self.recorder.borrow_mut().times().synced(took);
        self.controller.synced(&mut self.driver, now, synced, took);
        self.inbox.push(Arrival::Durable(self.driver.durability()));
        Ok(())
    }

    /// Starts background maintenance.
    fn maintain(&mut self, now: Now) {
        // The store issues no second job until the first has completed.
        while let Some(work) = self.driver.maintain(now.mono) {
            if let Some(done) = self.maintenance.start(work) {
                self.driver.store_mut().work_done(done);
            }
        }
    }

    /// Whether the node is stopping and has drained: no request, frame or sync is in flight.
    fn stopped(&self) -> bool {
        let Some(since) = self.controller.shutdown().stopping_since() else { return false };
        let waited = self.clock.mono().since(since);
        let unanswered =
            !self.driver.is_drained() || !self.callers.is_drained() || self.io_threads.is_closing();
        let unsent = !self.inbox.is_empty() || self.links.queued() > 0;
        let idle = self.controller.shutdown().connections_closed() && !unanswered && !unsent;
        !self.driver.is_syncing() && (idle || waited > STOP_TIMEOUT)
    }
}
