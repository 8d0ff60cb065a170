//! The merge of a backup's users into those of a cluster.

use bytes::Bytes;
use kvorum_core::{Error, Outcome};

use crate::access::Access;
use crate::entries::{Entries, USER};

/// Adds the users, roles and revocations of `backup` to `current`, both in the stored format. Users
/// and roles of the same name stay unless `replace` is set; `caller` and its roles always stay, so
/// that a restore cannot lock its operator out.
///
/// Returns the new value if it differs, and notes for the operator.
///
/// # Errors
/// [`Error::Invalid`] if either is unreadable, or the result too large.
pub fn restore_users(
    current: &Bytes,
    backup: &Bytes,
    replace: bool,
    caller: Option<&str>,
) -> Outcome<(Option<Bytes>, Vec<String>)> {
    let decode = |whose, bytes: &Bytes| {
        Access::decode(bytes.clone())
            .map_err(|error| Error::invalid(format!("the {whose} users are unreadable: {error}")))
    };
    let (mut access, backup) = (decode("cluster's", current)?, decode("backup's", backup)?);
    let (present, backup) = (access.entries(), backup.entries());
    let own_roles = caller.and_then(|name| present.users.get(name)?.get("roles")?.as_array());
    let is_own = |kind, name| match kind {
        USER => caller == Some(name),
        _ => own_roles.into_iter().flatten().any(|role| role.as_str() == Some(name)),
    };
    let (mut merged, mut restored, mut kept) = (present.clone(), Vec::new(), Vec::new());
    for (kind, name, row) in backup.rows() {
        match present.row(kind, name) {
            Some(same) if same == row => {}
            Some(_) if !replace || is_own(kind, name) => kept.push(format!("{kind} {name}")),
            _ => {
                merged.section(kind).insert(name.to_owned(), row.clone());
                restored.push(format!("{kind} {name}"));
            }
        }
    }
    for (id, until_s) in &backup.revoked {
        let known_s = merged.revoked.entry(id.clone()).or_default();
        *known_s = (*known_s).max(*until_s);
    }
    let why_kept = if replace {
        "kept unchanged, because you are logged in with them"
    } else {
        "kept unchanged, though they differ in the backup (--replace overwrites them)"
    };
    let lists = [("restored", restored), (why_kept, kept)].into_iter();
    let lists = lists.filter(|(_, names)| !names.is_empty());
    let notes = lists.map(|(what, names)| format!("{what}: {}", abridged(&names))).collect();
    if merged == *present {
        return Ok((None, notes));
    }
    // A node that cannot read the users stops.
    let merged = Entries::parse(&merged.text()).map_err(|fault| Error::invalid(fault.why))?;
    access.replace(merged, None);
    Ok((Some(access.encode()?), notes))
}

fn abridged(names: &[String]) -> String {
    match names.split_at_checked(20) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CURRENT: &str = "users.me.roles = ['mine']\nusers.ann.roles = ['metrics']\n\
        users.eva.roles = []\nroles.mine.grants = []\nrevoked = { a = 5, b = 9 }";
    const BACKUP: &str = "users.me.roles = []\nusers.ann.roles = ['admin']\n\
        users.bob.roles = ['mine']\nrevoked = { b = 7, c = 8 }\n\
        roles.mine.grants = [{ keyspaces = '*', prefix = '', verbs = ['read'] }]";

    fn stored(text: &str) -> Bytes {
        let mut access = Access::default();
        access.replace(Entries::parse(text).unwrap(), None);
        access.encode().unwrap()
    }

    #[test]
    fn existing_users_change_only_on_request_and_the_caller_never_does() {
        for (replace, ann, kept) in [
            (false, "metrics", "overwrites them): user ann, user me, role mine"),
            (true, "admin", "logged in with them: user me, role mine"),
        ] {
            let restore = |to| restore_users(to, &stored(BACKUP), replace, Some("me")).unwrap();
            let current = stored(CURRENT);
            let (merged, notes) = restore(&current);
            let merged = merged.unwrap();
            let expected = CURRENT.replace("metrics", ann).replace("b = 9", "b = 9, c = 8");
            let expected = Entries::parse(&format!("{expected}\nusers.bob.roles = ['mine']"));
            let found = Access::decode(merged.clone()).unwrap();
            assert_eq!(found.entries().text(), expected.unwrap().text());
            assert!(notes[0].ends_with("user bob") && notes[1].ends_with(kept), "{notes:?}");
            assert_eq!(restore(&merged).0, None);
        }
    }

    #[test]
    fn a_backup_without_users_changes_nothing_and_a_damaged_one_is_refused() {
        let restore = |backup| restore_users(&stored(CURRENT), &backup, true, None);
        assert_eq!(restore(Bytes::new()), Ok((None, Vec::new())));
        assert!(restore(stored(BACKUP).slice(..20)).unwrap_err().to_string().contains("backup's"));
    }
}
