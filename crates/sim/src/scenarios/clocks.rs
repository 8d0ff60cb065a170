//! Scenarios that check expiry against true time while wall clocks are wrong.

use anyhow::bail;
use kvorum_core::limits::DEFAULT_DEADLINE;
use kvorum_core::{Error, Expiry, KeyspaceId, Op, Reply};
use kvorum_shard::In;

use crate::script::{EVENTUAL, STRONG, require};
use crate::values::Probe;
use crate::world::World;

const JUMP_MS: i64 = 3 * 3_600_000;
/// A value that outlives every script, but not a jump.
const SESSION: Probe = Probe::new(0, 20, 3_600_000);
/// A value that expires in a second.
const LOCK: Probe = Probe::new(1, 20, 1_000);
/// A value that lasts less long than an outage.
const LEASE: Probe = Probe::new(2, 20, 20_000);
/// How long replicas that have crashed wait for an absent one before they elect a leader.
pub(super) const TAIL_GUARD_MS: u64 = 10_000;
const BOTH: [KeyspaceId; 2] = [STRONG, EVENTUAL];

/// Each clock jumps in turn, so the leader's does too.
pub(super) fn minority_jump(world: &mut World) -> anyhow::Result<()> {
    write(world, 0, SESSION, &BOTH)?;
    for host in 0..3 {
        for jump_ms in [JUMP_MS, -JUMP_MS, 0] {
            world.jump_clock(host, jump_ms);
            expiry_is_timely(world, host, &BOTH)?;
        }
        world.pass_ms(1_000)?;
    }
    // An outdated reading of one clock must not confirm the jump of another.
    world.jump_clock(2, JUMP_MS);
    world.pass_ms(2_000)?;
    world.isolate(2);
    world.jump_clock(2, 0);
    world.pass_ms(5_000)?;
    world.jump_clock(1, JUMP_MS);
    world.pass_ms(2_000)?;
    world.heal_network();
    world.pass_ms(3_000)?;
    expiry_is_timely(world, 1, &BOTH)
}

/// A coordinator that has missed a write stamps the next one in the same millisecond, and so below
/// it. The replicas that hold the first make it try again.
pub(super) fn same_millisecond(world: &mut World) -> anyhow::Result<()> {
    // The higher node id wins a tie.
    let [lower, _, higher] = [0, 1, 2];
    world.network.steady((10, 20));
    world.hosts.iter_mut().for_each(|host| host.sync_micros = (10, 20));
    for number in 0..40 {
        let put = Probe::new(number, 20, 0).put();
        world.isolate(lower);
        let first = world.call(higher, EVENTUAL, put.clone())??;
        let second = world.send(lower, EVENTUAL, put, DEFAULT_DEADLINE);
        world.pass_ms(1)?;
        world.heal_network();
        let replies = [first, world.outcome(second)??];
        let [Reply::Written { version: earlier, .. }, Reply::Written { version: later, .. }] =
            replies
        else {
            bail!("a put has another reply");
        };
        require!(LaterWritesWin, later > earlier, "{later:?} follows {earlier:?}");
        world.pass_ms(20)?;
    }
    Ok(())
}

/// Until the third node starts, no majority of clocks agrees and log time is behind.
pub(super) fn wrong_at_start(world: &mut World) -> anyhow::Result<()> {
    write(world, 0, SESSION, &BOTH)?;
    for wrong in 0..2 {
        (0..3).for_each(|host| world.crash(host, false));
        world.pass_ms(30_000)?;
        world.jump_clock(1 - wrong, 0);
        world.jump_clock(wrong, JUMP_MS);
        (0..2).for_each(|host| world.start(host));
        world.pass_ms(TAIL_GUARD_MS + 6_000)?;
        let mut granted = Vec::new();
        for keyspace in BOTH {
            let read = world.call(wrong, keyspace, SESSION.get())?;
            let kept = SESSION.is_in(&read) || matches!(read, Err(Error::ClockSkew { .. }));
            require!(ExpiryFollowsTrueTime, kept, "{keyspace:?} after a restart: {read:?}");
            granted.extend(world.call(wrong, keyspace, LEASE.put())?.map(|_| keyspace));
        }
        world.start(2);
        world.pass_ms(4_000)?;
        expiry_is_timely(world, wrong, &BOTH)?;
        expect(world, LEASE, &granted, true)?;
    }
    Ok(())
}

/// Log time is then ahead of every clock, and must keep advancing.
pub(super) fn all_step_back(world: &mut World) -> anyhow::Result<()> {
    // Only a partition with an entry has a log time.
    for probe in [SESSION, LOCK, LEASE] {
        write(world, 0, probe, &[STRONG])?;
    }
    (0..3).for_each(|host| world.jump_clock(host, -JUMP_MS));
    world.pass_ms(4_000)?;
    expiry_is_timely(world, 0, &[STRONG])?;
    let wall_ms = world.hosts.first().map_or(0, |host| host.now(world.now).wall_ms);
    let expiry = Expiry::At(wall_ms + 2_000);
    world.call(0, STRONG, Op::Put { key: LOCK.key(), value: LOCK.value(), expiry, tag: 0 })??;
    expect(world, LOCK, &[STRONG], true)?;
    world.pass_ms(2_100)?;
    expect(world, LOCK, &[STRONG], false)?;
    // Log time misses an outage that one replica's clock runs through. That replica leads later.
    world.isolate(2);
    (0..2).for_each(|host| world.crash(host, false));
    world.pass_ms(40_000)?;
    (0..2).for_each(|host| world.start(host));
    world.pass_ms(TAIL_GUARD_MS + 8_000)?;
    write(world, 0, LEASE, &[STRONG])?;
    world.heal_network();
    world.pass_ms(3_000)?;
    (0..2).for_each(|host| world.push(host, In::Leave));
    world.pass_ms(3_000)?;
    expect(world, LEASE, &[STRONG], true)?;
    (0..3).for_each(|host| world.jump_clock(host, 0));
    world.pass_ms(4_000)?;
    expiry_is_timely(world, 0, &[STRONG])
}

/// A lock taken through `host` lasts about a second, and the session survives.
fn expiry_is_timely(
    world: &mut World,
    host: usize,
    keyspaces: &[KeyspaceId],
) -> anyhow::Result<()> {
    let begun = world.now;
    write(world, host, LOCK, keyspaces)?;
    // A slow sync may use up the lock's time.
    let held = expect(world, LOCK, keyspaces, true);
    if world.now.since(begun).as_millis() < 900 {
        held?;
    }
    world.pass_ms(1_200)?;
    expect(world, LOCK, keyspaces, false)?;
    expect(world, SESSION, keyspaces, true)
}

fn write(
    world: &mut World,
    host: usize,
    probe: Probe,
    keyspaces: &[KeyspaceId],
) -> anyhow::Result<()> {
    for keyspace in keyspaces {
        let outcome = world.call(host, *keyspace, probe.put())?;
        require!(ExpiryFollowsTrueTime, outcome.is_ok(), "host {host}, {keyspace:?}: {outcome:?}");
    }
    Ok(())
}

fn expect(
    world: &mut World,
    probe: Probe,
    keyspaces: &[KeyspaceId],
    live: bool,
) -> anyhow::Result<()> {
    for keyspace in keyspaces {
        for host in 0..3 {
            let read = world.call(host, *keyspace, probe.get())?;
            let right =
                if live { probe.is_in(&read) } else { matches!(read, Ok(Reply::Missing(_))) };
            require!(
                ExpiryFollowsTrueTime,
                right,
                "host {host}, {keyspace:?}, {probe:?}: {read:?}"
            );
        }
    }
    Ok(())
}
