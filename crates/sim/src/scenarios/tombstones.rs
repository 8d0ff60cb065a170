//! Scenarios for the rules of tombstone GC.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use kvorum_core::{Consistency, Hlc, KeyspaceId, PartitionId, Slot, Store as _, Stored, Version};
use kvorum_replication::leaderless;
use kvorum_shard::{Class, In};
use kvorum_storage::SimDisk;

use crate::history::{Completion, Kind, Written};
use crate::settings::Settings;
use crate::world::World;

/// How often a round asks whether the members are clean, where that matters.
const QUESTION: Duration = Duration::from_secs(16);
/// The lengths of values: one goes with the small messages, one makes a large one.
const SMALL: u32 = 100;
const LARGE: u32 = 8 << 10;
/// A value that will expire some day: as long as there is one, GC horizons keep rising.
const PURGEABLE: Kind = Kind::Put(Written { number: 1, len: SMALL, ttl_ms: 3_600_000 });
/// The only partition of the eventual keyspace.
const PARTITION: PartitionId = PartitionId { placement: 0, number: 0 };

/// One partition on all nodes, whose tombstones are collected within seconds.
pub(super) fn configure(settings: &mut Settings, slow_rounds: bool) {
    let (nodes, comparisons_ms, gc_interval) = match slow_rounds {
        false => (3, 50, Duration::from_millis(100)),
        // A round asks sixteen times in an interval.
        true => (5, 500, QUESTION * 16),
    };
    (settings.nodes, settings.replicas, settings.partitions) = (nodes, nodes as usize, 1);
    (settings.strong.partitions, settings.scripted) = (1, false);
    settings.shard.bulk_bytes = LARGE as usize / 2;
    settings.shard.anti_entropy_interval = Duration::from_millis(comparisons_ms);
    settings.shard.leaderless = leaderless::Limits {
        hints: false,
        settle: Duration::from_millis(10),
        session_timeout: Duration::from_secs(1),
        // Less than the deadline of a request, so that one can be late.
        gc_lag: Duration::from_millis(20),
        gc_interval,
        ..leaderless::Limits::SERVER
    };
}

/// The last of three nodes gets a disk back from before a deletion, which is over for all of them.
pub(super) fn old_image(world: &mut World) -> anyhow::Result<()> {
    let key = 0;
    world.write(0, key, value(1, SMALL))?;
    let is_durable = |stored: Stored| stored.pending.is_none();
    world.wait("the last node has the value on its disk", |world| {
        world.stored(2, key).is_some_and(is_durable)
    })?;
    let image = world.disk(2)?.snapshot();
    let deletion = world.write(0, key, Kind::Delete)?;
    world.wait("the deletion is forgotten everywhere", |world| {
        let forgotten =
            |host| world.horizon(host) >= deletion.hlc && world.stored(host, key).is_none();
        (0..3).all(forgotten)
    })?;
    world.put_back(2, &image);
    world.start(2);
    world.wait("the last node is complete again", World::is_complete)
}

/// The write is coordinated by a replica that does not store it itself, because it has just begun to
/// rebuild. Large messages are slow, so all members agree on a GC horizon meanwhile.
pub(super) fn late_write(world: &mut World) -> anyhow::Result<()> {
    let coordinator = 0;
    let others = [1, 2];
    let key = 0;
    world.write(coordinator, 1, PURGEABLE)?;
    // It proposes the GC horizon as well. So it tells us when it has, before its message arrives.
    if let Some(host) = world.host(coordinator) {
        host.sync_micros = (1, 1);
    }
    world.network.stall(Class::Bulk);
    world.push(coordinator, In::Rebuild(vec![PARTITION]));
    let write = world.begin_write(coordinator, key, value(2, LARGE));
    let stamped_ms = world.wall_ms(coordinator);
    let above = |world: &World, host| world.horizon(host).wall_ms() > stamped_ms;
    world.wait("the floor rises above the write", |world| above(world, coordinator))?;
    // The others have not been told yet. The write reaches them first.
    ensure!(!others.iter().any(|host| above(world, *host)), "the floor was there before the write");
    world.network.stall(Class::Data);
    world.release();
    world.wait("the others have taken or refused the write", World::is_idle)?;
    world.network.heal();
    world.release();
    world.wait("the write is answered", |world| world.ending(write).is_some())
}

