//! The file descriptor limit, divided between connections and the store.

use kvorum_node::{ConnectionBudget, Refusal, Remedy};
use rustix::process::{Resource, Rlimit, geteuid, getrlimit, setrlimit};

/// With fewer files than this a node is of no use.
const FEWEST: u64 = 256;
/// So many are advised.
const PLENTY: u64 = 65_536;
/// The soft limit that macOS always grants.
const OPEN_MAX: u64 = 10_240;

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

/// Raises the open file limit as far as allowed, and gives connections three quarters of it. The rest
/// is for the store. Also returns the limit of each listener, which is at most `wanted`.
///
/// # Errors
/// [`TooFewFiles`].
pub fn connection_limits(wanted: usize) -> Result<(ConnectionBudget, usize), TooFewFiles> {
    let files = raised_limit();
    let budget = budget(files)?;
    let limit = wanted.min(budget.per_listener());
    if limit < wanted {
        tracing::warn!(
            "max_connections is lowered from {wanted} to {limit}, because the process may open only \
             {files} files; raise the limit (ulimit -n, LimitNOFILE=)"
        );
    }
    Ok((budget, limit))
}

fn budget(files: u64) -> Result<ConnectionBudget, TooFewFiles> {
    if files < FEWEST {
        return Err(TooFewFiles(files));
    }
    Ok(ConnectionBudget::new(usize::try_from(files / 4 * 3).unwrap_or(usize::MAX)))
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
        let per_listener = |files| budget(files).map(|budget| budget.per_listener());
        assert_eq!(per_listener(1024), Ok(528));
        assert_eq!(per_listener(20_000), Ok(10_315));
        assert!(per_listener(u64::MAX).unwrap() > 1_000_000);
        assert_eq!(per_listener(255), Err(TooFewFiles(255)));
    }
}
