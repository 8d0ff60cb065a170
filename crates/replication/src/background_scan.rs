//! Keeps background scans from waiting for the disk.

use kvorum_core::{ColdRead, Store};

/// A scan that goes on in steps. One that has missed is repeated once the pool has read what it needs.
#[derive(Debug, Default)]
pub(crate) struct BackgroundScan {
    reading: Option<ColdRead>,
}

impl BackgroundScan {
    /// Begins a step and defers its misses. Returns false while those of the last step are being read,
    /// since it would only queue the same jobs again.
    pub(crate) fn begin_step(&self, store: &mut dyn Store) -> bool {
        if self.reading.is_some_and(|read| store.is_reading(read)) {
            return false;
        }
        store.defer_misses();
        true
    }

    /// Ends the step, and returns whether it has missed.
    pub(crate) fn end_step(&mut self, store: &mut dyn Store) -> bool {
        self.reading = store.read_misses();
        self.reading.is_some()
    }
}
