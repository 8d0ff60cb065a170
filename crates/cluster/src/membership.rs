//! Gossip and failure detection, without I/O.
//!
//! Three inputs decide a peer's [`MemberState`]:
//!
//! - **SWIM** (the library `foca`): every interval each node probes another, indirectly if it does
//!   not answer, and piggybacks the results on its probes. It detects a failure within about two
//!   seconds, at a cost that does not grow with the cluster.
//! - **Direct evidence**: every reply to an *echo* and every frame on a stream. A peer heard from
//!   just now is alive, whatever SWIM says. So a network that passes TCP but no UDP takes no node
//!   out of service: a connected peer that does not answer over UDP also gets each datagram through
//!   its stream, and answers the same way. Conversely, an open socket proves nothing: a suspect
//!   peer that ignores an echo on its stream is reported as [`Effect::Lost`], and the stream is
//!   closed.
//! - **Votes**: a peer that has been suspect for some seconds and has not answered this node either
//!   is voted down in this node's next *report*. It is *down* when a majority of the live nodes
//!   vote so, and these are a majority of all. A node in a minority partition only suspects the
//!   others, and reports that it has lost the majority ([`Effect::Majority`]).
//!
//! A member is identified by its id and [`Incarnation`]; after a restart the later one wins at
//! once.
//!
//! Member states only steer routing: a wrong one costs latency, never safety, and none changes the
//! ownership of a key.
//!
//! **Invariant:** a datagram that is malformed, from another cluster, not authentic or replayed
//! changes nothing but a counter.
//!
//! **Invariant:** a pause of this process does not count towards its peers' timeouts.

mod datagram;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzzing;
mod gossip;
mod incarnation;
mod peer;
mod report;
mod swim;
mod timing;
mod window;

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::NodeId;

pub use self::datagram::{Kind, Refusal, Secret, fingerprint};
pub use self::gossip::Gossip;
pub use self::incarnation::Incarnation;
pub use self::report::{Addresses, HealthReport, Load};

/// The longest time between two probes with which a dead node is suspect within three seconds and
/// down within ten.
pub const LONGEST_INTERVAL: Duration = Duration::from_millis(500);

/// The gossip configuration of a node.
#[derive(Clone, Debug)]
pub struct Options {
    /// This node.
    pub me: NodeId,
    /// All nodes of the cluster.
    pub nodes: Vec<NodeId>,
    /// Which cluster it is ([`fingerprint`]).
    pub cluster: u64,
    /// The first incarnation of this process.
    pub incarnation: Incarnation,
    /// Drawn at random by this process at its start; also the seed of all choices made here.
    pub process: u64,
    /// The secret that authenticates datagrams.
    pub secret: Option<Secret>,
    /// The time between two probes; all other times are multiples of it. A longer one than
    /// [`LONGEST_INTERVAL`] counts as that.
    pub interval: Duration,
    /// Where this node can be reached.
    pub addresses: Addresses,
}

/// The failure detector's assessment of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MemberState {
    /// It answers.
    Alive,
    /// It does not answer, or did not yet.
    Suspect,
    /// A majority of the nodes say that it does not answer.
    Down,
}

impl MemberState {
    /// All of them.
    pub const ALL: [MemberState; 3] = [MemberState::Alive, MemberState::Suspect, MemberState::Down];

    /// Its name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            MemberState::Alive => "alive",
            MemberState::Suspect => "suspect",
            MemberState::Down => "down",
        }
    }
}

/// The transport of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// By UDP.
    Udp,
    /// Inside the stream between the two nodes.
    Stream,
}

/// An action or notification for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send these bytes.
    Send {
        /// To this node.
        to: NodeId,
        /// This way.
        path: Path,
        /// The type of the datagram.
        kind: Kind,
        /// The bytes.
        datagram: Bytes,
    },
    /// The state of a member has changed.
    Changed(NodeId, MemberState),
    /// The node is suspect and has left a question unanswered: end the stream with it.
    Lost(NodeId),
    /// Whether the nodes that are alive, this one included, are a majority of all.
    Majority(bool),
    /// A process of a node has answered, so long after it was asked.
    Answered {
        /// The node.
        node: NodeId,
        /// The number its process has drawn.
        process: u64,
        /// From question to answer.
        round_trip: Duration,
    },
    /// A node tells where it can be reached.
    Moved(NodeId, Addresses),
}

/// A peer's state and latest health report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    /// Its state in this node's failure detector.
    pub state: MemberState,
    /// How many questions it has answered.
    pub heartbeat: u64,
    /// When it was last heard of, in milliseconds since 1970; zero for never.
    pub seen_ms: u64,
    /// Its latest health report, if any.
    pub health: Option<HealthReport>,
}

#[cfg(test)]
mod tests;
