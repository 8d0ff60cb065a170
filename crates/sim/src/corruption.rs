//! The corruption sweep: one flipped bit or one bad block anywhere in any file, on one, two or three
//! nodes.
//!
//! A trial writes both kinds of keyspace, does the damage, and requires every key to be served
//! correctly and to be writable, before and after a restart.

mod damage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use kvorum_core::{
    Consistency, Error, Expiry, KeyspaceId, Mode, Op, Outcome, Reply, Store as _, Want,
};
use kvorum_storage::{MasterKey, SimDisk};

use crate::mutations::Mutation;
use crate::rng::Rng;
use crate::script::{EVENTUAL, STRONG};
use crate::settings::{Feed, Settings};
use crate::table::Table;
use crate::trace::Trace;
use crate::world::World;

/// This many consecutive seeds cover every combination of one to three damaged nodes, running or
/// stopped, plain or encrypted, unsharded or sharded.
pub const COMBINATIONS: u64 = 24;
/// The same for [`block_trial`], whose clusters also have one or two nodes.
pub const BLOCK_COMBINATIONS: u64 = 40;
/// The same for [`table_trial`], which has no encryption.
pub const TABLE_COMBINATIONS: u64 = 20;
const KEYS: usize = 24;

/// Runs the trial of a seed with flipped bits.
///
/// # Errors
/// An answer was wrong, a request failed or a node did not recover.
pub fn trial(seed: u64) -> anyhow::Result<()> {
    let mut trial = Trial::new(seed, settings(seed, 3))?;
    let damaged = usize::try_from(1 + seed % 3)?;
    let result = trial.run(damaged, seed & 1 == 0, |_, disk, _, rng| damage::flip(disk, rng));
    result.with_context(|| format!("trial {seed}, after flipping {:?}", trial.damage))
}

/// Runs the trial of a seed with zeroed, stale or misdirected blocks.
///
/// # Errors
/// As [`trial`].
pub fn block_trial(seed: u64) -> anyhow::Result<()> {
    let (nodes, damaged) = cluster(seed);
    let mut trial = Trial::new(seed, settings(seed, nodes))?;
    let result = trial.run(damaged, seed & 1 == 0, |_, disk, earlier, rng| {
        damage::spoil_block(disk, earlier, rng)
    });
    result.with_context(|| format!("trial {seed} of {nodes} nodes, after {:?}", trial.damage))
}

/// Runs the trial of a seed on nodes with an on-disk index. The damage is mostly a stale page of its
/// table, else a bad block of the log or the journal.
///
/// # Errors
/// As [`trial`].
pub fn table_trial(seed: u64) -> anyhow::Result<()> {
    let (nodes, damaged) = cluster(seed);
    let mut settings = settings(seed, nodes);
    settings.storage.master_keys.clear();
    // Every round of writes then takes several transactions.
    settings.storage.checkpoint_min_bytes = 16 << 10;
    let tables: Vec<Table> = (0..nodes).map(|_| Table::default()).collect();
    let mut trial = Trial::with_tables(seed, settings, &tables)?;
    trial.write_all()?;
    let result = trial.run(damaged, seed & 1 == 0, |host, disk, earlier, rng| {
        if rng.permille(250) {
            return damage::spoil_block(disk, earlier, rng);
        }
        tables.get(host).context("no such host")?.spoil_page(rng)
    });
    result.with_context(|| format!("trial {seed} of {nodes} nodes, after {:?}", trial.damage))
}

/// The number of nodes, and of those that are damaged.
const fn cluster(seed: u64) -> (u32, usize) {
    match seed % 5 {
        0 => (1, 1),
        1 => (2, 2),
        2 => (3, 1),
        3 => (3, 2),
        _ => (3, 3),
    }
}

/// How a disk loses the end of its log.
#[derive(Clone, Copy, Debug)]
pub enum TailLoss {
    /// All files go back, as if the disk had ignored the sync.
    WithoutTrace,
    /// Only the segments do, while the process is down.
    AfterProcessCrash,
}

