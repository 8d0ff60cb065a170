//! Cluster bootstrap: forms a cluster from blank nodes exactly once, and detects a node that
//! restarts without data that it had acknowledged.
//!
//! ```text
//!              no peers, or all their ids known            all peers met and empty,
//!              (alone: only with permission)               and permission to bootstrap
//!  [empty] ------------------------------------> [proposing] ---------------------------+
//!     |                                               |                                 |
//!     | a member's metadata lists this node           | a peer is a member              v
//!     +--------------------> [joining] <--------------+                           [persisting]
//!                                |       a member's Hello                               |
//!                                +------------------------------------------> ----------+
//!                                                                                       |
//!  [restarted] ---- a majority met, and every member tried ----+------------------------+
//!                                                              |
//!                                  no loss found               v      a loss found
//!                     [serving] <------------------------------+---------------------> [rebuilding]
//!                         ^                                                                  |
//!                         +---------------------- every replica is complete -----------------+
//! ```
//!
//! A refusal by the peers, or a removal, ends the process in any state. The driver holds the state
//! `empty`; the others are those of [`Bootstrap`]. Nodes exchange a [`Hello`] (in both directions at once)
//! until bootstrap is decided, on every reconnect, and whenever its content has changed.
//!
//! - **Bootstrap.** An empty directory looks the same on a new machine and on a member that lost its
//!   disk, so a node creates a cluster only with [permission](Bootstrap::permit), and only if all initial
//!   nodes are empty. It persists the layout and every node's log id, and the others adopt that record.
//!   If several have permission and one loses its disk meanwhile, they may record different log ids.
//!   They must share only the digest seed, and the lower one wins when they meet.
//! - **Restart.** Members record each other's [`Watermark`]. A node has lost data if a member has
//!   recorded another log id for it, a durable LSN that it did not recover, or a start that it has
//!   not seen. It then durably marks itself as *rebuilding* before it serves. A loss that a rebuild
//!   covers is recorded as [`Settled`], so that a member that learns of it late does not trigger
//!   another one.
//! - **A disk that returns.** A complete log may come back in the place of one that was still being
//!   rebuilt. It serves, but its eventual replicas are *stale*: they catch up before they count.
//! - **Later changes.** The metadata lists the members, and a Hello carries it to a node that is
//!   behind. A removed node is refused, and so is one that a recovery left out.
//! - **Duplicate ids.** While one process is connected under an id, a second one is told to retry;
//!   if both prove to be alive, the newer one is refused permanently.
//!
//! **Invariant:** a node announces only durable state: a [`Hello`] never carries a bootstrap record
//! that [`Bootstrap::persisted`] has not confirmed.

mod admission;
mod duplicates;
mod exclusion;
mod hello;
mod join;
mod losses;
mod membership;
mod starts;
mod watermarks;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_control::{Metadata, NodeState};
use kvorum_core::{Hlc, HybridClock, Layout, Lsn, Mono, NodeId, Writer};

use duplicates::Duplicates;
pub use exclusion::check_feature_level;
use exclusion::check_not_removed;
pub use hello::{
    Greeting, Hello, HelloError, Name, PROTOCOL, Refusal, RefusalKind, Settled, Watermark,
};
pub use join::{JoinRequest, JoinResponse};
pub use kvorum_core::codec::DecodeError;
pub use membership::{BootstrapRecord, Membership};
pub(crate) use membership::{put_metadata, take_metadata};
use watermarks::Watermarks;

use crate::peers;

/// The key of the record that holds the membership, in [`kvorum_core::KeyspaceId::LOCAL`].
pub const MEMBERSHIP_KEY: &[u8] = b"membership";
/// The key of the record that holds the watermarks of the other nodes, in
/// [`kvorum_core::KeyspaceId::LOCAL`].
pub const WATERMARKS_KEY: &[u8] = b"watermarks";

/// A member that has met fewer than a majority of the nodes, itself included, serves after this
/// long all the same: the others may be gone for good.
const SERVE_ANYWAY_AFTER: Duration = Duration::from_secs(5);

