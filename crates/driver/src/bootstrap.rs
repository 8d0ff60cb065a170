//! Decides whether a process founds a cluster, waits, serves or ends.
//!
//! The runtime finds the other nodes and exchanges Hellos with them between turns. It therefore
//! keeps this state, and lends it to the [`Driver`](crate::Driver).

use std::sync::Arc;
use std::time::Duration;

use kvorum_cluster::bootstrap::{
    Bootstrap, Candidate, Decision, Persisted, Refusal, RefusalKind, check_feature_level,
};
use kvorum_cluster::gateway::Gateway;
use kvorum_control::Metadata;
use kvorum_core::{Layout, Mono, NodeId};

/// How long a restarted member waits for the first Hello to every other one to be answered or fail.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(5);

/// What a process knows of its cluster.
#[derive(Debug)]
pub struct BootstrapState {
    candidate: Candidate,
    stage: Stage,
    /// Until then a restarted node does not serve as the only member of its cluster. Its directory may
    /// be a copy from before the cluster grew, which the later members can tell it.
    alone_at: Mono,
    /// Present until a restarted member serves.
    first_round_until: Option<Mono>,
}

#[derive(Debug)]
enum Stage {
    /// A blank node has neither found a cluster nor proposed one.
    Empty,
    /// The nodes are known.
    Known(Box<Bootstrap>),
    /// A gateway takes no part in bootstrap, and registers with the members.
    Gateway(Box<Gateway>),
}

impl Awaited {
    /// The kind of the refusal that is being retried, if that is what the node waits for.
    #[must_use]
    pub const fn refusal(&self) -> Option<RefusalKind> {
        if let Awaited::Retry(refusal) = self { Some(refusal.kind) } else { None }
    }
}

/// What the runtime has found out about the addresses of the other nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Findings {
    /// The first Hello to some member has neither been answered nor failed.
    pub has_unasked_member: bool,
    /// The configured list of peers names a node that is not a member.
    pub lists_non_member: bool,
}

/// Whether a Hello whose answer led to this refusal, or to none, has asked its member. One that is
/// behind tells its watermark only at the next attempt.
#[must_use]
pub fn counts_as_asked(refusal: Option<&Refusal>) -> bool {
    refusal.is_none_or(|refusal| refusal.kind != RefusalKind::Behind)
}

/// What a process does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// It does not begin to serve, or does not change how it serves.
    Wait(Awaited),
    /// It serves under this decision.
    Serve(Decision),
    /// It is refused, but serves already and goes on: each peer decides whether it talks to it.
    Contested(Refusal),
    /// It ends.
    Stop(StopReason),
}

/// What a process waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// A cluster to join, or the nodes and the permission to create one.
    Cluster,
    /// The permission to create a cluster.
    Permission,
    /// The end of the time in which later members may contact this single node.
    Contact,
    /// A member that admits this gateway.
    Admission,
    /// A Hello of these nodes.
    Nodes(Vec<NodeId>),
    /// The end of a refusal that is not fatal.
    Retry(Refusal),
    /// The sync of its membership record.
    Membership,
    /// The members that may know that its disk is out of date.
    FirstRound,
    /// The wall clock, which must pass its last timestamp.
    Clock,
}

/// Why a process ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// It does not fit its cluster, or was removed from it.
    Refused(Refusal),
    /// [`Findings::lists_non_member`].
    ListsNonMember,
    /// The cluster of this gateway was replaced by another one.
    ClusterReplaced,
}

impl BootstrapState {
    /// The state of a node without a membership.
    pub const fn blank(candidate: Candidate) -> BootstrapState {
        BootstrapState {
            candidate,
            stage: Stage::Empty,
            alone_at: Mono(0),
            first_round_until: None,
        }
    }

    /// The state of a gateway that has met nobody.
    #[must_use]
    pub fn for_gateway(candidate: Candidate) -> BootstrapState {
        let gateway = Gateway::new(candidate.cluster.clone(), candidate.node, candidate.nonce);
        let stage = Stage::Gateway(Box::new(gateway));
        BootstrapState { stage, ..BootstrapState::blank(candidate) }
    }

    /// Continues as a member that has restarted at `now`. If it is the only one, it first waits for `wait`.
    pub(crate) fn restart(&mut self, core: Bootstrap, now: Mono, wait: Duration) {
        self.stage = Stage::Known(Box::new(core));
        self.alone_at = now + wait;
        self.first_round_until = Some(now + FIRST_ROUND_TIMEOUT);
    }

