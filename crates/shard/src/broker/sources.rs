//! The sequence numbers received from each process, which reveal repeated and missing messages.

use std::collections::BTreeMap;

use kvorum_core::{Mono, NodeId};

use super::backlog::RESEND_TIMEOUT;

/// Beyond this many processes, those without a stream are forgotten.
const MAX_PROCESSES: usize = 4096;

/// A peer and one of its processes.
pub(super) type Source = (NodeId, u64);

#[derive(Debug, Default)]
pub(super) struct Sources {
    /// The number of each one's next message.
    next: BTreeMap<Source, u64>,
    /// Those that have sent messages and may send more, each with the end of the wait for it if it
    /// has no stream.
    active: BTreeMap<Source, Option<Mono>>,
}

/// How a sequence number relates to those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Repeated,
    Expected,
    AfterGap,
    /// The first of a process that has published before it met this one.
    AfterUnknown,
}

impl Sources {
    /// Takes the number of a message.
    pub(super) fn on_message(&mut self, source: Source, sequence: u64) -> Order {
        self.active.entry(source).or_default();
        self.advance(source, sequence, sequence.saturating_add(1))
    }

    /// Takes the number that the next message will have, if there is one.
    pub(super) fn on_next(&mut self, source: Source, sequence: u64, is_last: bool) -> Order {
        if is_last {
            self.active.remove(&source);
        }
        self.advance(source, sequence, sequence)
    }

    /// Takes the active sources that have been without a stream for too long. Nobody can say any
    /// more what they have published meanwhile.
    pub(super) fn take_lost(
        &mut self,
        now: Mono,
        has_stream: impl Fn(Source) -> bool,
    ) -> Vec<Source> {
        if self.next.len() > MAX_PROCESSES {
            self.next.retain(|source, _| has_stream(*source));
        }
        let lost = self.active.extract_if(.., |source, deadline| {
            *deadline = (!has_stream(*source)).then(|| deadline.unwrap_or(now + RESEND_TIMEOUT));
            deadline.is_some_and(|deadline| deadline <= now)
        });
        lost.map(|(source, _)| source).collect()
    }

    /// When the next source counts as lost.
    pub(super) fn deadline(&self) -> Option<Mono> {
        self.active.values().flatten().min().copied()
    }

    fn advance(&mut self, source: Source, sequence: u64, after: u64) -> Order {
        let is_new = !self.next.contains_key(&source);
        let next = self.next.entry(source).or_insert(0);
        let order = match sequence.cmp(next) {
            std::cmp::Ordering::Greater if is_new => Order::AfterUnknown,
            std::cmp::Ordering::Less => Order::Repeated,
            std::cmp::Ordering::Equal => Order::Expected,
            std::cmp::Ordering::Greater => Order::AfterGap,
        };
        *next = after.max(*next);
        order
    }
}
