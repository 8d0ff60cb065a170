//! Scenarios in which a write at `LOCAL_QUORUM` is on one or two replicas only.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use kvorum_control::{Command, KeyspaceSpec, LOCAL_LEASE, Metadata};
use kvorum_core::PartitionId;
use kvorum_core::layout::MoveStage;
use kvorum_shard::In;
use kvorum_storage::SimDisk;

use super::regions::{self, LOCAL};
use crate::host::Host;
use crate::node::Node;
use crate::script::{EVENTUAL, NAMES, require};
use crate::settings::Settings;
use crate::values::Probe;
use crate::world::World;

const PROBE: Probe = Probe::new(0, 20, 0);

/// One eventual partition that nothing repairs in the background.
pub(super) fn configure(settings: &mut Settings) {
    regions::configure(settings, 80);
    settings.script_partitions = Some(1);
    settings.shard.leaderless.hints = false;
    settings.shard.anti_entropy_interval = Duration::ZERO;
}

/// Replicas in other regions do not stand in for those of the coordinator's.
pub(super) fn minority(world: &mut World) -> anyhow::Result<()> {
    let (_, [writer, second, third]) = prepare(world)?;
    world.cut_link(writer, second);
    world.cut_link(writer, third);
    let ticket =
        world.send_at(writer, (EVENTUAL, Some(LOCAL.1)), PROBE.put(), Duration::from_millis(600));
    let written = world.outcome(ticket)?;
    world.isolate(second);
    world.heal_link(second, third);
    world.pass_ms(2_000)?;
    let read = world.call_at(second, LOCAL, PROBE.get())?;
    require!(ReadsSeeAcknowledgedWrites, written.is_err() || PROBE.is_in(&read), "{read:?}");
    converge(world)
}

/// A rebuild waits for the other holder, although it has read a cover of all replicas.
pub(super) fn rebuild(world: &mut World) -> anyhow::Result<()> {
    let (_, [wiped, holder, third]) = prepare(world)?;
    write_on(world, [wiped, holder])?;
    world.put_back(wiped, &SimDisk::new());
    world.cut_link(wiped, holder);
    world.start(wiped);
    never_misses(world, wiped)?;
    world.heal_network();
    world.settle()?;
    shows_without(world, third, holder)?;
    converge(world)
}

/// A move waits for one of the holders, although it has read a cover of all replicas.
pub(super) fn drain(world: &mut World) -> anyhow::Result<()> {
    let (leading, _) = prepare(world)?;
    // The holders stay connected to the metadata leader's region, which gets no replica.
    let region = (leading + 1) % 3;
    let other = (leading + 2) % 3;
    regions::keep_only(world, [region, other])?;
    world.add_host_in(region);
    world.settle()?;
    let partition = partition(world)?;
    // The join has spread the unsharded keyspaces, so any of the four may be without a replica.
    let replicas = world.layout.replicas(partition).iter().map(|node| world.host_of(*node));
    let replicas: Vec<usize> = replicas.collect();
    let mut hosts = world.hosts_in(region);
    hosts.sort_by_key(|host| !replicas.contains(host));
    let [leaving, holder, third, target] =
        hosts.try_into().ok().context("a region has four nodes")?;
    write_on(world, [leaving, holder])?;
    let id = world.host(leaving).context("there is no such host")?.id;
    world.command(leaving, Command::Drain(id));
    world.wait("the move starts", |world| {
        world.layout.assignment(partition).is_some_and(|one| one.stage == MoveStage::Joint)
    })?;
    for reader in world.hosts_in(other).into_iter().chain([third, target]) {
        [leaving, holder].into_iter().for_each(|source| world.cut_link(reader, source));
    }
    never_misses(world, target)?;
    world.heal_network();
    world.settle()?;
    shows_without(world, target, holder)?;
    converge(world)
}

