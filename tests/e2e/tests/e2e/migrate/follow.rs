//! `kvorum import --follow` as the replica of real servers.

use std::path::PathBuf;
use std::time::Duration;

use rustix::process::Signal;

use super::*;
use crate::client_scripts::{size, succeed};

/// Each with the name of its commands in the differential test.
pub(super) const SERVERS: [(&str, &str); 3] =
    [("redis-server", "redis-7"), ("redis-server-8", "redis-8"), ("valkey-server", "valkey-9")];
pub(super) const PROMPT: [&str; 4] =
    ["--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb"];

/// A running import or export with `--follow`.
pub(super) struct Following {
    process: Process,
    log: PathBuf,
}

impl Following {
    pub(super) fn start(cluster: &Cluster, words: &[&str]) -> Following {
        let log = cluster.scratch().join("following.log");
        let file = fs::File::create(&log).unwrap();
        let endpoints = Vec::from_iter(cluster.nodes().iter().map(|node| node.endpoint()));
        let mut command = Command::new(kvorum_e2e::kvorum());
        command.args(words).args(["--follow", "--endpoint", &endpoints.join(",")]);
        let process = Process::start(command.stdout(file.try_clone().unwrap()).stderr(file));
        Following { process, log }
    }

    /// Starts it, and waits until its first copy is complete.
    pub(super) fn live(cluster: &Cluster, words: &[&str]) -> Following {
        let mut following = Following::start(cluster, words);
        following.await_text("following: lag");
        following
    }

    pub(super) fn text(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    pub(super) fn await_text(&mut self, text: &str) {
        until(text, || {
            let has_ended = self.process.ended().is_some();
            let log = self.text();
            assert!(log.contains(text) || !has_ended, "{log}");
            log.contains(text).then_some(())
        });
    }

    /// Its exit code and all that it has written.
    pub(super) fn wait(mut self) -> (i32, String) {
        let code = until("it ends", || self.process.ended()).code().unwrap();
        assert!(!self.text().contains(PASSWORD));
        (code, self.text())
    }

    pub(super) fn interrupt(self) -> (i32, String) {
        self.process.signal(Signal::INT);
        self.wait()
    }

    pub(super) fn complete(self) -> String {
        let (code, text) = self.interrupt();
        assert!(code == 0 && text.contains("was no longer written to"), "{text}");
        text
    }
}

pub(super) fn assert_equal(cluster: &Cluster, url: &str) {
    let (code, text) = kvorum(cluster, &["import", url, "--verify"], "");
    assert!(code == 0 && text.ends_with("different: 0\n"), "{text}");
}

/// Runs commands, and waits until the follower has applied them.
fn run_followed(redis: &mut Redis, commands: &str) {
    redis.run(commands);
    assert_eq!(say(&mut redis.resp, "WAIT 1 20000"), Answer::Integer(1));
}

fn bulk(text: &str) -> Answer {
    Answer::Bulk(text.into())
}

#[test]
fn snapshot_and_later_commands_arrive_and_cutover_leaves_nothing_behind() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &PROMPT);
    redis.run("SET flushed 1\nSELECT 2\nRPUSH list a\nSET moved 1");
    let following = Following::live(&cluster, &["import", &redis.url]);
    let library = "#!lua name=mine\nredis.register_function('f', function() return 7 end)";
    assert_eq!(redis.resp.say(&["FUNCTION", "LOAD", library]).error(), None);
    let members = Vec::from_iter((0..20_000).map(|n| n.to_string()));
    let add = ["SADD", "set"].into_iter().chain(members.iter().map(String::as_str));
    assert_eq!(redis.resp.say(&Vec::from_iter(add)), Answer::Integer(20_000));
    redis.eval("redis.call('SET', 'long', string.rep('x', 3000000)) redis.call('SPOP', 'set')");
    run_followed(
        &mut redis,
        "MULTI\nRPUSH list b\nINCR moved\nEXEC\nSELECT 0\nFLUSHDB\nSELECT 2\nMOVE moved 5\nCOPY list copy DB 2",
    );
    following.complete();

    assert_equal(&cluster, &redis.url);
    let mut resp = cluster.node(1).resp();
    assert_eq!(say(&mut resp, "FCALL f 0"), Answer::Integer(7));
    for (database, keys) in [(0, 0), (5, 1), (2, 4)] {
        resp.select(database).unwrap();
        assert_eq!(say(&mut resp, "DBSIZE"), Answer::Integer(keys), "database {database}");
        assert_eq!(items(say(&mut resp, "CONFIG GET import-mode"))[1], bulk("no"));
    }
    for key in ["list", "copy", "set", "long"] {
        assert!(contents(&mut resp, key) == contents(&mut redis.resp, key), "{key}");
    }
    // The applications have moved, and somebody repeats the command.
    let (code, text) = Following::start(&cluster, &["import", &redis.url]).wait();
    assert!(code == 1 && text.contains("needs an empty one"), "{text}");
    assert_eq!(say(&mut resp, "DBSIZE"), Answer::Integer(4));
}

