//! Editing of the users file. Comments and formatting are preserved, the file is replaced
//! atomically, and an invalid file is never written.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use kvorum_core::{Grant, Verbs};
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, TableLike, Value, value};

use crate::access::{OLD_PASSWORD, PASSWORD};
use crate::entries::Entries;
use crate::password::Hash;
use crate::tokens::{LEEWAY_S, now_s};
use crate::user_revocation::{self, FOREVER_S, IMPLIED_S, Revoked};
use crate::{Fault, Policy};

/// The name of a role that `ACL SETUSER` makes, up to the name of its user.
pub(crate) const ACL_ROLE_PREFIX: &str = "acl:";

/// A users file, locked for editing.
#[derive(Debug)]
pub struct Editor {
    path: PathBuf,
    document: DocumentMut,
    /// The directory, locked; the file itself is replaced, and a lock on it with it. `None` in memory.
    directory: Option<File>,
}

/// A failed edit.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    /// The file or its directory.
    #[error("{}: {why}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// What the system says.
        why: io::Error,
    },
    /// The file is not understood, or would not be after the change.
    #[error("{}, {fault}", path.display())]
    Fault {
        /// Which.
        path: PathBuf,
        /// What is wrong.
        fault: Fault,
    },
    /// There is nothing of that name.
    #[error("there is no {0}")]
    Unknown(String),
    /// There is one of that name already.
    #[error("{0} exists already")]
    Exists(String),
    /// The change is not allowed, or would have no effect.
    #[error("{0}")]
    Refused(String),
}

/// A role's grant, as written in the users file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleGrant {
    /// The keyspaces, with `*` for any characters.
    pub keyspaces: String,
    /// What the keys begin with.
    pub prefix: String,
    /// What is allowed.
    pub verbs: Vec<String>,
}

impl RoleGrant {
    /// A grant of other verbs on the same keys.
    pub(crate) fn with_verbs(&self, verbs: Verbs) -> RoleGrant {
        RoleGrant { verbs: verb_names(verbs), ..self.clone() }
    }
}

impl From<&Grant> for RoleGrant {
    fn from(grant: &Grant) -> RoleGrant {
        RoleGrant {
            keyspaces: grant.keyspaces.to_string(),
            prefix: String::from_utf8_lossy(&grant.prefix).into_owned(),
            verbs: verb_names(grant.verbs),
        }
    }
}

impl RoleGrant {
    /// The pseudo keyspace of a grant without verbs whose prefix is the text of Redis ACL rules.
    pub const ACL_RULES: &str = "@acl";
}

impl fmt::Display for RoleGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.keyspaces == RoleGrant::ACL_RULES {
            return write!(f, "Redis ACL rules: {}", self.prefix);
        }
        self.verbs.iter().try_for_each(|verb| write!(f, "{verb} "))?;
        write!(f, "on {}* in {}", self.prefix, self.keyspaces)
    }
}

