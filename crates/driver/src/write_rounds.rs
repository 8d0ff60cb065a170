//! Group commit across partitions: under load, a node passes on its clients' writes in rounds.
//!
//! Each partition alone sees too few writes to batch them, and the leaders drift out of phase. Writes that
//! start together share their frames and syncs on every node. So while a large round is in flight, further
//! writes wait for it, and then briefly for its clients to write again. Nothing else ever waits here.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_core::{Layout, Mode, Mono, Op, Request};
use kvorum_replication::Ticket;
use kvorum_replication::raft::GroupCommit;

use crate::backlog::{Caller, QueuedRequest, weight};

/// With fewer writes in flight, waiting would add latency and save little.
const MIN_WRITES: usize = 8;
/// So many bytes fill a round.
const MAX_BYTES: usize = 256 << 10;
/// The longest wait for a round.
const WINDOW: Duration = Duration::from_millis(20);
/// It is also at most this multiple of the time to the first answer.
const SPREAD: u32 = 4;
/// After so many rounds in a row have taken longer, some partitions are distant or down. Writes then do
/// not wait for a while.
const MAX_LATE_ROUNDS: u32 = 2;
const PAUSE: Duration = Duration::from_millis(500);

/// The writes that wait for the next round, and those of the last.
#[derive(Debug)]
pub(crate) struct WriteRounds<C> {
    waiting: Vec<QueuedRequest<C>>,
    bytes: usize,
    senders: BTreeSet<Option<u64>>,
    /// The unanswered writes of the last round, and how many it had.
    in_flight: BTreeSet<Ticket>,
    size: usize,
    started: Mono,
    timing: GroupCommit,
    late_rounds: u32,
    paused_until: Option<Mono>,
}

/// Whether a request is a plain write to a sharded strong keyspace. Other requests may take long.
pub(crate) fn joins_round(request: &Request, layout: &Layout) -> bool {
    let is_plain = |op: &Op| matches!(op, Op::Put { .. } | Op::Delete { .. });
    request.op.parts().first().is_some_and(is_plain)
        && layout.is_sharded(request.keyspace)
        && layout.keyspace(request.keyspace).is_some_and(|one| one.mode == Mode::Strong)
}

impl<C: Caller> WriteRounds<C> {
    pub(crate) fn new() -> WriteRounds<C> {
        WriteRounds {
            waiting: Vec::new(),
            bytes: 0,
            senders: BTreeSet::new(),
            in_flight: BTreeSet::new(),
            size: 0,
            started: Mono(0),
            timing: GroupCommit::default(),
            late_rounds: 0,
            paused_until: None,
        }
    }

    pub(crate) fn push(&mut self, write: QueuedRequest<C>) {
        self.bytes += weight(&write.request);
        self.senders.insert(write.caller.sender());
        self.waiting.push(write);
    }

    /// Whether a request of this caller would overtake one of its writes.
    pub(crate) fn holds_write_of(&self, caller: &C) -> bool {
        self.senders.contains(&caller.sender())
    }

