//! The steps of one command, from its lookup to the place of its reply.

use kvorum_core::Now;
use kvorum_node::{NodeView, Port};

use super::statistics::Ending;
use super::{ENTRY_OVERHEAD, ReplyHandling, Session, Trace};
use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::client::Replies;
use crate::dispatch::{handle, is_browser, lookup, rejected};
use crate::error::ErrorReply;
use crate::parser::{self, Rejection};
use crate::permission::{affects_later_commands, no_login};
use crate::table::Command;
use crate::tracking::{self, Footprint};
use crate::transactions;

/// The circumstances in which a command is executed.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) now: Now,
    pub(super) max_value: usize,
    /// More input follows it.
    pub(super) followed: bool,
    /// The metadata was read after it arrived.
    pub(super) confirmed: bool,
}

impl Session {
    /// Executes a command, or keeps it until it may start.
    pub(super) fn run(
        &mut self,
        mut parsed: parser::Command,
        mut arrival: Arrival,
        port: &mut Port<'_>,
    ) {
        if parsed.args.first().is_some_and(is_browser) {
            self.closing = true;
            return;
        }
        let found = lookup(&parsed.args);
        let command = found.command.as_ref().ok().copied();

        // A command that must wait comes here again, so nothing may be counted or changed before this.
        if let Some(command) = command {
            // It may be too long only because its login is suspended, so the error must name that now.
            let is_refused = parsed.rejected.is_some() && self.principal.suspension().is_some();
            if !is_refused && self.must_hold(command, &parsed.args, port.node()) {
                self.held = Some(parsed);
                return;
            }
            if !arrival.confirmed && self.needs_metadata(command, &parsed.args, port.node()) {
                return self.queue.control.confirm(parsed, port.node());
            }
        }
        self.server.meters.received(found.index, 1);
        self.client.last_command = command.map(|command| command.name);

        // Handlers take the arguments away, so whatever else needs them comes first.
        let weight = parsed.args.iter().map(|arg| arg.len() + size_of::<Arg>()).sum::<usize>();
        arrival.max_value = self.check_lengths(command, &mut parsed, weight, arrival, port.node());
        let tracked = command.filter(|_| self.client.tracking.is_some());
        let footprint = tracked.map(|command| Footprint::of(command, &parsed.args));

        // A reply that is known at once is written at once if no other is waited for.
        let direct = self.queue.is_empty() && self.client.replies == Replies::On;
        let skipped = self.client.replies == Replies::SkipNext;
        if skipped {
            self.client.replies = Replies::On;
        }
        let (handled, trace) = match found.command {
            Ok(command) => self.call(command, &mut parsed, arrival, direct, port),
            Err(error) => (Err(self.client.spoil(error)), None),
        };
        let succeeded = command.filter(|_| handled.is_ok());
        let mute = self.is_muted(succeeded, skipped);
        self.step(
            handled,
            ReplyHandling { direct, mute, weight: weight + ENTRY_OVERHEAD, trace },
            port,
        );

        // A suspended login may resume in the middle of a pipeline, whose rest would then run
        // outside its transaction or in the wrong database.
        if succeeded.is_none()
            && command.is_some_and(affects_later_commands)
            && self.principal.suspension().is_some()
        {
            self.refuse_pipeline();
        }
        if let Some(command) = command.filter(|_| self.client.tracking.is_some()) {
            tracking::record(
                command,
                footprint.filter(|_| succeeded.is_some()).unwrap_or_default(),
                self.queue.next(),
                self.queue.blocked.is_running(),
                &mut self.client,
                &self.server,
                port.node(),
            );
        }
        self.parser.recycle(parsed.args);
        if self.queue.hand_outcomes(port, &mut self.principal) {
            self.write_replies(port.node());
        }
    }

    /// Rejects an argument that is too long, and returns the limit on values. The parser knows neither the
    /// command nor the keyspace, which decide that.
    fn check_lengths(
        &self,
        command: Option<&Command>,
        parsed: &mut parser::Command,
        weight: usize,
        Arrival { mut max_value, .. }: Arrival,
        node: &dyn NodeView,
    ) -> usize {
        let strong_limit = self.memory.memory().max_value();
        if weight <= max_value.min(strong_limit) && parsed.rejected.is_none() {
            return max_value;
        }
        if command.is_some_and(Command::takes_values) && self.client.is_strong(node) {
            let has_payload = parsed.args.first().is_some_and(Arg::names_payload_command);
            max_value = if has_payload { usize::MAX } else { strong_limit };
        }
        // What fits into an inline command is left to its handler.
        let longest = max_value.max(parser::MAX_INLINE);
        let too_long = parsed.args.iter().enumerate().find(|(_, arg)| arg.len() > longest);
        let too_long = too_long.map(|(index, arg)| Rejection::Argument(index, arg.len()));
        parsed.rejected = too_long.or(parsed.rejected);
        max_value
    }

    /// Calls the handler of a command. Returns its trace too if it replies later, and else accounts for it.
    fn call(
        &mut self,
        command: &'static Command,
        parsed: &mut parser::Command,
        Arrival { now, max_value, followed, .. }: Arrival,
        direct: bool,
        port: &mut Port<'_>,
    ) -> (Handled, Option<Trace>) {
        let trace = self.trace(command, &parsed.args, now.mono);
        if let Some(rejection) = parsed.rejected {
            self.dismiss(trace, true);
            return (Err(self.reject(command, rejection, max_value)), None);
        }
        // The time of the turn stands still during a command that replies at once.
        let stopwatch = command.keys.is_empty().then(|| port.node().stopwatch());
        let is_queued = self.client.transaction.is_some() && !transactions::passes(command);
        let reply = if direct { &mut self.out } else { &mut self.aside };
        reply.version = self.version;
        let start = reply.len();
        let mut call = Call {
            command,
            args: &mut parsed.args,
            client: &mut self.client,
            server: &self.server,
            reply,
            calls: self.queue.calls(port, now, &mut self.principal),
            max_value,
            pipelined: followed || !direct,
            is_admitted: false,
            slot: None,
        };
        let handled = handle(&mut call);
        // HELLO and RESET change the version for all replies behind them.
        self.version = call.reply.version;
        let trace = Trace { slot: call.slot, blocks: call.calls.blocked.is_running(), ..trace };
        if handled.as_ref().is_ok_and(Step::replies_later) {
            return (handled, Some(trace));
        }
        if call.is_admitted && !is_queued {
            let reply_bytes = call.reply.len().saturating_sub(start);
            let node = port.node();
            let micros = stopwatch.map_or(0, |start| node.stopwatch().0.saturating_sub(start.0));
            let ending = Ending { micros, reply_bytes, has_failed: handled.is_err() };
            self.account(trace, ending, false, node);
        } else {
            self.dismiss(trace, handled.is_err());
        }
        (handled, None)
    }

    /// The error of a command that was too large to be kept.
    fn reject(&mut self, command: &Command, rejection: Rejection, max_value: usize) -> ErrorReply {
        let error = if self.principal.is_unauthenticated() {
            no_login(&self.principal)
        } else {
            rejected(command, rejection, max_value, self.memory.memory())
        };
        self.client.reject(command, error)
    }

    /// Whether CLIENT REPLY suppresses the reply to the last command, which is given if it has succeeded.
    fn is_muted(&self, succeeded: Option<&Command>, skipped: bool) -> bool {
        // CLIENT REPLY ON answers also where it would have been skipped.
        let skipped = skipped && succeeded.is_none_or(|command| command.name != "client|reply");
        (skipped || self.client.replies == Replies::Off)
            && !succeeded.is_some_and(|command| command.changes_subscriptions)
    }
}
