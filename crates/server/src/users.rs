//! Connects the [`Authenticator`] to the users in the cluster's metadata.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use kvorum_auth::{AccessSnapshot, AccessStore, Authenticator, Logins, PendingSnapshot};
use kvorum_control::{ClusterState, Command, Metadata, NodeState};
use kvorum_core::{NodeId, Outcome};
use kvorum_node::{MetadataObserver, Node, NodeView};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Why a starting node refuses logins.
pub const LOADING: &str = "it is loading the users of its cluster";

/// Why a node without `auth` does not start.
const LOGINS_REQUIRED: &str = "the cluster requires logins: set auth=required. To turn logins off \
    for the whole cluster, first restart every member with auth=disabled";
/// Why a node that is cut off refuses logins.
const UNCONFIRMED: &str = "it reaches neither the metadata quorum nor a majority of the members, so \
    its users may be outdated (users_max_staleness)";

/// How long a node waits for a metadata quorum before it trusts the newest copy that a peer has sent.
const CATCH_UP: Duration = Duration::from_secs(3);
/// How long a removal waits for the other nodes to learn of it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(50);
/// How often the users are confirmed within `users_max_staleness`.
const CONFIRMATIONS: u32 = 10;

/// Closes a node without `auth` to anonymous clients before it serves a cluster that requires logins,
/// and puts changed users in force before it serves under their version.
pub fn observer(authenticator: Authenticator) -> MetadataObserver {
    let last = Mutex::new(Bytes::new());
    MetadataObserver(Arc::new(move |own, metadata| {
        let snapshot = snapshot(own, metadata);
        authenticator.adopt_requirement(&snapshot, LOADING);
        // A removal is acknowledged once every node has reported its version, which cannot wait for
        // another thread. `follow` stops the node if the users are unreadable.
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        if authenticator.is_attached() && *last != snapshot.value {
            last.clone_from(&snapshot.value);
            let _ = authenticator.adopt(snapshot);
        }
    }))
}

/// Resumes logins once the users are current, and keeps them so. Returns only the reason why the node
/// must not run.
pub async fn replicate(node: Node, authenticator: Authenticator) -> String {
    let logins = authenticator.logins();
    let mut changes = node.metadata_changes();
    if logins == Logins::Off {
        let known = changes.wait_for(Option::is_some).await;
        let has_users = known.is_ok_and(|known| known.iter().any(|known| !known.access.is_empty()));
        // Its listeners and its checks of peers were set up for a cluster without logins.
        if authenticator.is_required() {
            return LOGINS_REQUIRED.to_owned();
        }
        if has_users {
            tracing::warn!("the cluster has users, but admits anyone: set auth=required");
        }
    }
    let withdrawing = async {
        if logins == Logins::Disabled {
            withdraw_requirement(&MetadataStore(node.clone())).await;
        }
        pending().await
    };
    let following = async {
        // A running node does not stop, or turning logins on node by node would take the cluster down.
        while !authenticator.is_required() {
            if changes.changed().await.is_err() {
                return pending().await;
            }
        }
        if logins != Logins::Required {
            tracing::warn!(
                "another member requires logins, so this node does too until it restarts"
            );
        }
        match follow(&node, &authenticator).await {
            Ok(()) => pending().await,
            Err(unreadable) => unreadable.to_string(),
        }
    };
    tokio::select! {
        why = withdrawing => why,
        why = following => why,
    }
}

async fn withdraw_requirement(store: &MetadataStore) {
    loop {
        let (committed, _) = store.read_with_retries().await;
        let Some(new) = committed.without_requirement() else {
            return tracing::warn!(
                "auth=disabled: this node no longer requires logins of the cluster"
            );
        };
        if store.compare_and_set(committed.value, new).await.is_err() {
            sleep(RETRY).await;
        }
    }
}

async fn follow(node: &Node, authenticator: &Authenticator) -> Outcome<()> {
    let mut changes = node.metadata_changes();
    while changes.borrow().is_none() {
        // Nobody can log in to ask for the status, so the refusal carries it. `/readyz` shows it too.
        let reason = node.status().serving.unready_reason();
        authenticator.suspend_indefinitely(reason.unwrap_or_else(|| LOADING.to_owned()));
        sleep(RETRY).await;
    }
    authenticator.suspend(LOADING);
    let store = MetadataStore(node.clone());
    let committed = timeout(CATCH_UP, store.read_with_retries()).await.ok();
    let is_confirmed = committed.is_some() || store.reaches_majority();
    committed.map_or(Ok(()), |(committed, _)| authenticator.adopt(committed))?;
    authenticator.attach(store);
    let adopt = |known: Option<Arc<Metadata>>| {
        known.map_or(Ok(()), |known| authenticator.adopt(snapshot(node.status().id, &known)))
    };
    let known = changes.borrow_and_update().clone();
    adopt(known)?;
    let confirming = async {
        let Some(limit) = authenticator.max_staleness() else {
            authenticator.resume();
            return pending().await;
        };
        bound_staleness(&MetadataStore(node.clone()), authenticator, limit, is_confirmed).await
    };
    let adopting = async {
        while changes.changed().await.is_ok() {
            // The shard thread must not wait for this borrow.
            let known = changes.borrow_and_update().clone();
            adopt(known)?;
        }
        Ok(())
    };
    tokio::select! {
        ended = adopting => ended,
        Err(error) = confirming => Err(error),
        never = authenticator.publish_edits() => match never {},
    }
}

