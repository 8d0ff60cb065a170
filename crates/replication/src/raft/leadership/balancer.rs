//! Leader placement: moves leadership to the preferred replica, and away from nodes that are
//! reluctant, out of space or leaving.

use std::collections::BTreeMap;

use kvorum_core::{Error, Mono, NodeId, mutated};
use raft::eraftpb::{Message, MessageType};

use super::damping::Stability;
use super::transfer::transfer_leadership;
use crate::raft::Mutation;
use crate::raft::consensus::Consensus;
use crate::raft::options::Options;
use crate::{Context, Event, LeaderPreference};

/// Ticks between campaigns of the preferred replica.
const PREFERRED_TICKS: u64 = 2;

/// Ticks between attempts to return leadership to the preferred replica.
const TRANSFER_TICKS: u64 = 50;

/// Backoff, in ticks, between transfers by a reluctant leader. The targets may be no better off
/// without having said so, and no snapshot completes while leadership keeps rotating.
const RELUCTANT_TICKS: [u64; 7] = [10, 20, 40, 80, 160, 320, 640];

/// Ticks between resets of the backoff on a willing replica.
const CALM_TICKS: u64 = 1280;

/// Round trips between the campaigns of successive members after the leader is lost, beyond one
/// tick: pre-vote, vote and the first append.
const SUCCESSION_ROUND_TRIPS: u32 = 3;

/// Campaigns of the preferred replica right after it opens. The others open at about the same time.
const OPENING_CAMPAIGNS: u8 = 5;

/// Decides when this replica campaigns early and when it transfers leadership.
#[derive(Debug, Default)]
pub(crate) struct Balancer {
    /// The time to campaign, unless there is a leader by then.
    campaign: Option<Mono>,
    /// How often that campaign is repeated.
    repeats: u8,
    election: Election,
    /// Writes were rejected for lack of space, which another replica may have.
    disk_full: bool,
    /// The node is reluctant to lead, or is leaving.
    reluctant: bool,
    /// Recent transfers for either reason, for the backoff.
    transfers: usize,
    /// The last of them was for lack of space.
    was_full: bool,
    members: BTreeMap<NodeId, Stability>,
    /// The replica that was offered leadership and has not been seen to take it.
    offered: Option<NodeId>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Election {
    /// No leader was seen since the start; only the preferred replica campaigns early.
    #[default]
    First,
    Normal,
    /// The leader and the majority are lost. The early campaign is repeated when a majority is back.
    AwaitsMajority,
}

impl Balancer {
    pub(crate) fn new(options: &Options, ctx: &Context<'_>) -> Balancer {
        if options.campaigns_at_once
            && options.assignment.current.first() == Some(&ctx.me)
            && ctx.leader_preference == LeaderPreference::Willing
        {
            return Balancer {
                campaign: Some(ctx.now.mono),
                repeats: OPENING_CAMPAIGNS - 1,
                ..Balancer::default()
            };
        }
        Balancer::default()
    }

    /// Adopts new members or a new preferred leader.
    pub(crate) fn reconfigure(&mut self, options: &Options) {
        self.offered = None;
        self.members.retain(|node, _| options.members.contains(node));
    }

    pub(crate) const fn deadline(&self) -> Option<Mono> {
        self.campaign
    }

    pub(crate) const fn is_reluctant(&self) -> bool {
        self.reluctant
    }

    pub(crate) fn set_preference(&mut self, preference: LeaderPreference) {
        self.reluctant = preference > LeaderPreference::Willing;
    }

    /// Notes why a write was not admitted.
    pub(crate) const fn write_rejected(&mut self, error: &Error) {
        self.disk_full |= matches!(error, Error::DiskFull { .. } | Error::IndexFull { .. });
    }

    pub(crate) fn campaign_if_due(
        &mut self,
        consensus: &mut Consensus,
        options: &Options,
        now: Mono,
    ) {
        if self.campaign.take_if(|at| *at <= now).is_some() && consensus.leader().is_none() {
            consensus.campaign();
            if let Some(repeats) = self.repeats.checked_sub(1) {
                (self.campaign, self.repeats) = (Some(now + options.limits.tick / 5), repeats);
            }
        }
    }

