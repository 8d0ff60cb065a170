//! Commands that change the metadata: CONFIG SET, SWAPDB and FUNCTION.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvorum_control::{ClusterState, Command, Fence};
use kvorum_core::{Error, Frame, Outcome, Reply};
use kvorum_node::NodeView;
use tokio::time::{Instant, sleep};

use crate::call::{Call, Step};
use crate::error::ErrorReply;
use crate::queue::{Calls, Finish, Job};

/// How long a reply waits for the other nodes to adopt a change, and how often it looks.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(2);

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
    let plan = call.calls.node().administer(Command::SwapDatabases(numbers[0], numbers[1]), false);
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

/// Waits until no node can execute a request that was built before one of these fences.
pub(crate) async fn await_fences(node: &(dyn NodeView + Sync), fences: &[Fence]) -> Outcome<()> {
    propagate(node).await;
    let are_established = |cluster: &ClusterState| {
        fences.iter().all(|fence| fence.is_established(&cluster.metadata, &cluster.view))
    };
    if !wait_for(node, are_established).await {
        return Err(Error::Unconfirmed(
            "a partition has no leader and majority that know of it".to_owned(),
        ));
    }
    sleep(Fence::GRACE).await;
    Ok(())
}

/// Waits until the reachable nodes run this node's metadata, since the client may use any of them next.
async fn propagate(node: &(dyn NodeView + Sync)) {
    let version = node.layout().map_or(0, |layout| layout.version());
    wait_for(node, |cluster| cluster.view.reports.values().all(|report| report.version >= version))
        .await;
}

/// Returns false if the reports do not meet a condition in time.
async fn wait_for(node: &(dyn NodeView + Sync), holds: impl Fn(&ClusterState) -> bool) -> bool {
    let deadline = Instant::now() + PROPAGATION_TIMEOUT;
    while node.cluster().is_some_and(|cluster| !holds(&cluster)) {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL).await;
    }
    true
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