    /// When the waiting writes start, if there are any. Zero means at once.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        if self.waiting.is_empty() {
            return None;
        }
        let is_busy = !self.in_flight.is_empty() && self.size + self.waiting.len() >= MIN_WRITES;
        let until = self.timing.waits_until(Mono(0), is_busy, self.waiting.len());
        Some(
            until
                .filter(|_| self.bytes < MAX_BYTES && self.paused_until.is_none())
                .unwrap_or_default(),
        )
    }

    /// Starts a round, and returns its writes.
    pub(crate) fn start(&mut self, now: Mono) -> impl Iterator<Item = QueuedRequest<C>> {
        self.paused_until.take_if(|until| *until <= now);
        let has_timed_out = self.deadline().is_some_and(|at| at > Mono(0) && at <= now);
        self.late_rounds += u32::from(has_timed_out && !self.in_flight.is_empty());
        if self.late_rounds >= MAX_LATE_ROUNDS {
            self.late_rounds = 0;
            self.paused_until = Some(now + PAUSE);
        }
        self.timing.proposed(now, self.waiting.len(), WINDOW);
        self.in_flight.clear();
        self.senders.clear();
        self.size = 0;
        self.started = now;
        self.bytes = 0;
        self.waiting.drain(..)
    }

    /// A write of the round has reached the shard.
    pub(crate) fn submitted(&mut self, ticket: Ticket) {
        self.in_flight.insert(ticket);
        self.size += 1;
    }

    /// Takes the tickets of the requests that a turn has answered.
    pub(crate) fn answered(&mut self, tickets: impl Iterator<Item = Ticket>, now: Mono) {
        if self.in_flight.is_empty() {
            return;
        }
        let had_no_answer = self.in_flight.len() == self.size;
        for ticket in tickets {
            self.in_flight.remove(&ticket);
        }
        if had_no_answer && self.in_flight.len() < self.size {
            self.timing.proposed(
                self.started,
                self.size,
                WINDOW.min(SPREAD * now.since(self.started)),
            );
        }
        // A slow partition does not hold back the others.
        if self.in_flight.len() <= self.size / 8 {
            self.in_flight.clear();
            // Those that were answered first may be waiting again already.
            self.timing.answered(now, self.size, 0, WINDOW);
            self.late_rounds = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::{Identity, KeyspaceId};

    use super::*;

    struct Client(u64);

    impl Caller for Client {
        fn connection(&self) -> Option<u64> {
            Some(self.0)
        }
    }

    const AT_ONCE: Option<Mono> = Some(Mono(0));

    fn push(rounds: &mut WriteRounds<Client>, clients: std::ops::Range<u64>) {
        for client in clients {
            let request = Request {
                identity: Identity::ANONYMOUS,
                keyspace: KeyspaceId::DEFAULT,
                op: Op::Delete { key: "k".into() },
                consistency: None,
                min_version: None,
                key: None,
                deadline: Mono(0),
                layout_version: Request::CURRENT_LAYOUT,
            };
            rounds.push(QueuedRequest { caller: Client(client), request, arrived: Mono(0) });
        }
    }

    fn start(rounds: &mut WriteRounds<Client>, now: Mono) {
        let writes: Vec<_> = rounds.start(now).collect();
        writes.iter().for_each(|write| rounds.submitted(Ticket(write.caller.0)));
    }

    #[test]
    fn few_writers_never_wait() {
        let rounds = &mut WriteRounds::new();
        for client in 0..20 {
            push(rounds, client..client + 3);
            assert_eq!(rounds.deadline(), AT_ONCE);
            start(rounds, Mono(client));
        }
    }

    #[test]
    fn writes_wait_for_a_large_round_and_its_clients_but_not_for_stragglers() {
        let rounds = &mut WriteRounds::new();
        push(rounds, 0..16);
        start(rounds, Mono(1000));
        push(rounds, 16..17);
        assert_eq!(rounds.deadline(), Some(Mono(1000) + WINDOW));
        assert!(rounds.holds_write_of(&Client(16)) && !rounds.holds_write_of(&Client(0)));
        rounds.answered([Ticket(0)].into_iter(), Mono(2000));
        assert_eq!(rounds.deadline(), Some(Mono(5000)));
        rounds.answered((1..14).map(Ticket), Mono(3000));
        assert_eq!(rounds.deadline(), Some(Mono(5000)));
        push(rounds, 0..13);
        assert_eq!(rounds.deadline(), AT_ONCE);
    }

    #[test]
    fn full_round_does_not_wait() {
        let rounds = &mut WriteRounds::new();
        push(rounds, 0..16);
        start(rounds, Mono(1000));
        push(rounds, 16..1100);
        assert_eq!(rounds.deadline(), AT_ONCE);
    }

    #[test]
    fn slow_partitions_pause_the_waiting() {
        let rounds = &mut WriteRounds::new();
        let mut now = Mono(0);
        for _ in 0..10 {
            push(rounds, 0..16);
            now = now.max(rounds.deadline().unwrap());
            start(rounds, now);
        }
        assert_eq!(now, Mono(0) + MAX_LATE_ROUNDS * WINDOW);
    }
}
