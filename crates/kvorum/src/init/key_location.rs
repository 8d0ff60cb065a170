//! Keeps the master key and the CA's key off the data volume, whose every copy would include them.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf, absolute};

use anyhow::ensure;

use crate::exit::WrongUsage;
use crate::secrets::MASTER_KEY;

/// Where the systemd service keeps its data. It is backed up and moved as a whole.
const STATE_DIRECTORY: &str = "/var/lib/kvorum";

/// Refuses to create keys in `secrets` if a copy of the data would include them. Keys that exist
/// already stay where they are.
///
/// # Errors
/// [`WrongUsage`], which says where else they can go.
pub fn check(secrets: &Path, data_dir: &Path) -> anyhow::Result<()> {
    if secrets.join(MASTER_KEY).exists() {
        return Ok(());
    }
    let (keys, keys_device) = locate(secrets)?;
    let (data, data_device) = locate(data_dir)?;
    // A machine may have no other place than the file system of its programs, its users or its scratch files.
    let general = ["/".into(), std::env::temp_dir()].into_iter().chain(std::env::home_dir());
    let mut general = general.filter_map(|path: PathBuf| path.metadata().ok());
    let is_data_volume = !general.any(|one| one.dev() == data_device);
    let is_beside_data = keys.starts_with(&data)
        || keys.starts_with(STATE_DIRECTORY) && data.starts_with(STATE_DIRECTORY)
        || is_data_volume && keys_device == data_device;
    ensure!(
        !is_beside_data,
        WrongUsage(format!(
            "{} is on the same volume as the data in {}, so a copy of that volume would include \
             the keys: name a directory elsewhere, such as --secrets /etc/kvorum/secrets; nothing \
             was written",
            keys.display(),
            data.display()
        ))
    );
    Ok(())
}

/// The real path of a directory that may not exist yet, and the device that it will be on.
fn locate(path: &Path) -> std::io::Result<(PathBuf, u64)> {
    let path = absolute(path)?;
    let existing = path.ancestors().find(|one| one.exists()).unwrap_or(&path);
    let rest = path.strip_prefix(existing).unwrap_or(Path::new(""));
    Ok((existing.canonicalize()?.join(rest), existing.metadata()?.dev()))
}
