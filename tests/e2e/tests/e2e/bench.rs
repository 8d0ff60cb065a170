//! The watchers of `kvorum bench`.

use kvorum_e2e::{Plan, exec, run};

#[test]
fn watchers_count_each_write_once() {
    let cluster = Plan::nodes(1).start();
    let endpoint = cluster.node(1).endpoint();
    let load = "--workload=put --protocol=grpc --clients=2 --keys=5 --watchers=5 --operations=20";
    let load: Vec<&str> =
        load.split(' ').chain(["--timeout=20s", "--endpoint", &endpoint]).collect();
    for (mode, events) in [("key", Some(20)), ("prefix", Some(100)), ("idle", None)] {
        let (code, report) = run("bench", &[&load[..], &["--watch", mode]].concat());
        assert_eq!((code, report["operations"].as_u64()), (0, Some(20)), "{report}");
        assert_eq!(report["latencies"]["delivery"]["count"].as_u64(), events, "{report}");
    }
    let refused = exec("bench", &[&load[..], &["--value-size=7"]].concat());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("at least 8"), "{refused:?}");
}
