//! One connection: bytes in, calls to the node, replies out in the order of the commands.

mod command;
mod delivery;
mod fast_path;
mod holding;
mod layout;
mod replies;
mod statistics;

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::BytesMut;
use kvorum_auth::{LOGIN_TIMEOUT, MAX_TOKEN_BYTES, UserCertificate};
use kvorum_core::{Identity, Mono, Outcome, Reply, RequestLimits, Reservation};
use kvorum_node::{CallId, Flow, NodeView, Offload, Port};

use self::command::Arrival;
use self::fast_path::Packed;
use self::layout::Swap;
use self::replies::ReplyHandling;
pub(crate) use self::statistics::Trace;
use crate::backlog::Backlog;
use crate::blocking::Unblock;
use crate::client::Client;
use crate::clients::{Interrupt, Interrupters};
use crate::encoder::{Encoder, Version};
use crate::error::ErrorReply;
use crate::packed::PackedCommand;
use crate::parser::{self, Parser};
use crate::permission::no_login;
use crate::postponed::Piece;
use crate::principal::Principal;
use crate::queue::Queue;
use crate::reply_budget::ReplyBudget;
use crate::server::Server;
use crate::transactions::Transaction;
use crate::words::Excerpts;

/// Bytes of requests that may wait for answers.
const MAX_PENDING: usize = 1 << 20;
/// Bytes of values that may wait behind an unanswered call before no more calls start.
const MAX_UNENCODED: usize = 4 << 20;
/// The longest argument of a client that has not logged in, in bytes.
const UNAUTHENTICATED_ARGUMENT: usize = MAX_TOKEN_BYTES;
/// Bytes that such a client can make a connection hold.
const UNAUTHENTICATED_BYTES: usize = 16 << 10;
/// Bytes of commands that may wait for a client whose login has ended for good.
const LOGGED_OUT_BACKLOG: usize = 1 << 20;
/// A client that holds memory for large requests is disconnected if it neither sends nor reads for so long.
const LARGE_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// What each waiting command counts on top of its bytes.
const ENTRY_OVERHEAD: usize = 64;

/// The state of one connection.
pub(crate) struct Session {
    server: Arc<Server>,
    client: Client,
    principal: Principal,
    parser: Parser,
    queue: Queue,
    /// The queue is empty while there is one.
    packed: Option<Packed>,
    /// Memory for the next packed batch.
    spare_commands: Vec<PackedCommand>,
    out: Encoder,
    /// Where replies are written that must wait for others.
    aside: Encoder,
    /// The version of the protocol for commands from now on.
    version: Version,
    budget: ReplyBudget,
    /// Counts large replies against the node's budget until they are written.
    memory: Reservation,
    /// The most output since there was none.
    unwritten: usize,
    /// Complete commands that wait because too much is pending, and what follows them.
    backlog: Backlog,
    /// A command that starts once the earlier ones have replied.
    held: Option<parser::Command>,
    /// How long it sleeps before it tries the held command again.
    sleep: Option<Duration>,
    /// CLIENT PAUSE holds its next command.
    is_paused: bool,
    /// The offloaded task that the driver is running.
    offloaded_task: Option<OffloadedTaskKind>,
    /// No more commands are executed; the connection ends when the waiting ones are answered.
    closing: bool,
    /// The error that follows all replies.
    last_error: Option<ErrorReply>,
    /// It is closing in the middle of a pipeline that its client may still be sending.
    drains_input: bool,
    /// It ends at once, without its replies.
    aborted: bool,
    interrupters: Interrupters,
    /// The last swap of the selected database.
    swap: Option<Swap>,
    /// The layout version of the last swap of any databases.
    last_swap_version: u64,
    /// Its database was swapped, so a blocking command waits in another one.
    is_displaced: bool,
    excerpts: Excerpts,
    /// The start and the duration of its last command in the slow log.
    last_logged: Option<(Mono, u64)>,
}

enum OffloadedTaskKind {
    Login,
    Metadata,
    Backoff,
    Poll,
}

