//! Backups taken during bank transfers, a leader kill and a move.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Plan, until};

use super::s3::Minio;
use super::{Location, fill, say};

const ACCOUNTS: i64 = 100;
const FILLERS: i64 = 4000;
/// Each transfer also appends to a list, whose pages the dump reads long after the accounts.
const TRANSFER: &str = "redis.call('DECRBY', KEYS[1], ARGV[1]); redis.call('INCRBY', KEYS[2], ARGV[1]); \
                        redis.call('RPUSH', KEYS[3], ARGV[1]); return redis.call('INCR', KEYS[4])";

#[test]
#[ignore = "slow"]
fn snapshot_under_faults_restores_into_other_cluster_sizes() {
    let minio = Minio::start();
    let mut source = Cluster::start();
    let mut locations = vec![Location::directory(&source)];
    locations.extend(minio.as_ref().map(|minio| minio.location.clone()));
    fill(&source, FILLERS.try_into().unwrap());
    for account in 0..ACCOUNTS {
        say(&source, &format!("SET account:{account} 1000"));
    }
    source.join();
    source.cli(1, &["cluster", "wait", "--timeout=3m"]);
    source.await_spread();
    let leader = source.leader_of("transfers");
    let survivor = leader % 3 + 1;
    let port = source.node(survivor).ports().resp;
    let done = AtomicBool::new(false);
    let acknowledged = AtomicI64::new(0);
    let before = thread::scope(|scope| {
        scope.spawn(|| transfer(port, &done, &acknowledged));
        let _stop = Stop(&done);
        let before = until("transfers run", || {
            Some(acknowledged.load(Ordering::Relaxed)).filter(|n| *n > 50)
        });
        // They know only the node that is killed.
        let backups = Vec::from_iter(locations.iter().map(|location| {
            location
                .with("KVORUM_ENDPOINT", &source.node(leader).endpoint())
                .start("create --rate 250kB")
        }));
        locations.iter().for_each(|location| location.await_states(&["unfinished"]));
        source.node_mut(leader).kill();
        source.cli(survivor, &["cluster", "remove", &leader.to_string(), "--yes", "--timeout=3m"]);
        for backup in backups {
            backup.finish(0);
        }
        before
    });
    until("the metric shows the backup", || {
        (source.node(survivor).metric("kvorum_last_backup_timestamp_seconds") > 0.0).then_some(())
    });
    source.kill_all();

    for nodes in [1, 5] {
        let target = Plan::nodes(nodes).start();
        for location in &locations {
            location.at(&target).run("restore --replace --yes", 0);
            let number = |line: &str| match say(&target, line) {
                Answer::Integer(number) => number,
                answer => str::from_utf8(answer.value().unwrap()).unwrap().parse().unwrap(),
            };
            let total: i64 = (0..ACCOUNTS).map(|n| number(&format!("GET account:{n}"))).sum();
            assert_eq!(total, ACCOUNTS * 1000);
            assert!(number("GET transfers") > before);
            let Answer::Array(log) = say(&target, "LRANGE log 0 -1") else { panic!("no list") };
            assert_eq!(number("GET transfers"), i64::try_from(log.len()).unwrap());
            assert_eq!(number("DBSIZE"), FILLERS + ACCOUNTS + 2);
        }
    }
}

/// Ends the transfers, also after a panic.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn transfer(port: u16, done: &AtomicBool, acknowledged: &AtomicI64) {
    let mut resp = Resp::connect(port).unwrap();
    for n in (0..).take_while(|_| !done.load(Ordering::Relaxed)) {
        let [from, to] = [n * 7, n * 13 + 1].map(|n: i64| format!("account:{}", n % ACCOUNTS));
        let amount = (n % 50).to_string();
        let command = ["EVAL", TRANSFER, "4", &from, &to, "log", "transfers", &amount];
        if let Answer::Integer(count) = resp.say(&command) {
            acknowledged.store(count, Ordering::Relaxed);
        }
    }
}
