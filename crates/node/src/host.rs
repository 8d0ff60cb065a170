//! The shard and its store: the state that the shard loop owns and lends to the controller.

use std::ops::RangeInclusive;
use std::time::Duration;

use kvorum_core::{Error, Executed, Lsn, Mono, Now, Outcome, Store as _, Version};
use kvorum_replication::leaderless::quarantine::Discarded;
use kvorum_shard::{Broker, In, Out, Shard};
use kvorum_storage::{Fatal, Store, SyncDone};

use crate::recorder::Recorder;

/// By this uptime, the election guard for an ambiguous log tail has ended.
const TAIL_SETTLED_AFTER: Duration = Duration::from_secs(30);

/// Hosts the pure shard: steps it against the store and buffers its outputs.
pub(crate) struct Host {
    /// `None` until bootstrap is complete.
    shard: Option<Shard>,
    /// Sessions use it before there is a shard.
    broker: Broker,
    store: Store,
    outputs: Vec<Out>,
    durable: Lsn,
    recorder: Recorder,
}

impl Host {
    pub(crate) fn new(store: Store, broker: Broker, recorder: Recorder) -> Host {
        Host { shard: None, broker, durable: store.durable(), store, outputs: Vec::new(), recorder }
    }

    /// Installs the shard once the cluster is known.
    pub(crate) fn install(&mut self, now: Now, shard: Shard) {
        self.shard = Some(shard.with_broker(self.broker.clone()));
        self.step(now, In::Durable(self.durable));
    }

    /// Steps the shard. Before bootstrap the input is dropped, which is safe: frames and durable
    /// records have no meaning yet.
    #[inline]
    pub(crate) fn step(&mut self, now: Now, input: In) {
        if let Some(shard) = &mut self.shard {
            shard.step(now, input, &mut self.store, &mut self.outputs);
        }
    }

    /// Fires the shard's expired timers and has it close one frame per peer.
    pub(crate) fn end_of_turn(&mut self, now: Now) {
        let Some(shard) = &mut self.shard else { return };
        if shard.next_deadline().is_some_and(|at| at <= now.mono) {
            shard.step(now, In::Deadline, &mut self.store, &mut self.outputs);
        }
        shard.end_of_turn(now, &mut self.store, &mut self.outputs);
    }

    /// Takes the shard's outputs, if there are any.
    ///
    /// # Errors
    /// [`Fatal`] if an index read failed: the outputs may depend on keys that only looked absent,
    /// so none of them may leave the node.
    pub(crate) fn take_outputs(&mut self) -> Result<Option<Vec<Out>>, Fatal> {
        self.store.check_reads()?;
        Ok((!self.outputs.is_empty()).then(|| std::mem::take(&mut self.outputs)))
    }

    /// Returns the drained output buffer for reuse.
    pub(crate) fn recycle(&mut self, mut drained: Vec<Out>) {
        // Handling an output may have stepped the shard again.
        drained.append(&mut self.outputs);
        self.outputs = drained;
    }

    /// Completes a WAL sync and returns the number of records that it made durable.
    pub(crate) fn complete_sync(&mut self, done: SyncDone) -> Result<u64, Fatal> {
        let before = self.durable;
        self.durable = self.store.complete(done)?;
        Ok(self.durable.0.saturating_sub(before.0))
    }

    /// Syncs everything that is still unwritten, on this thread, and closes the log.
    pub(crate) fn close(mut self, now: Mono) -> Result<(), Fatal> {
        self.store.check_reads()?;
        while let Some(job) = self.store.seal().or_else(|| self.store.settle()) {
            self.store.complete(job.run())?;
        }
        if self.store.has_ambiguous_tail() && now < Mono(0) + TAIL_SETTLED_AFTER {
            // The next start inherits the doubt, or a quick restart would skip the election guard.
            return Ok(());
        }
        self.store.close()
    }

    /// Records and bytes in quarantine; `None` before bootstrap.
    pub(crate) fn quarantined(&mut self) -> Option<(u64, usize)> {
        Some(self.shard.as_mut()?.quarantined(&mut self.store))
    }

    /// Drops records from quarantine; `None` before bootstrap.
    pub(crate) fn discard(
        &mut self,
        versions: &RangeInclusive<Version>,
    ) -> Option<Outcome<Discarded>> {
        let discarded = self.shard.as_mut()?.discard(&mut self.store, versions);
        Some(discarded.map_err(|_| Error::Overloaded { what: "the log", executed: Executed::No }))
    }

    /// The durable LSN as of the last sync.
    pub(crate) const fn durable(&self) -> Lsn {
        self.durable
    }

    pub(crate) const fn shard(&self) -> Option<&Shard> {
        self.shard.as_ref()
    }

    pub(crate) const fn shard_mut(&mut self) -> Option<&mut Shard> {
        self.shard.as_mut()
    }

    pub(crate) const fn broker(&self) -> &Broker {
        &self.broker
    }

    pub(crate) const fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) const fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    /// Statistics of the requests that the shard has answered.
    pub(crate) const fn recorder(&mut self) -> &mut Recorder {
        &mut self.recorder
    }
}
