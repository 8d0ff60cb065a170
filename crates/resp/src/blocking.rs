//! Blocking commands: a series of rounds, each of which the leader holds until it can serve it.
//!
//! A database without a keyspace has no leader, and a read must not create one. There, XREAD polls
//! this node's layout until somebody else has.
//!
//! **Invariant:** a blocking command is the only pending command of its connection, so each round
//! is alone in its request.
//!
//! **Invariant:** no round starts once the client is known to be gone.

use std::time::Duration;

use bytes::Bytes;
use kvorum_commands::{BlockingTimeout, Plan};
use kvorum_core::{
    Action, Command, Error, Executed, Frame, Identity, KeyspaceId, Mono, Op, Outcome, Output,
    Reply, RequestMemory, Reservation, Slot, Step as TxnStep, Txn, Wait, WaiterId,
};

use crate::call::{Call, Handled, Step};
use crate::error::{ErrorReply, unexpected};
use crate::permission::no_login;
use crate::plan::note_write;
use crate::queue::{Calls, Finish, Job, Target};

/// The pause after a round that failed, or that the leader did not hold.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long rounds may fail in a row before the client gets the error.
const MAX_OUTAGE: Duration = Wait::GRACE;
/// The round of XREADGROUP with CLAIM, since no write signals that an entry has become idle.
const CLAIM_ROUND: Duration = Duration::from_millis(200);

/// The session, the request and the leader each hold the arguments and their keys.
const COPIES: usize = 3;

/// Why a wait ends early. The greater reason wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unblock {
    /// The round ends and another begins, because SWAPDB has exchanged its database or its user has
    /// other permissions.
    Restart,
    /// `CLIENT UNBLOCK id TIMEOUT`
    Timeout,
    /// `CLIENT UNBLOCK id ERROR`
    Error,
    /// The client has disconnected.
    Gone,
}

/// The state that a connection shares with its blocking command.
#[derive(Default)]
pub(crate) struct Blocked {
    /// The waiter and the key of the running command.
    running: Option<(WaiterId, Bytes)>,
    /// It has sent a round that waits.
    waits: bool,
    /// [`Unblock::Gone`] outlasts the command.
    unblock: Option<Unblock>,
    /// Who it was when its last round was admitted.
    admitted: Option<Identity>,
    /// The keyspace that a swap has given its database.
    pub(crate) swapped_to: Option<(KeyspaceId, u64)>,
}

impl Blocked {
    pub(crate) const fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the connection counts as blocked.
    pub(crate) const fn waits(&self) -> bool {
        self.waits && self.unblock.is_none()
    }

    /// Whether it waits under other permissions than its user has now.
    pub(crate) fn is_outdated(&self, identity: &Identity) -> bool {
        let admitted = self.admitted.as_ref().filter(|_| self.waits());
        admitted.is_some_and(|admitted| admitted.permissions() != identity.permissions())
    }

    /// Whether rounds that have not started must be cancelled.
    pub(crate) const fn is_ending(&self) -> bool {
        self.running.is_some() && self.unblock.is_some()
    }

    /// Notes a reason to stop, and returns the operation that ends a round on the leader.
    pub(crate) fn unblock(&mut self, reason: Unblock) -> Option<Op> {
        if self.running.is_some() || reason == Unblock::Gone {
            self.unblock = self.unblock.max(Some(reason));
        }
        let (waiter, key) = self.running.clone().filter(|_| self.waits)?;
        Some(Op::Txn(Txn::always(TxnStep::new(key, Action::Unblock(waiter)))))
    }
}

