//! Scenarios for the strong write path: the overlay, retries, pipelines and watches.
//!
//! They only arrange a history; the checkers of random runs judge it.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use kvorum_control::Command;
use kvorum_core::{Consistency, Reply, Want, limits};
use kvorum_replication::Ticket;
use kvorum_shard::In;

use crate::clients::DEADLINE;
use crate::history::Written;
use crate::script::require;
use crate::settings::Settings;
use crate::strong::object::Invocation;
use crate::strong::object::TxnStep::{self, Add, Delete, Put, Read, Watch};
use crate::strong::{self, Operation};
use crate::world::World;

/// The length of a large value, in bytes.
pub(super) const LARGE: u32 = 6 << 10;
/// A deadline that outlasts a failover.
const LONG: Duration = Duration::from_secs(10);

/// No reply may show the lost write, neither under the old lease nor to its retry in a later term.
pub(super) fn deposed_leader(world: &mut World) -> anyhow::Result<()> {
    let (object, [leader, follower, third]) = Object::new(world, false)?;
    let origin = world.outsider(&[leader, follower, third])?;
    object.call(world, origin, plain(Put(0, value(1))))?;
    world.cut_link(leader, follower);
    world.cut_link(leader, third);
    let lost = object.send(world, origin, plain(Put(0, value(2))), limits::MAX_DEADLINE);
    world.pass_ms(10)?;
    world.isolate(origin);
    world.depose(leader, false);
    for asked in [plain(Read(0)), set_if_absent(3)] {
        object.send(world, leader, asked, DEADLINE);
        world.pass_ms(1)?;
    }
    object.call(world, follower, plain(Read(0)))?;
    world.pass_ms(3_000)?;
    object.call(world, follower, plain(Put(1, value(4))))?;
    world.heal_link(leader, follower);
    world.heal_link(leader, third);
    object.move_leader(world, [follower, third], leader)?;
    world.heal_network();
    expect_reply(world, lost)?;
    object.call(world, leader, set_if_absent(5))?;
    object.call(world, leader, plain(Read(0)))?;
    Ok(())
}

/// The leader steps down with an entry that may yet commit, so the outcome is unknown.
pub(super) fn orphaned_proposal(world: &mut World) -> anyhow::Result<()> {
    let (object, [leader, follower, third]) = Object::new(world, true)?;
    object.call(world, leader, add())?;
    world.cut_one_way(follower, leader);
    world.cut_one_way(third, leader);
    let orphaned = object.send(world, leader, add(), LONG);
    world.pass_ms(50)?;
    world.isolate(leader);
    ensure!(world.outcome(orphaned)?.is_err(), "the leader was not cut off");
    object.call(world, follower, add())?;
    world.heal_network();
    Ok(())
}

/// The old leader must not answer a read once its successor has acknowledged a write.
pub(super) fn stale_lease(world: &mut World) -> anyhow::Result<()> {
    let (object, [leader, follower, _]) = Object::new(world, false)?;
    object.call(world, leader, plain(Read(0)))?;
    object.call(world, leader, plain(Put(0, value(1))))?;
    world.hosts.iter_mut().for_each(|host| host.offset_ms = -5_000);
    (0..3).for_each(|host| world.push(host, In::Deadline));
    world.pass_ms(30)?;
    world.depose(leader, false);
    object.call(world, follower, plain(Put(0, value(2))))?;
    world.pass_ms(1)?;
    object.send(world, leader, plain(Read(0)), DEADLINE);
    world.pass(DEADLINE)
}

