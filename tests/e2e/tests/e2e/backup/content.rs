//! What a restore brings back, and what it refuses.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::thread;

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Plan, run_with, until};
use kvorum_proto::kvorum::v1;
use kvorum_proto::kvorum::v1::kv_client::KvClient;
use rustix::process::Signal;

use super::{Location, bulk, fill, say};

const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
const READS: [&str; 11] = [
    "DBSIZE",
    "GET string",
    "STRLEN paged",
    "GETRANGE paged 2999990 -1",
    "PEXPIRETIME string",
    "HGETALL hash",
    "PEXPIRETIME hash",
    "LRANGE list 0 -1",
    "SMEMBERS set",
    "ZRANGE zset 0 -1 WITHSCORES",
    "XRANGE stream - +",
];

fn with_key(location: &Location, cluster: &Cluster, key: &str) -> Location {
    let path = cluster.scratch().join(key);
    fs::write(&path, format!("{key}\r\n")).unwrap();
    location.with("KVORUM_BACKUP_KEY_FILE", path.to_str().unwrap())
}

/// Reads the tag of `tagged`, after writing it if one is given.
fn tag(cluster: &Cluster, keyspace: &str, new: Option<u32>) -> u32 {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let address = format!("http://{}", cluster.node(1).endpoint());
        let mut kv = KvClient::connect(address).await.unwrap();
        let keyspace = keyspace.to_owned();
        let key = "tagged";
        if let Some(tag) = new {
            let keyspace = keyspace.clone();
            kv.put(v1::PutRequest { keyspace, key: key.into(), tag, ..Default::default() })
                .await
                .unwrap();
        }
        let request = v1::GetRequest { keyspace, key: key.into(), ..Default::default() };
        kv.get(request).await.unwrap().into_inner().tag
    })
}

fn populate(cluster: &Cluster) {
    say(cluster, "SET string secret-value EX 5000");
    for part in 0..10 {
        let each = |item: &dyn Fn(u32) -> String| {
            Vec::from_iter((part * 1000..(part + 1) * 1000).map(item)).join(" ")
        };
        say(cluster, &format!("HSET hash {}", each(&|n| format!("field{n} {n:0200}"))));
        say(cluster, &format!("RPUSH list {}", each(&|n| format!("{n:0200}"))));
        say(cluster, &format!("SADD set {}", each(&|n| format!("member{n}"))));
        say(cluster, &format!("ZADD zset {}", each(&|n| format!("{n}.5 member{n}"))));
        say(cluster, &format!("XADD stream * {}", each(&|n| format!("field{n} {n}"))));
    }
    say(cluster, "EXPIRE hash 6000");
    for change in [
        "SETRANGE paged 3000000 a-string-in-pages",
        "APPEND paged -with-a-delta",
        "LTRIM list 10 4000",
    ] {
        say(cluster, change);
    }
    cluster.cli(1, &["keyspace", "create", "carts", "--mode=eventual", "--rf=1", "--database=5"]);
    tag(cluster, "default", Some(7));
    tag(cluster, "carts", Some(8));
}

