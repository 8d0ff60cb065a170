//! Scenarios in which a split, rebuild or join is interrupted, and a majority must be enough.

use std::time::Duration;

use anyhow::ensure;
use kvorum_control::Command;
use kvorum_core::{KeyspaceId, Op, Reply, Slot, limits};
use kvorum_shard::In;
use kvorum_storage::SimDisk;

use super::scaling;
use crate::script::{EVENTUAL, NAMES, STRONG, require};
use crate::settings::Settings;
use crate::values::Probe;
use crate::world::World;

/// The number of keys in a keyspace.
const KEYS: usize = 48;

/// A follower that misses any entry needs a snapshot.
pub(super) fn configure(settings: &mut Settings, nodes: u32, partitions: usize) {
    scaling::configure(settings, nodes, partitions);
    (settings.shard.raft.kept_log_bytes, settings.shard.raft.least_dropped) = (0, 1);
}

/// One follower has the split entry. The other is sealed without it, and then the leader dies.
pub(super) fn split_leader_dies(world: &mut World) -> anyhow::Result<()> {
    let parent = world.layout.partitions(STRONG).next();
    let [leader, follower, third] = world.roles(parent)?;
    world.crash(third, false);
    fill(world, leader, STRONG)?;
    world.pass_ms(2_000)?;
    world.delay_metadata(leader, true);
    world.administer(follower, Command::SplitKeyspace(NAMES[1].to_owned(), 4))?;
    world.wait("the keyspace is split", |world| world.layout.partitions(STRONG).count() == 4)?;
    // The follower's acknowledgement arrives only once it can no longer hear of the commit.
    world.cut_one_way(follower, leader);
    world.delay_metadata(leader, false);
    world.pass_ms(100)?;
    world.heal_link(leader, follower);
    world.cut_one_way(leader, follower);
    world.cut_link(follower, third);
    world.start(third);
    world.wait("the third replica is sealed", |world| {
        let shard = world.hosts.get(third).and_then(|host| host.node.as_ref()?.shard());
        shard.zip(parent).is_some_and(|(shard, parent)| shard.rebuilding().contains(&parent))
    })?;
    world.pass_ms(5)?;
    world.crash(leader, false);
    world.heal_link(follower, third);
    let keys = probes().map(|probe| (STRONG, probe)).collect();
    require_served(world, follower, keys, Duration::from_secs(20))
}

/// A wiped node cannot reach one peer, so it rebuilds only the replicas that it shares with the others.
pub(super) fn restart_mid_rebuild(world: &mut World) -> anyhow::Result<()> {
    let [unreached, dying, wiped, other] = [0, 1, 2, 3];
    for keyspace in [STRONG, EVENTUAL] {
        fill(world, other, keyspace)?;
    }
    world.pass_ms(1_000)?;
    world.put_back(wiped, &SimDisk::new());
    world.cut_link(wiped, unreached);
    world.start(wiped);
    world.pass_ms(15_000)?;
    let node = world.host(wiped).and_then(|host| host.node.as_ref());
    ensure!(node.is_some_and(|node| !node.is_whole()), "the rebuild has ended");
    world.crash(dying, false);
    world.crash(wiped, true);
    world.start(wiped);
    let is_rebuilt = |&(keyspace, probe): &(KeyspaceId, Probe)| {
        let partition = world.layout.partition_of(keyspace, Slot::of(&probe.key()));
        partition.is_some_and(|partition| !world.replica_hosts(partition).contains(&unreached))
    };
    let all = probes().flat_map(|probe| [(STRONG, probe), (EVENTUAL, probe)]);
    let keys: Vec<_> = all.filter(is_rebuilt).collect();
    ensure!(keys.len() > 4, "too few keys are in rebuilt partitions");
    require_served(world, other, keys, Duration::from_secs(25))
}

/// The seed decides which node dies, and at which step of the moves.
pub(super) fn join_failover(world: &mut World) -> anyhow::Result<()> {
    fill(world, 0, STRONG)?;
    world.add_host();
    world.wait("a replica moves", |world| {
        world.layout.assignments().any(|(partition, one)| {
            !one.next.is_empty() && world.layout.partitions(STRONG).any(|own| own == partition)
        })
    })?;
    let delay_ms = world.rng.between(0, 1_500);
    world.pass_ms(delay_ms)?;
    let dying = world.rng.index(3);
    world.crash(dying, false);
    let keys = probes().map(|probe| (STRONG, probe)).collect();
    require_served(world, (dying + 1) % 3, keys, Duration::from_secs(5))
}

/// Every delete finds its key, also one that is sent again to a child.
pub(super) fn delete_during_split(world: &mut World) -> anyhow::Result<()> {
    fill(world, 0, EVENTUAL)?;
    let split = world.command(0, Command::SplitKeyspace(NAMES[0].to_owned(), 8));
    let mut tickets = Vec::new();
    for probe in probes() {
        let host = world.rng.index(4);
        let delete = Op::Delete { key: probe.key() };
        tickets.push(world.send(host, EVENTUAL, delete, limits::DEFAULT_DEADLINE));
        world.pass_ms(1)?;
    }
    ensure!(world.layout.partitions(EVENTUAL).count() == 8, "the split came too late");
    world.plan(split)??;
    for ticket in tickets {
        let outcome = world.outcome(ticket)?;
        let found = matches!(outcome, Ok(Reply::Written { was_live: true, .. }));
        require!(ReadsSeeAcknowledgedWrites, found, "request {}: {outcome:?}", ticket.0);
    }
    // A split leaves missed writes to anti-entropy, whose next round is later than the final check.
    world.pass(world.settings.shard.leaderless.settle)?;
    world.settle()?;
    (0..world.hosts.len()).for_each(|host| world.push(host, In::CompareNow(Vec::new())));
    Ok(())
}

pub(super) fn probes() -> impl Iterator<Item = Probe> {
    (0..KEYS).map(|number| Probe::new(number, 200, 0))
}

pub(super) fn fill(world: &mut World, host: usize, keyspace: KeyspaceId) -> anyhow::Result<()> {
    for probe in probes() {
        world.call(host, keyspace, probe.put())??;
    }
    Ok(())
}

/// Requires that all keys have kept their values and can be written again within `time`.
pub(super) fn require_served(
    world: &mut World,
    host: usize,
    keys: Vec<(KeyspaceId, Probe)>,
    time: Duration,
) -> anyhow::Result<()> {
    let end = world.now + time;
    for (keyspace, probe) in keys {
        loop {
            let read = world.call(host, keyspace, probe.get())?;
            require!(NoAcknowledgedWriteLost, read.is_err() || probe.is_in(&read), "{read:?}");
            let written = match read {
                Ok(_) => world.call(host, keyspace, probe.put())?,
                failed => failed,
            };
            require!(AvailableDuringFault, world.now < end, "{keyspace:?}, {probe:?}: {written:?}");
            if written.is_ok() {
                break;
            }
            world.pass_ms(50)?;
        }
    }
    Ok(())
}