/// Increments build on uncommitted ones, and are retried before they commit. Then a new leader
/// inherits one that only its predecessor knew to be committed.
pub(super) fn slow_commit(world: &mut World) -> anyhow::Result<()> {
    let (object, [leader, follower, third]) = Object::new(world, true)?;
    for host in [follower, third] {
        object.call(world, host, add())?;
    }
    world.hosts.iter_mut().for_each(|host| host.sync_micros = (250_000, 300_000));
    for _ in 0..3 {
        let tickets = [follower, third].map(|host| object.send(world, host, add(), LONG));
        world.pass_ms(10)?;
        world.reset(leader, follower);
        for ticket in tickets {
            expect_reply(world, ticket)?;
        }
        world.pass_ms(1_000)?;
    }
    let inherited = object.send(world, leader, add(), LONG);
    world.pass_ms(10)?;
    world.cut_one_way(leader, follower);
    world.cut_one_way(leader, third);
    world.outcome(inherited)??;
    world.crash(leader, false);
    object.call(world, follower, add())?;
    world.hosts.iter_mut().for_each(|host| host.sync_micros = (500, 1_000));
    Ok(())
}

/// The retry of `GET a; SET a; GETDEL b` gets the old values from the next leader.
pub(super) fn lost_reply(world: &mut World) -> anyhow::Result<()> {
    let (object, [leader, follower, _]) = Object::new(world, false)?;
    object.call(world, follower, plain(Put(0, value(1))))?;
    object.call(world, follower, plain(Put(1, Written { len: LARGE, ..value(2) })))?;
    world.cut_one_way(leader, follower);
    let ticket =
        object.batch(world, follower, &[Read(0), Put(0, value(3)), Delete(1), Read(0)], LONG);
    world.pass_ms(500)?;
    world.crash(leader, false);
    expect_reply(world, ticket)
}

/// Two nodes without a replica, and logs that are compacted at once.
pub(super) fn compact_eagerly(settings: &mut Settings) {
    settings.nodes = 5;
    (settings.shard.raft.kept_log_bytes, settings.shard.raft.least_dropped) = (0, 1);
}

/// The requesting node is cut off until a replica that missed the write leads.
pub(super) fn retry_after_snapshot(world: &mut World) -> anyhow::Result<()> {
    let (object, [leader, follower, third]) = Object::new(world, true)?;
    let origin = world.outsider(&[leader, follower, third])?;
    object.call(world, origin, add())?;
    world.crash(third, false);
    world.cut_one_way(leader, origin);
    let ticket = object.send(world, origin, add(), limits::MAX_DEADLINE);
    world.pass_ms(10)?;
    world.isolate(origin);
    for _ in 0..10 {
        object.call(world, leader, add())?;
        world.pass_ms(300)?;
    }
    world.start(third);
    world.pass_ms(4_000)?;
    object.move_leader(world, [leader, follower], third)?;
    world.heal_network();
    expect_reply(world, ticket)
}

/// The target of the transfer is cut off, so the leader refuses writes for a while and resumes.
pub(super) fn failed_transfer(world: &mut World) -> anyhow::Result<()> {
    let (object, [leader, follower, third]) = Object::new(world, true)?;
    world.push(third, In::SlowDisk(true));
    object.call(world, leader, add())?;
    world.pass_ms(500)?;
    world.isolate(follower);
    world.push(leader, In::SlowDisk(true));
    for _ in 0..20 {
        object.send(world, leader, add(), Duration::from_millis(100));
        world.pass_ms(150)?;
    }
    Ok(())
}

/// The retry takes another route. The key is deleted before the first attempt arrives: the second
/// time through the same node, whose next write lets the leader drop the cached reply.
pub(super) fn late_attempt(world: &mut World) -> anyhow::Result<()> {
    for same_node in [false, true] {
        let (object, [leader, follower, _]) = Object::new(world, false)?;
        object.call(world, follower, plain(Put(0, value(1))))?;
        world.cut_one_way(follower, leader);
        let ticket = object.send(world, follower, set_if_absent(2), LONG);
        world.pass_ms(10)?;
        world.half_close(follower, leader);
        expect_reply(world, ticket)?;
        for _ in 0..10 {
            object.call(world, if same_node { follower } else { leader }, plain(Delete(0)))?;
        }
        world.heal_network();
        world.pass_ms(3_000)?;
    }
    Ok(())
}

