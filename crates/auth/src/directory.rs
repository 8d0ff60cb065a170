//! One node's users: its copy of the cluster's, plus the edits of its file that are not committed yet.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_core::codec::DecodeError;
use kvorum_core::{NodeId, Outcome, text};

use crate::access::{Access, FileId, UsersFile};
use crate::copy_mark::CopyMark;
use crate::editor::{RoleGrant, check_characters, directory_of};
use crate::entries::{Entries, fingerprint};
use crate::policy::Policy;
use crate::tokens::LEEWAY_S;
use crate::withheld_roles;

/// An editor that saves in place leaves the file blank for less than this.
const SAVE_TIME: Duration = Duration::from_secs(1);
/// A process that holds the lock on the file for longer, while no user changes, is stuck.
const LOCK_TIME: Duration = Duration::from_secs(10);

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
    /// The id of the cluster.
    pub cluster_id: u128,
    /// False until the node knows its cluster.
    pub has_cluster: bool,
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
    /// Since when the file has been locked at every read, with the same users committed.
    locked_since: Option<Instant>,
    /// `committed` with the file merged in, if that differs.
    pending: Option<Access>,
    /// The entries that the last merge kept although the file had lost them.
    kept: Vec<String>,
    /// Those of them that have been logged.
    reported_kept: Vec<String>,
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
        let Some(file) = &self.file else { return BTreeSet::new() };
        file.entries.differences(self.effective().entries())
    }

    /// Names the entries that a marked file has lost without removing them, if they have changed since
    /// the last call.
    pub fn newly_kept(&mut self) -> Option<String> {
        news(&mut self.reported_kept, self.kept.clone())
    }

    /// Takes a snapshot unless it is older. If this returns true, read the file again and merge.
    pub fn adopt(&mut self, snapshot: AccessSnapshot) -> Result<bool, DecodeError> {
        if snapshot.version <= self.snapshot.version {
            return Ok(false);
        }
        let changed = snapshot.value != self.snapshot.value
            || snapshot.members != self.snapshot.members
            || snapshot.has_cluster != self.snapshot.has_cluster;
        if changed {
            self.committed = Access::decode(snapshot.value.clone())?;
            self.committed.retain_files(&snapshot.members);
            self.locked_since = None;
        }
        self.snapshot = snapshot;
        Ok(changed)
    }

    /// Whether the file is ignored because it is blank. Anything written to it would remove the rest.
    pub const fn file_is_blank(&self) -> bool {
        self.blank_since.is_some()
    }

    /// Whether the merge must not be committed before the file is read again. The holder of its lock may be
    /// about to make a write that the baseline expects, and a commit would replace that baseline.
    pub fn awaits_write(&self) -> bool {
        self.pending.is_some() && self.locked_since.is_some_and(|since| since.elapsed() < LOCK_TIME)
    }

    /// Reads the file, and returns whether its entries or its mark have changed. A blank file changes none.
    pub fn read_file(&mut self, path: &Path) -> Result<bool, String> {
        self.file_is_valid = false;
        let dir = File::open(directory_of(path));
        let lock = dir.as_ref().map(File::try_lock_shared);
        let is_locked = matches!(lock, Ok(Err(TryLockError::WouldBlock)));
        self.locked_since = is_locked.then(|| self.locked_since.unwrap_or_else(Instant::now));
        let text = File::open(path).and_then(text::read).map_err(|error| error.to_string())?;
        let entries = Entries::parse(&text).map_err(|fault| fault.to_string())?;
        let is_blank = text.parse::<toml::Table>().is_ok_and(|table| table.is_empty());
        let was_emptied = self.blank_since.is_some_and(|since| since.elapsed() > SAVE_TIME);
        self.blank_since = is_blank.then(|| self.blank_since.unwrap_or_else(Instant::now));
        if is_blank && self.file.is_some() {
            return Ok(false);
        }
        let mark = CopyMark::find(&text);
        let changed =
            self.file.as_ref().is_none_or(|file| file.entries != entries || file.mark != mark);
        if let Some(file) = &mut self.file {
            // The first contents are not checked, so that a node starts with the file that it had.
            if file.entries.roles != entries.roles {
                let known = [grants(&file.entries), grants(self.committed.entries())].concat();
                check_characters(&grants(&entries), &known).map_err(|error| error.to_string())?;
            }
            file.entries = entries;
            file.mark = mark;
            file.was_emptied |= was_emptied;
        } else {
            let id = file_id(path).map_err(|error| error.to_string())?;
            self.file = Some(UsersFile {
                id,
                previous: entries.clone(),
                entries,
                previous_mark: mark.clone(),
                mark,
                merged: false,
                was_emptied: is_blank,
            });
        }
        self.file_is_valid = !is_blank;
        Ok(changed)
    }

    /// The file as it is merged into [`Directory::effective`], unless it is invalid or blank.
    pub fn merged_file(&self) -> Option<UsersFile> {
        self.file.as_ref().filter(|_| self.file_is_valid).map(|file| self.view(file))
    }

    /// Recomputes the users in force.
    pub fn merge(&mut self, expired_s: u64) {
        // A node that shares the file may have committed newer contents than the last valid ones here.
        let usable = self.file_is_valid || self.pending.is_some();
        let Some(view) = self.file.as_ref().filter(|_| usable).map(|file| self.view(file)) else {
            return;
        };
        let mut merged = self.committed.clone();
        self.kept = merged.merge(&view, self.snapshot.node, expired_s);
        let mut entries = merged.entries().clone();
        withheld_roles::release(&mut entries, &view.entries);
        merged.replace(entries, Some(view.id));
        merged.revoke_predecessors(&self.committed, expired_s + LEEWAY_S);
        self.pending = (merged != self.committed).then_some(merged);
        if let Some(file) = self.file.as_mut().filter(|_| self.pending.is_none()) {
            file.previous = view.entries;
            file.previous_mark = file.mark.clone().or(file.previous_mark.take());
            file.merged = true;
            file.was_emptied = false;
        }
    }

    /// A file without the marks of other clusters.
    fn view(&self, file: &UsersFile) -> UsersFile {
        let usable = |mark: Option<&CopyMark>| {
            mark.filter(|mark| mark.cluster_id == self.snapshot.cluster_id).cloned()
        };
        UsersFile {
            mark: usable(file.mark.as_ref()),
            previous_mark: usable(file.previous_mark.as_ref()),
            ..file.clone()
        }
    }
}

/// Records `names` as reported, and lists them unless they were already.
fn news(reported: &mut Vec<String>, names: Vec<String>) -> Option<String> {
    let is_news = names != *reported && !names.is_empty();
    *reported = names;
    is_news.then(|| reported.join(", "))
}

fn grants(entries: &Entries) -> Vec<RoleGrant> {
    let policy = Policy::parse(&entries.text()).unwrap_or_default();
    policy.roles().flat_map(|(_, role)| role.grants()).map(RoleGrant::from).collect()
}

/// Identifies a file by machine, directory and name; edits replace its own inode.
fn file_id(path: &Path) -> std::io::Result<FileId> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let directory = path.with_file_name(".").metadata()?;
    let location = (directory.dev(), directory.ino(), directory.created().ok(), path.file_name());
    Ok(fingerprint(&[&boot, &format!("{location:?}")]))
}
