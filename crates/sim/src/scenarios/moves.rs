//! Scenarios in which keys move between two strong keyspaces while readers look for them in both.
//!
//! Each key moves once, and has one read in flight at a time. So a read must never find it in its source
//! after one has shown that it has left, nor miss it in its destination.

mod cuts;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use kvorum_commands::moves::{Move, MoveFailure, Side};
use kvorum_control::Command;
use kvorum_core::limits::DEFAULT_DEADLINE;
use kvorum_core::moves::UnfinishedMoves;
use kvorum_core::{
    BatchOpKind, Error, Executed, Hlc, KeyspaceId, Mono, Op, Outcome, Reply, Slot, Want, WriteBatch,
};
use kvorum_replication::Ticket;

use self::cuts::Cutter;
use crate::script::{NAMES, STRONG, require};
use crate::settings::{Faults, Settings};
use crate::strong::KEYSPACE;
use crate::world::{Event, World};

const KEYS: usize = 120;
/// One move begins in each such interval.
const PACE: Duration = Duration::from_millis(200);
/// How long the readers of a key go on after its driver has ended.
const WATCHED: Duration = Duration::from_millis(1500);

/// The faults of the seed, and always those that interrupt a move.
pub(super) const fn inject(settings: &mut Settings, drawn: Faults) {
    settings.faults = Faults { kills: true, pauses: true, cuts: true, region_cuts: false, ..drawn };
}

/// Both keyspaces are also split meanwhile.
pub(super) fn under_faults(world: &mut World) -> anyhow::Result<()> {
    let mut keys = create(world)?;
    let mut cutter = Cutter::new([STRONG, KEYSPACE], world.now);
    world.after(0, Event::Fault);
    let (early, late) = keys.split_at_mut(KEYS / 2);
    run(world, early, |world| cutter.advance(world))?;
    for name in ["strong", NAMES[1]] {
        let via = world.any_server();
        world.command(via, Command::SplitKeyspace(name.to_owned(), 16));
    }
    run(world, late, |world| cutter.advance(world))?;
    world.heal();
    world.pass_ms(30_000)?;
    check_end(world, &mut keys)?;
    check_backups(world, &keys, &cutter)?;
    // A time names no single moment once the clocks have been set back.
    if world.settings.faults.clocks { Ok(()) } else { check_times(world, &keys) }
}

/// No fault but that all clocks are set back or forward, about once a second.
pub(super) fn with_clock_steps(world: &mut World) -> anyhow::Result<()> {
    world.network.steady((50, 100));
    let mut keys = create(world)?;
    let mut cutter = Cutter::new([STRONG, KEYSPACE], world.now);
    run(world, &mut keys, |world| {
        if world.rng.permille(3) {
            world.watch_clocks();
            let offset_ms = -world.rng.between(0, 20_000).cast_signed();
            world.hosts.iter_mut().for_each(|host| host.offset_ms = offset_ms);
        }
        cutter.advance(world);
    })?;
    world.watch_clocks();
    world.hosts.iter_mut().for_each(|host| host.offset_ms = 0);
    world.pass_ms(30_000)?;
    check_end(world, &mut keys)?;
    anyhow::ensure!(cutter.cuts.len() >= 10, "only {} cuts were made", cutter.cuts.len());
    check_backups(world, &keys, &cutter)
}

/// Makes the clocks differ by more than a step takes, yet so little that cluster time does not correct it.
pub(super) fn skew_clocks(world: &mut World) {
    for (host, offset_ms) in world.hosts.iter_mut().zip([-8, 0, 8]) {
        host.offset_ms = offset_ms;
        host.sync_micros = (50, 100);
    }
}

/// No fault but the skew.
pub(super) fn with_skew(world: &mut World) -> anyhow::Result<()> {
    world.network.steady((50, 100));
    let mut keys = create(world)?;
    let mut cutter = Cutter::new([STRONG, KEYSPACE], world.now);
    run(world, &mut keys, |world| cutter.advance(world))?;
    world.pass_ms(5_000)?;
    check_end(world, &mut keys)?;
    check_backups(world, &keys, &cutter)?;
    check_times(world, &keys)
}

/// A key, its driver and its reader.
struct Key {
    name: Bytes,
    source: KeyspaceId,
    destination: KeyspaceId,
    driver: Option<(Move, Call)>,
    /// The keyspace that is being read, and whether the key had moved when that began.
    read: Option<(KeyspaceId, bool, Call)>,
    has_moved: bool,
    must_stay: bool,
    watched_until: Mono,
}