/// Accepts logins only for `limit` after each confirmation of the users: a linearizable read, or
/// connections to a majority of the members, who would pass on any change. A starting node cannot tell
/// the age of its copy, so it accepts none before the first.
async fn bound_staleness(
    store: &MetadataStore,
    authenticator: &Authenticator,
    limit: Duration,
    mut is_confirmed: bool,
) -> Outcome<Infallible> {
    loop {
        if !is_confirmed {
            tracing::error!("this node refuses the cluster's users: {UNCONFIRMED}");
            authenticator.expire(UNCONFIRMED.to_owned());
            catch_up(store, authenticator).await?;
            tracing::info!("the cluster has confirmed the users");
        }
        authenticator.resume();
        let mut confirmed = Instant::now();
        let confirm = async || {
            sleep(limit / CONFIRMATIONS).await;
            tokio::select! {
                // This costs no message, so a healthy cluster stays idle.
                biased;
                () = store.await_majority() => (None, Instant::now()),
                (committed, asked) = store.read_with_retries() => (Some(committed), asked),
            }
        };
        while let Ok((committed, at)) = timeout_at(confirmed + limit, confirm()).await {
            committed.map_or(Ok(()), |committed| authenticator.adopt(committed))?;
            confirmed = at;
        }
        is_confirmed = false;
    }
}

/// Waits until the users are current again. New connections alone do not prove that: the changes that
/// the node has missed need time to arrive.
async fn catch_up(store: &MetadataStore, authenticator: &Authenticator) -> Outcome<()> {
    loop {
        let had_majority = store.reaches_majority();
        match timeout(CATCH_UP, store.read_with_retries()).await {
            Ok((committed, _)) => return authenticator.adopt(committed),
            Err(_) if had_majority && store.reaches_majority() => return Ok(()),
            Err(_) => {}
        }
    }
}

#[derive(Debug)]
struct MetadataStore(Node);

impl MetadataStore {
    fn execute(&self, command: Command) -> PendingSnapshot {
        let node = self.0.clone();
        let plan = NodeView::administer(&self.0, command, false);
        Box::pin(async move {
            let metadata = plan.await?.metadata;
            Ok(snapshot(node.status().id, &metadata))
        })
    }

    /// Whether this node and those that it is connected to are more than half of the members.
    fn reaches_majority(&self) -> bool {
        let known = self.0.metadata_changes().borrow().clone();
        let members = known.map(|known| members(&known)).unwrap_or_default();
        let status = self.0.status();
        let reached = status.nodes.iter().filter(|node| node.up && members.contains(&node.id));
        reached.count() > members.len() / 2
    }

    async fn await_majority(&self) {
        while !self.reaches_majority() {
            sleep(RETRY).await;
        }
    }

    /// Returns the committed users, and a time at which no newer ones were.
    async fn read_with_retries(&self) -> (AccessSnapshot, Instant) {
        loop {
            let asked = Instant::now();
            match self.read().await {
                Ok(snapshot) => return (snapshot, asked),
                Err(_) => sleep(RETRY).await,
            }
        }
    }
}

impl AccessStore for MetadataStore {
    fn read(&self) -> PendingSnapshot {
        self.execute(Command::Read)
    }

    fn compare_and_set(&self, expected: Bytes, new: Bytes) -> PendingSnapshot {
        self.execute(Command::SetAccess { expected, new })
    }

    fn propagate(&self, version: u64) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let node = self.0.clone();
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        Box::pin(async move {
            let is_behind = |state: Arc<ClusterState>| {
                state.view.reports.values().any(|report| report.version < version)
            };
            while NodeView::cluster(&node).is_some_and(is_behind) && Instant::now() < deadline {
                sleep(RETRY / 10).await;
            }
        })
    }
}

fn members(metadata: &Metadata) -> BTreeSet<NodeId> {
    let members = metadata.nodes.iter().filter(|(_, record)| record.state != NodeState::Removed);
    members.map(|(id, _)| *id).collect()
}

fn snapshot(own: NodeId, metadata: &Metadata) -> AccessSnapshot {
    let members = members(metadata);
    AccessSnapshot {
        version: metadata.version(),
        value: metadata.access.clone(),
        node: members.get(&own).copied(),
        members,
        keeps_format: !metadata.has_new_formats(),
    }
}
