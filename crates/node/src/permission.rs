//! The permission to bootstrap a cluster.
//!
//! It is usually a marker file in the data directory. A node deletes that once it is a member, and a
//! lost volume takes it along, so it works only once.

use std::fs::{self, File};
use std::io;
use std::path::Path;

pub(crate) const MARKER: &str = "BOOTSTRAP";

/// When an empty node may create a cluster although its directory has no marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BootstrapPolicy {
    /// At no time.
    Marker,
    /// Before this time, in milliseconds since 1970.
    Until(u64),
    /// At any time.
    Always,
}

impl BootstrapPolicy {
    pub(crate) fn permits(self, data_dir: &Path, wall_ms: u64) -> bool {
        match self {
            BootstrapPolicy::Always => true,
            BootstrapPolicy::Until(end_ms) if wall_ms < end_ms => true,
            BootstrapPolicy::Until(_) | BootstrapPolicy::Marker => data_dir.join(MARKER).exists(),
        }
    }
}

/// Creates the marker in a data directory, and the directory if need be.
///
/// # Errors
/// Those of the file system.
pub fn permit_bootstrap(data_dir: &Path) -> io::Result<()> {
    fs::create_dir_all(data_dir)?;
    File::create(data_dir.join(MARKER))?;
    File::open(data_dir)?.sync_all()
}

/// Deletes the marker of a node that has become a member.
pub(crate) fn withdraw(data_dir: &Path) {
    let path = data_dir.join(MARKER);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!("cannot delete {}: {error}", path.display());
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_permits_until_it_is_withdrawn() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("new");
        let permitted = || {
            [BootstrapPolicy::Marker, BootstrapPolicy::Until(10), BootstrapPolicy::Until(11)]
                .map(|policy| policy.permits(&dir, 10))
        };
        assert_eq!(permitted(), [false, false, true]);
        permit_bootstrap(&dir).unwrap();
        assert_eq!(permitted(), [true; 3]);
        withdraw(&dir);
        assert_eq!(permitted(), [false, false, true]);
    }
}
