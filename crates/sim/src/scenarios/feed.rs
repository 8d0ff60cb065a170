//! Scenarios in which the readers of the change feed are away while its history moves or ends.
//!
//! They only arrange a history; the checkers of random runs judge it.

use std::ops::Range;
use std::time::Duration;

use anyhow::Context as _;
use kvorum_control::Command;
use kvorum_shard::In;

use crate::feed::Session;
use crate::settings::Settings;
use crate::strong::KEYSPACE;
use crate::values::Probe;
use crate::world::World;

/// Longer than any of these scripts takes.
const AWAY: Duration = Duration::from_secs(20);

/// One partition with its whole history, and snapshots of many chunks.
pub(super) fn keep_history(settings: &mut Settings) {
    let raft = &mut settings.shard.raft;
    (raft.history_bytes, raft.kept_log_bytes, raft.least_dropped) = (64 << 20, 0, 1);
    (raft.piece.items, raft.piece.bytes, settings.strong.partitions) = (1, 128, 1);
}

pub(super) const fn shorten_history(settings: &mut Settings) {
    let raft = &mut settings.shard.raft;
    (raft.history_bytes, raft.history_grace) = (1 << 10, Duration::ZERO);
}

/// The readers return to a leader that got the history in a snapshot, under load.
pub(super) fn after_snapshot(world: &mut World) -> anyhow::Result<()> {
    let partition = world.layout.partitions(KEYSPACE).next().context("there is no partition")?;
    let [leader, follower, third] = world.roles(Some(partition))?;
    world.pause_readers(AWAY);
    world.crash(third, false);
    // Few keys, so that the snapshot consists mostly of history. Sending that must outlast a slow
    // fsync, or no write may be applied meanwhile.
    (0..250).try_for_each(|_| write(world, leader, 0..4))?;
    world.pass_ms(3_000)?;
    world.start(third);
    let end = world.now + Duration::from_secs(4);
    while world.now < end {
        write(world, leader, 0..4)?;
    }
    world.pass_ms(2_000)?;
    [leader, follower].into_iter().for_each(|host| world.push(host, In::Leave));
    world.wait("leadership has moved", |world| world.leader(partition) == Some(third))
}

/// The readers return after two splits, with writes before, between and after them.
pub(super) fn after_splits(world: &mut World) -> anyhow::Result<()> {
    world.pause_readers(AWAY);
    for partitions in [4, 16] {
        write(world, 0, 0..32)?;
        world.administer(0, Command::SplitKeyspace("strong".to_owned(), partitions))?;
        world.settle()?;
    }
    write(world, 0, 0..32)
}

/// The history ends while the watchers are away, and a backup is in the middle of its dump.
pub(super) fn compacted(world: &mut World) -> anyhow::Result<()> {
    let is_dumping = |session: &Session| {
        !session.is_over && session.backup.as_ref().is_some_and(|backup| backup.dumped.len() == 1)
    };
    world.wait("a dump has begun", |world| world.readers.sessions().iter().any(is_dumping))?;
    world.pause_readers(AWAY);
    write(world, 0, 0..100)
}

fn write(world: &mut World, host: usize, numbers: Range<usize>) -> anyhow::Result<()> {
    for number in numbers {
        world.call(host, KEYSPACE, Probe::new(number, 20, 0).put())??;
    }
    Ok(())
}

/// The node of a tracking client is cut off while the keys that it has cached are overwritten.
pub(super) fn cut_off_cache(world: &mut World) -> anyhow::Result<()> {
    world.step_tracking();
    for _ in 0..4 {
        world.wait("a value is cached", |world| world.tracking.caching_host().is_some())?;
        let host = world.tracking.caching_host().context("nothing is cached")?;
        for other in (0..world.hosts.len()).filter(|other| *other != host) {
            world.cut_link(host, other);
        }
        world.pass_ms(15_000)?;
        world.heal_network();
        world.pass_ms(5_000)?;
        world.tracking.disconnect_from(host);
    }
    Ok(())
}