impl Editor {
    /// Opens a file for a change; one that does not exist is made when it is saved.
    ///
    /// # Errors
    /// [`EditError`].
    pub fn open(path: &Path) -> Result<Editor, EditError> {
        let failed = |path: &Path, why| EditError::File { path: path.to_owned(), why };
        let directory = directory_of(path);
        let lock = File::open(directory).map_err(|why| failed(directory, why))?;
        lock.lock().map_err(|why| failed(directory, why))?;
        let text = match File::open(path).and_then(kvorum_core::text::read) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.map_err(|why| failed(path, why))?,
        };
        Ok(Editor { directory: Some(lock), ..Editor::in_memory(path, &text)? })
    }

    /// Edits a text instead of a file; `path` names it in errors.
    pub(crate) fn in_memory(path: &Path, text: &str) -> Result<Editor, EditError> {
        check(path, text)?;
        let document = text.parse().map_err(|error: toml_edit::TomlError| {
            let fault = Fault { line: 1, why: error.message().to_owned() };
            EditError::Fault { path: path.to_owned(), fault }
        })?;
        Ok(Editor { path: path.to_owned(), document, directory: None })
    }

    /// The entries after the edits.
    pub(crate) fn entries(&self) -> Result<Entries, Fault> {
        Entries::parse(&self.document.to_string())
    }

    /// What the file says now.
    ///
    /// # Errors
    /// [`EditError::Fault`] after a change that makes no sense.
    pub fn policy(&self) -> Result<Policy, EditError> {
        check(&self.path, &self.document.to_string())
    }

    /// Adds a user.
    ///
    /// # Errors
    /// [`EditError::Exists`].
    pub fn add_user(
        &mut self,
        name: &str,
        password: Option<&Hash>,
        roles: &[String],
    ) -> Result<(), EditError> {
        let mut user = Table::new();
        if let Some(password) = password {
            user.insert("password", value(password.to_string()));
        }
        user.insert("roles", value(roles.iter().collect::<Array>()));
        self.add("users", "user", name, user)
    }

    /// Records when a user was added, in milliseconds since 1970. Without that or a new password, the
    /// cluster takes a user that it has removed for the leftover of a stale file.
    ///
    /// # Errors
    /// [`EditError::Unknown`].
    pub fn set_created(&mut self, name: &str, now_ms: i64) -> Result<(), EditError> {
        self.set(name, "created", value(now_ms))
    }

    /// Replaces a user's passwords with none, one or two. The newer one comes first.
    ///
    /// # Errors
    /// [`EditError::Unknown`]; [`EditError::Refused`] for more than two.
    pub fn set_passwords(&mut self, name: &str, passwords: &[Hash]) -> Result<(), EditError> {
        if passwords.len() > 2 {
            return Err(EditError::Refused(format!(
                "user {name} cannot have more than two passwords; drop the old one first"
            )));
        }
        let user = self.user(name)?;
        for (at, field) in [PASSWORD, OLD_PASSWORD].into_iter().enumerate() {
            match passwords.get(at) {
                Some(hash) => user.insert(field, value(hash.to_string())),
                None => user.remove(field),
            };
        }
        Ok(())
    }

    /// Refuses a user's logins, or allows them again.
    ///
    /// # Errors
    /// [`EditError::Unknown`].
    pub fn set_disabled(&mut self, name: &str, disabled: bool) -> Result<(), EditError> {
        if disabled {
            return self.set(name, "disabled", value(true));
        }
        self.user(name)?.remove("disabled");
        Ok(())
    }

    /// Gives a user other roles.
    ///
    /// # Errors
    /// [`EditError::Unknown`].
    pub fn set_roles(&mut self, name: &str, roles: &[String]) -> Result<(), EditError> {
        self.set(name, "roles", value(roles.iter().collect::<Array>()))
    }

    /// Removes a user, and revokes its tokens and certificates, for later users of that name too.
    /// The role `acl:NAME`, which `ACL SETUSER` makes for it, goes too unless another user has it.
    ///
    /// # Errors
    /// [`EditError::Unknown`].
    pub fn remove_user(&mut self, name: &str) -> Result<(), EditError> {
        let role = format!("{ACL_ROLE_PREFIX}{name}");
        let is_sole_holder = self.policy().is_ok_and(|policy| {
            let holders = policy.users().filter(|(_, user)| user.roles.contains(&role));
            holders.map(|(holder, _)| holder).eq([name])
        });
        self.remove("users", "user", name)?;
        if is_sole_holder {
            self.remove_role(&role)?;
        }
        self.revoke_user(name, IMPLIED_S)
    }

    /// Adds a role.
    ///
    /// # Errors
    /// [`EditError::Exists`]; [`EditError::Refused`] for a control character in a grant.
    pub fn add_role(&mut self, name: &str, grants: &[RoleGrant]) -> Result<(), EditError> {
        check_characters(grants, &[])?;
        let mut role = Table::new();
        role.insert("grants", grants_item(grants));
        self.add("roles", "role", name, role)
    }

    /// The grants of a role, sorted by prefix.
    ///
    /// # Errors
    /// [`EditError::Unknown`], and as [`Editor::policy`].
    pub fn grants(&self, role: &str) -> Result<Vec<RoleGrant>, EditError> {
        let policy = self.policy()?;
        let found = policy.roles().find(|(name, _)| *name == role);
        let (_, permissions) = found.ok_or_else(|| EditError::Unknown(format!("role {role}")))?;
        Ok(permissions.grants().iter().map(RoleGrant::from).collect())
    }

    /// Replaces the grants of a role.
    ///
    /// # Errors
    /// [`EditError::Unknown`]; [`EditError::Refused`] for a control character in a new grant.
    pub fn set_grants(&mut self, role: &str, grants: &[RoleGrant]) -> Result<(), EditError> {
        check_characters(grants, &self.grants(role).unwrap_or_default())?;
        let row = self.section("roles")?.get_mut(role).and_then(Item::as_table_like_mut);
        let row = row.ok_or_else(|| EditError::Unknown(format!("role {role}")))?;
        row.insert("grants", grants_item(grants));
        Ok(())
    }

    /// Removes a role. One that a user has stays: the change is refused when it is saved.
    ///
    /// # Errors
    /// [`EditError::Unknown`].
    pub fn remove_role(&mut self, name: &str) -> Result<(), EditError> {
        self.remove("roles", "role", name)
    }

    /// Makes a token worthless that would be valid until `until_s`, in seconds since 1970, and
    /// forgets those that are refused as expired by `now_s`.
    ///
    /// # Errors
    /// [`EditError`].
    pub fn revoke(&mut self, id: &str, until_s: u64, now_s: u64) -> Result<(), EditError> {
        let users = self.document.get("users").and_then(Item::as_table_like);
        let users: BTreeSet<String> =
            users.into_iter().flat_map(|users| users.iter()).map(|(name, _)| name.into()).collect();
        let revoked = self.section("revoked")?;
        revoked.retain(|_, until| {
            let until = until.as_integer().and_then(|until| u64::try_from(until).ok());
            until.is_none_or(|until| until.saturating_add(LEEWAY_S) >= now_s)
        });
        // A shorter revocation would let the token back in.
        let known_s = revoked.get(id).and_then(Item::as_integer).unwrap_or_default();
        revoked.insert(id, value(i64::try_from(until_s).unwrap_or(i64::MAX).max(known_s)));
        let mut kept = revocations(revoked);
        user_revocation::compact(&mut kept, |user| users.contains(user));
        revoked.retain(|id, _| kept.remove(id).is_some());
        // What is left is a raised floor.
        for (id, expiry_s) in kept {
            revoked.insert(&id, value(i64::try_from(expiry_s).unwrap_or(i64::MAX)));
        }
        Ok(())
    }

    /// Forgets the revocations whose ids have a prefix.
    pub(crate) fn drop_revocations(&mut self, prefix: &str) -> Result<(), EditError> {
        self.section("revoked")?.retain(|id, _| !id.starts_with(prefix));
        Ok(())
    }

    /// Revokes all tokens that have been issued to a user so far.
    ///
    /// # Errors
    /// [`EditError`].
    pub fn revoke_tokens_of(&mut self, user: &str) -> Result<(), EditError> {
        self.revoke_user(user, FOREVER_S)
    }

    /// Replaces the file: afterwards it is the old one or the new one, readable by its owner only.
    ///
    /// # Errors
    /// [`EditError`]; the file is as it was.
    pub fn save(self) -> Result<(), EditError> {
        let mut text = self.document.to_string();
        if text.parse::<toml::Table>().is_ok_and(|table| table.is_empty()) {
            // A node would ignore a blank file, and keep the entry that was removed last.
            text.push_str("[users]\n");
        }
        check(&self.path, &text)?;
        let replace = || {
            // Such files are made with mode 0600.
            let mut file = tempfile::NamedTempFile::new_in(directory_of(&self.path))?;
            // An administrator's edit must leave the file readable for the user that runs the node.
            if let Ok(old) = self.path.metadata()
                && old.uid() != file.as_file().metadata()?.uid()
            {
                // Only root can give a file away.
                let _ = fchown(file.as_file(), Some(old.uid()), Some(old.gid()));
            }
            file.write_all(text.as_bytes())?;
            file.as_file().sync_all()?;
            file.persist(&self.path).map_err(|error| error.error)?;
            self.directory.as_ref().map_or(Ok(()), File::sync_all)
        };
        replace().map_err(|why| EditError::File { path: self.path.clone(), why })
    }

    fn revoke_user(&mut self, user: &str, expiry_s: u64) -> Result<(), EditError> {
        let now_s = now_s();
        let id = user_revocation::next_id(&revocations(self.section("revoked")?), user, now_s);
        self.revoke(&id, expiry_s, now_s)
    }

    fn section(&mut self, name: &str) -> Result<&mut Table, EditError> {
        let mut empty = Table::new();
        // A section that holds tables alone has no line of its own.
        empty.set_implicit(name != "revoked");
        let item = self.document.as_table_mut().entry(name).or_insert(Item::Table(empty));
        if !item.is_table() {
            // Written in one line, which would become a long one.
            *item = Item::Table(std::mem::take(item).into_table().unwrap_or_default());
        }
        item.as_table_mut().ok_or_else(|| EditError::Unknown(format!("section {name}")))
    }

    /// Changes what the file says about a user.
    fn set(&mut self, name: &str, field: &str, to: Item) -> Result<(), EditError> {
        self.user(name)?.insert(field, to);
        Ok(())
    }

    fn user(&mut self, name: &str) -> Result<&mut dyn TableLike, EditError> {
        let user = self.section("users")?.get_mut(name).and_then(Item::as_table_like_mut);
        user.ok_or_else(|| EditError::Unknown(format!("user {name}")))
    }

    fn add(&mut self, section: &str, what: &str, name: &str, row: Table) -> Result<(), EditError> {
        let section = self.section(section)?;
        if section.contains_key(name) {
            return Err(EditError::Exists(format!("{what} {name}")));
        }
        section.insert(name, Item::Table(row));
        Ok(())
    }

    fn remove(&mut self, section: &str, what: &str, name: &str) -> Result<(), EditError> {
        let removed = self.section(section)?.remove(name);
        removed.map(drop).ok_or_else(|| EditError::Unknown(format!("{what} {name}")))
    }
}

