//! Operations on a keyspace that does not exist yet.

use std::time::Duration;

use kvorum_core::{Answer, Error, Hlc, KeyspaceId, Op, Outcome, Reply, Slot, Txn, limits};

use crate::deletions::Deletions;
use crate::error::CommandError;
use crate::evaluate::{Evaluation, command_version};
use crate::meter::exceeded;
use crate::overlay::Overlay;
use crate::reader::Reader;
use crate::runtime::{Environment, Runtime};
use crate::view::View;

/// How long a script may run here, where it cannot be suspended.
const SLICE: Duration = Duration::from_millis(300);

/// Answers a read as an unsharded keyspace with an empty log would, at a cluster time.
///
/// # Errors
/// It is no read, or it exceeds a limit.
pub fn read_empty(op: &Op, now_ms: u64) -> Outcome<Reply> {
    let answer = Reader {
        store: &mut View::empty(),
        slots: &Slot::ALL,
        deletions: &Deletions::new(Hlc(0), 1, 0),
        clock: Hlc(0),
        wall_ms: now_ms,
        environment: Environment::new(&mut Runtime::default()),
    }
    .answer(KeyspaceId::DEFAULT, op);
    answer.unwrap_or(Err(Error::NotLeader { leader: None }))
}

/// Evaluates a transaction as [`read_empty`] does a read. Returns `None` if it has effects, which
/// are discarded, or if it must be suspended and its user `may_write`: it then needs a real keyspace.
pub fn evaluate_empty(
    txn: &Txn,
    may_write: bool,
    now_ms: u64,
    environment: &mut Environment<'_>,
) -> Option<Outcome<Answer>> {
    // The empty log has no timestamp to seed random numbers.
    environment.runtime.seed(environment.now.0);
    environment.runtime.slice = SLICE;
    environment.runtime.is_last_resort = !may_write;
    let mut overlay = Overlay::default();
    let mut store = View::empty();
    let deletions = Deletions::new(Hlc(0), 1, 0);
    let mut evaluation = Evaluation {
        store: &mut store,
        overlay: &mut overlay,
        deletions: &deletions,
        slots: &Slot::ALL,
        version: command_version(Hlc(0), u32::MAX),
        max_bytes: limits::MAX_STRONG_WRITE,
        majority: 0,
        wall_ms: now_ms,
        environment: Environment { runtime: environment.runtime, ..*environment },
    };
    let mut budget = evaluation.budget();
    let answer = evaluation.within(KeyspaceId::DEFAULT, txn, &mut budget);
    match answer {
        Ok(answer) => (overlay.weight() == 0).then_some(Ok(answer)),
        Err(CommandError::Refused(error)) => Some(Err(error)),
        // Only a user who may write can cause a keyspace to be created.
        Err(CommandError::Slow) => (!may_write).then(|| {
            let ms = SLICE.as_millis();
            Err(exceeded(format!("runs longer than {ms} ms in a database that was never written, and that this user may not write"))
                .into())
        }),
        // These need a value, which the transaction has written itself.
        Err(CommandError::LogTimeBehind | CommandError::Corrupt(_) | CommandError::Cold) => None,
    }
}
