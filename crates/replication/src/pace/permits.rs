//! Node-wide concurrency limits.
//!
//! A snapshot transfer buffers a chunk and concurrent changes, an anti-entropy session buffers its
//! listings, and both compete for disk and network. So only a few run at a time.

use std::sync::Arc;

/// A non-blocking semaphore with `MOST` permits.
#[derive(Debug, Default)]
pub struct Permits<const MOST: usize>(Arc<()>);

/// A permit; released on drop.
#[derive(Debug)]
pub struct Permit(#[allow(dead_code, reason = "only counted")] Arc<()>);

impl<const MOST: usize> Permits<MOST> {
    /// Leave to do one more; nothing while too many are in flight.
    #[must_use]
    pub fn permit(&self) -> Option<Permit> {
        // This itself holds one, and so does each permit.
        (Arc::strong_count(&self.0) <= MOST).then(|| Permit(Arc::clone(&self.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_that_ends_makes_room_for_another() {
        let copies = Permits::<2>::default();
        let held = [copies.permit(), copies.permit()];
        assert!(held.iter().all(Option::is_some));
        assert!(copies.permit().is_none());
        drop(held);
        assert!(copies.permit().is_some());
    }
}