/// A request, and when its client gives up on a node that has died.
type Call = (Ticket, Mono);

/// Strings and lists, half of each in either keyspace.
fn create(world: &mut World) -> anyhow::Result<Vec<Key>> {
    let mut keys = Vec::new();
    for number in 0..KEYS {
        let name = Bytes::from(format!("moved-{number}"));
        let (source, destination) =
            if number % 2 == 0 { (STRONG, KEYSPACE) } else { (KEYSPACE, STRONG) };
        let command = if number % 4 < 2 { "SET" } else { "RPUSH" };
        let words = vec![command.into(), name.clone(), vec![b'v'; 10 * number].into()];
        let txn = kvorum_commands::transaction(words).ok().context("the command is invalid")?;
        world.call(0, source, Op::Txn(txn))??;
        keys.push(Key {
            name,
            source,
            destination,
            driver: None,
            read: None,
            has_moved: false,
            must_stay: false,
            watched_until: Mono(0),
        });
    }
    world.pass_ms(1_000)?;
    Ok(keys)
}

fn run(
    world: &mut World,
    keys: &mut [Key],
    mut beside: impl FnMut(&mut World),
) -> anyhow::Result<()> {
    let mut begun = 0;
    let mut next = world.now;
    while begun < keys.len() || keys.iter().any(|key| key.driver.is_some() || key.read.is_some()) {
        if let Some(key) = keys.get_mut(begun).filter(|_| next <= world.now) {
            let (driver, txn) =
                Move::begin(key.name.clone(), key.destination, world.layout.version());
            key.driver = Some((driver, send(world, key.source, Op::Txn(txn))));
            (begun, next) = (begun + 1, world.now + PACE);
        }
        for key in keys.iter_mut() {
            key.drive(world);
            key.watch(world)?;
        }
        beside(world);
        world.pass_ms(3)?;
    }
    Ok(())
}

fn send(world: &mut World, keyspace: KeyspaceId, op: Op) -> Call {
    let host = world.any_server();
    (world.send(host, keyspace, op, DEFAULT_DEADLINE), world.now + 2 * DEFAULT_DEADLINE)
}

fn outcome(world: &mut World, (ticket, given_up): Call) -> Option<Outcome<Reply>> {
    if world.calls.is_answered(ticket) {
        return world.outcome(ticket).ok();
    }
    (given_up <= world.now).then_some(Err(Error::CoordinatorLost { executed: Executed::Unknown }))
}

impl Key {
    fn drive(&mut self, world: &mut World) {
        let Some((driver, call)) = &mut self.driver else { return };
        self.watched_until = world.now + WATCHED;
        let Some(outcome) = outcome(world, *call) else { return };
        match driver.advance(outcome) {
            // The client disconnects.
            ControlFlow::Continue(_) if world.rng.permille(100) => {}
            ControlFlow::Continue((side, txn)) => {
                let keyspace = if side == Side::Source { self.source } else { self.destination };
                *call = send(world, keyspace, Op::Txn(txn));
                return;
            }
            ControlFlow::Break(Ok(true)) => self.has_moved = true,
            ControlFlow::Break(Err(MoveFailure::Unknown)) => {}
            ControlFlow::Break(Err(MoveFailure::Request(error))) => {
                self.must_stay = error.executed() == Executed::No;
            }
            ControlFlow::Break(_) => self.must_stay = true,
        }
        self.driver = None;
    }

    fn watch(&mut self, world: &mut World) -> anyhow::Result<()> {
        if let Some((keyspace, had_moved, call)) = self.read {
            let Some(outcome) = outcome(world, call) else { return Ok(()) };
            self.read = None;
            if let Ok(reply) = outcome {
                self.observe(keyspace, had_moved, &reply)?;
            }
        }
        // Most reads fall into the move.
        if self.driver.is_some() || world.now < self.watched_until && world.rng.permille(30) {
            let keyspace = if world.rng.permille(500) { self.source } else { self.destination };
            self.read = Some((keyspace, self.has_moved, send(world, keyspace, self.get())));
        }
        Ok(())
    }

    fn get(&self) -> Op {
        Op::Get { key: self.name.clone(), want: Want::Header }
    }

    fn observe(&mut self, read: KeyspaceId, had_moved: bool, reply: &Reply) -> anyhow::Result<()> {
        let is_found = matches!(reply, Reply::Found(_));
        let shows_move = is_found == (read == self.destination);
        let name = &self.name;
        let place = if is_found { "both keyspaces" } else { "neither keyspace" };
        require!(MovesAreAtomic, shows_move || !had_moved, "{name:?} was seen in {place}");
        self.has_moved |= shows_move;
        require!(MovesAreAtomic, !(self.has_moved && self.must_stay), "{name:?} has moved unasked");
        Ok(())
    }
}

