//! Scenarios for the availability and the cost of changes of the cluster.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{bail, ensure};
use kvorum_control::{Command, KeyspaceSpec};
use kvorum_core::{Executed, KeyspaceId, NodeId, PartitionId, Slot, limits};
use kvorum_storage::SimDisk;

use super::clocks::TAIL_GUARD_MS;
use crate::script::{EVENTUAL, NAMES, STRONG, require};
use crate::settings::{Feed, Settings};
use crate::values::Probe;
use crate::world::World;

const BOTH: [KeyspaceId; 2] = [STRONG, EVENTUAL];
/// The length of the values, in bytes.
const LEN: u32 = 4 << 10;
/// Zones of the large cluster.
const ZONES: u32 = 5;

/// So many nodes and partitions, with a server's background work.
pub(super) fn configure(settings: &mut Settings, nodes: u32, partitions: usize) {
    let replicas = 3.min(nodes as usize);
    (settings.nodes, settings.replicas, settings.strong.replicas) = (nodes, replicas, replicas);
    (settings.partitions, settings.strong.partitions) = (1, 1);
    settings.script_partitions = Some(partitions);
    let server = kvorum_shard::Options::new(NodeId::FIRST);
    settings.shard.anti_entropy_interval = server.anti_entropy_interval;
    settings.shard.leaderless = server.leaderless;
    settings.shard.max_pending_bytes = server.max_pending_bytes;
    settings.shard.raft.max_uncommitted_bytes = server.raft.max_uncommitted_bytes;
    settings.storage.scrub_bytes_per_second = 0;
}

/// Log frames hold many pages of a copy, as those of a server do.
pub(super) fn configure_join(settings: &mut Settings) {
    configure(settings, 3, 16);
    settings.resize_segments(8 << 20);
    // A move also copies the history, which here would be as large as the data.
    settings.feed = Feed::default();
    (settings.shard.raft.history_bytes, settings.shard.raft.history_grace) = (0, Duration::ZERO);
}

pub(super) fn configure_large(settings: &mut Settings) {
    configure(settings, 49, 128);
    settings.resize_segments(1 << 20);
    settings.feed = Feed::default();
    (settings.zones, settings.policy.evict_after) = (ZONES, Duration::from_secs(10));
}

/// Two of three voters die and all other nodes restart. Partitions with a majority are served.
pub(super) fn no_metadata_quorum(world: &mut World) -> anyhow::Result<()> {
    let [first, second, third] = world.replica_hosts(PartitionId::METADATA)[..] else {
        bail!("there are not three voters")
    };
    let dead = [first, second];
    let mut living = world.member_indexes();
    living.iter().for_each(|host| world.crash(*host, true));
    living.retain(|host| !dead.contains(host));
    living.iter().for_each(|host| world.start(*host));
    // The guard begins once a node has given up waiting for the dead ones, and an election follows it.
    world.pass_ms(TAIL_GUARD_MS + 4_000)?;
    let ticket = world.command(third, Command::CreateDatabase(9));
    let refusal = world.plan(ticket)?.err();
    require!(
        MetadataIsConsistent,
        refusal.as_ref().is_some_and(|error| error.executed() == Executed::No),
        "a change without a quorum: {refusal:?}"
    );
    let mut served = 0;
    for ((keyspace, probe), &host) in probes(0..32).zip(living.iter().cycle()) {
        let replicas = world
            .layout
            .partition_of(keyspace, Slot::of(&probe.key()))
            .map(|partition| world.replica_hosts(partition));
        if replicas.is_some_and(|replicas| dead.iter().all(|host| replicas.contains(host))) {
            continue;
        }
        let written = world.call(host, keyspace, probe.put())?;
        let read = world.call(host, keyspace, probe.get())?;
        require!(
            AvailableDuringFault,
            written.is_ok() && probe.is_in(&read),
            "host {host}, {keyspace:?}: {written:?}"
        );
        served += 1;
    }
    ensure!(served > 16, "too few partitions have kept a majority");
    Ok(())
}