/// Of five members only the last two hold a write, since large messages are slow. A round begins,
/// and hears that these two are clean. Then one of them loses its disk, and copies the other three.
pub(super) fn lost_in_round(world: &mut World) -> anyhow::Result<()> {
    let others = [0, 1, 2];
    let lost = 3;
    let holder = 4;
    let key = 0;
    world.write(0, 1, PURGEABLE)?;
    world.network.stall(Class::Bulk);
    world.heal_link(lost, holder);
    let stamped_ms = world.wall_ms(lost);
    world.begin_write(lost, key, value(2, LARGE));
    world.wait("a round begins above the write", |world| {
        world.is_clean(lost, holder, stamped_ms) && world.is_clean(holder, lost, stamped_ms)
    })?;
    // Until the round has heard of it. It asks again when the member is complete.
    world.pass(QUESTION + Duration::from_secs(1))?;
    world.cut_link(lost, holder);
    world.put_back(lost, &SimDisk::new());
    world.start(lost);
    world.wait("the member is rebuilt and clean with those it copied", |world| {
        others.iter().all(|other| world.is_clean(lost, *other, stamped_ms))
    })?;
    others.iter().for_each(|other| world.heal_link(*other, holder));
    world.release();
    world.wait("the others have the write", |world| {
        others.iter().all(|other| world.stored(*other, key).is_some())
    })?;
    // Now all pairs are clean, or have been. The round must not come to a good end.
    world.pass(QUESTION * 2)
}

/// A value that lasts.
const fn value(number: u64, len: u32) -> Kind {
    Kind::Put(Written { number, len, ttl_ms: 0 })
}

impl World {
    /// Writes through a host, at a quorum, and waits for the answer.
    fn write(&mut self, host: usize, key: usize, kind: Kind) -> anyhow::Result<Version> {
        let number = self.begin_write(host, key, kind);
        self.wait("a write is answered", |world| world.ending(number).is_some())?;
        match self.ending(number) {
            Some(Completion::Written(version)) => Ok(version),
            other => anyhow::bail!("a write ended as {other:?}"),
        }
    }

    /// Begins a quorum write, and returns its number.
    fn begin_write(&mut self, host: usize, key: usize, kind: Kind) -> usize {
        let number = self.clients.history.operations().len();
        let (ticket, request) = self.clients.obey((key, kind, Consistency::Quorum), host, self.now);
        self.request(host, ticket, request);
        number
    }

    /// Whether a host has found another one clean under promises above a time.
    fn is_clean(&self, host: usize, with: usize, above_ms: u64) -> bool {
        let through = self.ids(host, with).and_then(|(_, id)| self.hosts.get(host)?.clean.get(&id));
        through.is_some_and(|through| through.wall_ms() > above_ms)
    }

    /// What the wall clock of a host shows.
    fn wall_ms(&self, host: usize) -> u64 {
        self.hosts.get(host).map_or(0, |host| host.now(self.now).wall_ms)
    }

    /// How an operation ended, if it has.
    fn ending(&self, number: usize) -> Option<Completion> {
        self.clients.history.operations().get(number)?.completed.map(|(_, ending)| ending)
    }

    /// Whether no node has anything to do that has arrived.
    fn is_idle(&self) -> bool {
        self.hosts.iter().all(|host| host.node.as_ref().is_none_or(|node| !node.has_input()))
    }

    /// What a host stores of a key.
    fn stored(&self, host: usize, key: usize) -> Option<Stored> {
        let name = self.clients.name(key);
        let store = self.hosts.get(host)?.node.as_ref()?.store();
        store.header(KeyspaceId::DEFAULT, Slot::of(name), name)
    }

    /// Up to where a host takes everything as settled.
    fn horizon(&self, host: usize) -> Hlc {
        let node = self.hosts.get(host).and_then(|host| host.node.as_ref());
        let shard = node.and_then(|node| node.shard());
        shard.and_then(|shard| shard.horizon(PARTITION)).unwrap_or_default()
    }

    fn disk(&self, host: usize) -> anyhow::Result<&SimDisk> {
        self.hosts.get(host).map(|host| &host.disk).context("there is no such host")
    }
}
