//! Closes existing files to other accounts. New ones are private through the umask of the process.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::options::STORE_DIRECTORY;
use crate::permission::MARKER;

/// Makes the store private. So is the directory around it, unless that also holds other things, as
/// `/tmp` or a home directory would.
pub(crate) fn protect_data(data_dir: &Path) {
    let is_own = |entry: io::Result<fs::DirEntry>| {
        let own = [STORE_DIRECTORY, MARKER, "lost+found"];
        entry.is_ok_and(|entry| own.iter().any(|name| entry.file_name() == *name))
    };
    if fs::read_dir(data_dir).is_ok_and(|mut entries| entries.all(is_own)) {
        // The root of a volume may belong to another user. The store inside is still private then.
        let _ = restrict(data_dir);
    }
    make_private(&data_dir.join(STORE_DIRECTORY));
}

/// Takes all permissions of other accounts from a directory and from everything in it.
pub fn make_private(directory: &Path) {
    if let Err(error) = restrict_all(directory) {
        tracing::warn!("cannot close {} to other accounts: {error}", directory.display());
    }
}

fn restrict_all(directory: &Path) -> io::Result<()> {
    restrict(directory)?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => restrict_all(&entry.path())?,
            kind if kind.is_file() => restrict(&entry.path())?,
            _ => {}
        }
    }
    Ok(())
}

fn restrict(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    let is_shared = mode & 0o1000 != 0;
    if mode & 0o077 == 0 || is_shared {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & 0o700))
}
