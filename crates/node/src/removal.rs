//! Marks the data directory of a node that must not serve again, so that it stays out while no member
//! can refuse it.
//!
//! A mark is a file beside the store, which an operator can delete to salvage the data.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use crate::start_error::StartError;

/// The node was removed from its cluster. The file is empty.
const REMOVED: &str = "REMOVED";
/// The node was blank and had the number of a removed one. The file is empty, and the next start
/// deletes it, because the directory can serve under another number.
const REMOVED_NUMBER: &str = "REMOVED-NUMBER";
/// The node was at the address of a member of another cluster. The file has the reason.
const DISPLACED: &str = "DISPLACED";

/// Marks the directory of a removed node. It is a member's if it has a membership record.
pub(crate) fn mark(data_dir: &Path, is_member: bool) {
    create(data_dir, if is_member { REMOVED } else { REMOVED_NUMBER }, "");
}

/// Marks the directory of a node that has served in the place of another cluster's member.
pub(crate) fn mark_displaced(data_dir: &Path, reason: &str) {
    create(data_dir, DISPLACED, reason);
}

/// Whether the node of a data directory has learned that it was removed from its cluster.
#[must_use]
pub fn is_removed(data_dir: &Path) -> bool {
    [REMOVED, REMOVED_NUMBER].iter().any(|name| data_dir.join(name).exists())
}

/// Refuses a marked directory.
pub(crate) fn check(data_dir: &Path) -> Result<(), StartError> {
    // Usually there is none.
    let _ = fs::remove_file(data_dir.join(REMOVED_NUMBER));
    let removed = data_dir.join(REMOVED);
    if removed.exists() {
        return Err(StartError::refused(format!(
            "this node was removed from the cluster, by a command or by a recovery ({} exists); to \
             use this machine again, start it with --join, an empty data directory and no node_num",
            removed.display()
        )));
    }
    let displaced = data_dir.join(DISPLACED);
    if displaced.exists() {
        return Err(StartError::refused(format!(
            "this node has stopped before: {}; to use this directory on other ports, delete {}",
            fs::read_to_string(&displaced).unwrap_or_default(),
            displaced.display()
        )));
    }
    Ok(())
}

/// Sets a mark durably. A failure is only logged: the node is about to exit.
fn create(data_dir: &Path, name: &str, text: &str) {
    let path = data_dir.join(name);
    let created = File::create(&path).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    if let Err(error) = created.and_then(|()| File::open(data_dir)?.sync_all()) {
        tracing::error!("cannot create {}: {error}; do not restart this node", path.display());
    }
}