    /// Notes a sign of life. Campaigns do not count: they also come from a node that cannot receive.
    pub(crate) fn heard(&mut self, from: NodeId, message: &Message) {
        if message.get_msg_type() != MessageType::MsgRequestPreVote
            && let Some(member) = self.members.get_mut(&from)
        {
            member.heard();
        }
    }

    /// Notes a lost connection.
    pub(crate) fn peer_lost(&mut self, node: NodeId, ctx: &Context<'_>) {
        if let Some(member) = self.members.get_mut(&node) {
            member.failed(ctx.peers.leader_preference(node) == LeaderPreference::Leaving);
        }
    }

    /// Watches for silent members, once per tick of the election timer.
    pub(crate) fn observe(&mut self, consensus: &Consensus, options: &Options, ctx: &Context<'_>) {
        let leader = consensus.leader();
        self.offered.take_if(|node| leader == Some(*node));
        // One tick early, so that every silence that causes an election is noticed.
        let timeout_ticks = options.limits.election_ticks.saturating_sub(1);
        for &node in &options.members {
            if node != ctx.me && ctx.peers.is_up(node) {
                let expected = consensus.leads() && consensus.log().state().has_voter_on(node)
                    || leader == Some(node);
                self.members.entry(node).or_default().tick(expected, timeout_ticks, ctx.now.mono);
            }
        }
    }

    fn is_stable(&self, node: NodeId, now: Mono) -> bool {
        self.members.get(&node).is_some_and(|member| member.is_stable(now))
    }

    /// Schedules a campaign. Members are staggered to avoid split votes, reluctant ones last.
    pub(crate) fn leader_lost(
        &mut self,
        consensus: &Consensus,
        options: &Options,
        ctx: &Context<'_>,
    ) {
        self.repeats = 0;
        self.election = if reaches_majority(consensus, ctx) {
            Election::Normal
        } else {
            Election::AwaitsMajority
        };
        let reachable = options.members.iter().filter(|&&node| ctx.peers.is_up(node));
        let mut order: Vec<NodeId> = reachable.copied().collect();
        order.sort_by_key(|&node| leader_preference_of(node, ctx));
        let rank = order.iter().position(|node| *node == ctx.me).unwrap_or(0);
        let rank = u32::try_from(rank).unwrap_or(0);
        let tick = options.limits.tick;
        let stagger = tick + SUCCESSION_ROUND_TRIPS * ctx.pace.farthest(&order);
        self.campaign = Some(ctx.now.mono + tick / 10 + rank * stagger);
    }

    /// Campaigns or transfers leadership, as the nodes' preferences require.
    pub(crate) fn tick(
        &mut self,
        consensus: &mut Consensus,
        ticks: u64,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        if consensus.leader().is_some() {
            self.election = Election::Normal;
        } else if !reaches_majority(consensus, ctx) {
            if self.election == Election::Normal {
                self.election = Election::AwaitsMajority;
            }
        } else if self.election == Election::AwaitsMajority {
            self.leader_lost(consensus, options, ctx);
        }
        // A shortage that has ended must not delay the transfer when the next one begins.
        if self.was_full && !ctx.store.is_under_pressure() {
            self.was_full = false;
            self.transfers = 0;
        }
        let full = self.disk_full;
        let least = if full { LeaderPreference::Reluctant } else { LeaderPreference::Willing };
        match ctx.leader_preference.max(least) {
            LeaderPreference::Willing => self.spread(consensus, ticks, options, ctx),
            LeaderPreference::Reluctant => {
                if consensus.leads() && ticks.is_multiple_of(self.backoff_ticks()) {
                    self.was_full = std::mem::take(&mut self.disk_full);
                    self.transfers += 1;
                    self.step_aside(consensus, options, ctx, LeaderPreference::Reluctant);
                }
            }
            LeaderPreference::Leaving => {
                self.step_aside(consensus, options, ctx, LeaderPreference::Leaving);
            }
        }
    }

