//! The runtime of a node: the only crate where sockets, disks, clocks and threads meet the pure core.
//!
//! [`Node::start`] opens the store, finds the peers, and runs the shard on a thread of its own
//! (a `current_thread` runtime, the *shard thread*) together with the connections of the wire
//! protocols that were registered as [`Protocol`]s, the streams between nodes and their gossip. Other
//! threads (gRPC, HTTP) enter through a [`Node`], which is a cheap handle.
//!
//! Modules depend only downwards:
//!
//! | module | role |
//! |---|---|
//! | `start`, `join` | assemble a node, and obtain its id from a running cluster |
//! | `shard_loop` | runs the turns of the [driver](kvorum_driver), and lends it to the controller |
//! | `controller` | bootstrap, gossip, links, status, shutdown |
//! | `connections`, `peer` | client connections and streams between nodes |
//! | `notifier` | keyspace notifications, from the change feed to the broker |
//! | `handle` | [`Node`], the entry for other threads |
//! | `inbox` | the queue through which all input reaches the loop |

mod activity;
mod administer;
mod announcement;
mod background;
mod batcher;
mod call_queue;
mod callers;
mod client_buffers;
mod client_tls;
mod clock;
mod command_failure;
mod connections;
mod controller;
mod cuts;
mod guard;
mod handle;
mod hangups;
mod inbox;
mod incoming;
mod io_threads;
mod join;
mod keys;
mod listener;
mod notifier;
mod options;
mod peer;
mod permission;
mod private_files;
mod propagation;
mod protocol;
mod quarantine;
mod random;
mod recorder;
mod removal;
mod repair;
mod shard_loop;
mod socket;
mod start;
mod start_error;
mod status;
mod telemetry;
mod tickets;
mod traces;
mod watchdog;

pub use activity::{Activity, BigKey, HotKey, SlowCommand, SlowRequest};
pub use controller::process_stats::cpu_times;
pub use cuts::Cuts;
pub use handle::Node;
pub use kvorum_cluster::health::PartitionHealth;
pub use kvorum_cluster::membership::{HealthReport, Load, MemberState, Secret};
pub use kvorum_cluster::placement::MAX_DEFAULT_PARTITIONS;
pub use kvorum_replication::leaderless::quarantine::{Cause, Entry as Quarantined};

pub use client_buffers::BufferShare;
pub use command_failure::CommandFailure;
pub use guard::{Guard, Proof, Remote};
pub use incoming::{Connection, ConnectionBudget, Incoming, Permit};
pub use keys::{KeyChange, MasterKeySource};
pub use kvorum_shard::{
    Broker, BrokerStats, DELIVERY_TIMEOUT, Databases, Delivery, MAX_CHANNEL, MAX_MAILBOX,
    MAX_SUBSCRIPTIONS, Origin, Scope, Subscriber, Topic, TopicKind,
};
pub use kvorum_storage::{EngineKind, KeyId, KeyStatus, MasterKey};
pub use kvorum_tls::{Files, ListenerKind, NodeTls};
pub use options::{
    Advertised, Convergence, MetadataObserver, Options, PeerAddress, ProofSync, WalSync,
};
pub use peer::{
    IntroductionService, LogFilter, ReportKind, diagnostics_service, introduction_service,
};
pub use permission::{BootstrapPolicy, permit_bootstrap};
pub use private_files::make_private;
pub use propagation::{await_fences, propagate};
pub use protocol::{
    Background, CallId, Flow, NodeView, Offload, OffloadedTask, PendingPlan, Port, Protocol,
    STOPPING, Session,
};
pub use quarantine::QuarantinePage;
pub use removal::is_removed;
pub use repair::{
    KeyspaceRepair, Pair, PeerRepair, Repair, RepairEvent, RepairProgress, RepairStep,
    RepairVerdict,
};
pub use start_error::{Refusal, Remedy, StartError};
pub use status::{KeyCount, Led, NodeStatus, PendingHints, Serving, Status};
pub use traces::{Operation, Span, SpanContext, Spans, Tracer, Work};
