//! How many things of a kind a node does at once.
//!
//! A copy of a partition holds a piece of it and what changes meanwhile in memory, a session of
//! anti-entropy what it has listed, and both take disk and network from everything else. So they go one
//! behind the other, up to a few at a time.

use std::sync::Arc;

/// Up to `MOST` at once.
#[derive(Debug, Default)]
pub struct Permits<const MOST: usize>(Arc<()>);

/// Leave to do one of them. It counts as long as this is held.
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
