//! A scenario for writes that span entries, which it interrupts between their parts.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use kvorum_control::Command;
use kvorum_core::{Action, Consistency, Op, Reply, Step, Txn, limits};
use kvorum_replication::Ticket;

use super::scaling;
use crate::script::{STRONG, require};
use crate::settings::Settings;
use crate::stopwatch;
use crate::world::World;

/// Every write increments all of these counters, each in a part of its own.
const COUNTERS: usize = 24;
const FAILOVERS: usize = 3;
const DRAINS: usize = 4;
/// The time between two reads.
const READ_INTERVAL: Duration = Duration::from_millis(5);
/// Parts are applied within moments, so the last writes get many more reads.
const DENSE_READ_INTERVAL: Duration = Duration::from_micros(250);
const DENSELY_READ_WRITES: usize = 12;
/// The moves end within this many writes.
const MAX_WRITES: u64 = 1000;

/// One partition with two parts in flight, so that a write is open for many round trips.
pub(super) fn configure(settings: &mut Settings) {
    scaling::configure(settings, 4, 1);
    // Only a task may span entries, and without a stopwatch there are none.
    settings.shard.stopwatch = Some(stopwatch::read);
    settings.shard.stopwatch_interval = Some(1);
    settings.shard.raft.part_bytes = 16;
    settings.shard.raft.spanning_bytes = 128;
    settings.shard.raft.part_window_bytes = 0;
}

/// Leaders die amid the parts of a write. Then replicas are drained under back-to-back writes, so that
/// membership changes fall between their parts.
pub(super) fn interrupted_parts(world: &mut World) -> anyhow::Result<()> {
    let partition = world.layout.partitions(STRONG).next().context("there is no partition")?;
    let origin = world.roles(Some(partition)).and_then(|roles| world.outsider(&roles))?;
    let mut counters = Counters { origin, acknowledged: 0, read_interval: READ_INTERVAL };
    for _ in 0..FAILOVERS {
        let [leader, ..] = world.roles(Some(partition))?;
        let write = counters.increment(world);
        let delay_ms = world.rng.between(20, 50);
        world.pass_ms(delay_ms)?;
        world.crash(leader, false);
        counters.read_until_answered(world, write)?;
        world.start(leader);
        world.wait("all nodes serve", World::is_complete)?;
    }
    for _ in 0..DRAINS {
        let [_, follower, _] = world.roles(Some(partition))?;
        let drained = world.host(follower).context("there is no such host")?.id;
        world.administer(origin, Command::Drain(drained))?;
        while world.layout.replicas(partition).contains(&drained) {
            ensure!(counters.acknowledged < MAX_WRITES, "the replica has not moved");
            let write = counters.increment(world);
            counters.read_until_answered(world, write)?;
        }
        world.administer(origin, Command::Undrain(drained))?;
    }
    counters.read_interval = DENSE_READ_INTERVAL;
    for _ in 0..DENSELY_READ_WRITES {
        let write = counters.increment(world);
        counters.read_until_answered(world, write)?;
    }
    Ok(())
}

/// The only client of the counters.
struct Counters {
    /// The host that it talks to, which never fails.
    origin: usize,
    acknowledged: u64,
    read_interval: Duration,
}

impl Counters {
    fn increment(&self, world: &mut World) -> Ticket {
        let op = transaction(|key| Step::new(key, Action::Add(1)));
        world.send(self.origin, STRONG, op, limits::MAX_DEADLINE)
    }

    /// Every read must see all of the write or none of it, and the one after its reply all.
    fn read_until_answered(&mut self, world: &mut World, write: Ticket) -> anyhow::Result<()> {
        let mut reads = Vec::new();
        while !world.calls.is_answered(write) {
            reads.push(self.read(world));
            world.pass(self.read_interval)?;
        }
        world.outcome(write)??;
        let before = self.acknowledged;
        self.acknowledged += 1;
        for read in reads {
            check(world, read, &[before, self.acknowledged])?;
        }
        let last = self.read(world);
        check(world, last, &[self.acknowledged])
    }

    fn read(&self, world: &mut World) -> Ticket {
        // Such a read waits for a round, in which the last part may be committed.
        let level = Some(Consistency::Safe);
        world.send_at(self.origin, (STRONG, level), transaction(Step::read), limits::MAX_DEADLINE)
    }
}

fn transaction(step: impl Fn(Bytes) -> Step) -> Op {
    let keys = (0..COUNTERS).map(|number| Bytes::from(format!("{{counter}}{number}")));
    Op::Txn(Txn { then: keys.map(step).collect(), ..Txn::default() })
}

/// Requires that a read, unless it was refused, has found one of the `allowed` values in all counters.
fn check(world: &mut World, read: Ticket, allowed: &[u64]) -> anyhow::Result<()> {
    let Ok(Reply::Txn(answer)) = world.outcome(read)? else { return Ok(()) };
    let mut values = Vec::new();
    for done in answer.steps {
        let value = done.previous.map_or(Bytes::from_static(b"0"), |item| item.value);
        values.push(str::from_utf8(&value)?.parse::<u64>()?);
    }
    let is_whole = allowed.iter().any(|count| values == [*count; COUNTERS]);
    require!(StrongIsLinearizable, is_whole, "the counters are {values:?}, not all in {allowed:?}");
    Ok(())
}
