//! What the sessions of one thread see of their node.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use kvorum_control::{ClusterState, Command};
use kvorum_core::{Layout, Mono, Now, RequestMemory};
use kvorum_shard::Broker;

use super::Budget;
use crate::handle::Node;
use crate::protocol::{NodeView, PendingPlan};
use crate::status::Status;

/// The sessions' view of the node. The clock is read once per turn and per read.
pub(super) struct View {
    pub(super) node: Node,
    pub(super) now: Cell<Now>,
    pub(super) budget: Budget,
    pub(super) broker: Broker,
    /// A copy, so that the layout does not change while a session runs.
    cluster: RefCell<Option<Arc<ClusterState>>>,
    generation: Cell<Option<usize>>,
}

impl View {
    pub(super) fn new(node: Node, broker: Broker, budget: Budget) -> View {
        View {
            now: Cell::new(node.now()),
            node,
            budget,
            broker,
            cluster: RefCell::default(),
            generation: Cell::default(),
        }
    }

    /// Takes over the node's newest cluster state.
    pub(super) fn refresh(&self) {
        let generation = Some(self.node.cluster_generation());
        if self.generation.replace(generation) != generation {
            self.cluster.replace(self.node.cluster());
        }
    }
}

impl NodeView for View {
    fn pause(&self) -> kvorum_control::Pause {
        self.node.pause()
    }

    fn cross_slot(&self) -> Option<&kvorum_core::CrossSlotLog> {
        self.node.cross_slot()
    }

    fn now(&self) -> Now {
        self.now.get()
    }

    fn stopwatch(&self) -> Mono {
        self.node.stopwatch()
    }

    fn script_stopwatch(&self) -> Option<fn() -> Duration> {
        self.node.script_stopwatch()
    }

    fn clock_resolution(&self) -> Option<Duration> {
        self.node.clock_resolution()
    }

    fn layout(&self) -> Option<Arc<Layout>> {
        self.cluster.borrow().as_ref().map(|cluster| Arc::clone(&cluster.metadata.layout))
    }

    fn status(&self) -> Arc<Status> {
        self.node.status()
    }

    fn max_value(&self) -> usize {
        self.node.max_value()
    }

    fn request_memory(&self) -> RequestMemory {
        self.node.request_memory()
    }

    fn max_connections(&self) -> Option<usize> {
        self.node.max_connections()
    }

    fn cluster(&self) -> Option<Arc<ClusterState>> {
        self.cluster.borrow().clone()
    }

    fn administer(&self, command: Command, dry_run: bool) -> PendingPlan {
        self.node.administer(command, dry_run)
    }

    fn broker(&self) -> Option<&Broker> {
        Some(&self.broker)
    }

    fn detach(&self) -> Option<Arc<dyn NodeView + Send + Sync>> {
        Some(Arc::new(self.node.clone()))
    }

    fn client_buffers_are_full(&self) -> bool {
        self.budget.is_full()
    }
}
