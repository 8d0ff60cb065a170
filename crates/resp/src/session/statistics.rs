//! Accounts for a command once it has replied: INFO, the slow log and the latency monitor.

use kvorum_core::{KeyspaceId, Mono, Slot};
use kvorum_node::NodeView;

use super::Session;
use crate::database::name_of;
use crate::slow_log::{self, Kind};
use crate::table::Command;
use crate::tunables::Tunable;
use crate::words::{Excerpts, Words};

/// What is remembered of a command until it replies.
#[derive(Clone, Copy)]
pub(crate) struct Trace {
    pub(crate) command: &'static Command,
    pub(super) keyspace: KeyspaceId,
    pub(super) started: Mono,
    /// The length of its [excerpt](Excerpts).
    pub(super) excerpt: u32,
    /// The bytes of its arguments.
    pub(super) request_bytes: u32,
    /// On the cluster port, the slot of its keys.
    pub(super) slot: Option<Slot>,
    /// This call may wait for a key.
    pub(super) blocks: bool,
    /// Its connection tracks keys, and so needs the version that it writes.
    pub(crate) is_tracked: bool,
}

/// How a command has ended.
#[derive(Clone, Copy)]
pub(super) struct Ending {
    pub(super) micros: u64,
    pub(super) reply_bytes: usize,
    pub(super) has_failed: bool,
}

impl Session {
    pub(super) fn trace(
        &mut self,
        command: &'static Command,
        words: &[impl AsRef<[u8]>],
        started: Mono,
    ) -> Trace {
        Trace {
            command,
            keyspace: self.client.keyspace,
            started,
            excerpt: self.excerpts.push(words) as u32,
            request_bytes: words.iter().map(|word| word.as_ref().len()).sum::<usize>() as u32,
            slot: None,
            blocks: false,
            is_tracked: self.client.tracking.is_some(),
        }
    }

    pub(super) fn count_input(&mut self, bytes: usize) {
        self.server.meters.input_bytes.add(bytes as u64);
        self.client.totals.input_bytes += bytes as u64;
    }

    /// Ends the trace of the newest command, which has not run. EXEC accounts for a queued one.
    pub(super) fn dismiss(&mut self, trace: Trace, is_rejected: bool) {
        self.excerpts.remove(trace.excerpt as usize, false, |_| {});
        if is_rejected {
            self.server.meters.rejected(trace.command);
        }
    }

    /// Accounts for the oldest pending command, or for the newest if that has replied at once.
    pub(super) fn account(
        &mut self,
        trace: Trace,
        mut ending: Ending,
        is_oldest: bool,
        node: &dyn NodeView,
    ) {
        // Waiting for a push is no latency.
        if trace.blocks {
            ending.micros = 0;
        }
        self.server.meters.executed(trace.command, 1, ending.micros, ending.has_failed);
        self.client.totals.commands += 1;
        self.log(trace, ending, is_oldest, node);
    }

    /// Whether the slow log or the latency monitor records a command that has taken so long.
    pub(super) fn is_slow(&self, micros: u64) -> bool {
        Kind::Slow.takes(micros, &self.server) || self.is_spike(micros)
    }

    /// Logs a command if it is slow or large, and removes its excerpt.
    pub(super) fn log(
        &mut self,
        trace: Trace,
        Ending { micros, reply_bytes, .. }: Ending,
        is_oldest: bool,
        node: &dyn NodeView,
    ) {
        let server = &*self.server;
        if self.is_spike(micros) {
            server.latency.add(trace.command, node.now().wall_ms / 1000, micros / 1000);
        }
        // When a whole pipeline is slow, one entry says so, and more would make it slower.
        let logs_all = self.logs_all();
        let batch = (trace.started, micros);
        let is_slow = Kind::Slow.takes(micros, server)
            && (self.last_logged.replace(batch) != Some(batch) || logs_all);
        self.excerpts.remove(trace.excerpt as usize, is_oldest, |excerpt| {
            let add = |kind, amount| {
                let keyspace =
                    name_of(trace.keyspace, node.layout().as_deref()).unwrap_or_default();
                let words = Words::new(trace.command, keyspace, Excerpts::words(excerpt));
                slow_log::add((kind, amount), words, &self.client.entry, server, node);
            };
            if is_slow {
                add(Kind::Slow, micros);
            }
            if Kind::LargeRequest.takes(trace.request_bytes.into(), server) {
                add(Kind::LargeRequest, trace.request_bytes.into());
            }
            if Kind::LargeReply.takes(reply_bytes as u64, server) {
                add(Kind::LargeReply, reply_bytes as u64);
            }
        });
    }

    /// Whether the slow log records every command.
    pub(super) fn logs_all(&self) -> bool {
        self.server.tunables.get(Tunable::SlowLogMicros) == Some(0)
    }

    fn is_spike(&self, micros: u64) -> bool {
        self.server
            .tunables
            .get(Tunable::LatencyMs)
            .is_some_and(|least| least > 0 && micros / 1000 >= least)
    }
}