    /// The first member leads if it can: leaders are spread as the layout spreads first members.
    fn spread(
        &mut self,
        consensus: &mut Consensus,
        ticks: u64,
        options: &Options,
        ctx: &mut Context<'_>,
    ) {
        if ticks.is_multiple_of(CALM_TICKS) {
            self.transfers = 0;
        }
        let Some(&preferred) = options.members.first() else { return };
        // A transfer would abort the snapshots of a move, and a stale layout names a stale preference.
        let lineage = &consensus.log().state().lineage;
        let at_rest = [lineage.version, lineage.done] == [options.assignment.version; 2];
        if preferred == ctx.me {
            // A campaign would end an election that is only slow.
            let due = ticks.is_multiple_of(PREFERRED_TICKS) && !consensus.is_backing_off();
            if due && consensus.leader().is_none() && reaches_majority(consensus, ctx) {
                consensus.campaign();
            }
        } else if ticks.is_multiple_of(TRANSFER_TICKS)
            && at_rest
            && let Some(successor) = self.better_leader(options, ctx)
        {
            if self.offered.take() == Some(successor) {
                // It could not win, perhaps because it reaches too few voters.
                self.members.entry(successor).or_default().failed(false);
            } else {
                self.offered = try_transfer(consensus, successor, ctx).then_some(successor);
            }
        }
    }

    /// The preferred replica if it can lead; else, from outside the leader region, one inside it.
    fn better_leader(&self, options: &Options, ctx: &Context<'_>) -> Option<NodeId> {
        let inside = options.members.iter().take(options.in_leader_region).any(|n| *n == ctx.me);
        let count = if inside { 1 } else { options.in_leader_region.max(1) };
        options.members.iter().copied().take(count).find(|&node| {
            ctx.peers.is_up(node)
                && ctx.peers.leader_preference(node) == LeaderPreference::Willing
                && (self.is_stable(node, ctx.now.mono) || mutated!(options, Mutation::NoHoldDown))
        })
    }

    /// The current backoff.
    fn backoff_ticks(&self) -> u64 {
        let [.., most] = RELUCTANT_TICKS;
        RELUCTANT_TICKS.get(self.transfers).copied().unwrap_or(most)
    }

    /// Transfers leadership to the most willing caught-up member, if it is more willing than this one.
    /// A flapping member is chosen last.
    fn step_aside(
        &self,
        consensus: &mut Consensus,
        options: &Options,
        ctx: &mut Context<'_>,
        own: LeaderPreference,
    ) {
        let better = |node: NodeId| {
            let theirs = ctx.peers.leader_preference(node);
            (node != ctx.me && ctx.peers.is_up(node) && theirs < own).then_some((theirs, node))
        };
        let mut better: Vec<_> = options.members.iter().filter_map(|&node| better(node)).collect();
        better.sort_by_key(|&(theirs, node)| (!self.is_stable(node, ctx.now.mono), theirs));
        for (_, node) in better {
            try_transfer(consensus, node, ctx);
        }
    }
}

fn reaches_majority(consensus: &Consensus, ctx: &Context<'_>) -> bool {
    1 + consensus.other_voters().filter(|(node, _)| ctx.peers.is_up(*node)).count()
        >= consensus.majority()
}

fn try_transfer(consensus: &mut Consensus, to: NodeId, ctx: &mut Context<'_>) -> bool {
    let started = transfer_leadership(consensus, to);
    if started {
        ctx.out.count(Event::LeadershipTransferred);
    }
    started
}

/// Whether a member should lead, as far as is known here.
fn leader_preference_of(node: NodeId, ctx: &Context<'_>) -> LeaderPreference {
    if node == ctx.me { ctx.leader_preference } else { ctx.peers.leader_preference(node) }
}
