//! Counts that have more keys to examine than one step takes.

use std::time::Duration;

use kvorum_core::{Consistency, Op, Reply};

use super::world::{PARTITION, TIMEOUT, World, expiring, id};

/// Counts 12,000 keys of which two thirds have expired. The replica gets a turn after each `pause`.
fn count(prefix: &str, pause: Duration) -> u64 {
    let mut world = World::new(1, None);
    for n in 0..12_000 {
        let ttl = Duration::from_secs(if n % 3 == 0 { 3600 } else { 1 });
        world.request(id(1), expiring(&format!("{prefix}:{n}"), "v", ttl), Consistency::One, None);
        if n % 100 == 99 {
            world.settle();
        }
    }
    assert!(world.replies.drain(..).all(|(_, reply)| reply.is_ok()));
    world.pass(Duration::from_secs(2));
    world.request(id(1), Op::Count { partition: PARTITION }, Consistency::One, None);
    assert!(world.replies.is_empty(), "one step is not enough");
    while world.replies.is_empty() {
        world.pass(pause);
    }
    let Ok(Reply::Count(count)) = world.replies.remove(0).1 else { panic!() };
    count
}

#[test]
fn count_with_enough_time_is_exact() {
    assert_eq!(count("key", Duration::from_millis(1)), 4000);
}

#[test]
fn count_at_its_deadline_samples_expired_keys() {
    // A hash tag puts all keys into one slot, whose walk does not finish.
    for prefix in ["key", "{tag}"] {
        let count = count(prefix, TIMEOUT * 4 / 5);
        assert!((3800..4200).contains(&count), "{prefix}: {count}");
    }
}
