//! Pipelines and scans during which the keyspace is split.

use proptest::prelude::*;

use super::*;

fn command() -> impl Strategy<Value = String> {
    (0..20_u8, 0..8_u8, 0..8_u8, 0..99_u8).prop_map(|(kind, a, b, value)| match kind {
        0..4 => format!("MSET k{a} {value} k{b} {value}\n"),
        4..7 => format!("MGET k{a} k{b}\n"),
        7..9 => format!("DEL k{a} k{b}\n"),
        9..13 => format!("INCR k{a}\n"),
        13..16 => format!("SET k{a} {value}\n"),
        16 => format!("SELECT {}\n", value % 2),
        17 => ["DBSIZE\n", "KEYS *\n", "SCAN 0\n", "FLUSHDB\n"][usize::from(a % 4)].to_owned(),
        _ => format!("GET k{a}\n"),
    })
}

/// Sends each command after the given number of round trips, and splits before those in `splits`.
fn replies(commands: &[(String, u8)], splits: &[usize]) -> String {
    let world = World::new();
    let mut connection = connect();
    let mut partitions = 1;
    world.obey("unshard");
    for (at, (command, rounds)) in commands.iter().enumerate() {
        if splits.contains(&at) {
            partitions *= 4;
            world.repartition(partitions);
        }
        for _ in 0..*rounds {
            connection.calls.reverse();
            connection.answer(&world);
        }
        connection.receive(command.as_bytes(), &world);
    }
    connection.say("MGET k0 k1 k2 k3 k4 k5 k6 k7", &world)
}

proptest! {
    #[test]
    fn a_split_changes_no_reply(
        commands in prop::collection::vec((command(), (0..5_u8).prop_map(|n| n / 4)), 40),
        splits in [0..40_usize, 0..40_usize],
    ) {
        assert_eq!(replies(&commands, &splits), replies(&commands, &[]));
    }
}

#[test]
fn keyspace_wide_commands_miss_no_keys() {
    let pairs: String = (0..300).map(|n| format!(" k{n} v")).collect();
    for database in 0..2 {
        for command in ["KEYS *", "SCAN 0 COUNT 1000", "DBSIZE", "FLUSHDB"] {
            let run = |rounds| {
                let world = World::new();
                let mut connection = connect();
                connection.say(&format!("SELECT {database}\nMSET{pairs}"), &world);
                connection.receive(format!("{command}\n").as_bytes(), &world);
                (0..rounds).for_each(|_| connection.answer(&world));
                world.repartition(16);
                connection.say("DBSIZE", &world)
            };
            let undisturbed = run(100);
            (0..4).for_each(|rounds| assert_eq!(run(rounds), undisturbed, "{command}"));
        }
    }
}

#[test]
fn a_pipeline_is_batched_again_after_a_split() {
    let world = World::new();
    let mut connection = connect();
    world.obey("unshard");
    let sets: String = (0..500).map(|n| format!("SET k{n} v\n")).collect();
    connection.receive(sets.as_bytes(), &world);
    world.repartition(4);
    assert_eq!(connection.settle(&world), b"+OK\r\n".repeat(500));
    assert_eq!(world.seen.take().len(), 1 + 4);
}
