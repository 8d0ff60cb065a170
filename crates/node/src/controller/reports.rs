//! Turns the replicas' reports into log lines and counters.

use std::time::Duration;

use kvorum_core::{
    ERASURE_TARGET, KeyspaceId, Layout, Mono, PartitionId, Slot, counted, format_time,
};
use kvorum_replication::Report;
use metrics::{Counter, counter, describe_counter};

use crate::status::{PendingHints, Status};
use crate::telemetry::AliasedCounter;

/// The interval between warnings about a recurring problem.
const WARNING_PERIOD: Duration = Duration::from_secs(10);

/// Replication counters and rate-limited warnings.
pub(super) struct Reports {
    late: Counter,
    quarantined: Counter,
    floors: AliasedCounter,
    purged: Counter,
    lost_fences: AliasedCounter,
    sessions: Counter,
    failed_sessions: Counter,
    sent: Counter,
    received: Counter,
    bytes: Counter,
    /// Writes and entries that should reach another replica, once per replica.
    attempts: Counter,
    failures: Counter,
    digest_mismatches: AliasedCounter,
    /// The part of the shard's total that `attempts` already includes.
    sent_records: u64,
    warned: Option<Mono>,
    /// Writes not sent to a replica since the last warning.
    under_replicated: u64,
    /// Records quarantined since the last warning.
    newly_quarantined: u64,
}

impl Reports {
    pub(super) fn new() -> Reports {
        describe_counter!(
            "kvorum_late_writes_total",
            "Writes rejected because their versions are below the GC horizon"
        );
        describe_counter!("kvorum_quarantined_records_total", "Stale records moved to quarantine");
        describe_counter!(
            "kvorum_gc_horizon_advances_total",
            "Advances of the GC horizon of a partition"
        );
        describe_counter!(
            "kvorum_floors_raised_total",
            "Alias of kvorum_gc_horizon_advances_total"
        );
        describe_counter!(
            "kvorum_purged_records_total",
            "Tombstones and expired values purged below the GC horizon"
        );
        describe_counter!("kvorum_lost_write_fences_total", "Replicas that lost their write fence");
        describe_counter!("kvorum_lost_promises_total", "Alias of kvorum_lost_write_fences_total");
        describe_counter!(
            "kvorum_sync_sessions_total",
            "Anti-entropy sessions started by this node"
        );
        describe_counter!(
            "kvorum_sync_failed_sessions_total",
            "Anti-entropy sessions that were aborted or left differences"
        );
        describe_counter!(
            "kvorum_sync_sent_records_total",
            "Records repaired on other replicas by anti-entropy"
        );
        describe_counter!(
            "kvorum_sync_received_records_total",
            "Records repaired on this node by anti-entropy"
        );
        describe_counter!(
            "kvorum_sync_bytes_total",
            "Bytes of anti-entropy traffic, including records"
        );
        Reports {
            sessions: counter!("kvorum_sync_sessions_total"),
            failed_sessions: counter!("kvorum_sync_failed_sessions_total"),
            sent: counter!("kvorum_sync_sent_records_total"),
            received: counter!("kvorum_sync_received_records_total"),
            bytes: counter!("kvorum_sync_bytes_total"),
            late: counter!("kvorum_late_writes_total"),
            quarantined: counter!("kvorum_quarantined_records_total"),
            floors: AliasedCounter::new(
                counter!("kvorum_gc_horizon_advances_total"),
                counter!("kvorum_floors_raised_total"),
            ),
            purged: counter!("kvorum_purged_records_total"),
            lost_fences: AliasedCounter::new(
                counter!("kvorum_lost_write_fences_total"),
                counter!("kvorum_lost_promises_total"),
            ),
            attempts: counter!("kv_replication_attempts_total"),
            failures: counter!("kv_replication_failures_total"),
            digest_mismatches: AliasedCounter::new(
                counter!("kvorum_digest_mismatches_total"),
                counter!("kvorum_wrong_sums_total"),
            ),
            sent_records: 0,
            warned: None,
            under_replicated: 0,
            newly_quarantined: 0,
        }
    }