/// One of the two replicas that have acknowledged a write loses its last frames, and restarts
/// beside the replica that missed the write. The two must wait for the third.
///
/// # Errors
/// They serve the old value, or the write is lost.
pub fn lost_tail(seed: u64, loss: TailLoss, mutation: Option<Mutation>) -> anyhow::Result<()> {
    let mut settings = settings(seed, 3);
    settings.leave_out(mutation);
    let mut trial = Trial::new(seed, settings)?;
    trial.write_all()?;
    let Trial { world, model, .. } = &mut trial;
    let key = Bytes::from("last");
    let partition = world.layout.partition_of(STRONG, kvorum_core::Slot::of(&key));
    let [leader, damaged, absent] = world.roles(partition)?;
    world.crash(absent, false);
    world.pass_ms(3_000)?;
    let disk = world.hosts.get(damaged).context("no such host")?.disk.clone();
    let before = disk.snapshot();
    let put = Op::Put { key: key.clone(), value: "value".into(), expiry: Expiry::Never, tag: 0 };
    world.call(leader, STRONG, put)??;
    model.insert((STRONG, key.clone()), Some("value".into()));
    world.crash(leader, false);
    let outage_ms = match loss {
        TailLoss::WithoutTrace => {
            world.put_back(damaged, &before);
            3_000
        }
        TailLoss::AfterProcessCrash => {
            world.crash(damaged, false);
            damage::revert_segments(&disk, &before)?;
            // Far longer than any election waits.
            60_000
        }
    };
    world.start(damaged);
    world.start(absent);
    world.pass_ms(outage_ms)?;
    let answer = world.call(absent, STRONG, Op::Get { key, want: Want::Value })?;
    ensure!(answer.is_err(), "seed {seed}: {answer:?} without the replica that has the write");
    trial.start()?;
    trial.verify()
}

/// Of 100 writes in a row, how many are acknowledged while their coordinator's log is not proved. The
/// third replica is down unless `is_healthy`.
///
/// # Errors
/// A write fails.
pub fn unproved_writes(seed: u64, mode: Mode, is_healthy: bool) -> anyhow::Result<usize> {
    let keyspace = if mode == Mode::Strong { STRONG } else { EVENTUAL };
    let mut settings = settings(seed, 3);
    settings.storage.sync_durable_lsn = true;
    settings.always_proves = false;
    let world = &mut Trial::new(seed, settings)?.world;
    world.network.steady((200, 300));
    world.network.stop_duplicating();
    for host in &mut world.hosts {
        host.sync_micros = (1_500, 2_500);
        host.has_stalls = false;
    }
    let key = Bytes::from("key");
    let partition = world.layout.partition_of(STRONG, kvorum_core::Slot::of(&key));
    let [leader, _, third] = world.roles(partition)?;
    if !is_healthy {
        world.crash(third, false);
    }
    world.pass_ms(3_000)?;
    let mut unproved = 0;
    // During the first writes, the nodes learn how long a sync takes.
    for write in 0..300 {
        let put =
            Op::Put { key: key.clone(), value: "value".into(), expiry: Expiry::Never, tag: 0 };
        world.call(leader, keyspace, put)??;
        let store = world.node(leader).context("the leader is down")?.store();
        unproved += usize::from(write >= 200 && store.proved() < store.durable());
    }
    Ok(unproved)
}

/// Whether each replica's log is proved after an eventual write that all have: at the level `ALL`, or at
/// `QUORUM` and followed by a read at `ALL`.
///
/// # Errors
/// A request fails.
pub fn is_proved_when_one_replica_counts(seed: u64, reads: bool) -> anyhow::Result<bool> {
    let mut settings = settings(seed, 3);
    settings.storage.sync_durable_lsn = true;
    settings.always_proves = false;
    let world = &mut Trial::new(seed, settings)?.world;
    let mut is_proved = true;
    for number in 0..10 {
        let key = Bytes::from(format!("key{number}"));
        let put = Op::Put { key: key.clone(), value: "v".into(), expiry: Expiry::Never, tag: 0 };
        let level = if reads { Consistency::Quorum } else { Consistency::All };
        world.call_at(0, (EVENTUAL, level), put)??;
        if reads {
            let get = Op::Get { key: key.clone(), want: Want::Value };
            world.call_at(0, (EVENTUAL, Consistency::All), get)??;
        }
        is_proved &= world.hosts.iter().filter_map(|host| host.node.as_ref()).all(|node| {
            let stored = node.store().header(EVENTUAL, kvorum_core::Slot::of(&key), &key);
            stored.is_some_and(|stored| stored.pending.is_none())
        });
    }
    Ok(is_proved)
}

/// How the third replica misses a write.
#[derive(Clone, Copy, Debug)]
pub enum Absence {
    /// It is known to be down.
    Down,
    /// It hangs, and still counts as connected.
    Frozen,
}

