//! Waiting for a change to complete, with progress and an ETA on standard error.

use std::fmt;
use std::time::{Duration, Instant};

use indicatif::{FormattedDuration, ProgressBar, ProgressFinish};
use kvorum_client::{Change, ClusterStatus, Error, Move};
use kvorum_core::counted;
use kvorum_server::escape;

use super::session::Session;
use crate::exit::{Failure, Unreachable};
use crate::output::{self, size};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The least time between progress lines when standard error is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(2);
/// A wait without a timeout ends when no node has answered for this long.
const MAX_SILENCE: Duration = Duration::from_secs(60);
/// The fixed cost of a move in bytes, so that empty partitions count in the estimate.
const MOVE_OVERHEAD: u64 = 1 << 20;

/// The condition that ends a wait. Only `Settled` depends on nodes that the change does not involve.
#[derive(Clone, Copy, Debug)]
pub enum Goal<'a> {
    Settled,
    Balanced,
    Recovered,
    Drained(u32),
    Removed(u32),
    Ready(&'a str),
}

/// Polls until the goal is reached.
///
/// # Errors
/// [`Unreachable`] after the timeout; another error if the change was reverted.
pub async fn follow(
    session: &mut Session,
    goal: Goal<'_>,
    timeout: Option<Duration>,
) -> anyhow::Result<ClusterStatus> {
    let mut line = "no answer with a metadata quorum".to_owned();
    let polling = async {
        let spinner = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
        let started = Instant::now();
        let mut estimate = Estimate::default();
        let mut answered = started;
        let mut next_log = started;
        let mut logged = String::new();
        loop {
            line = match session.status().await {
                Ok(status) if goal.is_reached(&status)? => return Ok(status),
                Ok(status) => {
                    answered = Instant::now();
                    estimate.describe(goal, &status, started.elapsed())
                }
                Err(error) if matches!(error, Error::Invalid { .. }) => {
                    return Err(Failure::from(error).into());
                }
                Err(error) => format!("cannot read the metadata: {error}"),
            };
            if timeout.is_none() && answered.elapsed() > MAX_SILENCE {
                return Err(gave_up(&line));
            }
            spinner.set_message(escape::field(line.as_bytes()));
            if spinner.is_hidden() && Instant::now() >= next_log && line != logged {
                output::complain(&line);
                (next_log, logged) = (Instant::now() + LOG_INTERVAL, line.clone());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let outcome = tokio::time::timeout(timeout.unwrap_or(Duration::MAX), polling).await;
    outcome.unwrap_or_else(|_| Err(gave_up(&line)))
}

fn gave_up(line: &str) -> anyhow::Error {
    Unreachable(format!("timed out (committed changes continue in the background): {line}")).into()
}

impl<'a> Goal<'a> {
    /// The goal of a change, unless it is complete with its commit.
    pub fn of(change: &'a Change) -> Option<Goal<'a>> {
        match change {
            Change::Drain(node) => Some(Goal::Drained(*node)),
            Change::Remove(node) | Change::Replace(node, _) => Some(Goal::Removed(*node)),
            Change::Undrain(_) | Change::Rebalance => Some(Goal::Balanced),
            Change::Recover { .. } => Some(Goal::Recovered),
            Change::CreateKeyspace(name, _)
            | Change::AlterKeyspace(name, _)
            | Change::SplitKeyspace(name, _) => Some(Goal::Ready(name)),
            _ => None,
        }
    }

    fn is_reached(self, status: &ClusterStatus) -> anyhow::Result<bool> {
        let moved = !status.moves.iter().any(|one| self.involves(one));
        Ok(match self {
            Goal::Settled => status.settled,
            Goal::Balanced => moved,
            Goal::Recovered => moved && status.unready_keyspaces.is_empty(),
            Goal::Ready(name) => moved && !status.unready_keyspaces.iter().any(|one| one == name),
            Goal::Drained(id) | Goal::Removed(id) => {
                let node = status.nodes.iter().find(|node| node.id == id);
                match (self, node.map_or("unknown", |node| &node.state)) {
                    (_, "removed") => true,
                    (Goal::Drained(_), "draining" | "removing" | "evicted") => {
                        node.is_some_and(|node| node.vacant)
                    }
                    (_, "removing") => false,
                    (_, state) => {
                        anyhow::bail!("node {id} is {state}: the change is not in effect")
                    }
                }
            }
        })
    }

    fn involves(self, one: &Move) -> bool {
        match self {
            Goal::Drained(id) | Goal::Removed(id) => one.from.contains(&id),
            Goal::Ready(name) => one.keyspace == name,
            Goal::Settled | Goal::Balanced | Goal::Recovered => true,
        }
    }
}

impl fmt::Display for Goal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Goal::Settled => f.write_str("the cluster is settled"),
            Goal::Balanced => f.write_str("all moves are complete"),
            Goal::Recovered => f.write_str("every partition has its quorum"),
            Goal::Drained(id) => write!(f, "node {id} is drained and can be stopped"),
            Goal::Removed(id) => write!(f, "node {id} is removed"),
            Goal::Ready(name) => write!(f, "keyspace {name} is ready"),
        }
    }
}

/// Extrapolates from the largest amount of outstanding work seen so far.
#[derive(Default)]
struct Estimate {
    moves: usize,
    work: u64,
}

impl Estimate {
    fn describe(&mut self, goal: Goal<'_>, status: &ClusterStatus, elapsed: Duration) -> String {
        let moves: Vec<&Move> = status.moves.iter().filter(|one| goal.involves(one)).collect();
        if moves.is_empty() && status.waiting_for.is_empty() {
            return "finishing".to_owned();
        }
        if moves.is_empty() {
            return format!("waiting: {}", status.waiting_for.join("; "));
        }
        let bytes: u64 = moves.iter().map(|one| one.bytes.saturating_sub(one.copied_bytes)).sum();
        let left = bytes + MOVE_OVERHEAD * moves.len() as u64;
        (self.moves, self.work) = (self.moves.max(moves.len()), self.work.max(left));
        let seconds = elapsed.as_secs_f64() * left as f64 / (self.work - left) as f64;
        let blocked = moves.iter().find_map(|one| one.blocked.as_ref());
        let outlook = match (blocked, Duration::try_from_secs_f64(seconds.ceil())) {
            (Some(reason), _) => format!("blocked: {reason}"),
            (None, Ok(eta)) => format!("ETA {}", FormattedDuration(eta)),
            (None, Err(_)) => "ETA unknown".to_owned(),
        };
        let done = self.moves - moves.len();
        format!("{done} of {} done, {} left, {outlook}", counted(self.moves, "move"), size(bytes))
    }
}

#[cfg(test)]
mod tests {
    use kvorum_client::Member;

    use super::*;

    #[test]
    fn drain_completes_before_cluster_settles() {
        let reached = |goal: Goal<'_>, state: &str, vacant| {
            let mut status = ClusterStatus::default();
            let mut node = Member::default();
            (node.id, node.state, node.vacant) = (4, state.to_owned(), vacant);
            (status.nodes, status.moves) = (vec![node], vec![Move::default()]);
            goal.is_reached(&status).ok()
        };
        assert_eq!(reached(Goal::Drained(4), "draining", false), Some(false));
        assert_eq!(reached(Goal::Drained(4), "draining", true), Some(true));
        assert_eq!(reached(Goal::Drained(4), "active", false), None);
        assert_eq!(reached(Goal::Removed(4), "draining", true), None);
        assert_eq!(reached(Goal::Removed(4), "removing", true), Some(false));
        assert_eq!(reached(Goal::Removed(4), "removed", true), Some(true));
    }

    #[test]
    fn eta_tracks_progress_unless_move_blocked() {
        let mut estimate = Estimate::default();
        let mut line = |count, seconds, blocked: Option<&str>| {
            let mut status = ClusterStatus::default();
            let mut one = Move::default();
            (one.bytes, one.blocked) = (1 << 30, blocked.map(str::to_owned));
            status.moves = vec![one; count];
            estimate.describe(Goal::Balanced, &status, Duration::from_secs(seconds))
        };
        assert_eq!(line(4, 0, None), "0 of 4 moves done, 4.0 GiB left, ETA unknown");
        assert_eq!(line(3, 30, None), "1 of 4 moves done, 3.0 GiB left, ETA 00:01:30");
        assert!(line(3, 40, Some("node 2 is down")).ends_with("left, blocked: node 2 is down"));
    }
}
