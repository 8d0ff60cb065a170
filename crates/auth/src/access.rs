//! The replicated users, roles and revocations, and the three-way merge of a users file into them.
//!
//! The cluster keeps fingerprints of each node's file as last merged, its *baseline*. Only the
//! difference between baseline and file is applied. Removed entries and replaced passwords leave
//! tombstones, because an old copy of a file looks like an edit.
//!
//! ```text
//! version u8 | entries (TOML) | tombstones: entry u64, credential u64, file u64?
//!            | baselines: fingerprints u64 | files: node u32, id u64, baseline index
//! ```
//! The metadata record that holds the value provides its checksum.

mod successors;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::codec::{
    DecodeError, Reader, get_bytes, get_size, put_bytes, put_list, put_node, put_optional, put_size,
};
use kvorum_core::format::ACCESS;
use kvorum_core::{Error, NodeId, Outcome};
use toml::Table;

use crate::copy_mark::{self, CopyMark};
use crate::entries::{
    Entries, Fingerprint, REVOCATION, ROLE, USER, fingerprint, value_fingerprint,
};

/// The limit of the encoding. No list within it can reach the 65,535 elements of [`put_list`].
const MAX_BYTES: usize = 512 << 10;
/// Older tombstones are dropped.
const MAX_TOMBSTONES: usize = 8192;

const PASSWORD: &str = "password";
/// Distinguishes a new user without a password from a removed one of the same name.
const CREATED: &str = "created";

/// The value of the metadata's `access` field.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Access {
    entries: Entries,
    /// Oldest first.
    tombstones: Vec<Tombstone>,
    files: BTreeMap<NodeId, (FileId, Arc<Baseline>)>,
}

/// Equal on nodes that read the very same file, so that an edit of it is applied once.
pub(crate) type FileId = u64;

/// The fingerprints of a file, and the id of its latest [`CopyMark`].
type Baseline = BTreeSet<Fingerprint>;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Tombstone {
    entry: Fingerprint,
    credential: Fingerprint,
    /// The file whose edit made it, and may undo it.
    file: Option<FileId>,
}

/// A node's users file.
#[derive(Clone, Debug, Default)]
pub(crate) struct UsersFile {
    pub id: FileId,
    pub entries: Entries,
    /// Its entries at startup or when last merged. They stand in for a missing baseline.
    pub previous: Entries,
    pub mark: Option<CopyMark>,
    /// The last mark up to `previous`.
    pub previous_mark: Option<CopyMark>,
    /// Whether a merge of it has been committed since startup.
    pub merged: bool,
    /// It has been blank since the last merge. What it lacks now was lost with that, not removed.
    pub was_emptied: bool,
}

impl Access {
    pub const fn entries(&self) -> &Entries {
        &self.entries
    }

