//! Run settings, drawn from the seed unless the caller overrides them.

use std::time::Duration;

use kvorum_control::{NodeInfo, Policy};
use kvorum_core::NodeId;
use kvorum_core::RequestMemory;
use kvorum_core::format::FEATURE_LEVELS;
use kvorum_replication::{leaderless, raft};

use crate::regions::Regions;
use crate::rng::Rng;
use crate::stopwatch;

/// The settings of one run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// How long clients and faults go on, in virtual time.
    pub duration: Duration,
    /// How many nodes bootstrap the cluster.
    pub nodes: u32,
    /// How many of them hold a partition.
    pub replicas: usize,
    /// How many partitions.
    pub partitions: usize,
    /// How many clients.
    pub clients: usize,
    /// How many keys.
    pub keys: usize,
    /// How long a client thinks between two operations at most, in microseconds.
    pub think_micros: u64,
    /// How far off the clocks are from the beginning, in milliseconds: often within what replicas
    /// accept, so that versions and real time disagree, sometimes far beyond.
    pub skew_ms: u64,
    /// What a loss of power leaves of what was not synced.
    pub cache: Cache,
    /// How long the sync of the fastest disk takes at most, in microseconds.
    pub sync_micros: u64,
    /// The longest pause between two faults, in microseconds.
    pub calm_micros: u64,
    /// Options of every store.
    pub storage: kvorum_storage::Options,
    /// Options of every shard.
    pub shard: kvorum_shard::Options,
    /// What there is of a strong keyspace.
    pub strong: Strong,
    /// The readers of its change feed.
    pub feed: Feed,
    /// Whether a client speaks the Redis protocol during the random faults.
    pub resp_client: bool,
    /// A deliberate fault of its sessions.
    pub resp_mutation: Option<kvorum_resp::Mutation>,
    /// A deliberate fault: the permission to bootstrap is never withdrawn.
    pub keeps_marker: bool,
    /// A deliberate fault: a backup ignores that a clock was set during its cut.
    pub keeps_void_cuts: bool,
    /// Which kinds of faults may happen.
    pub faults: Faults,
    /// Which changes the operator makes.
    pub changes: Changes,
    /// The settings of the control plane.
    pub policy: Policy,
    /// The number of zones, which nodes are assigned to in turn; zero for none.
    pub zones: u32,
    /// The regions; none in most runs.
    pub regions: Regions,
    /// Whether an input waits until the open frame has room for it, as in a server. Otherwise a short
    /// frame at the end of a segment may refuse it, which exercises the handling of such refusals.
    pub waits_for_room: bool,
    /// Whether every sync is proved, also while all replicas keep up.
    pub always_proves: bool,
    /// Breaks a rule: writes are acknowledged by a majority that has not proved them.
    pub acknowledges_unproved: bool,
    /// Whether there are two more keyspaces, for a scenario's own requests.
    pub scripted: bool,
    /// Their number of partitions, if not that of the clients' keyspaces.
    pub script_partitions: Option<usize>,
    /// The blocks in the page cache of a node, if it is so small that reads miss it.
    pub page_cache_blocks: Option<usize>,
    /// Whether the nodes keep their index in an engine's table.
    pub index_on_disk: bool,
}

/// Settings of the strong keyspace and its clients.
#[derive(Clone, Copy, Debug)]
pub struct Strong {
    /// How many nodes hold a partition.
    pub replicas: usize,
    /// How many partitions.
    pub partitions: usize,
    /// How many clients.
    pub clients: usize,
    /// How many of them pipeline.
    pub pipelines: usize,
    /// The maximum number of flushes. Most runs have none, because a flush hides lost writes.
    pub flushes: usize,
    /// How many of a thousand requests for a collection are `SCRIPT KILL`.
    pub kill_permille: u64,
    /// How many objects are in use at a time.
    pub objects: usize,
    /// How long a client thinks between two operations at most, in microseconds.
    pub think_micros: u64,
    /// How many of a thousand values expire.
    pub expiring_permille: u64,
}