    /// Counts a log entry that is sent to this many replicas.
    pub(super) fn replicated(&self, replicas: u64) {
        self.attempts.increment(replicas);
    }

    /// Counts a write that was not sent to a replica.
    pub(super) fn under_replicated(&mut self) {
        self.attempts.increment(1);
        self.failures.increment(1);
        self.under_replicated += 1;
    }

    /// Catches up with the shard's total of records sent to other replicas.
    pub(super) fn set_sent_records(&mut self, total: u64) {
        self.attempts.increment(total.saturating_sub(self.sent_records));
        self.sent_records = total;
    }

    /// Logs the slots in which scrub found a wrong digest, which is a bug in kvorum.
    pub(super) fn digest_mismatches(&self, wrong: &[(KeyspaceId, Slot)]) {
        if let Some((keyspace, slot)) = wrong.first() {
            self.digest_mismatches.increment(wrong.len() as u64);
            tracing::error!(
                "[ANTI-ENTROPY] corrected the digests of {} slots that did not match their \
                 records, starting with slot {} of keyspace {}",
                wrong.len(),
                slot.get(),
                keyspace.0
            );
        }
    }

    /// Logs a summary of recurring problems, at most once per [`WARNING_PERIOD`].
    pub(super) fn warn_if_due(&mut self, now: Mono, status: &Status) {
        if self.warned.is_some_and(|last| now.since(last) < WARNING_PERIOD) {
            return;
        }
        let writes = std::mem::take(&mut self.under_replicated);
        let records = std::mem::take(&mut self.newly_quarantined);
        if writes + records > 0 {
            self.warned = Some(now);
        }
        if writes > 0 {
            tracing::warn!(
                "[REPLICATE] {writes} writes were not sent to a replica that is down or full; \
                 they are stored on the others"
            );
            log_hints(status);
        }
        if records > 0 {
            tracing::warn!(
                "[REPLICATE] quarantined {} older than the GC horizon: kvorum \
                 repair quarantine list",
                counted(records, "record")
            );
        }
    }