/// The first increment is retried. The second cannot be, so its outcome stays unknown.
pub(super) fn lost_relay(world: &mut World) -> anyhow::Result<()> {
    world.hosts.iter_mut().for_each(|host| host.sync_micros = (100_000, 110_000));
    for retried in [true, false] {
        let (object, [leader, follower, relay]) = Object::new(world, true)?;
        world.cut_link(leader, follower);
        world.pass_ms(5_000)?;
        object.call(world, follower, add())?;
        object.send(world, follower, add(), if retried { LONG } else { Duration::from_millis(90) });
        world.pass_ms(60)?;
        world.reset(leader, relay);
        world.cut_link(leader, relay);
        world.pass_ms(50)?;
        world.heal_link(leader, relay);
        world.pass_ms(2_000)?;
        world.heal_network();
        world.pass_ms(3_000)?;
    }
    world.hosts.iter_mut().for_each(|host| host.sync_micros = (500, 1_000));
    Ok(())
}

/// Log time restarts from the last entry, which must not be earlier than an expiry that was seen.
pub(super) fn expiry_before_crash(world: &mut World) -> anyhow::Result<()> {
    let (object, [leader, ..]) = Object::new(world, false)?;
    let tick = world.now.next_multiple(world.settings.shard.raft.tick);
    world.pass(tick.since(world.now))?;
    object.call(world, leader, plain(Put(0, Written { ttl_ms: 10_030, ..value(1) })))?;
    // The expiry sweep runs once per tick. The first read triggers it just too early.
    for millis in [10_010, 10_040] {
        world.pass((tick + Duration::from_millis(millis)).since(world.now))?;
        // Unlike a lease read, this needs no new entry.
        let read = Operation {
            level: Some(Consistency::Safe),
            ..Operation::new(object.0, plain(Read(0)), world.now)
        };
        let request = world.strong.submit(None, read, leader);
        let ticket = world.dispatch(leader, request, LONG);
        world.outcome(ticket)??;
    }
    (0..3).for_each(|host| world.crash(host, false));
    world.hosts.iter_mut().for_each(|host| host.offset_ms = -15_000);
    (0..3).for_each(|host| world.start(host));
    world.wait("all nodes serve", World::is_complete)?;
    object.call(world, leader, plain(Read(0)))?;
    Ok(())
}

/// A small write overtakes a large one in a stalled stream.
pub(super) fn abandoned_write(world: &mut World) -> anyhow::Result<()> {
    let (object, [leader, follower, _]) = Object::new(world, false)?;
    object.call(world, follower, plain(Put(0, value(1))))?;
    world.stall_bulk(follower, leader);
    // An older write of another client keeps the node from acknowledging the abandoned one.
    let older =
        object.send(world, follower, plain(Put(1, Written { len: LARGE, ..value(2) })), LONG);
    let abandoned =
        object.batch(world, follower, &[Put(0, Written { len: LARGE, ..value(3) })], DEADLINE);
    ensure!(world.outcome(abandoned)?.is_err(), "the large write was not delayed");
    let successor = object.batch(world, follower, &[Put(0, value(4))], LONG);
    world.outcome(successor)??;
    world.heal_network();
    expect_reply(world, older)
}

/// The key is left alone, deleted, expired, and deleted before a failover.
pub(super) fn watch_absent(world: &mut World) -> anyhow::Result<()> {
    let (object, [leader, follower, _]) = Object::new(world, false)?;
    for round in 0..4 {
        let asked = Invocation::always(&[Watch(0, round)]);
        let reply = object.call(world, follower, asked.clone())?;
        let watch = Some(asked.watched(&reply).context("the watch returned no position")?);
        let written = value(round.into());
        if round == 2 {
            object.call(world, leader, plain(Put(0, Written { ttl_ms: 100, ..written })))?;
            world.pass_ms(3_000)?;
        } else if round > 0 {
            object.call(world, leader, plain(Put(0, written)))?;
            object.call(world, leader, plain(Delete(0)))?;
        }
        if round == 3 {
            world.crash(leader, false);
        }
        let reply = object.call(
            world,
            follower,
            Invocation { watch, ..Invocation::always(&[Delete(1)]) },
        )?;
        let held = matches!(reply, Reply::Txn(answer) if answer.held);
        require!(StrongIsLinearizable, held || round > 0, "the watch of an untouched key failed");
    }
    Ok(())
}

