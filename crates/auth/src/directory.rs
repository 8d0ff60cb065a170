//! One node's users: its copy of the cluster's, plus the edits of its file that are not committed yet.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_core::codec::DecodeError;
use kvorum_core::{NodeId, Outcome, text};

use crate::access::{Access, FileId, UsersFile};
use crate::entries::{Entries, fingerprint};
use crate::mirrored::Mirrored;
use crate::tokens::LEEWAY_S;

/// An editor that saves in place leaves the file blank for less than this.
const SAVE_TIME: Duration = Duration::from_secs(1);

/// The linearizable register that holds the cluster's users.
pub trait AccessStore: fmt::Debug + Send + Sync {
    /// Returns the committed value.
    fn read(&self) -> PendingSnapshot;

    /// Replaces the value if it equals `expected`, and returns the value afterwards.
    fn compare_and_set(&self, expected: Bytes, new: Bytes) -> PendingSnapshot;
}

/// The reply of an [`AccessStore`].
pub type PendingSnapshot = Pin<Box<dyn Future<Output = Outcome<AccessSnapshot>> + Send>>;

/// One version of the cluster's users. `Debug` shows only the version.
#[derive(Clone, Default)]
pub struct AccessSnapshot {
    /// The version of the metadata.
    pub version: u64,
    /// The encoded users; empty in a new cluster.
    pub value: Bytes,
    /// The nodes that have not been removed.
    pub members: BTreeSet<NodeId>,
    /// This node, if it is one of them.
    pub node: Option<NodeId>,
}

impl fmt::Debug for AccessSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessSnapshot").field("version", &self.version).finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Directory {
    snapshot: AccessSnapshot,
    committed: Access,
    /// The last valid contents of the file.
    file: Option<UsersFile>,
    file_is_valid: bool,
    /// Since when the file has nothing but comments, as after a failed write or a slip of the shell.
    blank_since: Option<Instant>,
    /// `committed` with the file merged in, if that differs.
    pending: Option<Access>,
}

impl Directory {
    /// The users in force on this node.
    pub fn effective(&self) -> &Access {
        self.pending.as_ref().unwrap_or(&self.committed)
    }

    /// The value to commit, if the file has edits that the cluster lacks.
    pub const fn pending(&self) -> Option<&Access> {
        self.pending.as_ref()
    }

    pub const fn snapshot(&self) -> &AccessSnapshot {
        &self.snapshot
    }

    /// Names the entries of the file that are not in force as written.
    pub fn overridden(&self) -> BTreeSet<String> {
        let file = self.file.as_ref();
        file.map(|file| file.entries.differences(self.effective().entries())).unwrap_or_default()
    }

    /// Takes a snapshot unless it is older. If this returns true, read the file again and merge.
    pub fn adopt(&mut self, snapshot: AccessSnapshot) -> Result<bool, DecodeError> {
        if snapshot.version <= self.snapshot.version {
            return Ok(false);
        }
        let changed =
            snapshot.value != self.snapshot.value || snapshot.members != self.snapshot.members;
        if changed {
            self.committed = Access::decode(snapshot.value.clone())?;
            self.committed.retain_files(&snapshot.members);
        }
        self.snapshot = snapshot;
        Ok(changed)
    }

    /// Whether the file is ignored because it is blank. Anything written to it would remove the rest.
    pub const fn file_is_blank(&self) -> bool {
        self.blank_since.is_some()
    }

    /// Reads the file, and returns whether its entries have changed. A blank file changes none.
    pub fn read_file(&mut self, path: &Path) -> Result<bool, String> {
        self.file_is_valid = false;
        let text = File::open(path).and_then(text::read).map_err(|error| error.to_string())?;
        let entries = Entries::parse(&text).map_err(|fault| fault.to_string())?;
        let is_blank = text.parse::<toml::Table>().is_ok_and(|table| table.is_empty());
        let was_emptied = self.blank_since.is_some_and(|since| since.elapsed() > SAVE_TIME);
        self.blank_since = is_blank.then(|| self.blank_since.unwrap_or_else(Instant::now));
        if is_blank && self.file.is_some() {
            return Ok(false);
        }
        let changed = self.file.as_ref().is_none_or(|file| file.entries != entries);
        if let Some(file) = &mut self.file {
            file.entries = entries;
            file.was_emptied |= was_emptied;
        } else {
            let id = file_id(path).map_err(|error| error.to_string())?;
            self.file = Some(UsersFile {
                id,
                previous: entries.clone(),
                entries,
                merged: false,
                was_emptied: is_blank,
                mirrored: Mirrored::default(),
            });
        }
        self.file_is_valid = !is_blank;
        Ok(changed)
    }

    /// Records that this node has copied a committed change to the file.
    pub fn note_mirrored(&mut self, old: &Entries, new: &Entries) {
        if let Some(file) = &mut self.file {
            file.mirrored.note(old, new);
        }
    }

    /// Recomputes the users in force.
    pub fn merge(&mut self, expired_s: u64) {
        // A node that shares the file may have committed newer contents than the last valid ones here.
        let usable = self.file_is_valid || self.pending.is_some();
        let Some(file) = self.file.as_mut().filter(|_| usable) else { return };
        let mut merged = self.committed.clone();
        merged.merge(file, self.snapshot.node, expired_s);
        merged.revoke_predecessors(&self.committed, expired_s + LEEWAY_S);
        self.pending = (merged != self.committed).then_some(merged);
        if self.pending.is_none() {
            file.previous.clone_from(&file.entries);
            file.merged = true;
            file.was_emptied = false;
            file.mirrored = Mirrored::default();
        }
    }
}

/// Identifies a file by machine, directory and name; edits replace its own inode.
fn file_id(path: &Path) -> std::io::Result<FileId> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let directory = path.with_file_name(".").metadata()?;
    let location = (directory.dev(), directory.ino(), directory.created().ok(), path.file_name());
    Ok(fingerprint(&[&boot, &format!("{location:?}")]))
}
