//! The cluster's users, roles and revocations, as the metadata stores them.
//!
//! Removed entries and replaced passwords leave tombstones, so that no file or backup brings them back.
//! Each member that requires logins has a row under `files`, even without a file: while there is such
//! a row, the whole cluster requires them.
//!
//! ```text
//! version u8 | entries (TOML) | tombstones: entry u64, credential u64, file u64?
//!            | baselines: fingerprints u64 | files: node u32, id u64, baseline index
//!            | since version 2, grant times: grant u64, milliseconds since 1970 u64
//! ```
//! The metadata record that holds the value provides its checksum.

mod import;
mod successors;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::codec::{
    DecodeError, Reader, get_bytes, get_size, put_bytes, put_list, put_node, put_optional, put_size,
};
use kvorum_core::format::ACCESS;
use kvorum_core::{Error, NodeId, Outcome};
use toml::{Table, Value};

pub(crate) use self::import::UsersFile;
use crate::entries::{Entries, Fingerprint, USER, fingerprint, value_fingerprint};
use crate::grant_times::GrantTimes;

/// The limit of the encoding. No list within it can reach the 65,535 elements of [`put_list`].
const MAX_BYTES: usize = 512 << 10;
/// Older tombstones are dropped.
const MAX_TOMBSTONES: usize = 8192;

pub(crate) const PASSWORD: &str = "password";
/// The password that still works while a user's clients change to the new one.
pub(crate) const OLD_PASSWORD: &str = "old_password";
/// Distinguishes a new user without a password from a removed one of the same name.
pub(crate) const CREATED: &str = "created";

/// The value of the metadata's `access` field.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Access {
    entries: Entries,
    /// Oldest first.
    tombstones: Vec<Tombstone>,
    files: BTreeMap<NodeId, (FileId, Arc<Baseline>)>,
    /// `None` in version 1, which a cluster keeps until it has feature level 6.
    grant_times: Option<GrantTimes>,
}

/// Equal on nodes that read the very same file, so that an edit of it is applied once.
pub(crate) type FileId = u64;

/// Stands for the file of a member that has none.
const NO_FILE: FileId = 0;

/// Stands for the file of a member that no longer requires logins. Its baseline is kept, so that edits
/// count when it requires them again.
const WITHDRAWN: FileId = FileId::MAX;

/// The fingerprints of a file as it was last imported.
type Baseline = BTreeSet<Fingerprint>;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Tombstone {
    entry: Fingerprint,
    credential: Fingerprint,
    /// The file whose edit made it, and may undo it.
    file: Option<FileId>,
}

impl Access {
    pub const fn entries(&self) -> &Entries {
        &self.entries
    }

    pub fn grant_times(&self) -> GrantTimes {
        self.grant_times.clone().unwrap_or_default()
    }

    /// Changes to the current version of the format.
    pub fn upgrade(&mut self) {
        self.grant_times.get_or_insert_default();
    }

    /// Replaces the entries, on behalf of a file or of the API.
    pub fn replace(&mut self, entries: Entries, file: Option<FileId>) {
        let old = std::mem::replace(&mut self.entries, entries);
        if let Some(times) = &mut self.grant_times {
            times.update(&old, &self.entries);
        }
        for (kind, name, row) in old.rows() {
            let new = self.entries.row(kind, name);
            let is_kept =
                |hash: &&Value| new.into_iter().flat_map(passwords).any(|own| own == *hash);
            let replaced = passwords(row).filter(|hash| !is_kept(hash));
            let replaced = replaced.map(|hash| (PASSWORD, Some(hash)));
            let removed = new.is_none().then(|| (CREATED, row.get(CREATED)));
            for (field, value) in replaced.chain(removed) {
                let entry = fingerprint(&[kind, name]);
                let credential = value_fingerprint(kind, name, field, value);
                self.tombstones.retain(|older| older.credential != credential);
                // An undo must not reach back past a change made elsewhere.
                for older in self.tombstones.iter_mut().filter(|older| older.entry == entry) {
                    older.file = older.file.filter(|id| Some(*id) == file);
                }
                self.tombstones.push(Tombstone { entry, credential, file });
            }
        }
        self.tombstones.drain(..self.tombstones.len().saturating_sub(MAX_TOMBSTONES));
    }

    /// Whether some member requires logins, so that every node has to.
    pub fn requires_logins(&self) -> bool {
        self.files.values().any(|(id, _)| *id != WITHDRAWN)
    }

    /// Whether another member is known to require them. Release 0.2.0 left its row behind when logins
    /// were turned off, so such a row proves nothing.
    pub fn is_required_by_others(&self, own: Option<NodeId>) -> bool {
        self.files.iter().any(|(node, (id, baseline))| {
            Some(*node) != own && *id != WITHDRAWN && (*id == NO_FILE || import::has_path(baseline))
        })
    }

    /// Records that a member requires logins.
    pub fn require_logins(&mut self, node: NodeId) {
        let (id, _) = self.files.entry(node).or_insert_with(|| (NO_FILE, Arc::default()));
        if *id == WITHDRAWN {
            *id = NO_FILE;
        }
    }

    /// Takes that back, and returns whether the member had required them.
    pub fn withdraw_requirement(&mut self, node: NodeId) -> bool {
        let row = self.files.get_mut(&node);
        row.is_some_and(|(id, _)| std::mem::replace(id, WITHDRAWN) != WITHDRAWN)
    }

