//! WAIT: the number of replicas besides the first that have a connection's writes.
//!
//! A write is answered once its consistency level is reached, which is often enough. To learn of the
//! other replicas of a strong keyspace, each is sent a follower read. It answers that only when it has
//! everything that was committed before.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kvorum_core::{Consistency, Frame, Identity, KeyspaceId, Mode, NodeId, PartitionId, Request};
use kvorum_node::NodeView;
use tokio::time::{Instant, sleep_until};

use crate::call::{Call, Handled, Step};
use crate::cluster_settings::offload;
use crate::pause::timeout_ms;

/// The longest wait for one answer of a replica, and the shortest time between two questions.
const ROUND: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(50);

/// `WAIT replicas timeout`
pub(crate) fn wait(call: &mut Call<'_, '_>) -> Handled {
    let wanted = usize::try_from(call.integer(1)?).unwrap_or(0);
    let timeout = Duration::from_millis(timeout_ms(call.args.get(2))?);
    let layout = call.calls.node().layout();
    let is_strong = |id| {
        layout
            .as_ref()
            .and_then(|layout| layout.keyspace(id))
            .is_some_and(|one| one.mode == Mode::Strong)
    };
    let (asked, settled): (Vec<_>, Vec<_>) = call
        .client
        .acknowledgements()
        .partition(|(keyspace, known)| *known < wanted && is_strong(*keyspace));
    let fewest = |all: &[(KeyspaceId, usize)]| {
        all.iter().map(|(_, known)| *known).min().unwrap_or(usize::MAX)
    };
    let mut count = fewest(&settled);
    let Some(node) = call.calls.node().detach().filter(|_| !asked.is_empty()) else {
        call.reply.count(count.min(fewest(&asked)) as u64);
        return Ok(Step::Replied);
    };
    let end = Instant::now().checked_add(timeout).filter(|_| !timeout.is_zero());
    let task = async move {
        let waits = asked
            .into_iter()
            .map(|(keyspace, known)| await_replicas(&node, keyspace, known, wanted, end));
        count = join_all(waits).await.into_iter().fold(count, usize::min);
        Ok(Frame::count(count))
    };
    Ok(offload(call, task, |_| {}))
}

/// Waits until a keyspace has as many further replicas up to date as are wanted, or all. Returns their number.
async fn await_replicas(
    node: &Arc<dyn NodeView + Send + Sync>,
    keyspace: KeyspaceId,
    mut best: usize,
    wanted: usize,
    end: Option<Instant>,
) -> usize {
    loop {
        let began = Instant::now();
        let left = end.map_or(ROUND, |end| end.saturating_duration_since(began).min(ROUND));
        let (confirmed, possible) = ask_replicas(node, keyspace, wanted, left).await;
        best = best.max(confirmed);
        if best >= wanted.min(possible) || end.is_some_and(|end| end <= Instant::now()) {
            return best;
        }
        sleep_until(end.map_or(began + RETRY, |end| end.min(began + RETRY))).await;
    }
}

/// The fewest further replicas of any partition that are up to date, and that there are.
async fn ask_replicas(
    node: &Arc<dyn NodeView + Send + Sync>,
    keyspace: KeyspaceId,
    wanted: usize,
    timeout: Duration,
) -> (usize, usize) {
    let Some(layout) = node.layout() else { return (0, wanted) };
    let ask = |replica: NodeId, partition: PartitionId| {
        node.read_on(
            replica,
            Request {
                identity: Identity::ANONYMOUS,
                keyspace,
                op: layout.probe(partition),
                consistency: Some(Consistency::Follower),
                min_version: None,
                key: None,
                deadline: node.now().mono + timeout,
                layout_version: Request::CURRENT_LAYOUT,
            },
        )
    };
    let of_partition = async |partition| {
        let replicas = layout.replicas(partition);
        let answers = join_all(replicas.iter().map(|replica| ask(*replica, partition))).await;
        (answers.iter().filter(|answer| answer.is_ok()).count(), replicas.len())
    };
    let counts = join_all(layout.partitions(keyspace).map(of_partition)).await;
    let fewest = |count: fn(&(usize, usize)) -> usize| {
        counts.iter().map(count).min().unwrap_or(0).saturating_sub(1)
    };
    (fewest(|one| one.0), fewest(|one| one.1))
}
