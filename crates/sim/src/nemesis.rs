//! Seeded fault injection.

mod disks;
mod leaders;
mod links;

use kvorum_shard::In;
use kvorum_storage::SimDisk;

use crate::rng::Rng;
use crate::settings::Settings;
use crate::world::{Event, World};

/// The state of the injected faults.
#[derive(Debug)]
pub struct Nemesis {
    rng: Rng,
    injected: usize,
    touched_disks: bool,
    stopped: bool,
    /// The one disk that may hold corruption that nobody has found yet.
    rotten: Option<usize>,
    /// Power fails with the next write that is acknowledged: on one machine or on all.
    armed: Option<Option<usize>>,
    /// Power fails on all machines with one of the next pieces of background work, counted down.
    awaited_work: Option<u64>,
    /// The one host whose clock jumps against the majority.
    wrong_clock: Option<usize>,
    /// An older image of one disk: whose, and what.
    image: Option<(usize, SimDisk)>,
}

/// The kinds of faults.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    KillAll,
    /// A node stops in order: it hands over what it leads first.
    Leave,
    /// A node is killed and does not come back soon.
    Absence,
    PowerCut,
    PowerCutAll,
    /// Processes are killed; what they had written and not synced is lost when the power fails
    /// soon after, while they are down or when they have started again.
    KillThenPowerCut,
    KillThenPowerCutAll,
    /// Power fails as soon as a client is told that its write is safe.
    PowerCutAtAck,
    PowerCutAllAtAck,
    /// Power fails in the middle of a piece of background work.
    PowerCutAtWork,
    Pause,
    /// A node stays connected, but adopts no new metadata.
    Lag,
    CutOneWay,
    Isolate,
    /// A node is cut off, and only the others know.
    Depose,
    Reset,
    /// One link is cut in both directions.
    CutLink,
    /// A node is cut off repeatedly.
    Flap,
    /// Bandwidth is limited.
    Throttle,
    /// The bulk stream of one link stalls, so later requests overtake large ones.
    StallBulk,
    /// Frames arrive after their sender has given up the connection.
    LateFrames,
    HealNetwork,
    /// A region is cut off, often for longer than `evict_after`.
    CutRegion,
    ClockJump,
    ClockDrift,
    MinorityClockJump,
    CorruptionDisk,
    /// A bit flips under a running node.
    Rot,
    /// Different values rot on all disks.
    ScatteredRot,
    ImageDisk,
    FillDisk,
    FreeDisk,
    SlowDisk,
    /// A node finds its disk too slow for a leader, or well again.
    JudgeDisk,
    SyncError,
}

impl Nemesis {
    /// A nemesis that has done nothing yet.
    #[must_use]
    pub fn new(rng: Rng) -> Nemesis {
        Nemesis {
            rng,
            injected: 0,
            touched_disks: false,
            stopped: false,
            rotten: None,
            armed: None,
            awaited_work: None,
            wrong_clock: None,
            image: None,
        }
    }

    /// How many faults it has injected.
    #[must_use]
    pub const fn injected(&self) -> usize {
        self.injected
    }

    /// Whether durable data has been destroyed.
    #[must_use]
    pub const fn touched_disks(&self) -> bool {
        self.touched_disks
    }

    /// Whether the faults have ended.
    pub const fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// No more faults.
    pub fn stop(&mut self) {
        self.stopped = true;
    }

    /// Whether the next start of a node is interrupted: after how many calls of its disk, and
    /// whether by a loss of power.
    pub fn interruption(&mut self, settings: &Settings) -> Option<(u64, bool)> {
        let kills = settings.faults.kills;
        let power = settings.faults.power;
        if self.stopped || !(kills || power) || !self.rng.permille(150) {
            return None;
        }
        let by_power = power && (!kills || self.rng.permille(500));
        Some((self.rng.between(1, 15), by_power))
    }
}

impl World {
    /// Injects the next fault and schedules the one after.
    pub(crate) fn next_fault(&mut self) {
        if self.nemesis.stopped {
            return;
        }
        let faults = self.possible_faults();
        if let Some(&fault) = self.nemesis.rng.pick(&faults) {
            self.nemesis.injected += 1;
            let host = self.victim();
            self.trace.note(self.now, || format!("fault {fault:?} on host {host}"));
            self.inject(fault, host);
        }
        let next = self.nemesis.rng.between(100_000, self.settings.calm_micros);
        self.after(next, Event::Fault);
    }

