//! A keyspace that is created, dropped and restored repeatedly under one name. Each key is written once.

use kvorum_core::{KeyspaceId, Mono, Slot};
use kvorum_replication::Ticket;

use crate::checkers::{Property, Violation};
use crate::clients::DEADLINE;
use crate::recovery::Recovery;
use crate::values::Probe;
use crate::world::World;

pub(super) const NAME: &str = "scratch";

#[derive(Debug)]
pub(super) struct ScratchWrite {
    keyspace: KeyspaceId,
    probe: Probe,
    ticket: Ticket,
    invoked: Mono,
}

impl World {
    pub(super) fn write_scratch_keyspace(&mut self) {
        let Some(keyspace) = self.layout.keyspace_named(NAME).map(|keyspace| keyspace.id) else {
            return;
        };
        for _ in 0..4 {
            let host = self.any_server();
            let probe = Probe::new(self.operator.scratch.len(), 20, 0);
            let ticket = self.send(host, keyspace, probe.put(), DEADLINE);
            self.operator.scratch.push(ScratchWrite { keyspace, probe, ticket, invoked: self.now });
        }
    }

    /// Reads back all acknowledged writes since the keyspace was last created.
    pub(crate) fn check_scratch_keyspace(&mut self) -> Result<(), Violation> {
        self.check_discarded()?;
        for (turn, write) in std::mem::take(&mut self.operator.scratch).into_iter().enumerate() {
            let ScratchWrite { keyspace, probe, ticket, invoked } = write;
            let excuses = |recovery: &Recovery| {
                invoked <= recovery.at() && recovery.may_lose(keyspace, Slot::of(&probe.key()))
            };
            if self.layout.keyspace(keyspace).is_none()
                || !self.calls.succeeded(ticket)
                || self.operator.recoveries.iter().any(excuses)
            {
                continue;
            }
            let read = self.call(self.lasting_member(turn), keyspace, probe.get());
            if !read.as_ref().is_ok_and(|read| probe.is_in(read)) {
                return Err(Violation {
                    property: Property::NoAcknowledgedWriteLost,
                    details: format!("{:?} of {keyspace:?}: {read:?}", probe.key()),
                });
            }
        }
        Ok(())
    }
}
