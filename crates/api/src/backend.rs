//! The interface from the gRPC and HTTP front ends to the node, so that they can be tested without
//! one.

use kvorum_core::Error;
use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::time::Duration;

use kvorum_auth::present_client;
use kvorum_core::{NodeId, Outcome, Reply, Request, ScanLimit, Version};
use kvorum_node::{
    BufferShare, KeyChange, Node, NodeStatus, NodeView, QuarantinePage, ReportKind, STOPPING,
};

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)]
pub mod memory;

/// How often a held write looks whether its pause is over.
const PAUSE_POLL: Duration = Duration::from_millis(50);

/// A boxed future.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A node, as seen from the API threads.
pub trait Backend: NodeView + Send + Sync {
    /// Runs one request.
    fn run(&self, request: Request) -> Pending<'_, Outcome<Reply>>;

    /// Runs several requests at once; the answers are in the order of the requests.
    fn run_all(&self, requests: Vec<Request>) -> Pending<'_, Vec<Outcome<Reply>>>;

    /// Has a read answered by the replica on one node alone, as [`Node::read_at`] does.
    fn read_at(&self, node: NodeId, request: Request) -> Pending<'_, Outcome<Reply>>;

    /// Compares what the node holds with other replicas now, as [`Node::repair`] does.
    fn repair(&self, with: Option<NodeId>) -> Pending<'_, Outcome<()>>;

    /// Records in quarantine, as [`Node::quarantined`] tells them.
    fn quarantined(&self, from: Version, limit: ScanLimit) -> Pending<'_, Outcome<QuarantinePage>>;

    /// Drops records from quarantine, as [`Node::discard`] does.
    fn discard(&self, versions: RangeInclusive<Version>) -> Pending<'_, Outcome<u64>>;
    /// Changes the keys of the node's data, as [`Node::change_keys`] does.
    fn change_keys(&self, change: KeyChange) -> Pending<'_, Outcome<()>>;

    /// See [`Node::flush_broker`].
    fn flush_broker(&self) {}

    /// See [`Node::buffer_share`].
    fn buffer_share(&self) -> BufferShare {
        BufferShare::new(usize::MAX)
    }

    /// See [`Node::fetch_report`].
    fn fetch_report<'a>(
        &'a self,
        _peer: &'a NodeStatus,
        _kind: ReportKind,
    ) -> Pending<'a, Result<String, String>> {
        Box::pin(async { Err("this node has no peer transport".to_owned()) })
    }
}

impl fmt::Debug for dyn Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Backend")
    }
}

impl Backend for Node {
    fn run(&self, request: Request) -> Pending<'_, Outcome<Reply>> {
        Box::pin(async move {
            run_unpaused(self, present_client(), vec![request]).await.pop().unwrap_or(Err(STOPPING))
        })
    }

    fn run_all(&self, requests: Vec<Request>) -> Pending<'_, Vec<Outcome<Reply>>> {
        Box::pin(run_unpaused(self, present_client(), requests))
    }

    fn read_at(&self, node: NodeId, request: Request) -> Pending<'_, Outcome<Reply>> {
        Box::pin(Node::read_at(self, present_client(), node, request))
    }

    fn repair(&self, with: Option<NodeId>) -> Pending<'_, Outcome<()>> {
        Box::pin(Node::repair(self, with))
    }

    fn quarantined(&self, from: Version, limit: ScanLimit) -> Pending<'_, Outcome<QuarantinePage>> {
        Box::pin(Node::quarantined(self, from, limit))
    }

    fn discard(&self, versions: RangeInclusive<Version>) -> Pending<'_, Outcome<u64>> {
        Box::pin(Node::discard(self, versions))
    }

    fn change_keys(&self, change: KeyChange) -> Pending<'_, Outcome<()>> {
        Box::pin(Node::change_keys(self, change))
    }

    fn flush_broker(&self) {
        Node::flush_broker(self);
    }

    fn buffer_share(&self) -> BufferShare {
        Node::buffer_share(self)
    }

    fn fetch_report<'a>(
        &'a self,
        peer: &'a NodeStatus,
        kind: ReportKind,
    ) -> Pending<'a, Result<String, String>> {
        Box::pin(Node::fetch_report(self, peer, kind))
    }
}

/// Runs requests once CLIENT PAUSE no longer holds their writes, unless their deadline comes first.
async fn run_unpaused(
    node: &Node,
    client: Option<IpAddr>,
    requests: Vec<Request>,
) -> Vec<Outcome<Reply>> {
    loop {
        // Most clusters were never paused, and need not read the clock.
        let end_ms = node.pause().writes_ms;
        let write = requests
            .iter()
            .find(|one| end_ms > 0 && one.op.is_write() && end_ms > node.now().wall_ms);
        match write {
            None => return node.run_for(client, requests).await,
            Some(write) if write.deadline > node.now().mono + 2 * PAUSE_POLL => {
                tokio::time::sleep(PAUSE_POLL).await;
            }
            Some(_) => {
                return vec![
                    Err(Error::NotServing("CLIENT PAUSE holds all writes".into()));
                    requests.len()
                ];
            }
        }
    }
}
