//! Connections of clients: bytes in, calls to the shard, one write per turn.
//!
//! Each connection has a task that reads, parses and sends calls to the shard. The calls are
//! completed, and each session's output is written, once per turn of the shard loop; only what the socket does
//! not accept at once is left to the task. With TLS, [`ClientTls`] decrypts before the session and
//! encrypts after it.

mod budget;
mod connection;
mod input;
mod transfer;
mod view;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use bytes::BytesMut;
use kvorum_core::{Now, Outcome, Reply, Request};
use kvorum_shard::Broker;
use slotmap::SlotMap;
use tokio::io::{AsyncReadExt, copy, sink};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{Instant, timeout};

pub(crate) use self::budget::Budget;
use self::budget::{DISCONNECT_TIMEOUT, Eviction, IDLE_RECHECK, RECHECK, Share};
use self::connection::{Connection, Signal, State};
use self::input::{Input, KEPT_BYTES, ReadSize};
use self::transfer::Transfer;
use self::view::View;
use crate::call_queue::CallSender;
use crate::client_tls::{ClientTls, Decrypted};
use crate::handle::Node;
use crate::inbox::Arrival;
use crate::protocol::{CallId, ConnectionId, Flow, OffloadedTask, Port, Session};

/// A client that leaves more bytes than this unread, beyond what it has reserved, is disconnected.
const OUTPUT_BYTES: usize = 64 << 20;

/// The connections of one thread.
pub(crate) struct Connections {
    thread: u8,
    view: View,
    sender: CallSender,
    open: RefCell<SlotMap<ConnectionId, Rc<Connection>>>,
    /// Connections with output to be written at the end of this turn.
    dirty: RefCell<Vec<ConnectionId>>,
    /// Scratch space for the calls a session submits.
    calls: RefCell<Vec<(CallId, Request)>>,
    /// See [`ReadSize`].
    shared_read_bytes: Cell<usize>,
}

impl Connections {
    pub(crate) fn new(
        thread: u8,
        node: Node,
        sender: CallSender,
        broker: Broker,
        budget: Budget,
    ) -> Connections {
        Connections {
            thread,
            view: View::new(node, broker, budget),
            sender,
            open: RefCell::new(SlotMap::with_key()),
            dirty: RefCell::default(),
            calls: RefCell::default(),
            shared_read_bytes: Cell::new(0),
        }
    }

    /// Sets the present time, as sessions see it.
    pub(crate) fn set_now(&self, now: Now) {
        self.view.now.set(now);
    }

    /// Sets it from the clock.
    pub(crate) fn read_clock(&self) {
        self.set_now(self.view.node.now());
    }

    /// Serves a connection until it is closed.
    pub(crate) async fn serve(
        &self,
        stream: TcpStream,
        seal: Option<ClientTls>,
        mut session: Box<dyn Session>,
    ) {
        let Ok(local) = stream.local_addr() else { return };
        let wake = Arc::<Signal>::default();
        session.attach(Waker::from(Arc::clone(&wake)), local);
        let (mut reader, writer) = stream.into_split();
        let state = State {
            session,
            seal,
            share: Share::default(),
            output_bytes: 0,
            next_call: 0,
            unanswered: 0,
            offloaded_task: None,
            dirty: false,
            blocked: false,
            paused: false,
            ended: false,
            watched: None,
            disconnected: false,
            closing: false,
            transfer: Transfer::default(),
            broken: false,
        };
        let id = self.open.borrow_mut().insert_with_key(|id| {
            Rc::new(Connection { id, writer, wake, state: RefCell::new(state) })
        });
        let Some(connection) = self.open.borrow().get(id).cloned() else { return };
        self.drive(&connection, &mut reader).await;
        self.disconnect(&connection);
        self.open.borrow_mut().remove(id);
        self.view.budget.update(&mut connection.state.borrow_mut().share, 0);
        if let Some(seal) = &mut connection.state.borrow_mut().seal {
            seal.close(&connection.writer);
        }
        let must_drain = connection.state.borrow().must_drain();
        drop(connection);
        self.run_broker();
        if must_drain {
            // Closing while the client still sends would reset the connection and lose its replies.
            let _ = timeout(DISCONNECT_TIMEOUT, copy(&mut reader, &mut sink())).await;
        }
    }

