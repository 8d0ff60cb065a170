//! What differs between file systems: copy-on-write, and locks that other machines do not see.
//!
//! The log reserves its space by writing zeros, so it relies on overwrites that need no new space.

use std::fs::File;
use std::io;

/// `f_type` of `statfs(2)`.
const BTRFS: u32 = 0x9123_683e;
const NFS: u32 = 0x6969;
const ZFS: u32 = 0x2fc1_2fc1;

/// Whether overwriting a new file in this directory needs new space.
pub(super) fn copies_on_write(directory: &File) -> bool {
    magic(directory) == Some(ZFS) || lacks_nocow(directory)
}

/// Whether a file or directory is on btrfs, with copy-on-write on.
pub(super) fn lacks_nocow(file: &File) -> bool {
    magic(file) == Some(BTRFS) && !has_nocow(file)
}

/// Whether a directory is on NFS, where a lock on it excludes no other machine.
pub(super) fn is_nfs(directory: &File) -> bool {
    magic(directory) == Some(NFS)
}

/// Turns copy-on-write off for the files that are created in a directory on btrfs.
#[cfg(target_os = "linux")]
pub(super) fn set_nocow(directory: &File) -> io::Result<()> {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

    let flags = ioctl_getflags(directory)?;
    // The kernel rejects the flag on a directory that asks for compression.
    Ok(ioctl_setflags(directory, flags.difference(IFlags::COMPRESSED) | IFlags::NOCOW)?)
}

#[cfg(target_os = "linux")]
fn has_nocow(file: &File) -> bool {
    rustix::fs::ioctl_getflags(file).is_ok_and(|flags| flags.contains(rustix::fs::IFlags::NOCOW))
}

#[cfg(target_os = "linux")]
fn magic(file: &File) -> Option<u32> {
    u32::try_from(rustix::fs::fstatfs(file).ok()?.f_type).ok()
}

#[cfg(not(target_os = "linux"))]
pub(super) fn set_nocow(_: &File) -> io::Result<()> {
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn has_nocow(_: &File) -> bool {
    false
}

#[cfg(not(target_os = "linux"))]
fn magic(_: &File) -> Option<u32> {
    None
}

/// Fails if a directory is on an NFS mount that keeps locks to this machine.
pub(super) fn check_locking(directory: &File) -> io::Result<()> {
    let device = rustix::fs::fstat(directory)?.st_dev;
    let device = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    local_lock_option(&mounts, &device).map_or(Ok(()), |option| {
        let text = format!(
            "it is on NFS with the mount option {option}, so another machine could write to it \
             at the same time; mount it without that option, or use a local disk"
        );
        Err(io::Error::new(io::ErrorKind::Unsupported, text))
    })
}

/// The NFS option that makes `flock` local on a device. See `proc_pid_mountinfo(5)` and `nfs(5)`.
fn local_lock_option<'a>(mounts: &'a str, device: &str) -> Option<&'a str> {
    let mount = mounts.lines().find(|line| line.split(' ').nth(2) == Some(device))?;
    let (_, file_system) = mount.split_once(" - ")?;
    let mut options = file_system.strip_prefix("nfs")?.rsplit(' ').next()?.split(',');
    options.find(|option| ["nolock", "local_lock=flock", "local_lock=all"].contains(option))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nfs_with_local_flock_is_refused() {
        let mounts = "\
            30 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw\n\
            41 30 0:51 / /a rw shared:9 - nfs4 nas:/a rw,vers=4.2,hard,local_lock=none,addr=10.0.0.2\n\
            42 30 0:52 / /b\\040c rw - nfs nas:/b rw,vers=3,nolock,local_lock=all,addr=10.0.0.2\n\
            43 30 0:53 / /d rw - nfs4 nas:/d rw,vers=4.1,local_lock=flock\n\
            44 30 0:54 / /e rw - nfs nas:/e rw,vers=3,local_lock=posix\n";
        let found = ["254:0", "0:51", "0:52", "0:53", "0:54", "0:5"]
            .map(|device| local_lock_option(mounts, device));
        assert_eq!(found, [None, None, Some("nolock"), Some("local_lock=flock"), None, None]);
    }
}
