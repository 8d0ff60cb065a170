//! Startup errors and their suggested fixes.

use std::fs;
use std::path::Path;

use rustix::fs::{major, minor, stat};

use crate::options::STORE_DIRECTORY;

/// A node failed to start, or ended before it served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// Starting again will not help: wrong configuration, another node's data. Exit code 78.
    #[error("{0}")]
    Refused(Refusal),
    /// Something failed that may work next time.
    #[error("{0}")]
    Failed(String),
}

impl StartError {
    /// A refusal for a reason that only a person can mend.
    pub(crate) fn refused(reason: impl Into<String>) -> StartError {
        StartError::Refused(Refusal::from(reason.into()))
    }
}

/// A startup error that persists until the operator intervenes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    /// Why, in one sentence.
    pub reason: String,
    /// A suggested fix, if one is known.
    pub remedy: Option<Remedy>,
}

/// A suggested fix for a [`Refusal`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remedy {
    /// A description of the fix, without a full stop.
    pub advice: &'static str,
    /// A command of the shell that has to run before the node is started again; empty for none.
    pub first: String,
    /// The settings that the node needs instead of its own, by their names.
    pub instead: Vec<(&'static str, String)>,
}

impl Remedy {
    /// Another value for a setting.
    #[must_use]
    pub fn set(advice: &'static str, setting: &'static str, value: &impl ToString) -> Remedy {
        Remedy { advice, first: String::new(), instead: vec![(setting, value.to_string())] }
    }

    /// A command that has to run first.
    #[must_use]
    pub const fn first(advice: &'static str, command: String) -> Remedy {
        Remedy { advice, first: command, instead: Vec::new() }
    }
}

impl Refusal {
    /// The refusal for a data directory locked by another process, which may hang or be the same
    /// node started twice. `None` if Linux reports no such process.
    #[must_use]
    pub fn in_use(data_dir: &Path, text: &str) -> Option<Refusal> {
        let process = holder(&data_dir.join(STORE_DIRECTORY))?;
        let advice = "it runs already; if it does not answer end it, which loses nothing, and start it \
                      again";
        let refusal = Refusal::from(format!("{text}; process {process} has the data of this node"));
        // Its ports are free a moment after its end.
        Some(refusal.with(Remedy::first(advice, format!("kill -9 {process} && sleep 1"))))
    }

    /// The same, with what would help.
    #[must_use]
    pub fn with(self, remedy: Remedy) -> Refusal {
        Refusal { remedy: Some(remedy), ..self }
    }
}

impl From<String> for Refusal {
    fn from(reason: String) -> Refusal {
        Refusal { reason, remedy: None }
    }
}

/// The process that has locked a file, as far as Linux tells.
fn holder(locked: &Path) -> Option<u32> {
    let (device, inode) = stat(locked).map(|found| (found.st_dev, found.st_ino)).ok()?;
    let file = format!("{:02x}:{:02x}:{inode}", major(device), minor(device));
    holder_in(&fs::read_to_string("/proc/locks").ok()?, &file)
}

/// Lines look like `1: FLOCK  ADVISORY  WRITE 4711 fe:00:131 0 EOF` (`proc_locks(5)`).
fn holder_in(locks: &str, file: &str) -> Option<u32> {
    locks.lines().find_map(|line| {
        let mut words = line.split_whitespace().skip(1);
        let kind = words.next()?;
        let process = words.nth(2)?;
        let locked = words.next()?;
        (kind == "FLOCK" && locked == file).then(|| process.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_that_holds_a_lock_is_found() {
        let locks = "1: POSIX  ADVISORY  READ 12 fe:00:131 0 EOF\n\
                     2: FLOCK  ADVISORY  WRITE 4711 fe:00:131 0 EOF\n\
                     3: FLOCK  ADVISORY  WRITE 8 00:1f:131 0 EOF\n";
        assert_eq!(holder_in(locks, "fe:00:131"), Some(4711));
        assert_eq!(holder_in(locks, "00:1f:131"), Some(8), "another disk has such a file as well");
        assert_eq!(holder_in(locks, "fe:00:31"), None);
    }
}
