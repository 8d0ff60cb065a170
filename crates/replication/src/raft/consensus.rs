//! Wrapper around raft-rs, which implements elections and log replication.
//!
//! The library panics when its assumptions are violated, which a corrupt disk or a faulty peer can
//! cause. [`Consensus::step`] checks them first, so that only the replica stops, not the process.

use kvorum_core::{Change, Mono, NodeId};
use protobuf::Message as _;
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, HardState, Message,
    MessageType,
};
use raft::{Config, Progress, ProgressState, RawNode, SnapshotStatus, StateRole, Storage};

use crate::raft::commit_evidence::{CommitEvidence, is_snapshot_request};
use crate::raft::error::Corrupted;
use crate::raft::id::ReplicaId;
use crate::raft::log::{Log, Milestone, Position};
use crate::raft::message::{RaftMessage, Suffix, encode_all};
use crate::raft::options::Limits;
use crate::raft::proofs::Proofs;
use crate::raft::random::Random;
use crate::{Context, Durability, Peers};

/// Raft's number for "nobody".
const NOBODY: u64 = 0;

/// Bytes of entries in one message.
pub(crate) const MESSAGE_BYTES: u64 = 256 << 10;
/// Messages with entries in flight to one replica.
const MESSAGES_IN_FLIGHT: usize = 256;
/// Ticks between two heartbeats.
pub(crate) const HEARTBEAT_TICKS: u32 = 4;

/// The work that raft-rs has produced since the last `Ready`.
#[derive(Debug, Default)]
pub(crate) struct Ready {
    /// Its number, for [`Consensus::persisted`].
    pub(crate) number: u64,
    /// Messages to send at once.
    pub(crate) messages: Vec<(NodeId, crate::Message)>,
    /// Entries and hard state to persist.
    pub(crate) changes: Vec<Change>,
    /// Responses to appends, to send when that is synced.
    pub(crate) acknowledgements: Vec<(NodeId, crate::Message)>,
    /// Messages to send when it is also proved.
    pub(crate) durable_messages: Vec<(NodeId, crate::Message)>,
    /// Entries to apply.
    pub(crate) committed: Vec<Entry>,
    /// Confirmed read rounds, each with its read index.
    pub(crate) reads: Vec<(u64, u64)>,
    /// Followers that need a snapshot.
    pub(crate) behind: Vec<NodeId>,
    /// Another replica is asked to lead at once.
    pub(crate) transfers_leadership: bool,
}

/// How often the speed of the election timer is halved at most.
const MAX_BACKOFF: u32 = 3;

/// One replica's Raft node.
pub(crate) struct Consensus {
    node: RawNode<Log>,
    random: Random,
    election_ticks: usize,
    /// Term and role at the last draw of an election timeout.
    drawn: (u64, StateRole),
    /// Terms that have begun since a leader was last known.
    leaderless_terms: u32,
    /// Ticks since the election timer last advanced.
    skipped_ticks: u32,
    /// It must not campaign, because its log may have lost its end.
    held_back: bool,
    /// Ticks until a leader that has resigned campaigns again.
    resigned_ticks: usize,
    /// The index of the last configuration entry applied since the start.
    conf_index: u64,
    evidence: CommitEvidence,
    proofs: Proofs,
    /// The members that have sent nothing since their node's connection was lost.
    disconnected: Vec<u64>,
}