    async fn drive(&self, connection: &Connection, reader: &mut OwnedReadHalf) {
        let begun = Instant::now();
        let mut offloaded_task = None;
        let mut was_woken = false;
        let mut input = Input::default();
        let mut chunk = ReadSize::new(&self.shared_read_bytes);
        // It has more to send while the node is far over budget, and waits before its next read.
        let mut is_paced = false;
        if connection.is_sealed() {
            // The first commands may have come together with the end of the handshake.
            self.take(connection, &mut input);
        }
        while let Some(wait) = connection.wait(&self.view.budget) {
            // A blocked client's disconnect must be noticed even while the queue is full.
            let is_connected = !connection.state.borrow().disconnected;
            tokio::select! {
                biased;
                () = self.sender.capacity() => {}
                () = hangup(&connection.writer), if is_connected => {
                    self.disconnect(connection);
                    continue;
                }
            }
            let may_miss_eof = !wait.read && !connection.state.borrow().disconnected;
            let arrived = input.room(connection.is_sealed(), chunk.bytes());
            let rechecks = wait.write || connection.state.borrow().session.holds_unfinished();
            let time_limit = connection.state.borrow().session.timeout();
            let transfer_deadline = connection.state.borrow_mut().transfer_deadline();
            offloaded_task =
                offloaded_task.or_else(|| connection.state.borrow_mut().offloaded_task.take());
            tokio::select! {
                biased;
                () = signalled(&connection.wake, std::mem::take(&mut was_woken)) => {
                    was_woken = connection.wake.take_session();
                    if was_woken {
                        self.read_clock();
                        self.enter(connection, |session, port| session.woken(port));
                        self.write(connection);
                    }
                }
                ready = connection.writer.writable(), if wait.write => match ready {
                    Ok(()) => self.resume_writing(connection),
                    Err(_) => connection.state.borrow_mut().broken = true,
                },
                read = reader.read_buf(arrived), if wait.read && !is_paced => match read {
                    Ok(0) => connection.state.borrow_mut().ended = true,
                    Ok(bytes) => {
                        let mut state = connection.state.borrow_mut();
                        state.transfer.add(bytes);
                        state.share.received();
                        drop(state);
                        is_paced = bytes >= chunk.bytes() && self.view.budget.is_overdrawn();
                        chunk.adapt(bytes);
                        self.take(connection, &mut input);
                    }
                    Err(_) => connection.state.borrow_mut().broken = true,
                },
                () = execute(&mut offloaded_task), if offloaded_task.is_some() => {
                    offloaded_task = None;
                    self.read_clock();
                    self.enter(connection, |session, port| session.offloaded_task_done(port));
                    let mut state = connection.state.borrow_mut();
                    state.unanswered = state.unanswered.saturating_sub(1);
                    drop(state);
                    self.write(connection);
                }
                () = hangup(&connection.writer), if may_miss_eof => self.disconnect(connection),
                () = recheck(true), if is_paced || chunk.is_large() => {
                    self.read_clock();
                    is_paced = false;
                    chunk.reset();
                    input.shrink();
                }
                () = recheck(wait.throttled), if rechecks => self.resume_writing(connection),
                () = expire(transfer_deadline), if transfer_deadline.is_some() => {
                    let mut state = connection.state.borrow_mut();
                    // The shard loop may have written to it meanwhile.
                    if state.transfer_deadline() == transfer_deadline {
                        tracing::warn!("disconnecting a slow client that holds a large request or reply");
                        state.broken = true;
                    }
                }
                () = expire(time_limit.map(|limit| begun + limit)), if time_limit.is_some() => {
                    connection.state.borrow_mut().broken = true;
                }
            }
            is_paced &= self.view.budget.is_overdrawn();
            if wait.throttled && self.view.budget.is_full() {
                self.evict_if_stalled(connection);
            } else if wait.write {
                connection.state.borrow_mut().share.stall(self.view.node.now().mono);
            }
            if connection.state.borrow().ended {
                self.disconnect(connection);
            }
        }
    }

    /// Tells a session that its client is gone, unless it knows.
    fn disconnect(&self, connection: &Connection) {
        if !std::mem::replace(&mut connection.state.borrow_mut().disconnected, true) {
            self.read_clock();
            let was_blocked = connection.state.borrow().session.is_blocked();
            self.run(connection, |session, port| session.disconnected(port));
            if was_blocked {
                self.sender.expedite(self.thread, connection.id);
            }
            if let Some(token) = connection.state.borrow_mut().watched.take() {
                self.sender.unwatch(connection.writer.as_ref(), token);
            }
            self.write(connection);
        }
    }