impl Session {
    /// The state of a new connection, whose client has proven by a certificate to be the user
    /// `certified`.
    pub(crate) fn new(
        server: Arc<Server>,
        address: SocketAddr,
        certified: Option<UserCertificate>,
    ) -> Session {
        let client = Client::new(server.clients.open(address));
        let principal =
            Principal::new(server.authenticator.clone(), Arc::clone(&client.entry), certified);
        server.meters.connected();
        let mut queue = Queue::default();
        queue.scheduler.join(&server.window);
        Session {
            server,
            client,
            principal,
            parser: Parser::new(),
            queue,
            packed: None,
            spare_commands: Vec::new(),
            out: Encoder::default(),
            aside: Encoder::default(),
            version: Version::default(),
            budget: ReplyBudget::default(),
            memory: Reservation::default(),
            unwritten: 0,
            backlog: Backlog::default(),
            held: None,
            sleep: None,
            offloaded_task: None,
            closing: false,
            last_error: None,
            drains_input: false,
            aborted: false,
            interrupters: Vec::new(),
            swap: None,
            last_swap_version: 0,
            is_displaced: false,
            is_paused: false,
            excerpts: Excerpts::default(),
            last_logged: None,
        }
    }

    /// Starts the only command of a session whose user another front end has authenticated.
    pub(crate) fn execute_as(
        &mut self,
        identity: Identity,
        keyspace: Option<&str>,
        input: &mut BytesMut,
        port: &mut Port<'_>,
    ) -> Result<(), ErrorReply> {
        self.principal.adopt(identity);
        if let Some(keyspace) = keyspace {
            self.client.select_named(keyspace, port.node())?;
        }
        self.refresh(port.node());
        self.execute(input, port);
        self.advance(port);
        Ok(())
    }

    /// Counts a long-lived session of another front end as a connection of its user.
    pub(crate) fn connect_as(&mut self, identity: Identity) -> Outcome<()> {
        self.principal.adopt(identity);
        self.principal.count_connection()
    }

    /// Ends the wait of a blocking command, if there is one.
    fn unblock(&mut self, reason: Unblock, port: &mut Port<'_>) -> Flow {
        // As in redis-server, what a client pipelined behind the command dies with it.
        self.closing |= reason == Unblock::Gone && self.queue.blocked.is_running();
        self.queue.unblock(reason, port);
        self.advance(port)
    }

    /// Takes a blocked command back from its leader if its user has changed. The next round is admitted
    /// anew; a client whose login has ended for good gets an error and is disconnected.
    fn reauthorize_wait(&mut self, port: &mut Port<'_>) {
        if !self.queue.blocked.waits() {
            return;
        }
        self.principal.renew();
        let is_logged_out = self.principal.is_unauthenticated();
        if is_logged_out || self.queue.blocked.is_outdated(self.principal.identity()) {
            self.closing |= is_logged_out && self.principal.suspension().is_none();
            self.queue.unblock(Unblock::Restart, port);
        }
    }

    /// Whether enough is pending, so that further commands wait.
    fn is_full(&self) -> bool {
        self.queue.has_barrier()
            || self.held.is_some()
            || !self.client.rest_of_exec.is_empty()
            || self.queue.control.is_waiting()
            || self.queue.scheduler.is_full()
            || self.queue.weight() >= MAX_PENDING
            || self.output_is_full()
    }

    pub(crate) fn output_is_full(&self) -> bool {
        self.out.len() >= self.budget.output_limit()
    }

    /// Draws on the node's budget for large requests, from the first input on.
    fn adopt_request_memory(&mut self, node: &dyn NodeView) {
        if self.memory.memory().is_none() {
            let memory = node.request_memory();
            self.parser.set_memory(&memory);
            self.memory = memory.reservation();
        }
    }

    /// Reserves the memory of large replies. They have been admitted, and only hold up other requests.
    fn count_replies(&mut self) {
        // Written bytes may stay allocated until nothing waits.
        self.unwritten = if self.out.len() == 0 { 0 } else { self.unwritten.max(self.out.len()) };
        let held = [self.queue.reply_bytes(), self.unwritten];
        let bytes = held.into_iter().filter(|bytes| Session::is_reserved(*bytes)).sum();
        self.memory.force(bytes);
    }

    /// Whether replies of this size count against the budget for large requests.
    const fn is_reserved(bytes: usize) -> bool {
        bytes > RequestLimits::SMALL.reply
    }

    /// Adopts the changes of the user and the cluster.
    fn refresh(&mut self, node: &dyn NodeView) {
        self.principal.renew();
        self.follow_layout(node);
        self.adopt_request_memory(node);
    }