impl Consensus {
    /// Starts from a log.
    ///
    /// # Errors
    /// [`Corrupted`] if the library refuses it.
    pub(crate) fn new(
        me: ReplicaId,
        log: Log,
        limits: &Limits,
        random: Random,
    ) -> Result<Consensus, Corrupted> {
        let config = Config {
            id: me.raft(),
            election_tick: limits.election_ticks,
            heartbeat_tick: HEARTBEAT_TICKS as usize,
            applied: log.state().applied,
            max_size_per_msg: MESSAGE_BYTES.min(limits.max_uncommitted_bytes),
            max_inflight_msgs: MESSAGES_IN_FLIGHT,
            check_quorum: true,
            pre_vote: true,
            // To tell followers at once what is committed would double the messages.
            skip_bcast_commit: true,
            max_committed_size_per_ready: limits.max_write_bytes as u64,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, log, &logger);
        let node = node.map_err(|_| Corrupted("the log does not fit its configuration"))?;
        let election_ticks = limits.election_ticks;
        let drawn = (u64::MAX, StateRole::Follower);
        let mut consensus = Consensus {
            node,
            random,
            election_ticks,
            drawn,
            leaderless_terms: 0,
            skipped_ticks: 0,
            held_back: false,
            resigned_ticks: 0,
            conf_index: 0,
            evidence: CommitEvidence::default(),
            proofs: Proofs::default(),
            disconnected: Vec::new(),
        };
        consensus.draw_timeout();
        Ok(consensus)
    }

    /// The commit index is not stored, and a replica must not campaign two configurations behind its log.
    pub(crate) fn commit_implied(&mut self) {
        if let Some(Position { term, index }) = self.log().implied_commit() {
            self.node.raft.raft_log.maybe_commit(index, term);
        }
    }

    /// Takes a message of another replica.
    ///
    /// # Errors
    /// [`Corrupted`] if it shows that this replica has lost acknowledged entries.
    pub(crate) fn receive(&mut self, message: Message, peers: &dyn Peers) -> Result<(), Corrupted> {
        let raft = &mut self.node.raft;
        if message.get_msg_type() == MessageType::MsgAppendResponse
            && !message.reject
            && message.term == raft.term
            && message.index <= raft.raft_log.last_index()
        {
            self.proofs.note(raft, message.from, message.index, peers);
        }
        self.step(message)?;
        self.commit_proved(peers);
        Ok(())
    }

    fn step(&mut self, message: Message) -> Result<(), Corrupted> {
        if message.to != self.node.raft.id {
            // Addressed to another generation of this node's replica.
            return Ok(());
        }
        if message.term < self.node.raft.term {
            // From a deposed leader, whose log proves nothing. The library sends it the new term.
            let _ = self.node.step(message);
            return Ok(());
        }
        self.disconnected.retain(|id| *id != message.from);
        self.update_snapshot_request();
        let log = &self.node.raft.raft_log;
        let last = log.last_index();
        match message.get_msg_type() {
            // A leader tells a follower to commit only what the follower has acknowledged.
            MessageType::MsgHeartbeat if message.commit > last => {
                return Err(Corrupted("acknowledged entries are missing from the log"));
            }
            MessageType::MsgAppend if self.contradicts(&message.entries) => {
                return Err(Corrupted("the leader's log contradicts what was committed here"));
            }
            // No replica has more than its leader has sent.
            MessageType::MsgAppendResponse
                if message.index.max(message.request_snapshot) > last =>
            {
                return Ok(());
            }
            // The sender has acknowledged more since, so it has its snapshot.
            MessageType::MsgAppendResponse
                if is_snapshot_request(&message)
                    && self
                        .progress(message.from)
                        .is_some_and(|p| message.reject_hint < p.matched) =>
            {
                return Ok(());
            }
            // Vote requests leave only once the log is durable, so this cannot answer one.
            MessageType::MsgRequestVoteResponse if log.persisted < last => return Ok(()),
            // The sender has no leader either and would grant a pre-vote, so ours was lost.
            MessageType::MsgRequestPreVote
                if self.node.raft.state == StateRole::PreCandidate
                    && !log.is_up_to_date(message.index, message.log_term) =>
            {
                self.campaign();
            }
            // Whoever lacks the data cannot lead.
            MessageType::MsgTimeoutNow if !self.may_lead() || self.would_win_unsynced() => {
                return Ok(());
            }
            _ => {}
        }
        if !self.evidence.observe(&mut self.node.raft, &message) {
            return Ok(());
        }
        // What the library refuses, an old message or one it has no use for, changes nothing.
        let _ = self.node.step(message);
        self.evidence.commit_if_elected(&mut self.node.raft);
        self.draw_timeout();
        Ok(())
    }

