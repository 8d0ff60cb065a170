//! Orders log writes before the votes and acknowledgements that depend on them.

use std::collections::VecDeque;

use kvorum_core::{Change, Lsn, NodeId, Refused, Store, mutated};

use crate::raft::Mutation;
use crate::raft::options::Options;
use crate::{Context, Durability, Message};

/// Bytes of changes that are committed to the store at once.
const COMMIT_BYTES: usize = 1 << 20;

/// A queue of store writes, and of the effects that must wait until those are durable.
pub(crate) struct LogWriter {
    queue: VecDeque<Task>,
    /// The LSN of the last commit.
    written: Option<Lsn>,
    /// Counts restarts of consensus, so that syncs requested before one are ignored after it.
    incarnation: u64,
}

enum Task {
    Write(Vec<Change>),
    Send(Durability, Vec<(NodeId, Message)>),
    Notify(Durability, u64),
}

impl LogWriter {
    /// The writer of a replica whose initial state, if new, was committed at `written`.
    pub(crate) const fn resume(written: Option<Lsn>, incarnation: u64) -> LogWriter {
        LogWriter { queue: VecDeque::new(), written, incarnation }
    }

    pub(crate) const fn written(&self) -> Option<Lsn> {
        self.written
    }

    pub(crate) const fn incarnation(&self) -> u64 {
        self.incarnation
    }

    pub(crate) const fn next_incarnation(&mut self) {
        self.incarnation += 1;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn has_pending_writes(&self) -> bool {
        self.queue.iter().any(|task| matches!(task, Task::Write(_)))
    }

    /// Queues changes that may be split over several commits: every prefix must be consistent.
    pub(crate) fn write(&mut self, all: Vec<Change>, store: &dyn Store) {
        let most = COMMIT_BYTES.min(store.max_commit_bytes());
        let mut changes: Vec<Change> = Vec::new();
        let mut bytes = 0;
        for change in all {
            bytes += change.weight();
            if bytes > most && !changes.is_empty() {
                self.queue.push_back(Task::Write(std::mem::take(&mut changes)));
                bytes = change.weight();
            }
            changes.push(change);
        }
        if !changes.is_empty() {
            self.queue.push_back(Task::Write(changes));
        }
    }

    /// Queues changes that must go into one commit.
    pub(crate) fn write_atomic(&mut self, changes: Vec<Change>) {
        self.queue.push_back(Task::Write(changes));
    }

    /// Sends messages once everything queued so far is durable.
    pub(crate) fn send_when(&mut self, until: Durability, messages: Vec<(NodeId, Message)>) {
        self.queue.push_back(Task::Send(until, messages));
    }

    /// Requests an [`Input::Durable`](crate::Input::Durable) for the `Ready` with this number.
    pub(crate) fn notify_when(&mut self, until: Durability, number: u64) {
        self.queue.push_back(Task::Notify(until, sync_token(self.incarnation, number)));
    }

    /// The number of the `Ready` that a completed sync has made durable.
    pub(crate) fn synced(&self, token: u64) -> Option<u64> {
        ready_number(self.incarnation, token)
    }

    /// Drains the queue. Stops at a commit that the store refuses.
    pub(crate) fn flush(
        &mut self,
        options: &Options,
        ctx: &mut Context<'_>,
    ) -> Result<(), Refused> {
        while let Some(task) = self.queue.pop_front() {
            let after = self.written.filter(|_| !mutated!(options, Mutation::PromiseBeforeDurable));
            match task {
                Task::Write(changes) => match ctx.store.commit(&changes) {
                    Ok(lsn) => self.written = Some(lsn),
                    Err(refused) => {
                        self.queue.push_front(Task::Write(changes));
                        return Err(refused);
                    }
                },
                Task::Send(until, messages) => {
                    for (to, message) in messages {
                        ctx.out.send_when(until, after, to, message);
                    }
                }
                Task::Notify(until, number) => ctx.out.notify_when(until, after, number),
            }
        }
        Ok(())
    }
}

/// A token has the number of the `Ready` in its low bits, and the replica's incarnation above them.
/// 52 bits last 142 years at a million turns per second. The incarnation may wrap, since it only
/// tells apart writes that are in flight together.
const INCARNATION_SHIFT: u32 = 52;
const READY_MASK: u64 = (1 << INCARNATION_SHIFT) - 1;

/// The token that [`crate::Input::Durable`] returns once a `Ready` is persisted.
const fn sync_token(incarnation: u64, ready_number: u64) -> u64 {
    incarnation << INCARNATION_SHIFT | ready_number
}

/// The number of the `Ready` in a token, unless an earlier incarnation issued it.
fn ready_number(incarnation: u64, token: u64) -> Option<u64> {
    (token & !READY_MASK == incarnation << INCARNATION_SHIFT).then_some(token & READY_MASK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_tokens_round_trip_for_large_counters() {
        let century = 100 * 365 * 86_400 * 1_000_000;
        for incarnation in [0, 4095, 4096, 1 << 24, 1 << 40] {
            for number in [1, 1 << 40, century] {
                let token = sync_token(incarnation, number);
                assert_eq!(ready_number(incarnation, token), Some(number));
                assert_eq!(ready_number(incarnation + 1, token), None);
            }
        }
    }
}
