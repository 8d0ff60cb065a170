//! Scenarios that check availability and count elections during a partial network fault.

use std::collections::VecDeque;

use kvorum_core::{Error, Executed, Slot, limits};

use crate::script::{EVENTUAL, STRONG, require};
use crate::settings::Settings;
use crate::values::Probe;
use crate::world::World;

/// The length of a large value, in bytes.
const LARGE: u32 = 4 << 10;

/// Both ends of the link still reach a majority, so all keys are served through every node.
pub(super) fn cut_link(world: &mut World) -> anyhow::Result<()> {
    let leader = first_leader(world)?;
    let count = world.hosts.len();
    let other = (leader + 1 + world.rng.index(count - 1)) % count;
    world.cut_link(leader, other);
    world.pass_ms(6_000)?;
    let before = terms(world);
    for host in 0..count {
        serves(world, host)?;
        world.pass_ms(1_000)?;
    }
    require!(LeadershipIsStable, terms(world) == before, "elections go on after the cut");
    world.heal_network();
    Ok(())
}

/// Only the first outage may cost an election.
pub(super) fn flapping_node(world: &mut World) -> anyhow::Result<()> {
    let flapping = first_leader(world)?;
    for flap in 0..3 {
        let leads = world
            .layout
            .partitions(STRONG)
            .any(|partition| world.leader(partition) == Some(flapping));
        require!(
            LeadershipIsStable,
            flap == 0 || !leads,
            "host {flapping} leads after {flap} outages"
        );
        world.isolate(flapping);
        world.pass_ms(if flap == 0 { 4_000 } else { 2_500 })?;
        serves(world, (flapping + 1) % world.hosts.len())?;
        world.heal_network();
        world.pass_ms(6_000)?;
    }
    Ok(())
}

/// Scales the queues down, so that [`LARGE`] fills them as 1 MiB does those of a server.
pub(super) fn narrow_windows(settings: &mut Settings) {
    settings.shard.bulk_bytes = LARGE as usize / 2;
    settings.shard.max_peer_bytes = 16 * LARGE as usize;
    settings.shard.raft.max_uncommitted_bytes = 32 * u64::from(LARGE);
}

/// A full send window takes longer to drain than an election timeout. Backpressure may delay the
/// writes, but heartbeats must get through.
pub(super) fn large_values(world: &mut World) -> anyhow::Result<()> {
    let before = terms(world);
    world.network.throttle(8 * u64::from(LARGE));
    let send = |world: &mut World, number: usize| {
        let op = Probe::new(number, LARGE, 0).put();
        (number, world.send(number % world.hosts.len(), STRONG, op, limits::MAX_DEADLINE))
    };
    let end = world.now + limits::MAX_DEADLINE * 2;
    // Some for every partition, and enough for one to fill its leader's windows.
    let partition =
        |number| world.layout.partition_of(STRONG, Slot::of(&Probe::new(number, LARGE, 0).key()));
    let numbers: Vec<_> = (0..)
        .filter(|number| *number < 16 || partition(*number) == partition(0))
        .take(64)
        .collect();
    let mut pending: VecDeque<_> = numbers.into_iter().map(|number| send(world, number)).collect();
    while let Some((number, ticket)) = pending.pop_front() {
        let outcome = world.outcome(ticket)?;
        require!(LeadershipIsStable, terms(world) == before, "large values caused an election");
        if matches!(outcome, Err(Error::Overloaded { executed: Executed::No, .. }))
            && world.now < end
        {
            world.pass_ms(50)?;
            pending.push_back(send(world, number));
        } else {
            require!(AvailableDuringFault, outcome.is_ok(), "write {number}: {outcome:?}");
        }
    }
    world.heal_network();
    Ok(())
}

/// Writes and reads keys of both modes through a host.
fn serves(world: &mut World, host: usize) -> anyhow::Result<()> {
    for probe in (0..16).map(|number| Probe::new(number, 20, 0)) {
        for keyspace in [STRONG, EVENTUAL] {
            let written = world.call(host, keyspace, probe.put())?;
            let read = world.call(host, keyspace, probe.get())?;
            let served = written.is_ok() && probe.is_in(&read);
            require!(
                AvailableDuringFault,
                served,
                "host {host}, {keyspace:?}: {written:?}, {read:?}"
            );
        }
    }
    Ok(())
}

fn first_leader(world: &mut World) -> anyhow::Result<usize> {
    let partition = world.layout.partitions(STRONG).next();
    world.roles(partition).map(|[leader, ..]| leader)
}

/// The sum of all replicas' terms, which rises with every election.
pub(super) fn terms(world: &World) -> u64 {
    let shards = world.hosts.iter().filter_map(|host| host.node.as_ref()?.shard());
    shards.map(|shard| shard.stats().groups.terms).sum()
}