    /// Appends entries of a replica that cannot lead, if this one has no leader and an older log.
    ///
    /// A newer log holds every committed entry of an older one, so none is lost.
    pub(crate) fn take_suffix(&mut self, Suffix { last, append }: &Suffix) {
        let own = self.last();
        let raft = &self.node.raft;
        if append.to != raft.id
            || raft.leader_id != NOBODY
            || raft.state == StateRole::Candidate
            || !self.log().is_whole()
            || (last.term, last.index) <= (own.term, own.index)
            || !raft.raft_log.match_term(append.index, append.log_term)
            // An entry at or below the commit index may be compacted, and cannot be compared.
            || append.index < raft.raft_log.committed
        {
            return;
        }
        let first_new = raft.raft_log.find_conflict(&append.entries);
        if first_new == 0 {
            return;
        }
        // A leader of this term may count on entries that are replaced. Its heartbeats would commit
        // the replacements unchecked, so they must be refused from now on.
        let term = raft.term.max(append.term) + u64::from(first_new <= own.index);
        // This also ends a pre-vote. Only a new one checks for configuration entries to apply first.
        self.node.raft.become_follower(term, NOBODY);
        self.set_timeout();
        let log = &mut self.node.raft.raft_log;
        log.maybe_append(append.index, append.log_term, append.commit, &append.entries);
    }

    /// Makes an incomplete replica answer every leader with a snapshot request, and take no entries.
    /// It cannot lead, and with the longest log it would refuse its vote to those that can.
    fn update_snapshot_request(&mut self) {
        if self.log().state().incomplete {
            let raft = &mut self.node.raft;
            raft.pending_request_snapshot = raft.raft_log.committed.max(1);
        }
    }

    /// Whether entries differ from what was committed here.
    fn contradicts(&self, entries: &[Entry]) -> bool {
        let log = &self.node.raft.raft_log;
        let here = |entry: &Entry| log.term(entry.index).ok().filter(|term| *term != 0);
        let committed = entries.iter().take_while(|entry| entry.index <= log.committed);
        committed.into_iter().any(|entry| here(entry).is_some_and(|term| term != entry.term))
    }

    /// Advances the election and heartbeat timers.
    pub(crate) fn tick(&mut self) {
        self.resigned_ticks =
            if self.leader().is_some() { 0 } else { self.resigned_ticks.saturating_sub(1) };
        if self.may_lead() {
            if self.is_tick_due() && (self.may_campaign() || self.leads()) {
                self.node.tick();
            }
        } else {
            // It waits for a snapshot or a repair and does not campaign. Its election timer
            // must still run, or it would refuse votes for ever after losing its leader.
            let raft = &mut self.node.raft;
            raft.election_elapsed = raft.election_elapsed.saturating_add(1);
        }
        self.draw_timeout();
    }

    /// Each election that ends without a leader halves the speed of the election timer. A vote takes
    /// a sync of the candidate and one of the voter, so with slow disks no fixed timeout is enough.
    fn is_tick_due(&mut self) -> bool {
        let backoff = self.leaderless_terms.saturating_sub(1).min(MAX_BACKOFF);
        self.skipped_ticks = (self.skipped_ticks + 1) % (1 << backoff);
        self.skipped_ticks == 0
    }

    /// Whether an election has ended without a leader, so that the present one is given more time.
    pub(crate) const fn is_backing_off(&self) -> bool {
        self.leaderless_terms > 1
    }

    /// Keeps the next tick from counting against the leader, or against its quorum.
    pub(crate) fn postpone_election(&mut self) {
        let raft = &mut self.node.raft;
        if raft.leader_id != NOBODY && raft.lead_transferee.is_none() {
            raft.election_elapsed = raft.election_elapsed.saturating_sub(1);
        }
    }

