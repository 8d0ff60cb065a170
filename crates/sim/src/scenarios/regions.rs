//! Scenarios for latency and availability in three regions of three nodes.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use kvorum_control::{Command, KeyspaceSpec, NodeState};
use kvorum_core::{Consistency, KeyspaceId, Mode, Op, Slot};
use kvorum_storage::SimDisk;

use super::network::terms;
use super::scaling;
use crate::property::{Property, Violation};
use crate::regions::Regions;
use crate::script::{EVENTUAL, NAMES, STRONG, require};
use crate::settings::Settings;
use crate::values::Probe;
use crate::world::World;

/// A keyspace and a level.
type Level = (KeyspaceId, Consistency);

pub(super) const LOCAL: Level = (EVENTUAL, Consistency::LocalQuorum);
const LINEARIZABLE: Level = (STRONG, Consistency::Quorum);
const LEADER_REGION: usize = 1;
const EVICT_AFTER: Duration = Duration::from_secs(10);

/// Three regions of three nodes, all equally far apart.
pub(super) fn configure(settings: &mut Settings, round_trip_ms: u64) {
    // A join would split eight partitions into hundreds.
    scaling::configure(settings, 9, if settings.strong.partitions > 1 { 16 } else { 1 });
    settings.regions = Regions { count: 3, round_trips_ms: [round_trip_ms; 3] };
    settings.policy.evict_after = EVICT_AFTER;
}

/// Gives each region three eventual replicas, and a minority of the strong ones.
pub(super) fn place(world: &mut World) -> anyhow::Result<()> {
    world.network.steady((100, 500));
    let regions = world.settings.regions;
    let name = |region| regions.name(region).to_owned();
    for (keyspace, factors, leader) in [
        ("default", [1, 1, 1], None),
        ("strong", [1, 1, 1], None),
        (NAMES[0], [3, 3, 3], None),
        (NAMES[1], [2, 2, 1], Some(LEADER_REGION)),
    ] {
        let spec = KeyspaceSpec {
            regions: Some((0..).map(name).zip(factors).collect()),
            leader_region: Some(leader.map(name)),
            ..KeyspaceSpec::default()
        };
        world.administer(0, Command::AlterKeyspace(keyspace.to_owned(), spec))?;
    }
    world.settle()?;
    await_leader_region(world)?;
    // The last leadership transfers.
    world.pass_ms(10_000)
}

/// Starts to move the eventual keyspace out of the third region.
pub(super) fn keep_only(world: &mut World, kept: [usize; 2]) -> anyhow::Result<()> {
    let regions = kept.map(|region| (world.settings.regions.name(region).to_owned(), 3));
    let spec = KeyspaceSpec { regions: Some(regions.into()), ..KeyspaceSpec::default() };
    world.administer(0, Command::AlterKeyspace(NAMES[0].to_owned(), spec)).map(drop)
}

/// Requests cross regions only if they must, and idle groups keep their leaders.
pub(super) fn three_regions(world: &mut World) -> anyhow::Result<()> {
    place(world)?;
    check_latencies(world)?;
    stay_idle(world)
}

/// The timeouts hold at a long distance.
pub(super) fn distant_regions(world: &mut World) -> anyhow::Result<()> {
    place(world)?;
    let mut written = Vec::new();
    write_through(world, &world.member_indexes(), [LOCAL, LINEARIZABLE], &mut written)?;
    stay_idle(world)?;
    // One client's reads are enough to earn the leader a lease.
    let once = Duration::from_millis(world.settings.regions.round_trip_ms(0, 1)) * 13 / 10;
    let reads = std::iter::repeat_n(probe(1).get(), 15);
    check_median(world, 0, (STRONG, Consistency::Lease), reads, once)?;

    let [leader, ..] = world.roles(world.layout.partitions(STRONG).next())?;
    world.crash(leader, true);
    world.pass_ms(3_000)?;
    let mut running = world.member_indexes();
    running.retain(|host| *host != leader);
    write_through(world, &running, [LOCAL, LINEARIZABLE], &mut written)?;
    await_leader_region(world)?;
    world.start(leader);
    world.settle()?;

    world.add_host_in(LEADER_REGION);
    world.settle()?;
    let drained = world.host(leader).context("there is no such host")?.id;
    world.administer(0, Command::Drain(drained))?;
    write_through(world, &world.member_indexes(), [LOCAL, LINEARIZABLE], &mut written)?;
    world.settle()?;
    await_leader_region(world)?;
    verify(world, &written)?;
    administer_during_moves(world)
}