/// The version of [`Metadata::genesis`], which follows from the bootstrap record.
const GENESIS: u64 = 1;

/// The identity and recovered log state of a starting process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The name of its cluster.
    pub cluster: String,
    /// Its id.
    pub node: NodeId,
    /// A random number, new at every start.
    pub nonce: u64,
    /// The id of its log.
    pub log_id: u128,
    /// The start number of its log.
    pub start: u32,
    /// How far its log was durable at the start.
    pub recovered: Lsn,
    /// The largest clock reading of any version in its log at the start.
    pub highest: Hlc,
    /// Its log was found corrupted, now or at an earlier start, and has not been rebuilt since.
    pub corrupted: bool,
}

/// The bootstrap records read from disk; empty at the first start.
#[derive(Clone, Debug, Default)]
pub struct Persisted {
    /// The record of [`MEMBERSHIP_KEY`].
    pub membership: Option<Bytes>,
    /// The record of [`WATERMARKS_KEY`].
    pub watermarks: Option<Bytes>,
}

/// The driver's next action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Go on introducing this node to the missing ones, and ask again: after every introduction,
    /// and at `until`.
    Wait {
        /// The nodes that have not been met; none if only the permission to bootstrap is missing.
        missing: Vec<NodeId>,
        /// When waiting ends by itself.
        until: Option<Mono>,
    },
    /// Make this record durable under [`MEMBERSHIP_KEY`], call [`Bootstrap::persisted`], ask again.
    Persist(Bytes),
    /// Serve.
    Serve,
    /// Reset all replicas and rebuild them while serving. Call [`Bootstrap::replicas_reset`] once
    /// that is in the log, and [`Bootstrap::rebuilt`] when all are complete, durably.
    Rebuild {
        /// What was lost, for the log.
        reason: String,
        /// Versions must be stamped with readings above this one: [`Bootstrap::clock`] begins there,
        /// and a clock that runs already is to observe it.
        clock_above: Hlc,
    },
    /// Serve, let the replicas that are still incomplete go on with their rebuild, and then call
    /// [`Bootstrap::rebuilt`].
    Resume,
    /// Do not serve: end if the refusal is fatal, else go on introducing this node.
    Refuse(Refusal),
}

/// The bootstrap state machine of one node. Its driver feeds it Hellos and polls for decisions.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    me: Candidate,
    /// The newest metadata known; absent only while the node may still bootstrap a cluster.
    metadata: Option<Arc<Metadata>>,
    proposal: Layout,
    /// This node may create a cluster.
    is_permitted: bool,
    serve_anyway_at: Mono,
    membership: Option<Membership>,
    /// The membership is durable as it is.
    durable: bool,
    /// A membership is durable, if perhaps not in its latest form: others may hear of it.
    announced: bool,
    /// The start offset and the settled losses of the durable membership. Peers move their watermarks
    /// by these, so a crash must not take them back.
    durable_claim: (u32, Vec<Settled>),
    /// This process trusts replicas that an earlier one has reset.
    resumed: bool,
    /// The driver has been told to mark the replicas as stale.
    marking_stale: bool,
    reason: String,
    clock_above: Hlc,
    /// The peers that have sent a Hello, and their log ids.
    met: BTreeMap<NodeId, u128>,
    watermarks: Watermarks,
    duplicates: Duplicates,
    refusal: Option<Refusal>,
}

