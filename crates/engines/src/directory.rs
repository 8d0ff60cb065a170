//! The subdirectory of an engine that manages its own files.

use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Makes the directory, durably; `anew` deletes what is in it.
///
/// # Errors
/// Those of the operating system.
pub(crate) fn prepare(path: &Path, anew: bool) -> io::Result<()> {
    if anew && path.exists() {
        fs::remove_dir_all(path)?;
    }
    if !path.exists() {
        fs::create_dir_all(path)?;
        let parent = path.canonicalize()?;
        parent.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())?;
    }
    Ok(())
}

/// The lengths of the files in the directory together.
///
/// # Errors
/// Those of the operating system.
#[cfg(feature = "sqlite")]
pub(crate) fn bytes(path: &Path) -> io::Result<u64> {
    fs::read_dir(path)?.map(|entry| Ok(entry?.metadata()?.len())).sum()
}
