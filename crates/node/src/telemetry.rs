//! The metrics of a node. Handles are looked up once; nothing here runs per operation.

use std::time::Duration;

use kvorum_core::NodeId;
use kvorum_replication::Event;
use kvorum_shard::BrokerStats;
use metrics::{
    Counter, Gauge, Histogram, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram,
};

/// The metrics of the turn.
pub(crate) struct TurnMetrics {
    /// From the arrival of the oldest input of a turn to the turn.
    pub(crate) queue: Histogram,
    /// From there until its last request was handed to the shard.
    pub(crate) wait: Histogram,
    /// A turn without its sync.
    pub(crate) turn: Histogram,
    /// Inputs per turn.
    pub(crate) inputs: Histogram,
    /// Bytes of each frame sent to a peer.
    pub(crate) frame_bytes: Histogram,
    /// Messages in each of them.
    pub(crate) frame_messages: Histogram,
    /// One write and sync of the log.
    pub(crate) sync: Histogram,
    /// Records made durable by one sync.
    pub(crate) sync_records: Histogram,
}

impl TurnMetrics {
    pub(crate) fn new() -> TurnMetrics {
        describe();
        describe_store();
        describe_traffic();
        TurnMetrics {
            queue: histogram!("kvorum_queue_seconds"),
            wait: histogram!("kvorum_request_wait_seconds"),
            turn: histogram!("kvorum_turn_seconds"),
            inputs: histogram!("kvorum_turn_inputs"),
            frame_bytes: histogram!("kvorum_peer_frame_bytes"),
            frame_messages: histogram!("kvorum_peer_frame_messages"),
            sync: histogram!("kvorum_wal_sync_seconds"),
            sync_records: histogram!("kvorum_wal_sync_records"),
        }
    }
}

/// The metrics of pub/sub and the script cache.
pub(crate) struct BrokerMetrics {
    subscriptions: Gauge,
    published: Counter,
    dropped: Counter,
    script_bytes: Gauge,
}

impl BrokerMetrics {
    pub(crate) fn new() -> BrokerMetrics {
        describe_gauge!("kvorum_pubsub_subscriptions", "Subscriptions of this node's clients");
        describe_counter!("kvorum_pubsub_published_total", "Messages published through this node");
        describe_counter!(
            "kvorum_pubsub_dropped_total",
            "Messages dropped because the queue to a peer was full"
        );
        describe_gauge!("kvorum_script_cache_bytes", "Size of the cached Lua scripts");
        BrokerMetrics {
            subscriptions: gauge!("kvorum_pubsub_subscriptions"),
            published: counter!("kvorum_pubsub_published_total"),
            dropped: counter!("kvorum_pubsub_dropped_total"),
            script_bytes: gauge!("kvorum_script_cache_bytes"),
        }
    }

    pub(crate) fn record(&self, stats: BrokerStats) {
        self.subscriptions.set(stats.subscriptions as f64);
        self.published.absolute(stats.published);
        self.dropped.absolute(stats.dropped);
        self.script_bytes.set(stats.script_bytes as f64);
    }
}