/// The directory of a users file, which its editors lock.
fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|directory| *directory != Path::new("")).unwrap_or(Path::new("."))
}

fn revocations(section: &Table) -> Revoked {
    let entry = |(id, until): (&str, &Item)| Some((id.into(), until.as_integer()?.unsigned_abs()));
    section.iter().filter_map(entry).collect()
}

/// Refuses a control character in a grant, unless one of the `known` grants names the same keys: those
/// that are stored stay usable.
pub(crate) fn check_characters(grants: &[RoleGrant], known: &[RoleGrant]) -> Result<(), EditError> {
    let is_refused = |grant: &&RoleGrant| {
        grant.keyspaces.chars().chain(grant.prefix.chars()).any(char::is_control)
            && !known
                .iter()
                .any(|old| old.keyspaces == grant.keyspaces && old.prefix == grant.prefix)
    };
    grants.iter().find(is_refused).map_or(Ok(()), |RoleGrant { keyspaces, prefix, .. }| {
        Err(EditError::Refused(format!(
            "the grant on the prefix {prefix:?} in {keyspaces:?} has a control character"
        )))
    })
}

fn grants_item(grants: &[RoleGrant]) -> Item {
    let grant = |grant: &RoleGrant| {
        let mut row = InlineTable::new();
        row.insert("keyspaces", grant.keyspaces.as_str().into());
        row.insert("prefix", grant.prefix.as_str().into());
        row.insert("verbs", Value::Array(grant.verbs.iter().collect()));
        Value::InlineTable(row)
    };
    value(grants.iter().map(grant).collect::<Array>())
}

