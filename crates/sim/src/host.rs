//! One simulated machine: a disk, a clock, and perhaps a running node.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use kvorum_control::{Metadata, NodeInfo};
use kvorum_core::format::FEATURE_LEVELS;
use kvorum_core::{Hlc, Layout, Lsn, Mono, NodeId, Now};
use kvorum_driver::Config;
use kvorum_shard::Shard;
use kvorum_storage::{OpenError, Recovery, Seed, SimDisk, Store, Survival};

use crate::journal::{Journal, Recorder};
use crate::node::{Maintenance, Node};
use crate::rng::Rng;
use crate::settings::{Cache, Settings};
use crate::table::Table;

/// Wall-clock time at the beginning of every run: 2026-01-01 UTC.
pub const EPOCH_MS: u64 = 1_767_225_600_000;

/// A disk job in flight.
type DiskJob = Box<dyn FnOnce()>;

/// A machine that may run a node.
#[derive(Debug)]
pub struct Host {
    /// The node's id.
    pub id: NodeId,
    /// The number of its region.
    pub region: usize,
    /// The disk; it outlives the node's incarnations.
    pub disk: SimDisk,
    /// The engine of its index, if that is on disk.
    pub engine: Option<Arc<dyn kvorum_storage::OpenEngine>>,
    /// How often a node has exited because it could not read its index.
    pub index_failures: u32,
    /// The running node.
    pub node: Option<Node>,
    /// Counts the incarnations of the node; events of an earlier incarnation are void.
    pub incarnation: u64,
    /// Stopped as by SIGSTOP: nothing is processed.
    pub paused: bool,
    /// How far the wall clock is off, in milliseconds.
    pub offset_ms: i64,
    /// A jump of the wall clock that the other clocks outvote, in milliseconds. It does not count
    /// as clock error.
    pub jump_ms: i64,
    /// How fast the wall clock drifts, in parts per million.
    pub drift_ppm: i64,
    /// When a node on it was last seen to know the cluster's time.
    pub synchronized_at: Mono,
    /// How long a sync takes, in microseconds: lowest and highest.
    pub sync_micros: (u64, u64),
    /// Whether a few syncs take far longer.
    pub has_stalls: bool,
    /// The log was called durable up to here.
    pub durable: Lsn,
    /// With whom this incarnation of the node has found its replicas clean, and up to which
    /// promise.
    pub clean: BTreeMap<NodeId, Hlc>,
    /// The disk was wiped, corrupted or replaced by an older image: what was durable may be gone.
    pub harmed: bool,
    /// The node cannot serve any more, which is a violation.
    pub unfit: bool,
    /// The node is dead or removed. Clients do not use it, and nothing restarts it.
    pub retired: bool,
    /// The metadata that the running process has adopted.
    pub metadata: Option<Arc<Metadata>>,
    /// The marker that permits a bootstrap. The first node that serves here deletes it.
    pub(crate) has_marker: bool,
    cache: Cache,
    rng: Rng,
}

/// Recovery lost durable records or reported corruption, although no disk fault was injected.
#[derive(Debug)]
pub struct NotRecovered;

/// A node startup error.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its store could not be opened.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// The process ended before it had started.
    #[error("it was interrupted")]
    Interrupted,
    /// What is on the disk is somebody else's, or the first sync failed.
    #[error(transparent)]
    Driver(#[from] kvorum_driver::StartError),
}

impl Host {
    /// A machine with an empty disk and a clock that is off, as the settings say.
    #[must_use]
    pub fn new(id: NodeId, region: usize, settings: &Settings, mut rng: Rng) -> Host {
        let skew_ms = settings.skew_ms;
        let low = rng.between(20, settings.sync_micros);
        let skew = i64::try_from(skew_ms).unwrap_or(0);
        let offset = i64::try_from(rng.between(0, skew_ms * 2)).unwrap_or(0) - skew;
        Host {
            id,
            region,
            disk: SimDisk::new(),
            engine: settings.index_on_disk.then(|| Arc::new(Table::default()) as _),
            index_failures: 0,
            node: None,
            incarnation: 0,
            paused: false,
            offset_ms: offset,
            jump_ms: 0,
            drift_ppm: 0,
            synchronized_at: Mono(0),
            sync_micros: (low, low + rng.between(50, 5_000)),
            has_stalls: true,
            durable: Lsn::default(),
            clean: BTreeMap::new(),
            harmed: false,
            unfit: false,
            retired: false,
            metadata: None,
            has_marker: true,
            cache: settings.cache,
            rng,
        }
    }

    /// The shard, if the node serves.
    pub fn shard(&self) -> Option<&Shard> {
        self.node.as_ref()?.shard()
    }

    /// The present as this machine's clocks show it.
    #[must_use]
    pub fn now(&self, mono: Mono) -> Now {
        let elapsed = i64::try_from(mono.0 / 1000).unwrap_or(i64::MAX);
        let drifted = elapsed + elapsed.saturating_mul(self.drift_ppm) / 1_000_000;
        Now {
            mono,
            wall_ms: EPOCH_MS.saturating_add_signed(drifted + self.offset_ms + self.jump_ms),
        }
    }