/// Commands from any region get through between the changes of a busy reconciler.
fn administer_during_moves(world: &mut World) -> anyhow::Result<()> {
    let regions = world.settings.regions;
    let only = |region| KeyspaceSpec {
        mode: Some(Mode::Eventual),
        partitions: Some(512),
        regions: Some([(regions.name(region).to_owned(), 1)].into()),
        ..KeyspaceSpec::default()
    };
    world.administer(0, Command::CreateKeyspace("busy".to_owned(), only(0)))?;
    world.administer(0, Command::AlterKeyspace("busy".to_owned(), only(2)))?;
    for (database, host) in (6..).zip(world.member_indexes()) {
        let spec = KeyspaceSpec { database: Some(Some(database)), ..KeyspaceSpec::default() };
        world.administer(host, Command::AlterKeyspace("busy".to_owned(), spec))?;
    }
    world.administer(0, Command::DropKeyspace("busy".to_owned()))?;
    Ok(world.settle()?)
}

/// Local quorums go on everywhere and strong keyspaces in the majority, and nobody is evicted.
pub(super) fn region_cut(world: &mut World) -> anyhow::Result<()> {
    place(world)?;
    let mut written = Vec::new();
    for region in [LEADER_REGION, 0] {
        let all = world.member_indexes();
        let inside = world.hosts_in(region);
        let outside: Vec<_> = all.iter().copied().filter(|host| !inside.contains(host)).collect();
        world.cut_region(region);
        let noticed = world.now + Duration::from_secs(4);
        let end = world.now + 3 * EVICT_AFTER;
        while world.now < end {
            write_through(world, &all, [LOCAL], &mut written)?;
            if world.now >= noticed {
                write_through(world, &outside, [LINEARIZABLE], &mut written)?;
            }
            let nodes = &world.versions.newest().nodes;
            let evicted = nodes.iter().find(|(_, node)| node.state != NodeState::Active);
            require!(AvailableDuringFault, evicted.is_none(), "{evicted:?}");
            world.pass_ms(1_000)?;
        }
        for &host in &inside {
            let expiring = world.call_at(host, LOCAL, Probe::new(1 << 20, 20, 1_000).put())?;
            require!(AvailableDuringFault, expiring.is_ok(), "host {host}: {expiring:?}");
            let read = world.call_at(host, LINEARIZABLE, probe(0).get())?;
            require!(StrongIsLinearizable, read.is_err(), "the minority answers {read:?}");
        }
        if let Some(&restarted) = inside.first() {
            world.crash(restarted, true);
            world.start(restarted);
            // It waits five seconds for a majority of the nodes.
            world.pass_ms(6_000)?;
            write_through(world, &inside, [LOCAL], &mut written)?;
        }
        world.heal_network();
        world.settle()?;
        await_leader_region(world)?;
        verify(world, &written)?;
    }
    Ok(())
}

/// A region that is cut off keeps its replicas until it has handed over its writes.
pub(super) fn region_dropped(world: &mut World) -> anyhow::Result<()> {
    place(world)?;
    let inside = world.hosts_in(2);
    let mut written = Vec::new();
    keep_only(world, [0, 1])?;
    // The cut comes while the moves copy.
    let delay_ms = world.rng.between(0, 700);
    world.pass_ms(delay_ms)?;
    world.cut_region(2);
    for (number, &host) in inside.iter().cycle().take(30).enumerate() {
        let put = world.call_at(host, LOCAL, probe(number).put())?;
        written.extend(put.is_ok().then_some(number));
        world.pass(EVICT_AFTER / 10)?;
    }
    ensure!(!written.is_empty(), "the region had given up its replicas before the cut");
    world.heal_network();
    world.settle()?;
    for number in written {
        let read = world.call_at(0, (EVENTUAL, Consistency::Quorum), probe(number).get())?;
        require!(NoAcknowledgedWriteLost, probe(number).is_in(&read), "key {number}: {read:?}");
    }
    Ok(())
}

/// The other regions go on, and restore all that had reached them.
pub(super) fn region_wiped(world: &mut World) -> anyhow::Result<()> {
    place(world)?;
    let all = world.member_indexes();
    let mut written = Vec::new();
    write_through(world, &all, [LOCAL, LINEARIZABLE], &mut written)?;
    world.pass_ms(1_000)?;
    let wiped = world.hosts_in(LEADER_REGION);
    wiped.iter().for_each(|&host| world.put_back(host, &SimDisk::new()));
    world.pass_ms(3_000)?;
    write_through(world, &world.hosts_in(0), [LOCAL, LINEARIZABLE], &mut written)?;
    wiped.iter().for_each(|&host| world.start(host));
    world.settle()?;
    await_leader_region(world)?;
    write_through(world, &all, [LOCAL, LINEARIZABLE], &mut written)?;
    verify(world, &written)
}