/// The readers of the change feed in a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Feed {
    /// There are watchers and backups.
    pub readers: bool,
    /// Some of their requests go through a gateway.
    pub gateway: bool,
}

/// The fault kinds enabled in a run. Each seed enables a subset, so faults also occur in isolation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    /// Processes are killed and restarted.
    pub kills: bool,
    /// Machines lose power.
    pub power: bool,
    /// Nodes are away for longer than anything waits for them.
    pub absences: bool,
    /// Processes are stopped for a while.
    pub pauses: bool,
    /// The network is cut, in one direction or both.
    pub cuts: bool,
    /// Clocks jump and drift.
    pub clocks: bool,
    /// Disks are wiped, corrupted or replaced by an older image.
    pub disks: bool,
    /// One clock jumps by up to hours, while the others agree.
    pub minority_clock: bool,
    /// Different values rot on several disks at once.
    pub scattered_rot: bool,
    /// Disks fill up.
    pub space: bool,
    /// A region is cut off.
    pub region_cuts: bool,
}

/// The changes of the cluster that are enabled in a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Changes {
    /// Nodes join, and are drained and removed.
    pub nodes: bool,
    /// Nodes are down for longer than `evict_after`.
    pub evictions: bool,
    /// Nodes die and are replaced.
    pub replacements: bool,
    /// Replication factors change.
    pub replication: bool,
    /// The replicas per region and the leader region change.
    pub regions: bool,
    /// Keyspaces are split.
    pub splits: bool,
    /// Keyspaces are created and dropped.
    pub keyspaces: bool,
    /// A majority dies, and the cluster is recovered.
    pub recoveries: bool,
    /// Connected nodes adopt new metadata late.
    pub lag: bool,
}

/// The fate of unsynced writes in a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cache {
    /// Each sector survives or not.
    Whimsical,
    /// Nothing survives: what was lost leaves no trace.
    Volatile,
    /// Everything survives.
    Protected,
}

impl Settings {
    /// The settings of a seed.
    #[must_use]
    pub fn draw(seed: u64, duration: Duration) -> Settings {
        let mut rng = Rng::new(seed ^ 0x5e77_1265);
        let (nodes, replicas) = match rng.between(0, 99) {
            0..5 => (1, 1),
            5..15 => (3, 1),
            15..80 => (3, 3),
            80..92 => (5, 3),
            _ => (5, 5),
        };
        let mut faults = Faults {
            kills: rng.permille(600),
            power: rng.permille(600),
            pauses: rng.permille(400),
            cuts: rng.permille(500),
            clocks: rng.permille(400),
            disks: rng.permille(300),
            space: rng.permille(100),
            absences: Rng::new(seed ^ 0xab5e_9ce5).permille(400),
            ..Faults::default()
        };
        // What the only copy loses nobody can restore.
        faults.disks &= replicas > 1;
        let mut extra = Rng::new(seed ^ 0x6a75_6d70);
        faults.minority_clock = replicas > 1 && !faults.clocks && extra.permille(400);
        faults.scattered_rot = replicas > 1 && !faults.disks && extra.permille(300);
        // Few keys and little thinking bring writes of one key close together.
        let crowded = rng.permille(300);
        let keys = match rng.between(0, 9) {
            _ if crowded => rng.between(1, 3),
            0..6 => rng.between(2, 30),
            _ => rng.between(30, 200),
        };
        let skew_ms = match rng.between(0, 9) {
            0..4 => 0,
            _ if faults.minority_clock => rng.between(0, 50),
            4..8 => rng.between(0, 240),
            _ => rng.between(240, 10_000),
        };
        let mut storage = Settings::storage(&mut rng);
        storage.sync_durable_lsn = Rng::new(seed ^ 0x6c_736e).permille(850);
        let changes = Changes::draw(seed, replicas, faults);
        Settings {
            changes,
            policy: Policy {
                evict_after: Duration::from_secs(if changes.evictions { 10 } else { 0 }),
                replication_factor: u8::try_from(replicas).ok(),
            },
            zones: if changes.nodes && extra.permille(300) { 3 } else { 0 },
            regions: Regions::default(),
            duration,
            nodes,
            replicas,
            partitions: changes.eventual_partitions(1 << rng.between(0, 4), false),
            clients: usize::try_from(rng.between(2, 12)).unwrap_or(2),
            keys: usize::try_from(keys).unwrap_or(1),
            think_micros: if crowded { 30_000 } else { 100_000 },
            skew_ms,
            cache: match rng.between(0, 9) {
                0..6 => Cache::Whimsical,
                6..9 => Cache::Volatile,
                _ => Cache::Protected,
            },
            sync_micros: if rng.permille(200) { 40_000 } else { 2_000 },
            calm_micros: if rng.permille(300) { 1_500_000 } else { 6_000_000 },
            shard: Settings::shard(seed, &mut rng, &storage),
            storage,
            strong: Strong::draw(seed, nodes, replicas),
            feed: Feed { readers: true, gateway: Rng::new(seed ^ 0x6761_7465).permille(300) },
            resp_client: false,
            resp_mutation: None,
            keeps_marker: false,
            keeps_void_cuts: false,
            page_cache_blocks: None,
            index_on_disk: false,
            faults,
            waits_for_room: Rng::new(seed ^ 0x726f_6f6d).permille(500),
            always_proves: Rng::new(seed ^ 0x7072_6f76).permille(150),
            acknowledges_unproved: false,
            scripted: false,
            script_partitions: None,
        }
    }

