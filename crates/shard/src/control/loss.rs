//! The return of a node that has lost data.
//!
//! Its metadata may be lost too, and with it the memory of replicas that have voted. So every replica
//! that it opens is reset, until its copy is known to be no older than the lost one. From then on the
//! replicas' own records say what is left to rebuild, also after a restart.

use kvorum_core::{Lsn, Store};

use crate::Out;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataLoss {
    None,
    /// The local copy may be older than the lost one.
    Unconfirmed,
    /// The lost copy had at most this version.
    Adopting(u64),
    /// Some replica has not logged its reset yet.
    Resetting,
    Rebuilding,
    /// The end of the last rebuild waits for this LSN.
    Syncing(Lsn),
}

impl DataLoss {
    pub(super) const fn distrusts_new_replicas(self) -> bool {
        matches!(self, DataLoss::Unconfirmed | DataLoss::Adopting(_))
    }

    pub(super) fn confirm(&mut self, version: u64) {
        if *self == DataLoss::Unconfirmed {
            *self = DataLoss::Adopting(version);
        }
    }

    /// Whether every replica that the lost copy had is reset now. All replicas of `version` must be open.
    pub(super) fn has_reset(&mut self, version: u64, is_reset: impl Fn() -> bool) -> bool {
        if matches!(*self, DataLoss::Adopting(needed) if needed <= version) {
            *self = DataLoss::Resetting;
        }
        *self == DataLoss::Resetting && is_reset()
    }

    /// Returns [`Out::Reset`] and later [`Out::Restored`], once each. All replicas of `version` must be
    /// open.
    pub(super) fn advance(
        &mut self,
        version: u64,
        is_reset: impl Fn() -> bool,
        is_rebuilt: impl Fn() -> bool,
        is_durable: impl Fn(Lsn) -> bool,
        store: &mut dyn Store,
    ) -> Option<Out> {
        if self.has_reset(version, is_reset) {
            *self = DataLoss::Rebuilding;
            return Some(Out::Reset);
        }
        if *self == DataLoss::Rebuilding
            && is_rebuilt()
            && let Ok(lsn) = store.commit(&[])
        {
            *self = DataLoss::Syncing(lsn);
        }
        let restored = matches!(*self, DataLoss::Syncing(lsn) if is_durable(lsn));
        if restored {
            *self = DataLoss::None;
        }
        restored.then_some(Out::Restored)
    }
}
