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
use crate::editor::{RoleGrant, check_characters};
use crate::entries::{Entries, fingerprint};
use crate::policy::Policy;
use crate::tokens::LEEWAY_S;
use crate::withheld_roles;

/// An editor that saves in place leaves the file blank for less than this.
const SAVE_TIME: Duration = Duration::from_secs(1);

/// The linearizable register that holds the cluster's users.
pub trait AccessStore: fmt::Debug + Send + Sync {
    /// Returns the committed value.
    fn read(&self) -> PendingSnapshot;

    /// Replaces the value if it equals `expected`, and returns the value afterwards.
    fn compare_and_set(&self, expected: Bytes, new: Bytes) -> PendingSnapshot;

    /// Waits a short time until the connected nodes have a version.
    fn propagate(&self, _version: u64) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::ready(()))
    }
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
    /// The cluster is below feature level 6, so the value must keep its format.
    pub keeps_format: bool,
}

impl AccessSnapshot {
    /// Whether this node has to require logins. Users that cannot be read are taken to require them.
    pub(crate) fn requires_logins(&self, is_disabled: bool) -> bool {
        let Ok(access) = self.access() else { return true };
        if is_disabled { access.is_required_by_others(self.node) } else { access.requires_logins() }
    }

    /// The value without this node's requirement of logins; `None` if it has none.
    #[must_use]
    pub fn without_requirement(&self) -> Option<Bytes> {
        let mut access = self.access().ok()?;
        access.withdraw_requirement(self.node?).then(|| access.encode().ok())?
    }

    fn access(&self) -> Result<Access, DecodeError> {
        let mut access = Access::decode(self.value.clone())?;
        access.retain_files(&self.members);
        Ok(access)
    }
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
    /// Whether `pending` includes an import of it.
    file_is_pending: bool,
    /// Since when the file has nothing but comments, as after a failed write or a slip of the shell.
    blank_since: Option<Instant>,
    /// `committed` with what this node has to add, if that differs.
    pending: Option<Access>,
}

impl Directory {
    /// The users in force on this node.
    pub fn effective(&self) -> &Access {
        self.pending.as_ref().unwrap_or(&self.committed)
    }

    /// The value to commit, if this node has something that the cluster lacks.
    pub const fn pending(&self) -> Option<&Access> {
        self.pending.as_ref()
    }

    pub const fn snapshot(&self) -> &AccessSnapshot {
        &self.snapshot
    }

    /// The users whose credential is only in this node's file so far.
    pub fn local_users(&self) -> BTreeSet<String> {
        self.pending().map(|pending| pending.users_since(&self.committed)).unwrap_or_default()
    }

    /// Names the entries of the file that are not in force as written.
    pub fn overridden(&self) -> BTreeSet<String> {
        let Some(file) = &self.file else { return BTreeSet::new() };
        file.entries.differences(self.effective().entries())
    }

    /// Takes a snapshot unless it is older. If this returns true, read the file again and import it.
    pub fn adopt(&mut self, snapshot: AccessSnapshot) -> Result<bool, DecodeError> {
        if snapshot.version <= self.snapshot.version {
            return Ok(false);
        }
        let changed = snapshot.value != self.snapshot.value
            || snapshot.members != self.snapshot.members
            || snapshot.keeps_format != self.snapshot.keeps_format;
        if changed {
            self.committed = snapshot.access()?;
        }
        self.snapshot = snapshot;
        Ok(changed)
    }

    /// Whether the file is ignored because it is blank.
    pub const fn file_is_blank(&self) -> bool {
        self.blank_since.is_some()
    }

    /// Whether the file is ignored because the cluster cannot store a second password yet.
    pub fn file_awaits_upgrade(&self) -> bool {
        self.snapshot.keeps_format && self.file.iter().any(|file| file.entries.has_old_passwords())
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
            // The first contents are not checked, so that a node starts with the file that it had.
            if file.entries.roles != entries.roles {
                let known = [grants(&file.entries), grants(self.committed.entries())].concat();
                check_characters(&grants(&entries), &known).map_err(|error| error.to_string())?;
            }
            file.entries = entries;
            file.was_emptied |= was_emptied;
        } else {
            let absolute = std::path::absolute(path).map_err(|error| error.to_string())?;
            self.file = Some(UsersFile {
                id: file_id(&absolute).map_err(|error| error.to_string())?,
                path: absolute.display().to_string(),
                previous: entries.clone(),
                entries,
                is_imported: false,
                was_emptied: is_blank,
            });
        }
        self.file_is_valid = !is_blank;
        Ok(changed)
    }

    /// Recomputes the users in force. A member whose own settings require logins records that.
    pub fn import(&mut self, requires_logins: bool, expired_s: u64) {
        let node = self.snapshot.node.filter(|_| requires_logins);
        let mut access = self.committed.clone();
        if !self.snapshot.keeps_format {
            access.upgrade();
        }
        // A node that shares the file may have committed newer contents than the last valid ones here.
        let is_usable = (self.file_is_valid || self.file_is_pending) && !self.file_awaits_upgrade();
        let file = self.file.as_mut().filter(|_| is_usable);
        if let Some(file) = &file {
            access.import(file, node, expired_s);
            let mut entries = access.entries().clone();
            withheld_roles::release(&mut entries, &file.entries);
            access.replace(entries, Some(file.id));
            access.revoke_predecessors(&self.committed, expired_s + LEEWAY_S);
        }
        node.into_iter().for_each(|node| access.require_logins(node));
        self.pending = (access != self.committed).then_some(access);
        self.file_is_pending = file.is_some() && self.pending.is_some();
        if let Some(file) = file.filter(|_| self.pending.is_none()) {
            file.previous = file.entries.clone();
            file.is_imported = true;
            file.was_emptied = false;
        }
    }
}

fn grants(entries: &Entries) -> Vec<RoleGrant> {
    let policy = Policy::parse(&entries.text()).unwrap_or_default();
    policy.roles().flat_map(|(_, role)| role.grants()).map(RoleGrant::from).collect()
}

/// Identifies a file by machine, directory and path; edits replace its own inode.
fn file_id(path: &Path) -> std::io::Result<FileId> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let directory = path.with_file_name(".").metadata()?;
    let location = (directory.dev(), directory.ino(), directory.created().ok(), path);
    Ok(fingerprint(&[&boot, &format!("{location:?}")]))
}