    /// The settings of a driver that reports nothing about itself.
    pub(crate) fn driver(&self, me: NodeId, seed: u64) -> kvorum_driver::Config {
        let request_memory = RequestMemory::new(RequestMemory::DEFAULT_BYTES);
        kvorum_driver::Config {
            shard: kvorum_shard::Options { me, seed, request_memory, ..self.shard.clone() },
            info: NodeInfo { feature_levels: FEATURE_LEVELS, ..NodeInfo::default() },
            policy: self.policy,
            segment_bytes: self.storage.segment_bytes.into(),
            index_in_memory: true,
            always_proves: self.always_proves,
            mutation: if self.acknowledges_unproved {
                Some(kvorum_driver::Mutation::AcknowledgeUnproved)
            } else {
                (!self.waits_for_room).then_some(kvorum_driver::Mutation::IgnoreShortFrames)
            },
        }
    }

    /// Spreads the cluster over regions. Drawn apart, so that it changes no other seed.
    pub(crate) fn draw_regions(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ 0x0072_6567_696f_6e73);
        // Regions, nodes and replicas. Only three replicas in a region have distinct quorums.
        let shapes = [(2, 5, 5), (2, 6, 6), (2, 7, 6), (2, 7, 6), (3, 4, 3), (3, 7, 7)];
        let (count, nodes, replicas) = rng.pick(&shapes).copied().unwrap_or((2, 6, 6));
        self.regions = Regions { count, round_trips_ms: [(); 3].map(|()| rng.between(10, 100)) };
        (self.nodes, self.replicas, self.strong.replicas) = (nodes, replicas, 3);
        self.policy.replication_factor = Some(3);
        self.partitions = self.changes.eventual_partitions(1 << rng.between(0, 2), true);
        self.strong.partitions = self.strong.partitions.min(8);
        self.faults.region_cuts = rng.permille(700);
        self.faults.disks = rng.permille(500);
        self.faults.scattered_rot = false;
        self.changes.regions = rng.permille(600);
    }

    /// Turns off random faults and changes, for a scripted run.
    pub(crate) fn disable_faults(&mut self) {
        (self.faults, self.changes, self.zones) = (Faults::default(), Changes::default(), 0);
        self.policy = Policy { replication_factor: Some(3), ..Policy::SERVER };
        self.shard.stopwatch = None;
    }

    /// The lowest replication factor that tolerates the enabled faults.
    pub(crate) const fn min_replication(&self) -> u8 {
        let Faults { disks, scattered_rot, minority_clock, .. } = self.faults;
        if disks || scattered_rot || minority_clock || self.changes.replacements { 3 } else { 1 }
    }

    /// How long tombstones and expired values are kept at least, in milliseconds. Lack of space
    /// overrides `gc_lag`.
    pub(crate) fn min_gc_lag_ms(&self) -> u64 {
        let lag_ms = u64::try_from(self.shard.leaderless.gc_lag.as_millis()).unwrap_or(u64::MAX);
        let pressure = self.faults.space || self.storage.max_disk_bytes > 0;
        if pressure { lag_ms.min(1_000) } else { lag_ms }
    }

    /// Sets the segment size, and scales the limits that depend on it.
    pub(crate) fn resize_segments(&mut self, bytes: u32) {
        let old = std::mem::replace(&mut self.storage.segment_bytes, bytes);
        let raft = &mut self.shard.raft;
        for limit in [
            &mut self.storage.max_value,
            &mut self.shard.frame_bytes,
            &mut raft.max_write_bytes,
            &mut raft.entry_bytes,
            &mut raft.piece.bytes,
        ] {
            *limit = *limit * bytes as usize / old as usize;
        }
    }

    /// Small segments, so that they are created, compacted and freed often.
    fn storage(rng: &mut Rng) -> kvorum_storage::Options {
        let segment_bytes: u32 = 128 << 10 << rng.between(0, 2);
        kvorum_storage::Options {
            value_cache_bytes: if segment_bytes > 128 << 10 { 32 << 10 } else { 0 },
            segment_bytes,
            min_segment_bytes: if rng.permille(300) { 0 } else { segment_bytes },
            // What fits into a quarter of a segment with its key.
            max_value: segment_bytes as usize / 5,
            checkpoint_min_bytes: rng.between(16 << 10, 2 << 20),
            compaction_turn_bytes: 64 << 10,
            compaction_dead_percent: u8::try_from(rng.between(10, 60)).unwrap_or(40),
            scrub_bytes_per_second: *rng.pick(&[0, 64 << 10, 4 << 20]).unwrap_or(&0),
            ..kvorum_storage::Options::default()
        }
    }

    /// The limits of a server, with frames as small against segments as there; sometimes with
    /// queues so short that they fill up.
    fn shard(seed: u64, rng: &mut Rng, storage: &kvorum_storage::Options) -> kvorum_shard::Options {
        let mut options = kvorum_shard::Options::new(NodeId::FIRST);
        options.frame_bytes = storage.segment_bytes as usize / 12;
        if rng.permille(300) {
            options.bulk_bytes = *rng.pick(&[512, 4 << 10]).unwrap_or(&512);
        }
        if rng.permille(150) {
            options.max_peer_bytes = 256 << 10;
            options.max_pending_bytes = 256 << 10;
        }
        options.raft = Settings::raft(rng, storage);
        // A history so short that paused watchers lose their place.
        let mut history = Rng::new(seed ^ 0x6869_7374);
        if history.permille(250) {
            options.raft.history_bytes = 2 << 10 << history.between(0, 6);
            options.raft.history_grace = Duration::from_millis(history.between(0, 2_000));
        }
        options.leaderless = Settings::leaderless(seed);
        if Rng::new(seed ^ 0x736c_6f77).permille(500) {
            options.stopwatch = Some(stopwatch::read);
            options.stopwatch_interval = Some(1);
        }
        // Often enough that a run sees many rounds; drawn apart as well.
        let mut rounds = Rng::new(seed ^ 0x726f_756e_6473);
        options.anti_entropy_interval = Duration::from_secs(rounds.between(1, 5));
        options
    }

    /// Hints or none, often so few that they overflow; sessions that often do not come to the end
    /// of what there is to repair; and deletions that end within seconds, so that a run sees that
    /// many times. Drawn apart, so that it changes nothing else of the seed.
    fn leaderless(seed: u64) -> leaderless::Limits {
        let mut rng = Rng::new(seed ^ 0x001e_ade7_e550);
        let mut limits = leaderless::Limits {
            hints: rng.permille(700),
            settle: Duration::from_millis(rng.between(100, 2_000)),
            session_timeout: Duration::from_secs(2),
            // More than the deadline of a request.
            gc_lag: Duration::from_millis(rng.between(2_000, 8_000)),
            gc_interval: Duration::from_millis(rng.between(300, 3_000)),
            quarantine_bytes: 16 << 10,
            ..leaderless::Limits::SERVER
        };
        if rng.permille(400) {
            limits.hint_keys = rng.index(4);
        }
        if rng.permille(200) {
            limits.hint_bytes = rng.index(400);
        }
        if rng.permille(300) {
            limits.hints_in_flight = 1;
        }
        if rng.permille(200) {
            limits.hint_window = Duration::from_secs(rng.between(0, 10));
        }
        if rng.permille(300) {
            limits.session_records = 2;
        }
        limits
    }

    /// Limits that fit into the frames of the log, as a server's do; often so tight that replicas
    /// fall behind and need copies, and many pieces of them.
    fn raft(rng: &mut Rng, storage: &kvorum_storage::Options) -> raft::Limits {
        let frame_bytes = storage.segment_bytes as usize / 4;
        let mut limits = raft::Limits {
            max_write_bytes: frame_bytes / 4,
            entry_bytes: frame_bytes / 16,
            ..raft::Limits::SERVER
        };
        limits.piece.bytes = limits.entry_bytes;
        if rng.permille(400) {
            limits.kept_log_bytes = 0;
            limits.least_dropped = 1;
        }
        if rng.permille(300) {
            limits.piece.items = 1;
        }
        if rng.permille(200) {
            limits.entry_bytes = 256;
        }
        if rng.permille(200) {
            limits.max_uncommitted_bytes = 2 * limits.max_write_bytes as u64;
        }
        limits
    }
}

