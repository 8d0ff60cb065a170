//! Unmodified Redis libraries and tools, with default settings, against three nodes.

use std::process::Command;

use kvorum_e2e::Cluster;

use crate::client_scripts::{is_installed, script, size, succeed};

fn passes(name: &str, libraries: &[&str]) {
    let Some(mut command) = script(name, libraries) else { return };
    let cluster = Cluster::start();
    succeed(command.args(cluster.resp_ports().iter().map(u16::to_string)));
}

#[test]
fn redis_py_and_the_caches_of_django_work() {
    passes("test_libraries.py", &["redis", "django", "django_redis"]);
}

#[test]
fn node_redis_ioredis_and_rate_limiter_flexible_work() {
    passes("libraries.cjs", &["redis", "ioredis", "rate-limiter-flexible"]);
}

#[test]
fn redis_benchmark_runs_all_its_default_tests() {
    if !is_installed("redis-benchmark") {
        return;
    }
    let cluster = Cluster::start();
    let port = cluster.node(2).ports().resp.to_string();
    let requests = size("KVORUM_E2E_REQUESTS", 500).to_string();
    let report =
        succeed(Command::new("redis-benchmark").args(["-p", &port, "-n", &requests, "--csv"]));
    eprintln!("{report}");
    // A header and twenty tests; a warning would be a line without quotes.
    assert_eq!(report.lines().filter(|line| line.starts_with('"')).count(), 21);
    assert_eq!(report.lines().count(), 21);
}