/// Registers the help texts.
fn describe() {
    describe_histogram!("kvorum_queue_seconds", "Queue delay of the oldest input of a turn");
    describe_histogram!(
        "kvorum_request_wait_seconds",
        "Time from the arrival of a turn's oldest input until its last request was submitted"
    );
    describe_histogram!(
        "kvorum_turn_seconds",
        "Duration of a shard loop turn, excluding its WAL sync"
    );
    describe_histogram!("kvorum_turn_inputs", "Requests, frames and events of one turn");
    describe_histogram!("kvorum_wal_sync_seconds", "Duration of one WAL write and fsync");
    describe_histogram!("kvorum_wal_sync_records", "Records made durable by one sync");
    describe_histogram!("kvorum_peer_frame_bytes", "Bytes of a frame sent to a peer");
    describe_histogram!("kvorum_peer_frame_messages", "Messages of a frame sent to a peer");
    describe_histogram!("kvorum_peer_round_trip_seconds", "Round-trip time of gossip echoes");
    describe_counter!(
        "kvorum_restamps_total",
        "Writes given a new timestamp because a replica held a newer version"
    );
    describe_counter!(
        "kvorum_superseded_total",
        "Writes superseded by a newer version on a replica"
    );
    describe_counter!(
        "kvorum_read_repairs_total",
        "Read repairs: reads that found diverging replicas"
    );
    describe_counter!(
        "kvorum_under_replicated_total",
        "Writes not sent to a replica, down or full"
    );
    describe_counter!(
        "kvorum_hints_recorded_total",
        "Hints recorded for nodes that may have missed a write"
    );
    describe_counter!("kvorum_hints_replayed_total", "Hints delivered");
    describe_counter!("kvorum_hints_overflowed_total", "Hints that overflowed into a dirty slot");
    describe_counter!(
        "kvorum_hints_dropped_total",
        "Hints dropped because the key no longer exists"
    );
    describe_counter!("kvorum_quarantine_drops_total", "Quarantined records evicted by newer ones");
    describe_gauge!("kvorum_quarantine_records", "Records in quarantine");
    describe_gauge!("kvorum_quarantine_bytes", "Bytes of records in quarantine");
    describe_counter!(
        "kvorum_late_acks_total",
        "Acknowledgements received after their operation ended"
    );
    describe_counter!("kvorum_restored_records_total", "Corrupt records restored from a peer");
    describe_counter!("kvorum_corrupt_records_total", "Stored records that failed their checksum");
    describe_counter!(
        "kvorum_digest_mismatches_total",
        "Slots whose digests did not match their records"
    );
    describe_counter!("kvorum_wrong_sums_total", "Alias of kvorum_digest_mismatches_total");
    describe_counter!("kvorum_malformed_messages_total", "Malformed peer messages");
    describe_counter!("kvorum_shed_total", "Peer messages shed for lack of capacity");
    describe_counter!("kvorum_expired_total", "Messages dropped after their deadline");
    describe_counter!("kvorum_refused_requests_total", "Requests shed because of queue delay");
    describe_counter!(
        "kvorum_hedged_reads_total",
        "Reads sent to one more replica because another was slow"
    );
    describe_counter!("kvorum_hurried_reads_total", "Alias of kvorum_hedged_reads_total");
    describe_counter!("kvorum_raft_elections_total", "Raft elections won by this node");
    describe_counter!(
        "kvorum_raft_leadership_transfers_total",
        "Leadership transfers started by this node"
    );
    describe_counter!(
        "kvorum_raft_hand_overs_total",
        "Alias of kvorum_raft_leadership_transfers_total"
    );
    describe_counter!("kvorum_raft_proposals_total", "Raft entries proposed by this node");
    describe_counter!(
        "kvorum_raft_read_rounds_total",
        "Quorum rounds that confirmed leadership for reads"
    );
    describe_counter!("kvorum_raft_snapshots_sent_total", "Raft snapshots sent by this node");
    describe_counter!("kvorum_raft_copies_sent_total", "Alias of kvorum_raft_snapshots_sent_total");
    describe_counter!(
        "kvorum_raft_snapshots_received_total",
        "Raft snapshots received by this node"
    );
    describe_counter!(
        "kvorum_raft_copies_received_total",
        "Alias of kvorum_raft_snapshots_received_total"
    );
    describe_gauge!(
        "kvorum_clock_offset_seconds",
        "Offset of this node's clock from the majority; positive is ahead"
    );
    describe_gauge!("kvorum_gateways", "Gateways that are connected");
    describe_gauge!("kvorum_disk_slow", "Whether the disk is too slow for a leader");
    describe_gauge!(
        "kvorum_background_bytes_per_second",
        "Current rate limit of repair traffic; lower under queue delay"
    );
    describe_counter!("kvorum_spanning_writes_total", "Writes that were logged as several entries");
    describe_counter!("kvorum_suspensions_total", "Times that a slow request was suspended");
    describe_gauge!("kvorum_waiting_for_log", "Replies and messages waiting for a WAL sync");
    describe_gauge!("kvorum_replay_bytes", "Bytes of log that a start would replay");
    describe_gauge!("kvorum_hint_keys", "Hints pending for a peer");
    describe_gauge!("kvorum_hint_bytes", "Memory used by the hints for a peer");
    describe_gauge!(
        "kvorum_dirty_slots",
        "Slots in which a peer may lack writes that have no hint"
    );
    describe_gauge!("kvorum_peer_in_flight_bytes", "Bytes sent to a peer and not acknowledged");
    describe_gauge!(
        "kvorum_peer_queue_bytes",
        "Bytes that wait in this process to be sent to a peer"
    );
}

fn describe_store() {
    describe_gauge!("kvorum_keys", "Live keys in all replicas on this node");
    describe_gauge!("kvorum_rebuilding_partitions", "Replicas here that cannot vote until rebuilt");
    describe_gauge!("kvorum_checkpoint_lsn", "LSN covered by the newest checkpoint");
    describe_gauge!("kvorum_disk_bytes", "Disk space used by the store");
    describe_gauge!("kvorum_disk_free_bytes", "Free disk space");
    describe_gauge!("kvorum_disk_full", "Whether writes are refused for lack of disk space");
    describe_gauge!("kvorum_index_bytes", "Memory used by the index");
    describe_gauge!("kvorum_index_limit_bytes", "Memory limit of the index");
    describe_gauge!("kvorum_value_cache_bytes", "Memory used by the value cache");
    describe_gauge!("kvorum_log_segments", "Segments of the log");
    describe_counter!("kvorum_cold_reads_total", "Disk reads for which a request was parked");
    describe_counter!("kvorum_log_record_bytes_total", "Bytes of records that writes have logged");
    describe_gauge!("kvorum_log_live_bytes", "Bytes of live records in the log");
    describe_gauge!("kvorum_log_dead_bytes", "Bytes of the log that compaction can reclaim");
    describe_gauge!("kvorum_upkeep_failures", "Alias of kvorum_maintenance_failures");
    describe_gauge!("kvorum_maintenance_failures", "Failed background maintenance jobs");
}