/// Starts a command that may block.
pub(crate) fn start(
    call: &mut Call<'_, '_>,
    command: Command,
    timeout: BlockingTimeout,
) -> Handled {
    if call.calls.blocked.unblock.is_some() {
        call.reply.error("UNBLOCKED", "the connection is closing; nothing was executed");
        return Ok(Step::Quit);
    }
    let memory = reserve(&command, call)?;
    let now = call.calls.now();
    let key = command.keys.first().map_or(Command::NO_KEY, |(key, _)| key.clone());
    let resolves_ids =
        call.command.name == "xread" && command.args.iter().any(|arg| arg == "$" || arg == "+");
    let claims = call.command.name == "xreadgroup"
        && command.args.iter().any(|arg| arg.eq_ignore_ascii_case(b"CLAIM"));
    let mut job = Blocking {
        round: if claims { CLAIM_ROUND } else { Wait::ROUND },
        aim: call.client.aim(call.calls.node()),
        written: command.writes.then(|| Slot::of(&key)),
        command,
        waiter: WaiterId { node: call.calls.node().id(), number: call.calls.node().next_waiter() },
        since_ms: now.wall_ms,
        began: now.mono,
        timeout: match timeout {
            BlockingTimeout::Forever => Duration::MAX,
            BlockingTimeout::After(timeout) => timeout,
        },
        round_began: now.mono,
        failing_since: None,
        polls: false,
        reply: Ok(None),
        _memory: memory,
    };
    call.calls.blocked.running = Some((job.waiter, key));
    // A round that is repeated after a failover would resolve `$` again and miss entries. And polling
    // would not check the arguments or permissions.
    if resolves_ids || job.awaits_keyspace(&call.calls) {
        job.submit(job.command.clone(), &mut call.calls);
    } else {
        job.start_round(Duration::ZERO, &mut call.calls);
    }
    Ok(Step::Barrier(Box::new(job)))
}

/// Reserves what a command holds while it waits. That has no time limit, so half of the budget is left
/// for uploads and transactions.
fn reserve(command: &Command, call: &Call<'_, '_>) -> Outcome<Reservation> {
    let words = command.args.iter().map(|arg| arg.len() + size_of::<Bytes>()).sum::<usize>();
    let mut memory = call.calls.node().request_memory().unfinished().reservation();
    memory.resize_unfinished(COPIES * words)?;
    if memory.is_contended() { Err(RequestMemory::EXHAUSTED) } else { Ok(memory) }
}

struct Blocking {
    aim: Target,
    written: Option<Slot>,
    /// The command of the next round.
    command: Command,
    waiter: WaiterId,
    since_ms: u64,
    began: Mono,
    timeout: Duration,
    /// The longest time for which the leader holds the command.
    round: Duration,
    round_began: Mono,
    failing_since: Option<Mono>,
    /// The next answer only ends a pause.
    polls: bool,
    /// A client that is gone gets none.
    reply: Result<Option<Frame>, ErrorReply>,
    _memory: Reservation,
}

impl Blocking {
    fn remaining(&self, now: Mono) -> Duration {
        self.timeout.saturating_sub(now.since(self.began))
    }

    /// Delays the next round, but not far beyond the timeout.
    fn delay(&mut self, pause: Duration, calls: &mut Calls<'_, '_>) {
        let now = calls.now().mono;
        let pause = pause.min((self.remaining(now) / 2).max(Duration::from_millis(1)));
        if !pause.is_zero() {
            calls.pause(pause);
        }
        self.round_began = now + pause;
    }

    fn awaits_keyspace(&self, calls: &Calls<'_, '_>) -> bool {
        !self.command.writes && calls.is_unassigned(self.aim)
    }

    fn start_round(&mut self, pause: Duration, calls: &mut Calls<'_, '_>) {
        calls.blocked.waits = true;
        calls.blocked.admitted = Some(calls.principal.identity().clone());
        if self.awaits_keyspace(calls) {
            self.polls = true;
            self.delay(RETRY_PAUSE, calls);
            return calls.wake_after_pause();
        }
        self.delay(pause, calls);
        let remaining = self.remaining(self.round_began);
        let wait = Wait {
            waiter: self.waiter,
            since_ms: self.since_ms,
            duration: remaining.clamp(Duration::from_millis(1), self.round),
            renews: remaining > self.round,
        };
        self.submit(Command { wait: Some(wait), writes: true, ..self.command.clone() }, calls);
    }

    fn submit(&self, command: Command, calls: &mut Calls<'_, '_>) {
        calls.submit(self.aim, Op::Txn(Plan::command(command).txn), 0);
    }

