//! Tests of the audit log and its hash chain.

use super::*;

fn never(error: &io::Error) {
    panic!("{error}");
}

fn event(event: &'static str, detail: &str) -> Event {
    Event { event, detail: detail.to_owned(), ..Event::default() }
}

fn record(path: &Path, events: &[Event]) {
    let audit = Audit::open(path, never).unwrap();
    events.iter().for_each(|event| audit.record(event.clone()));
}

#[test]
fn hash_chain_survives_restart_and_torn_line() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    record(&path, &[event("admin", "one"), event("admin", "two")]);
    let first = verify(&path).unwrap();
    assert_eq!((first.lines, first.previous.as_str()), (2, ""));
    let mut file = OpenOptions::new().append(true).open(&path).unwrap();
    file.write_all(b"{\"at_ms\":17").unwrap();
    record(&path, &[event("admin", "three \"},\"hash\":\"")]);
    assert_eq!(verify(&path).unwrap().lines, 3);
    let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&path).unwrap());
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn verify_detects_altered_removed_or_reordered_lines() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    record(&path, &["one", "two", "three"].map(|detail| event("admin", detail)));
    let text = std::fs::read_to_string(&path).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    let verdict = |lines: &[&str]| {
        std::fs::write(&path, lines.join("\n") + "\n").unwrap();
        verify(&path).map(|seen| seen.lines).map_err(|broken| broken.to_string())
    };
    assert_eq!(verdict(&lines), Ok(3));
    let changed = lines[1].replace("two", "tow");
    let is_changed = Err("line 2 is not what was written".to_owned());
    assert_eq!(verdict(&[lines[0], &changed, lines[2]]), is_changed);
    let out_of_order = Err("line 2 does not follow the line before it".to_owned());
    assert_eq!(verdict(&[lines[0], lines[2]]), out_of_order);
    assert_eq!(verdict(&[lines[1], lines[0], lines[2]]), out_of_order);
}

#[test]
fn refusal_flood_is_summarized_keeping_other_events() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    let (events, waiting) = sync_channel(WAITING);
    let counts = Arc::<Counts>::default();
    let audit = Audit { events: Some(events), writer: None, counts: Arc::clone(&counts) };
    // The worst case: the disk takes nothing during the storm, and all of it falls into one period.
    let long = event("refused", &"x".repeat(64 << 10));
    (0..3 * WAITING).for_each(|_| audit.record(long.clone()));
    audit.record(event("users_changed", "y"));
    drop(audit);
    let log = Some(Log::open(&path).unwrap());
    let writer =
        Writer { log, path: path.clone(), retry_at: Instant::now(), complain: never, counts };
    writer.run(&waiting, Duration::MAX);
    let text = std::fs::read_to_string(&path).unwrap();
    let suppressed =
        format!("{} failed logins and refusals more", 3 * WAITING - PER_SECOND as usize);
    assert!(text.contains("users_changed") && text.contains(&suppressed), "{text}");
    assert_eq!(text.lines().count(), PER_SECOND as usize + 2);
    assert!(text.len() < 200_000);
    verify(&path).unwrap();
}

#[test]
fn failed_log_recovers_and_reports_lost_events() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("audit.log");
    record(&path, &[event("admin", "one")]);
    let mut log = Log::open(&path).unwrap();
    // As good as a full disk: nothing can be written to it.
    log.file = File::open(&path).unwrap();
    let counts = Arc::<Counts>::default();
    let mut writer = Writer {
        log: Some(log),
        path: path.clone(),
        retry_at: Instant::now(),
        complain: |_| {},
        counts: Arc::clone(&counts),
    };
    writer.write(&event("admin", "two"));
    writer.write(&event("admin", "three"));
    assert!(counts.failing.load(Ordering::Relaxed));
    writer.retry_at = Instant::now();
    writer.end_second();
    writer.write(&event("admin", "four"));
    assert!(!counts.failing.load(Ordering::Relaxed));
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(text.contains("2 events could not be recorded") && text.contains("four"), "{text}");
    assert_eq!(verify(&path).unwrap().lines, 3);
}