#[test]
fn keys_that_the_source_renews_do_not_expire_while_the_import_is_down() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis =
        Redis::start(ports.of(1).resp, &[&PROMPT[..], &["--enable-debug-command", "yes"]].concat());
    let following = Following::live(&cluster, &["import", &redis.url]);
    let mut resp = cluster.node(1).resp();
    following.process.signal(Signal::STOP);
    redis.run("MULTI\nRPUSH lease a\nPEXPIRE lease 1500\nSET short v PX 1500\nEXEC\nDEBUG SET-ACTIVE-EXPIRE 0");
    following.process.signal(Signal::CONT);
    until("the key arrives", || {
        (say(&mut resp, "EXISTS lease") == Answer::Integer(1)).then_some(())
    });
    following.process.kill();
    redis.run("PERSIST lease\nRPUSH lease b");
    until("its time passes", || (say(&mut resp, "PTTL lease") == Answer::Integer(0)).then_some(()));
    // Sleep, because the sweep would delete it within a moment.
    thread::sleep(Duration::from_millis(500));
    let text = Following::live(&cluster, &["import", &redis.url]).complete();
    assert!(text.contains("imported 0 keys"), "it did not continue: {text}");
    assert_eq!(items(say(&mut resp, "LRANGE lease 0 -1")), [bulk("a"), bulk("b")]);
    assert_eq!(say(&mut resp, "GET short"), Answer::Null);
    until("the sweep resumes", || (say(&mut resp, "DBSIZE") == Answer::Integer(1)).then_some(()));
}

#[test]
fn command_that_cannot_be_applied_stops_it_by_name_and_the_next_run_starts_again() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    // The snapshot comes from a file here, which has another framing.
    let mut redis = Redis::start(ports.of(1).resp, &["--repl-diskless-sync", "no"]);
    redis.run("SET n 1");
    for (disturbance, command, name) in
        [("PING", "SWAPDB 3 4", "SWAPDB"), ("SET n x", "INCRBY n 5", "INCRBY n: ERR")]
    {
        let following = Following::live(&cluster, &["import", &redis.url]);
        say(&mut cluster.node(1).resp(), disturbance);
        redis.run(command);
        let (code, text) = following.wait();
        assert!(code == 1 && text.contains(&format!("command of the source: {name}")), "{text}");
    }
    Following::live(&cluster, &["import", &redis.url]).complete();
    assert_eq!(say(&mut cluster.node(1).resp(), "GET n"), bulk("6"));
}

#[test]
fn lost_backlog_means_a_new_snapshot() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &[PROMPT[0], "0", PROMPT[2], "16kb"]);
    redis.run("SET gone 1");
    Following::live(&cluster, &["import", &redis.url]).process.kill();
    redis.run("DEL gone");
    redis.eval("for i = 1, 300 do redis.call('RPUSH', 'list', string.rep('x', 1000)) end");
    let text = Following::live(&cluster, &["import", &redis.url]).complete();
    assert!(text.contains("repl-backlog-size"), "{text}");
    assert_equal(&cluster, &redis.url);
}

#[test]
fn overlong_command_repeats_none_before_it() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &PROMPT);
    let following = Following::live(&cluster, &["import", &redis.url]);
    redis.run(&format!("MULTI\nINCR n\nXADD s *{}\nEXEC", " f v".repeat(4100)));
    let (code, text) = following.wait();
    assert!(code == 1 && text.contains("XADD: it has more than"), "{text}");
    assert_eq!(say(&mut cluster.node(1).resp(), "GET n"), Answer::Null);
    Following::live(&cluster, &["import", &redis.url]).complete();
    assert_equal(&cluster, &redis.url);
}

