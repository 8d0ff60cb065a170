//! A test double for strong keyspaces: the real command semantics over an in-memory store, without
//! replication. Requests complete at once.

use std::ops::RangeInclusive;

use kvorum_commands::{
    Deletions, Environment, Evaluation, Overlay, Reader, Runtime, command_version, ends_batch,
};
use kvorum_core::memory_store::MemoryStore;
use kvorum_core::{
    Change, Error, Hlc, KeyspaceId, Op, Outcome, Reply, Request, SLOTS, Slot, Store, WriteBatch,
};

use crate::raft::options::Limits;

/// An unreplicated strong keyspace.
#[derive(Debug)]
pub struct Solo {
    store: MemoryStore,
    deletions: Deletions,
    clock: Hlc,
    runtime: Runtime,
}

impl Default for Solo {
    fn default() -> Solo {
        let deletions = Deletions::new(Hlc::default(), Limits::SERVER.deletions, 0);
        Solo {
            store: MemoryStore::default(),
            deletions,
            clock: Hlc::default(),
            runtime: Runtime::default(),
        }
    }
}

impl Solo {
    /// Does what a request asks, at a time in milliseconds since 1970. Scans, counts and flushes
    /// cover `slots`. A transaction may span slots if these are all slots.
    ///
    /// # Errors
    /// What the replicas of a partition would answer.
    pub fn run(
        &mut self,
        request: &Request,
        slots: &RangeInclusive<Slot>,
        wall_ms: u64,
    ) -> Outcome<Reply> {
        self.clock = self.clock.max(Hlc::from_wall_ms(wall_ms));
        let Op::Batch(ops) = &request.op else {
            return self.run_op(request.keyspace, &request.op, slots);
        };
        let mut replies = Vec::new();
        let mut bytes = 0;
        for op in ops.iter() {
            match self.run_op(request.keyspace, op, slots) {
                Ok(reply) => {
                    bytes += reply.weight();
                    replies.push(reply);
                }
                Err(error) if replies.is_empty() => return Err(error),
                Err(_) => break,
            }
            if ends_batch(&replies, bytes) {
                break;
            }
        }
        Ok(Reply::Batch(replies))
    }

    fn run_op(
        &mut self,
        keyspace: KeyspaceId,
        op: &Op,
        slots: &RangeInclusive<Slot>,
    ) -> Outcome<Reply> {
        if let Op::Txn(txn) = op {
            let mut keys = txn.keys().map(|key| Slot::of(key));
            let first = keys.next().ok_or(Error::invalid("the transaction is empty"))?;
            let sharded = slots.end().get() - slots.start().get() + 1 < SLOTS;
            if sharded && keys.any(|slot| slot != first) {
                return Err(Error::CrossSlot);
            }
        }
        let Solo { store, deletions, clock, runtime } = self;
        let environment = Environment::new(runtime);
        if !op.is_write() {
            let mut reader = Reader {
                store,
                slots,
                deletions,
                clock: *clock,
                wall_ms: clock.wall_ms(),
                environment,
            };
            return reader
                .answer(keyspace, op)
                .map_err(|error| Error::invalid(format!("{error:?}")))?;
        }
        *clock = clock.next();
        let overlay = &mut Overlay::default();
        let mut effects = Vec::new();
        let version = command_version(*clock, 0);
        let max_bytes = Limits::SERVER.max_write_bytes;
        let reply = Evaluation {
            store,
            overlay,
            deletions,
            slots,
            version,
            max_bytes,
            majority: 2,
            wall_ms: 0,
            environment,
        }
        .run(keyspace, op)?;
        overlay.take_effects(&mut effects);
        let batch = WriteBatch::decode(effects.into()).map_err(|error| Error::invalid(error.0))?;
        deletions.record(&batch);
        store.commit(&[Change::apply(batch)]).map_err(Error::no_room)?;
        store.sync();
        Ok(reply)
    }
}
