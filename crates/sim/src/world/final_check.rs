//! The final check: after all faults have healed, every node serves and no data is lost.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_control::NodeState;
use kvorum_core::Mode;

use super::{Event, World};
use crate::checkers::{Property, Violation};
use crate::host::Host;
use crate::node::Node;
use crate::trace;

/// How long the world is left alone before the final check.
const SETTLE: Duration = Duration::from_secs(20);
/// How often clients try one of the last operations on a strong object.
const LOOKS: usize = 3;
/// How long after one try the next one comes, in microseconds: longer than an operation may take.
const LOOK_MICROS: u64 = 1_000_000;

impl World {
    /// The final check: everything serves, and nothing is lost.
    pub(super) fn final_check(&mut self) {
        // A dead member is a fault that lasts until the operator has removed it.
        let repaired = self.await_cluster(|world| {
            let dead = world.dead_member()?;
            Some(format!("dead node {dead} stays a member: {:?}", world.unsettled()))
        });
        self.run_for(SETTLE);
        if self.set_divided_clocks() {
            self.run_for(SETTLE);
        }
        self.look();
        if let Err(Violation { property, details }) =
            repaired.and_then(|()| self.settle()).and_then(|()| self.check_scratch_keyspace())
        {
            self.violated(property, details);
        }
        if let Err(details) = self.await_sweep() {
            self.violated(Property::PagesHaveOwners, details);
        }
        self.await_readers();
        self.end();
    }

    /// Clocks of which no majority agrees are a fault that lasts until the operator sets them. An even
    /// number of nodes has no median to fall back on. Returns whether they were set.
    fn set_divided_clocks(&mut self) -> bool {
        let clocks = || self.members().map(|host| host.clock_error_ms(self.now));
        let divided = clocks().any(|error_ms| 2 * error_ms > kvorum_core::limits::MAX_SKEW_MS)
            && !self
                .members()
                .filter_map(Host::shard)
                .any(kvorum_shard::Shard::is_clock_synchronized);
        if divided {
            self.watch_clocks();
            self.hosts.iter_mut().for_each(|host| (host.offset_ms, host.drift_ppm) = (0, 0));
        }
        divided
    }

    fn look(&mut self) {
        self.healed = Some(self.now);
        let whole = |host: &Host| host.node.as_ref().is_some_and(Node::is_whole);
        let lacking = self.members().find(|host| !whole(host));
        if let Some(host) = lacking {
            let details = format!("node {} does not serve all it holds", host.id);
            self.violated(Property::RecoversAfterHealing, details);
        }
        self.incomplete = self.member_indexes().into_iter().collect();
        // One after the other: all at once would be more than a short queue holds.
        let keys = self.clients.keys();
        let objects = self.strong.objects();
        for (key, wait) in (0..keys).zip((0..).step_by(10_000)) {
            self.after(wait, Event::LookAt { key });
        }
        let all = LOOKS as u64 * LOOK_MICROS;
        let writing = objects as u64 * 10_000 + all;
        for (object, wait) in (0..objects).zip((0..).step_by(10_000)) {
            let look = |write| Event::LookAtStrong { object, write, earlier: 0 };
            self.after(wait, look(true));
            self.after(writing + wait, look(false));
        }
        self.run_for(Duration::from_micros(all + writing + keys.max(objects) as u64 * 10_000));
    }

    /// Looks whether nodes hold all they should. Not once and at the same time at all of them: what a
    /// disk has lost may be found at any moment, and the partition is rebuilt then.
    pub(super) fn look_at_nodes(&mut self) {
        let hosts = &self.hosts;
        let rebuilds = |host: &Host| !host.retired && host.node.as_ref().is_none_or(Node::rebuilds);
        self.incomplete.retain(|&host| hosts.get(host).is_some_and(rebuilds));
        let hinting = |host: &Host| Some((host.id, host.node.as_ref()?.too_many_hints()?));
        if let Some((id, what)) = hosts.iter().find_map(hinting) {
            self.violated(Property::HintsAreBounded, format!("node {id} remembers {what}"));
        }
    }

    pub(super) fn look_at(&mut self, key: usize) {
        let turn = self.rng.index(self.hosts.len());
        let host = self.lasting_member(turn);
        let (ticket, request) = self.clients.look(key, host, self.now);
        self.request(host, ticket, request);
    }

    /// Looks as a client does, which tries again what failed: it may be this look that finds a
    /// value that the disk has lost, for which a leader gives up its replica.
    pub(super) fn look_at_strong(&mut self, object: usize, write: bool, earlier: usize) {
        if earlier > 0 && !self.strong.look_failed(object, write) {
            return;
        }
        // Each node in turn, and another one for the read than for the write.
        let host = self.lasting_member(object + usize::from(!write) + earlier);
        let (ticket, request) = self.strong.look(object, host, write, self.now);
        self.trace.note(self.now, || {
            let request = trace::request(&request);
            format!("last look {} at host {host}: {request}", ticket.0)
        });
        let earlier = earlier + 1;
        if earlier < LOOKS {
            self.after(LOOK_MICROS, Event::LookAtStrong { object, write, earlier });
        }
        self.request(host, ticket, request);
    }

    /// The members in turn, except those that stop once they are drained.
    pub(crate) fn lasting_member(&self, turn: usize) -> usize {
        let nodes = &self.versions.newest().nodes;
        let lasting = self.members().filter(|host| {
            nodes.get(&host.id).is_none_or(|node| node.state != NodeState::Removing)
        });
        lasting.cycle().nth(turn).map_or(0, |host| self.host_of(host.id))
    }

    /// The end: no node has been rebuilding all the time, and all replicas of a partition hold the
    /// same.
    fn end(&mut self) {
        let incomplete = self.incomplete.first().and_then(|host| self.hosts.get(*host));
        if let Some(id) = incomplete.map(|host| host.id) {
            let details = format!("node {id} goes on rebuilding a partition");
            self.violated(Property::RecoversAfterHealing, details);
        }
        for keyspace in self.layout.keyspaces().to_vec() {
            if keyspace.mode == Mode::Strong {
                let compare = |id| self.compare_replicas(id, &BTreeSet::new());
                if let Err(details) = keyspace.id.with_pages().try_for_each(compare) {
                    self.violated(Property::StrongRecoversAfterHealing, details);
                }
                continue;
            }
            let lost = self.lost_keys(keyspace.id);
            let sums = self.recompute_sums(keyspace.id);
            if let Err(details) = sums.and_then(|()| self.compare_replicas(keyspace.id, &lost)) {
                self.violated(Property::ReplicasConverge, details);
            }
            self.clients.lose(&lost);
        }
    }
}