    /// Executes the complete commands of `input` as far as there is room.
    fn execute(&mut self, input: &mut BytesMut, port: &mut Port<'_>) {
        let first = self.queue.next();
        let now = port.node().now();
        let max_value = port.node().max_value();
        loop {
            // Messages precede the replies to later commands.
            self.deliver(port.node());
            if self.closing || self.is_full() {
                break;
            }
            let longest = if self.principal.is_unauthenticated() {
                UNAUTHENTICATED_ARGUMENT
            } else {
                max_value
            };
            self.parser.allow_long_values(!self.principal.is_unauthenticated());
            match self.parser.next(input, longest) {
                Ok(Some(command)) => {
                    let followed = !input.is_empty();
                    let confirmed = self.queue.control.is_confirmed();
                    self.run(command, Arrival { now, max_value, followed, confirmed }, port);
                }
                // If the login resumed before the end of this command, it would be called too long.
                Ok(None)
                    if self.principal.suspension().is_some()
                        && (self.parser.is_rejecting() || self.holds_too_much(input)) =>
                {
                    self.fail(&no_login(&self.principal));
                    self.refuse_pipeline();
                }
                Ok(None) if self.principal.is_unauthenticated() && self.holds_too_much(input) => {
                    if self.principal.welcomed {
                        // Its login has ended, and it may not have read its earlier replies yet.
                        self.fail(&no_login(&self.principal));
                        self.refuse_pipeline();
                    } else {
                        let text = "Protocol error: unauthenticated multibulk length";
                        self.fail(&ErrorReply::err(text));
                        self.closing = true;
                    }
                }
                Ok(None) => break,
                Err(error) => {
                    self.fail(&ErrorReply::err(format!("Protocol error: {error}")));
                    self.closing = true;
                }
            }
        }
        if self.closing {
            input.clear();
            self.backlog = Backlog::default();
        }
        self.client.entry.active(now.wall_ms);
        self.queue.mark_arrival(first, now.mono);
    }

    /// Whether a client that has not logged in makes the connection hold more than it may.
    fn holds_too_much(&self, input: &BytesMut) -> bool {
        self.parser.held() + input.len() > UNAUTHENTICATED_BYTES
    }

    /// Refuses a large backlog if the login has ended for good.
    fn limit_logged_out_backlog(&mut self) {
        if self.backlog.len() <= LOGGED_OUT_BACKLOG || !self.principal.welcomed {
            return;
        }
        // Nothing else renews the login while unread replies hold up the commands.
        self.principal.renew();
        let is_logged_out =
            self.principal.is_unauthenticated() && self.principal.suspension().is_none();
        // It may be logging in again, and nothing more is read meanwhile.
        let awaits_login = self.queue.has_barrier() && !self.output_is_full();
        if is_logged_out && !awaits_login {
            self.discard_backlog(&no_login(&self.principal));
        }
    }

    /// Drops the commands that have not started, and closes the connection after an error.
    fn discard_backlog(&mut self, error: &ErrorReply) {
        self.backlog = Backlog::default();
        if !self.closing {
            self.last_error = Some(error.clone());
        }
        self.refuse_pipeline();
    }

    /// Executes no more commands, and closes so that a client that is still sending gets its replies.
    const fn refuse_pipeline(&mut self) {
        self.closing = true;
        self.drains_input = true;
    }

    /// Encodes finished replies, executes the backlog and starts calls, as far as there is room.
    fn advance(&mut self, port: &mut Port<'_>) -> Flow {
        self.unpack();
        if std::mem::take(&mut self.is_displaced) && self.queue.blocked.swapped_to.is_some() {
            self.queue.unblock(Unblock::Restart, port);
        }
        self.advance_once(port);
        // After a split, the scheduler itself refuses transactions that span slots.
        while self.queue.hand_outcomes(port, &mut self.principal) {
            self.advance_once(port);
        }
        self.deliver(port.node());
        self.count_replies();
        self.note_activity();
        if self.aborted {
            Flow::Abort
        } else if self.closing && self.has_replied() {
            Flow::Close
        } else {
            Flow::Continue
        }
    }

    fn has_replied(&self) -> bool {
        self.queue.is_empty() && self.client.rest_of_exec.is_empty()
    }

    fn note_activity(&self) {
        self.client.note_activity(|activity| {
            activity.blocked = self.queue.blocked.waits();
            activity.wait_queued &= activity.blocked;
            activity.paused = self.is_paused;
            activity.input_bytes = self.input_bytes();
            activity.output_bytes = self.out.len() + self.client.subscriptions.backlog();
        });
    }

