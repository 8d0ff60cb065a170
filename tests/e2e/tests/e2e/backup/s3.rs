//! A MinIO server on loopback, and the faults and errors of S3 locations.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kvorum_e2e::{Cluster, Plan, PortBlock, Process, http, run_with, until};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;
use tempfile::TempDir;

use super::proxy::{Action, Proxy};
use super::{Location, bulk, fill, say};
use crate::client_scripts::{is_installed, size};

const USER: &str = "kvorum-test";
const PASSWORD: &str = "kvorum-test-password";

pub struct Minio {
    pub location: Location,
    _process: Process,
    ports: PortBlock,
    _directory: TempDir,
}

impl Minio {
    /// With the bucket `backups`. `None` if `minio` is not on the path.
    pub fn start() -> Option<Minio> {
        let minio = Minio::spawn(None)?;
        until("MinIO is ready", || {
            let answer = http::get(minio.ports.of(1).http, "/minio/health/cluster");
            answer.ok().filter(|answer| answer.status == 200)
        });
        Some(minio)
    }

    /// A proxy in front of it, and the location through that proxy.
    fn proxied(&self, cluster: &Cluster) -> (Proxy, Location) {
        let proxy = Proxy::start(self.ports.of(1).http);
        let url = format!("http://127.0.0.1:{}", proxy.port);
        (proxy, self.location.at(cluster).with("AWS_ENDPOINT_URL", &url))
    }

    fn spawn(certificates: Option<&Path>) -> Option<Minio> {
        if !is_installed("minio") {
            return None;
        }
        let directory = TempDir::new().unwrap();
        let ports = PortBlock::take();
        let data = directory.path().join("data");
        let port = ports.of(1).http;
        fs::create_dir_all(data.join("backups")).unwrap();
        let mut command = Command::new("minio");
        command.args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}")]).arg(data);
        if let Some(certificates) = certificates {
            command.arg("--certs-dir").arg(certificates);
        }
        command.env_clear().env("PATH", std::env::var_os("PATH")?).env("HOME", directory.path());
        command.envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", PASSWORD)]);
        // No second listener, and no outgoing connections.
        command.envs(
            ["MINIO_BROWSER", "MINIO_UPDATE", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")),
        );
        let process = Process::start(command.stdin(Stdio::null()).stdout(Stdio::null()));
        let scheme = if certificates.is_some() { "https" } else { "http" };
        let location =
            Location { name: "s3://backups/a prefix/".to_owned(), environment: Vec::new() }
                .with("AWS_ENDPOINT_URL", &format!("{scheme}://127.0.0.1:{port}"))
                .with("AWS_ACCESS_KEY_ID", USER)
                .with("AWS_SECRET_ACCESS_KEY", PASSWORD);
        Some(Minio { location, _process: process, ports, _directory: directory })
    }
}

#[test]
#[ignore = "slow"]
fn prunes_bucket_and_reports_wrong_settings() {
    let Some(minio) = Minio::start() else { return };
    let cluster = Plan::nodes(1).start();
    let location = minio.location.at(&cluster);
    say(&cluster, "SET key value");
    location.run("create", 0);
    location.run("create", 0);
    let newest = location.list().remove(1);
    location.run("prune --keep 1 --yes", 0);
    assert_eq!(location.list(), [newest]);
    location.run("verify", 0);

    let elsewhere = Location { name: "s3://absent/prefix".to_owned(), ..location.clone() };
    elsewhere.fails("create", 1, "NoSuchBucket");
    location.with("AWS_SECRET_ACCESS_KEY", "wrong").fails("list", 1, "SignatureDoesNotMatch");
    let closed = format!("127.0.0.1:{}", minio.ports.of(2).http);
    location.with("AWS_ENDPOINT_URL", &format!("http://{closed}")).fails("list", 1, "refused");
    location.with("AWS_ENDPOINT_URL", &closed).fails("list", 1, "must be like http://");
}