    /// Whether some user has two passwords, which version 1 cannot store.
    pub fn has_old_passwords(&self) -> bool {
        self.entries.has_old_passwords()
    }

    /// The users whose credential `older` does not know.
    pub fn users_since(&self, older: &Access) -> BTreeSet<String> {
        let users = self.entries.users.iter().filter(|(name, row)| {
            let known = older.entries.users.get(*name);
            known.is_none_or(|known| credential(name, known) != credential(name, row))
        });
        users.map(|(name, _)| name.clone()).collect()
    }

    /// Whether an entry that is absent was removed, or its tombstone may have been dropped.
    pub fn may_have_removed(&self, kind: &str, name: &str) -> bool {
        self.tombstones.len() >= MAX_TOMBSTONES || self.has_tombstone(kind, name)
    }

    /// Takes over the tombstones of a backup as the oldest ones, as far as there is room.
    pub fn inherit_tombstones(&mut self, backup: &Access) {
        let known: BTreeSet<_> = self.tombstones.iter().map(|one| one.credential).collect();
        let unknown = backup.tombstones.iter().filter(|one| !known.contains(&one.credential));
        self.tombstones.splice(..0, unknown.map(|one| Tombstone { file: None, ..*one }));
        self.tombstones.drain(..self.tombstones.len().saturating_sub(MAX_TOMBSTONES));
    }

    /// Drops the baselines of nodes that have left the cluster.
    pub fn retain_files(&mut self, members: &BTreeSet<NodeId>) {
        self.files.retain(|node, _| members.contains(node));
    }

    fn has_tombstone(&self, kind: &str, name: &str) -> bool {
        let entry = fingerprint(&[kind, name]);
        self.tombstones.iter().any(|tombstone| tombstone.entry == entry)
    }

    pub fn encode(&self) -> Outcome<Bytes> {
        if self.grant_times.is_none() && self.has_old_passwords() {
            let why = "a second password needs feature level 6; run `kvorum cluster upgrade`";
            return Err(Error::invalid(why));
        }
        let mut out = BytesMut::new();
        out.put_u8(if self.grant_times.is_some() { ACCESS.current } else { 1 });
        put_bytes(&mut out, self.entries.text().as_bytes());
        put_list(&mut out, &self.tombstones, |out, tombstone| {
            out.put_u64_le(tombstone.entry);
            out.put_u64_le(tombstone.credential);
            put_optional(out, tombstone.file, BufMut::put_u64_le);
        });
        let distinct: BTreeSet<_> = self.files.values().map(|(_, baseline)| baseline).collect();
        let baselines = Vec::from_iter(distinct);
        put_list(&mut out, &baselines, |out, baseline| {
            put_list(out, &Vec::from_iter(baseline.iter()), |out, one| out.put_u64_le(**one));
        });
        put_list(&mut out, &Vec::from_iter(&self.files), |out, (node, (id, baseline))| {
            put_node(out, **node);
            out.put_u64_le(*id);
            put_size(out, baselines.partition_point(|other| *other < baseline));
        });
        if let Some(times) = &self.grant_times {
            times.put(&mut out);
        }
        if out.len() > MAX_BYTES {
            return Err(Error::invalid(format!(
                "users, roles and revocations would take {} bytes; the limit is {MAX_BYTES}",
                out.len()
            )));
        }
        Ok(out.freeze())
    }

    /// Reads [`Access::encode`], or the empty value of a new cluster.
    pub fn decode(bytes: Bytes) -> Result<Access, DecodeError> {
        if bytes.is_empty() {
            return Ok(Access::default());
        }
        let mut input = Reader(bytes);
        let version = input.u8()?;
        ACCESS.check(version.into()).map_err(|_| DecodeError("unknown format version"))?;
        let text = get_bytes(&mut input.0)?;
        let entries = str::from_utf8(&text).ok().and_then(|text| Entries::parse(text).ok());
        let entries = entries.ok_or(DecodeError("invalid users or roles"))?;
        let tombstones = input.list(|input| {
            Ok(Tombstone {
                entry: input.u64()?,
                credential: input.u64()?,
                file: input.optional(Reader::u64)?,
            })
        })?;
        let baselines =
            input.list(|input| Ok(Arc::new(Baseline::from_iter(input.list(Reader::u64)?))))?;
        let files = input.list(|input| {
            let node = input.node()?;
            let id = input.u64()?;
            let baseline =
                baselines.get(get_size(&mut input.0)?).ok_or(DecodeError("unknown baseline"))?;
            Ok((node, (id, Arc::clone(baseline))))
        })?;
        let grant_times = (version > 1).then(|| GrantTimes::get(&mut input)).transpose()?;
        input.end()?;
        Ok(Access { entries, tombstones, files: files.into_iter().collect(), grant_times })
    }
}

/// The hashes of a user's passwords.
fn passwords(row: &Table) -> impl Iterator<Item = &Value> {
    [PASSWORD, OLD_PASSWORD].into_iter().filter_map(|field| row.get(field))
}

/// Identifies a user's password hash, which its salt makes unique, or else its creation.
fn credential(name: &str, row: &Table) -> Fingerprint {
    let field = if row.contains_key(PASSWORD) { PASSWORD } else { CREATED };
    value_fingerprint(USER, name, field, row.get(field))
}

#[cfg(test)]
mod tests;
