//! INFO: node statistics under redis-server's section and field names.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::atomic::Ordering;

use kvorum_core::{CachePolicy, KeyspaceId, NodeId};
use kvorum_node::{Broker, KeyCount, NodeView, Serving, Status, TopicKind};

use crate::admin::cache_policy_of;
use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::connection::REDIS_VERSION;
use crate::role::Role;
use crate::sentinel;
use crate::server::{Mode, Server};

/// A section's title and writer.
struct Section {
    name: &'static str,
    title: &'static str,
    /// Whether it is told when no section is asked for.
    default: bool,
    write: fn(&Facts<'_>, &mut String) -> std::fmt::Result,
}

const SECTIONS: [Section; 13] = [
    Section { name: "server", title: "Server", default: true, write: server },
    Section { name: "clients", title: "Clients", default: true, write: clients },
    Section { name: "memory", title: "Memory", default: true, write: memory },
    Section { name: "persistence", title: "Persistence", default: true, write: persistence },
    Section { name: "stats", title: "Stats", default: true, write: stats },
    Section { name: "replication", title: "Replication", default: true, write: replication },
    Section { name: "cpu", title: "CPU", default: true, write: cpu },
    Section { name: "commandstats", title: "Commandstats", default: false, write: command_stats },
    Section { name: "errorstats", title: "Errorstats", default: true, write: error_stats },
    Section { name: "latencystats", title: "Latencystats", default: false, write: latency_stats },
    Section { name: "cluster", title: "Cluster", default: true, write: cluster },
    Section { name: "keyspace", title: "Keyspace", default: true, write: keyspace },
    Section { name: "kvorum", title: "Kvorum", default: true, write: kvorum },
];

const SENTINEL_SECTIONS: [Section; 3] = [
    Section { name: "server", title: "Server", default: true, write: server },
    Section { name: "clients", title: "Clients", default: true, write: clients },
    Section {
        name: "sentinel",
        title: "Sentinel",
        default: true,
        write: |facts, out| sentinel::describe_masters(facts.node, out),
    },
];

/// The inputs of the section writers.
struct Facts<'a> {
    node: &'a dyn NodeView,
    status: &'a Status,
    server: &'a Server,
    broker: Option<&'a Broker>,
    max_clients: usize,
    wall_ms: u64,
    role: Role,
    cache: CachePolicy,
}

/// `INFO [section [section …]]`
pub(crate) fn info(call: &mut Call<'_, '_>) -> Handled {
    let wanted = Vec::from_iter(call.args_from(1).iter().map(Arg::as_slice));
    let text = describe(call.server, call.calls.node(), call.client.keyspace, &wanted);
    call.reply.text(&text);
    Ok(Step::Replied)
}

/// The text of these sections, or of the default ones.
pub(crate) fn describe(
    server: &Server,
    node: &dyn NodeView,
    keyspace: KeyspaceId,
    wanted: &[&[u8]],
) -> String {
    let facts = Facts {
        node,
        status: &node.status(),
        server,
        broker: node.broker(),
        max_clients: node.max_connections().unwrap_or_default(),
        wall_ms: node.now().wall_ms,
        role: Role::of(server, keyspace, node),
        cache: cache_policy_of(keyspace, node),
    };
    let asked = |section: &Section| {
        let named = |word: &&[u8]| {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            is(section.name) || is("all") || is("everything") || is("default") && section.default
        };
        if wanted.is_empty() { section.default } else { wanted.iter().any(named) }
    };
    let mut text = String::new();
    let sections: &[Section] =
        if server.mode == Mode::Sentinel { &SENTINEL_SECTIONS } else { &SECTIONS };
    for section in sections.iter().filter(|section| asked(section)) {
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        // Writing to a string cannot fail.
        let _ = write!(text, "# {}\r\n", section.title);
        let _ = (section.write)(&facts, &mut text);
    }
    text
}

fn server(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    let uptime_s = (facts.wall_ms / 1000).saturating_sub(facts.status.started_s);
    write!(out, "redis_version:{REDIS_VERSION}\r\n")?;
    // What Redis says when it was built from a release archive.
    write!(out, "redis_git_sha1:00000000\r\nredis_git_dirty:0\r\n")?;
    write!(out, "kvorum_version:{}\r\n", env!("CARGO_PKG_VERSION"))?;
    write!(out, "redis_mode:{}\r\n", facts.server.mode_name())?;
    write!(out, "os:{} {}\r\n", std::env::consts::OS, std::env::consts::ARCH)?;
    write!(out, "arch_bits:{}\r\n", usize::BITS)?;
    write!(out, "process_id:{}\r\n", std::process::id())?;
    write!(out, "run_id:{}\r\n", run_id(facts.status.id, facts.status.started_s))?;
    write!(out, "tcp_port:{}\r\n", facts.server.port)?;
    write!(out, "server_time_usec:{}\r\n", facts.wall_ms.saturating_mul(1000))?;
    write!(out, "uptime_in_seconds:{uptime_s}\r\n")?;
    write!(out, "uptime_in_days:{}\r\n", uptime_s / 86_400)
}

