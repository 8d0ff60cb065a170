//! Interrupted imports, and what a second run makes of existing keys.

use std::io::Write;

use rustix::process::Signal;

use super::*;

#[test]
#[ignore = "slow"]
fn interrupted_import_reports_counts_and_resumes() {
    let cluster = Plan::nodes(1).start();
    let mut resp = cluster.node(1).resp();
    let strings = (0..8500).map(|n| format!("{}\n", json!({"key": n.to_string(), "value": "v"})));
    let part =
        |more| format!("{}\n", json!({"key": "l", "type": "list", "value": ["a"], "more": more}));
    let beginning = strings.collect::<String>() + &part(true);
    let log = cluster.scratch().join("import.log");
    for (signal, is_stalled, counts) in [
        (Signal::INT, false, "imported 8000 keys, skipped 0"),
        (Signal::TERM, true, "imported 0 keys, skipped 0; 8000 had been imported before"),
    ] {
        let mut command = Command::new(kvorum_e2e::kvorum());
        command.args(["import", "-", "--endpoint", &cluster.node(1).endpoint()]).env_clear();
        command.stdin(Stdio::piped()).stderr(fs::File::create(&log).unwrap());
        let mut import = Process::start(&mut command);
        let mut input = import.take_stdin();
        input.write_all(beginning.as_bytes()).unwrap();
        let mut has_temporary_key = || !items(resp.say(&["KEYS", "l:importing:*"])).is_empty();
        until("the list is being written", || has_temporary_key().then_some(()));
        import.signal(signal);
        let status = until("the import ends", || {
            if !is_stalled {
                // The import may have closed the pipe.
                let _ = input.write_all(part(true).as_bytes());
            }
            import.ended()
        });
        let expected = format!("kvorum: incomplete ({counts}; a rerun continues): interrupted\n");
        assert_eq!((status.code(), fs::read_to_string(&log).unwrap()), (Some(1), expected));
        assert!(is_stalled || !has_temporary_key());
    }
    let done = "imported 501 keys, skipped 0; 8000 had been imported before\n";
    assert_eq!(kvorum(&cluster, &["import", "-"], &(beginning + &part(false))), (0, done.into()));
}

#[test]
#[ignore = "slow"]
fn existing_key_skipped_only_if_different() {
    let cluster = Plan::nodes(1).start();
    kvorum(&cluster, &["import", "-"], SAMPLE);
    let (code, text) = kvorum(&cluster, &["import", "-", "--output", "json"], SAMPLE);
    let counts = json!({"imported": 0, "skipped": 0, "expired": 0, "unchanged": 9});
    assert_eq!((code, serde_json::from_str(&text).ok()), (0, Some(counts)), "{text}");

    let stream = |field: &str, last_id: &str, delivered: &str| {
        let groups = json!([{"name": "g", "last_delivered_id": delivered}]);
        let entries = json!([{"id": "1-0", "fields": {"f": field}}]);
        json!({"type": "stream", "value": {"groups": groups, "entries": entries, "last_id": last_id}})
    };
    let values = [
        json!({"value": "a"}),
        json!({"value": "b"}),
        json!({"value": "a", "tag": 1}),
        json!({"value": "a", "expires_at_ms": 4_102_444_800_000_u64}),
        json!({"value": "a", "expires_at_ms": 4_102_444_900_000_u64}),
        json!({"type": "list", "value": ["a", "b"]}),
        json!({"type": "list", "value": ["b", "a"]}),
        json!({"type": "set", "value": ["a", "b"]}),
        json!({"type": "set", "value": ["a"]}),
        json!({"type": "hash", "value": {"a": "b"}}),
        json!({"type": "hash", "value": {"b": "a"}}),
        json!({"type": "zset", "value": {"a": 1}}),
        json!({"type": "zset", "value": {"a": 2}}),
        stream("a", "1-0", "0-0"),
        stream("b", "1-0", "0-0"),
        stream("a", "2-0", "0-0"),
        stream("a", "1-0", "1-0"),
    ];
    let lines = |shift: usize| -> String {
        let line = |n: usize| {
            let mut line = values[(n + shift) % values.len()].clone();
            line["key"] = format!("k{n}").into();
            format!("{line}\n")
        };
        (0..values.len()).map(line).collect()
    };
    assert_eq!(kvorum(&cluster, &["import", "-"], &lines(0)).0, 0);
    assert_eq!(kvorum(&cluster, &["import", "-"], &lines(0)).0, 0);
    for shift in 1..=3 {
        let (code, text) = kvorum(&cluster, &["import", "-"], &lines(shift));
        assert!(code == 1 && text.starts_with("imported 0 keys, skipped 17\n"), "{text}");
    }
}
