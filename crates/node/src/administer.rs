//! Passes a command of the control plane to the shard thread.

use std::sync::Arc;
use std::time::Duration;

use kvorum_control::{Command, Metadata, Plan};
use kvorum_core::{Error, Executed, Outcome};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

use crate::inbox::{Arrival, Control};

/// How long the first use of a feature waits for the first reports of a new cluster's nodes.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs a command. A new cluster serves a moment before it knows its nodes' releases, and a client
/// must not be told for that reason that they lack a feature.
pub(crate) async fn run(
    commands: mpsc::Sender<Arrival>,
    mut metadata: watch::Receiver<Option<Arc<Metadata>>>,
    command: Command,
    dry_run: bool,
) -> Outcome<Plan> {
    let is_first_use = matches!(command, Command::EnableCollections | Command::EnableFeed)
        || command.redis_extra().is_some();
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        let may_be_early = is_first_use
            && metadata.borrow_and_update().as_ref().is_some_and(|known| lacks_a_report(known));
        let outcome = submit(&commands, command.clone(), dry_run).await;
        let retries = may_be_early
            && matches!(outcome, Err(Error::Invalid(_)))
            && matches!(timeout_at(deadline, metadata.changed()).await, Ok(Ok(())));
        if !retries {
            return outcome;
        }
    }
}

/// A node's first report records the id of its log.
fn lacks_a_report(metadata: &Metadata) -> bool {
    metadata.nodes.values().any(|node| node.info.log_id == 0)
}

async fn submit(
    commands: &mpsc::Sender<Arrival>,
    command: Command,
    dry_run: bool,
) -> Outcome<Plan> {
    let (answer, answered) = oneshot::channel();
    let control = Control::Admin { command: Box::new(command), dry_run, answer };
    commands
        .send(Arrival::Control(control))
        .await
        .map_err(|_| Error::NotServing("stopped".into()))?;
    let executed = if dry_run { Executed::No } else { Executed::Unknown };
    answered.await.unwrap_or(Err(Error::CoordinatorLost { executed }))
}

#[cfg(test)]
mod tests {
    use kvorum_control::{ClusterView, NodeInfo, NodeReport, Policy, apply};
    use kvorum_core::format::FEATURE_LEVELS;
    use kvorum_core::layout::Placement;
    use kvorum_core::{Consistency, Keyspace, KeyspaceId, Layout, Mode, NodeId};

    use super::*;

    #[tokio::test]
    async fn first_feature_use_awaits_first_report() {
        let keyspace = Keyspace {
            id: KeyspaceId::DEFAULT,
            name: "default".into(),
            mode: Mode::Strong,
            placement: 0,
            database: None,
            read: Consistency::Lease,
            write: Consistency::Quorum,
        };
        let placement = Placement::new(vec![vec![NodeId::FIRST]]).unwrap();
        let layout = Layout::new(1, vec![NodeId::FIRST], vec![keyspace], vec![placement]).unwrap();
        let genesis = Arc::new(Metadata::genesis(&layout));
        let policy = Policy { evict_after: Duration::ZERO, replication_factor: None };
        let metadata = watch::Sender::new(Some(Arc::clone(&genesis)));
        let (commands, mut arrivals) = mpsc::channel(1);
        let asked = tokio::spawn(run(commands, metadata.subscribe(), Command::EnableFeed, false));
        let mut view = ClusterView::default();
        while let Some(Arrival::Control(Control::Admin { command, answer, .. })) =
            arrivals.recv().await
        {
            answer.send(apply(&genesis, &view, &policy, &command)).unwrap();
            let info = NodeInfo { feature_levels: FEATURE_LEVELS, ..NodeInfo::default() };
            view.reports.insert(NodeId::FIRST, Arc::new(NodeReport { info, ..Default::default() }));
            metadata.send_modify(|_| {});
        }
        assert!(asked.await.unwrap().unwrap().metadata.feature_level > genesis.feature_level);
    }
}