/// A join, a drain, splits and changes of the replication factor fail no request.
pub(super) fn online_changes(world: &mut World) -> anyhow::Result<()> {
    world.add_host();
    let mut written = load_until_settled(world, 0, 3)?;
    let factor = |factor| {
        NAMES
            .map(|name| {
                Command::AlterKeyspace(
                    name.to_owned(),
                    KeyspaceSpec { replication: Some(factor), ..KeyspaceSpec::default() },
                )
            })
            .to_vec()
    };
    let split = |count| NAMES.map(|name| Command::SplitKeyspace(name.to_owned(), count)).to_vec();
    for commands in [
        vec![Command::Drain(NodeId::FIRST)],
        split(2),
        factor(1),
        split(8),
        vec![Command::Undrain(NodeId::FIRST)],
        factor(3),
    ] {
        let tickets: Vec<_> =
            commands.into_iter().map(|command| world.command(1, command)).collect();
        written = load_until_settled(world, written, 4)?;
        for ticket in tickets {
            world.plan(ticket)??;
        }
    }
    verify(world, 0..written)
}

/// A single node grows to three under load, and then its death loses nothing.
pub(super) fn one_to_three(world: &mut World) -> anyhow::Result<()> {
    let mut written = 0;
    for nodes in 1..3 {
        world.add_host();
        written = load_until_settled(world, written, nodes)?;
    }
    require!(ClusterSettles, world.is_redundant(), "{:?}", world.layout);
    world.crash(0, true);
    world.pass_ms(4_000)?;
    verify(world, 0..written)
}

/// The founder has no list of peers, so only the lack of a permission keeps it from starting anew.
pub(super) fn wiped_founder(world: &mut World) -> anyhow::Result<()> {
    let mut written = 0;
    for nodes in 1..3 {
        world.add_host();
        written = load_until_settled(world, written, nodes)?;
    }
    world.put_back(0, &kvorum_storage::SimDisk::new());
    world.isolate(0);
    world.start(0);
    for _ in 0..30 {
        world.pass_ms(1_000)?;
        let serves = world.hosts.first().is_some_and(|founder| founder.shard().is_some());
        require!(BootstrapsOnce, !serves, "the founder serves an empty cluster");
    }
    world.heal_network();
    world.admit(0, std::sync::Arc::clone(world.versions.newest()));
    world.wait("the founder has rejoined", World::is_complete)?;
    verify(world, 0..written)
}

/// All traffic during a join is at most 1.3 times the new node's fair share of the data.
pub(super) fn join_cost(world: &mut World) -> anyhow::Result<()> {
    const KEYS: usize = 1024;
    fill(world, 0..KEYS)?;
    world.pass_ms(1_000)?;
    let before = world.network.sent_bytes();
    world.add_host();
    world.settle()?;
    let sent = world.network.sent_bytes() - before;
    let minimum = BOTH.len() * KEYS * LEN as usize * 3 / 4;
    world.trace.note(world.now, || format!("the join took {sent} bytes; the minimum is {minimum}"));
    ensure!(
        (minimum * 9 / 10..=minimum * 13 / 10).contains(&sent),
        "the join took {sent} bytes; the minimum is {minimum}"
    );
    is_balanced(world)?;
    verify(world, 0..KEYS)
}

/// The fiftieth node joins, and then a zone of ten dies.
pub(super) fn fifty_nodes(world: &mut World) -> anyhow::Result<()> {
    fill(world, 0..64)?;
    world.add_host();
    world.settle()?;
    is_balanced(world)?;
    let zone = (0..world.hosts.len()).step_by(ZONES as usize);
    zone.for_each(|host| world.destroy(host));
    world.pass_ms(4_000)?;
    verify(world, 0..64)?;
    world.settle()?;
    is_balanced(world)?;
    verify(world, 0..64)
}