/// No key is locked any more, and each is in one keyspace.
fn check_end(world: &mut World, keys: &mut [Key]) -> anyhow::Result<()> {
    for (turn, key) in keys.iter_mut().enumerate() {
        for keyspace in [key.source, key.destination, key.source] {
            // It may be this read that finds a damaged value, so it is tried again as a client would.
            let mut read = world.call(world.lasting_member(turn), keyspace, key.get())?;
            if read.is_err() {
                read = world.call(world.lasting_member(turn + 1), keyspace, key.get())?;
            }
            require!(MovesAreAtomic, read.is_ok(), "{:?} stays locked: {read:?}", key.name);
            key.observe(keyspace, key.has_moved, &read?)?;
        }
    }
    let moved = keys.iter().filter(|key| key.has_moved).count();
    anyhow::ensure!(moved > 0, "no key has moved");
    Ok(())
}

/// A restore of the committed entries up to any of the reader's cuts has each key in one keyspace.
fn check_backups(world: &World, keys: &[Key], cutter: &Cutter) -> anyhow::Result<()> {
    let journal = world.journal.borrow();
    for cut in &cutter.cuts {
        let mut moves = UnfinishedMoves::default();
        let mut restored = BTreeSet::new();
        for &(keyspace, ref slots, through) in cut {
            for entry in journal.entries(keyspace, slots, (Hlc(0), through)) {
                // The entry of a partition that has split since holds the slots of all its children.
                let own = entry.batch.ops().filter(|op| slots.contains(&op.slot)).collect();
                apply(&mut restored, keyspace, &moves.extract(keyspace, own)?);
            }
        }
        moves.deletions().for_each(|(keyspace, batch)| apply(&mut restored, keyspace, &batch));
        for Key { name, .. } in keys {
            let copies = copies(&restored, name);
            require!(CutsAreConsistent, copies == 1, "{copies} copies of {name:?} in {cut:?}");
        }
    }
    Ok(())
}

fn copies(restored: &BTreeSet<(KeyspaceId, Bytes)>, name: &Bytes) -> usize {
    let holds = |keyspace: &KeyspaceId| restored.contains(&(*keyspace, name.clone()));
    [STRONG, KEYSPACE].into_iter().filter(holds).count()
}

/// So has one up to any time.
fn check_times(world: &World, keys: &[Key]) -> anyhow::Result<()> {
    let mut by_time = BTreeMap::<u64, Vec<(KeyspaceId, WriteBatch)>>::new();
    let journal = world.journal.borrow();
    for keyspace in [STRONG, KEYSPACE] {
        for entry in journal.entries(keyspace, &Slot::ALL, (Hlc(0), Hlc(u64::MAX))) {
            by_time.entry(entry.stamp.wall_ms()).or_default().push((keyspace, entry.batch.clone()));
        }
    }
    let mut moves = UnfinishedMoves::default();
    let mut restored = BTreeSet::new();
    let mut created = BTreeSet::new();
    for (time_ms, entries) in by_time {
        for (keyspace, batch) in entries {
            apply(&mut restored, keyspace, &moves.extract(keyspace, batch)?);
        }
        created.extend(restored.iter().map(|(_, name)| name.clone()));
        let mut cut = restored.clone();
        moves.deletions().for_each(|(keyspace, batch)| apply(&mut cut, keyspace, &batch));
        for Key { name, .. } in keys.iter().filter(|key| created.contains(&key.name)) {
            let copies = copies(&cut, name);
            require!(CutsAreConsistent, copies == 1, "{copies} copies of {name:?} at {time_ms}");
        }
    }
    anyhow::ensure!(created.len() >= keys.len(), "the journal lacks keys");
    Ok(())
}

fn apply(keys: &mut BTreeSet<(KeyspaceId, Bytes)>, keyspace: KeyspaceId, batch: &WriteBatch) {
    for op in batch.ops().filter(|op| op.keyspace == keyspace) {
        match op.kind {
            BatchOpKind::Put { key, .. } => keys.insert((keyspace, Bytes::copy_from_slice(key))),
            BatchOpKind::Delete { key, .. } => {
                keys.remove(&(keyspace, Bytes::copy_from_slice(key)))
            }
            BatchOpKind::Clear { .. } | BatchOpKind::DeleteRange { .. } => false,
        };
    }
}