#[test]
#[ignore = "slow"]
fn archived_backup_blocks_nothing_and_survives_prune() {
    let Some(minio) = Minio::start() else { return };
    let cluster = Plan::nodes(1).start();
    let (proxy, location) = minio.proxied(&cluster);
    for value in ["first", "second", "third"] {
        say(&cluster, &format!("SET key {value}"));
        location.run("create", 0);
    }
    let ids =
        Vec::from_iter(location.list().iter().map(|one| one["id"].as_str().unwrap().to_owned()));
    let archive = |file: String| {
        proxy.set(move |head| match head.starts_with("GET") && head.contains(&file) {
            true => Action::Refuse(403, "InvalidObjectState"),
            false => Action::Forward,
        });
    };
    for file in ["manifest", "changes-"] {
        archive(format!("{}/{file}", ids[0]));
        assert_eq!(location.states(), ["unreadable", "complete", "complete"]);
    }
    location.run(&format!("verify --id {}", ids[2]), 0);
    location.fails("verify", 1, "InvalidObjectState");
    location.run(&format!("restore --replace --yes --id {}", ids[1]), 0);
    assert_eq!(say(&cluster, "GET key"), bulk("second"));
    location.run("restore --replace --yes", 0);
    assert_eq!(say(&cluster, "GET key"), bulk("third"));
    assert!(location.run("prune --keep 1 --yes", 0).contains("it is unreadable"));
    assert_eq!(location.states(), ["unreadable", "complete"]);

    // The newest is not passed over for older data.
    archive(format!("{}/manifest", ids[2]));
    location.fails("restore --replace --yes", 1, "InvalidObjectState");
}

