//! Scenarios that cut the power at the moment when a rule of durability matters.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use kvorum_core::limits::DEFAULT_DEADLINE;
use kvorum_storage::Disk as _;

use super::writes::{Object, add};
use crate::script::{EVENTUAL, require};
use crate::settings::{Cache, Settings};
use crate::values::Probe;
use crate::world::World;

/// The time of a sync that others overtake, and of a usual one, in microseconds.
const SLOW_SYNC: (u64, u64) = (200_000, 210_000);
const FAST_SYNC: (u64, u64) = (500, 1_000);
/// The length of the values that fill segments, in bytes.
const FILLER: u32 = 8 << 10;

/// Disks that lose whatever is not synced, and segments that are soon compacted.
pub(super) fn configure(settings: &mut Settings, checkpoint_min_bytes: u64) {
    settings.cache = Cache::Volatile;
    settings.resize_segments(128 << 10);
    settings.storage.compaction_dead_percent = 30;
    settings.storage.checkpoint_min_bytes = checkpoint_min_bytes;
}

/// All nodes lose power as an increment is acknowledged, and its leader comes back last.
pub(super) fn at_strong_ack(world: &mut World) -> anyhow::Result<()> {
    let (counter, [leader, follower, third]) = Object::new(world, true)?;
    counter.call(world, leader, add())?;
    for host in [follower, third] {
        world.host(host).context("there is no such host")?.sync_micros = SLOW_SYNC;
    }
    counter.call(world, leader, add())?;
    cut_all(world);
    world.start(follower);
    world.start(third);
    // They wait for the third replica before they vote.
    world.pass(Duration::from_secs(20))?;
    counter.send(world, follower, add(), DEFAULT_DEADLINE);
    world.pass(DEFAULT_DEADLINE)?;
    world.start(leader);
    Ok(())
}

/// All nodes lose power as a quorum write is acknowledged.
pub(super) fn at_eventual_ack(world: &mut World) -> anyhow::Result<()> {
    let probe = Probe::new(0, 200, 0);
    world.call(0, EVENTUAL, probe.put())??;
    cut_all(world);
    (0..world.hosts.len()).for_each(|host| world.start(host));
    world.pass(Duration::from_secs(20))?;
    let read = world.call(0, EVENTUAL, probe.get())?;
    require!(NoAcknowledgedWriteLost, probe.is_in(&read), "{read:?}");
    Ok(())
}

/// A process dies between the write of a frame and its sync. The power fails once the next process
/// has recovered that frame from the page cache.
pub(super) fn after_kill(world: &mut World) -> anyhow::Result<()> {
    for host in 0..world.hosts.len() {
        world.send(host, EVENTUAL, Probe::new(host, 200, 0).put(), DEFAULT_DEADLINE);
        world.wait("a frame is sealed", |world| {
            world.hosts.get(host).and_then(|host| host.node.as_ref()?.job.as_ref()).is_some()
        })?;
        let target = world.host(host).context("there is no such host")?;
        let job = target.node.as_mut().and_then(|node| node.job.take());
        target.disk.cut_power_at(target.disk.calls() + 2);
        drop(job.context("there is no frame")?.run());
        for power in [false, true] {
            world.crash(host, power);
            world.start(host);
        }
        world.pass_ms(5_000)?;
    }
    Ok(())
}

/// Each node loses power as it frees a segment, while a slow sync holds back what it wrote last.
/// With `keeps_values` one value in eight stays live, so that compaction has something to copy.
pub(super) fn at_segment_free(world: &mut World, keeps_values: bool) -> anyhow::Result<()> {
    let hosts = 0..world.hosts.len();
    for round in 0..6 {
        world.hosts.iter_mut().for_each(|host| host.sync_micros = SLOW_SYNC);
        let mut known: Vec<_> = hosts.clone().map(|host| segments(world, host)).collect();
        let mut running: BTreeSet<usize> = hosts.clone().collect();
        for write in 0..2_000 {
            let Some(&coordinator) = running.first() else { break };
            let number = if keeps_values && write % 8 == 0 { 1 + round * 2_000 + write } else { 0 };
            world.send(
                coordinator,
                EVENTUAL,
                Probe::new(number, FILLER, 0).put(),
                DEFAULT_DEADLINE,
            );
            for _ in 0..10 {
                world.pass_ms(5)?;
                for (host, known) in hosts.clone().zip(&mut known) {
                    let before = std::mem::replace(known, segments(world, host));
                    if !before.is_subset(known) && running.remove(&host) {
                        cut(world, host);
                    }
                }
            }
        }
        ensure!(running.is_empty(), "hosts {running:?} have freed no segment");
        world.hosts.iter_mut().for_each(|host| host.sync_micros = FAST_SYNC);
        hosts.clone().for_each(|host| world.start(host));
        world.pass_ms(15_000)?;
        if !world.is_complete() {
            // The final check tells whether the cluster recovers.
            break;
        }
    }
    Ok(())
}

/// Cuts the power before the frame in flight reaches the disk.
fn cut(world: &mut World, host: usize) {
    drop(world.node(host).and_then(|node| node.job.take()));
    world.crash(host, true);
}

fn cut_all(world: &mut World) {
    (0..world.hosts.len()).for_each(|host| cut(world, host));
    world.hosts.iter_mut().for_each(|host| host.sync_micros = FAST_SYNC);
}

/// The names of a host's log segments.
fn segments(world: &World, host: usize) -> BTreeSet<String> {
    let names = world.hosts.get(host).and_then(|host| host.disk.list().ok()).unwrap_or_default();
    names.into_iter().filter(|name| name.ends_with(".log") && !name.starts_with("free")).collect()
}