    /// The memory of the commands that have not replied.
    fn input_bytes(&self) -> usize {
        let packed = self.packed.as_ref().map_or(0, |batch| batch.weight);
        let postponed: usize = self.client.rest_of_exec.iter().map(Piece::weight).sum();
        self.backlog.len() + self.queue.weight() + packed + postponed
    }

    /// Its shares of the budget for unfinished requests that only its client can free.
    fn unfinished(&self) -> impl Iterator<Item = &Reservation> {
        let transaction = self.client.transaction.as_ref().map(Transaction::unfinished);
        let watched = self.client.watched.iter().map(|key| &key.memory);
        [self.parser.unfinished()].into_iter().chain(transaction).chain(watched)
    }

    fn advance_once(&mut self, port: &mut Port<'_>) {
        self.budget
            .update(port.node().client_buffers_are_full(), !self.principal.is_unauthenticated());
        self.write_replies(port.node());
        self.deliver(port.node());
        let has_room = !self.output_is_full();
        if let Some(command) = self.held.take_if(|_| has_room && self.queue.is_empty()) {
            self.principal.renew();
            self.follow_layout(port.node());
            self.resume(command, self.queue.control.is_confirmed(), port);
        }
        self.continue_exec(port);
        self.limit_logged_out_backlog();
        // In the queue it could come between the beginning of the reply to EXEC and the rest.
        if self.last_error.is_some()
            && self.has_replied()
            && let Some(error) = self.last_error.take()
        {
            self.fail(&error);
        }
        let mut input = BytesMut::new();
        while !self.is_full() && self.backlog.refill(&mut input) {
            self.refresh(port.node());
            self.execute(&mut input, port);
            self.continue_exec(port);
        }
        self.backlog.put_back(input);
        if self.queue.blocked.is_ending() {
            self.queue.scheduler.cancel();
        }
        if self.queue.scheduler.needs_rebinding() {
            self.rebind(port.node());
        }
        let unencoded = self.queue.reply_bytes();
        if self.budget.may_grow(unencoded, self.out.len(), &self.server.large_reply) {
            self.queue.scheduler.dispatch(unencoded >= MAX_UNENCODED, port);
        }
    }
}

impl kvorum_node::Session for Session {
    fn attach(&mut self, waker: Waker, local: SocketAddr) {
        self.client.entry.attach(waker, local);
    }

    fn woken(&mut self, port: &mut Port<'_>) -> Flow {
        self.unpack();
        self.follow_layout(port.node());
        self.reauthorize_wait(port);
        let Some((interrupt, interrupters)) = self.client.entry.take_interrupt() else {
            return self.advance(port);
        };
        self.interrupters = interrupters;
        match interrupt {
            Interrupt::Unblock(reason) => self.unblock(reason, port),
            Interrupt::Kill => {
                self.closing = true;
                self.aborted = true;
                self.unblock(Unblock::Gone, port)
            }
        }
    }

    fn is_blocked(&self) -> bool {
        self.queue.blocked.waits()
    }

    fn submitted(&mut self) {
        self.interrupters.clear();
        if self.is_blocked() {
            self.client.entry.activity().wait_queued = true;
        }
    }

    fn receive(&mut self, input: &mut BytesMut, port: &mut Port<'_>) -> Flow {
        let offered = input.len();
        self.queue.control.invalidate();
        self.unpack();
        if self.backlog.is_empty() {
            self.refresh(port.node());
            self.packed = self.submit_packed(input, port);
            if self.packed.is_some() {
                self.count_input(offered);
                self.note_activity();
                return Flow::Continue;
            }
            self.execute(input, port);
        }
        if self.is_full() || !self.backlog.is_empty() {
            self.backlog.append(input);
        }
        self.count_input(offered.saturating_sub(input.len()));
        self.advance(port)
    }

    fn complete(&mut self, call: CallId, outcome: Outcome<Reply>, port: &mut Port<'_>) -> Flow {
        let Some(outcome) = self.complete_packed(call, outcome, port.node()) else {
            // The session advances once the replies are written.
            return Flow::Continue;
        };
        self.unpack();
        self.follow_layout(port.node());
        self.queue.answer(call, outcome, port, &mut self.principal);
        self.advance(port)
    }

