//! Runs the [anti-entropy rounds](crate::rounds): takes the groups' roots, and tells them the results.

use kvorum_core::{Mode, NodeId, PartitionId};
use kvorum_replication::{Durability, Input, Peers, Root};

use super::Shard;
use crate::held::Effect;
use crate::links::Incarnation;
use crate::rounds::{PendingResult, hash_of};
use crate::turn::Turn;
use crate::wire::{Envelope, Run};

impl Shard {
    /// Begins the rounds whose time has come.
    pub(super) fn begin_rounds(&mut self, turn: &mut Turn<'_>) {
        for node in self.rounds.due(turn.now.mono) {
            if !self.begin_round(node, turn) {
                self.rounds.postpone(node, turn.now.mono);
            }
        }
    }

    /// Sends the roots of all partitions held here and there. False if that cannot be done now.
    fn begin_round(&mut self, node: NodeId, turn: &mut Turn<'_>) -> bool {
        let Some(incarnation) = self.links.incarnation(node).filter(|_| self.links.has_room(node))
        else {
            return false;
        };
        let Ok(after) = turn.store.commit(&[]) else { return false };
        let layout = self.layout().version();
        let roots = self.roots_with(node, turn);
        for envelope in self.rounds.begin(node, &roots, layout, turn.now.mono) {
            self.when_durable(
                Durability::Proved,
                Some(after),
                0,
                Effect::Peer { to: node, incarnation, envelope },
                turn,
            );
        }
        true
    }

    /// The leaderless partitions that this node and another one hold, and their roots.
    fn roots_with(&self, node: NodeId, turn: &Turn<'_>) -> Vec<(PartitionId, Option<Root>)> {
        let layout = self.layout();
        let eventual = layout.keyspaces().iter().filter(|ks| ks.mode == Mode::Eventual);
        let eventual: Vec<u16> = eventual.map(|keyspace| keyspace.placement).collect();
        let shared = layout.assignments().filter(|(partition, one)| {
            eventual.contains(&partition.placement)
                && one.current.contains(&node)
                && one.current.contains(&self.options.me)
        });
        shared.map(|(partition, _)| (partition, self.root(partition, turn))).collect()
    }

    fn root(&self, partition: PartitionId, turn: &Turn<'_>) -> Option<Root> {
        self.groups.root(self.groups.index(partition)?, turn.store)
    }

    /// Takes the roots of another node.
    pub(super) fn on_roots(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        (round, layout): (u64, u64),
        runs: &[Run],
        turn: &mut Turn<'_>,
    ) {
        // Who holds what must be the same, or the numbers mean something else.
        if layout != self.layout().version() {
            return;
        }
        let Ok(after) = turn.store.commit(&[]) else { return };
        let mut equal = Vec::new();
        for run in runs {
            for (number, hash) in (u32::from(run.first.number)..).zip(&run.hashes) {
                let Ok(number) = u16::try_from(number) else { return };
                let partition = PartitionId { number, ..run.first };
                if !self.layout().replicas(partition).contains(&from) {
                    return;
                }
                let root = self.root(partition, turn).filter(|root| hash_of(Some(*root)) == *hash);
                equal.push((partition, root.map(|root| root.fence)));
            }
        }
        let bits = equal.iter().map(|(_, fence)| fence.is_some()).collect();
        let result = self.rounds.result(turn.now.mono, equal);
        self.when_durable(
            Durability::Proved,
            Some(after),
            0,
            Effect::Compared { with: from, incarnation, result },
            turn,
        );
        let envelope = Envelope::RootsCompared { round, equal: bits };
        self.when_durable(
            Durability::Proved,
            Some(after),
            0,
            Effect::Peer { to: from, incarnation, envelope },
            turn,
        );
    }

    /// Takes the answer to roots that were sent.
    pub(super) fn on_roots_compared(
        &mut self,
        from: NodeId,
        round: u64,
        equal: &[bool],
        turn: &mut Turn<'_>,
    ) {
        if let Some(result) = self.rounds.on_answer(from, round, equal) {
            self.tell_compared(from, result, turn);
        }
    }

    /// Tells the replicas here what a round has shown.
    pub(super) fn tell_compared(
        &mut self,
        with: NodeId,
        result: PendingResult,
        turn: &mut Turn<'_>,
    ) {
        if !self.rounds.is_current(&result) {
            return;
        }
        for (partition, equal) in result.equal {
            if let Some(group) = self.groups.index(partition) {
                let compared = Input::Compared { with, taken: result.taken, equal };
                self.handle(group, compared, 0, turn);
            }
        }
    }
}
