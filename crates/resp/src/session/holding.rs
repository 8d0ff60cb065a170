//! Commands that cannot start yet, because of a pause, the time budget or the control plane.

use kvorum_core::Error;
use kvorum_node::{NodeView, Port};

use super::{Arrival, Session};
use crate::arg::Arg;
use crate::client::Replies;
use crate::control_plane::Waiting;
use crate::dispatch::{is_budgeted, must_wait};
use crate::postponed::Piece;
use crate::queue::Target;
use crate::table::Command;
use crate::{functions, parser, tracking, transfer};

impl Session {
    /// Whether the time budget is spent; the session then continues after a sleep.
    pub(super) fn must_pause(&mut self, node: &dyn NodeView) -> bool {
        self.sleep = self.server.time_budget.pause(node.stopwatch());
        self.sleep.is_some()
    }

    /// Whether a command cannot start yet. The session then continues after a reply, a sleep or a wake-up.
    pub(super) fn must_hold(
        &mut self,
        command: &Command,
        args: &[Arg],
        node: &dyn NodeView,
    ) -> bool {
        let delay = crate::pause::delay(command, args, &self.client, &self.server, node);
        self.is_paused = delay.is_some();
        if self.is_paused {
            self.sleep = delay;
            return true;
        }
        if !self.queue.is_empty() && must_wait(command, args, &self.client) {
            return true;
        }
        if crate::pubsub::awaits_delivery(command, &mut self.client, node) {
            self.sleep = Some(std::time::Duration::from_millis(1));
            return true;
        }
        is_budgeted(command, &self.client) && self.must_pause(node)
            || !self.principal.is_unauthenticated()
                && tracking::must_wait(command, args, &self.client, &self.server, node)
    }

    /// Whether a command must not miss a database or function that another node has just created.
    pub(super) fn needs_metadata(
        &self,
        command: &Command,
        args: &[Arg],
        node: &dyn NodeView,
    ) -> bool {
        let affected = if command.name == "flushall" {
            node.cluster().is_some()
        } else {
            self.client.is_unassigned() && command.touches_data()
                || functions::needs_metadata(command, args, &self.server, node)
                || transfer::needs_metadata(command, args, node)
        };
        affected && !self.principal.is_unauthenticated()
    }

    /// Continues with what waited for the control plane.
    pub(super) fn resume_with_metadata(&mut self, port: &mut Port<'_>) {
        let node = port.node();
        self.follow_layout(node);
        match self.queue.control.finish() {
            Some((Waiting::Command(command), _)) => self.resume(command, true, port),
            Some((Waiting::Writes(number, writes), created)) => {
                let aim = created.and_then(|()| {
                    let keyspace =
                        node.layout().and_then(|layout| Some(layout.database(number)?.id));
                    let keyspace =
                        keyspace.ok_or_else(|| Error::NoKeyspace(format!("db{number}")))?;
                    Ok(Target { keyspace, ..self.client.aim(node) })
                });
                self.queue.resubmit(writes, &aim, port, &mut self.principal);
            }
            _ => {}
        }
    }

    /// Runs the [postponed](crate::postponed) commands of a transaction, each after the reply before it.
    pub(super) fn continue_exec(&mut self, port: &mut Port<'_>) {
        while !self.client.rest_of_exec.is_empty()
            && self.queue.is_empty()
            && self.held.is_none()
            && !self.output_is_full()
        {
            match self.client.rest_of_exec.pop_front() {
                Some(Piece::Command(args)) => {
                    self.resume(parser::Command { args, rejected: None }, true, port);
                    self.write_replies(port.node());
                }
                Some(Piece::Replies(replies)) if self.client.replies == Replies::On => {
                    self.out.encoded(&replies);
                }
                _ => {}
            }
        }
    }

    /// Runs a command that was held.
    pub(super) fn resume(
        &mut self,
        command: parser::Command,
        confirmed: bool,
        port: &mut Port<'_>,
    ) {
        // The transaction of a postponed command has committed.
        if !self.closing || !self.client.rest_of_exec.is_empty() {
            let now = port.node().now();
            let max_value = port.node().max_value();
            self.run(command, Arrival { now, max_value, followed: true, confirmed }, port);
        }
    }
}