    /// Logs and counts what the replica of a partition reports.
    pub(super) fn take(
        &mut self,
        partition: PartitionId,
        report: &Report,
        layout: Option<&Layout>,
    ) {
        let PartitionId { placement, number } = partition;
        match report {
            Report::LateRefused { keyspace, slot, key, version, .. } => {
                self.late.increment(1);
                self.newly_quarantined += 1;
                tracing::debug!(
                    "[REPLICATE] partition {number} of placement {placement} refused a late write \
                     of {:?} (keyspace {}, slot {}) with version {version}: it is below the GC \
                     horizon",
                    String::from_utf8_lossy(key),
                    keyspace.0,
                    slot.get()
                );
            }
            Report::Quarantined { keyspace, slot, key, version } => {
                self.quarantined.increment(1);
                self.newly_quarantined += 1;
                tracing::debug!(
                    "[REPLICATE] partition {number} of placement {placement} held {:?} (keyspace \
                     {}, slot {}) with version {version}, which the other replicas have deleted or \
                     overwritten for good: it is in quarantine",
                    String::from_utf8_lossy(key),
                    keyspace.0,
                    slot.get()
                );
            }
            Report::ReplayBegan { to, keys } => {
                tracing::info!("[REPLICATE] node {to} is back: replaying {keys} hints");
            }
            Report::HintsReplayed { to, keys } => {
                tracing::info!(
                    "[REPLICATE] hint replay to node {to} is complete: {}",
                    counted(keys, "key")
                );
            }
            Report::HintsOverflowed { to } => {
                tracing::warn!(
                    "[REPLICATE] hints for node {to} overflowed; anti-entropy will repair the \
                     rest"
                );
            }
            Report::HorizonRaised { floor } => {
                self.floors.increment(1);
                tracing::debug!(
                    "[ANTI-ENTROPY] the GC horizon of partition {number} of placement {placement} \
                     is {} ms since 1970",
                    floor.wall_ms()
                );
            }
            Report::Purged { items } => {
                self.purged.increment(*items as u64);
                tracing::debug!(
                    "[ANTI-ENTROPY] partition {number} of placement {placement}: {items} \
                     tombstones and expired values are removed"
                );
            }
            Report::LostFence { peer, floor, promise } => {
                self.lost_fences.increment(1);
                tracing::error!(
                    "[REPLICATE] partition {number} of placement {placement} has lost its write \
                     fence: the GC horizon of node {peer} is {} ms since 1970, the local fence \
                     {}; rebuilding it from the other nodes",
                    floor.wall_ms(),
                    promise.wall_ms()
                );
            }
            Report::ScriptFlush { keyspace, user, before_ms } => {
                let keyspace = layout.and_then(|layout| layout.keyspace(*keyspace));
                tracing::info!(
                    target: ERASURE_TARGET,
                    keyspace = keyspace.map(|keyspace| keyspace.name.as_str()),
                    user = user.as_deref().unwrap_or("anonymous"),
                    restore_at = %format_time(*before_ms),
                    "proposing a flush by a script"
                );
            }
            Report::Halted => tracing::error!(
                "partition {number} of placement {placement} has stopped on this node: a write is \
                 too large for its segment_size. No data is lost; restart with the largest \
                 segment_size that the cluster has used"
            ),
            Report::StalledMove { .. }
            | Report::SessionBegun { .. }
            | Report::Mismatch { .. }
            | Report::ChunkDiffers { .. }
            | Report::SessionFailed { .. }
            | Report::SessionEnded { .. }
            | Report::Clean { .. } => self.session(partition, report),
        }
    }

    /// Logs and counts what comparisons of replicas come to.
    fn session(&self, partition: PartitionId, report: &Report) {
        let PartitionId { placement, number } = partition;
        match report {
            Report::SessionBegun { with } => {
                self.sessions.increment(1);
                tracing::debug!(
                    "[ANTI-ENTROPY] partition {number} of placement {placement} differs from the \
                     one on node {with}: they are compared"
                );
            }
            Report::Mismatch { with, keyspace, slot } => tracing::debug!(
                "[ANTI-ENTROPY] slot {} of keyspace {} differs from the one on node {with}",
                slot.get(),
                keyspace.0
            ),
            Report::SessionFailed { with, reason } => {
                self.failed_sessions.increment(1);
                tracing::debug!(
                    "[ANTI-ENTROPY] partition {number} of placement {placement} could not be \
                     compared with the one on node {with} to the end: {reason}"
                );
            }
            Report::SessionEnded { with, clean, sent, received, bytes, .. } => {
                self.sent.increment(*sent);
                self.received.increment(*received);
                self.bytes.increment(*bytes);
                let verdict = if *clean { "the same" } else { "not yet the same" };
                tracing::debug!(
                    "[ANTI-ENTROPY] partition {number} of placement {placement} and the one on node \
                     {with} are {verdict}: {sent} records sent, {received} received, {bytes} bytes"
                );
            }
            Report::Clean { with, through } => tracing::trace!(
                "[ANTI-ENTROPY] partition {number} of placement {placement} is the same as on node \
                 {with} up to {} ms since 1970",
                through.wall_ms()
            ),
            _ => {}
        }
    }
}

/// Logs the hints pending for each node.
fn log_hints(status: &Status) {
    for node in &status.nodes {
        let PendingHints { keys, dirty_slots, .. } = node.waiting;
        if keys + dirty_slots > 0 {
            tracing::debug!(
                "[REPLICATE] {keys} hints and {dirty_slots} dirty slots are pending for node {}",
                node.id
            );
        }
    }
}
