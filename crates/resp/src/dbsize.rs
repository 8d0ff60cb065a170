//! DBSIZE: the sum of the live keys of every partition, each counted by one of its replicas.

use std::sync::Arc;
use std::vec;

use kvorum_core::{Layout, Op, Outcome, PartitionId, Reply};

use crate::call::{Call, Handled, Step};
use crate::error::{ErrorReply, layout_unknown, unexpected};
use crate::queue::{Calls, Finish, Job, Target};
use crate::scan::after_split;
use crate::slot_set::SlotSet;

/// Partitions that are counted at the same time.
const WINDOW: usize = 256;

/// `DBSIZE`
pub(crate) fn dbsize(call: &mut Call<'_, '_>) -> Handled {
    let layout = call.calls.node().layout().ok_or_else(layout_unknown)?;
    let aim = call.client.aim(call.calls.node());
    let slots = call.slots(true)?;
    let size = Size::start(aim, layout, slots, &mut call.calls);
    if size.open == 0 {
        call.reply.count(0);
        return Ok(Step::Replied);
    }
    Ok(Step::Barrier(Box::new(size)))
}

struct Size {
    aim: Target,
    layout: Arc<Layout>,
    slots: SlotSet,
    partitions: vec::IntoIter<PartitionId>,
    open: usize,
    keys: u64,
    failure: Option<ErrorReply>,
}

impl Size {
    fn start(aim: Target, layout: Arc<Layout>, slots: SlotSet, calls: &mut Calls<'_, '_>) -> Size {
        let counted = |partition: &PartitionId| {
            layout.slots(*partition).is_some_and(|range| slots.contains(*range.start()))
        };
        let partitions =
            Vec::from_iter(layout.partitions(aim.keyspace).filter(counted)).into_iter();
        let mut size = Size { aim, layout, slots, partitions, open: 0, keys: 0, failure: None };
        size.submit(calls);
        size
    }

    fn submit(&mut self, calls: &mut Calls<'_, '_>) {
        while self.open < WINDOW && self.failure.is_none() {
            let Some(partition) = self.partitions.next() else { break };
            calls.submit(self.aim, Op::Count { partition }, 0);
            self.open += 1;
        }
    }
}

impl Job for Size {
    fn answer(&mut self, _: u32, outcome: Outcome<Reply>, calls: &mut Calls<'_, '_>) -> bool {
        self.open -= 1;
        match outcome {
            Ok(Reply::Count(keys)) => self.keys += keys,
            Ok(other) => self.failure = Some(unexpected(&other)),
            Err(error) => self.failure = Some(ErrorReply::from(error)),
        }
        self.submit(calls);
        if self.open == 0
            && self.failure.is_some()
            && let Some(layout) = after_split(&self.layout, self.aim.keyspace, calls)
        {
            *self = Size::start(self.aim, layout, self.slots.clone(), calls);
        }
        self.open == 0
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        finish.out.count(self.keys);
        Ok(())
    }
}
