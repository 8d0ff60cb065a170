//! Unmodified Redis libraries and tools, with default settings, against one node and three.

use std::process::Command;

use kvorum_e2e::{Plan, PortBlock, Process, http, until};

use crate::client_scripts::{is_installed, script, size, succeed};

fn passes(name: &str, libraries: &[&str]) {
    for nodes in [1, 3] {
        let Some(mut command) = script(name, libraries) else { return };
        let cluster = Plan::nodes(nodes).start();
        // The scripts take three ports.
        succeed(command.args(cluster.resp_ports().iter().cycle().take(3).map(u16::to_string)));
    }
}

#[test]
#[ignore = "slow"]
fn redis_py_and_the_caches_of_django_work() {
    passes("test_libraries.py", &["redis", "django", "django_redis"]);
}

#[test]
#[ignore = "slow"]
fn django_cacheops_works() {
    passes("test_cacheops.py", &["redis", "django", "funcy"]);
}

#[test]
fn redis_exporter_has_the_series_of_its_dashboard() {
    if !is_installed("prometheus-redis-exporter") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let mut resp = cluster.node(1).resp();
    for command in
        [&["SETEX", "k", "600", "v"][..], &["GET", "k"], &["GET", "none"], &["LPOP", "k"]]
    {
        resp.say(command);
    }
    let ports = PortBlock::take();
    let port = ports.of(1).http;
    let _exporter = Process::start(Command::new("prometheus-redis-exporter").args([
        format!("-redis.addr=127.0.0.1:{}", cluster.node(1).ports().resp),
        format!("-web.listen-address=127.0.0.1:{port}"),
    ]));
    let page = until("the exporter sees the key", || {
        Some(http::get(port, "/metrics").ok()?.text())
            .filter(|page| page.contains("redis_db_keys{db=\"db0\"} 1"))
    });
    for series in [
        "up 1",
        "uptime_in_seconds",
        "connected_clients",
        "blocked_clients",
        "memory_used_bytes",
        "memory_max_bytes",
        "keyspace_hits_total 1",
        "keyspace_misses_total 1",
        "net_input_bytes_total",
        "net_output_bytes_total",
        "db_keys_expiring",
        "expired_keys_total 0",
        "evicted_keys_total 0",
        "commands_total{cmd=\"get\"} 2",
        "commands_duration_seconds_total",
        "errors_total{err=\"WRONGTYPE\"} 1",
        "latency_percentiles_usec",
    ] {
        assert!(page.contains(&format!("\nredis_{series}")), "{series}\n{page}");
    }
}

#[test]
#[ignore = "slow"]
fn node_redis_ioredis_and_rate_limiter_flexible_work() {
    passes("libraries.cjs", &["redis", "ioredis", "rate-limiter-flexible"]);
}

#[test]
#[ignore = "slow"]
fn redis_benchmark_runs_all_its_default_tests() {
    if !is_installed("redis-benchmark") {
        return;
    }
    run_redis_benchmark(1, 1);
    run_redis_benchmark(3, 2);
}

fn run_redis_benchmark(nodes: u32, through: u32) {
    let cluster = Plan::nodes(nodes).start();
    let port = cluster.node(through).ports().resp.to_string();
    let requests = size("KVORUM_E2E_REQUESTS", 500).to_string();
    let report =
        succeed(Command::new("redis-benchmark").args(["-p", &port, "-n", &requests, "--csv"]));
    eprintln!("{report}");
    // A header and twenty tests; a warning would be a line without quotes.
    assert_eq!(report.lines().filter(|line| line.starts_with('"')).count(), 21);
    assert_eq!(report.lines().count(), 21);
}
