//! What the turn does for gateways, and for this node if it is one.

use kvorum_cluster::bootstrap::{Greeting, Refusal, RefusalKind};
use kvorum_cluster::gateway::{ClusterReport, Registration};
use kvorum_core::{Mono, NodeId, Now};
use kvorum_shard::Shard;

use super::{TICK, Turn};
use crate::peer::Announcement;
use crate::{Led, MemberState, NodeStatus, Waiting};

impl Turn {
    /// A gateway introduces itself: what to answer.
    pub(super) fn visited(&mut self, said: &Announcement, visit: &Registration) -> Greeting {
        let serves = self.shard.is_some() && !self.is_leaving();
        let lender = self.shard.as_mut().filter(|_| visit.nameless);
        let names = lender.and_then(Shard::lend_request_ids);
        let answer = self.parts.bootstrap.borrow().admit(visit, serves, names);
        if matches!(answer, Greeting::Pass(_)) && !self.parts.links.visited(visit, said) {
            let reason = format!("another gateway has drawn the id {}", visit.gateway);
            return Greeting::Refused(Refusal { kind: RefusalKind::Busy, reason });
        }
        answer
    }

    /// Tells gateways how this node is, or the nodes how this gateway is, and sees who is silent.
    pub(super) fn tell_gateways(&mut self, now: Mono) {
        let slept = self.ticked.replace(now).is_some_and(|last| now.since(last) > 5 * TICK);
        self.parts.links.look_after_visits(slept);
        let Some(pulse) = self.observer.pulse else { return };
        let status = self.parts.shared.status();
        let down = status.nodes.iter().filter(|node| node.standing == MemberState::Down);
        let down: Vec<NodeId> = down.map(|node| node.id).collect();
        self.parts.links.publish(&ClusterReport { pulse, down });
    }

    /// The gateways this node knows: those that are connected to it, and itself if it is one.
    pub(super) fn gateways(&self, now: Now) -> Vec<NodeStatus> {
        let visitors = self.parts.links.visitors().into_iter();
        let mut gateways: Vec<NodeStatus> = visitors
            .map(|visitor| NodeStatus {
                id: visitor.id,
                name: visitor.name,
                advertised: visitor.advertised,
                up: true,
                standing: visitor.view.standing,
                pulse: visitor.view.pulse,
                heartbeat: visitor.view.heartbeat,
                last_seen_s: visitor.view.seen_ms / 1000,
                leads: Vec::new(),
                waiting: Waiting::default(),
            })
            .collect();
        if self.parts.links.node().gateway {
            gateways.push(self.myself(now, Vec::new()));
        }
        gateways
    }

    /// This node itself.
    pub(super) fn myself(&self, now: Now, leads: Vec<Led>) -> NodeStatus {
        let ours = &self.parts.ourselves;
        NodeStatus {
            id: self.parts.links.node().me,
            name: ours.name.clone(),
            advertised: ours.advertised.clone(),
            up: true,
            standing: MemberState::Alive,
            pulse: self.observer.pulse,
            heartbeat: self.observer.ticks,
            last_seen_s: now.wall_ms / 1000,
            leads,
            waiting: Waiting::default(),
        }
    }
}