    fn possible_faults(&self) -> Vec<Fault> {
        let allowed = self.settings.faults;
        let groups: [(bool, &[Fault]); 13] = [
            (self.settings.changes.lag, &[Fault::Lag; 2]),
            (
                allowed.kills,
                &[Fault::Kill, Fault::Kill, Fault::KillAll, Fault::Leave, Fault::Leave],
            ),
            (allowed.absences || self.settings.changes.evictions, &[Fault::Absence]),
            (allowed.power, POWER_CUTS),
            (
                allowed.kills && allowed.power,
                &[Fault::KillThenPowerCut, Fault::KillThenPowerCutAll],
            ),
            (allowed.pauses, &[Fault::Pause, Fault::SlowDisk, Fault::JudgeDisk]),
            (allowed.cuts, CUTS),
            (allowed.clocks, &[Fault::ClockJump, Fault::ClockDrift]),
            (allowed.minority_clock, &[Fault::MinorityClockJump; 3]),
            (allowed.scattered_rot, &[Fault::ScatteredRot; 3]),
            (allowed.disks, DISKS),
            (allowed.space, &[Fault::FillDisk, Fault::FreeDisk]),
            (allowed.region_cuts, &[Fault::CutRegion; 2]),
        ];
        groups.iter().filter(|(may, _)| *may).flat_map(|(_, faults)| *faults).copied().collect()
    }

    fn inject(&mut self, fault: Fault, host: usize) {
        let count = self.hosts.len();
        let other = (host + 1 + self.nemesis.rng.index(count - 1)) % count;
        match fault {
            Fault::Kill => self.kill(host, false),
            Fault::PowerCut => self.kill(host, true),
            Fault::KillAll => (0..self.hosts.len()).for_each(|host| self.kill(host, false)),
            Fault::Leave => self.leave(host),
            Fault::Absence => self.send_away(host),
            Fault::PowerCutAll => self.cut_power(None),
            Fault::KillThenPowerCut => {
                self.kill(host, false);
                self.power_cut_soon(Some(host));
            }
            Fault::KillThenPowerCutAll => {
                (0..self.hosts.len()).for_each(|host| self.kill(host, false));
                self.power_cut_soon(None);
            }
            Fault::PowerCutAtAck => self.nemesis.armed = Some(Some(host)),
            Fault::PowerCutAllAtAck => self.nemesis.armed = Some(None),
            Fault::PowerCutAtWork => {
                self.nemesis.awaited_work = Some(self.nemesis.rng.between(0, 20));
            }
            Fault::Pause => self.pause(host),
            Fault::Lag => self.lag(host),
            Fault::CutOneWay => self.cut_one_way(host, other),
            Fault::CutLink => self.cut_link(host, other),
            Fault::Flap => self.flap(host, 4),
            Fault::Throttle => self.network.throttle(self.nemesis.rng.between(50_000, 1_000_000)),
            Fault::StallBulk => {
                self.stall_bulk(host, other);
                self.heal_link_within(4_000_000, host, other);
            }
            Fault::LateFrames => self.delay_frames(other, host),
            Fault::Isolate => self.isolate(host),
            Fault::Depose => self.depose(host, self.settings.faults.clocks),
            Fault::Reset => self.reset(host, other),
            Fault::HealNetwork => self.heal_network(),
            Fault::CutRegion => self.cut_region_of(host),
            Fault::MinorityClockJump => self.jump_minority_clock(host),
            Fault::ClockJump => {
                let jump = self.nemesis.rng.between(0, 20_000);
                self.watch_clocks();
                if let Some(host) = self.host(host) {
                    host.offset_ms = i64::try_from(jump).unwrap_or(0) - 10_000;
                }
            }
            Fault::ClockDrift => {
                let drift = self.nemesis.rng.between(0, 2_000);
                self.watch_clocks();
                if let Some(host) = self.host(host) {
                    host.drift_ppm = i64::try_from(drift).unwrap_or(0) - 1_000;
                }
            }
            Fault::CorruptionDisk => self.corruption(host),
            Fault::Rot => self.rot(host),
            Fault::ScatteredRot => self.scatter_rot(),
            Fault::ImageDisk => {
                self.nemesis.image =
                    self.hosts.get(host).map(|machine| (host, machine.disk.snapshot()));
            }
            Fault::FillDisk => self.fill(host),
            Fault::FreeDisk => self.free(host),
            Fault::SlowDisk => {
                let low = self.nemesis.rng.between(20, 50_000);
                if let Some(host) = self.host(host) {
                    host.sync_micros = (low, low * 2);
                }
            }
            Fault::JudgeDisk => self.judge_disk(host),
            Fault::SyncError => {
                let ahead = self.nemesis.rng.between(1, 10);
                if let Some(host) = self.host(host) {
                    host.disk.fail_at(host.disk.calls() + ahead, std::io::ErrorKind::Other);
                }
            }
        }
    }