fn check_latencies(world: &mut World) -> anyhow::Result<()> {
    let round_trip = Duration::from_millis(world.settings.regions.round_trip_ms(0, 1));
    let near = round_trip / 4;
    let once = round_trip * 13 / 10;
    let puts = || (0..15).map(|n| probe(n).put());
    let gets = || (0..15).map(|n| probe(n).get());
    for host in world.member_indexes() {
        for level in [LOCAL, (EVENTUAL, Consistency::LocalOne)] {
            check_median(world, host, level, puts(), near)?;
            check_median(world, host, level, gets(), near)?;
        }
    }
    for host in world.hosts_in(LEADER_REGION) {
        check_median(world, host, LINEARIZABLE, puts(), once)?;
    }
    // Each key is read through the nodes without a replica of it.
    for host in world.member_indexes() {
        let is_elsewhere = |number: &usize| {
            let partition = world.layout.partition_of(STRONG, Slot::of(&probe(*number).key()));
            partition.is_some_and(|partition| !world.replica_hosts(partition).contains(&host))
        };
        let reads: Vec<_> = (0..15).filter(is_elsewhere).map(|n| probe(n).get()).collect();
        let stale = (STRONG, Consistency::Stale { max_ms: 5_000 });
        // A replica's first stale read fetches a read index from the leader.
        for read in &reads {
            world.call_at(host, stale, read.clone())??;
        }
        // With fewer samples, two duplicated packets can decide the median.
        check_median(world, host, stale, reads.into_iter().cycle().take(15), near)?;
    }
    Ok(())
}

fn check_median(
    world: &mut World,
    host: usize,
    level: Level,
    ops: impl Iterator<Item = Op>,
    limit: Duration,
) -> anyhow::Result<()> {
    let mut latencies = Vec::new();
    for op in ops {
        let began = world.now;
        world.call_at(host, level, op)??;
        latencies.push(world.now.since(began));
        world.pass_ms(10)?;
    }
    latencies.sort_unstable();
    let Some(&median) = latencies.get(latencies.len() / 2) else { return Ok(()) };
    world.trace.note(world.now, || format!("p50 through host {host} at {level:?}: {median:?}"));
    require!(RequestsStayLocal, median < limit, "host {host}, {level:?}: {latencies:?}");
    Ok(())
}

fn stay_idle(world: &mut World) -> anyhow::Result<()> {
    let before = terms(world);
    world.run_for(Duration::from_mins(5));
    require!(LeadershipIsStable, terms(world) == before, "an idle cluster held an election");
    Ok(())
}

fn await_leader_region(world: &mut World) -> Result<(), Violation> {
    let waited = world.await_cluster(|world| {
        let mut inside = world.hosts_in(LEADER_REGION);
        inside.retain(|host| world.hosts.get(*host).is_some_and(|host| host.node.is_some()));
        world.layout.partitions(STRONG).find_map(|partition| {
            let leader = world.leader(partition);
            let is_inside = leader.is_some_and(|host| inside.contains(&host));
            (!is_inside).then(|| format!("host {leader:?} leads {partition:?}"))
        })
    });
    waited.map_err(|violation| Violation { property: Property::LeadershipIsStable, ..violation })
}

/// Writes and reads a new key through each host, at each level. `written` has the level of each.
fn write_through<const N: usize>(
    world: &mut World,
    hosts: &[usize],
    levels: [Level; N],
    written: &mut Vec<Level>,
) -> anyhow::Result<()> {
    for (host, level) in hosts.iter().flat_map(|&host| levels.map(|level| (host, level))) {
        let probe = probe(written.len());
        let put = world.call_at(host, level, probe.put())?;
        let read = world.call_at(host, level, probe.get())?;
        let served = put.is_ok() && probe.is_in(&read);
        require!(AvailableDuringFault, served, "host {host}, {level:?}: {put:?}, {read:?}");
        written.push(level);
    }
    Ok(())
}

/// Every region comes to show the local writes of all others, and no strong write is lost.
fn verify(world: &mut World, written: &[Level]) -> anyhow::Result<()> {
    // A crash loses the latest hints.
    let deadline = world.now + 2 * world.settings.shard.anti_entropy_interval;
    for (number, &level) in written.iter().enumerate().filter(|(_, level)| **level == LOCAL) {
        for region in 0..world.settings.regions.count {
            let hosts = world.hosts_in(region);
            let host = *world.rng.pick(&hosts).context("a region is empty")?;
            while !probe(number).is_in(&world.call_at(host, level, probe(number).get())?) {
                require!(ReplicasConverge, world.now < deadline, "host {host} lacks key {number}");
                world.pass_ms(100)?;
            }
        }
    }
    for (number, &level) in written.iter().enumerate().filter(|(_, level)| **level != LOCAL) {
        let read = world.call_at(world.lasting_member(number), level, probe(number).get())?;
        require!(NoAcknowledgedWriteLost, probe(number).is_in(&read), "key {number}: {read:?}");
    }
    Ok(())
}

const fn probe(number: usize) -> Probe {
    Probe::new(number, 20, 0)
}