/// A follower has applied the split entry but not the layout, so it still routes reads to the parent.
pub(super) fn read_after_split(world: &mut World) -> anyhow::Result<()> {
    let (object, [leader, follower, _]) = Object::new(world, false)?;
    object.call(world, leader, plain(Put(0, value(1))))?;
    world.delay_metadata(follower, true);
    world.administer(leader, Command::SplitKeyspace("strong".to_owned(), 16))?;
    world.wait("the keyspace is split", |world| {
        world.layout.partitions(strong::KEYSPACE).count() == 16
    })?;
    world.pass_ms(500)?;
    object.call(world, leader, plain(Put(0, value(2))))?;
    world.pass_ms(1)?;
    let read = Operation {
        level: Some(Consistency::Follower),
        ..Operation::new(object.0, plain(Read(0)), world.now)
    };
    let request = world.strong.submit(None, read, follower);
    let ticket = world.dispatch(follower, request, LONG);
    world.pass_ms(1_000)?;
    world.delay_metadata(follower, false);
    expect_reply(world, ticket)
}

/// An object that only the script uses.
#[derive(Clone, Copy)]
pub(super) struct Object(usize);

impl Object {
    /// A new object, and the hosts of its leader and followers.
    pub(super) fn new(world: &mut World, counts: bool) -> anyhow::Result<(Object, [usize; 3])> {
        let object = Object(world.strong.create(counts));
        Ok((object, world.roles(world.strong.partition(object.0))?))
    }

    fn move_leader(self, world: &mut World, others: [usize; 2], to: usize) -> anyhow::Result<()> {
        let partition = world.strong.partition(self.0).context("the object has no partition")?;
        others.into_iter().for_each(|host| world.push(host, In::Leave));
        world.wait("leadership has moved", |world| world.leader(partition) == Some(to))
    }

    pub(super) fn send(
        self,
        world: &mut World,
        host: usize,
        asked: Invocation,
        timeout: Duration,
    ) -> Ticket {
        let level = (!asked.is_write()).then_some(Consistency::Lease);
        let operation = Operation { level, ..Operation::new(self.0, asked, world.now) };
        let request = world.strong.submit(None, operation, host);
        world.dispatch(host, request, timeout)
    }

    pub(super) fn call(
        self,
        world: &mut World,
        host: usize,
        asked: Invocation,
    ) -> anyhow::Result<Reply> {
        let ticket = self.send(world, host, asked, LONG);
        Ok(world.outcome(ticket)??)
    }

    fn batch(self, world: &mut World, host: usize, steps: &[TxnStep], timeout: Duration) -> Ticket {
        let record = |step: &TxnStep| {
            // Only a transaction returns the value that it deletes.
            let asked =
                if matches!(step, Delete(_)) { Invocation::always(&[*step]) } else { plain(*step) };
            world.strong.record(Operation::new(self.0, asked, world.now))
        };
        let numbers: Vec<usize> = steps.iter().map(record).collect();
        let request = world.strong.batch(None, &numbers, host, world.now);
        world.dispatch(host, request, timeout)
    }
}

fn expect_reply(world: &mut World, ticket: Ticket) -> anyhow::Result<()> {
    let outcome = world.outcome(ticket)?;
    require!(RetriesGetTheirReply, outcome.is_ok(), "{outcome:?}");
    Ok(())
}

pub(super) fn add() -> Invocation {
    Invocation::always(&[Add(0)])
}

fn plain(step: TxnStep) -> Invocation {
    Invocation::plain(step, Want::Value)
}

fn set_if_absent(number: u64) -> Invocation {
    Invocation::transaction(vec![(0, None)], vec![Put(0, value(number))], vec![Read(0)])
}

const fn value(number: u64) -> Written {
    Written { number, len: 40, ttl_ms: 0 }
}