/// A region's only replica serves while the region is cut off, but not once it may have a successor.
pub(super) fn replaced_while_running(world: &mut World) -> anyhow::Result<()> {
    let (leading, hosts) = prepare(world)?;
    let names = (0..3).map(|region| world.settings.regions.name(region).to_owned());
    let regions = Some(names.zip([1, 1, 1]).collect());
    let spec = KeyspaceSpec { regions, ..KeyspaceSpec::default() };
    world.administer(0, Command::AlterKeyspace(NAMES[0].to_owned(), spec))?;
    world.settle()?;
    let partition = partition(world)?;
    let local_replica = |world: &World| {
        world.replica_hosts(partition).into_iter().find(|host| hosts.contains(host))
    };
    let replaced = local_replica(world).context("the region has no replica")?;

    world.cut_region((leading + 1) % 3);
    world.pass(2 * LOCAL_LEASE)?;
    let read = world.call_at(replaced, LOCAL, PROBE.get())?;
    require!(AvailableDuringFault, read.is_ok(), "{read:?}");
    world.heal_network();
    world.settle()?;

    world.isolate(replaced);
    world.wait("the replica is replaced", |world| local_replica(world) != Some(replaced))?;
    let successor = local_replica(world).context("the region has no replica")?;
    world.pass_ms(1_000)?;
    world.call_at(successor, LOCAL, PROBE.put())??;
    let read = world.call_at(replaced, LOCAL, PROBE.get())?;
    require!(ReadsSeeAcknowledgedWrites, read.is_err() || PROBE.is_in(&read), "{read:?}");
    converge(world)
}

/// Places the replicas. Returns the metadata leader's region, and the hosts of the next one.
fn prepare(world: &mut World) -> anyhow::Result<(usize, [usize; 3])> {
    regions::place(world)?;
    let state = world.members().find_map(|host| host.shard()?.cluster());
    let leader = state.and_then(|state| state.view.leader(PartitionId::METADATA));
    let leader = world.host_of(leader.context("the metadata group has no leader")?);
    let leading = world.host(leader).context("there is no such host")?.region;
    let hosts = world.hosts_in((leading + 1) % 3).try_into();
    Ok((leading, hosts.ok().context("a region has three nodes")?))
}

/// Writes through the first host, and lets only the second receive it.
fn write_on(world: &mut World, [writer, holder]: [usize; 2]) -> anyhow::Result<()> {
    let mut others = world.member_indexes();
    others.retain(|host| ![writer, holder].contains(host));
    others.iter().for_each(|&host| world.cut_link(writer, host));
    world.call_at(writer, LOCAL, PROBE.put())??;
    others.iter().for_each(|&host| world.reset(writer, host));
    world.heal_network();
    world.pass_ms(10)?;
    Ok(world.settle()?)
}

/// Waits until a host counts in quorums, or for longer than a copy from the other regions takes. A
/// local quorum then shows the write, or fails. An earlier read would repair it.
fn never_misses(world: &mut World, host: usize) -> anyhow::Result<()> {
    let partition = partition(world)?;
    let end = world.now + Duration::from_secs(20);
    let counts = |host: &Host| {
        let is_listed = |known: &Arc<Metadata>| known.layout.replicas(partition).contains(&host.id);
        host.metadata.as_ref().is_some_and(is_listed)
            && host.node.as_ref().is_some_and(Node::is_whole)
    };
    world.wait("the copy ends", |world| {
        world.now >= end || world.hosts.get(host).is_some_and(counts)
    })?;
    world.pass_ms(50)?;
    let read = world.call_at(host, LOCAL, PROBE.get())?;
    require!(ReadsSeeAcknowledgedWrites, read.is_err() || PROBE.is_in(&read), "{read:?}");
    Ok(())
}

/// A local quorum shows the write while its last original holder is down.
fn shows_without(world: &mut World, host: usize, holder: usize) -> anyhow::Result<()> {
    world.crash(holder, true);
    world.pass_ms(500)?;
    let read = world.call_at(host, LOCAL, PROBE.get())?;
    require!(NoAcknowledgedWriteLost, PROBE.is_in(&read), "{read:?}");
    world.start(holder);
    Ok(())
}

/// Stands in for anti-entropy.
fn converge(world: &mut World) -> anyhow::Result<()> {
    world.heal_network();
    world.pass_ms(3_000)?;
    world.settle()?;
    (0..world.hosts.len()).for_each(|host| world.push(host, In::CompareNow(Vec::new())));
    Ok(())
}

fn partition(world: &World) -> anyhow::Result<PartitionId> {
    world.layout.partitions(EVENTUAL).next().context("there is no partition")
}