#[test]
#[ignore = "slow"]
fn encrypted_backup_restores_all_types_into_other_engine() {
    let source = Plan::nodes(1).with("master_key", KEY).start();
    populate(&source);
    let keyless = Location::directory(&source);
    let location = with_key(&keyless, &source, KEY);
    keyless.at(&source).fails("create", 1, "--key-file");
    location.at(&source).run("create", 0);
    assert_eq!(keyless.list()[0]["encrypted"], true);
    for entry in fs::read_dir(location.newest()).unwrap().map(Result::unwrap) {
        assert_eq!(entry.metadata().unwrap().permissions().mode() & 0o077, 0);
        let text = String::from_utf8_lossy(&fs::read(entry.path()).unwrap()).into_owned();
        assert!(!text.contains("secret-value") && !text.contains("carts"));
    }

    let target = Plan::nodes(1).with("engine", "redb").start();
    keyless.at(&target).fails("restore", 1, "/manifest is encrypted; pass --key-file");
    let wrong = with_key(&keyless, &source, &"ab".repeat(32));
    wrong.at(&target).fails("restore", 1, "/manifest is encrypted with another key");
    assert!(location.at(&target).run("restore", 0).contains("eventual keyspace carts"));
    for read in READS {
        assert!(say(&source, read) == say(&target, read), "{read}");
    }
    assert_eq!([tag(&target, "default", None), tag(&target, "carts", None)], [7, 8]);
    let carts = |cluster: &Cluster| {
        let listed = cluster.cli(1, &["keyspace", "list"]);
        listed.lines().find(|line| line.contains("carts")).unwrap().to_owned()
    };
    assert_eq!(carts(&target), carts(&source));
    let version = |cluster: &Cluster| cluster.node(1).rpc().get("string").unwrap().unwrap().version;
    assert!(version(&target) > version(&source));
    assert_eq!(say(&target, "RPUSH list more"), Answer::Integer(3992));
}

