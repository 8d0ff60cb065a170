//! The panels, from what people look at first to what explains it.

use super::grafana::{Panel, Row};

pub(super) const ROWS: [Row; 7] = [
    Row {
        title: "Health",
        panels: &[
            Panel {
                title: "Nodes up",
                help: "Quorums need more than half of them.",
                unit: "short",
                queries: &[("sum(up{job=\"kvorum\"})", "up"), ("count(up{job=\"kvorum\"})", "all")],
            },
            Panel {
                title: "Requests",
                help: "Client requests by kind, over all protocols.",
                unit: "reqps",
                queries: &[("sum by (kind) (rate(kvorum_requests_total[1m]))", "{{kind}}")],
            },
            Panel {
                title: "Failures",
                help: "Requests that failed with a server-side error.",
                unit: "reqps",
                queries: &[(
                    "sum by (instance) (rate(kvorum_requests_total{result=\"failed\"}[1m]))",
                    "{{instance}}",
                )],
            },
            Panel {
                title: "Request latency",
                help: "From arrival to reply, on the coordinating node.",
                unit: "s",
                queries: &[
                    (
                        "histogram_quantile(0.5, sum by (le) (rate(kvorum_request_seconds_bucket[1m])))",
                        "p50",
                    ),
                    (
                        "histogram_quantile(0.99, sum by (le) (rate(kvorum_request_seconds_bucket[1m])))",
                        "p99",
                    ),
                ],
            },
            Panel {
                title: "Disk space",
                help: "Used by the store. Writes are refused when nothing is free.",
                unit: "bytes",
                queries: &[
                    ("kvorum_disk_bytes", "{{instance}} used"),
                    ("kvorum_disk_free_bytes", "{{instance}} free"),
                ],
            },
            Panel {
                title: "Unhealthy partitions",
                help: "The worst view of any node, and the replicas that each node rebuilds.",
                unit: "short",
                queries: &[
                    ("max(kvorum_unavailable_partitions)", "unavailable"),
                    ("max(kvorum_under_replicated_partitions)", "under-replicated"),
                    ("max(kvorum_quorum_lost_partitions)", "quorum lost"),
                    ("kvorum_rebuilding_partitions", "{{instance}} rebuilding"),
                ],
            },
        ],
    },
    Row {
        title: "Clients",
        panels: &[
            Panel {
                title: "Connections",
                help: "Open connections by protocol; more than `max_connections` are refused.",
                unit: "short",
                queries: &[("sum by (protocol) (kvorum_connections)", "{{protocol}}")],
            },
            Panel {
                title: "Redis commands",
                help: "The busiest commands.",
                unit: "reqps",
                queries: &[(
                    "topk(8, sum by (command) (rate(kvorum_resp_commands_total[1m])))",
                    "{{command}}",
                )],
            },
            Panel {
                title: "gRPC and HTTP",
                help: "Calls and requests, those of monitoring included.",
                unit: "reqps",
                queries: &[
                    ("sum by (method) (rate(kv_grpc_requests_total[1m]))", "{{method}}"),
                    ("sum(rate(kv_http_requests_total[1m]))", "HTTP"),
                ],
            },
        ],
    },
    Row {
        title: "Event loop and WAL",
        panels: &[
            Panel {
                title: "Queue time, p99",
                help: "Age of the oldest input at the start of a turn. Above 100 ms the \
                       event loop is saturated.",
                unit: "s",
                queries: &[(
                    "histogram_quantile(0.99, sum by (instance, le) (rate(kvorum_queue_seconds_bucket[1m])))",
                    "{{instance}}",
                )],
            },
            Panel {
                title: "WAL write and fsync, p99",
                help: "Every acknowledged write waits for this.",
                unit: "s",
                queries: &[(
                    "histogram_quantile(0.99, sum by (instance, le) (rate(kvorum_wal_sync_seconds_bucket[1m])))",
                    "{{instance}}",
                )],
            },
            Panel {
                title: "Records per fsync",
                help: "Group commit size: larger batches make each write cheaper.",
                unit: "short",
                queries: &[(
                    "sum by (instance) (rate(kvorum_wal_sync_records_sum[1m])) \
                     / sum by (instance) (rate(kvorum_wal_sync_records_count[1m]))",
                    "{{instance}}",
                )],
            },
        ],
    },
    Row {
        title: "Anti-entropy (eventual keyspaces)",
        panels: &[
            Panel {
                title: "Time since last in sync",
                help: "How long ago all partitions that two nodes hold were last found equal.",
                unit: "s",
                queries: &[("kvorum_sync_clean_age_seconds", "{{instance}} and {{peer}}")],
            },
            Panel {
                title: "Records repaired",
                help: "By hints, anti-entropy and read repair. Normally zero.",
                unit: "ops",
                queries: &[
                    ("sum(rate(kvorum_hints_replayed_total[1m]))", "hints"),
                    ("sum(rate(kvorum_sync_sent_records_total[1m]))", "anti-entropy"),
                    ("sum(rate(kvorum_read_repairs_total[1m]))", "read repair"),
                ],
            },
            Panel {
                title: "Pending hints",
                help: "Keys that a node has missed and will be sent.",
                unit: "short",
                queries: &[("sum by (peer) (kvorum_hint_keys)", "node {{peer}}")],
            },
            Panel {
                title: "Tombstones",
                help: "Kept until the GC horizon passes them, at least an hour.",
                unit: "short",
                queries: &[("kvorum_tombstones", "{{instance}} {{keyspace}}")],
            },
        ],
    },
    Row {
        title: "Raft (strong keyspaces)",
        panels: &[
            Panel {
                title: "Partitions led",
                help: "Spread evenly unless a node is down, or its disk or clock is bad.",
                unit: "short",
                queries: &[("kvorum_raft_groups_led", "{{instance}}")],
            },
            Panel {
                title: "Unapplied entries",
                help: "Log entries that reads do not see yet. The number grows where \
                       no majority answers, or where a node cannot keep up.",
                unit: "short",
                queries: &[("kvorum_raft_unapplied_entries", "{{instance}}")],
            },
            Panel {
                title: "Elections and leadership transfers",
                help: "Zero except after failures and restarts.",
                unit: "ops",
                queries: &[
                    ("sum(rate(kvorum_raft_elections_total[1m]))", "elections"),
                    ("sum(rate(kvorum_raft_hand_overs_total[1m]))", "transfers"),
                ],
            },
            Panel {
                title: "Entries proposed",
                help: "All commands of a turn are one entry of their partition.",
                unit: "ops",
                queries: &[(
                    "sum by (instance) (rate(kvorum_raft_proposals_total[1m]))",
                    "{{instance}}",
                )],
            },
        ],
    },
    Row {
        title: "Peer network",
        panels: &[
            Panel {
                title: "Bytes sent",
                help: "Traffic to all peers.",
                unit: "Bps",
                queries: &[(
                    "sum by (instance) (rate(kvorum_peer_sent_bytes_total[1m]))",
                    "{{instance}}",
                )],
            },
            Panel {
                title: "Round-trip time, p99",
                help: "From an echo to its answer, the work of both nodes included.",
                unit: "s",
                queries: &[(
                    "histogram_quantile(0.99, sum by (instance, le) \
                     (rate(kvorum_peer_round_trip_seconds_bucket[1m])))",
                    "{{instance}}",
                )],
            },
            Panel {
                title: "Member states",
                help: "`suspect` after one to three seconds of silence, `down` by a majority.",
                unit: "short",
                queries: &[("sum by (state) (kvorum_members)", "{{state}}")],
            },
            Panel {
                title: "Clock offset",
                help: "How far each clock is ahead of those of the majority. From 250 ms on other \
                       nodes stamp the writes that come to such a node.",
                unit: "s",
                queries: &[("kvorum_clock_offset_seconds", "{{instance}}")],
            },
        ],
    },
    Row {
        title: "Control plane",
        panels: &[
            Panel {
                title: "Partition moves",
                help: "The Nodes page of the UI says why a move is blocked.",
                unit: "short",
                queries: &[
                    ("max(kvorum_moves_running)", "running"),
                    ("max(kvorum_moves_queued)", "queued"),
                    ("max(kvorum_moves_blocked)", "blocked"),
                ],
            },
            Panel {
                title: "Data left to move",
                help: "An estimate for the running and queued moves.",
                unit: "bytes",
                queries: &[("max(kvorum_move_remaining_bytes)", "remaining")],
            },
            Panel {
                title: "Time without move progress",
                help: "Zero while nothing has to move. Ten minutes raise an alert.",
                unit: "s",
                queries: &[("max(kvorum_move_stalled_seconds)", "stalled")],
            },
            Panel {
                title: "Metadata leader",
                help: "1 on each node that knows a leader. Data is served without one.",
                unit: "short",
                queries: &[("kvorum_metadata_has_leader", "{{instance}}")],
            },
            Panel {
                title: "Metadata lag",
                help: "Versions by which a node trails the newest layout and users.",
                unit: "short",
                queries: &[(
                    "scalar(max(kvorum_metadata_version)) - kvorum_metadata_version",
                    "{{instance}}",
                )],
            },
        ],
    },
];
