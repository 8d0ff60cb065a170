//! Commands on the cluster-wide settings.

use kvorum_core::Outcome;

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

pub(super) fn record_backup(draft: &mut Draft, time_ms: u64) {
    if draft.metadata.last_backup_ms().unwrap_or_default() < time_ms {
        draft.metadata.settings.insert(LAST_BACKUP.to_owned(), time_ms.to_string());
    }
}
