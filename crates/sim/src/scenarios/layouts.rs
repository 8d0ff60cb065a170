//! Scenarios in which a node acts on an outdated layout, or a move starts from replicas that differ.

use std::time::Duration;

use anyhow::Context as _;
use kvorum_control::{Command, KeyspaceSpec};
use kvorum_core::layout::MoveStage;
use kvorum_core::{Cursor, NodeId, Op, Outcome, PartitionId, Reply, ScanLimit, Slot, Want};
use kvorum_shard::In;

use super::scaling;
use crate::script::{EVENTUAL, NAMES, require};
use crate::settings::Settings;
use crate::values::Probe;
use crate::world::World;

const PROBE: Probe = Probe::new(0, 20, 0);

/// One eventual partition that nothing repairs in the background.
pub(super) fn configure(settings: &mut Settings, nodes: u32, replicas: usize) {
    scaling::configure(settings, nodes, 1);
    settings.replicas = replicas;
    settings.shard.leaderless.hints = false;
    settings.shard.anti_entropy_interval = Duration::ZERO;
}

/// A replica that has missed the start of its move writes to one other, after the catch-up.
pub(super) fn stale_writer(world: &mut World) -> anyhow::Result<()> {
    let [first, second, leaving, target] = roles(world)?;
    // A leader of the metadata adopts each stage at once, and advances no move while it is delayed.
    [leaving, target].into_iter().for_each(|host| world.push(host, In::SlowDisk(true)));
    world.wait("another node leads the metadata", |world| {
        let state = world.members().find_map(|host| host.shard()?.cluster());
        let leader = state.and_then(|state| state.view.leader(PartitionId::METADATA));
        leader.is_some_and(|id| [first, second].contains(&world.host_of(id)))
    })?;
    world.delay_metadata(leaving, true);
    drain_until(world, leaving, MoveStage::Swap)?;
    // The move stays in this stage.
    world.delay_metadata(target, true);
    world.pass_ms(200)?;
    let written = call_without(world, leaving, [second, target], PROBE.put())?;
    world.delay_metadata(target, false);
    await_stage(world, MoveStage::Cleanup)?;
    world.pass_ms(200)?;
    let read = call_without(world, second, [first, leaving], PROBE.get())?;
    [leaving, target].into_iter().for_each(|host| world.push(host, In::SlowDisk(false)));
    require!(ReadsSeeAcknowledgedWrites, written.is_err() || PROBE.is_in(&read), "{read:?}");
    converge(world, leaving)
}

/// A replica that has missed the end of its move scans with one other.
pub(super) fn stale_reader(world: &mut World) -> anyhow::Result<()> {
    let [first, second, leaving, target] = roles(world)?;
    drain_until(world, leaving, MoveStage::Swap)?;
    world.delay_metadata(leaving, true);
    await_stage(world, MoveStage::Cleanup)?;
    world.pass_ms(200)?;
    call_without(world, second, [first, leaving], PROBE.put())??;
    let scan = Op::Scan {
        partition: partition(world)?,
        from: Cursor::start_of(Slot::of(&PROBE.key())),
        prefix: PROBE.key(),
        limit: ScanLimit { items: 8, bytes: 1 << 10 },
        want: Want::Value,
    };
    let page = call_without(world, leaving, [second, target], scan)?;
    let missed = matches!(&page, Ok(Reply::Page(items, _)) if items.is_empty());
    require!(ReadsSeeAcknowledgedWrites, !missed, "{page:?}");
    converge(world, leaving)
}

/// Each pair of five replicas misses a write, and then one replica becomes the only one.
pub(super) fn divergent_sources(world: &mut World) -> anyhow::Result<()> {
    let mut probes = Vec::new();
    for pair in (0..5).flat_map(|one| (0..one).map(move |other| [one, other])) {
        let probe = Probe::new(probes.len(), 20, 0);
        let coordinator = world.outsider(&pair)?;
        pair.into_iter().for_each(|host| world.cut_link(coordinator, host));
        world.call(coordinator, EVENTUAL, probe.put())??;
        pair.into_iter().for_each(|host| world.reset(coordinator, host));
        world.heal_network();
        world.pass_ms(10)?;
        world.wait("all nodes serve", World::is_complete)?;
        probes.push(probe);
    }
    world.settle()?;
    world.command(3, replication(1));
    await_stage(world, MoveStage::Cleanup)?;
    let reader = world.replica_hosts(partition(world)?).pop().context("there is no replica")?;
    await_adoption(world, reader)?;
    // The leaving replicas would hand over what is missing.
    world.isolate(reader);
    for probe in probes {
        let read = world.call(reader, EVENTUAL, probe.get())?;
        require!(ReadsSeeAcknowledgedWrites, probe.is_in(&read), "{probe:?}: {read:?}");
    }
    Ok(())
}

/// The hosts of the three replicas, the last of which will leave, and the one that it moves to.
fn roles(world: &World) -> anyhow::Result<[usize; 4]> {
    let mut hosts = world.replica_hosts(partition(world)?);
    hosts.push(world.outsider(&hosts)?);
    hosts.try_into().ok().context("there are not three replicas")
}

/// Cuts a coordinator off from two hosts, which decides its quorum.
fn call_without(
    world: &mut World,
    host: usize,
    others: [usize; 2],
    op: Op,
) -> anyhow::Result<Outcome<Reply>> {
    others.into_iter().for_each(|other| world.cut_link(host, other));
    let ticket = world.send(host, EVENTUAL, op, Duration::from_millis(600));
    world.outcome(ticket)
}

/// Ends the move, and stands in for anti-entropy.
fn converge(world: &mut World, leaving: usize) -> anyhow::Result<()> {
    world.heal_network();
    world.delay_metadata(leaving, false);
    world.pass_ms(3_000)?;
    // A comparison skips younger records, and there is no second one.
    world.pass(world.settings.shard.leaderless.settle)?;
    world.settle()?;
    (0..world.hosts.len()).for_each(|host| world.push(host, In::CompareNow(Vec::new())));
    Ok(())
}

fn drain_until(world: &mut World, leaving: usize, stage: MoveStage) -> anyhow::Result<()> {
    let id: NodeId = world.host(leaving).context("there is no such host")?.id;
    world.command(world.outsider(&[leaving])?, Command::Drain(id));
    await_stage(world, stage)
}

fn replication(factor: u8) -> Command {
    Command::AlterKeyspace(
        NAMES[0].to_owned(),
        KeyspaceSpec { replication: Some(factor), ..KeyspaceSpec::default() },
    )
}

fn partition(world: &World) -> anyhow::Result<PartitionId> {
    world.layout.partitions(EVENTUAL).next().context("there is no partition")
}

fn await_adoption(world: &mut World, host: usize) -> anyhow::Result<()> {
    world.wait("the replica has adopted the stage", |world| {
        let adopted = world.hosts.get(host).and_then(|host| host.metadata.as_ref());
        adopted == Some(world.versions.newest())
    })
}

fn await_stage(world: &mut World, stage: MoveStage) -> anyhow::Result<()> {
    let partition = partition(world)?;
    world.wait("the move advances", |world| {
        world.layout.assignment(partition).is_some_and(|one| one.stage == stage)
    })
}