    /// Replaces the entries, on behalf of a file or of the API.
    pub fn replace(&mut self, entries: Entries, file: Option<FileId>) {
        let old = std::mem::replace(&mut self.entries, entries);
        for (kind, name, row) in old.rows() {
            let new = self.entries.row(kind, name);
            let password = row.get(PASSWORD);
            let replaced = password.is_some() && password != new.and_then(|new| new.get(PASSWORD));
            let fields = [replaced.then_some(PASSWORD), new.is_none().then_some(CREATED)];
            for field in fields.into_iter().flatten() {
                let entry = fingerprint(&[kind, name]);
                let credential = value_fingerprint(kind, name, field, row.get(field));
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

    /// Applies the edits of a file. A gateway has no lasting `node` id, and so no baseline of its own.
    /// A new revocation drops those of tokens that expired before `expired_s`.
    ///
    /// Names the entries that the file has lost and the cluster keeps, because a new mark lacks them too.
    pub fn merge(&mut self, file: &UsersFile, node: Option<NodeId>, expired_s: u64) -> Vec<String> {
        let shared = self.files.values().find(|(id, _)| *id == file.id);
        let known = shared.or_else(|| self.files.get(&node?)).map(|(_, baseline)| baseline);
        let (baseline, mark) = match known {
            Some(baseline) if file.merged || !self.is_old_copy(&file.previous, baseline) => {
                // `expect_write` has told this baseline of an early copy, and it may have moved on since.
                (Arc::clone(baseline), file.mark.as_ref().filter(|mark| !mark.is_early))
            }
            _ => {
                self.import(&file.previous);
                let mut baseline = file.previous.fingerprints();
                baseline.extend(file.previous_mark.iter().map(CopyMark::id));
                (Arc::new(baseline), file.mark.as_ref())
            }
        };
        // A node has rewritten the file, or it is an old copy. What the mark lists is no edit.
        let new_mark = mark.filter(|mark| !baseline.contains(&mark.id()));
        let written = new_mark.map_or(&*baseline, |mark| &mark.fingerprints);
        self.replace(self.with_edits(file, &baseline, written, expired_s), Some(file.id));
        let kept = self.entries.rows().filter(|(kind, name, _)| {
            let entry = fingerprint(&[kind, name]);
            baseline.contains(&entry)
                && !written.contains(&entry)
                && file.entries.row(kind, name).is_none()
        });
        let kept = kept.map(|(kind, name, _)| format!("{kind} {name}")).collect();
        let mut next = file.entries.fingerprints();
        match mark {
            Some(mark) => next.extend((!mark.is_early).then(|| mark.id())),
            // A save in place hides the mark for a moment.
            None => next.extend(copy_mark::seen_in(&baseline)),
        }
        let merged = (file.id, Arc::new(next));
        for known in self.files.values_mut().filter(|(id, _)| *id == file.id) {
            known.clone_from(&merged);
        }
        self.files.extend(node.map(|node| (node, merged)));
        kept
    }

    /// Prepares the baseline of a file for a write that takes it from `old` to `new`, so that neither
    /// counts as an edit. Returns false if the file has no baseline.
    pub fn expect_write(&mut self, id: FileId, old: &Entries, new: &Entries) -> bool {
        let mut has_baseline = false;
        for (_, baseline) in self.files.values_mut().filter(|(known, _)| *known == id) {
            has_baseline = true;
            let baseline = Arc::make_mut(baseline);
            // A value is an edit if the baseline lacks it.
            baseline.extend(new.revoked.keys().map(|id| fingerprint(&[REVOCATION, id])));
            for (kind, name, row) in new.rows() {
                let values = row.iter();
                baseline.extend(
                    values.map(|(field, value)| value_fingerprint(kind, name, field, Some(value))),
                );
            }
            // A missing entry or field is an edit if the baseline has its name.
            for (kind, name, row) in old.rows() {
                let Some(kept) = new.row(kind, name) else {
                    baseline.remove(&fingerprint(&[kind, name]));
                    continue;
                };
                for field in row.keys().filter(|field| !kept.contains_key(*field)) {
                    baseline.remove(&fingerprint(&[kind, name, field]));
                }
            }
        }
        has_baseline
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

    /// Adds the entries that the cluster has never had.
    fn import(&mut self, file: &Entries) {
        for (kind, name, row) in file.rows() {
            if self.entries.row(kind, name).is_none() && !self.may_have_removed(kind, name) {
                self.entries.section(kind).insert(name.to_owned(), row.clone());
            }
        }
        for (id, until_s) in &file.revoked {
            self.entries.revoked.entry(id.clone()).or_insert(*until_s);
        }
        self.entries.drop_unknown_roles();
    }

    /// `written` are the fingerprints of a new mark, or else the baseline. Either may be the older one, so
    /// a field is edited only if it differs from both.
    fn with_edits(
        &self,
        file: &UsersFile,
        baseline: &Baseline,
        written: &Baseline,
        expired_s: u64,
    ) -> Entries {
        let known = &(baseline | written);
        let in_both = baseline & written;
        let had = |parts: &[&str]| in_both.contains(&fingerprint(parts));
        let mut entries = self.entries.clone();
        // A bare `[users]` is the way to say that the file was emptied on purpose.
        if !file.was_emptied || file.entries == Entries::default() {
            for kind in [USER, ROLE] {
                entries.section(kind).retain(|name, _| {
                    file.entries.row(kind, name).is_some()
                        || !written.contains(&fingerprint(&[kind, name]))
                });
            }
        }
        for (kind, name, row) in file.entries.rows() {
            let mut edits = row.clone();
            edits.retain(|field, value| {
                !known.contains(&value_fingerprint(kind, name, field, Some(value)))
            });
            let is_fresh = || {
                has_new_credential(name, row, known) && !self.is_retired(name, row, Some(file.id))
            };
            if let Some(current) = entries.section(kind).get_mut(name) {
                edits.retain(|field, _| field != PASSWORD || is_fresh());
                current.retain(|field, _| row.contains_key(field) || !had(&[kind, name, field]));
                current.extend(edits);
            } else if (kind == USER && is_fresh()) || (kind == ROLE && !edits.is_empty()) {
                entries.section(kind).insert(name.to_owned(), row.clone());
            }
        }
        let revoked = &file.entries.revoked;
        if revoked.keys().any(|id| !known.contains(&fingerprint(&[REVOCATION, id]))) {
            entries.revoked.retain(|_, until_s| *until_s >= expired_s);
            for (id, until_s) in revoked {
                let known_s = entries.revoked.entry(id.clone()).or_default();
                *known_s = (*known_s).max(*until_s);
            }
        }
        entries.drop_unknown_roles();
        entries
    }

    /// Whether a file has gone back to a retired credential, as one from a backup or an image does.
    fn is_old_copy(&self, file: &Entries, baseline: &Baseline) -> bool {
        let mut users = file.users.iter();
        users.any(|(name, row)| {
            has_new_credential(name, row, baseline) && self.is_retired(name, row, None)
        })
    }

    /// The tombstones made by the file `undoing` do not count.
    fn is_retired(&self, name: &str, row: &Table, undoing: Option<FileId>) -> bool {
        let offered = credential(name, row);
        if self.entries.users.get(name).is_some_and(|row| credential(name, row) == offered) {
            return false;
        }
        if let Some(tombstone) = self.tombstones.iter().find(|old| old.credential == offered) {
            return undoing.is_none() || tombstone.file != undoing;
        }
        if self.may_be_forgotten_password(name, row) || self.predates_forgotten_removal(name, row) {
            return true;
        }
        // Another node's file may hold the old password under a salt that was never in force.
        self.has_tombstone(USER, name)
            && self.files.values().any(|(_, baseline)| baseline.contains(&offered))
    }

    /// A hash carries no time. So once tombstones have been dropped, one that is offered for an existing
    /// user cannot be told from a password that the user has replaced.
    fn may_be_forgotten_password(&self, name: &str, row: &Table) -> bool {
        self.tombstones.len() >= MAX_TOMBSTONES
            && row.contains_key(PASSWORD)
            && self.entries.users.contains_key(name)
    }

    fn has_tombstone(&self, kind: &str, name: &str) -> bool {
        let entry = fingerprint(&[kind, name]);
        self.tombstones.iter().any(|tombstone| tombstone.entry == entry)
    }

    pub fn encode(&self) -> Outcome<Bytes> {
        let mut out = BytesMut::new();
        out.put_u8(ACCESS.current);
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
        ACCESS.check(input.u8()?.into()).map_err(|_| DecodeError("unknown format version"))?;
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
        input.end()?;
        Ok(Access { entries, tombstones, files: files.into_iter().collect() })
    }
}

/// Identifies a user's password hash, which its salt makes unique, or else its creation.
fn credential(name: &str, row: &Table) -> Fingerprint {
    let field = if row.contains_key(PASSWORD) { PASSWORD } else { CREATED };
    value_fingerprint(USER, name, field, row.get(field))
}

fn has_new_credential(name: &str, row: &Table, baseline: &Baseline) -> bool {
    let has_one = row.contains_key(PASSWORD) || row.contains_key(CREATED);
    !baseline.contains(&if has_one { credential(name, row) } else { fingerprint(&[USER, name]) })
}

#[cfg(test)]
mod tests;
