//! Logs a full disk and failed maintenance jobs, which the store only counts.

use std::time::Duration;

use kvorum_core::Mono;
use kvorum_storage::Stats;

/// Jobs are retried often, and a nearly full disk changes its state with every freed segment.
const INTERVAL: Duration = Duration::from_secs(10);

/// What has been logged so far.
#[derive(Default)]
pub(super) struct StoreWarnings {
    disk_full: bool,
    failures: u64,
    quiet_until: Mono,
}

impl StoreWarnings {
    pub(super) fn log(&mut self, store: &Stats, now: Mono) {
        if now < self.quiet_until
            || (self.disk_full, self.failures) == (store.disk_full, store.failures)
        {
            return;
        }
        match (self.disk_full, store.disk_full) {
            (false, true) => tracing::warn!(
                "[STORE] the disk is full; free space, raise max_disk or delete keys"
            ),
            (true, false) => tracing::info!("[STORE] the disk has room again"),
            _ => {}
        }
        if let Some((job, error)) = store.last_failure.filter(|_| store.failures > self.failures) {
            tracing::warn!("[STORE] {job} failed: {error}");
        }
        self.disk_full = store.disk_full;
        self.failures = store.failures;
        self.quiet_until = now + INTERVAL;
    }
}
