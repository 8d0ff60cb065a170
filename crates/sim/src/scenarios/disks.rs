//! Scenarios for bit rot and for reclaiming space.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use kvorum_commands::verify_collection;
use kvorum_core::{Error, KeyspaceId, Op, Slot, Store as _, ValueType};

use crate::script::{EVENTUAL, STRONG, require};
use crate::settings::Settings;
use crate::values::Probe;
use crate::world::World;

/// The length of the values that fill the quota, in bytes.
const FILLER: u32 = 22 << 10;
/// Their time to live, if they expire: longer than filling takes.
const FILLER_TTL_MS: u64 = 8_000;
/// How long reclaiming space or repairing a value may take.
const GRACE_MS: u64 = 4_000;

/// Every node loses values, and each value keeps one copy.
pub(super) fn bit_rot(world: &mut World) -> anyhow::Result<()> {
    let hosts = 0..world.hosts.len();
    for (numbers, stopped) in [(0..12, false), (12..24, true)] {
        let probes = numbers.map(|number| Probe::new(number, 200, 0));
        let probes: Vec<_> = probes.zip([STRONG, EVENTUAL].into_iter().cycle()).collect();
        for (probe, keyspace) in &probes {
            world.call(0, *keyspace, probe.put())??;
        }
        world.pass_ms(1_000)?;
        if stopped {
            hosts.clone().for_each(|host| world.crash(host, false));
        }
        for (spared, &(probe, keyspace)) in probes.iter().enumerate() {
            let mut replicas = replicas(world, keyspace, probe)?;
            replicas.remove(spared % replicas.len());
            // The bytes of a paged value are contiguous only within a page.
            let mut bytes = probe.value();
            bytes.truncate(world.settings.shard.page_sizes.string_page);
            for host in replicas {
                ensure!(world.damage(host, &[&bytes]) > 0, "host {host} lacks {probe:?}");
            }
        }
        if stopped {
            hosts.clone().for_each(|host| world.start(host));
            world.pass_ms(2 * GRACE_MS)?;
        }
        for host in hosts.clone() {
            for (probe, keyspace) in &probes {
                let read = world.call(host, *keyspace, probe.get())?;
                require!(
                    IntactCopyIsServed,
                    probe.is_in(&read),
                    "host {host}, {keyspace:?}, {probe:?}: {read:?}"
                );
            }
        }
        // The first pass stands in for scrub: it makes each store notice its damage.
        damaged_copies(world, &probes)?;
        world.pass_ms(GRACE_MS)?;
        let left = damaged_copies(world, &probes)?;
        require!(IntactCopyIsServed, left.is_empty(), "not repaired: {left:?}");
    }
    Ok(())
}

fn replicas(world: &World, keyspace: KeyspaceId, probe: Probe) -> anyhow::Result<Vec<usize>> {
    let partition = world.layout.partition_of(keyspace, Slot::of(&probe.key()));
    let ids = world.layout.replicas(partition.context("the key has no partition")?);
    Ok(ids.iter().map(|id| world.host_of(*id)).collect())
}

/// The replicas that cannot read a probe's value from their own store.
fn damaged_copies(
    world: &mut World,
    probes: &[(Probe, KeyspaceId)],
) -> anyhow::Result<Vec<(usize, KeyspaceId, Probe)>> {
    let mut damaged = Vec::new();
    for &(probe, keyspace) in probes {
        for host in replicas(world, keyspace, probe)? {
            let node =
                world.host(host).and_then(|host| host.node.as_mut()).context("a node is down")?;
            let store = node.store_mut();
            let key = (keyspace, Slot::of(&probe.key()), probe.key());
            let is_intact = match store.value(key.0, key.1, &key.2) {
                // The metadata has a digest of the pages.
                Ok(Some((stored, _))) if stored.header.value_type == ValueType::PAGED_STRING => {
                    verify_collection(store, &key).is_ok()
                }
                Ok(Some((_, value))) => value == probe.value(),
                _ => false,
            };
            if !is_intact {
                damaged.push((host, keyspace, probe));
            }
        }
    }
    Ok(damaged)
}

/// A small quota that every value counts against, and tombstone GC that only pressure starts.
pub(super) fn set_quota(settings: &mut Settings) {
    (settings.nodes, settings.replicas, settings.strong.replicas) = (3, 3, 3);
    // Every sync pads a block, which would use up the reserves of smaller segments within a second.
    settings.resize_segments(512 << 10);
    settings.storage.max_disk_bytes = 20 * u64::from(settings.storage.segment_bytes);
    // The clients' own data must stay small beside the quota.
    (settings.think_micros, settings.strong.think_micros) = (500_000, 1_000_000);
    settings.keys = settings.keys.min(20);
    settings.shard.leaderless.gc_lag = Duration::from_secs(3_600);
}

/// However the quota is emptied, about as many values fit as the first time.
pub(super) fn refill(world: &mut World) -> anyhow::Result<()> {
    let rounds = [
        (STRONG, 0),
        (EVENTUAL, FILLER_TTL_MS),
        (STRONG, FILLER_TTL_MS),
        (EVENTUAL, 0),
        (STRONG, 0),
    ];
    let mut counts = Vec::new();
    for (round, (keyspace, ttl_ms)) in rounds.into_iter().enumerate() {
        let probes = (round << 16..).map(|number| Probe::new(number, FILLER, ttl_ms));
        let mut stored = 0;
        for probe in probes.clone().take(1_000) {
            if !write_with_retries(world, keyspace, &probe.put(), 1_500)? {
                break;
            }
            stored += 1;
        }
        counts.push(stored);
        let enough = counts.first().is_some_and(|first| stored > first * 3 / 4);
        require!(SpaceIsReclaimed, enough, "the values that fit in each round: {counts:?}");
        let removals: Vec<Op> = match (keyspace, ttl_ms) {
            (STRONG, 0) => {
                world.layout.partitions(STRONG).map(|partition| Op::Flush { partition }).collect()
            }
            (_, 0) => {
                probes.take(stored + 1).map(|probe| Op::Delete { key: probe.key() }).collect()
            }
            _ => Vec::new(),
        };
        for op in removals {
            let done = write_with_retries(world, keyspace, &op, GRACE_MS)?;
            require!(SpaceIsReclaimed, done, "a full disk refuses {op:?}");
        }
        world.pass_ms(ttl_ms + GRACE_MS)?;
    }
    Ok(())
}

/// Retries a write for up to `timeout_ms`. Returns whether it succeeded.
fn write_with_retries(
    world: &mut World,
    keyspace: KeyspaceId,
    op: &Op,
    timeout_ms: u64,
) -> anyhow::Result<bool> {
    let end = world.now + Duration::from_millis(timeout_ms);
    while world.now < end {
        match world.call(0, keyspace, op.clone())? {
            Ok(_) => return Ok(true),
            Err(error @ Error::Invalid(_)) => return Err(error.into()),
            Err(_) => world.pass_ms(100)?,
        }
    }
    Ok(false)
}
