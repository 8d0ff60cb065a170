//! The final check of the change feed: every reader reaches its end, and what it saw is right.

use std::time::Duration;

use super::World;
use crate::checkers::feed::Truth;
use crate::checkers::{Property, Violation};
use crate::coverage::Coverage;
use crate::feed::Role;
use crate::journal::Journal;

/// How many seconds the readers may take.
const SECONDS: usize = 30;

impl World {
    /// Waits until every watcher has seen all entries so far, and the last backup is complete.
    pub(super) fn await_readers(&mut self) {
        let before = self.now;
        let laggard = |world: &World| {
            let sessions = world.readers.sessions().iter().enumerate();
            sessions.filter(|(_, session)| !session.is_over).find_map(|(number, session)| {
                let backlog = match session.role {
                    Role::Backup => "has not completed its backup".to_owned(),
                    _ => world.truth(&world.journal.borrow()).backlog(session, before)?,
                };
                Some(format!("session {number} {backlog}"))
            })
        };
        for _ in 0..SECONDS {
            if laggard(self).is_none() {
                return;
            }
            self.run_for(Duration::from_secs(1));
        }
        if let Some(details) = laggard(self) {
            self.violated(Property::ReadersCatchUp, details);
        }
    }

    /// Checks what the readers saw, and counts what they went through.
    pub(super) fn judge_readers(&mut self) -> Coverage {
        let journal = self.journal.borrow();
        let truth = self.truth(&journal);
        let sessions = self.readers.sessions();
        let violations = truth.check(sessions);
        let coverage = truth.coverage(sessions);
        drop(journal);
        for Violation { property, details } in violations {
            self.violated(property, details);
        }
        coverage
    }

    fn truth<'a>(&'a self, journal: &'a Journal) -> Truth<'a> {
        Truth {
            journal,
            acknowledged: self.readers.acknowledged(),
            recoveries: self.operator.recoveries(),
            limits: &self.settings.shard.raft,
            clocks_agreed: self.clock_error_ms == 0 && !self.clock_jumped,
        }
    }
}
