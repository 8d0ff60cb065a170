//! A test double for strong keyspaces: the real state machine over an in-memory store, without
//! replication. Requests complete at once.

use std::ops::RangeInclusive;

use kvorum_commands::{ApplyContext, ReadError, Reader, StateMachine, command_version};
use kvorum_core::{Error, Hlc, Op, Outcome, Reply, Request, Slot};

use crate::memory_store::MemoryStore;
use crate::raft::log::Command;
use crate::raft::options::Limits;

/// An unreplicated strong keyspace.
#[derive(Debug, Default)]
pub struct Solo {
    store: MemoryStore,
    clock: Hlc,
}

impl Solo {
    /// Does what a request asks, at a time in milliseconds since 1970. A scan or a count is about
    /// the slots that are given.
    ///
    /// # Errors
    /// What the replicas of a partition would answer.
    pub fn run(
        &mut self,
        request: &Request,
        slots: &RangeInclusive<Slot>,
        wall_ms: u64,
    ) -> Outcome<Reply> {
        if let Op::Txn(txn) = &request.op {
            let mut keys = txn.keys().map(|key| Slot::of(key));
            let first = keys.next().ok_or(Error::invalid("the transaction is empty"))?;
            if keys.any(|slot| slot != first) {
                return Err(Error::CrossSlot);
            }
        }
        if !request.op.is_write() {
            let store = &mut self.store;
            let mut reader = Reader { store, slots, time_ms: wall_ms, wall_ms };
            return match reader.answer(request) {
                Ok(outcome) => outcome,
                Err(ReadError::LogTimeBehind | ReadError::Corrupted(_)) => {
                    Err(Error::invalid("the in-memory store is corrupt"))
                }
            };
        }
        let command = Command::new(request.keyspace, None, None, request.op.clone())
            .ok_or(Error::invalid("this is not a write"))?;
        self.clock = self.clock.next().max(Hlc::from_wall_ms(wall_ms));
        let mut machine = StateMachine::default();
        let context = ApplyContext {
            version: command_version(self.clock, 0),
            time_ms: wall_ms,
            max_bytes: Limits::SERVER.max_write_bytes,
            majority: 2,
        };
        let done = machine
            .apply(&mut self.store, command.keyspace, &command.operation, context)
            .map_err(|_| Error::invalid("the in-memory store is corrupt"));
        machine.commit(Vec::new(), &mut self.store);
        self.store.sync();
        done
    }
}
