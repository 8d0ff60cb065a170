//! SCRIPT KILL: asks the leader of every strong partition, since any of them may run a script.

use std::collections::BTreeMap;

use kvorum_core::{KeyspaceId, Mode, Op, Outcome, PartitionId, Reply};

use crate::call::{Call, Handled, Step};
use crate::error::{ErrorReply, layout_unknown, unexpected};
use crate::queue::{Calls, Finish, Job, Target};

/// Partitions that are asked at the same time.
const WINDOW: usize = 256;

/// `SCRIPT KILL`
pub(crate) fn kill(call: &mut Call<'_, '_>) -> Handled {
    let node = call.calls.node();
    let layout = node.layout().ok_or_else(layout_unknown)?;
    // A transaction cannot wait for other nodes.
    if call.client.transaction.is_some() {
        return Err(not_busy());
    }
    let strong = layout.keyspaces().iter().filter(|keyspace| keyspace.mode == Mode::Strong);
    let partitions = strong
        .flat_map(|keyspace| {
            layout.partitions(keyspace.id).map(|partition| (partition, keyspace.id))
        })
        .collect();
    let mut job = Kill { partitions, open: 0, killed: 0, failure: None };
    job.submit(&mut call.calls);
    if job.open == 0 {
        return Err(not_busy());
    }
    call.calls.principal.note_administration("SCRIPT KILL");
    Ok(Step::Barrier(Box::new(job)))
}

fn not_busy() -> ErrorReply {
    ErrorReply::new("NOTBUSY", "No scripts in execution right now.")
}

struct Kill {
    /// Those not asked yet, each with one of its keyspaces.
    partitions: BTreeMap<PartitionId, KeyspaceId>,
    open: usize,
    killed: u64,
    failure: Option<ErrorReply>,
}

impl Kill {
    fn submit(&mut self, calls: &mut Calls<'_, '_>) {
        while self.open < WINDOW {
            let Some((partition, keyspace)) = self.partitions.pop_first() else { break };
            calls.submit(
                Target {
                    keyspace,
                    layout_version: kvorum_core::Request::CURRENT_LAYOUT,
                    read: None,
                    write: None,
                },
                Op::Kill { partition },
                0,
            );
            self.open += 1;
        }
    }
}

impl Job for Kill {
    fn answer(&mut self, _: u32, outcome: Outcome<Reply>, calls: &mut Calls<'_, '_>) -> bool {
        self.open -= 1;
        match outcome {
            Ok(Reply::Count(killed)) => self.killed += killed,
            Ok(other) => self.failure = Some(unexpected(&other)),
            Err(error) => self.failure = Some(error.into()),
        }
        self.submit(calls);
        self.open == 0
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        if self.killed == 0 {
            return Err(self.failure.unwrap_or_else(not_busy));
        }
        finish.out.simple("OK");
        Ok(())
    }
}
