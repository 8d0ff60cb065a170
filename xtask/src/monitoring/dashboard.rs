//! The panels, from what people look at first to what explains it.

use super::grafana::{Panel, Row};

pub(super) const ROWS: [Row; 6] = [
    Row {
        title: "Is it well?",
        panels: &[
            Panel {
                title: "Nodes that answer",
                help: "Quorums need more than half of them.",
                unit: "short",
                queries: &[("sum(up{job=\"kvorum\"})", "up"), ("count(up{job=\"kvorum\"})", "all")],
            },
            Panel {
                title: "Requests",
                help: "What clients ask for, by kind, whatever the protocol.",
                unit: "reqps",
                queries: &[("sum by (kind) (rate(kvorum_requests_total[1m]))", "{{kind}}")],
            },
            Panel {
                title: "Failures",
                help: "Requests that failed through no fault of their clients.",
                unit: "reqps",
                queries: &[(
                    "sum by (instance) (rate(kvorum_requests_total{result=\"failed\"}[1m]))",
                    "{{instance}}",
                )],
            },
            Panel {
                title: "Time to answer",
                help: "From the arrival of a request to its answer, on the node that took it.",
                unit: "s",
                queries: &[
                    (
                        "histogram_quantile(0.5, sum by (le) (rate(kvorum_request_seconds_bucket[1m])))",
                        "median",
                    ),
                    (
                        "histogram_quantile(0.99, sum by (le) (rate(kvorum_request_seconds_bucket[1m])))",
                        "99 %",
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
        title: "The turn: one thread, one log, one frame per peer",
        panels: &[
            Panel {
                title: "Wait for a turn",
                help: "99 % of the turns began so soon after their oldest input. Beyond 100 ms the \
                       node has more to do than one core does.",
                unit: "s",
                queries: &[(
                    "histogram_quantile(0.99, sum by (instance, le) (rate(kvorum_queue_seconds_bucket[1m])))",
                    "{{instance}}",
                )],
            },
            Panel {
                title: "Write and sync of the log",
                help: "What every acknowledged write waits for.",
                unit: "s",
                queries: &[(
                    "histogram_quantile(0.99, sum by (instance, le) (rate(kvorum_wal_sync_seconds_bucket[1m])))",
                    "{{instance}}",
                )],
            },
            Panel {
                title: "Records per sync",
                help: "The more share a sync, the cheaper each write is.",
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
        title: "Copies of eventual keyspaces",
        panels: &[
            Panel {
                title: "Known to be the same",
                help: "How long ago all partitions that two nodes hold were last found equal.",
                unit: "s",
                queries: &[("kvorum_sync_clean_age_seconds", "{{instance}} and {{peer}}")],
            },
            Panel {
                title: "Records repaired",
                help: "By hints, comparisons and reads. Zero but after trouble.",
                unit: "ops",
                queries: &[
                    ("sum(rate(kvorum_hints_replayed_total[1m]))", "hints"),
                    ("sum(rate(kvorum_sync_sent_records_total[1m]))", "comparisons"),
                    ("sum(rate(kvorum_read_repairs_total[1m]))", "reads"),
                ],
            },
            Panel {
                title: "Waiting for a node",
                help: "Keys that a node has missed and will be sent.",
                unit: "short",
                queries: &[("sum by (peer) (kvorum_hint_keys)", "node {{peer}}")],
            },
            Panel {
                title: "Deletions kept",
                help: "Until all copies agree to forget them, an hour at least.",
                unit: "short",
                queries: &[("kvorum_tombstones", "{{instance}} {{keyspace}}")],
            },
        ],
    },
    Row {
        title: "Leaders of strong keyspaces",
        panels: &[
            Panel {
                title: "Partitions led",
                help: "Spread evenly unless a node is down, or its disk or clock is bad.",
                unit: "short",
                queries: &[("kvorum_raft_groups_led", "{{instance}}")],
            },
            Panel {
                title: "Entries not applied",
                help: "What a node has in its logs and does not show to reads yet. It grows where \
                       no majority answers, or where a node cannot keep up.",
                unit: "short",
                queries: &[("kvorum_raft_unapplied_entries", "{{instance}}")],
            },
            Panel {
                title: "Elections and hand-overs",
                help: "Zero but after trouble and restarts.",
                unit: "ops",
                queries: &[
                    ("sum(rate(kvorum_raft_elections_total[1m]))", "elections"),
                    ("sum(rate(kvorum_raft_hand_overs_total[1m]))", "hand-overs"),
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
        title: "Between nodes",
        panels: &[
            Panel {
                title: "Bytes sent",
                help: "All that a node sends the others.",
                unit: "Bps",
                queries: &[(
                    "sum by (instance) (rate(kvorum_peer_sent_bytes_total[1m]))",
                    "{{instance}}",
                )],
            },
            Panel {
                title: "Round trip",
                help: "From an echo to its answer, the work of both nodes included.",
                unit: "s",
                queries: &[(
                    "histogram_quantile(0.99, sum by (instance, le) \
                     (rate(kvorum_peer_round_trip_seconds_bucket[1m])))",
                    "{{instance}}",
                )],
            },
            Panel {
                title: "What nodes think of each other",
                help: "`suspect` after one to three seconds of silence, `down` by a majority.",
                unit: "short",
                queries: &[("sum by (state) (kvorum_members)", "{{state}}")],
            },
            Panel {
                title: "Clocks",
                help: "How far each clock is ahead of those of the majority. From 250 ms on other \
                       nodes stamp the writes that come to such a node.",
                unit: "s",
                queries: &[("kvorum_clock_offset_seconds", "{{instance}}")],
            },
        ],
    },
];
