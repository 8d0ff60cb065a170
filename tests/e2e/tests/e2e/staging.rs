//! The backup service through the Rust client: staging keyspaces, and the swap that publishes them.

use std::time::Duration;

use kvorum_client::backup::{
    Backup, BeginRestoreRequest, ChangesRequest, CommitRestoreRequest, DumpRequest,
    KeyspaceRequest, LoadRequest, RestoredKeyspace,
};
use kvorum_client::{Client, Options};
use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Layout, Plan, until};
use tokio::runtime::Runtime;

fn client(cluster: &Cluster, node: u32, keyspace: &str) -> Client {
    let options = Options::new([cluster.node(node).endpoint()]);
    Client::new(Options { keyspace: keyspace.into(), ..options }).unwrap()
}

pub(crate) async fn stage(
    backup: &Backup,
    definition: KeyspaceRequest,
    newest: u64,
) -> RestoredKeyspace {
    let name = definition.name.clone();
    let request = BeginRestoreRequest { definition: Some(definition), newest };
    let staging = backup.begin_restore(request).await.unwrap().staging;
    RestoredKeyspace { staging, name, database: None }
}

async fn copy(backup: &Backup, keyspace_id: u32, to: &RestoredKeyspace) {
    let mut request = DumpRequest { keyspace_id, ..DumpRequest::default() };
    loop {
        let page = backup.dump(request.clone()).await.unwrap();
        backup
            .load(LoadRequest { staging: to.staging.clone(), records: page.records })
            .await
            .unwrap();
        if page.cursor.is_empty() {
            return;
        }
        request.cursor = page.cursor;
    }
}

pub(crate) fn commit(keyspace: &RestoredKeyspace, replace: bool) -> CommitRestoreRequest {
    CommitRestoreRequest { keyspaces: vec![keyspace.clone()], replace, ..Default::default() }
}

fn bulk(text: &str) -> Answer {
    Answer::Bulk(text.into())
}

#[test]
#[ignore = "slow"]
fn replaced_default_keeps_connections_and_survives_restart() {
    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    let mut cluster = Plan::nodes(3).layout(Layout::Unsharded).start();
    let mut redis = cluster.node(2).resp();
    let client = client(&cluster, 1, "default");
    let backup = client.backup();
    let value = "v".repeat(20_000);
    for number in 0..100 {
        assert!(redis.say(&["SET", &format!("k{number}"), &value, "EX", "900"]).is_ok());
        assert_eq!(redis.say(&["HSET", "h", &format!("f{number}"), &value]), Answer::Integer(1));
    }
    let catalog = runtime.block_on(backup.catalog()).unwrap();
    let default = &catalog.keyspaces[0];
    assert_eq!((default.keys, catalog.nodes, catalog.encrypted), (101, 3, false));
    let in_an_hour =
        runtime.block_on(client.put("k", "v")).unwrap().version.hlc.0 + (3_600_000 << 16);
    let sharded = KeyspaceRequest { partitions: Some(4), ..default.definition.clone().unwrap() };
    let restored = runtime.block_on(stage(&backup, sharded.clone(), in_an_hour));
    runtime.block_on(copy(&backup, default.id, &restored));

    assert!(cluster.cli(3, &["keyspace", "show", &restored.staging]).contains(&restored.staging));
    let hidden = self::client(&cluster, 3, &restored.staging);
    assert_eq!(runtime.block_on(hidden.get("k")).unwrap_err().code(), "NOKEYSPACE");
    let refused = runtime.block_on(backup.commit_restore(commit(&restored, false))).unwrap_err();
    assert!(refused.to_string().contains("default holds keys; --replace"), "{refused}");
    assert!(redis.say(&["FLUSHALL"]).is_ok() && redis.say(&["SET", "late", "1"]).is_ok());
    assert!(redis.say(&["WATCH", "late"]).is_ok());
    for replace in [true, true, false] {
        runtime.block_on(backup.commit_restore(commit(&restored, replace))).unwrap();
    }
    assert!(redis.say(&["MULTI"]).is_ok());
    assert_eq!(redis.say(&["EXEC"]), Answer::Null);
    assert_eq!(redis.say(&["GET", "late"]), Answer::Null);
    assert_eq!(redis.say(&["DBSIZE"]), Answer::Integer(102));
    let found = runtime.block_on(client.get("k")).unwrap().unwrap();
    assert!(found.version.hlc.0 > in_an_hour);
    runtime.block_on(async {
        let keyspace_id = backup.catalog().await.unwrap().keyspaces.last().unwrap().id;
        let head = ChangesRequest { keyspace_id, slot: 7629, ..ChangesRequest::default() };
        let after = Some(backup.read_changes(head).await.unwrap().through);
        let written = client.put("k", "v").await.unwrap();
        let tail = backup.read_changes(ChangesRequest { after, ..head }).await.unwrap();
        assert_eq!((tail.first_slot, tail.last_slot), (4096, 8191));
        assert_eq!(tail.changes.last().unwrap().stamp, written.version.hlc.0);
    });
    runtime
        .block_on(backup.report(kvorum_client::backup::BackupReport {
            time_ms: catalog.time_ms,
            ..Default::default()
        }))
        .unwrap();
    assert_eq!(runtime.block_on(client.keyspaces()).unwrap()[0].name, "default");

    cluster.kill_all();
    cluster.node(3).wipe();
    cluster.start_all();
    let mut redis = cluster.node(3).resp();
    assert_eq!(redis.say(&["HGET", "h", "f99"]), bulk(&value));
    assert!(matches!(redis.say(&["TTL", "k7"]), Answer::Integer(600..=900)));
    until("the gauge shows the backup", || {
        let seconds = cluster.node(3).metric("kvorum_last_backup_timestamp_seconds");
        ((seconds * 1000.0 - catalog.time_ms as f64).abs() < 1.0).then_some(())
    });
    // The backup is older than the keyspace that it replaces.
    let before = runtime.block_on(client.put("k", "v")).unwrap().version;
    let restored = runtime.block_on(stage(&backup, sharded, 0));
    runtime.block_on(backup.commit_restore(commit(&restored, true))).unwrap();
    assert!(runtime.block_on(client.put("k", "v")).unwrap().version > before);
    assert_eq!(runtime.block_on(backup.catalog()).unwrap().staging, [""; 0]);
}