/// Two of three nodes restart with empty disks. A recovery keeps all that the third one has.
pub(super) fn two_disks_lost(world: &mut World) -> anyhow::Result<()> {
    fill(world, 0..16)?;
    world.pass_ms(2_000)?;
    let survivor = world.rng.index(3);
    for host in (0..3).filter(|host| *host != survivor) {
        world.put_back(host, &SimDisk::new());
        world.start(host);
    }
    world.pass_ms(8_000)?;
    let via = world.rng.index(3);
    // A recovery invalidates all cursors. The checkers are not told of it, so they excuse nothing for
    // the readers that start after it.
    world.end_readers();
    ensure!(
        !world.administer(via, Command::Recover { keep: Vec::new() })?.losses.is_empty(),
        "the plan names no loss"
    );
    world.begin_readers();
    world.settle()?;
    fill(world, 16..32)?;
    verify(world, 0..32)
}

/// Every node creates a keyspace at the same moment.
pub(super) fn concurrent_commands(world: &mut World) -> anyhow::Result<()> {
    let tickets = [(0, 7), (1, 8), (2, 9)]
        .map(|(via, number)| (number, world.command(via, Command::CreateDatabase(number))));
    for (number, ticket) in tickets {
        world.plan(ticket)??;
        require!(
            MetadataIsConsistent,
            world.layout.database(number).is_some(),
            "database {number} is lost"
        );
    }
    Ok(())
}

fn probes(numbers: Range<usize>) -> impl Iterator<Item = (KeyspaceId, Probe)> {
    numbers.flat_map(|number| BOTH.map(|keyspace| (keyspace, Probe::new(number, LEN, 0))))
}

fn fill(world: &mut World, numbers: Range<usize>) -> anyhow::Result<()> {
    for (keyspace, probe) in probes(numbers) {
        world.call(0, keyspace, probe.put())??;
    }
    Ok(())
}

/// Reads the values through the running nodes in turn.
fn verify(world: &mut World, numbers: Range<usize>) -> anyhow::Result<()> {
    let running: Vec<_> = world
        .members()
        .filter(|host| host.node.is_some())
        .map(|host| world.host_of(host.id))
        .collect();
    for ((keyspace, probe), host) in probes(numbers).zip(running.into_iter().cycle()) {
        let read = world.call(host, keyspace, probe.get())?;
        require!(
            NoAcknowledgedWriteLost,
            probe.is_in(&read),
            "host {host}, {keyspace:?}, {probe:?}: {read:?}"
        );
    }
    Ok(())
}

/// Writes new keys from `first` on and reads old ones, in an open loop through the first `nodes`
/// hosts. None may fail. Returns the next unused key.
fn load_until_settled(world: &mut World, first: usize, nodes: usize) -> anyhow::Result<usize> {
    let mut next = first;
    let mut tickets = Vec::new();
    while next < first + 20 || next < first + 1_000 && world.unsettled().is_some() {
        for (keyspace, probe) in probes(next..next + 1) {
            for op in [probe.put(), Probe::new(next / 2, LEN, 0).get()] {
                let host = world.rng.index(nodes);
                tickets.push(world.send(host, keyspace, op, limits::DEFAULT_DEADLINE));
                world.pass_ms(8)?;
            }
        }
        next += 1;
    }
    for ticket in tickets {
        let outcome = world.outcome(ticket)?;
        require!(AvailableDuringFault, outcome.is_ok(), "request {}: {outcome:?}", ticket.0);
    }
    world.settle()?;
    Ok(next)
}

/// The replica counts of all members are within one of each other.
fn is_balanced(world: &World) -> anyhow::Result<()> {
    for keyspace in BOTH {
        let mut counts: BTreeMap<_, usize> = world.members().map(|host| (host.id, 0)).collect();
        for id in
            world.layout.partitions(keyspace).flat_map(|partition| world.layout.replicas(partition))
        {
            *counts.entry(*id).or_default() += 1;
        }
        let even = counts
            .values()
            .max()
            .zip(counts.values().min())
            .is_some_and(|(most, least)| most - least <= 1);
        require!(ClusterSettles, even, "replicas of {keyspace:?}: {counts:?}");
    }
    Ok(())
}