impl Changes {
    /// Avoids the few partitions that a join would split into 256, which makes the seed slow. A
    /// cluster with regions is `large`.
    pub(crate) const fn eventual_partitions(self, wanted: usize, large: bool) -> usize {
        let grows = self.nodes || self.evictions || self.replacements || self.recoveries;
        match wanted {
            2 if grows => 1,
            4 | 8 if grows && large => 16,
            4 if grows => 8,
            _ => wanted,
        }
    }

    /// A quarter of the seeds keep their layout.
    fn draw(seed: u64, replicas: usize, faults: Faults) -> Changes {
        let mut rng = Rng::new(seed ^ 0x6d6f_7665);
        if rng.permille(250) {
            return Changes::default();
        }
        // Scattered rot leaves single intact copies, and a wrong clock needs a majority against it.
        Changes {
            nodes: rng.permille(750),
            evictions: rng.permille(400),
            replacements: rng.permille(400) && replicas > 1 && !faults.scattered_rot,
            replication: rng.permille(500),
            regions: false,
            splits: rng.permille(600),
            keyspaces: rng.permille(400),
            recoveries: rng.permille(500) && !faults.scattered_rot && !faults.minority_clock,
            lag: rng.permille(500),
        }
    }
}

impl Strong {
    /// The strong keyspace of a seed; drawn apart, so that it changes nothing else of the seed.
    fn draw(seed: u64, nodes: u32, replicas: usize) -> Strong {
        let mut rng = Rng::new(seed ^ 0x57a7_e09c);
        let nodes = usize::try_from(nodes).unwrap_or(1);
        let replicas = if rng.permille(200) { nodes } else { replicas };
        let crowded = rng.permille(400);
        Strong {
            replicas,
            partitions: *rng.pick(&[1, 1, 8, 16]).unwrap_or(&8),
            clients: usize::try_from(rng.between(3, 7)).unwrap_or(3),
            pipelines: rng.index(3),
            flushes: if rng.permille(250) { 4 } else { 0 },
            kill_permille: 0,
            objects: usize::try_from(rng.between(1, if crowded { 3 } else { 12 })).unwrap_or(1),
            think_micros: if crowded { 60_000 } else { 200_000 },
            expiring_permille: *rng.pick(&[0, 100, 400]).unwrap_or(&0),
        }
    }
}
