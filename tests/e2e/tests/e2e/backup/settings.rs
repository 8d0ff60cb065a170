//! The cluster-wide values of `CONFIG SET` in backups.

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Plan};

use super::{Location, bulk, say};

const SETTINGS: [(&str, &str); 4] = [
    ("notify-keyspace-events", "AKE"),
    ("busy-reply-threshold", "700"),
    ("sentinel-master-names", "shop"),
    ("stream-node-max-entries", "7"),
];

fn assert_setting(cluster: &Cluster, name: &str, value: &str) {
    assert_eq!(
        say(cluster, &format!("CONFIG GET {name}")),
        Answer::Array(vec![bulk(name), bulk(value)])
    );
}

fn assert_restores(location: &Location) {
    let cluster = Plan::nodes(1).start();
    let location = location.at(&cluster);
    say(&cluster, "CONFIG SET busy-reply-threshold 900");
    let plan = location.run("restore --dry-run", 0);
    assert!(plan.contains(r#"it would set notify-keyspace-events to "AKE""#), "{plan}");
    location.run("restore --keyspace default --as copy", 0);
    assert_setting(&cluster, "notify-keyspace-events", "");

    let notes = location.run("restore", 0);
    assert!(notes.contains(r#"busy-reply-threshold stays "900""#), "{notes}");
    assert_setting(&cluster, "notify-keyspace-events", "AKE");
    assert_setting(&cluster, "busy-reply-threshold", "900");

    location.run("restore --replace --yes", 0);
    for (name, value) in SETTINGS {
        assert_setting(&cluster, name, value);
    }
    assert_eq!(say(&cluster, "GET k"), bulk("v"));
}

#[test]
#[ignore = "slow"]
fn settings_are_restored_and_overwrite_only_with_replace() {
    let cluster = Cluster::start();
    say(&cluster, "SET k v");
    for (name, value) in SETTINGS {
        say(&cluster, &format!("CONFIG SET {name} {value}"));
    }
    let location = Location::directory(&cluster);
    location.at(&cluster).run("create", 0);
    assert_eq!(std::fs::read(location.newest().join("manifest")).unwrap()[8], 4);
    assert_restores(&location);
}

#[test]
fn backup_format_4_restores() {
    let name = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/backup/fixtures/format-4/plain");
    assert_restores(&Location { name: name.to_owned(), environment: Vec::new() });
}
