//! Fences: the metadata versions at which a name came to mean something else.
//!
//! A request carries a keyspace's id and a function's source, so one that was built under an older
//! version would use the wrong data or run the wrong code.

use std::time::Duration;

use kvorum_core::{Error, Keyspace, KeyspaceId, Layout, Mode, NodeId, Request};

use crate::draft::Draft;
use crate::health::majority;
use crate::metadata::Metadata;
use crate::view::ClusterView;

/// What has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fence {
    /// SWAPDB has given this keyspace another name.
    Swap(KeyspaceId),
    /// A function library was replaced or deleted.
    Functions,
}

const SWAP_PREFIX: &str = "swapped.";
const FUNCTIONS: &str = "functions-changed";

impl Fence {
    /// How long a node that has adopted a fence still serves those that have not.
    pub const GRACE: Duration = Duration::from_millis(200);

    /// The outcome of a request from before a fence.
    pub const ERROR: Error = Error::NotServing(std::borrow::Cow::Borrowed(
        "a database was swapped or a function has changed",
    ));

    /// All fences, each with its version.
    pub fn all(metadata: &Metadata) -> impl Iterator<Item = (Fence, u64)> {
        metadata.settings.iter().filter_map(|(name, version)| {
            let fence = match name.as_str() {
                FUNCTIONS => Fence::Functions,
                name => Fence::Swap(KeyspaceId(name.strip_prefix(SWAP_PREFIX)?.parse().ok()?)),
            };
            Some((fence, version.parse().ok()?))
        })
    }

    /// The version of the last such change; zero if there was none.
    #[must_use]
    pub fn version(self, metadata: &Metadata) -> u64 {
        metadata.settings.get(&self.setting()).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// Whether a request depends on what has changed.
    #[must_use]
    pub fn applies_to(self, request: &Request) -> bool {
        match self {
            Fence::Swap(id) => request.keyspace == id,
            Fence::Functions => request.op.calls_function(),
        }
    }

    /// The keyspaces in which a node that has missed the change must neither lead nor serve follower reads.
    pub fn keyspaces(self, layout: &Layout) -> impl Iterator<Item = &Keyspace> {
        layout.keyspaces().iter().filter(move |one| match self {
            Fence::Swap(id) => one.id == id,
            Fence::Functions => one.mode == Mode::Strong && one.id != KeyspaceId::METADATA,
        })
    }

    /// Whether no node that has missed the change leads one of those partitions, or could be elected.
    #[must_use]
    pub fn is_established(self, metadata: &Metadata, view: &ClusterView) -> bool {
        let version = self.version(metadata);
        let has_it =
            |node: NodeId| view.reports.get(&node).is_some_and(|report| report.version >= version);
        let has_majority = |set: &[NodeId]| {
            set.is_empty() || set.iter().filter(|node| has_it(**node)).count() >= majority(set)
        };
        let layout = &metadata.layout;
        let mut partitions = self.keyspaces(layout).flat_map(|one| layout.partitions(one.id));
        version == 0
            || partitions.all(|partition| {
                layout.assignment(partition).is_none_or(|replicas| {
                    replicas.hosts().all(has_it)
                        || view.leader(partition).is_some_and(has_it)
                            && has_majority(&replicas.current)
                            && has_majority(&replicas.next)
                })
            })
    }

    pub(crate) fn raise(self, draft: &mut Draft) {
        let version = draft.version().to_string();
        draft.metadata.settings.insert(self.setting(), version);
    }

    pub(crate) fn setting(self) -> String {
        match self {
            Fence::Swap(id) => format!("{SWAP_PREFIX}{}", id.0),
            Fence::Functions => FUNCTIONS.to_owned(),
        }
    }
}
