//! Scenarios in which a node acts on an outdated layout, or a move starts from replicas that differ.

use std::time::Duration;

use anyhow::Context as _;
use kvorum_control::{Command, KeyspaceSpec};
use kvorum_core::PartitionId;
use kvorum_core::layout::MoveStage;

use super::scaling;
use crate::script::{EVENTUAL, NAMES, require};
use crate::settings::Settings;
use crate::values::Probe;
use crate::world::World;

/// Four nodes, and one eventual partition that nothing repairs in the background.
pub(super) fn configure(settings: &mut Settings, replicas: usize) {
    scaling::configure(settings, 4, 1);
    settings.replicas = replicas;
    settings.shard.leaderless.hints = false;
    settings.shard.anti_entropy_interval = Duration::ZERO;
}

/// A write that was stamped before a move reaches the old replicas after the new ones have copied them.
pub(super) fn stale_coordinator(world: &mut World) -> anyhow::Result<()> {
    let probe = Probe::new(0, 20, 0);
    world.delay_metadata(3, true);
    world.administer(0, replication(3))?;
    world.pass_ms(3_000)?;
    let _ = world.call(3, EVENTUAL, probe.put())?;
    Ok(())
}

/// Each of three replicas misses a write, and then one of them becomes the only one.
pub(super) fn divergent_sources(world: &mut World) -> anyhow::Result<()> {
    let probes = [0, 1, 2].map(|number| Probe::new(number, 20, 0));
    for (missed, probe) in probes.iter().enumerate() {
        let coordinator = (missed + 1) % 3;
        world.isolate(missed);
        (0..4).for_each(|other| world.reset(missed, other));
        world.call(coordinator, EVENTUAL, probe.put())??;
        world.heal_network();
        world.wait("all nodes serve", World::is_complete)?;
    }
    world.settle()?;
    world.command(3, replication(1));
    await_stage(world, MoveStage::Fenced)?;
    // The cleanup would hand over what is missing.
    (0..4).for_each(|host| world.delay_metadata(host, true));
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