#[test]
fn eventual_copy_keeps_ttls_and_gateway_reports_encryption() {
    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    let plan = Plan::nodes(3).with("default_mode", "eventual");
    let cluster = plan.with("master_key", &"5a".repeat(32)).start();
    let mut redis = cluster.node(2).resp();
    let keys = Vec::from_iter((0..5000).map(|n| format!("k{n}")));
    let set = keys.iter().map(|key| vec![&b"SET"[..], key.as_bytes(), b"v", b"EX", b"900"]);
    let set = Vec::from_iter(set);
    // On a busy machine, some of them may miss their deadline.
    until("the keys are set", || redis.pipeline(&set).iter().all(Answer::is_ok).then_some(()));
    let mut gateway = cluster.gateway(1);
    gateway.start();
    let backup = Client::new(Options::new([gateway.endpoint()])).unwrap().backup();
    let catalog = until("the gateway serves", || runtime.block_on(backup.catalog()).ok());
    assert!(catalog.encrypted);
    runtime.block_on(async {
        let default = &catalog.keyspaces[0];
        let definition =
            KeyspaceRequest { name: "copy".into(), ..default.definition.clone().unwrap() };
        let restored =
            RestoredKeyspace { database: Some(9), ..stage(&backup, definition, 0).await };
        copy(&backup, default.id, &restored).await;
        backup.commit_restore(commit(&restored, false)).await.unwrap();
    });
    redis.select(9).unwrap();
    let ttls = Vec::from_iter(keys.iter().map(|key| vec![&b"TTL"[..], key.as_bytes()]));
    assert!(redis.pipeline(&ttls).iter().all(|ttl| matches!(ttl, Answer::Integer(600..=900))));
}

#[test]
#[ignore = "slow"]
fn write_racing_restore_into_empty_keyspace_survives() {
    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    let cluster = Cluster::start();
    let backup = client(&cluster, 1, "default").backup();
    for (round, mode) in (0..8).zip(["strong", "eventual"].into_iter().cycle()) {
        let name = format!("race{round}");
        cluster.cli(1, &["keyspace", "create", &name, "--mode", mode]);
        let writer = client(&cluster, 2, &name);
        let definition = KeyspaceRequest { name: name.clone(), ..KeyspaceRequest::default() };
        runtime.block_on(async {
            let restored = stage(&backup, definition, 0).await;
            let write = async {
                // Sleep, because each round aims at another moment of the commit.
                tokio::time::sleep(Duration::from_millis(1 << (round / 2))).await;
                writer.put("k", "v").await.unwrap();
            };
            let (notes, ()) = tokio::join!(backup.commit_restore(commit(&restored, false)), write);
            let holder = match &notes {
                Ok(notes) => notes.iter().find_map(|note| note.split_once("kept as ")),
                Err(error) => {
                    assert!(error.to_string().contains("holds keys"), "{error}");
                    backup.abort_restore(vec![restored.staging]).await.unwrap();
                    None
                }
            };
            let holder = client(&cluster, 3, holder.map_or(&name, |(_, kept)| kept));
            assert!(holder.get("k").await.unwrap().is_some(), "round {round}: {notes:?}");
        });
    }
    assert!(!cluster.cli(1, &["keyspace", "list"]).contains("_restore"));
}