fn describe_traffic() {
    describe_gauge!("kvorum_connections", "Open connections, by protocol");
    describe_counter!("kvorum_connections_refused_total", "Connections refused at the limit");
    describe_counter!("kvorum_handshakes_failed_total", "Failed handshakes, by protocol");
    describe_counter!("kvorum_peer_sent_bytes_total", "Bytes sent to a peer");
    describe_counter!("kvorum_peer_received_bytes_total", "Bytes received from a peer");
    describe_gauge!("kvorum_pending_requests", "Client requests in flight");
    describe_gauge!("kvorum_pending_bytes", "Bytes of client requests in flight");
    describe_gauge!(
        "kvorum_client_buffer_bytes",
        "Memory of unread replies and unexecuted commands"
    );
    describe_gauge!("kvorum_request_memory_bytes", "Memory of large and unfinished requests");
}

/// Counters of replication events.
pub(crate) struct EventMetrics {
    restamps: Counter,
    superseded: Counter,
    read_repairs: Counter,
    hedged: AliasedCounter,
    under_replicated: Counter,
    hinted: Counter,
    hints_replayed: Counter,
    hints_overflowed: Counter,
    hints_dropped: Counter,
    quarantine_drops: Counter,
    late_acks: Counter,
    corrupt: Counter,
    restored: Counter,
    malformed: Counter,
    shed: Counter,
    expired: Counter,
    refused: Counter,
    elected: Counter,
    transfers: AliasedCounter,
    proposed: Counter,
    read_rounds: Counter,
    suspensions: Counter,
    spanning_writes: Counter,
    snapshots_sent: AliasedCounter,
    snapshots_received: AliasedCounter,
}

impl EventMetrics {
    pub(crate) fn new() -> EventMetrics {
        EventMetrics {
            restamps: counter!("kvorum_restamps_total"),
            superseded: counter!("kvorum_superseded_total"),
            read_repairs: counter!("kvorum_read_repairs_total"),
            hedged: AliasedCounter::new(
                counter!("kvorum_hedged_reads_total"),
                counter!("kvorum_hurried_reads_total"),
            ),
            under_replicated: counter!("kvorum_under_replicated_total"),
            hinted: counter!("kvorum_hints_recorded_total"),
            hints_replayed: counter!("kvorum_hints_replayed_total"),
            hints_overflowed: counter!("kvorum_hints_overflowed_total"),
            hints_dropped: counter!("kvorum_hints_dropped_total"),
            quarantine_drops: counter!("kvorum_quarantine_drops_total"),
            late_acks: counter!("kvorum_late_acks_total"),
            restored: counter!("kvorum_restored_records_total"),
            corrupt: counter!("kvorum_corrupt_records_total"),
            malformed: counter!("kvorum_malformed_messages_total"),
            shed: counter!("kvorum_shed_total"),
            expired: counter!("kvorum_expired_total"),
            refused: counter!("kvorum_refused_requests_total"),
            elected: counter!("kvorum_raft_elections_total"),
            transfers: AliasedCounter::new(
                counter!("kvorum_raft_leadership_transfers_total"),
                counter!("kvorum_raft_hand_overs_total"),
            ),
            proposed: counter!("kvorum_raft_proposals_total"),
            spanning_writes: counter!("kvorum_spanning_writes_total"),
            suspensions: counter!("kvorum_suspensions_total"),
            read_rounds: counter!("kvorum_raft_read_rounds_total"),
            snapshots_sent: AliasedCounter::new(
                counter!("kvorum_raft_snapshots_sent_total"),
                counter!("kvorum_raft_copies_sent_total"),
            ),
            snapshots_received: AliasedCounter::new(
                counter!("kvorum_raft_snapshots_received_total"),
                counter!("kvorum_raft_copies_received_total"),
            ),
        }
    }