    /// Starts a pre-vote, which is harmless while the others have a leader.
    pub(crate) fn campaign(&mut self) {
        // A candidate keeps waiting. Restarting would void its votes, and with slow disks no
        // election would ever finish.
        let raft = &self.node.raft;
        let waits = raft.state == StateRole::Candidate;
        // The library lets a learner campaign and win. It would then lead for good without becoming
        // a voter, since only another leader can promote it.
        let votes = raft.promotable();
        if votes && !waits && self.may_lead() && self.may_campaign() {
            let _ = self.node.campaign();
        }
        self.draw_timeout();
    }

    fn may_campaign(&self) -> bool {
        self.resigned_ticks == 0 && !self.would_win_unsynced()
    }

    /// A sole voter wins at once, which the library allows only when all of its log is durable.
    fn would_win_unsynced(&self) -> bool {
        let log = &self.node.raft.raft_log;
        log.persisted < log.last_index() && self.log().state().voters().all(|id| id == self.id())
    }

    /// This replica's Raft id.
    pub(crate) fn id(&self) -> u64 {
        self.node.raft.id
    }

    fn may_lead(&self) -> bool {
        self.log().is_whole() && !self.held_back
    }

    /// Forbids or allows campaigns.
    pub(crate) const fn hold_back(&mut self, held_back: bool) {
        self.held_back = held_back;
    }

    /// Adopts a peer's term if it is higher.
    pub(crate) fn observe_term(&mut self, term: u64) {
        if term > self.term() {
            self.node.raft.become_follower(term, NOBODY);
            self.set_timeout();
        }
    }

    /// The position of the last entry.
    pub(crate) fn last(&self) -> Position {
        let log = &self.node.raft.raft_log;
        Position { term: log.last_term(), index: log.last_index() }
    }

    /// Steps down and sits out the election, so that a follower with a shorter log can win it.
    pub(crate) fn resign(&mut self) {
        let term = self.node.raft.term;
        self.node.raft.become_follower(term, NOBODY);
        self.set_timeout();
        self.resigned_ticks = 3 * self.election_ticks;
    }

