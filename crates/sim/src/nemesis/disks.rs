//! Disk faults: full disks, bit rot, wipes and rollbacks to an older image.

use kvorum_storage::{Disk, SimDisk};
use memchr::memmem;

use crate::node::Node;
use crate::rng::Rng;
use crate::world::{Event, World};

/// A prefix of a value that is this long, in bytes, occurs nowhere else on a disk.
const UNIQUE: usize = 24;

impl World {
    /// Fills a disk up to what is on it.
    pub(super) fn fill(&mut self, host: usize) {
        let Some(host) = self.host(host) else { return };
        let used = used_bytes(&host.disk);
        host.disk.set_capacity(Some(used));
    }

    /// Lets a disk take as much as it likes again.
    pub(super) fn free(&mut self, host: usize) {
        if let Some(host) = self.host(host) {
            host.disk.set_capacity(None);
        }
    }

    /// Whether a disk may be harmed: only while every node is complete and no other disk is
    /// rotten, since what two of three replicas have lost cannot be restored.
    fn may_harm(&self, host: usize) -> bool {
        self.may_destroy(&[host]) && self.all_are_whole() && self.is_redundant()
    }

    /// Whether the disks of all other members are known to be intact.
    pub(crate) fn may_destroy(&self, hosts: &[usize]) -> bool {
        self.nemesis.rotten.is_none_or(|rotten| hosts.contains(&rotten))
            && self.dead_member().is_none()
            && (self.members().all(|host| !host.harmed) || self.all_are_whole())
    }

    /// Whether every partition tolerates the loss of a replica.
    pub(crate) fn is_redundant(&self) -> bool {
        self.layout.assignments().all(|(_, one)| one.current.len().min(one.target().len()) >= 3)
    }

    /// Stops a node for good.
    pub(crate) fn destroy(&mut self, host: usize) {
        self.trace.note(self.now, || format!("host {host} dies"));
        self.nemesis.touched_disks = true;
        self.nemesis.rotten.take_if(|rotten| *rotten == host);
        self.crash(host, true);
        if let Some(target) = self.host(host) {
            target.retired = true;
        }
    }

    fn all_are_whole(&self) -> bool {
        self.members().all(|host| !host.paused && host.node.as_ref().is_some_and(Node::is_whole))
    }

    fn harm(&mut self, host: usize) {
        self.nemesis.touched_disks = true;
        if let Some(target) = self.host(host) {
            target.harmed = true;
        }
    }

    /// Ends a node and puts an image on its disk.
    pub(crate) fn put_back(&mut self, host: usize, image: &SimDisk) {
        self.harm(host);
        self.crash(host, false);
        if let Some(target) = self.host(host) {
            target.disk.restore(image);
        }
    }

    /// Wipes a disk, puts back an older image, or flips a bit, while the node is down.
    pub(super) fn corruption(&mut self, host: usize) {
        if !self.may_harm(host) {
            return;
        }
        self.harm(host);
        self.crash(host, false);
        let draw = (self.nemesis.rng.between(0, 3), self.nemesis.rng.any());
        let image = self.nemesis.image.take();
        let Some(target) = self.hosts.get_mut(host) else { return };
        match (draw, image) {
            ((0, _), _) => target.disk.restore(&SimDisk::new()),
            ((1, _), Some((of, image))) if of == host => target.disk.restore(&image),
            ((_, bits), _) => {
                let mut rng = Rng::new(bits);
                if let Some((name, place)) = somewhere(&target.disk, &mut rng) {
                    flip(&target.disk, &name, place, &mut rng);
                }
                self.nemesis.rotten = Some(host);
            }
        }
        self.after(500_000, Event::Start { host });
    }

    /// Damages values on all disks. Each value always rots on the same host, so a write that a
    /// quorum acknowledged keeps an intact copy.
    pub(super) fn scatter_rot(&mut self) {
        let mut rng = self.nemesis.rng.fork();
        for _ in 0..3 {
            let values =
                [self.clients.a_written_value(&mut rng), self.strong.a_written_value(&mut rng)];
            for value in values.iter().flatten().filter(|value| value.len() >= UNIQUE) {
                let host = value
                    .first()
                    .map_or(0, |byte| usize::from(*byte) % self.settings.nodes as usize);
                self.damage(host, &[value]);
            }
        }
    }