impl Bootstrap {
    /// The state of a process that starts now. `proposal` is the layout this node would found a
    /// cluster with; its nodes are the list of peers, this node included.
    ///
    /// # Errors
    /// [`Refusal`] if what is persisted belongs to another cluster or node, or cannot be decoded.
    pub fn new(
        me: Candidate,
        proposal: Layout,
        persisted: Persisted,
        now: Mono,
    ) -> Result<Bootstrap, Refusal> {
        let membership = persisted.membership.map(Membership::decode).transpose();
        let membership = membership.map_err(Refusal::unreadable)?;
        if let Some(membership) = &membership {
            admission::check_directory(&me, membership)?;
        }
        let watermarks = persisted.watermarks.map(Watermarks::decode).transpose();
        let mut bootstrap = Bootstrap {
            announced: membership.is_some(),
            membership,
            watermarks: watermarks.map_err(Refusal::unreadable)?.unwrap_or_default(),
            ..Bootstrap::blank(me, proposal, now)
        };
        bootstrap.note_durable_claim();
        bootstrap.resume();
        bootstrap.record_start();
        Ok(bootstrap)
    }

    /// The state of a blank node that `metadata` lists. It never bootstraps a cluster.
    #[must_use]
    pub fn joining(me: Candidate, metadata: Arc<Metadata>, now: Mono) -> Bootstrap {
        let blank = Bootstrap::blank(me, Layout::clone(&metadata.layout), now);
        Bootstrap { metadata: Some(metadata), ..blank }
    }

    fn blank(me: Candidate, proposal: Layout, now: Mono) -> Bootstrap {
        Bootstrap {
            me,
            metadata: None,
            proposal,
            is_permitted: false,
            serve_anyway_at: now + SERVE_ANYWAY_AFTER,
            announced: false,
            durable_claim: (0, Vec::new()),
            resumed: false,
            marking_stale: false,
            membership: None,
            durable: true,
            reason: "an earlier start found that data is missing".to_owned(),
            clock_above: Hlc::default(),
            met: BTreeMap::new(),
            watermarks: Watermarks::default(),
            duplicates: Duplicates::default(),
            refusal: None,
        }
    }

    /// Gives or withdraws the permission to create a cluster. It has no effect on a node that knows one.
    pub fn permit(&mut self, is_permitted: bool) {
        self.is_permitted = is_permitted;
        self.bootstrap_if_all_are_met();
    }

    /// Follows metadata that this node has stored or committed, if it is newer.
    pub fn adopt(&mut self, metadata: &Arc<Metadata>) {
        if metadata.version() <= self.version() {
            return;
        }
        if let Err(refusal) = check_not_removed(metadata, self.me.node) {
            return self.refused(refusal);
        }
        self.metadata = Some(Arc::clone(metadata));
        self.track_members();
        self.record_start();
    }

    /// The newest metadata known. A member always has some.
    #[must_use]
    pub const fn metadata(&self) -> Option<&Arc<Metadata>> {
        self.metadata.as_ref()
    }

    /// The members, or the nodes that would bootstrap the cluster.
    #[must_use]
    pub fn nodes(&self) -> &[NodeId] {
        self.metadata.as_ref().map_or(self.proposal.nodes(), |metadata| metadata.layout.nodes())
    }

    fn version(&self) -> u64 {
        self.metadata.as_deref().map_or(0, Metadata::version)
    }

    fn epoch(&self) -> u64 {
        self.metadata.as_deref().map_or(0, Metadata::epoch)
    }

    /// The id of the last recovery, if there was one.
    fn recovery_id(&self) -> Option<u64> {
        let metadata = self.metadata.as_deref().filter(|metadata| metadata.epoch() > 0);
        metadata.map(Metadata::recovery_id)
    }

    /// Keeps a watermark for each other member, once this node is one.
    fn track_members(&mut self) {
        let Some(Membership { bootstrapped, metadata: first, .. }) = &self.membership else {
            return;
        };
        let genesis = || Arc::new(Metadata::genesis(&bootstrapped.layout));
        let metadata = self.metadata.get_or_insert_with(|| first.clone().unwrap_or_else(genesis));
        for (&node, record) in metadata.nodes.iter().filter(|(node, _)| **node != self.me.node) {
            if record.state == NodeState::Removed {
                self.watermarks.forget(node);
                self.met.remove(&node);
            } else {
                self.watermarks
                    .begin(node, bootstrapped.log_of(node).unwrap_or(record.info.log_id));
            }
        }
    }

