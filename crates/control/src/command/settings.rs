//! Commands on the cluster-wide settings.

use crate::metadata::Pause;
use kvorum_core::KeyspaceId;
use kvorum_core::Outcome;
use kvorum_core::format::NEW_FORMATS_LEVEL;

use crate::draft::{Draft, refuse};
use crate::metadata::LAST_BACKUP;

/// The longest name or value, in bytes.
const MAX_TEXT: usize = 256;

pub(super) fn set(draft: &mut Draft, name: &str, value: &str) -> Outcome<()> {
    if name.is_empty() || name.len().max(value.len()) > MAX_TEXT {
        refuse!("the name of a setting has 1 to {MAX_TEXT} bytes, and its value at most as many");
    }
    if value.is_empty() {
        draft.metadata.settings.remove(name);
    } else {
        draft.metadata.settings.insert(name.to_owned(), value.to_owned());
    }
    Ok(())
}

pub(super) fn record_backup(draft: &mut Draft, whole_ms: u64, keyspaces: &[(KeyspaceId, u64)]) {
    if draft.metadata.whole_backup_ms().unwrap_or_default() < whole_ms {
        draft.metadata.settings.insert(LAST_BACKUP.to_owned(), whole_ms.to_string());
    }
    for &(id, time_ms) in keyspaces {
        if draft.metadata.has_new_formats() && draft.layout.keyspaces.iter().any(|one| one.id == id)
        {
            let known = draft.metadata.times.backups.entry(id).or_default();
            *known = time_ms.max(*known);
        }
    }
}

pub(super) fn pause(draft: &mut Draft, asked: Option<Pause>) -> Outcome<()> {
    if asked.is_some() && !draft.metadata.has_new_formats() {
        refuse!("a pause needs feature level {NEW_FORMATS_LEVEL}; run `kvorum cluster upgrade`");
    }
    let old = draft.metadata.times.pause;
    draft.metadata.times.pause = asked.map_or_else(Pause::default, |new| Pause {
        writes_ms: old.writes_ms.max(new.writes_ms),
        all_ms: old.all_ms.max(new.all_ms),
    });
    Ok(())
}