    /// Takes the outcome of a round. Returns the reply, or starts the next round.
    fn advance(
        &mut self,
        outcome: Outcome<Reply>,
        calls: &mut Calls<'_, '_>,
    ) -> Result<Progress, ErrorReply> {
        let now = calls.now().mono;
        let timed_out = self.remaining(now).is_zero();
        let polled = std::mem::take(&mut self.polls);
        calls.principal.renew();
        let mut pause = match outcome {
            _ if polled => Duration::ZERO,
            Ok(Reply::Txn(mut answer)) => {
                calls.principal.note_denials(&answer);
                let Some(Output::Command(reply)) = answer.steps.pop().map(|done| done.output)
                else {
                    return Err(ErrorReply::incomplete());
                };
                let Some(args) = reply.blocked else {
                    // Its user may have been removed meanwhile. Only a read can be withheld without a loss.
                    if self.written.is_none() && calls.principal.is_unauthenticated() {
                        return Err(no_login(calls.principal));
                    }
                    return Ok(Progress::Done(Some(reply.frame)));
                };
                // No arguments stand for the same as before.
                if !args.is_empty() {
                    self.command.args = args;
                }
                self.failing_since = None;
                let was_held = !calls.blocked.waits || now.since(self.round_began) >= RETRY_PAUSE;
                if was_held { Duration::ZERO } else { RETRY_PAUSE }
            }
            Ok(other) => return Err(unexpected(&other)),
            Err(error) => {
                let error = if self.written.is_some() { error } else { error.for_read() };
                let outage = now.since(*self.failing_since.get_or_insert(now));
                // A round that the session itself refused during its pause would be retried in a loop.
                let was_sent = now >= self.round_began;
                let retries = is_transient(&error) && was_sent && !timed_out && outage < MAX_OUTAGE;
                if error.executed() == Executed::Unknown || !(retries || calls.blocked.is_ending())
                {
                    return Err(error.into());
                }
                if !calls.blocked.waits && !calls.blocked.is_ending() {
                    self.delay(RETRY_PAUSE, calls);
                    self.submit(self.command.clone(), calls);
                    return Ok(Progress::Waiting);
                }
                RETRY_PAUSE
            }
        };
        let swapped = calls.blocked.swapped_to.take();
        if let Some(swapped) = swapped {
            (self.aim.keyspace, self.aim.layout_version) = swapped;
        }
        let restarts = calls.blocked.unblock.take_if(|reason| *reason == Unblock::Restart);
        if restarts.is_some() || swapped.is_some() {
            // The node cancels every later round of a waiter that it has unblocked.
            self.waiter.number = calls.node().next_waiter();
            if let Some((waiter, _)) = &mut calls.blocked.running {
                *waiter = self.waiter;
            }
            pause = Duration::ZERO;
        }
        match calls.blocked.unblock {
            Some(Unblock::Gone) => Ok(Progress::Done(None)),
            Some(Unblock::Error) => {
                Err(ErrorReply::new("UNBLOCKED", "client unblocked via CLIENT UNBLOCK"))
            }
            None if calls.principal.is_unauthenticated() => Err(no_login(calls.principal)),
            None if !timed_out => {
                self.start_round(pause, calls);
                Ok(Progress::Waiting)
            }
            None | Some(Unblock::Timeout | Unblock::Restart) => {
                Ok(Progress::Done(Some(Frame::NullArray)))
            }
        }
    }
}

/// Whether an error may pass with a failover or a move. The scheduler retries overload itself.
const fn is_transient(error: &Error) -> bool {
    matches!(
        error,
        Error::Unavailable { .. }
            | Error::NotLeader { .. }
            | Error::NotServing(_)
            | Error::StaleLayout
            | Error::Timeout { .. }
            | Error::CoordinatorLost { .. }
    )
}

enum Progress {
    Waiting,
    Done(Option<Frame>),
}

impl Job for Blocking {
    fn answer(&mut self, _: u32, outcome: Outcome<Reply>, calls: &mut Calls<'_, '_>) -> bool {
        self.reply = match self.advance(outcome, calls) {
            Ok(Progress::Waiting) => return false,
            Ok(Progress::Done(reply)) => Ok(reply),
            Err(error) => Err(error),
        };
        let unblock = calls.blocked.unblock.filter(|reason| *reason == Unblock::Gone);
        *calls.blocked = Blocked { unblock, ..Blocked::default() };
        true
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        if let Some(frame) = self.reply? {
            note_write(self.written, finish);
            finish.frame(frame);
        }
        Ok(())
    }
}