/// Forty hexadecimal digits that differ between nodes and between starts of one.
fn run_id(node: NodeId, started_s: u64) -> String {
    format!("{:024x}{started_s:016x}", node.get())
}

fn clients(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    let clients = facts.server.clients.list();
    let blocked = clients.iter().filter(|entry| entry.activity().is_waiting()).count();
    write!(out, "connected_clients:{}\r\n", clients.len())?;
    write!(out, "maxclients:{}\r\n", facts.max_clients)?;
    write!(out, "cluster_connections:0\r\nblocked_clients:{blocked}\r\n")?;
    write!(out, "tracking_clients:{}\r\n", facts.server.tracker.stats().clients)?;
    let pause = facts.node.pause();
    let (reason, actions, end_ms) = match facts.wall_ms {
        now if now < pause.all_ms => ("client_pause", "all", pause.all_ms),
        now if now < pause.writes_ms => ("client_pause", "write", pause.writes_ms),
        now => ("none", "none", now),
    };
    write!(out, "paused_reason:{reason}\r\npaused_actions:{actions}\r\n")?;
    write!(out, "paused_timeout_milliseconds:{}\r\n", end_ms - facts.wall_ms)
}

fn memory(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    let Status { index_bytes, index_limit_bytes, .. } = facts.status;
    write!(out, "used_memory:{index_bytes}\r\n")?;
    write!(out, "used_memory_human:{}\r\n", human(*index_bytes))?;
    let scripts = facts.broker.map(Broker::stats).unwrap_or_default();
    write!(out, "used_memory_scripts:{}\r\n", scripts.script_bytes)?;
    write!(out, "number_of_cached_scripts:{}\r\n", scripts.scripts)?;
    write!(out, "maxmemory:{index_limit_bytes}\r\n")?;
    write!(out, "maxmemory_human:{}\r\n", human(*index_limit_bytes))?;
    write!(out, "maxmemory_policy:{}\r\n", facts.cache.eviction.name())?;
    write!(out, "keyspace_max_size:{}\r\n", facts.cache.max_bytes)
}

/// A size with one letter for its unit, as redis-server writes it.
fn human(bytes: u64) -> String {
    let units = [(1_u64 << 30, 'G'), (1 << 20, 'M'), (1 << 10, 'K')];
    match units.into_iter().find(|(unit, _)| bytes >= *unit) {
        None => format!("{bytes}B"),
        Some((unit, letter)) => {
            let hundredths = u128::from(bytes) * 100 / u128::from(unit);
            format!("{}.{:02}{letter}", hundredths / 100, hundredths % 100)
        }
    }
}

fn persistence(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    let loading = u8::from(matches!(facts.status.serving, Serving::No(_)));
    write!(out, "loading:{loading}\r\nasync_loading:0\r\n")?;
    write!(out, "rdb_changes_since_last_save:0\r\nrdb_bgsave_in_progress:0\r\n")?;
    write!(out, "rdb_last_save_time:{}\r\n", facts.wall_ms / 1000)?;
    write!(out, "rdb_last_bgsave_status:ok\r\n")?;
    write!(out, "aof_enabled:1\r\naof_rewrite_in_progress:0\r\naof_last_write_status:ok\r\n")?;
    write!(out, "aof_current_size:{}\r\n", facts.status.disk_bytes)
}

