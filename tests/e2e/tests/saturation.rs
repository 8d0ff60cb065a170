//! A flood of large values, which keeps every core busy.
//!
//! Its requests meet their deadline only if no other cluster shares the cores. Cargo runs one test
//! binary at a time, so this one has a single test.

use std::thread;

use kvorum_e2e::{Layout, Plan};

#[test]
#[ignore = "slow"]
fn pipelined_large_values_cause_no_errors_or_elections() {
    let value = vec![b'v'; 1 << 20];
    for layout in Layout::BOTH {
        let cluster = Plan::nodes(3).full_segments().layout(layout).start();
        cluster.await_spread();
        let before = cluster.elections();
        thread::scope(|scope| {
            for connection in 0..16 {
                let mut client = cluster.node(connection % 3 + 1).resp();
                let value = &value;
                scope.spawn(move || {
                    let keys: Vec<_> = (0..12).map(|n| format!("{connection}:{n}")).collect();
                    let values = [&value[..], b"small"].into_iter().cycle();
                    let sets = keys
                        .iter()
                        .zip(values)
                        .map(|(key, value)| vec![b"SET", key.as_bytes(), value]);
                    for answer in client.pipeline(&sets.collect::<Vec<_>>()) {
                        assert!(answer.is_ok(), "{layout:?}: {answer:?}");
                    }
                });
            }
        });
        assert_eq!(cluster.elections(), before, "{layout:?}");
    }
}