    /// Has the shard loop take a turn if a session has given the broker something to send.
    fn run_broker(&self) {
        if self.view.broker.needs_turn() {
            self.sender.request_turn();
        }
    }

    fn resume_writing(&self, connection: &Connection) {
        // Writing may start calls, whose deadlines count from now.
        self.read_clock();
        self.write(connection);
    }

    fn evict_if_stalled(&self, connection: &Connection) {
        let limit = self.view.budget.limit;
        let sending = rustix::io::ioctl_fionread(connection.writer.as_ref()) != Ok(0);
        let now = self.view.node.now().mono;
        let eviction =
            if self.view.budget.must_reclaim(&mut connection.state.borrow_mut().share, now) {
                Some(Eviction::Disconnect)
            } else {
                connection.state.borrow_mut().share.stalled(now, sending)
            };
        match eviction {
            Some(Eviction::DiscardInput) => {
                tracing::warn!(
                    "client_buffer_limit ({limit} bytes) is reached: refusing the rest of a \
                     pipeline whose client reads no replies"
                );
                self.enter(connection, |session, port| session.overflow(limit, port));
            }
            Some(Eviction::Disconnect) => connection.state.borrow_mut().broken = true,
            None => {}
        }
    }

    /// Opens what has arrived, if it is sealed, and hands it to the session.
    fn take(&self, connection: &Connection, input: &mut Input) {
        match connection.open(input) {
            Ok(Decrypted::More) => self.receive(connection, &mut input.clear),
            Ok(Decrypted::Last) => {
                self.receive(connection, &mut input.clear);
                connection.state.borrow_mut().ended = true;
            }
            Err(error) => {
                tracing::debug!(%error, "a TLS connection broke");
                // What the client is told about it goes out, if the socket takes it.
                self.write(connection);
                connection.state.borrow_mut().broken = true;
            }
        }
    }

    fn receive(&self, connection: &Connection, input: &mut BytesMut) {
        self.read_clock();
        self.enter(connection, |session, port| session.receive(input, port));
        let mut state = connection.state.borrow_mut();
        if state.closing {
            input.clear();
        }
        let is_stranded =
            state.unanswered == 0 || state.has_output() && !self.sender.is_flush_due();
        if is_stranded && !state.dirty {
            // No turn will come by on behalf of this session.
            drop(state);
            self.write(connection);
        } else if !state.dirty && state.has_output() {
            state.dirty = true;
            self.dirty.borrow_mut().push(connection.id);
        }
    }

    /// Hands a session the answer to one of its calls. The output is written by [`Self::flush`].
    pub(crate) fn complete(&self, id: ConnectionId, call: CallId, outcome: Outcome<Reply>) {
        let open = self.open.borrow();
        let Some(connection) = open.get(id) else { return };
        self.enter(connection, |session, port| session.complete(call, outcome, port));
        let mut state = connection.state.borrow_mut();
        state.unanswered = state.unanswered.saturating_sub(1);
        if !state.dirty {
            state.dirty = true;
            self.dirty.borrow_mut().push(id);
        }
    }

