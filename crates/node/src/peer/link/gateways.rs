//! The connections between nodes and gateways: who has visited this node, and what both ends tell each
//! other of themselves.

use std::time::Duration;

use bytes::Bytes;
use kvorum_cluster::gateway::{ClusterReport, Registration};
use kvorum_cluster::membership::View;
use kvorum_core::{Mono, NodeId, Now};

use super::{Links, Peer};
use crate::peer::Announcement;
use crate::telemetry::PeerMetrics;
use crate::{Advertised, HealthReport, MemberState};

/// A node that a gateway has not heard of for so long hangs: what was asked of it is asked elsewhere.
const SILENCE: Duration = Duration::from_secs(2);
/// A gateway that is not connected is forgotten after this time.
const FORGOTTEN: Duration = Duration::from_secs(10);

/// A gateway that is connected to this node.
#[derive(Clone, Debug)]
pub(crate) struct Visitor {
    /// Its id.
    pub(crate) id: NodeId,
    /// Its name.
    pub(crate) name: String,
    /// Where clients reach it.
    pub(crate) advertised: Advertised,
    /// How it is.
    pub(crate) view: View,
}

impl Links {
    /// A gateway was admitted: its process may connect. False if another process has its id.
    pub(crate) fn visited(&self, visit: &Registration, said: &Announcement) -> bool {
        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(visit.gateway);
        let peer = peer.or_insert_with(|| Peer::new(PeerMetrics::of_gateways()));
        let known = peer.introduced.as_ref().map_or(visit.nonce, |(process, _)| *process);
        if peer.link.is_some() && known != visit.nonce {
            return false;
        }
        peer.introduced = Some((visit.nonce, said.name.clone()));
        peer.visitor = Some(said.advertised.clone());
        peer.heard = self.clock.mono();
        true
    }

    /// The gateways that are connected, by id.
    pub(crate) fn visitors(&self) -> Vec<Visitor> {
        let now = self.clock.now();
        let peers = self.peers.borrow();
        let visitors = peers.iter().filter(|(_, peer)| peer.link.is_some());
        let visitor = |(id, peer): (&NodeId, &Peer)| {
            let (_, name) = peer.introduced.clone()?;
            let advertised = peer.visitor.clone()?;
            Some(Visitor { id: *id, name, advertised, view: peer.view(MemberState::Alive, now) })
        };
        visitors.filter_map(visitor).collect()
    }

    /// What a gateway thinks of a node: what the connection shows, and of one that is not connected what
    /// the others say.
    pub(crate) fn view(&self, id: NodeId) -> Option<View> {
        let now = self.clock.now();
        let peers = self.peers.borrow();
        let down = |peer: &Peer| {
            let told = peer.cluster_report.as_ref().filter(|_| peer.link.is_some());
            told.is_some_and(|told| told.down.contains(&id))
        };
        let peer = peers.get(&id)?;
        let standing = if peer.link.is_some() {
            MemberState::Alive
        } else if peers.values().any(down) {
            MemberState::Down
        } else {
            MemberState::Suspect
        };
        Some(peer.view(standing, now))
    }

    /// Tells how this node is: a gateway tells the nodes, a node the gateways.
    pub(crate) fn publish(&self, cluster_report: &ClusterReport) {
        let listens = |peer: &Peer| peer.visitor.is_some() || self.node.gateway;
        let peers = self.peers.borrow();
        let ids = peers.iter().filter(|(_, peer)| peer.link.is_some() && listens(peer));
        let ids: Vec<NodeId> = ids.map(|(id, _)| *id).collect();
        drop(peers);
        if ids.is_empty() {
            return;
        }
        let bytes = cluster_report.encode();
        for id in ids {
            self.tell(id, bytes.clone());
        }
    }

    /// Ends the connections of a gateway with nodes that hang, and forgets gateways that are gone.
    /// `slept`: this process itself did not run, so their silence means nothing.
    pub(crate) fn look_after_visits(&self, slept: bool) {
        let now = self.clock.mono();
        let mut peers = self.peers.borrow_mut();
        peers.retain(|_, peer| {
            let gone = peer.visitor.is_some() && peer.link.is_none();
            !gone || now.since(peer.heard) < FORGOTTEN
        });
        let mut silent = Vec::new();
        for (id, peer) in peers.iter_mut().filter(|_| self.node.gateway) {
            if slept {
                peer.heard = now;
            } else if peer.link.is_some() && now.since(peer.heard) >= SILENCE {
                silent.push(*id);
            }
        }
        drop(peers);
        for id in silent {
            self.lose(id, None, "it has been silent for two seconds");
        }
    }
}

impl Peer {
    /// Takes what the other end tells of itself.
    ///
    /// # Errors
    /// Why it makes no sense.
    pub(super) fn take(&mut self, cluster_report: Bytes) -> Result<(), String> {
        self.cluster_report =
            Some(ClusterReport::decode(cluster_report).map_err(|error| error.to_string())?);
        self.bulletins += 1;
        Ok(())
    }

    fn view(&self, standing: MemberState, now: Now) -> View {
        let ago = u64::try_from(now.mono.since(self.heard).as_millis()).unwrap_or(u64::MAX);
        let met = self.heard != Mono::default();
        View {
            standing,
            heartbeat: self.bulletins,
            seen_ms: if met { now.wall_ms.saturating_sub(ago) } else { 0 },
            pulse: self.pulse(),
        }
    }

    fn pulse(&self) -> Option<HealthReport> {
        self.cluster_report.as_ref().map(|cluster_report| cluster_report.pulse)
    }
}
