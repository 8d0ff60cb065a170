//! The file descriptor limit, divided between connections and the store.

use kvorum_node::{Refusal, Remedy};
use rustix::process::{Resource, Rlimit, geteuid, getrlimit, setrlimit};

/// With fewer files than this a node is of no use.
const FEWEST: u64 = 256;
/// So many are advised.
const PLENTY: u64 = 65_536;
/// The soft limit that macOS always grants.
const OPEN_MAX: u64 = 10_240;
/// Redis protocol, gRPC, HTTP, streams between nodes.
const LISTENERS: u64 = 4;

/// The file descriptor limit is too low.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the process may open {0} files, and a node needs {FEWEST}: raise the limit (ulimit -n)")]
pub struct TooFewFiles(u64);

impl From<TooFewFiles> for Refusal {
    fn from(error: TooFewFiles) -> Refusal {
        let refusal = Refusal::from(error.to_string());
        // It has taken as many as it may by itself.
        if !geteuid().is_root() {
            return refusal;
        }
        refusal.with(Remedy::first("raise the open file limit", format!("ulimit -n {PLENTY}")))
    }
}

/// How many connections each listener may keep open: as many as `wanted`, or what three quarters
/// of the files allow. The rest is for the store. First the process takes as many files as it is
/// allowed to.
///
/// # Errors
/// [`TooFewFiles`].
pub fn connections_per_listener(wanted: usize) -> Result<usize, TooFewFiles> {
    share(raised_limit(), wanted)
}

fn share(files: u64, wanted: usize) -> Result<usize, TooFewFiles> {
    if files < FEWEST {
        return Err(TooFewFiles(files));
    }
    let most = files / 4 * 3 / LISTENERS;
    Ok(wanted.min(usize::try_from(most).unwrap_or(usize::MAX)))
}

/// Raises the limit of open files as far as the system allows, and returns it.
fn raised_limit() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let before = current.unwrap_or(u64::MAX);
    // macOS reports an unlimited hard limit, which it does not grant (setrlimit(2), COMPATIBILITY).
    let wanted = maximum.unwrap_or(before.max(OPEN_MAX));
    match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }) {
        Ok(()) => wanted,
        Err(error) => {
            tracing::warn!(%error, "the limit of open files stays at {before}");
            before
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_quarter_of_descriptors_to_store() {
        assert_eq!(share(1024, 10_000), Ok(192));
        assert_eq!(share(1 << 20, 10_000), Ok(10_000));
        assert_eq!(share(u64::MAX, 7), Ok(7));
        assert_eq!(share(255, 1), Err(TooFewFiles(255)));
    }
}
