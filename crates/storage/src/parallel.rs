//! Parallel loops for startup, on threads that the caller supplies.

use std::sync::{Mutex, PoisonError};

/// Calls a function on each of some threads, and returns when all calls have returned. The default
/// calls it once, on the current thread.
#[derive(Clone, Copy, Debug)]
pub struct Parallel(pub fn(&(dyn Fn() + Sync)));

impl Default for Parallel {
    fn default() -> Parallel {
        Parallel(|work| work())
    }
}

impl Parallel {
    /// Maps items, which threads take one at a time. The results are in the order of the items.
    pub(crate) fn map<T, R: Send>(
        self,
        items: impl Iterator<Item = T> + Send,
        map: impl Fn(T) -> R + Sync,
    ) -> Vec<R> {
        let items = Mutex::new(items.fuse().enumerate());
        let results = Mutex::new(Vec::new());
        let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
        (self.0)(&|| {
            let own = std::iter::from_fn(&next).map(|(position, item)| (position, map(item)));
            let mut own: Vec<_> = own.collect();
            results.lock().unwrap_or_else(PoisonError::into_inner).append(&mut own);
        });
        let mut results = results.into_inner().unwrap_or_else(PoisonError::into_inner);
        results.sort_unstable_by_key(|(position, _)| *position);
        results.into_iter().map(|(_, result)| result).collect()
    }
}
