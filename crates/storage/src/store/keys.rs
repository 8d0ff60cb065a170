//! Online rotation of encryption keys.
//!
//! A new data key encrypts all later writes, and compaction re-encrypts older data. A retired key
//! is dropped when no file uses it. Encrypting a plaintext store is a rotation from the null key.

use std::io;
use std::sync::Arc;

use kvorum_core::format::{self, UnknownFormat};
use kvorum_core::{Mono, mutated};

use super::maintain::RETRY;
use super::work::Task;
use super::{Seed, Store};
use crate::disk::Disk;
use crate::encryption::{
    IndexDisk, KEYRING, KeyId, Keyring, KeyringError, MasterKey, ResealCursor, UNFINISHED_KEYRING,
};
use crate::error::OpenError;
use crate::log::BLOCK;
use crate::log::segment::Segment;
use crate::options::{Mutation, Options};

/// What the seed is used for besides: the salts of keyrings, and data keys.
const SALT: u64 = 2 << 48;
const DATA_KEY: u64 = 3 << 48;

/// The encryption status of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyStatus {
    /// The master key that wraps the keyring.
    pub master: KeyId,
    /// The data key that new files are encrypted with.
    pub data: KeyId,
    /// A new data key or master key is wanted and not yet in use.
    pub pending: bool,
    /// Bytes of the log.
    pub log_bytes: u64,
    /// Bytes of it that are to be encrypted with the present data key and are not yet.
    pub former_bytes: u64,
    /// Files may be there that need a former data key, or are not encrypted.
    pub has_former: bool,
}

/// The keyring and its pending changes.
#[derive(Debug)]
pub(super) struct Keys {
    ring: Arc<Keyring>,
    /// The first one wraps the keyring from now on.
    masters: Vec<MasterKey>,
    /// Which one wraps it on the disk; nothing before it was written.
    wrapped_by: Option<KeyId>,
    /// The file has to be written whatever it says: a copy in it is corrupted, or a key is new.
    unwritten: bool,
    /// A new data key is wanted.
    rotate: bool,
    /// What is being written, and with which master key.
    next: Option<(Keyring, KeyId)>,
    /// How many keyrings this process has begun to write.
    writes: u64,
    /// A file could not be freed: the next start may find it, with a key that nothing here needs.
    left_behind: bool,
    /// After a failure: not before this time.
    not_before: Mono,
    /// The files of an on-disk index.
    index: Option<IndexDisk>,
    /// Where they may still have sectors of a former key.
    reseal: Option<ResealCursor>,
}

impl Keys {
    /// Reads the keyring, or makes one if there is none and a master key for it. Writes nothing.
    ///
    /// # Errors
    /// [`OpenError::MasterKey`], [`OpenError::Keyring`], [`OpenError::Format`], [`OpenError::Io`].
    pub(super) fn load(disk: &dyn Disk, options: &Options, seed: &Seed) -> Result<Keys, OpenError> {
        let masters = options.master_keys.clone();
        let mut keys = Keys {
            ring: Arc::new(Keyring::plain()),
            masters,
            wrapped_by: None,
            unwritten: false,
            rotate: false,
            next: None,
            writes: 0,
            left_behind: false,
            not_before: Mono(0),
            index: None,
            reseal: None,
        };
        match read(disk).map_err(OpenError::io(format!("read {KEYRING}")))? {
            Some(file) => {
                let decode = |bytes| Keyring::decode(bytes, &options.master_keys);
                let mut copies = file.chunks(BLOCK).filter_map(|copy| decode(copy).ok());
                let (mut ring, master) =
                    copies.next().map_or_else(|| decode(&file), Ok).map_err(refused)?;
                if let Some((other, _)) = copies.find(|(other, _)| !other.same_keys(&ring)) {
                    // One copy is stale, and nothing says which. A retired key must not become active.
                    ring = ring.with_keys_of(other).with_new_key(&seed.secret(DATA_KEY));
                }
                keys.ring = Arc::new(ring);
                keys.wrapped_by = Some(master);
                keys.unwritten = file.get(..BLOCK) != file.get(BLOCK..);
            }
            None if keys.masters.is_empty() => {}
            None => {
                keys.ring = Arc::new(keys.ring.with_new_key(&seed.secret(DATA_KEY)));
                keys.unwritten = true;
            }
        }
        Ok(keys)
    }

    /// Nothing is stored yet: no file needs a former key.
    pub(super) fn forget_former(&mut self) {
        self.unwritten |= self.ring.has_former();
        self.ring = Arc::new(self.ring.reduced(|_| false));
    }

