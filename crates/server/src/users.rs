//! Connects the [`Authenticator`] to the users in the cluster's metadata.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_auth::{AccessSnapshot, AccessStore, Authenticator, PendingSnapshot};
use kvorum_control::{Command, Metadata, NodeState};
use kvorum_core::{Error, Outcome};
use kvorum_node::{Node, NodeView};
use tokio::time::{sleep, timeout};

/// Why a starting node refuses logins.
pub const LOADING: &str = "it is loading the users of its cluster";

/// How long a starting node waits for a metadata quorum before it trusts the newest copy it has seen.
const CATCH_UP: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(50);

/// Resumes logins once the users are current, and keeps them so. Returns only if they are unreadable.
pub async fn replicate(node: Node, authenticator: Authenticator) -> Error {
    let followed = if authenticator.is_required() {
        follow(&node, &authenticator).await
    } else {
        if node
            .metadata_changes()
            .wait_for(|known| known.as_ref().is_some_and(|known| !known.access.is_empty()))
            .await
            .is_ok()
        {
            tracing::warn!("the cluster has users, but this node admits anyone: set auth=required");
        }
        Ok(())
    };
    match followed {
        Ok(()) => std::future::pending().await,
        Err(error) => error,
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
    if let Ok(committed) = timeout(CATCH_UP, store.read_with_retries()).await {
        authenticator.adopt(committed)?;
    }
    authenticator.attach(store);
    let adopt = |known: Option<Arc<Metadata>>| {
        known.map_or(Ok(()), |known| authenticator.adopt(snapshot(node, &known)))
    };
    let known = changes.borrow_and_update().clone();
    adopt(known)?;
    authenticator.resume();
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
        never = authenticator.publish_edits() => match never {},
    }
}

#[derive(Debug)]
struct MetadataStore(Node);

impl MetadataStore {
    fn execute(&self, command: Command) -> PendingSnapshot {
        let (node, plan) = (self.0.clone(), NodeView::administer(&self.0, command, false));
        Box::pin(async move { Ok(snapshot(&node, &plan.await?.metadata)) })
    }

    async fn read_with_retries(&self) -> AccessSnapshot {
        loop {
            match self.read().await {
                Ok(snapshot) => return snapshot,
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
}

fn snapshot(node: &Node, metadata: &Metadata) -> AccessSnapshot {
    let members = metadata.nodes.iter().filter(|(_, record)| record.state != NodeState::Removed);
    let members: BTreeSet<_> = members.map(|(id, _)| *id).collect();
    let node = members.get(&node.status().id).copied();
    AccessSnapshot { version: metadata.version(), value: metadata.access.clone(), members, node }
}