    /// Starts the node from what is on the disk. If `interrupted`, the process ends at that many
    /// calls of the disk, unless it has started before.
    ///
    /// # Errors
    /// The node cannot start.
    pub(crate) fn start(
        &mut self,
        proposal: &Layout,
        journal: Rc<RefCell<Journal>>,
        settings: &Settings,
        mono: Mono,
        interrupted: Option<u64>,
    ) -> Result<Recovery, StartError> {
        self.incarnation += 1;
        self.clean.clear();
        let seed = Seed { bytes: self.rng.bytes() };
        self.disk.limit_page_cache(settings.page_cache_blocks);
        let disk = Arc::new(self.disk.clone());
        let never = u64::MAX;
        let end = interrupted.map_or(never, |calls| self.disk.calls().saturating_add(calls));
        self.disk.cut_power_at(end);
        let storage =
            kvorum_storage::Options { engine: self.engine.clone(), ..settings.storage.clone() };
        let opened = Store::open(disk, storage, seed);
        if self.disk.is_off() {
            return Err(StartError::Interrupted);
        }
        self.disk.cut_power_at(never);
        let (store, recovery) = opened?;
        let seed = self.rng.any();
        let now = self.now(mono);
        let nonce = self.rng.any();
        let info = NodeInfo {
            name: format!("node-{}", self.id),
            address: format!("node-{}:7100", self.id),
            region: settings.regions.name(self.region).to_owned(),
            zone: self
                .id
                .get()
                .checked_rem(settings.zones)
                .map(|zone| format!("zone-{zone}"))
                .unwrap_or_default(),
            weight: 1,
            log_id: recovery.log_id,
            feature_levels: FEATURE_LEVELS,
        };
        let config = Config {
            info,
            index_in_memory: self.engine.is_none(),
            ..settings.driver(self.id, seed)
        };
        let recorder = Recorder { store, journal, node: self.id };
        self.node = Some(Node::new(recorder, &recovery, config, proposal, now, nonce)?);
        Ok(recovery)
    }

    /// Lets the node go on if it is stopped.
    pub(crate) fn resume(&mut self, now: Mono) {
        if std::mem::take(&mut self.paused) {
            self.node.iter_mut().for_each(|node| node.resume(now));
        }
    }

    /// Compares what was recovered with what had been called durable.
    ///
    /// # Errors
    /// [`NotRecovered`].
    pub fn check_recovery(&mut self, recovery: &Recovery) -> Result<(), NotRecovered> {
        let whole = recovery.corruption.is_none() && recovery.recovered >= self.durable;
        self.durable = recovery.recovered;
        if whole || self.harmed { Ok(()) } else { Err(NotRecovered) }
    }

    /// Ends the node, running or starting. With `power` the machine loses power as well: what was
    /// not synced survives as the disk's cache decides. Without, the operating system keeps what was
    /// written, synced or not. Of what was on its way to the disk, everything has
    /// happened, nothing, or the first few calls.
    pub fn crash(&mut self, power: bool) {
        if let Some(mut node) = self.node.take() {
            let job = node.job.take().map(|job| -> DiskJob { Box::new(|| drop(job.run())) });
            let work = match node.maintenance.take() {
                Some(Maintenance::Begun(work)) => Some(work),
                Some(Maintenance::Ended(_)) | None => None,
            };
            let work = work.map(|work| -> DiskJob { Box::new(|| drop(work.run())) });
            let mut disk_jobs: Vec<DiskJob> = job.into_iter().chain(work).collect();
            if self.rng.permille(500) {
                disk_jobs.reverse();
            }
            for disk_job in disk_jobs {
                match self.rng.between(0, 3) {
                    0 => {}
                    1 => disk_job(),
                    long => {
                        let calls = self.rng.between(1, if long == 2 { 12 } else { 2 });
                        self.cut_short(disk_job, calls);
                    }
                }
            }
        }
        if power {
            let survival = match self.cache {
                Cache::Whimsical => Survival::Random(self.rng.any()),
                Cache::Volatile => Survival::Nothing,
                Cache::Protected => Survival::Everything,
            };
            self.disk.power_cycle(survival);
        } else {
            self.disk.kill();
        }
        (self.paused, self.metadata) = (false, None);
    }

    /// Lets the first few calls of a job reach the disk: a frame takes two (write and sync),
    /// initializing a segment or finishing a checkpoint more.
    fn cut_short(&self, disk_job: DiskJob, calls: u64) {
        self.disk.cut_power_at(self.disk.calls() + calls);
        disk_job();
        if !self.disk.is_off() {
            self.disk.cut_power_at(u64::MAX);
        }
    }

    /// How long the next sync takes, in microseconds.
    pub fn sync_time(&mut self) -> u64 {
        let stalls = self.has_stalls && self.rng.permille(3);
        let slow = if stalls { self.rng.between(10_000, 400_000) } else { 0 };
        self.rng.between(self.sync_micros.0, self.sync_micros.1) + slow
    }

    /// How long a piece of background work takes, in microseconds.
    pub fn work_time(&mut self) -> u64 {
        let slow = if self.rng.permille(100) { self.rng.between(0, 500_000) } else { 0 };
        self.rng.between(100, 20_000) + slow
    }

    /// How long a disk read takes, in microseconds.
    pub fn read_time(&mut self) -> u64 {
        let slow = if self.rng.permille(10) { self.rng.between(0, 200_000) } else { 0 };
        self.rng.between(50, 3_000) + slow
    }

    /// Whether background work reaches the disk as soon as it begins, and not as it ends.
    pub fn works_at_once(&mut self) -> bool {
        self.rng.permille(500)
    }

    /// How far the wall clock is off, in milliseconds, drift included.
    #[must_use]
    pub const fn clock_error_ms(&self, mono: Mono) -> u64 {
        let drift = (mono.0 / 1_000).saturating_mul(self.drift_ppm.unsigned_abs()) / 1_000_000;
        self.offset_ms.unsigned_abs() + drift
    }

    /// How long the next turn waits for more work, in microseconds.
    pub fn turn_delay(&mut self) -> u64 {
        self.rng.between(1, 200)
    }
}
