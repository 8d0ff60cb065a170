//! A node in memory whose keyspace is strong and answers at once: the real state machine, without a log,
//! peers or a leader.

use std::sync::{Arc, Mutex};

use kvorum_core::layout::Placement;
use kvorum_core::{
    Consistency, Keyspace, KeyspaceId, Layout, Mode, Mono, NodeId, Now, Op, Outcome, Reply,
    Request, Slot,
};
use kvorum_node::{NodeView, Serving, Status};
use kvorum_replication::raft::Solo;

/// 2027-01-15T08:00:00Z.
const WALL_MS: u64 = 1_800_000_000_000;

/// The node.
pub struct World {
    layout: Arc<Layout>,
    data: Mutex<Solo>,
}

impl Default for World {
    fn default() -> World {
        let nodes = vec![NodeId::FIRST];
        let keyspace = Keyspace {
            id: KeyspaceId::DEFAULT,
            name: "default".to_owned(),
            mode: Mode::Strong,
            placement: 0,
            database: None,
            read: Consistency::Lease,
            write: Consistency::Quorum,
        };
        let placement = Placement::new(vec![nodes.clone(); 4]).expect("there are four partitions");
        let layout = Layout::new(1, nodes, vec![keyspace], vec![placement]).expect("it is whole");
        World { layout: Arc::new(layout), data: Mutex::default() }
    }
}

impl World {
    /// Forgets all data.
    pub fn forget(&self) {
        *self.data.lock().expect("nothing panics") = Solo::default();
    }

    /// Answers a request.
    pub fn run(&self, request: &Request) -> Outcome<Reply> {
        let slots = match &request.op {
            Op::Scan { partition, .. } | Op::Count { partition } => self.layout.slots(*partition),
            _ => None,
        };
        let slots = slots.unwrap_or(Slot::default()..=Slot::default());
        self.data.lock().expect("nothing panics").run(request, &slots, WALL_MS)
    }
}

impl NodeView for World {
    fn now(&self) -> Now {
        Now { mono: Mono(1_000_000), wall_ms: WALL_MS }
    }

    fn layout(&self) -> Option<Arc<Layout>> {
        Some(Arc::clone(&self.layout))
    }

    fn status(&self) -> Arc<Status> {
        Arc::new(Status {
            serving: Serving::Yes,
            replication_factor: 1,
            started_s: WALL_MS / 1000 - 100,
            disk_bytes: 1 << 20,
            index_bytes: 1536,
            index_limit_bytes: 1 << 30,
            ..Status::starting(NodeId::FIRST)
        })
    }

    fn max_value(&self) -> usize {
        64 << 10
    }
}

impl kvorum_api::fuzzing::Node for World {
    fn run(&self, request: &Request) -> Outcome<Reply> {
        World::run(self, request)
    }
}