    /// The disk for a store with an on-disk index, whose files are encrypted if the store is. An engine
    /// writes as soon as it is opened, so the keyring is made durable first.
    ///
    /// # Errors
    /// [`OpenError::Io`].
    pub(super) fn index_disk(
        &mut self,
        disk: Arc<dyn Disk>,
        seed: &Seed,
    ) -> Result<Arc<dyn Disk>, OpenError> {
        if !self.ring.encrypts() {
            return Ok(disk);
        }
        // Without a keyring the store still opens as it is.
        if self.wrapped_by.is_none() {
            check_room(&*disk).map_err(OpenError::io("encrypt the index"))?;
        }
        disk.sync_dir().map_err(OpenError::io("sync the data directory"))?;
        self.save(&*disk, seed)?;
        let index = IndexDisk::open(disk, &self.ring);
        let index =
            index.map_err(OpenError::io("encrypt the index, which needs room for a copy"))?;
        self.index = Some(index.clone());
        self.reseal = self.ring.is_rotating().then(ResealCursor::default);
        Ok(Arc::new(index))
    }

    /// The next step of rewriting the index with the active key.
    pub(super) fn reseal_task(&self, now: Mono) -> Option<Task> {
        let from = self.reseal.clone().filter(|_| now >= self.not_before)?;
        Some(Task::Reseal(self.index.clone()?, from))
    }

    /// Takes what came of that step.
    pub(super) fn resealed(&mut self, next: &io::Result<Option<ResealCursor>>, now: Mono) {
        match next {
            Ok(next) => self.reseal.clone_from(next),
            Err(_) => self.not_before = now + RETRY,
        }
    }

    /// Writes the keyring, if it has to be, before anything is encrypted with a new key of it.
    ///
    /// # Errors
    /// [`OpenError::Io`].
    pub(super) fn save(&mut self, disk: &dyn Disk, seed: &Seed) -> Result<(), OpenError> {
        let Some(master) = self.masters.first().filter(|_| self.is_unwritten()) else {
            return Ok(());
        };
        let id = master.id();
        let bytes = self.encode(&self.ring.clone(), seed);
        let written = bytes.and_then(|bytes| write(disk, &bytes));
        written.map_err(OpenError::io(format!("write {KEYRING}")))?;
        (self.wrapped_by, self.unwritten) = (Some(id), false);
        Ok(())
    }

    pub(super) const fn ring(&self) -> &Arc<Keyring> {
        &self.ring
    }

    /// Whether a file that was encrypted with `key` may become another one. What was not encrypted
    /// would stay readable in it until it is written over.
    pub(super) fn may_recycle(&self, key: KeyId, options: &Options) -> bool {
        key != KeyId::NONE || !self.ring.encrypts() || mutated!(options, Mutation::RecyclePlain)
    }

    /// Notes whether the freeing of a file has failed.
    pub(super) const fn freed(&mut self, failed: bool) {
        self.left_behind |= failed;
    }

    /// The new keyring is durable, or the old one remains.
    pub(super) fn written(&mut self, written: bool, now: Mono) {
        let Some((ring, master)) = self.next.take().filter(|_| written) else {
            self.not_before = now + RETRY;
            return;
        };
        let has_rotated = ring.active() != self.ring.active();
        self.rotate &= !has_rotated;
        if let Some(index) = &self.index {
            index.set_keys(&ring);
            if has_rotated {
                self.reseal = Some(ResealCursor::default());
            }
        }
        (self.ring, self.wrapped_by, self.unwritten) = (Arc::new(ring), Some(master), false);
    }

    fn is_unwritten(&self) -> bool {
        self.unwritten || self.wrapped_by != self.masters.first().map(MasterKey::id)
    }

    fn encode(&mut self, ring: &Keyring, seed: &Seed) -> io::Result<Vec<u8>> {
        self.writes += 1;
        let salt = seed.derive(SALT + self.writes).to_le_bytes();
        let master = self.masters.first().ok_or(io::ErrorKind::NotFound)?;
        ring.encode(master, &salt).map_err(io::Error::other)
    }
}

impl Store {
    /// Encrypts with a new data key from now on, and by and by what is there already. Tells whether
    /// that was begun: it is not while an earlier change goes on, or if nothing is encrypted.
    pub fn rotate_key(&mut self) -> bool {
        let ring = &self.keys.ring;
        let begins = ring.encrypts() && !ring.has_former() && !self.keys.rotate;
        self.keys.rotate |= begins;
        begins
    }

    /// Wraps the keyring with the first of these master keys; the others only open it, at the next
    /// start. Nothing happens if the store is not encrypted or there is no key.
    pub fn rewrap_keys(&mut self, masters: Vec<MasterKey>) {
        if self.keys.ring.encrypts() && !masters.is_empty() {
            self.keys.masters = masters;
        }
    }