    /// The Hello for `to`, or for an address whose node is not known yet. `durable` is this node's
    /// durable LSN, `clock` its hybrid clock.
    #[must_use]
    pub fn hello(&self, to: Option<NodeId>, durable: Lsn, clock: Hlc) -> Hello {
        let Candidate { cluster, node, nonce, log_id, recovered, .. } = self.me.clone();
        let (start_offset, settled) = self.durable_claim.clone();
        let start = self.me.start.saturating_add(start_offset);
        let membership = self.membership.as_ref();
        Hello {
            cluster,
            node,
            mark: Watermark { log_id, nonce, start, durable },
            recovered: if to.is_some_and(|to| self.is_provisional(to)) {
                Lsn(0)
            } else {
                recovered
            },
            clock,
            peers: peers::fingerprint(self.layout().nodes()),
            replication: membership::replication(self.layout()),
            partitions: membership::partitions(self.layout()),
            layout: membership::fingerprint(self.layout()),
            bootstrapped: membership
                .filter(|_| self.announced)
                .map(|known| known.bootstrapped.clone()),
            rebuilding: membership.is_some_and(|membership| membership.rebuilding),
            settled,
            known: membership.and(to).and_then(|to| self.watermarks.get(to)),
            interim: to.and_then(|to| self.watermarks.interim(to)),
            to,
            version: self.version(),
            epoch: self.epoch(),
            recovery_id: self.recovery_id(),
            metadata: self.metadata.clone().filter(|_| self.announced),
        }
    }

    /// Takes note of the introduction of another node. If that came as a request, its answer is
    /// [`Bootstrap::hello`]; if it came as an answer and is refused, the refusal is to be noted with
    /// [`Bootstrap::refused`].
    ///
    /// # Errors
    /// [`Refusal`]: this node will not work with the other one, and should tell it.
    pub fn receive(&mut self, hello: &Hello, now: Mono) -> Result<(), Refusal> {
        self.check_sender(hello)?;
        self.catch_up(hello)?;
        self.check_member(hello)?;
        self.duplicates.introduced(hello.node, hello.mark.nonce, now)?;
        match (&hello.bootstrapped, hello.known.as_ref().filter(|_| hello.to == Some(self.me.node)))
        {
            (Some(bootstrapped), Some(known)) => self.learn(hello, bootstrapped, known),
            // It does not know yet to whom it speaks, so it could not say what it remembers.
            (Some(_), None) => return Ok(()),
            (None, _) => {}
        }
        self.met.insert(hello.node, hello.mark.log_id);
        self.refusal.take_if(|refusal| !refusal.kind.is_fatal());
        self.clock_above = self.clock_above.max(hello.clock);
        if self.membership.is_some() {
            self.watermarks.introduced(hello);
            self.watermarks.track_rebuild(hello);
        }
        self.bootstrap_if_all_are_met();
        Ok(())
    }

    /// Another node refuses this one, or this one refuses another's answer.
    pub fn refused(&mut self, refusal: Refusal) {
        let fatal = |refusal: &Refusal| refusal.kind.is_fatal();
        let counts = match refusal.kind {
            RefusalKind::Myself | RefusalKind::Behind => false,
            RefusalKind::Removed => true,
            _ => !self.refusal.as_ref().is_some_and(fatal),
        };
        if counts {
            self.refusal = Some(refusal);
        }
    }

    /// The next action. It changes with the Hellos received, and with time while waiting.
    #[must_use]
    pub fn decide(&self, now: Mono) -> Decision {
        let majority = self.met.len() + 1 > self.nodes().len() / 2;
        let binds = |refusal: &&Refusal| !majority || refusal.kind == RefusalKind::Removed;
        if let Some(refusal) = self.refusal.as_ref().filter(binds) {
            return Decision::Refuse(refusal.clone());
        }
        let Some(membership) = &self.membership else {
            return match &self.refusal {
                Some(refusal) => Decision::Refuse(refusal.clone()),
                None => Decision::Wait { missing: self.missing(), until: None },
            };
        };
        if !self.durable {
            return Decision::Persist(membership.encode());
        }
        // The peers may know of a loss, or of a start number that is taken.
        if !majority && now < self.serve_anyway_at {
            return Decision::Wait { missing: self.missing(), until: Some(self.serve_anyway_at) };
        }
        match (membership.rebuilding, membership.replicas_reset) {
            (false, _) => Decision::Serve,
            (true, true) => Decision::Resume,
            (true, false) => {
                Decision::Rebuild { reason: self.reason.clone(), clock_above: self.clock_above }
            }
        }
    }