    /// Proposes a new cluster to the nodes of `proposal`. With `is_permitted` this node creates it once it
    /// has met them all. It adopts their cluster if they have one, or create one.
    ///
    /// # Errors
    /// None, as long as a blank node has no records to decode.
    pub fn propose(
        &mut self,
        proposal: &Layout,
        is_permitted: bool,
        now: Mono,
    ) -> Result<(), Refusal> {
        // Without peers and permission there is nobody to propose to: it waits for a member's Hello.
        if self.is_empty_node() && (is_permitted || proposal.nodes().len() > 1) {
            let me = self.candidate.clone();
            let core = Bootstrap::new(me, proposal.clone(), Persisted::default(), now)?;
            self.stage = Stage::Known(Box::new(core));
        }
        if let Some(core) = self.core_mut() {
            core.permit(is_permitted);
        }
        Ok(())
    }

    /// Continues as a blank member of the cluster whose `metadata` lists this node, unless it has a
    /// cluster already.
    pub fn join(&mut self, metadata: Arc<Metadata>, now: Mono) {
        if self.is_empty_node() {
            let core = Bootstrap::joining(self.candidate.clone(), metadata, now);
            self.stage = Stage::Known(Box::new(core));
        }
    }

    /// Follows metadata if it is newer.
    pub fn adopt(&mut self, metadata: &Arc<Metadata>) {
        match &mut self.stage {
            Stage::Known(core) => core.adopt(metadata),
            Stage::Gateway(gateway) => gateway.adopt(metadata),
            Stage::Empty => {}
        }
    }

    /// The next step of a process that supports these feature levels.
    pub(crate) fn step(
        &mut self,
        now: Mono,
        findings: Findings,
        feature_levels: (u16, u16),
        is_serving: bool,
    ) -> Step {
        if let Some(Err(refusal)) =
            self.metadata().map(|metadata| check_feature_level(metadata, feature_levels))
        {
            return Step::Stop(StopReason::Refused(refusal));
        }
        let core = match &self.stage {
            Stage::Empty => return Step::Wait(Awaited::Cluster),
            Stage::Gateway(gateway) if gateway.is_lost() => {
                return Step::Stop(StopReason::ClusterReplaced);
            }
            Stage::Gateway(gateway) if gateway.admitted().is_none() => {
                return Step::Wait(Awaited::Admission);
            }
            Stage::Gateway(_) => return Step::Serve(Decision::Serve),
            Stage::Known(core) => core,
        };
        if core.nodes().len() == 1 && now < self.alone_at {
            return Step::Wait(Awaited::Contact);
        }
        match core.decide(now) {
            Decision::Wait { missing, .. } if missing.is_empty() => Step::Wait(Awaited::Permission),
            Decision::Wait { missing, .. } => Step::Wait(Awaited::Nodes(missing)),
            Decision::Persist(_) => Step::Wait(Awaited::Membership),
            Decision::Refuse(refusal) if !refusal.kind.is_fatal() => {
                Step::Wait(Awaited::Retry(refusal))
            }
            Decision::Refuse(refusal) if is_serving && refusal.kind != RefusalKind::Removed => {
                Step::Contested(refusal)
            }
            Decision::Refuse(refusal) => Step::Stop(StopReason::Refused(refusal)),
            // A majority is not enough: with this node it may be exactly the one that missed the
            // writes which an old disk image lacks. The member that can tell must not lose a race
            // against the one that cannot.
            Decision::Serve | Decision::Resume
                if findings.has_unasked_member && self.is_in_first_round(now) =>
            {
                Step::Wait(Awaited::FirstRound)
            }
            _ if findings.lists_non_member && !is_serving => Step::Stop(StopReason::ListsNonMember),
            decision => {
                self.first_round_until = None;
                Step::Serve(decision)
            }
        }
    }

    /// Whether [`Findings::has_unasked_member`] still counts.
    #[must_use]
    pub fn is_in_first_round(&self, now: Mono) -> bool {
        self.first_round_until.is_some_and(|until| now < until)
    }

    /// Whether this node is blank, and has neither found a cluster nor proposed one.
    #[must_use]
    pub const fn is_empty_node(&self) -> bool {
        matches!(self.stage, Stage::Empty)
    }

    /// The identity of this process.
    #[must_use]
    pub const fn candidate(&self) -> &Candidate {
        &self.candidate
    }