    /// What the store is encrypted with; nothing if it is not.
    #[must_use]
    pub fn key_status(&self) -> Option<KeyStatus> {
        let keys = &self.keys;
        let master = keys.wrapped_by.filter(|_| keys.ring.encrypts())?;
        let former = self.segments.values().filter(|it| it.header.key != keys.ring.active());
        Some(KeyStatus {
            master,
            data: keys.ring.active(),
            pending: keys.rotate || keys.is_unwritten(),
            log_bytes: self.segments.values().map(Segment::used).sum(),
            former_bytes: former.map(Segment::used).sum(),
            has_former: keys.ring.has_former(),
        })
    }

    /// Does what must come before a former key can go: the segment that is being written is left,
    /// and a checkpoint covers what compaction has to copy.
    pub(super) fn retire_keys(&mut self) {
        let last = self.segments.get(&self.tail.segment);
        let idle = self.tail.open.is_none() && self.tail.in_flight.is_none();
        if idle && last.is_some_and(|last| self.contents().is_retired(last, &self.space)) {
            let frame = self.begin_frame(0);
            self.tail.open = Some(frame);
            self.wait_for_all();
        }
        if !self.keys.ring.has_former() {
            return;
        }
        let checkpoints = &self.maintenance.checkpoints;
        let active = self.keys.ring.active();
        let covered = checkpoints.covered();
        let uncovered =
            self.contents().closed().any(|it| it.header.key != active && it.last > covered);
        if uncovered || checkpoints.keys().any(|key| key != active) {
            self.maintenance.checkpoints.want();
        }
    }

    /// The writing of a new keyring, if a key is wanted or not needed any more.
    pub(super) fn keyring_task(&mut self, now: Mono) -> Option<Task> {
        let keys = &self.keys;
        if !keys.ring.encrypts() || now < keys.not_before {
            return None;
        }
        let mut next = Keyring::clone(&keys.ring);
        if keys.rotate {
            next = next.with_new_key(&self.seed.secret(DATA_KEY + keys.writes + 1));
        } else if next.has_former() && !keys.left_behind {
            next = next
                .reduced(|key| self.needs(key) && !mutated!(self.options, Mutation::DropKeysEarly));
        }
        if !keys.is_unwritten() && next.same_keys(&keys.ring) {
            return None;
        }
        let master = keys.masters.first()?.id();
        let Ok(bytes) = self.keys.encode(&next, &self.seed) else {
            self.keys.written(false, now);
            return None;
        };
        if mutated!(self.options, Mutation::UseKeysEarly) {
            self.keys.ring = Arc::new(next.clone());
        }
        self.keys.next = Some((next, master));
        Some(Task::Keyring { bytes })
    }

    /// Whether a file may need this key.
    fn needs(&self, key: KeyId) -> bool {
        self.keys.reseal.is_some()
            || self.segments.values().any(|segment| segment.header.key == key)
            || self.maintenance.checkpoints.keys().any(|other| other == key)
    }
}

fn check_room(disk: &dyn Disk) -> io::Result<()> {
    let needed = IndexDisk::room_to_convert(disk)?;
    let free = disk.free_bytes()?;
    if needed > free {
        let text =
            format!("its copy needs {needed} bytes, and {free} are free; nothing was changed");
        return Err(io::Error::new(io::ErrorKind::StorageFull, text));
    }
    Ok(())
}

/// The bytes of the keyring; nothing if there is none.
fn read(disk: &dyn Disk) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(KEYRING) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let len = usize::try_from(file.size()?).map_or(2 * BLOCK, |size| size.min(2 * BLOCK));
    let mut bytes = vec![0; len];
    file.read_at(&mut bytes, 0)?;
    Ok(Some(bytes))
}

/// Replaces the keyring: after a crash there is the old one or the new one.
pub(super) fn write(disk: &dyn Disk, bytes: &[u8]) -> io::Result<()> {
    let file = disk.create(UNFINISHED_KEYRING, 0)?;
    file.write_at(bytes, 0)?;
    file.sync()?;
    disk.rename(UNFINISHED_KEYRING, KEYRING)?;
    disk.sync_dir()
}

fn refused(unusable: KeyringError) -> OpenError {
    match unusable {
        KeyringError::Corrupted => OpenError::Keyring(format!("{KEYRING} is corrupt")),
        KeyringError::Format(found) => UnknownFormat { format: format::KEYRING, found }.into(),
        KeyringError::Wrapped(wanted) => OpenError::MasterKey { wanted },
    }
}