/// Two of three replicas acknowledge a write. A power cut takes the last frames from one of them, which
/// restarts beside the third. Its proof must make it wait for the replica that has the write.
///
/// # Errors
/// They serve the old value, or the write is lost.
pub fn lost_tail_in_power_cut(
    seed: u64,
    mode: Mode,
    absence: Absence,
    acknowledges_unproved: bool,
) -> anyhow::Result<()> {
    let keyspace = if mode == Mode::Strong { STRONG } else { EVENTUAL };
    let mut settings = settings(seed, 3);
    settings.storage.sync_durable_lsn = true;
    settings.always_proves = false;
    settings.acknowledges_unproved = acknowledges_unproved;
    let mut trial = Trial::new(seed, settings)?;
    trial.write_all()?;
    let Trial { world, model, .. } = &mut trial;
    let key = Bytes::from("last");
    let partition = world.layout.partition_of(STRONG, kvorum_core::Slot::of(&key));
    let [leader, damaged, absent] = world.roles(partition)?;
    if let Absence::Down = absence {
        world.crash(absent, false);
    }
    world.pass_ms(3_000)?;
    let put = |key: &Bytes| Op::Put {
        key: key.clone(),
        value: "value".into(),
        expiry: Expiry::Never,
        tag: 0,
    };
    // The first frame after a tick is proved anyway.
    world.call(leader, keyspace, put(&"{last}before".into()))??;
    world.hosts.get_mut(absent).context("no such host")?.paused =
        matches!(absence, Absence::Frozen);
    let disk = world.hosts.get(damaged).context("no such host")?.disk.clone();
    let before = disk.snapshot();
    world.call(leader, keyspace, put(&key))??;
    model.insert((keyspace, key.clone()), Some("value".into()));
    (0..3).for_each(|host| world.crash(host, true));
    damage::revert_segments(&disk, &before)?;
    world.start(damaged);
    world.start(absent);
    // Far longer than any election waits.
    world.pass_ms(60_000)?;
    let answer = world.call(absent, keyspace, Op::Get { key, want: Want::Value })?;
    ensure!(answer.is_err(), "seed {seed}: {answer:?} without the replica that has the write");
    trial.start()?;
    trial.verify()
}

/// Overwrites part of every copy of a value just after its write was acknowledged, when its entry
/// may be unapplied and in the last frame. That key alone must answer `CORRUPT`, until overwritten.
///
/// # Errors
/// It does not.
pub fn lost_value(seed: u64, nodes: u32) -> anyhow::Result<()> {
    const VALUE: &[u8] = b"a value of which no replica keeps an intact copy";
    let mut settings = settings(seed, nodes);
    settings.storage.master_keys.clear();
    let mut trial = Trial::new(seed, settings)?;
    trial.write_all()?;
    let ((keyspace, key), _) = trial.model.pop_last().context("no key was written")?;
    let put = Op::Put { key: key.clone(), value: VALUE.into(), expiry: Expiry::Never, tag: 0 };
    trial.world.call(0, keyspace, put)??;
    trial.stop();
    for host in &trial.world.hosts {
        damage::destroy_value(&host.disk, VALUE)?;
    }
    for _ in 0..2 {
        trial.stop();
        trial.start()?;
        trial.verify()?;
        let answer =
            trial.world.call(0, keyspace, Op::Get { key: key.clone(), want: Want::Value })?;
        ensure!(matches!(answer, Err(Error::Corrupt { .. })), "seed {seed}: {answer:?}");
    }
    trial.write_all()?;
    trial.verify()
}

fn settings(seed: u64, nodes: u32) -> Settings {
    let mut settings = Settings::draw(seed, Duration::ZERO);
    let partitions = if seed & 2 == 0 { 1 } else { 16 };
    (settings.nodes, settings.replicas, settings.partitions) = (nodes, nodes as usize, partitions);
    (settings.strong.replicas, settings.strong.partitions) = (nodes as usize, partitions);
    (settings.clients, settings.strong.clients, settings.skew_ms) = (0, 0, 0);
    (settings.scripted, settings.sync_micros) = (true, 2_000);
    // A trial retries no request, so none may be refused where a server would let it wait.
    settings.waits_for_room = true;
    settings.disable_faults();
    settings.feed = Feed::default();
    // Most trials then have a checkpoint, and damage on either side of it.
    settings.storage.checkpoint_min_bytes /= 8;
    if seed & 4 != 0 {
        settings.storage.master_keys = vec![MasterKey::new(&[7; 32])];
    }
    settings
}

struct Trial {
    world: World,
    rng: Rng,
    /// The acknowledged value of each key; `None` after a delete.
    model: BTreeMap<(KeyspaceId, Bytes), Option<Bytes>>,
    damage: Vec<String>,
    /// The index failures from which the cluster has recovered.
    recovered: u32,
}

impl Trial {
    fn new(seed: u64, settings: Settings) -> anyhow::Result<Trial> {
        Trial::with_tables(seed, settings, &[])
    }

