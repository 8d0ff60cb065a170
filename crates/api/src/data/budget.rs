//! The memory that the large batch responses of a node share.

use std::sync::Arc;
use std::time::Duration;

use kvorum_core::{Error, Executed, Outcome, Queue};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

const BUDGET_BYTES: usize = 64 << 20;
/// Responses up to this size never queue behind large ones.
const EXEMPT_BYTES: usize = 1 << 20;

const EXHAUSTED: Error = Error::Overloaded {
    what: Queue::Other("the node's memory for batch responses (67108864 bytes)"),
    executed: Executed::No,
};

/// The budget of one node. Clones share it.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Semaphore>);

/// A share of the budget, returned when the last clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct Reservation {
    permit: Option<Arc<OwnedSemaphorePermit>>,
}

impl Reservation {
    /// Whether it takes nothing of the budget.
    pub const fn is_empty(&self) -> bool {
        self.permit.is_none()
    }
}

impl Budget {
    pub fn new() -> Budget {
        Budget(Arc::new(Semaphore::new(BUDGET_BYTES)))
    }

    /// Reserves memory, first come, first served.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if it does not become free within `wait`.
    pub async fn reserve(&self, bytes: usize, wait: Duration) -> Outcome<Reservation> {
        if bytes <= EXEMPT_BYTES {
            return Ok(Reservation::default());
        }
        // One value may be longer than the whole budget.
        let bytes = u32::try_from(bytes.min(BUDGET_BYTES)).map_err(|_| EXHAUSTED)?;
        match timeout(wait, Arc::clone(&self.0).acquire_many_owned(bytes)).await {
            Ok(Ok(permit)) => Ok(Reservation { permit: Some(Arc::new(permit)) }),
            _ => Err(EXHAUSTED),
        }
    }
}