    /// Counts an event.
    pub(crate) fn count(&self, event: Event) {
        match event {
            Event::Restamp => self.restamps.increment(1),
            Event::Superseded => self.superseded.increment(1),
            Event::ReadRepair => self.read_repairs.increment(1),
            Event::HedgedRead => self.hedged.increment(1),
            Event::UnderReplicated => self.under_replicated.increment(1),
            Event::Hinted => self.hinted.increment(1),
            Event::HintReplayed => self.hints_replayed.increment(1),
            Event::HintOverflow => self.hints_overflowed.increment(1),
            Event::HintDropped => self.hints_dropped.increment(1),
            Event::QuarantineDropped => self.quarantine_drops.increment(1),
            Event::LateAck => self.late_acks.increment(1),
            Event::Repaired => self.restored.increment(1),
            Event::Corrupt => self.corrupt.increment(1),
            Event::Malformed => self.malformed.increment(1),
            Event::Shed => self.shed.increment(1),
            Event::Expired => self.expired.increment(1),
            Event::Refused => self.refused.increment(1),
            Event::Elected => self.elected.increment(1),
            Event::LeadershipTransferred => self.transfers.increment(1),
            Event::Proposed => self.proposed.increment(1),
            Event::Spanned => self.spanning_writes.increment(1),
            Event::Suspended => self.suspensions.increment(1),
            Event::ReadRound => self.read_rounds.increment(1),
            Event::SnapshotSent => self.snapshots_sent.increment(1),
            Event::SnapshotReceived => self.snapshots_received.increment(1),
        }
    }
}

/// A counter that is also exported under a second name, which dashboards may rely on.
pub(crate) struct AliasedCounter {
    counter: Counter,
    alias: Counter,
}

impl AliasedCounter {
    pub(crate) const fn new(counter: Counter, alias: Counter) -> AliasedCounter {
        AliasedCounter { counter, alias }
    }

    pub(crate) fn increment(&self, by: u64) {
        self.counter.increment(by);
        self.alias.increment(by);
    }
}

/// The metrics of one peer.
pub(crate) struct PeerMetrics {
    /// One while it is connected.
    pub(crate) up: Gauge,
    pub(crate) sent: Counter,
    pub(crate) received: Counter,
    /// Bytes its streams have not taken yet.
    pub(crate) queued: Gauge,
    /// Bytes it has not acknowledged yet.
    pub(crate) in_flight: Gauge,
    /// Keys that are remembered for it.
    pub(crate) hint_keys: Gauge,
    /// Bytes that these take.
    pub(crate) hint_bytes: Gauge,
    /// Slots in which it may have missed more than that.
    pub(crate) dirty_slots: Gauge,
    pub(crate) round_trip: Histogram,
}

impl PeerMetrics {
    pub(crate) fn new(peer: NodeId) -> PeerMetrics {
        let id = peer.to_string();
        let metrics = PeerMetrics {
            up: gauge!("kvorum_peer_up", "peer" => id.clone()),
            sent: counter!("kvorum_peer_sent_bytes_total", "peer" => id.clone()),
            received: counter!("kvorum_peer_received_bytes_total", "peer" => id.clone()),
            queued: gauge!("kvorum_peer_queue_bytes", "peer" => id.clone()),
            in_flight: gauge!("kvorum_peer_in_flight_bytes", "peer" => id.clone()),
            hint_keys: gauge!("kvorum_hint_keys", "peer" => id.clone()),
            hint_bytes: gauge!("kvorum_hint_bytes", "peer" => id.clone()),
            dirty_slots: gauge!("kvorum_dirty_slots", "peer" => id.clone()),
            round_trip: histogram!("kvorum_peer_round_trip_seconds", "peer" => id),
        };
        metrics.up.set(0.0);
        metrics
    }

    /// The exporter cannot delete the series of a removed peer, so they get values that raise no alert.
    pub(crate) fn retire(&self) {
        self.up.set(f64::NAN);
        for gauge in
            [&self.queued, &self.in_flight, &self.hint_keys, &self.hint_bytes, &self.dirty_slots]
        {
            gauge.set(0.0);
        }
    }

    /// Those of all gateways together: they come and go under ever new ids.
    pub(crate) fn of_gateways() -> PeerMetrics {
        PeerMetrics {
            up: Gauge::noop(),
            sent: counter!("kvorum_peer_sent_bytes_total", "peer" => "gateways"),
            received: counter!("kvorum_peer_received_bytes_total", "peer" => "gateways"),
            queued: Gauge::noop(),
            in_flight: Gauge::noop(),
            hint_keys: Gauge::noop(),
            hint_bytes: Gauge::noop(),
            dirty_slots: Gauge::noop(),
            round_trip: Histogram::noop(),
        }
    }
}

/// This node's up gauge, labelled with its default name. Dashboards sum over all nodes, so each
/// exports only its own.
pub(crate) fn node_up(id: NodeId) -> Gauge {
    gauge!("kv_node_up", "node_id" => format!("node-{id}"))
}

/// Seconds, as histograms want them.
pub(crate) fn seconds(span: Duration) -> f64 {
    span.as_secs_f64()
}
