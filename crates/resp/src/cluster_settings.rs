//! Commands that change the metadata: CONFIG SET, SWAPDB and FUNCTION.

use std::sync::{Arc, OnceLock};

use kvorum_control::{Command, Fence};
use kvorum_core::{Error, Frame, Outcome, Reply};
use kvorum_node::{await_fences, propagate};

use crate::call::{Call, Step};
use crate::error::ErrorReply;
use crate::queue::{Calls, Finish, Job};

/// Runs commands of the control plane in order, and then runs `also` and replies.
pub(crate) fn administer(
    call: &mut Call<'_, '_>,
    commands: Vec<Command>,
    also: impl FnOnce(&mut Finish<'_>) + 'static,
) -> Step {
    let node = call.calls.node();
    let plans: Vec<_> =
        commands.into_iter().map(|command| node.administer(command, false)).collect();
    let node = node.detach();
    let task = async move {
        let mut results = Vec::new();
        for plan in plans {
            results.push(plan.await.map(drop));
        }
        combine(results)?;
        if let Some(node) = node {
            propagate(&*node).await;
        }
        Ok(Frame::OK)
    };
    offload(call, task, also)
}

/// Replies once no node can reach either database under its old number.
pub(crate) fn swap_databases(call: &mut Call<'_, '_>, numbers: [u16; 2]) -> Step {
    let swap = Command::SwapDatabases(numbers[0], numbers[1], call.calls.now().wall_ms);
    let plan = call.calls.node().administer(swap, false);
    let node = call.calls.node().detach();
    let task = async move {
        let metadata = plan.await?.metadata;
        let Some(node) = node.filter(|_| numbers[0] != numbers[1]) else { return Ok(Frame::OK) };
        let swapped = numbers.iter().filter_map(|number| metadata.layout.database(*number));
        let fences: Vec<_> = swapped.map(|one| Fence::Swap(one.id)).collect();
        await_fences(&*node, &fences).await?;
        Ok(Frame::OK)
    };
    offload(call, task, |_| {})
}

/// Replies with the result of a task. Later commands wait for it.
pub(crate) fn offload(
    call: &mut Call<'_, '_>,
    task: impl Future<Output = Result<Frame, ErrorReply>> + Send + 'static,
    also: impl FnOnce(&mut Finish<'_>) + 'static,
) -> Step {
    let outcome = Arc::new(OnceLock::new());
    let job = Change { outcome: Arc::clone(&outcome), also };
    call.calls.principal.offloaded_task = Some(Box::pin(async move {
        let result = task.await;
        outcome.get_or_init(|| result);
    }));
    Step::Barrier(Box::new(job))
}

/// A change that fails after another has succeeded leaves the command's outcome unknown.
fn combine(results: Vec<Outcome<()>>) -> Outcome<()> {
    let any_succeeded = results.iter().any(Result::is_ok);
    results.into_iter().collect::<Outcome<()>>().map_err(|error| match any_succeeded {
        true => Error::CoordinatorLost { executed: kvorum_core::Executed::Unknown },
        false => error,
    })
}

/// A command that waits for the control plane.
struct Change<F> {
    outcome: Arc<OnceLock<Result<Frame, ErrorReply>>>,
    also: F,
}

impl<F: FnOnce(&mut Finish<'_>)> Job for Change<F> {
    fn answer(&mut self, _: u32, _: Outcome<Reply>, _: &mut Calls<'_, '_>) -> bool {
        true
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        let reply = self.outcome.get().cloned().ok_or_else(ErrorReply::incomplete)??;
        (self.also)(finish);
        finish.frame(reply);
        Ok(())
    }
}