/// Fails everything from the first request with `trigger` on, until some request has failed more often
/// than the S3 client retries by itself, and `KVORUM_S3_OUTAGE_SECONDS` have passed.
fn throttle(proxy: &Proxy, trigger: &'static str) {
    let duration = Duration::from_secs(size("KVORUM_S3_OUTAGE_SECONDS", 0) as u64);
    let outage = Mutex::new(None);
    proxy.set(move |head| {
        let line = head.lines().next().unwrap_or_default();
        let mut outage = outage.lock().unwrap();
        if outage.is_none() && line.contains(trigger) {
            *outage = Some((Instant::now(), BTreeMap::<String, u32>::new()));
        }
        let Some((began, failures)) = &mut *outage else { return Action::Forward };
        if failures.values().any(|count| *count > 11) && began.elapsed() >= duration {
            return Action::Forward;
        }
        let count = failures.entry(line.to_owned()).or_default();
        *count += 1;
        match *count {
            // The first request of a command does not wait for a server that never responds.
            8 if !line.contains("list-type") => Action::Disconnect,
            9 => Action::Refuse(400, "RequestTimeout"),
            _ => Action::Refuse(503, "SlowDown"),
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_backup_and_a_restore_outlast_throttling() {
    let Some(minio) = Minio::start() else { return };
    let cluster = Plan::nodes(1).start();
    let (proxy, location) = minio.proxied(&cluster);
    say(&cluster, "SET key old");
    throttle(&proxy, "/data-");
    assert!(location.run("create", 0).contains("(SlowDown); retrying"));
    for trigger in ["/data-", "list-type"] {
        say(&cluster, "SET key new");
        throttle(&proxy, trigger);
        assert!(location.run("restore --replace --yes", 0).contains("(SlowDown); retrying"));
        assert_eq!(say(&cluster, "GET key"), bulk("old"));
    }
}

#[test]
#[ignore = "slow"]
fn the_feed_is_read_while_uploads_hang() {
    let Some(minio) = Minio::start() else { return };
    let cluster = Plan::nodes(1).with("watch_history", "1KiB").start();
    let (proxy, location) = minio.proxied(&cluster);
    say(&cluster, "SET key old");
    let [is_held, is_released] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let flags = [&is_held, &is_released].map(Arc::clone);
    proxy.set(move |head| {
        let [is_held, is_released] = &flags;
        if head.starts_with("PUT") && !head.contains("/changes-00000000") {
            is_held.store(true, Ordering::Relaxed);
            until("the upload is released", || is_released.load(Ordering::Relaxed).then_some(()));
        }
        Action::Forward
    });
    let follower = location.start("create --follow");
    until("an upload hangs", || is_held.load(Ordering::Relaxed).then_some(()));
    let began = Instant::now();
    until("the history outgrows its grace period", || {
        fill(&cluster, 10);
        (began.elapsed().as_secs() >= 9).then_some(())
    });
    say(&cluster, "SET key new");
    is_released.store(true, Ordering::Relaxed);
    location.await_states(&["following"]);
    follower.process.signal(Signal::TERM);
    let output = follower.finish(0);
    assert!(!output.contains("note:"), "{output}");
    say(&cluster, "FLUSHDB");
    location.run("restore", 0);
    assert_eq!(say(&cluster, "GET key"), bulk("new"));
}

#[test]
#[ignore = "slow"]
fn follower_memory_is_bounded_while_uploads_hang() {
    let Some(minio) = Minio::start() else { return };
    let cluster = Plan::nodes(1).with("watch_history", "512MiB").start();
    let (proxy, location) = minio.proxied(&cluster);
    say(&cluster, "SET key old");
    let [is_held, is_released] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let flags = [&is_held, &is_released].map(Arc::clone);
    let has_backup = AtomicBool::new(false);
    proxy.set(move |head| {
        let [is_held, is_released] = &flags;
        if head.starts_with("PUT") {
            has_backup.fetch_or(head.contains("/manifest"), Ordering::Relaxed);
            let is_second_dump = head.contains("/data-") && has_backup.load(Ordering::Relaxed);
            if is_held.fetch_or(is_second_dump, Ordering::Relaxed) || is_second_dump {
                until("the release", || is_released.load(Ordering::Relaxed).then_some(()));
            }
        }
        Action::Forward
    });
    let follower = location.start("create --follow --full-every 1s");
    until("the second dump hangs", || is_held.load(Ordering::Relaxed).then_some(()));
    let mut value = vec![0; 1 << 20];
    ChaCha8Rng::seed_from_u64(1).fill_bytes(&mut value);
    let mut client = cluster.node(1).resp();
    for _ in 0..150 {
        assert!(client.call(&[b"SET", b"large", &value]).unwrap().is_ok());
    }
    say(&cluster, "SET key new");
    // Sleep, because only time shows that the follower has stopped reading; it polls every second.
    std::thread::sleep(Duration::from_secs(3));
    is_released.store(true, Ordering::Relaxed);
    until("a third backup begins", || (location.list().len() >= 3).then_some(()));
    let peak = follower.process.peak_memory() >> 20;
    assert!(peak < 256, "{peak} MiB");
    follower.process.signal(Signal::TERM);
    let output = follower.finish(0);
    assert!(!output.contains("gap"), "{output}");
    let second = location.list()[1]["id"].as_str().unwrap().to_owned();
    say(&cluster, "FLUSHDB");
    location.run(&format!("restore --id {second}"), 0);
    assert_eq!(say(&cluster, "GET key"), bulk("new"));
}

#[test]
fn uploads_have_the_checksum_that_object_lock_needs() {
    let Some(minio) = Minio::start() else { return };
    let cluster = Plan::nodes(1).start();
    let (proxy, location) = minio.proxied(&cluster);
    // S3 checks this, and MinIO does not.
    proxy.set(|head| match head.starts_with("PUT") && !head.contains("\nx-amz-checksum-") {
        true => Action::Refuse(400, "InvalidRequest"),
        false => Action::Forward,
    });
    location.run("create", 0);
    let without = location.with("AWS_REQUEST_CHECKSUM_CALCULATION", "when_required");
    without.fails("create", 1, "InvalidRequest");
}

#[test]
#[ignore = "slow"]
fn settings_allow_only_trailing_line_break() {
    let Some(minio) = Minio::start() else { return };
    let location = minio.location.with("AWS_REGION", "us-east-1");
    for (name, value) in &location.environment {
        location.with(name, &format!("{value}\n")).run("list", 0);
        location.with(name, &format!("{value}\nmore")).fails(
            "list",
            1,
            &format!("{name} contains"),
        );
    }
}

#[test]
#[ignore = "slow"]
fn aws_ca_bundle_trusts_private_ca() {
    let directory = TempDir::new().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    for line in ["cert init", "cert issue --node s3 --host 127.0.0.1"] {
        let authority = path("ca");
        let words = Vec::from_iter(line.split(' ').chain(["--dir", &authority]));
        let (code, text) = run_with(&words, &[], "");
        assert_eq!(code, 0, "{text}");
    }
    fs::copy(path("ca/s3.crt"), path("public.crt")).unwrap();
    fs::copy(path("ca/s3.key"), path("private.key")).unwrap();
    let Some(minio) = Minio::spawn(Some(directory.path())) else { return };
    until("MinIO listens", || TcpStream::connect(("127.0.0.1", minio.ports.of(1).http)).ok());
    let with_bundle = |name| minio.location.with("AWS_CA_BUNDLE", &path(name));
    with_bundle("ca/ca.crt").run("list", 0);
    minio.location.fails("list", 1, "certificate");
    with_bundle("absent").fails("list", 1, "AWS_CA_BUNDLE names");
    with_bundle("private.key").fails("list", 1, "is not a PEM file of certificates");
}
