//! Marks the data directory of a removed node, so that it stays out while no member can refuse it.
//!
//! The mark is an empty file beside the store, which an operator can delete to salvage the data.

use std::fs::File;
use std::path::Path;

use crate::start_error::StartError;

const MARKER: &str = "REMOVED";

/// Sets the mark durably. A failure is only logged: the node is about to exit.
pub(crate) fn mark(data_dir: &Path) {
    let path = data_dir.join(MARKER);
    let created = File::create(&path).and_then(|file| file.sync_all());
    if let Err(error) = created.and_then(|()| File::open(data_dir)?.sync_all()) {
        tracing::error!("cannot create {}: {error}; do not restart this node", path.display());
    }
}

/// Refuses a marked directory.
pub(crate) fn check(data_dir: &Path) -> Result<(), StartError> {
    let path = data_dir.join(MARKER);
    if !path.exists() {
        return Ok(());
    }
    Err(StartError::refused(format!(
        "this node was removed from the cluster, by a command or by a recovery ({} exists); to use \
         this machine again, start it with --join, an empty data directory and no node_num",
        path.display()
    )))
}