#[test]
fn neither_a_second_import_nor_a_source_without_its_data_replaces_the_copy() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &PROMPT);
    redis.run("SET a 1");
    let following = Following::live(&cluster, &["import", &redis.url]);
    let (code, text) = kvorum(&cluster, &["import", &redis.url, "--follow"], "");
    assert!(code == 1 && text.contains("another import follows"), "{text}");
    drop(redis);
    let redis = Redis::start(ports.of(1).resp, &PROMPT);
    for (code, text) in
        [following.wait(), kvorum(&cluster, &["import", &redis.url, "--follow"], "")]
    {
        assert!(code == 1 && text.contains("has restarted or been replaced"), "{text}");
    }
    let mut resp = cluster.node(1).resp();
    assert_eq!(say(&mut resp, "GET a"), bulk("1"));
    assert!(say(&mut resp, "FLUSHDB").is_ok());
    Following::live(&cluster, &["import", &redis.url]).complete();
}

#[test]
fn refused_replication_changes_nothing() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &["--rename-command", "PSYNC", ""]);
    redis.run("SET a 1");
    assert!(
        kvorum(&cluster, &["import", &redis.url, "--check"], "").1.contains("refuses replication")
    );
    let (code, text) = kvorum(&cluster, &["import", &redis.url, "--follow"], "");
    assert!(code == 1 && text.contains("--mirror instead"), "{text}");
    let mut resp = cluster.node(1).resp();
    assert_eq!(items(say(&mut resp, "CONFIG GET import-mode"))[1], bulk("no"));
    assert_eq!(say(&mut resp, "DBSIZE"), Answer::Integer(0));
}

#[test]
fn rerun_notices_a_flushed_keyspace_and_remembers_skipped_keys() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start(ports.of(1).resp, &PROMPT);
    redis.run(&format!("SET {} 1\nSELECT 1\nSET a 1", "k".repeat(5000)));
    let mut resp = cluster.node(1).resp();
    Following::live(&cluster, &["import", &redis.url]).process.kill();
    resp.select(1).unwrap();
    assert!(say(&mut resp, "FLUSHDB").is_ok());
    Following::live(&cluster, &["import", &redis.url]).process.kill();
    let (code, text) = Following::live(&cluster, &["import", &redis.url]).interrupt();
    assert!(
        code == 1 && text.contains("imported 0 keys") && text.contains("lacks what was skipped"),
        "{text}"
    );
    assert_eq!(say(&mut resp, "GET a"), bulk("1"));
}

