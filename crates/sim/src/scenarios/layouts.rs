//! Scenarios in which a node acts on an outdated layout, or a move starts from replicas that differ.

use std::time::Duration;

use anyhow::Context as _;
use kvorum_control::{Command, KeyspaceSpec};
use kvorum_core::layout::MoveStage;
use kvorum_core::{NodeId, PartitionId};

use super::scaling;
use crate::script::{EVENTUAL, NAMES, require};
use crate::settings::Settings;
use crate::values::Probe;
use crate::world::World;

/// The hosts between which a replica moves.
const LEAVING: usize = 2;
const TARGET: usize = 3;

/// One eventual partition that nothing repairs in the background.
pub(super) fn configure(settings: &mut Settings, nodes: u32, replicas: usize) {
    scaling::configure(settings, nodes, 1);
    settings.replicas = replicas;
    settings.shard.leaderless.hints = false;
    settings.shard.anti_entropy_interval = Duration::ZERO;
}

/// A replica that has missed the start of its move writes to one other, after the catch-up.
pub(super) fn stale_writer(world: &mut World) -> anyhow::Result<()> {
    world.delay_metadata(LEAVING, true);
    drain_until(world, MoveStage::Swap)?;
    // The move stays in this stage.
    world.delay_metadata(TARGET, true);
    world.pass_ms(200)?;
    write_then_read(world, [LEAVING, 0], [1, TARGET])
}

/// A replica that has missed the end of its move reads from one other.
pub(super) fn stale_reader(world: &mut World) -> anyhow::Result<()> {
    drain_until(world, MoveStage::Swap)?;
    world.delay_metadata(LEAVING, true);
    await_stage(world, MoveStage::Cleanup)?;
    world.pass_ms(200)?;
    write_then_read(world, [1, TARGET], [LEAVING, 0])
}

/// Each pair of five replicas misses a write, and then one replica becomes the only one.
pub(super) fn divergent_sources(world: &mut World) -> anyhow::Result<()> {
    let mut probes = Vec::new();
    for pair in (0..5).flat_map(|one| (0..one).map(move |other| [one, other])) {
        let (probe, coordinator) = (Probe::new(probes.len(), 20, 0), world.outsider(&pair)?);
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
    await_stage(world, MoveStage::Fenced)?;
    // The cleanup would hand over what is missing.
    (0..5).for_each(|host| world.delay_metadata(host, true));
    let reader = world
        .layout
        .assignment(partition(world)?)
        .and_then(|one| one.next.first())
        .context("the move has no target")?;
    let reader = world.host_of(*reader);
    for probe in probes {
        let read = world.call(reader, EVENTUAL, probe.get())?;
        require!(ReadsSeeAcknowledgedWrites, probe.is_in(&read), "{probe:?}: {read:?}");
    }
    Ok(())
}

/// Splits the network in two. Either request may fail, but the read must not miss an acknowledged write.
fn write_then_read(
    world: &mut World,
    writers: [usize; 2],
    readers: [usize; 2],
) -> anyhow::Result<()> {
    for writer in writers {
        readers.into_iter().for_each(|reader| world.cut_link(writer, reader));
    }
    let probe = Probe::new(0, 20, 0);
    let written = world.call(writers[0], EVENTUAL, probe.put())?;
    let read = world.call(readers[0], EVENTUAL, probe.get())?;
    require!(
        ReadsSeeAcknowledgedWrites,
        written.is_err() || read.is_err() || probe.is_in(&read),
        "{read:?}"
    );
    Ok(())
}

fn drain_until(world: &mut World, stage: MoveStage) -> anyhow::Result<()> {
    let id: NodeId = world.host(LEAVING).context("there is no such host")?.id;
    world.command(0, Command::Drain(id));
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

fn await_stage(world: &mut World, stage: MoveStage) -> anyhow::Result<()> {
    let partition = partition(world)?;
    world.wait("the move advances", |world| {
        world.layout.assignment(partition).is_some_and(|one| one.stage == stage)
    })
}
