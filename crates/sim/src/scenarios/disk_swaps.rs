//! Scenarios in which a node runs on an empty disk for a while, and then gets its original one back.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use kvorum_core::Slot;
use kvorum_storage::SimDisk;

use super::majority::{fill, probes, require_served};
use crate::script::{EVENTUAL, STRONG, require};
use crate::values::Probe;
use crate::world::World;

/// The empty disk cannot reach one peer, so it finishes only the replicas that it shares with the
/// others. The writes that it then acknowledges have one other holder, which is down at the reads.
pub(super) fn original_returns(world: &mut World) -> anyhow::Result<()> {
    let [unreached, holder, swapped, lagging] = [0, 1, 2, 3];
    let original = swap_in_empty_disk(world, swapped)?;
    world.cut_link(swapped, unreached);
    world.start(swapped);
    world.pass_ms(15_000)?;
    let node = world.host(swapped).and_then(|host| host.node.as_ref());
    ensure!(node.is_some_and(|node| !node.is_whole()), "the rebuild has ended");
    let is_rebuilt = |probe: &Probe| {
        let partition = world.layout.partition_of(EVENTUAL, Slot::of(&probe.key()));
        partition.is_some_and(|partition| !world.replica_hosts(partition).contains(&unreached))
    };
    let written: Vec<Probe> = probes().filter(is_rebuilt).collect();
    ensure!(written.len() > 2, "too few keys are in rebuilt partitions");
    world.crash(lagging, false);
    for probe in &written {
        world.call(holder, EVENTUAL, probe.put())??;
    }
    world.crash(holder, false);
    world.put_back(swapped, &original);
    world.heal_link(swapped, unreached);
    world.start(lagging);
    // The second process depends on what the first has stored.
    for _ in 0..2 {
        world.crash(swapped, false);
        world.start(swapped);
        world.pass_ms(3_000)?;
        for probe in &written {
            let read = world.call(lagging, EVENTUAL, probe.get())?;
            require!(ReadsSeeAcknowledgedWrites, read.is_err() || probe.is_in(&read), "{read:?}");
        }
    }
    world.start(holder);
    world.wait("the original disk has caught up", |world| {
        let node = world.hosts.get(swapped).and_then(|host| host.node.as_ref());
        world.is_complete() && node.is_some_and(|node| !node.rebuilds())
    })?;
    world.crash(holder, false);
    let keys = written.into_iter().map(|probe| (EVENTUAL, probe)).collect();
    require_served(world, lagging, keys, Duration::from_secs(5))
}

/// No partition has a quorum until an original disk returns. The seed decides whether both do.
pub(super) fn original_rescues(world: &mut World) -> anyhow::Result<()> {
    for keyspace in [STRONG, EVENTUAL] {
        fill(world, 0, keyspace)?;
    }
    world.pass_ms(1_000)?;
    let originals = [(1, swap_in_empty_disk(world, 1)?), (2, swap_in_empty_disk(world, 2)?)];
    world.start(1);
    world.start(2);
    world.pass_ms(5_000)?;
    let returning = world.rng.index(2) + 1;
    for (host, original) in originals.iter().take(returning) {
        world.put_back(*host, original);
        world.start(*host);
    }
    let keys = probes().flat_map(|probe| [(STRONG, probe), (EVENTUAL, probe)]).collect();
    require_served(world, 0, keys, Duration::from_secs(25))?;
    world.wait("all nodes are complete", World::is_complete)
}

/// Stops a node and empties its disk. Returns the original.
fn swap_in_empty_disk(world: &mut World, host: usize) -> anyhow::Result<SimDisk> {
    world.crash(host, false);
    let original = world.hosts.get(host).context("no such host")?.disk.snapshot();
    world.put_back(host, &SimDisk::new());
    Ok(original)
}