/// Runs `during` while a client repeats commands, none of which may be applied twice.
fn while_written<T>(port: u16, during: impl FnOnce() -> T) -> T {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut resp = Resp::connect(port).unwrap();
            assert!(resp.say(&["AUTH", PASSWORD]).is_ok());
            for round in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                let n = round % 97;
                let lines = format!(
                    "SELECT {}; MULTI; INCR count:{n}; RPUSH queue {round}; EXEC; APPEND log:{n} x; \
                     MSET a:{n} {round} b:{n} {round}; XADD events MAXLEN ~ 500 * n {round}; \
                     EVAL redis.call('ZINCRBY',KEYS[1],1,ARGV[1]) 1 ranks {n}; PEXPIRE log:{n} 3600000",
                    round % 2
                );
                let words = |line| Vec::from_iter(str::split(line, ' ').map(str::as_bytes));
                let answers = resp.pipeline(&Vec::from_iter(lines.split("; ").map(words)));
                assert!(answers.iter().all(|answer| answer.error().is_none()), "{answers:?}");
                // Sleep, because a debug build must keep up.
                thread::sleep(Duration::from_millis(3));
            }
        });
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(during));
        is_done.store(true, Ordering::Relaxed);
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn survives_faults(program: &str, layout: Layout) {
    if !is_installed(program) {
        return;
    }
    let mut cluster = Plan::nodes(3).layout(layout).start();
    let ports = PortBlock::take();
    let mut redis = Redis::start_program(program, ports.of(1).resp, &PROMPT);
    // The other database is created by the import, and is unsharded.
    redis.eval(
        "for i = 1, 20000 do redis.call('SET', 'key:' .. i, i) redis.call('SADD', 'big', i) end",
    );
    let url = redis.url.clone();
    let words = ["import", &url];
    let await_progress = |cluster: &Cluster| {
        let length = || say(&mut cluster.running().next().unwrap().resp(), "LLEN queue");
        let Answer::Integer(before) =
            until("it answers", || Some(length()).filter(|it| it.error().is_none()))
        else {
            panic!("no length")
        };
        until("commands arrive", || {
            matches!(length(), Answer::Integer(now) if now > before + 20).then_some(())
        });
    };
    let following = while_written(redis.port, || {
        let mut following = Following::live(&cluster, &words);
        for _ in 0..4 {
            await_progress(&cluster);
            following.process.kill();
            following = Following::live(&cluster, &words);
        }
        assert_eq!(say(&mut redis.resp, "CLIENT KILL TYPE replica"), Answer::Integer(1));
        await_progress(&cluster);
        let leader = cluster.leader_of("queue");
        cluster.node_mut(leader).kill();
        await_progress(&cluster);
        cluster.node_mut(leader).start();
        let (code, text) = following.interrupt();
        assert!(code == 0 && text.contains("was still written to"), "{text}");
        Following::live(&cluster, &words)
    });
    following.complete();
    let statistics = say(&mut redis.resp, "INFO stats");
    assert!(
        String::from_utf8_lossy(statistics.value().unwrap()).contains("sync_full:1\r"),
        "{statistics:?}"
    );
    cluster.await_whole();
    assert_equal(&cluster, &url);
    let mut resp = cluster.node(1).resp();
    assert_eq!(say(&mut resp, "DBSIZE"), say(&mut redis.resp, "DBSIZE"));
    for key in ["queue", "ranks", "count:4", "log:8", "big"] {
        assert!(contents(&mut resp, key) == contents(&mut redis.resp, key), "{key}");
    }
}

#[test]
#[ignore = "slow"]
fn no_command_is_lost_or_repeated_by_crashes() {
    for (program, _) in SERVERS {
        survives_faults(program, Layout::Unsharded);
    }
}

#[test]
#[ignore = "slow"]
fn no_command_is_lost_or_repeated_by_crashes_in_a_sharded_keyspace() {
    survives_faults("redis-server", Layout::Sharded);
}

#[test]
#[ignore = "slow"]
fn random_commands_leave_both_sides_equal() {
    const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/differential/followed.py");
    for (program, reference) in
        SERVERS.into_iter().filter(|(it, _)| is_installed(it) && is_installed("python3"))
    {
        let cluster = Plan::nodes(1).start();
        let ports = PortBlock::take();
        let redis = Redis::start_program(program, ports.of(1).resp, &PROMPT);
        // A master does not replicate everything, such as how often a consumer has reread an entry.
        let master = redis.port.to_string();
        let as_replica = ["--replicaof", "127.0.0.1", &master, "--masterauth", PASSWORD];
        let replica = Redis::start_program(program, ports.of(2).resp, &as_replica);
        let following = Following::live(&cluster, &["import", &redis.url]);
        let mut run = Command::new("python3");
        run.args(["-B", SCRIPT, "--password", PASSWORD, "--reference", reference]);
        run.args([
            format!("--port={}", redis.port),
            format!("--seeds={}", size("KVORUM_E2E_SEEDS", 1)),
        ]);
        run.arg("--").arg(kvorum_e2e::kvorum()).args(["import", &replica.url, "--verify"]);
        let output = run.args(["--endpoint", &cluster.node(1).endpoint()]).output().unwrap();
        let report = [output.stdout, output.stderr].concat();
        assert!(
            output.status.success(),
            "{program}: {}{}",
            String::from_utf8_lossy(&report),
            following.text()
        );
        following.complete();
    }
}