#[test]
#[ignore = "slow"]
fn users_are_restored_unless_changed_in_target() {
    let secret = "0123456789abcdef0123456789abcdef-of-the-nodes";
    let start = |user: &str| {
        let plan = Plan::nodes(1).with("auth", "required").with("jwt_secret", secret);
        let mut cluster = plan.with("cluster_secret", secret).prepare();
        let path = cluster.scratch().join("users.toml").to_str().unwrap().to_owned();
        let environment = [("KVORUM_USERS_FILE", path.as_str()), ("KVORUM_JWT_SECRET", secret)];
        assert_eq!(run_with(&["user", "add", user, "--role", "admin"], &environment, "pw").0, 0);
        let (_, token) = run_with(&["token", "issue", user], &environment, "");
        cluster.node_mut(1).set("users_file", &path);
        cluster.node_mut(1).start();
        cluster.node_mut(1).await_whole();
        (cluster, token.trim().to_owned())
    };
    let (source, ann) = start("ann");
    let (target, bob) = start("bob");
    let location = Location::directory(&source);
    location.at(&source).fails("create", 1, "NOAUTH");
    location.at(&source).with("KVORUM_TOKEN", &ann).run("create", 0);
    location.at(&target).with("KVORUM_TOKEN", &bob).run("restore", 0);
    for user in ["ann", "bob"] {
        assert!(say(&target, &format!("AUTH {user} pw")).is_ok());
    }

    // From here on the cluster has a later word on both than the backup.
    let location = location.at(&target).with("KVORUM_TOKEN", &bob);
    let administer = |method, path, body: &str| {
        let header = format!("Bearer {bob}");
        let headers = [("Authorization", header.as_str())];
        let port = target.node(1).ports().http;
        let answer = kvorum_e2e::http::request(port, method, path, &headers, body.as_bytes());
        assert_eq!(answer.unwrap().status, 200, "{method} {path}");
    };
    administer("PUT", "/v1/users/eve", r#"{"password": "pw", "roles": ["admin"]}"#);
    location.run("create", 0);
    administer("DELETE", "/v1/users/eve", "");
    administer("PUT", "/v1/users/ann/password", r#"{"password": "new"}"#);
    let logins = || {
        [("eve", "pw"), ("ann", "pw"), ("ann", "new")]
            .map(|(user, password)| target.node(1).resp().say(&["AUTH", user, password]).is_ok())
    };
    let output = location.run("restore --replace --yes", 0);
    assert_eq!(logins(), [false, false, true]);
    assert!(output.contains("(--users overrides that): user ann, user eve"), "{output}");
    location.fails("restore --users", 2, "the changes of user ann, user eve");
    location.run("restore --users --yes", 0);
    assert_eq!(logins(), [true, true, false]);

    // A follower archives such changes, so a new cluster gets them too.
    let follower = location.start("create --follow");
    location.await_states(&["complete", "complete", "following"]);
    administer("DELETE", "/v1/users/eve", "");
    administer("PUT", "/v1/users/ann/password", r#"{"password": "newer"}"#);
    follower.process.signal(rustix::process::Signal::INT);
    follower.finish(0);
    let (fresh, cy) = start("cy");
    location.at(&fresh).with("KVORUM_TOKEN", &cy).run("restore", 0);
    for (login, is_ok) in [("eve pw", false), ("ann pw", false), ("ann newer", true)] {
        let words = Vec::from_iter(["AUTH"].into_iter().chain(login.split(' ')));
        assert_eq!(fresh.node(1).resp().say(&words).is_ok(), is_ok, "{login}");
    }
}

#[test]
#[ignore = "slow"]
fn overwrite_requires_replace_flag_and_intact_backup() {
    let cluster = Plan::nodes(1).start();
    let location = Location::directory(&cluster).at(&cluster);
    fill(&cluster, 5000);
    say(&cluster, "SET key old");
    location.run("create --rate unlimited", 0);
    assert!(location.run("list", 0).contains("Z  (this state only)"));
    let id = location.list()[0]["id"].as_str().unwrap().to_owned();
    let single = Location { name: format!("{}/{id}", location.name), ..location.clone() };
    single.fails("list", 1, &format!("--id {id}"));
    say(&cluster, "MSET key new extra new");

    location.fails("restore", 1, "these keyspaces hold keys: default");
    location.fails("restore --replace", 2, "delete all keys of default (about 5002)");
    location.fails("restore --keyspace absent", 1, "has no keyspace \"absent\"");
    location.fails("restore --at 2020-01-01T00:00:00Z", 1, "no backup covers");
    location.fails("restore --at 2020-01-01T00:00:00", 2, "no zone");
    let chunk = location.newest().join("data-00000001");
    let bytes = fs::read(&chunk).unwrap();
    fs::write(
        &chunk,
        Vec::from_iter(
            bytes.iter().copied().take(bytes.len() - 1).chain([!bytes[bytes.len() - 1]]),
        ),
    )
    .unwrap();
    location.fails("verify", 1, "/data-00000001 fails its checksum");
    location.fails("restore --replace --yes", 1, "/data-00000001 fails its checksum");
    assert_eq!(say(&cluster, "GET key"), bulk("new"));
    fs::write(&chunk, bytes).unwrap();

    let text = location.run("restore --keyspace default --as copy", 0);
    assert!(!text.contains("keyspace drop"), "the failed restore left a staging keyspace: {text}");
    assert_eq!(cluster.cli(1, &["get", "key", "--keyspace", "copy"]).trim(), "old");
    assert_eq!(say(&cluster, "GET key"), bulk("new"));
    location.run("restore --replace --yes", 0);
    assert_eq!(say(&cluster, "MGET key extra"), Answer::Array(vec![bulk("old"), Answer::Null]));
}

#[test]
#[ignore = "slow"]
fn interrupted_or_killed_backup_is_never_restored() {
    let cluster = Plan::nodes(1).start();
    let location = Location::directory(&cluster).at(&cluster);
    fill(&cluster, 1000);
    let interrupted = location.start("create --rate 1kB");
    location.await_states(&["unfinished"]);
    interrupted.process.signal(Signal::INT);
    interrupted.finish(1);
    assert!(location.list().is_empty());

    location.run("create", 0);
    location.run("create", 0);
    let killed = location.start("create --rate 1kB");
    location.await_states(&["complete", "complete", "unfinished"]);
    killed.process.kill();
    let complete = location.list()[1]["id"].as_str().unwrap().to_owned();
    assert!(
        location.run("restore --replace --yes", 0).contains(&format!("restored backup {complete}"))
    );

    location.fails("prune --keep 1", 2, "--yes");
    assert!(location.run("prune --keep 1 --dry-run", 0).contains("would delete 1 of 3"));
    location.run("prune --older-than 1h --yes", 0);
    assert_eq!(location.list().len(), 3);
    location.run("prune --older-than 1ms --yes", 0);
    assert_eq!(location.states(), ["complete", "unfinished"]);
}

#[test]
#[ignore = "slow"]
fn long_values_are_restored_from_the_dump_and_the_tail() {
    let cluster = Plan::nodes(1).start();
    let location = Location::directory(&cluster).at(&cluster);
    let long = "0123456789".repeat(300_000);
    say(&cluster, &format!("SET dumped {long}"));
    let follower = location.start("create --follow --rate unlimited");
    location.await_states(&["following"]);
    say(&cluster, &format!("SET followed {long}"));
    say(&cluster, "APPEND dumped !");
    follower.process.signal(Signal::INT);
    follower.finish(0);
    say(&cluster, "FLUSHDB");
    location.run("restore --replace --yes", 0);
    assert!(say(&cluster, "GET followed") == bulk(&long));
    assert!(say(&cluster, "GET dumped") == bulk(&(long + "!")));
}

#[test]
fn the_fixture_of_format_1_is_restored() {
    let cluster = Plan::nodes(1).start();
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../crates/backup/fixtures/format-1/encrypted");
    let location = Location { name: path.to_str().unwrap().to_owned(), environment: Vec::new() };
    with_key(&location, &cluster, KEY).at(&cluster).run("restore", 0);
    assert_eq!(
        say(&cluster, "MGET later greeting"),
        Answer::Array(vec![bulk("yes"), Answer::Null])
    );
    assert_eq!(say(&cluster, "HGET profile name"), bulk("ann"));
    assert_eq!(cluster.cli(1, &["get", "cart", "--keyspace", "carts"]).trim(), "3");
}

#[test]
fn restore_previews_plan_and_keeps_replication_factor() {
    let mut cluster = Plan::nodes(1).start();
    let location = Location::directory(&cluster).at(&cluster);
    say(&cluster, "SET key old");
    location.run("create", 0);
    say(&cluster, "MSET key new extra new");
    let keyspaces = |cluster: &Cluster| cluster.cli(1, &["keyspace", "list", "--output", "json"]);
    let before = keyspaces(&cluster);
    location.fails("restore --dry-run", 1, "these keyspaces hold keys: default");
    let plan = location.run("restore --replace --dry-run", 0);
    let id = location.list()[0]["id"].as_str().unwrap().to_owned();
    for part in
        [&format!("would restore backup {id}"), "all keys of default (about 2)", "as nodes join"]
    {
        assert!(plan.contains(part), "{plan}");
    }
    location.fails("restore --keyspace default --as _copy --dry-run", 1, "a keyspace name has");
    assert_eq!(say(&cluster, "GET key"), bulk("new"));
    assert_eq!(keyspaces(&cluster), before);

    let text = location.run("restore --replace --yes", 0);
    assert!(!text.contains("keyspace drop"), "the dry run left a staging keyspace: {text}");
    cluster.join();
    cluster.join();
    cluster.cli(1, &["cluster", "wait"]);
    cluster.node_mut(1).kill();
    until("the other nodes serve the key", || {
        (cluster.node(2).resp().say(&["GET", "key"]) == bulk("old")).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn backup_pauses_only_under_load() {
    let cluster = Plan::nodes(1).start();
    let location = Location::directory(&cluster).at(&cluster);
    let pauses = |line| location.run(line, 0).contains("while the cluster is busy");
    thread::scope(|scope| {
        let backups = scope.spawn(|| {
            until("a backup pauses", || pauses("create").then_some(()));
            assert!(!pauses("create --rate unlimited"));
        });
        while !backups.is_finished() {
            fill(&cluster, 100);
        }
    });
    until("a backup does not pause", || (!pauses("create")).then_some(()));
}
