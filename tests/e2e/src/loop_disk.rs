//! A disk of its own, to fail: a file with a file system in it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::poll::until;

/// Ends a file system as a power cut does: what was not synced is gone (`EXT4_IOC_SHUTDOWN` with
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`, ext4.h of Linux). Perl, because this crate has no unsafe code.
const CUT_POWER: &str = "open(my $disk, '<', $ARGV[0]) or die $!; my $how = pack('L', 2); \
    ioctl($disk, 0x8004587d, $how) or die $!";

/// A mounted disk; unmounted when dropped.
#[derive(Debug)]
pub struct LoopDisk {
    image: PathBuf,
    place: PathBuf,
    _directory: TempDir,
}

impl LoopDisk {
    /// Mounts a new ext4 disk of `size` bytes; nothing if this process may not mount.
    ///
    /// # Panics
    /// There is no temporary directory, or no space in it.
    #[must_use]
    pub fn mount(size: u64) -> Option<LoopDisk> {
        LoopDisk::formatted_by(&["mkfs.ext4", "-q", "-F"], size)
    }

    /// The same with btrfs, which needs at least 109 MiB.
    #[must_use]
    pub fn mount_btrfs(size: u64) -> Option<LoopDisk> {
        LoopDisk::formatted_by(&["mkfs.btrfs", "--quiet"], size)
    }

    fn formatted_by(mkfs: &[&str], size: u64) -> Option<LoopDisk> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let image = directory.path().join("image");
        let place = directory.path().join("disk");
        fs::create_dir(&place).expect("a directory can be made");
        File::create(&image).and_then(|file| file.set_len(size)).expect("a file can be created");
        let made = Command::new(mkfs[0]).args(&mkfs[1..]).arg(&image).output();
        let made = made.is_ok_and(|output| output.status.success());
        let disk = LoopDisk { image, place, _directory: directory };
        (made && disk.attach()).then_some(disk)
    }

    /// Where it is mounted.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.place
    }

    /// Cuts its power: every access fails from now on, and what was not synced is lost.
    ///
    /// # Panics
    /// It is not mounted.
    pub fn cut_power(&self) {
        let status = Command::new("perl").args(["-e", CUT_POWER]).arg(&self.place).status();
        assert!(status.is_ok_and(|status| status.success()), "the power cannot be cut");
    }

    /// Makes it read-only, as the kernel does when it finds the file system corrupted.
    ///
    /// # Panics
    /// It is not mounted.
    pub fn refuse_writes(&self) {
        assert!(mount("remount,abort", &[&self.place]), "the disk cannot be made read-only");
    }

    /// Takes the disk off and puts it on again, as a restart of its machine does. Nobody may use it.
    ///
    /// # Panics
    /// Somebody does.
    pub fn restart(&self) {
        until("nobody uses the disk", || self.detach().then_some(()));
        // A mount namespace created in the meantime keeps the failed file system alive, and `mount`
        // would reuse it.
        until("the loop device is released", || self.is_released().then_some(()));
        assert!(self.attach(), "the disk cannot be mounted again");
    }

    fn attach(&self) -> bool {
        mount("loop", &[&self.image, &self.place])
    }

    fn detach(&self) -> bool {
        let output = Command::new("umount").arg(&self.place).output();
        output.is_ok_and(|output| output.status.success())
    }

    /// Whether no loop device is backed by the image.
    fn is_released(&self) -> bool {
        let output = Command::new("losetup").arg("--associated").arg(&self.image).output();
        output.is_ok_and(|output| output.status.success() && output.stdout.is_empty())
    }
}

/// Whether a mount succeeds.
fn mount(options: &str, what: &[&Path]) -> bool {
    let output = Command::new("mount").args(["-o", options]).args(what).output();
    output.is_ok_and(|output| output.status.success())
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        // Lazily, because a process that is being killed may still hold files in it.
        let _ = Command::new("umount").arg("--lazy").arg(&self.place).output();
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::Stdio;

    use super::*;
    use crate::process::Process;

    #[test]
    fn restart_waits_for_other_mount_namespaces() {
        let Some(disk) = LoopDisk::mount(16 << 20) else {
            eprintln!("skipped: this process cannot mount a disk");
            return;
        };
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", "echo unshared && exec sleep 1"]);
        let mut holder = Process::start(command.stdout(Stdio::piped()));
        let mut line = String::new();
        BufReader::new(holder.take_stdout()).read_line(&mut line).expect("the pipe is readable");
        assert_eq!(line, "unshared\n");

        disk.cut_power();
        disk.restart();
        fs::write(disk.path().join("file"), "data").expect("the restarted disk is writable");
    }
}
