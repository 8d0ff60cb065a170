//! The coordinator of a count at a level above ONE.
//!
//! If a quorum has the same digest as this replica, its own count is that of the quorum. Writes in flight
//! make digests differ for a moment, so they are compared a few times. If they go on differing, the keys
//! are counted by a scan, which merges the replicas' pages.

use kvorum_core::{Consistency, Cursor, Error, Executed, KeyspaceId, Mono, NodeId, Outcome, Store};

use super::coordinator::{Client, Coordinator, Progress};
use super::options::Options;
use super::scan::Scan;
use crate::message::Message;
use crate::quorum::Rule;

/// How often each member is asked for its digest.
const ROUNDS: u8 = 8;

/// A count that waits for digests.
#[derive(Debug)]
pub(super) struct Comparison {
    client: Client,
    keyspace: KeyspaceId,
    consistency: Consistency,
    rule: Rule,
    /// This replica and the members that had the same digest.
    agreeing: Vec<NodeId>,
    /// The members that are asked, each with its round and this replica's digest when it was.
    asked: Vec<(NodeId, u8, u64)>,
}

impl Comparison {
    /// Asks the other members. `None` if the count of this replica will do.
    ///
    /// # Errors
    /// Not executed: too few members can be asked.
    pub(super) fn start(
        at: &mut Coordinator<'_, '_>,
        client: Client,
        keyspace: KeyspaceId,
        consistency: Consistency,
    ) -> Outcome<Option<Comparison>> {
        let rule = at.options.complete_quorum(consistency);
        let me = at.ctx.me;
        if consistency == Consistency::One || rule.is_met(at.options.set([me])) {
            return Ok(None);
        }
        at.require(rule)?;
        if !at.ctx.peers.has_new_formats() {
            return Ok(None);
        }
        let mut comparison = Comparison {
            client,
            keyspace,
            consistency,
            rule,
            agreeing: vec![me],
            asked: Vec::new(),
        };
        for (node, ()) in at.seats(|| ()) {
            if node != me && at.can_ask(node) {
                comparison.ask(at, node, 1);
            }
        }
        Ok(Some(comparison))
    }

    pub(super) const fn client(&self) -> Client {
        self.client
    }

    pub(super) const fn wake(&self) -> Mono {
        self.client.deadline
    }

    /// Takes a member's digest, or the news that none will come. Returns the scan that takes over, if any.
    pub(super) fn on_digest(
        &mut self,
        at: &mut Coordinator<'_, '_>,
        from: NodeId,
        theirs: Option<u64>,
    ) -> (Progress, Option<Scan>) {
        let Some((_, round, earlier)) = self.asked.extract_if(.., |one| one.0 == from).next()
        else {
            return (Progress::Wait, None);
        };
        let mut differs = false;
        match theirs {
            Some(theirs)
                if [earlier, digest(at.options, at.ctx.store, self.keyspace)].contains(&theirs) =>
            {
                self.agreeing.push(from);
            }
            Some(_) if round < ROUNDS => self.ask(at, from, round + 1),
            Some(_) => differs = true,
            None => {}
        }
        if self.rule.is_met(at.options.set(self.agreeing.iter().copied())) {
            return (Progress::Count(self.client, self.keyspace), None);
        }
        if !differs && !self.asked.is_empty() {
            return (Progress::Wait, None);
        }
        let from = Cursor::start_of(*at.options.slots.start());
        match Scan::count(at, self.client, self.keyspace, from, self.consistency) {
            Ok(scan) => (Progress::Wait, Some(scan)),
            Err(error) => (at.reply(self.client, Err(error)), None),
        }
    }

    /// The client waits no longer.
    pub(super) fn on_wake(&self, at: &mut Coordinator<'_, '_>) -> Progress {
        let (acked, need) = self.rule.tally(at.options.set(self.agreeing.iter().copied()));
        at.reply(self.client, Err(Error::Timeout { need, acked, executed: Executed::No }))
    }

    fn ask(&mut self, at: &mut Coordinator<'_, '_>, node: NodeId, round: u8) {
        self.asked.push((node, round, digest(at.options, at.ctx.store, self.keyspace)));
        at.send(node, Message::Digest { op: at.op, keyspace: self.keyspace });
    }
}

/// Equal on replicas with the same records. The sum alone is zero until digests have their seed.
pub(super) fn digest(options: &Options, store: &dyn Store, keyspace: KeyspaceId) -> u64 {
    let first = *options.slots.start();
    let last = *options.slots.end();
    store.sum(keyspace, first, last).wrapping_add(store.live(keyspace, first, last))
}