    fn with_tables(seed: u64, settings: Settings, tables: &[Table]) -> anyhow::Result<Trial> {
        let mut world = World::new(seed, settings, Trace::default())?;
        for (host, table) in world.hosts.iter_mut().zip(tables) {
            host.engine = Some(Arc::new(table.clone()));
        }
        world.network.steady((200, 2_000));
        world.begin();
        let rng = Rng::new(!seed);
        let mut trial =
            Trial { world, rng, model: BTreeMap::new(), damage: Vec::new(), recovered: 0 };
        trial.start()?;
        Ok(trial)
    }

    /// `spoil` gets a host, its disk and an earlier state of it, and says what it has done.
    fn run(
        &mut self,
        damaged: usize,
        running: bool,
        spoil: impl Fn(usize, &SimDisk, &SimDisk, &mut Rng) -> anyhow::Result<String>,
    ) -> anyhow::Result<()> {
        let earlier: Vec<_> = self.world.hosts.iter().map(|host| host.disk.snapshot()).collect();
        // A stale block of the keyring then lacks the active key.
        for node in self.world.hosts.iter_mut().filter_map(|host| host.node.as_mut()) {
            if node.store().key_status().is_some() {
                node.store_mut().rotate_key();
            }
        }
        for _ in 0..self.rng.between(1, 3) {
            self.write_all()?;
        }
        // Without a pause, the last frame holds acknowledged writes and is not proved durable.
        if self.rng.permille(500) {
            self.world.pass_ms(1_000)?;
        }
        let [leader, ..] = self.world.roles(self.world.layout.partitions(STRONG).next())?;
        if !running {
            self.stop();
        }
        for host in (leader..leader + damaged).map(|host| host % earlier.len()) {
            let disk = &self.world.hosts.get(host).context("no such host")?.disk;
            let earlier = earlier.get(host).context("no such host")?;
            let done = spoil(host, disk, earlier, &mut self.rng)?;
            self.damage.push(format!("{done} on host {host}"));
        }
        if running {
            self.verify().context("while running")?;
            self.stop();
        }
        self.start()?;
        self.verify().context("after a restart")?;
        self.write_all()?;
        self.verify().context("after overwriting")
    }

    fn stop(&mut self) {
        let power = self.rng.permille(500);
        (0..self.world.hosts.len()).for_each(|host| self.world.crash(host, power));
    }

    fn start(&mut self) -> anyhow::Result<()> {
        (0..self.world.hosts.len()).for_each(|host| self.world.start(host));
        self.world.wait("all nodes serve", World::is_complete)?;
        for partition in self.world.layout.partitions(STRONG) {
            self.world.roles(Some(partition))?;
        }
        Ok(())
    }

    /// Sends a request, and sends it again only if a node has exited over its index meanwhile. Each
    /// may do so once, because the next start restores its table.
    fn call(
        &mut self,
        host: usize,
        keyspace: KeyspaceId,
        op: &Op,
    ) -> anyhow::Result<Outcome<Reply>> {
        let failures = |world: &World| world.hosts.iter().map(|it| it.index_failures).sum::<u32>();
        loop {
            while self.recovered < failures(&self.world) {
                let once = self.world.hosts.iter().all(|host| host.index_failures <= 1);
                ensure!(once, "a node has exited twice over its index");
                self.recovered = failures(&self.world);
                self.start()?;
            }
            let outcome = self.world.call(host, keyspace, op.clone())?;
            if outcome.is_ok() || self.recovered == failures(&self.world) {
                return Ok(outcome);
            }
        }
    }

    fn write_all(&mut self) -> anyhow::Result<()> {
        for (keyspace, n) in (0..KEYS).flat_map(|n| [(EVENTUAL, n), (STRONG, n)]) {
            let key = Bytes::from(format!("key{n}"));
            let repeats = 1 << self.rng.index(7);
            let value =
                self.rng.permille(850).then(|| Bytes::from(self.rng.bytes().repeat(repeats)));
            self.model.insert((keyspace, key.clone()), value.clone());
            let op = match value {
                Some(value) => Op::Put { key, value, expiry: Expiry::Never, tag: 0 },
                None => Op::Delete { key },
            };
            self.call(n % self.world.hosts.len(), keyspace, &op)?.context("a write failed")?;
        }
        Ok(())
    }

    /// Reads every key through every node, once.
    fn verify(&mut self) -> anyhow::Result<()> {
        for ((keyspace, key), expected) in &self.model.clone() {
            for host in 0..self.world.hosts.len() {
                let get = Op::Get { key: key.clone(), want: Want::Value };
                let found = match self.call(host, *keyspace, &get)? {
                    Ok(Reply::Found(item)) => Some(item.value),
                    Ok(Reply::Missing(_)) => None,
                    other => bail!("host {host} answers {other:?} for {key:?} of {keyspace:?}"),
                };
                ensure!(found == *expected, "host {host} serves a wrong {key:?} of {keyspace:?}");
            }
        }
        Ok(())
    }
}
