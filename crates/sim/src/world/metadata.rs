//! Follows the metadata that nodes adopt, and checks that they agree on every version.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_control::{Metadata, NodeState};
use kvorum_core::{Layout, NodeId};

use super::World;
use crate::checkers::Property;
use crate::coverage::Coverage;

/// All versions that a node has adopted or acknowledged.
#[derive(Debug)]
pub(crate) struct Versions {
    genesis: Arc<Metadata>,
    seen: BTreeMap<u64, Arc<Metadata>>,
}

impl Versions {
    pub(super) fn new(bootstrap: &Layout) -> Versions {
        Versions { genesis: Arc::new(Metadata::genesis(bootstrap)), seen: BTreeMap::new() }
    }

    pub(crate) fn newest(&self) -> &Arc<Metadata> {
        self.seen.values().next_back().unwrap_or(&self.genesis)
    }

    /// How often the cluster was recovered from a lost majority.
    pub(crate) fn recoveries(&self) -> usize {
        let epochs = self.seen.values().map(|metadata| metadata.epoch());
        epochs.filter(|epoch| *epoch > 0).collect::<BTreeSet<_>>().len()
    }

    /// Forgets a recovery that a crash undid before it was durable.
    pub(crate) fn forget_after(&mut self, epoch: u64) {
        self.seen.retain(|_, metadata| metadata.epoch() <= epoch);
    }

    pub(super) fn coverage(&self) -> Coverage {
        let mut coverage = Coverage::default();
        for (old, new) in self.seen.values().zip(self.seen.values().skip(1)) {
            coverage.add(&Coverage::between(old, new));
        }
        coverage
    }
}

impl World {
    /// A shard has switched to a version.
    pub(super) fn adopted(&mut self, host: usize, metadata: &Arc<Metadata>) {
        let version = metadata.version();
        self.trace.note(self.now, || format!("host {host} adopts version {version}"));
        let Some(target) = self.host(host) else { return };
        let id = target.id;
        let previous = target.metadata.replace(Arc::clone(metadata));
        if let Some(node) = &mut target.node {
            node.adopt(metadata);
        }
        if previous.is_some_and(|previous| previous.version() > version) {
            self.violated(
                Property::MetadataIsConsistent,
                format!("node {id} went back to version {version}"),
            );
        }
        self.observe(metadata);
        for peer in removed(metadata) {
            self.close(id.min(peer), id.max(peer), id);
        }
        self.advance(host);
    }

    /// Records a committed version. Clients and checkers follow the newest.
    pub(crate) fn observe(&mut self, metadata: &Arc<Metadata>) {
        let old = Arc::clone(self.versions.newest());
        let version = metadata.version();
        let known = self.versions.seen.entry(version).or_insert_with(|| Arc::clone(metadata));
        if known != metadata {
            let details =
                format!("version {version} has two contents: {:?}", changes(known, metadata));
            self.violated(Property::MetadataIsConsistent, details);
        }
        if version <= old.version() {
            return;
        }
        for change in changes(&old, metadata) {
            self.trace.note(self.now, || format!("version {version}: {change}"));
        }
        self.layout = Arc::clone(&metadata.layout);
        self.clients.set_layout(Arc::clone(&self.layout));
        self.strong.set_layout(Arc::clone(&self.layout));
        self.watch_regions();
        if metadata.epoch() > old.epoch() {
            self.recovered();
        }
        // A removed node runs until it is refused.
        for id in removed(metadata) {
            if let Some(host) = self.host(self.host_of(id)) {
                host.retired = true;
            }
        }
    }
}

fn removed(metadata: &Metadata) -> impl Iterator<Item = NodeId> {
    metadata.nodes.iter().filter(|(_, node)| node.state == NodeState::Removed).map(|(id, _)| *id)
}

fn changes(old: &Metadata, new: &Metadata) -> Vec<String> {
    let nodes = new
        .nodes
        .iter()
        .filter(|(id, node)| old.nodes.get(id).is_none_or(|was| was.state != node.state))
        .map(|(id, node)| format!("node {id} is {:?}", node.state));
    let changed = new
        .layout
        .assignments()
        .filter(|(id, now)| old.layout.assignment(*id) != Some(now))
        .map(|(id, now)| format!("{id:?} {now:?}"));
    let dropped = old
        .layout
        .assignments()
        .filter(|(id, _)| new.layout.assignment(*id).is_none())
        .map(|(id, _)| format!("{id:?} is dropped"));
    let policies = new.layout.keyspaces().iter().filter_map(|keyspace| {
        let policy = &new.layout.placement(keyspace.placement)?.regions;
        let before = &old.layout.placement(keyspace.placement)?.regions;
        (policy != before).then(|| format!("keyspace {} has {policy:?}", keyspace.name))
    });
    nodes.chain(policies).chain(changed).chain(dropped).collect()
}