    /// Handles a lost connection. Returns whether that node was the leader.
    pub(crate) fn lost(&mut self, node: NodeId) -> bool {
        self.proofs.forget(&mut self.node.raft, node);
        self.report_unreachable(node);
        self.disconnected.retain(|id| ReplicaId::node_of(*id) != Some(node));
        self.disconnected.extend(self.replicas_on(node));
        self.abort_transfer_to(node);
        let led = !self.leads() && self.leader() == Some(node);
        if led {
            // Forget the leader: a follower that has one refuses to vote.
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, NOBODY);
            self.set_timeout();
        }
        led
    }

    /// Ends a candidacy after a split vote: some voter has refused, and the other connected ones
    /// are too few. The library would wait for the disconnected ones. Returns whether it did.
    pub(crate) fn concede_split_vote(&mut self) -> bool {
        let raft = &self.node.raft;
        let votes = raft.prs().votes();
        if raft.state != StateRole::Candidate || votes.values().all(|granted| *granted) {
            return false;
        }
        let may_grant = |voter: &u64| match votes.get(voter) {
            Some(granted) => *granted,
            None => !self.disconnected.contains(voter),
        };
        if raft.prs().has_quorum(&self.log().state().voters().filter(may_grant).collect()) {
            return false;
        }
        let term = raft.term;
        self.node.raft.become_follower(term, NOBODY);
        self.set_timeout();
        true
    }

    /// Reports that messages to a node may have been dropped.
    pub(crate) fn report_unreachable(&mut self, node: NodeId) {
        for replica in self.replicas_on(node) {
            self.node.report_unreachable(replica);
        }
    }

    /// Appends an entry. `None` if this replica does not take proposals.
    pub(crate) fn propose(&mut self, payload: Vec<u8>) -> Option<Position> {
        if !self.takes_proposals() {
            // The library would say that it has sent it to the leader.
            return None;
        }
        self.node.propose(Vec::new(), payload).ok()?;
        let raft = &self.node.raft;
        Some(Position { term: raft.term, index: raft.raft_log.last_index() })
    }

    /// Begins a round that confirms that this replica leads. Nothing happens if it does not.
    pub(crate) fn confirm(&mut self, round: u64) {
        self.node.read_index(round.to_be_bytes().to_vec());
    }

    /// Whether this replica believes that it leads.
    pub(crate) fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Whether there is a leader and its last heartbeat arrived on time.
    pub(crate) fn has_heard(&self) -> bool {
        let raft = &self.node.raft;
        self.leads() || self.leader().is_some() && raft.election_elapsed <= HEARTBEAT_TICKS as usize
    }

    /// Whether it leads and knows what is committed.
    pub(crate) fn can_confirm(&self) -> bool {
        self.leads() && self.node.raft.commit_to_current_term()
    }

    /// The index of the last entry, and of the last one that is known to be committed.
    pub(crate) fn last_and_committed(&self) -> (u64, u64) {
        let log = &self.node.raft.raft_log;
        (log.last_index(), log.committed)
    }

    /// Who leads, as far as is known.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        ReplicaId::from_raft(self.node.raft.leader_id).map(ReplicaId::node)
    }

    /// The current term.
    pub(crate) fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// Term and vote.
    pub(crate) fn hard(&self) -> HardState {
        self.node.raft.hard_state()
    }

    /// How many replicas are a majority.
    pub(crate) fn majority(&self) -> usize {
        self.log().state().conf.voters.len() / 2 + 1
    }

    /// Whether a proposal would be taken if there were room.
    pub(crate) fn takes_proposals(&self) -> bool {
        self.leads() && self.node.raft.lead_transferee.is_none()
    }

    /// Up to where the log is applied.
    pub(crate) fn applied_position(&self) -> Option<Position> {
        let index = self.log().state().applied;
        let term = self.log().term(index).ok().filter(|_| index > 0)?;
        Some(Position { term, index })
    }

    /// Whether the log has this entry.
    pub(crate) fn has(&self, position: Position) -> bool {
        let log = &self.node.raft.raft_log;
        position.index <= log.committed || log.term(position.index) == Ok(position.term)
    }

    /// Reports that a snapshot was installed at an index, or has failed.
    pub(crate) fn report_snapshot(&mut self, to: NodeId, installed: Option<u64>) {
        let status = installed.map_or(SnapshotStatus::Failure, |_| SnapshotStatus::Finish);
        for replica in self.replicas_on(to) {
            if let Some((progress, index)) =
                self.node.raft.mut_prs().get_mut(replica).zip(installed)
            {
                // The library would resume at the index at which it asked for the snapshot.
                progress.become_snapshot(index);
            }
            self.node.report_snapshot(replica, status);
        }
    }

    /// Takes the pending work, if any. With `releases`, the target of a leadership transfer is told
    /// not to wait for this replica's lease. Messages that `admit` refuses are left out.
    pub(crate) fn ready(
        &mut self,
        releases: bool,
        admit: impl FnMut(&mut Message) -> bool,
    ) -> Option<Ready> {
        if !self.node.has_ready() {
            return None;
        }
        let mut found = self.node.ready();
        let mut ready = Ready { number: found.number(), ..Ready::default() };
        let mut behind = Vec::new();
        // A leader's messages may leave before its own log is durable (Ongaro's thesis, section
        // 10.2.1).
        let mut messages = found.take_messages();
        let transfers =
            messages.iter_mut().filter(|m| m.get_msg_type() == MessageType::MsgTimeoutNow);
        for message in transfers {
            ready.transfers_leadership = true;
            if releases {
                RaftMessage::release(message);
            }
        }
        // Votes and acknowledgements are promises, and wait until the changes below are durable.
        let mut durable = found.take_persisted_messages();
        // Another member on this node is on a disk that does not run.
        for messages in [&mut messages, &mut durable] {
            messages.retain(|message| !self.is_local(message.to));
        }
        messages.retain_mut(admit);
        if self.log().state().incomplete {
            for message in &mut durable {
                CommitEvidence::attach(&self.node.raft, message);
            }
        }
        // A heartbeat response promises nothing durable, and a slow disk must not depose the leader.
        messages.extend(
            durable.extract_if(.., |m| m.get_msg_type() == MessageType::MsgHeartbeatResponse),
        );
        ready.messages = encode_all(messages, &mut behind);
        let acknowledgements =
            durable.extract_if(.., |m| m.get_msg_type() == MessageType::MsgAppendResponse);
        ready.acknowledgements = encode_all(acknowledgements.collect(), &mut behind);
        ready.durable_messages = encode_all(durable, &mut behind);
        ready.behind = behind;
        ready.committed = found.take_committed_entries();
        let number = |context: &[u8]| context.try_into().map(u64::from_be_bytes).ok();
        let reads = found.take_read_states().into_iter();
        ready.reads = reads.filter_map(|r| Some((number(&r.request_ctx)?, r.index))).collect();
        let hard = found.hs().cloned();
        let log = self.node.mut_store();
        if let Some(hard) = hard {
            log.set_hard(&hard, &mut ready.changes);
        }
        log.append(found.entries(), &mut ready.changes);
        // The library counts these entries as persisted only once it is told of the sync.
        self.node.advance_append_async(found);
        Some(ready)
    }

    /// Reports that this `Ready` and all earlier ones are durable.
    pub(crate) fn persisted(&mut self, number: u64, peers: &dyn Peers) {
        let id = self.id();
        let last = self.last().index;
        self.proofs.note(&mut self.node.raft, id, last, peers);
        self.node.on_persist_ready(number);
        self.commit_proved(peers);
        self.draw_timeout();
    }

    /// What a `Ready` must be before [`Consensus::persisted`]. A sole voter is all voters, and yet needs
    /// its proof; a change of members may leave one.
    pub(crate) fn required_durability(&self) -> Durability {
        let conf = &self.log().state().conf;
        let is_changing = self.node.raft.has_pending_conf() || !conf.voters_outgoing.is_empty();
        if conf.voters.len() < 2 || is_changing { Durability::Proved } else { Durability::Synced }
    }

    /// Commits what a majority has proved by now.
    pub(crate) fn commit_proved(&mut self, peers: &dyn Peers) {
        self.proofs.commit(&mut self.node.raft, peers);
    }

    /// Asks for proofs if entries wait for a late voter.
    pub(crate) fn ask_for_proofs(&mut self, ctx: &mut Context<'_>) {
        self.proofs.ask_if_late(&self.node.raft, ctx);
    }

    /// When a voter will be late.
    pub(crate) const fn proof_deadline(&self) -> Option<Mono> {
        self.proofs.deadline()
    }

    /// Reports the log's applied index to the library.
    pub(crate) fn applied(&mut self) {
        let applied = self.log().state().applied;
        self.node.advance_apply_to(applied);
    }

    fn is_local(&self, replica: u64) -> bool {
        ReplicaId::node_of(replica) == ReplicaId::node_of(self.id())
    }

    /// One member of each other node: a learner stands for the voter that it is to replace.
    fn remote_members(&self) -> impl Iterator<Item = (NodeId, u64, &Progress)> {
        self.node.raft.prs().iter().filter_map(|(&id, progress)| {
            let node = ReplicaId::node_of(id).filter(|_| !self.is_local(id))?;
            let learner = self.log().state().learner_on(node);
            learner.is_none_or(|learner| learner == id).then_some((node, id, progress))
        })
    }

    /// The other members and their match indexes.
    pub(crate) fn others(&self) -> Vec<(NodeId, u64)> {
        self.remote_members().map(|(node, _, progress)| (node, progress.matched)).collect()
    }

    /// The other members, each with the index after which it is being sent entries. That is ahead of
    /// its match index until it has accepted an append from this leader, or after a snapshot.
    pub(crate) fn append_positions(&self) -> Vec<(NodeId, u64)> {
        let position = |progress: &Progress| match progress.state {
            ProgressState::Probe => progress.matched.max(progress.next_idx.saturating_sub(1)),
            ProgressState::Replicate | ProgressState::Snapshot => progress.matched,
        };
        self.remote_members().map(|(node, _, progress)| (node, position(progress))).collect()
    }

    /// As [`Self::others`], without those that wait for a snapshot and so need no entries yet.
    pub(crate) fn log_followers(&self) -> Vec<(NodeId, u64)> {
        self.remote_members()
            .filter(|(_, _, progress)| progress.state != ProgressState::Snapshot)
            .map(|(node, _, progress)| (node, progress.matched))
            .collect()
    }

    /// Whether a member on this node still waits for the snapshot that it was queued for.
    pub(crate) fn awaits_snapshot(&self, node: NodeId) -> bool {
        let mut members = self.replicas_on(node).into_iter().filter_map(|id| self.progress(id));
        members.any(|progress| progress.state == ProgressState::Snapshot)
    }

    /// The other voters and their match indexes.
    pub(crate) fn other_voters(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.remote_members()
            .filter(|(_, id, _)| self.log().state().voters().any(|voter| voter == *id))
            .map(|(node, _, progress)| (node, progress.matched))
    }

    /// Whether a member has responded since the last quorum check and the last lost connection.
    pub(crate) fn is_active(&self, replica: u64) -> bool {
        replica == self.id()
            || self.progress(replica).is_some_and(|progress| progress.recent_active)
                && !self.disconnected.contains(&replica)
    }

    /// The replication progress of a member.
    pub(crate) fn progress(&self, replica: u64) -> Option<&Progress> {
        self.node.raft.prs().get(replica)
    }

    /// The Raft ids of the members on a node.
    pub(crate) fn replicas_on(&self, node: NodeId) -> Vec<u64> {
        let members = self.node.raft.prs().iter().map(|(id, _)| *id);
        let here = |id: &u64| ReplicaId::from_raft(*id).is_some_and(|id| id.node() == node);
        let mut replicas: Vec<u64> = members.filter(here).collect();
        replicas.sort_unstable();
        replicas
    }

    /// The log.
    pub(crate) fn log(&self) -> &Log {
        self.node.store()
    }

    /// The log, to note what is applied and what is dropped.
    pub(crate) fn log_mut(&mut self) -> &mut Log {
        self.node.mut_store()
    }

    /// The library draws an election timeout whenever term or role change, from randomness of
    /// its own: this replaces it by one that the seed decides.
    fn draw_timeout(&mut self) {
        let raft = &self.node.raft;
        let present = (raft.term, raft.state);
        let has_leader = raft.leader_id != NOBODY;
        if self.drawn != present {
            self.set_timeout();
        }
        if has_leader {
            self.leaderless_terms = 0;
        }
    }

    /// Draws from timeouts that no other voter uses. Ticks are aligned across nodes, so equal
    /// timeouts would split the vote.
    fn set_timeout(&mut self) {
        let me = self.node.raft.id;
        let voters = &self.log().state().conf.voters;
        let number = voters.len().max(1);
        let rank = voters.iter().filter(|&&voter| voter < me).count() % number;
        let round = self.random.between(0, self.election_ticks / number);
        let ticks = self.election_ticks + round * number + rank % self.election_ticks;
        let raft = &mut self.node.raft;
        raft.set_randomized_election_timeout(ticks);
        self.leaderless_terms =
            self.leaderless_terms.saturating_add(u32::from(raft.term > self.drawn.0));
        self.drawn = (raft.term, raft.state);
    }

    /// Aborts a leadership transfer to this node.
    fn abort_transfer_to(&mut self, from: NodeId) {
        let raft = &mut self.node.raft;
        let target = raft.lead_transferee.and_then(ReplicaId::from_raft);
        if target.is_some_and(|target| target.node() == from) {
            raft.abort_leader_transfer();
        }
    }

    /// The heartbeats of all groups are due now. A leader that has sent its last ones at another
    /// time takes some ticks at once, and is in step with the others from then on.
    pub(crate) fn align_heartbeats(&mut self) {
        while self.leads() && self.node.raft.heartbeat_elapsed() > 0 {
            self.node.tick();
        }
    }

    /// The commit index that a heartbeat to this node would carry.
    pub(crate) fn committed_at(&self, node: NodeId) -> u64 {
        let (_, committed) = self.last_and_committed();
        let replicas = self.replicas_on(node);
        let members = self.node.raft.prs();
        let has = replicas.into_iter().filter_map(|id| members.get(id)).map(|p| p.matched);
        has.min().unwrap_or(0).min(committed)
    }

    /// Commits what a majority has, of whichever term: a fault (Ongaro and Ousterhout, figure 8).
    pub(crate) fn commit_by_count(&mut self) {
        let raft = &mut self.node.raft;
        if raft.state == StateRole::Leader {
            let (index, _) = raft.mut_prs().maximal_committed_index();
            raft.raft_log.commit_to(index);
        }
    }

    /// The leader has said, as a heartbeat would, that this much is committed.
    ///
    /// # Errors
    /// [`Corrupted`] if that shows that this replica has lost state.
    pub(crate) fn may_commit(&mut self, commit: u64) -> Result<(), Corrupted> {
        if commit <= self.last_and_committed().1 {
            return Ok(());
        }
        let raft = &self.node.raft;
        let from = raft.leader_id;
        let to = raft.id;
        let term = raft.term;
        let mut message = Message { from, to, term, commit, ..Message::default() };
        message.set_msg_type(MessageType::MsgHeartbeat);
        self.step(message)
    }

    /// Applies an entry that changes the members.
    ///
    /// # Errors
    /// [`Corrupted`] if it is malformed.
    pub(crate) fn change_members(&mut self, entry: &Entry) -> Result<(), Corrupted> {
        if entry.index <= self.log().state().forced_index {
            return Ok(());
        }
        let mut change = ConfChangeV2::default();
        let known = entry.get_entry_type() == EntryType::EntryConfChangeV2;
        if !known || change.merge_from_bytes(&entry.data).is_err() {
            return Err(Corrupted("cannot decode a membership change"));
        }
        let conf = self.node.apply_conf_change(&change);
        let mut conf = conf.map_err(|_| Corrupted("invalid membership change"))?;
        // The library lists members in hash order.
        for members in [&mut conf.voters, &mut conf.learners, &mut conf.voters_outgoing] {
            members.sort_unstable();
        }
        self.log_mut().set_members(conf, Milestone::decode(change.context)?);
        self.conf_index = entry.index;
        if !self.node.raft.promotable() && self.node.raft.state != StateRole::Follower {
            // It was elected while its removal was in flight. The library would go on and panic.
            self.resign();
        }
        Ok(())
    }

    /// Whether it leads and no configuration change is in flight.
    pub(crate) fn may_change_members(&self) -> bool {
        self.takes_proposals()
            && self.can_confirm()
            && !self.node.raft.has_pending_conf()
            && self.log().state().conf.voters_outgoing.is_empty()
    }

    /// Whether a member knows the current configuration. If not, it would ignore a transfer.
    pub(crate) fn knows_members(&self, progress: &Progress) -> bool {
        progress.committed_index >= self.conf_index && !self.node.raft.has_pending_conf()
    }

    /// Proposes a configuration entry. Several changes go through a joint configuration.
    pub(crate) fn propose_members(
        &mut self,
        changes: &[(ConfChangeType, u64)],
        milestone: Milestone,
    ) {
        // The library takes an empty list for the end of a joint configuration.
        let unchanged = [(ConfChangeType::AddNode, self.id())];
        let single = |&(change_type, node_id)| ConfChangeSingle {
            change_type,
            node_id,
            ..ConfChangeSingle::default()
        };
        let changes =
            if changes.is_empty() { &unchanged } else { changes }.iter().map(single).collect();
        let change =
            ConfChangeV2 { changes, context: milestone.encode(), ..ConfChangeV2::default() };
        let _ = self.node.propose_conf_change(Vec::new(), change);
    }

    /// Starts a leadership transfer to the replica with this Raft id.
    pub(crate) fn transfer_leader(&mut self, replica: u64) {
        self.node.transfer_leader(replica);
    }
}