    fn kill(&mut self, host: usize, power: bool) {
        self.crash(host, power);
        let quick = self.nemesis.rng.permille(300);
        let most = if quick { 50_000 } else { 5_000_000 };
        let wait = self.nemesis.rng.between(1_000, most);
        self.after(wait, Event::Start { host });
    }

    /// Kills a node for longer than hints are kept and GC horizons lag.
    fn send_away(&mut self, host: usize) {
        self.crash(host, false);
        let wait = self.nemesis.rng.between(5_000_000, 25_000_000);
        self.after(wait, Event::Start { host });
    }

    /// A machine loses power, or all do at once.
    pub(crate) fn cut_power(&mut self, host: Option<usize>) {
        if self.nemesis.stopped {
            return;
        }
        match host {
            Some(host) => self.kill(host, true),
            None => (0..self.hosts.len()).for_each(|host| self.kill(host, true)),
        }
    }

    /// A client has been told that its write is safe.
    pub(crate) fn write_acknowledged(&mut self, by: usize) {
        if self.nemesis.armed.is_some_and(|host| host.is_none_or(|host| host == by)) {
            let host = self.nemesis.armed.take().flatten();
            self.after(0, Event::PowerCut { host });
        }
    }

    /// A machine has begun a piece of background work that takes some time.
    pub(crate) fn work_begun(&mut self, by: usize, micros: u64) {
        match self.nemesis.awaited_work {
            Some(0) => {
                self.nemesis.awaited_work = None;
                let all = self.nemesis.rng.permille(300);
                let wait = self.nemesis.rng.between(0, micros.min(3_000));
                self.after(wait, Event::PowerCut { host: (!all).then_some(by) });
            }
            Some(more) => self.nemesis.awaited_work = Some(more - 1),
            None => {}
        }
    }

    fn power_cut_soon(&mut self, host: Option<usize>) {
        let wait = self.nemesis.rng.between(1_000, 200_000);
        self.after(wait, Event::PowerCut { host });
    }

    fn lag(&mut self, host: usize) {
        self.delay_metadata(host, true);
        let lasts = self.nemesis.rng.between(200_000, 10_000_000);
        self.after(lasts, Event::EndLag { host });
    }

    /// Keeps a running node from adopting new metadata, or lets it again.
    pub(crate) fn delay_metadata(&mut self, host: usize, delayed: bool) {
        if let Some(shard) = self.host(host).and_then(|host| host.node.as_mut()?.driver.shard_mut())
        {
            shard.delay_metadata(delayed);
        }
        self.push(host, In::Deadline);
    }

    fn pause(&mut self, host: usize) {
        let wait = self.nemesis.rng.between(1_000, 20_000_000);
        let Some(target) = self.host(host) else { return };
        if target.node.is_none() || target.paused {
            return;
        }
        target.paused = true;
        let incarnation = target.incarnation;
        self.after(wait, Event::Resume { host, incarnation });
    }

    fn jump_minority_clock(&mut self, victim: usize) {
        let host = *self.nemesis.wrong_clock.get_or_insert(victim);
        let rng = &mut self.nemesis.rng;
        let size = rng.pick(&[2_000, 60_000, 10_800_000]).copied().unwrap_or_default();
        let jump_ms = if rng.permille(600) { size } else { -size };
        let lasts = rng.between(100_000, 8_000_000);
        self.jump_clock(host, jump_ms);
        self.after(lasts, Event::HealClock { host });
    }

    /// Sets a wall clock wrong without widening the checkers' tolerance; zero sets it right.
    pub(crate) fn jump_clock(&mut self, host: usize, jump_ms: i64) {
        self.trace.note(self.now, || format!("the clock of host {host} is off by {jump_ms} ms"));
        self.watch_clocks();
        if let Some(host) = self.host(host) {
            host.jump_ms = jump_ms;
        }
    }
}

const POWER_CUTS: &[Fault] = &[
    Fault::PowerCut,
    Fault::PowerCut,
    Fault::PowerCutAll,
    Fault::PowerCutAtAck,
    Fault::PowerCutAllAtAck,
    Fault::PowerCutAtWork,
    Fault::PowerCutAtWork,
];
const CUTS: &[Fault] = &[
    Fault::CutOneWay,
    Fault::Isolate,
    Fault::Depose,
    Fault::Depose,
    Fault::Reset,
    Fault::CutLink,
    Fault::Flap,
    Fault::Throttle,
    Fault::StallBulk,
    Fault::LateFrames,
    Fault::HealNetwork,
    Fault::HealNetwork,
    Fault::HealNetwork,
    Fault::HealNetwork,
];
const DISKS: &[Fault] =
    &[Fault::CorruptionDisk, Fault::Rot, Fault::Rot, Fault::ImageDisk, Fault::SyncError];