    /// Runs a session, unless it has ended.
    fn enter(
        &self,
        connection: &Connection,
        run: impl FnOnce(&mut dyn Session, &mut Port<'_>) -> Flow,
    ) {
        if !connection.state.borrow().closing {
            self.run(connection, run);
        }
    }

    /// Runs a session and takes the calls it submits.
    fn run(
        &self,
        connection: &Connection,
        run: impl FnOnce(&mut dyn Session, &mut Port<'_>) -> Flow,
    ) {
        let mut state = connection.state.borrow_mut();
        // After a disconnect the wait stays listed until its cancellation is expedited.
        let waited = state.watched.filter(|_| !state.disconnected && state.session.is_blocked());
        let State { session, next_call, .. } = &mut *state;
        let mut calls = self.calls.borrow_mut();
        self.view.refresh();
        let flow = run(&mut **session, &mut Port::new(&self.view, next_call, &mut calls));
        let offloaded_task = session.offloaded_task().map(IntoFuture::into_future);
        state.closing |= flow != Flow::Continue;
        state.broken |= flow == Flow::Abort;
        state.account(&self.view.budget);
        state.unanswered += calls.len() + usize::from(offloaded_task.is_some());
        if offloaded_task.is_some() {
            state.offloaded_task = offloaded_task;
            connection.wake.task.notify_one();
        }
        if state.watched.is_none() && !state.disconnected && state.session.is_blocked() {
            state.watched = self.sender.watch(connection.writer.as_ref());
        }
        let connection = connection.id;
        if !calls.is_empty() {
            let thread = self.thread;
            self.sender.send(
                state.watched,
                calls.drain(..).map(|(call, request)| Arrival::Call {
                    thread,
                    connection,
                    call,
                    request,
                }),
            );
        }
        if let Some(token) = waited.filter(|_| !state.session.is_blocked()) {
            self.sender.end_wait(token);
        }
        state.session.submitted();
        self.run_broker();
    }

    /// Writes once to every connection that has output since the last time.
    pub(crate) fn flush(&self) {
        let mut dirty = self.dirty.take();
        let open = self.open.borrow();
        for connection in dirty.drain(..).filter_map(|id| open.get(id)) {
            self.write(connection);
        }
        // Nothing is marked while connections are written: the list only keeps its memory.
        self.dirty.replace(dirty);
    }

    /// Writes as much of the output as the socket takes and wakes the task if it is needed.
    fn write(&self, connection: &Connection) {
        let wrote = connection.write_once();
        if wrote {
            self.enter(connection, |session, port| session.written(port));
        }
        let mut state = connection.state.borrow_mut();
        if wrote {
            state.share.progressed();
            state.account(&self.view.budget);
        }
        let output = state.session.output();
        let left = output.len();
        if left == 0 && output.try_reclaim(KEPT_BYTES + 1) {
            *output = BytesMut::new();
        }
        if left > OUTPUT_BYTES + state.session.reserved_bytes() {
            tracing::warn!(
                "disconnecting a client with over {OUTPUT_BYTES} bytes of unread replies"
            );
            state.broken = true;
        }
        state.blocked = state.has_output();
        if state.blocked && !state.broken && self.view.budget.is_exhausted_by(&state.share) {
            tracing::warn!(
                "client_buffer_limit is far exceeded: disconnecting a client with unread replies"
            );
            state.broken = true;
            // Its memory goes in a moment, so no other client needs to go for it.
            self.view.budget.update(&mut state.share, 0);
        }
        if state.blocked || state.paused || state.ended || state.closing || state.broken {
            connection.wake.task.notify_one();
        }
    }

    /// Whether any session waits for an answer.
    pub(crate) fn has_unanswered(&self) -> bool {
        self.open.borrow().values().any(|connection| connection.state.borrow().unanswered > 0)
    }

    /// Closes the connections whose sessions wait for nothing; the others follow.
    pub(crate) fn close_all(&self) {
        for connection in self.open.borrow().values() {
            connection.state.borrow_mut().ended = true;
            connection.wake.task.notify_one();
        }
    }
}

/// Waits for a signal. Another thread can wake a subscriber without a pause, so after one wake-up its
/// socket and the other connections come first.
async fn signalled(signal: &Signal, yields: bool) {
    if yields {
        tokio::task::yield_now().await;
    }
    signal.task.notified().await;
}

async fn execute(offloaded_task: &mut Option<OffloadedTask>) {
    if let Some(offloaded_task) = offloaded_task {
        offloaded_task.await;
    }
}

/// Waits for the client's EOF without reading what precedes it.
async fn hangup(writer: &OwnedWriteHalf) {
    // Of tokio's interests, only this one is woken by the end of input but not by data.
    #[cfg(target_os = "linux")]
    if writer.ready(tokio::io::Interest::PRIORITY).await.is_ok_and(|ready| ready.is_read_closed()) {
        return;
    }
    #[cfg(not(target_os = "linux"))]
    let _ = writer;
    std::future::pending::<()>().await;
}

/// A function of its own, so that the timer is created only when it is awaited.
async fn recheck(throttled: bool) {
    tokio::time::sleep(if throttled { RECHECK } else { IDLE_RECHECK }).await;
}

/// Waits until a deadline. The timer is created only when this is awaited.
async fn expire(deadline: Option<Instant>) {
    if let Some(deadline) = deadline {
        tokio::time::sleep_until(deadline).await;
    }
}