fn verb_names(verbs: Verbs) -> Vec<String> {
    verbs.to_string().split_whitespace().map(str::to_owned).collect()
}

fn check(path: &Path, text: &str) -> Result<Policy, EditError> {
    Policy::parse(text).map_err(|fault| EditError::Fault { path: path.to_owned(), fault })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn edit(path: &Path, change: impl FnOnce(&mut Editor)) -> Result<(), EditError> {
        let mut editor = Editor::open(path)?;
        change(&mut editor);
        editor.save()
    }

    #[test]
    fn edits_users_and_roles_preserving_comments() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users.toml");
        let grant = RoleGrant {
            keyspaces: "*".to_owned(),
            prefix: "a:".to_owned(),
            verbs: vec!["read".to_owned()],
        };
        let hash = Hash::of_nobody();
        edit(&path, |file| {
            file.add_role("shop", &[grant]).unwrap();
            file.add_user("ann", Some(&hash), &["shop".to_owned()]).unwrap();
            file.revoke("old", 5, 1).unwrap();
        })
        .unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, format!("# Ours.\n{text}")).unwrap();
        edit(&path, |file| {
            file.add_user("bob", None, &[]).unwrap();
            file.set_roles("bob", &["shop".to_owned()]).unwrap();
            file.remove_user("ann").unwrap();
            assert!(file.remove_user("ann").is_err() && file.add_user("bob", None, &[]).is_err());
            assert!(file.set_roles("ann", &[]).is_err());
            file.revoke("old", 5, 1).unwrap();
            file.revoke("in leeway", 6, 1).unwrap();
            file.revoke("new", 99, 66).unwrap();
        })
        .unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.starts_with("# Ours.\n"), "{text}");
        let policy = Policy::parse(&text).unwrap();
        let users: Vec<_> = policy.users().map(|(name, user)| (name, &*user.roles)).collect();
        assert_eq!(users, [("bob", &["shop".to_owned()][..])]);
        let revoked = Vec::from_iter(policy.revoked());
        assert_eq!(revoked[..2], [("in leeway", 6), ("new", 99)]);
        assert!(revoked.len() == 3 && revoked[2].0.starts_with("tokens of ann until "));
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
    }

    #[test]
    fn invalid_change_is_not_written() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users.toml");
        edit(&path, |file| file.add_user("ann", None, &["admin".to_owned()]).unwrap()).unwrap();
        let before = std::fs::read_to_string(&path).unwrap();
        let added = edit(&path, |file| file.add_user("bob", None, &["x".to_owned()]).unwrap());
        assert!(added.unwrap_err().to_string().contains("there is no role \"x\""));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), before);
        std::fs::write(&path, "[users.ann\n").unwrap();
        assert!(Editor::open(&path).unwrap_err().to_string().contains("line 1"));
    }
}
