//! The corruption sweep: one flipped bit anywhere in any file, on one, two or all three nodes.
//!
//! A trial writes both kinds of keyspace, flips the bits, and requires every key to be served
//! correctly and to be writable, before and after a restart.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use kvorum_core::{Error, Expiry, KeyspaceId, Op, Reply, Want};
use kvorum_storage::{Disk as _, MasterKey, SimDisk};

use crate::rng::Rng;
use crate::script::{EVENTUAL, STRONG};
use crate::settings::{Feed, Settings};
use crate::trace::Trace;
use crate::world::World;

/// This many consecutive seeds cover every combination of one to three damaged nodes, running or
/// stopped, plain or encrypted, unsharded or sharded.
pub const COMBINATIONS: u64 = 24;
const NODES: usize = 3;
const KEYS: usize = 24;

/// Runs the trial of a seed.
///
/// # Errors
/// An answer was wrong, a request failed or a node did not recover.
pub fn trial(seed: u64) -> anyhow::Result<()> {
    let mut trial = Trial::new(seed, settings(seed))?;
    let result = trial.run(usize::try_from(1 + seed % 3)?, seed & 1 == 0);
    result.with_context(|| format!("trial {seed}, after flipping {:?}", trial.flips))
}

/// Overwrites part of every copy of a value just after its write was acknowledged, when its entry
/// may be unapplied and in the last frame. That key alone must answer `CORRUPT`, until overwritten.
///
/// # Errors
/// It does not.
pub fn lost_value(seed: u64, nodes: u32) -> anyhow::Result<()> {
    const VALUE: &[u8] = b"a value of which no replica keeps an intact copy";
    let mut settings = settings(seed);
    (settings.nodes, settings.replicas, settings.strong.replicas) =
        (nodes, nodes as usize, nodes as usize);
    settings.storage.master_keys.clear();
    let mut trial = Trial::new(seed, settings)?;
    trial.write_all()?;
    let ((keyspace, key), _) = trial.model.pop_last().context("no key was written")?;
    let put = Op::Put { key: key.clone(), value: VALUE.into(), expiry: Expiry::Never, tag: 0 };
    trial.world.call(0, keyspace, put)??;
    trial.stop();
    for disk in trial.world.hosts.iter().map(|host| &host.disk) {
        for name in disk.list()? {
            let bytes = disk.contents(&name).unwrap_or_default();
            for (at, _) in (0..).zip(bytes.windows(VALUE.len())).filter(|(_, part)| *part == VALUE)
            {
                ensure!((at..at + 8).all(|byte| disk.flip(&name, byte, 0)), "cannot damage {name}");
            }
        }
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

fn settings(seed: u64) -> Settings {
    let mut settings = Settings::draw(seed, Duration::ZERO);
    let partitions = if seed & 2 == 0 { 1 } else { 16 };
    (settings.nodes, settings.replicas, settings.partitions) = (3, NODES, partitions);
    (settings.strong.replicas, settings.strong.partitions) = (NODES, partitions);
    (settings.clients, settings.strong.clients, settings.skew_ms) = (0, 0, 0);
    (settings.scripted, settings.sync_micros) = (true, 2_000);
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
    flips: Vec<String>,
}

impl Trial {
    fn new(seed: u64, settings: Settings) -> anyhow::Result<Trial> {
        let mut world = World::new(seed, settings, Trace::default())?;
        world.network.steady((200, 2_000));
        world.begin();
        let mut trial =
            Trial { world, rng: Rng::new(!seed), model: BTreeMap::new(), flips: Vec::new() };
        trial.start()?;
        Ok(trial)
    }

    fn run(&mut self, damaged: usize, running: bool) -> anyhow::Result<()> {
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
        for host in (leader..leader + damaged).map(|host| host % NODES) {
            let disk = &self.world.hosts.get(host).context("no such host")?.disk;
            let flipped = flip(disk, &mut self.rng)?;
            self.flips.push(format!("{flipped} on host {host}"));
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
        (0..NODES).for_each(|host| self.world.crash(host, power));
    }

    fn start(&mut self) -> anyhow::Result<()> {
        (0..NODES).for_each(|host| self.world.start(host));
        self.world.wait("all nodes serve", World::is_complete)?;
        for partition in self.world.layout.partitions(STRONG) {
            self.world.roles(Some(partition))?;
        }
        Ok(())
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
            self.world.call(n % self.world.hosts.len(), keyspace, op)?.context("a write failed")?;
        }
        Ok(())
    }

    /// Reads every key through every node, once.
    fn verify(&mut self) -> anyhow::Result<()> {
        for ((keyspace, key), expected) in &self.model {
            for host in 0..self.world.hosts.len() {
                let get = Op::Get { key: key.clone(), want: Want::Value };
                let found = match self.world.call(host, *keyspace, get)? {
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

/// Flips a bit of a random file: mostly in a byte that is not zero, and often near either end of
/// those, where the file's header and its last frame are.
fn flip(disk: &SimDisk, rng: &mut Rng) -> anyhow::Result<String> {
    let names = disk.list()?;
    loop {
        let name = rng.pick(&names).context("the disk is empty")?;
        let any = rng.permille(100);
        let bytes = (0..).zip(disk.contents(name).unwrap_or_default());
        let used: Vec<u64> =
            bytes.filter(|(_, byte)| any || *byte != 0).map(|(at, _)| at).collect();
        let part = match rng.between(0, 5) {
            0 => used.chunks(256).next(),
            1 => used.rchunks(256).next(),
            _ => Some(used.as_slice()),
        };
        let Some(&byte) = rng.pick(part.unwrap_or_default()) else { continue };
        let bit = u8::try_from(rng.between(0, 7))?;
        ensure!(disk.flip(name, byte, bit), "cannot flip byte {byte} of {name}");
        return Ok(format!("bit {bit} of byte {byte} of {name}"));
    }
}