    /// The record of the last [`Decision::Persist`] is durable. That is news: say hello to all.
    pub fn persisted(&mut self) {
        (self.durable, self.announced) = (true, true);
        self.note_durable_claim();
    }

    /// The bootstrap layout of the cluster, or the one this node would found it with.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        self.membership.as_ref().map_or(&self.proposal, |known| &known.bootstrapped.layout)
    }

    /// The node's membership, durable or not.
    #[must_use]
    pub fn membership(&self) -> Option<&Membership> {
        self.membership.as_ref()
    }

    /// A stream to the process `nonce` of a node is complete.
    pub fn connected(&mut self, node: NodeId, nonce: u64, now: Mono) {
        self.duplicates.connected(node, nonce, now);
    }

    /// The process `nonce` of a node has given a sign of life.
    pub fn heard(&mut self, node: NodeId, nonce: u64, now: Mono) {
        self.duplicates.heard(node, nonce, now);
    }

    /// The stream is lost. The node may come back on an old disk image, so its watermark is due.
    pub fn disconnected(&mut self, node: NodeId) {
        self.duplicates.disconnected(node);
        self.watermarks.hurry();
    }

    fn missing(&self) -> Vec<NodeId> {
        let others = self.nodes().iter().copied().filter(|node| *node != self.me.node);
        others.filter(|node| !self.met.contains_key(node)).collect()
    }

    /// Bootstrap: everybody has been met, and nobody had a cluster to adopt.
    fn bootstrap_if_all_are_met(&mut self) {
        if !self.is_permitted || self.metadata.is_some() || !self.missing().is_empty() {
            return;
        }
        let mut members = self.met.clone();
        members.insert(self.me.node, self.me.log_id);
        let members = members.into_iter().collect();
        let bootstrapped = BootstrapRecord::new(members, self.proposal.clone());
        self.join(bootstrapped);
    }

    fn join(&mut self, bootstrapped: BootstrapRecord) {
        let metadata = self.metadata.clone().filter(|metadata| metadata.version() > GENESIS);
        self.membership = Some(Membership::new(&self.me, bootstrapped, metadata));
        self.track_members();
        self.durable = false;
    }

    /// The start number of this process: that of its log, unless an earlier log of this node was
    /// started more often.
    #[must_use]
    pub fn start(&self) -> u32 {
        let offset = self.membership.as_ref().map_or(0, |membership| membership.start_offset);
        self.me.start.saturating_add(offset)
    }

    /// The clock that this process stamps versions with, once it serves at `wall_ms` (milliseconds
    /// since 1970).
    ///
    /// A version holds the start number modulo [`Writer::STARTS`], so from there on an earlier
    /// start has stamped under the same name. Nothing it stamped may be stamped again: there is no
    /// clock as long as the wall clock has not passed every reading in the log.
    #[must_use]
    pub fn clock(&self, wall_ms: u64) -> Option<HybridClock> {
        let rebuilding = self.membership.as_ref().is_some_and(|membership| membership.rebuilding);
        let above = if rebuilding { self.clock_above } else { Hlc::default() };
        let highest = self.me.highest.max(above);
        let mut clock = HybridClock::new(Writer::new(self.me.node, self.start()), highest);
        if self.start() >= Writer::STARTS {
            if wall_ms <= highest.wall_ms() {
                return None;
            }
            clock.observe(Hlc::from_wall_ms(wall_ms));
        }
        Some(clock)
    }
}