#[test]
#[ignore = "slow"]
fn follows_the_master_that_a_sentinel_promotes() {
    if !is_installed("redis-server") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let ports = PortBlock::take();
    let options = [&PROMPT[..], &["--masterauth", PASSWORD]].concat();
    let [mut first, mut second] = [1, 2].map(|id| Redis::start(ports.of(id).resp, &options));
    second.run(&format!("REPLICAOF 127.0.0.1 {}", first.port));
    run_followed(&mut first, "RPUSH list a");
    let port = ports.of(3).resp;
    let configuration = cluster.scratch().join("sentinel.conf");
    let text = format!(
        "port {port}\nbind 127.0.0.1\nsentinel monitor main 127.0.0.1 {} 1\n\
         sentinel auth-pass main {PASSWORD}\nsentinel down-after-milliseconds main 1000\n",
        first.port
    );
    fs::write(&configuration, text).unwrap();
    let _sentinel = Process::start(
        Command::new("redis-server").arg(&configuration).arg("--sentinel").stdout(Stdio::null()),
    );
    let mut sentinel = until("the Sentinel listens", || Resp::connect(port).ok());
    until("it knows the replica", || {
        (!items(say(&mut sentinel, "SENTINEL REPLICAS main")).is_empty()).then_some(())
    });
    let url = format!("redis://:{PASSWORD}@127.0.0.1:{port}");
    let following = Following::live(&cluster, &["import", &url]);
    first.run("RPUSH list b");
    assert_eq!(say(&mut first.resp, "WAIT 2 20000"), Answer::Integer(2));
    drop(first);
    // The Sentinel disconnects the clients of the server that it promotes.
    until("the replica is promoted", || {
        let address = items(say(&mut sentinel, "SENTINEL GET-MASTER-ADDR-BY-NAME main"));
        (address[1] == bulk(&second.port.to_string())).then_some(())
    });
    second.resp = Resp::connect(second.port).unwrap();
    second.run(&format!("AUTH {PASSWORD}\nRPUSH list c"));
    assert!(!following.complete().contains("new snapshot"));
    assert_eq!(
        items(say(&mut cluster.node(1).resp(), "LRANGE list 0 -1")),
        ["a", "b", "c"].map(bulk)
    );
}

#[test]
#[ignore = "slow"]
fn follows_all_masters_of_a_cluster_over_tls_and_exports_back() {
    if !is_installed("redis-server") || !is_installed("openssl") {
        return;
    }
    let cluster = Plan::nodes(1).start();
    let file = |name| cluster.scratch().join(name).to_str().unwrap().to_owned();
    let certificate = file("redis.crt");
    let key = file("redis.key");
    succeed(
        Command::new("openssl")
            .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=redis"])
            .args([
                "-addext",
                "subjectAltName=IP:127.0.0.1",
                "-addext",
                "basicConstraints=CA:FALSE",
                "-out",
                &certificate,
                "-keyout",
                &key,
            ]),
    );
    let ports = PortBlock::take();
    let [mut low, mut high] = [1, 2].map(|id| {
        let options = format!(
            "--cluster-enabled yes --cluster-port {} --tls-port {} --tls-cluster yes --tls-auth-clients no \
             --tls-cert-file {certificate} --tls-key-file {key} --tls-ca-cert-file {certificate}",
            ports.of(id).peer,
            ports.of(id).grpc
        );
        Redis::start(ports.of(id).resp, &Vec::from_iter(options.split(' ').chain(PROMPT)))
    });
    low.run("CLUSTER ADDSLOTSRANGE 0 8191");
    high.run("CLUSTER ADDSLOTSRANGE 8192 16383");
    high.run(&format!("CLUSTER MEET 127.0.0.1 {} {}", ports.of(1).grpc, ports.of(1).peer));
    until("the low master serves", || say(&mut low.resp, "SET b 1").is_ok().then_some(()));
    until("the high master serves", || say(&mut high.resp, "SET a 1").is_ok().then_some(()));
    let url = format!("rediss://:{PASSWORD}@127.0.0.1:{}", ports.of(1).grpc);
    let words = ["import", &url, "--source-tls-ca", &certificate];
    let following = Following::live(&cluster, &words);
    run_followed(&mut low, "INCR b");
    following.process.kill();
    high.run("INCRBY a 5");
    assert!(Following::live(&cluster, &words).complete().contains("imported 0 keys"));
    let mut resp = cluster.node(1).resp();
    assert_eq!(items(say(&mut resp, "MGET a b")), [bulk("6"), bulk("2")]);

    let following =
        Following::live(&cluster, &["export", &url, "--redis-tls-ca", &certificate, "--mirror"]);
    say(&mut resp, "MSET a 7 b 8");
    following.complete();
    assert_eq!([say(&mut high.resp, "GET a"), say(&mut low.resp, "GET b")], [bulk("7"), bulk("8")]);
}