fn stats(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    let commands: u64 = facts.server.meters.commands().map(|(_, stats)| stats.calls()).sum();
    let errors: u64 = facts.server.meters.errors().map(|(_, count)| count).sum();
    write!(out, "total_connections_received:{}\r\n", facts.server.clients.opened())?;
    write!(out, "total_commands_processed:{commands}\r\n")?;
    let rejected = facts.server.meters.refusal_count.load(Ordering::Relaxed);
    write!(out, "rejected_connections:{rejected}\r\n")?;
    let meters = &facts.server.meters;
    let of_node = |counter| meters.since_reset(&facts.status.key_stats, counter);
    let tracker = facts.server.tracker.stats();
    let counters = [
        ("total_net_input_bytes", meters.input_bytes.get()),
        ("total_net_output_bytes", meters.output_bytes.get()),
        ("expired_keys", of_node(|stats| stats.expired_keys)),
        ("expired_subkeys", of_node(|stats| stats.expired_fields)),
        // Valkey's name for the same.
        ("expired_fields", of_node(|stats| stats.expired_fields)),
        ("evicted_keys", of_node(|stats| stats.evicted_keys)),
        ("keyspace_hits", meters.hits.get() + of_node(|stats| stats.script_hits)),
        ("keyspace_misses", meters.misses.get() + of_node(|stats| stats.script_misses)),
        ("tracking_total_keys", tracker.keys),
        ("tracking_total_items", tracker.items as u64),
        ("tracking_total_prefixes", tracker.prefixes as u64),
    ];
    for (name, count) in counters {
        write!(out, "{name}:{count}\r\n")?;
    }
    let names = ["pubsub_channels", "pubsub_patterns", "pubsubshard_channels"];
    for (name, kind) in names.into_iter().zip(TopicKind::ALL) {
        write!(out, "{name}:{}\r\n", facts.broker.map_or(0, |broker| broker.local_names(kind)))?;
    }
    write!(out, "total_error_replies:{errors}\r\n")
}

fn replication(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    facts.role.describe(out)?;
    write!(out, "master_replid:{}\r\n", run_id(facts.status.id, facts.status.started_s))
}

fn cpu(_: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    let [user, system] = kvorum_node::cpu_times().map(|time| time.as_secs_f64());
    write!(out, "used_cpu_sys:{system:.6}\r\nused_cpu_user:{user:.6}\r\n")
}

fn command_stats(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    for (name, stats) in facts.server.meters.commands() {
        let calls = stats.calls();
        let rejected = stats.rejected.get();
        if calls + rejected > 0 {
            let micros = stats.micros.get();
            let mean = micros as f64 / calls.max(1) as f64;
            write!(out, "cmdstat_{name}:calls={calls},usec={micros},usec_per_call={mean:.2},")?;
            write!(out, "rejected_calls={rejected},failed_calls={}\r\n", stats.failed.get())?;
        }
    }
    Ok(())
}

fn latency_stats(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    for (name, stats) in facts.server.meters.commands() {
        let distribution = stats.distribution();
        let Some(&(highest, total)) = distribution.last() else { continue };
        let percentiles = [("50", 500), ("99", 990), ("99.9", 999)].map(|(label, permille)| {
            let bucket = distribution.iter().find(|(_, calls)| calls * 1000 >= total * permille);
            format!("p{label}={}.000", bucket.map_or(highest, |(micros, _)| *micros))
        });
        write!(out, "latency_percentiles_usec_{name}:{}\r\n", percentiles.join(","))?;
    }
    Ok(())
}

fn error_stats(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    let occurred = facts.server.meters.errors().filter(|(_, count)| *count > 0);
    for (code, count) in occurred {
        write!(out, "errorstat_{code}:count={count}\r\n")?;
    }
    Ok(())
}

fn cluster(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    write!(out, "cluster_enabled:{}\r\n", u8::from(facts.server.is_cluster()))
}

/// The keys on this node, by database; DBSIZE counts those of the whole cluster.
fn keyspace(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    let used = facts.status.key_counts.iter().filter(|count| count.keys > 0);
    let databases: BTreeMap<_, _> =
        used.filter_map(|count| Some((count.database?, count))).collect();
    for (db, KeyCount { keys, expiring, .. }) in databases {
        write!(out, "db{db}:keys={keys},expires={expiring},avg_ttl=0\r\n")?;
    }
    Ok(())
}

fn kvorum(facts: &Facts<'_>, out: &mut String) -> std::fmt::Result {
    let status = facts.status;
    let up = status.nodes.iter().filter(|node| node.up).count();
    write!(out, "node_id:{}\r\n", status.id)?;
    match &status.serving {
        Serving::Yes => write!(out, "serving:yes\r\n")?,
        Serving::Rebuilding(partitions) => {
            write!(out, "serving:yes\r\nrebuilding_partitions:{partitions}\r\n")?;
        }
        Serving::No(why) => write!(out, "serving:no ({why})\r\n")?,
    }
    write!(out, "nodes:{}\r\nnodes_up:{up}\r\n", status.nodes.len())?;
    write!(out, "replication_factor:{}\r\n", status.replication_factor)?;
    for led in status.leads() {
        write!(out, "leads_{}:{}\r\n", led.keyspace, led.partitions)?;
    }
    write!(out, "pending_requests:{}\r\n", status.pending_requests)?;
    write!(out, "disk_bytes:{}\r\n", status.disk_bytes)?;
    write!(out, "disk_free_bytes:{}\r\n", status.disk_free_bytes)
}