    fn disconnected(&mut self, port: &mut Port<'_>) -> Flow {
        // The client has given up, and may send the command again.
        if self.is_paused {
            self.held = None;
            self.closing = true;
        }
        self.unblock(Unblock::Gone, port)
    }

    fn output(&mut self) -> &mut BytesMut {
        self.out.output()
    }

    fn count_output(&mut self, bytes: usize) {
        self.server.meters.output_bytes.add(bytes as u64);
        self.client.totals.output_bytes += bytes as u64;
    }

    fn written(&mut self, port: &mut Port<'_>) -> Flow {
        self.advance(port)
    }

    fn pending_bytes(&self) -> usize {
        if self.principal.is_unauthenticated() && self.backlog.len() > UNAUTHENTICATED_BYTES {
            // Nothing more is read before the login that it waits for.
            return usize::MAX;
        }
        self.input_bytes()
    }

    fn buffered_bytes(&self) -> usize {
        // Values count twice, because encoding copies them. Large replies have a budget of their own.
        let unencoded = self.queue.reply_bytes();
        let unencoded = if Session::is_reserved(unencoded) { 0 } else { unencoded };
        let streamed =
            if Session::is_reserved(self.unwritten) { 0 } else { self.out.streamed_len() };
        let notices = self.client.tracking.as_ref().map_or(0, |tracking| tracking.notice_bytes);
        let replies = 2 * (unencoded + notices) + streamed + self.client.subscriptions.backlog();
        self.input_bytes() + replies + self.client.entry.pushes.backlog().unwrap_or(0)
    }

    fn buffers_input(&self) -> bool {
        // A login can end in the middle of a pipeline, whose client reads only after sending all of it.
        self.output_is_full() && self.principal.welcomed
    }

    fn overflow(&mut self, limit: usize, port: &mut Port<'_>) -> Flow {
        self.unpack();
        self.discard_backlog(&ErrorReply::err(format!(
            "unread pipelines exceed client_buffer_limit ({limit} bytes); read replies while \
             sending, or send shorter pipelines; from this command on nothing was executed"
        )));
        self.advance(port)
    }

    fn drains_input(&self) -> bool {
        self.drains_input
    }

    fn offloaded_task(&mut self) -> Option<Offload> {
        if self.offloaded_task.is_some() {
            return None;
        }
        if let Some(task) = self.queue.control.take_task() {
            self.offloaded_task = Some(OffloadedTaskKind::Metadata);
            return Some(Offload::Task(task));
        }
        let (kind, offloaded_task) = match (
            self.sleep.take().or(self.budget.poll_after()),
            self.queue.scheduler.backoff(),
        ) {
            (Some(pause), _) => (OffloadedTaskKind::Poll, Offload::Sleep(pause)),
            (_, Some(pause)) if !self.output_is_full() => {
                (OffloadedTaskKind::Backoff, Offload::Sleep(pause))
            }
            _ => (OffloadedTaskKind::Login, Offload::Task(self.principal.offloaded_task.take()?)),
        };
        self.offloaded_task = Some(kind);
        Some(offloaded_task)
    }

    fn offloaded_task_done(&mut self, port: &mut Port<'_>) -> Flow {
        match self.offloaded_task.take() {
            Some(OffloadedTaskKind::Login) => self.queue.offloaded_task_done(),
            Some(OffloadedTaskKind::Metadata) => self.resume_with_metadata(port),
            Some(OffloadedTaskKind::Backoff) => self.queue.scheduler.resume(),
            Some(OffloadedTaskKind::Poll) | None => {}
        }
        self.advance(port)
    }

    fn timeout(&self) -> Option<Duration> {
        (!self.principal.welcomed).then_some(LOGIN_TIMEOUT)
    }

    fn reserved_bytes(&self) -> usize {
        self.memory.bytes()
    }

    fn holds_unfinished(&self) -> bool {
        self.unfinished().any(|share| share.bytes() > 0)
    }

    fn idle_timeout(&self) -> Option<Duration> {
        let is_sending = self.parser.is_large()
            || self.client.transaction.as_ref().is_some_and(Transaction::is_large)
            || self.unfinished().any(Reservation::is_contended);
        let holds_memory = is_sending || self.memory.bytes() > 0;
        let awaits_client =
            is_sending && self.queue.is_empty() || holds_memory && self.out.len() > 0;
        awaits_client.then_some(LARGE_REQUEST_TIMEOUT)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.server.clients.close(self.client.entry.id);
        self.server.meters.disconnected();
    }
}