    /// Flips one bit, or one in every byte, wherever a disk holds one of these byte strings.
    /// Returns the number of places.
    pub(crate) fn damage(&mut self, host: usize, values: &[&[u8]]) -> usize {
        self.harm(host);
        let Some(disk) = self.hosts.get(host).map(|host| &host.disk) else { return 0 };
        let rng = &mut self.nemesis.rng;
        let mut damaged = 0;
        for name in segments(disk) {
            let contents = disk.contents(&name).unwrap_or_default();
            for value in values {
                for start in memmem::find_iter(&contents, value) {
                    let one = rng.index(value.len());
                    let bytes = if rng.permille(300) { one..one + 1 } else { 0..value.len() };
                    self.trace.note(self.now, || {
                        format!("{name} of host {host} rots at {start} + {bytes:?}")
                    });
                    for byte in bytes {
                        flip(disk, &name, (start + byte) as u64, rng);
                    }
                    damaged += 1;
                }
            }
        }
        damaged
    }

    /// Flips scattered bits in a file range under a running node, often within a value.
    pub(super) fn rot(&mut self, host: usize) {
        if !self.may_harm(host) {
            return;
        }
        self.harm(host);
        self.nemesis.rotten = Some(host);
        let mut rng = self.nemesis.rng.fork();
        let value = match rng.permille(500) {
            true => self.clients.a_written_value(&mut rng),
            false => self.strong.a_written_value(&mut rng),
        };
        let Some(disk) = self.hosts.get(host).map(|host| &host.disk) else { return };
        let value = value.filter(|_| rng.permille(700));
        let (spot, length) = match value.and_then(|value| find(disk, &value)) {
            Some((name, place, length)) => (Some((name, place)), length),
            None => (somewhere(disk, &mut rng), rng.between(1, 64 << 10)),
        };
        let Some((name, start)) = spot else { return };
        self.trace.note(self.now, || format!("{name} of host {host} rots from {start} on"));
        let step = rng.between(1, length.min(1_000));
        let mut place = start + rng.between(0, step - 1);
        while place < start + length && flip(disk, &name, place, &mut rng) {
            place += rng.between(1, step);
        }
    }
}

/// The names of the log segments, newest first.
fn segments(disk: &SimDisk) -> impl Iterator<Item = String> {
    let segment = |name: &String| name.ends_with(".log") && !name.starts_with("free");
    disk.list().unwrap_or_default().into_iter().filter(segment).rev()
}

/// Where a segment holds these bytes, searched from the newest one on.
fn find(disk: &SimDisk, bytes: &[u8]) -> Option<(String, u64, u64)> {
    for name in segments(disk) {
        let contents = disk.contents(&name).unwrap_or_default();
        if let Some(place) = memmem::find(&contents, bytes) {
            return Some((name, place as u64, bytes.len() as u64));
        }
    }
    None
}

/// A byte of a file, rather where something was written.
fn somewhere(disk: &SimDisk, rng: &mut Rng) -> Option<(String, u64)> {
    let files = disk.list().unwrap_or_default();
    let mut found = None;
    for _ in 0..20 {
        let name = rng.pick(&files)?;
        let contents = disk.contents(name).unwrap_or_default();
        let place = rng.index(contents.len());
        found = Some((name.clone(), place as u64));
        if contents.get(place).is_some_and(|byte| *byte != 0) {
            break;
        }
    }
    found
}

fn flip(disk: &SimDisk, name: &str, place: u64, rng: &mut Rng) -> bool {
    disk.flip(name, place, u8::try_from(rng.between(0, 7)).unwrap_or(0))
}

fn used_bytes(disk: &SimDisk) -> u64 {
    let names = disk.list().unwrap_or_default();
    names.iter().filter_map(|name| disk.contents(name)).map(|bytes| bytes.len() as u64).sum()
}