    /// The newest metadata known.
    #[must_use]
    pub fn metadata(&self) -> Option<&Arc<Metadata>> {
        self.core().map_or_else(|| self.gateway()?.metadata(), Bootstrap::metadata)
    }

    /// The bootstrap layout, once the nodes are known.
    #[must_use]
    pub fn layout(&self) -> Option<&Layout> {
        self.core().map(Bootstrap::layout).or_else(|| self.gateway()?.admitted())
    }

    /// The state machine of a data node, once the nodes are known.
    #[must_use]
    pub fn core(&self) -> Option<&Bootstrap> {
        if let Stage::Known(core) = &self.stage { Some(core) } else { None }
    }

    /// The state machine of a data node, once the nodes are known.
    pub fn core_mut(&mut self) -> Option<&mut Bootstrap> {
        if let Stage::Known(core) = &mut self.stage { Some(core) } else { None }
    }

    /// The registration of a gateway.
    #[must_use]
    pub fn gateway(&self) -> Option<&Gateway> {
        if let Stage::Gateway(gateway) = &self.stage { Some(gateway) } else { None }
    }

    /// The registration of a gateway.
    pub fn gateway_mut(&mut self) -> Option<&mut Gateway> {
        if let Stage::Gateway(gateway) = &mut self.stage { Some(gateway) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_cluster::placement::{BootstrapOptions, initial_layout};
    use kvorum_core::format::FEATURE_LEVELS;
    use kvorum_core::{Hlc, Lsn};

    use super::*;

    const WAIT_UNTIL: Mono = Mono(1_000_000);

    fn blank() -> BootstrapState {
        let candidate = Candidate {
            cluster: "test".to_owned(),
            node: NodeId::FIRST,
            nonce: 1,
            log_id: 1,
            start: 1,
            recovered: Lsn(0),
            highest: Hlc(0),
            corrupted: false,
        };
        BootstrapState::blank(candidate)
    }

    fn propose(state: &mut BootstrapState, is_permitted: bool) {
        let proposal = initial_layout(&[NodeId::FIRST], &BootstrapOptions::default()).unwrap();
        state.propose(&proposal, is_permitted, Mono(0)).unwrap();
    }

    /// The only member of a cluster, which has restarted at time zero.
    fn restarted() -> BootstrapState {
        let mut state = blank();
        propose(&mut state, true);
        let mut core = state.core().unwrap().clone();
        core.persisted();
        state.restart(core, Mono(0), WAIT_UNTIL.since(Mono(0)));
        state
    }

    fn step(state: &mut BootstrapState, now: Mono, findings: Findings) -> Step {
        state.step(now, findings, FEATURE_LEVELS, false)
    }

    #[test]
    fn blank_node_bootstraps_only_with_permission() {
        let mut state = blank();
        propose(&mut state, false);
        assert_eq!(step(&mut state, WAIT_UNTIL, Findings::default()), Step::Wait(Awaited::Cluster));
        propose(&mut state, true);
        let next = step(&mut state, Mono(0), Findings::default());
        assert_eq!(next, Step::Wait(Awaited::Membership));
    }

    #[test]
    fn restarted_single_node_waits_for_contact() {
        let mut state = restarted();
        let nothing = Findings::default();
        assert_eq!(step(&mut state, Mono(0), nothing), Step::Wait(Awaited::Contact));
        assert_eq!(step(&mut state, WAIT_UNTIL, nothing), Step::Serve(Decision::Serve));
    }

    #[test]
    fn first_round_delays_serving_until_its_timeout() {
        let mut state = restarted();
        let unasked = Findings { has_unasked_member: true, ..Findings::default() };
        assert_eq!(step(&mut state, WAIT_UNTIL, unasked), Step::Wait(Awaited::FirstRound));
        let timeout = Mono(0) + FIRST_ROUND_TIMEOUT;
        assert_eq!(step(&mut state, timeout, unasked), Step::Serve(Decision::Serve));
    }

    #[test]
    fn wrong_peer_list_stops_only_starting_node() {
        let mut state = restarted();
        let wrong = Findings { lists_non_member: true, ..Findings::default() };
        assert_eq!(step(&mut state, WAIT_UNTIL, wrong), Step::Stop(StopReason::ListsNonMember));
        let serving = state.step(WAIT_UNTIL, wrong, FEATURE_LEVELS, true);
        assert_eq!(serving, Step::Serve(Decision::Serve));
    }
}
