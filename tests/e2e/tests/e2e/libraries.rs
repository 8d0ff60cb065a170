//! Unmodified Redis libraries and tools, with default settings, against one node and three.

use std::process::Command;

use kvorum_e2e::Plan;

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
