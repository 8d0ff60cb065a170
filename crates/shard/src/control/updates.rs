//! Changes the metadata: a linearizable read, a pure function, and a compare-and-set.
//!
//! One round runs at a time. Its read serves all waiting commands, and its write the first that
//! changes something. The others, and one that loses a race, are planned again in the next round.
//!
//! A command that has a [`Barrier`] takes two writes: its announcement and, once the replicas have
//! confirmed that, the change itself. Unless they are sealed, they then confirm the change too, and
//! a third write removes the change's record of them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_control::{
    Barrier, ClusterView, Command, Confirmation, FunctionChange, METADATA_KEY, Metadata, Plan,
    Policy, Restore, apply,
};
use kvorum_core::{
    Action, Compare, Condition, Consistency, Error, Executed, Expiry, FunctionLibrary, Identity,
    KeyspaceId, Mono, Op, Outcome, Queue, Reply, Request, Step, Txn, Want, limits,
};
use kvorum_replication::Ticket;

use super::copy::LocalCopy;

/// How long a command is retried.
const TIMEOUT: Duration = Duration::from_secs(4);
/// How long the replicas have to confirm a version.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(4);
/// A barrier waits an extra 1/50 of a lease, to allow for clock drift.
const DRIFT: u32 = 50;
/// The pause after a failed round.
const BACKOFF: Duration = Duration::from_millis(100);
const MAX_QUEUED_BYTES: usize = 16 << 20;
/// Bytes assumed for a queued command, apart from users and roles.
const OVERHEAD: usize = 1024;

#[derive(Debug)]
pub(super) enum Update {
    /// An operator's command.
    Admin { ticket: Ticket, command: Command, dry_run: bool },
    /// A step of the reconciler, valid only on the version `base`.
    Reconcile { base: u64, next: Arc<Metadata> },
    /// A read that proves the local copy current.
    Confirm,
    /// Lifts the seals of a command that has failed.
    Unseal(Box<Barrier>),
}

#[derive(Debug)]
struct Queued {
    update: Update,
    deadline: Mono,
    /// Set once its announcement is committed.
    barrier: Option<Box<Barrier>>,
    /// The result of the change, once that is committed and `barrier` is the second one.
    committed: Option<Box<Plan>>,
}

/// A command that waits for confirmations, until the deadline of `queued`.
#[derive(Debug)]
struct Waiting {
    queued: Queued,
    /// A quorum has confirmed, and the deadline is now the end of the other replicas' leases.
    has_quorum: bool,
}

#[derive(Debug, Default)]
enum Round {
    #[default]
    Idle,
    /// Reads for this many updates at the front of the queue.
    Reading(usize, Want),
    /// Writes the result of an update, or the announcement of its barrier.
    Writing(Box<Queued>, Box<Plan>, AfterWrite),
}

/// What follows a successful write.
#[derive(Debug)]
enum AfterWrite {
    Finish,
    /// The replicas confirm the announcement, and the command is planned again.
    ConfirmAnnouncement(Box<Barrier>),
    /// The replicas confirm the change, and the command is answered once its record is gone.
    ConfirmChange(Box<Barrier>),
}

#[derive(Debug, Default)]
pub(super) struct Updates {
    queue: VecDeque<Queued>,
    waiting: Vec<Waiting>,
    /// Of all unfinished updates.
    queued_bytes: usize,
    round: Round,
    reply: Option<Outcome<Reply>>,
    not_before: Mono,
    finished: Vec<(Update, Outcome<Plan>)>,
}

impl Updates {
    pub(super) fn push(&mut self, update: Update, now: Mono) {
        self.queued_bytes += weight(&update);
        let queued = Queued { update, deadline: now + TIMEOUT, barrier: None, committed: None };
        if self.queued_bytes > MAX_QUEUED_BYTES {
            return self.finish(
                queued,
                Err(Error::Overloaded { what: Queue::Metadata, executed: Executed::No }),
            );
        }
        self.queue.push_back(queued);
    }

    pub(super) fn on_reply(&mut self, outcome: Outcome<Reply>) {
        self.reply = Some(outcome);
    }

    pub(super) fn take_finished(&mut self) -> Vec<(Update, Outcome<Plan>)> {
        std::mem::take(&mut self.finished)
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.waiting.iter().map(|one| one.queued.deadline).chain(self.next_round()).min()
    }

    /// Goes on with the commands whose wait is over. [`Barrier::admit`] or [`Barrier::conclude`]
    /// decides their outcome.
    pub(super) fn pass_barriers(&mut self, view: &ClusterView, lease: Duration, now: Mono) {
        let is_over = |Waiting { queued, has_quorum, .. }: &mut Waiting| {
            let confirmation = queued.barrier.as_mut().map(|barrier| barrier.observe(view));
            // A leader that is cut off serves reads until its lease expires.
            if confirmation == Some(Confirmation::Quorum) && !std::mem::replace(has_quorum, true) {
                queued.deadline = now + lease + lease / DRIFT;
            }
            confirmation == Some(Confirmation::All) || queued.deadline <= now
        };
        let over: Vec<_> = self.waiting.extract_if(.., is_over).collect();
        for Waiting { mut queued, .. } in over {
            if let (Some(plan), Some(barrier)) = (&mut queued.committed, &queued.barrier)
                && let Err(error) = barrier.conclude(plan)
            {
                self.finish(Queued { barrier: None, committed: None, ..queued }, Err(error));
            } else {
                self.queue.push_back(Queued { deadline: now + TIMEOUT, ..queued });
            }
        }
    }

    fn next_round(&self) -> Option<Mono> {
        (matches!(self.round, Round::Idle) && !self.queue.is_empty()).then_some(self.not_before)
    }

    /// Handles the reply, if it has arrived, and returns the next request to the metadata group.
    pub(super) fn advance(
        &mut self,
        copy: &mut LocalCopy,
        view: &ClusterView,
        policy: &Policy,
        now: Mono,
    ) -> Option<Request> {
        // An update reads the metadata, plans on it, and writes with a compare-and-set.
        let op =
            self.reply.take().and_then(|reply| match (std::mem::take(&mut self.round), reply) {
                (Round::Reading(count, want), Ok(Reply::Found(item))) => {
                    // The tag in the header shows whether the local copy is current, which saves
                    // reading the value.
                    if item.header.tag != tag(copy.newest()) {
                        if want == Want::Header {
                            return Some(self.read(count, Want::Value));
                        }
                        let Ok(stored) = Metadata::decode(item.value) else {
                            self.read_failed(&Error::Corrupt { executed: Executed::No }, now);
                            return None;
                        };
                        // After a recovery the local copy is the newer one.
                        copy.offer(Arc::new(stored));
                    }
                    let condition = Condition::Version(item.header.version);
                    self.evaluate(count, copy.newest(), condition, view, policy)
                }
                (Round::Reading(count, _), Ok(_)) => {
                    self.evaluate(count, copy.newest(), Condition::Absent, view, policy)
                }
                (Round::Reading(..), Err(error)) => {
                    self.read_failed(&error, now);
                    None
                }
                (Round::Writing(queued, plan, next), reply) => {
                    self.written(*queued, (plan, next), reply, copy, now);
                    None
                }
                (Round::Idle, _) => None,
            });
        let due = self.next_round().is_some_and(|at| at <= now);
        let op = op.or_else(|| due.then(|| self.read(self.queue.len(), Want::Header)))?;
        Some(Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId::METADATA,
            consistency: (!op.is_write()).then_some(Consistency::Safe),
            op,
            min_version: None,
            key: None,
            deadline: now + limits::DEFAULT_DEADLINE,
            layout_version: Request::CURRENT_LAYOUT,
        })
    }

    fn read(&mut self, count: usize, want: Want) -> Op {
        self.round = Round::Reading(count, want);
        Op::Get { key: Bytes::from_static(METADATA_KEY), want }
    }

    fn read_failed(&mut self, cause: &Error, now: Mono) {
        self.not_before = now + BACKOFF;
        let hopeless = matches!(cause, Error::Unavailable { .. });
        let reason = format!(
            "the metadata group is unavailable ({}); `kvorum cluster status` lists its voters",
            cause.code()
        );
        while let Some(queued) =
            self.queue.pop_front_if(|queued| hopeless || queued.deadline <= now + BACKOFF)
        {
            self.finish(queued, Err(Error::NotServing(reason.clone().into())));
        }
    }

    /// Plans up to `count` updates, and returns the write of the first that changes something.
    fn evaluate(
        &mut self,
        count: usize,
        current: &Arc<Metadata>,
        condition: Condition,
        view: &ClusterView,
        policy: &Policy,
    ) -> Option<Op> {
        for _ in 0..count {
            let queued = self.queue.pop_front()?;
            let mut after_write = AfterWrite::Finish;
            let write = |next: Option<Metadata>| {
                (Ok(Plan::bare(next.map_or_else(|| Arc::clone(current), Arc::new))), true)
            };
            let (outcome, commits) = match &queued.update {
                Update::Admin { .. } if queued.committed.is_some() => {
                    write(queued.barrier.as_ref().and_then(|one| one.without_record(current)))
                }
                Update::Admin { command, dry_run, .. } => {
                    let outcome = apply(current, view, policy, command).and_then(|mut plan| {
                        // A command with a barrier commits twice: first its announcement, and once
                        // the nodes have confirmed that, the change itself.
                        if let Some(barrier) = &queued.barrier {
                            barrier.admit(current, &mut plan)?;
                            if let Some(second) = barrier.after_commit(current, view) {
                                second.record_replicas(&mut plan);
                                after_write = AfterWrite::ConfirmChange(Box::new(second));
                            }
                        } else if let Some(barrier) =
                            Barrier::of(command, current, view, &mut plan)?
                            && !dry_run
                        {
                            plan = Plan::bare(Arc::new(barrier.announcement()?));
                            after_write = AfterWrite::ConfirmAnnouncement(Box::new(barrier));
                        }
                        Ok(plan)
                    });
                    (outcome, !dry_run)
                }
                Update::Unseal(barrier) => write(barrier.lifted(current)),
                Update::Reconcile { base, next } if *base == current.version() => {
                    (Ok(Plan::bare(Arc::clone(next))), true)
                }
                // A plan of the reconciler for an older version is dropped; it plans again.
                Update::Reconcile { .. } | Update::Confirm => {
                    (Ok(Plan::bare(Arc::clone(current))), false)
                }
            };
            match outcome {
                Ok(plan) if commits && plan.metadata.version() > current.version() => {
                    let op = compare_and_set(condition, &plan.metadata);
                    self.round = Round::Writing(Box::new(queued), Box::new(plan), after_write);
                    return Some(op);
                }
                outcome => self.finish(queued, outcome),
            }
        }
        None
    }

    fn written(
        &mut self,
        queued: Queued,
        (plan, next): (Box<Plan>, AfterWrite),
        reply: Outcome<Reply>,
        copy: &mut LocalCopy,
        now: Mono,
    ) {
        let error = match reply {
            Ok(Reply::Txn(answer)) if answer.held && answer.first_refusal().is_none() => {
                copy.offer(Arc::clone(&plan.metadata));
                let (barrier, committed) = match next {
                    AfterWrite::Finish => return self.finish(queued, Ok(*plan)),
                    AfterWrite::ConfirmAnnouncement(barrier) => (barrier, None),
                    AfterWrite::ConfirmChange(barrier) => (barrier, Some(plan)),
                };
                let deadline = now + BARRIER_TIMEOUT;
                let queued = Queued { deadline, barrier: Some(barrier), committed, ..queued };
                return self.waiting.push(Waiting { queued, has_quorum: false });
            }
            Ok(_) => Error::NotServing("other changes of the metadata came first".into()),
            Err(error) => {
                self.not_before = now + BACKOFF;
                error
            }
        };
        if error.executed() == Executed::No && now < queued.deadline {
            self.queue.push_front(queued);
        } else {
            self.finish(queued, Err(error));
        }
    }

    fn finish(&mut self, queued: Queued, outcome: Outcome<Plan>) {
        let Queued { update, deadline, barrier, committed } = queued;
        self.queued_bytes -= weight(&update);
        // A confirmed change has succeeded, even if its record is left to the reconciler.
        let outcome = committed.map_or(outcome, |plan| Ok(*plan));
        // If this fails too, the reconciler lifts the seals.
        if let Some(barrier) = barrier.filter(|_| outcome.is_err()) {
            self.push(Update::Unseal(barrier), deadline);
        }
        self.finished.push((update, outcome));
    }
}

fn weight(update: &Update) -> usize {
    match update {
        Update::Admin { command, .. } => OVERHEAD + payload_bytes(command),
        _ => OVERHEAD,
    }
}

fn payload_bytes(command: &Command) -> usize {
    let bytes_of = |libraries: &[FunctionLibrary]| {
        libraries.iter().map(|one| one.to_setting().1.len()).sum::<usize>()
    };
    match command {
        Command::SetAccess { expected, new } => expected.len() + new.len(),
        Command::Publish(Restore { access, functions, .. }) => {
            access.as_ref().map_or(0, |(expected, new)| expected.len() + new.len())
                + bytes_of(functions)
        }
        Command::Functions(FunctionChange::Load { libraries, .. }) => bytes_of(libraries),
        Command::AcceptDataLoss(command) => payload_bytes(command),
        _ => 0,
    }
}

/// The record's tag abbreviates the version, so that a node with a current copy reads no value.
fn tag(metadata: &Metadata) -> u32 {
    metadata.version() as u32 ^ (metadata.epoch() as u32).reverse_bits()
}

fn compare_and_set(condition: Condition, next: &Metadata) -> Op {
    let key = Bytes::from_static(METADATA_KEY);
    let put = Action::Put { value: next.encode(), expiry: Some(Expiry::Never), tag: tag(next) };
    Op::Txn(Txn {
        compare: vec![Compare { key: key.clone(), condition }],
        ..Txn::always(Step::new(key, put))
    })
}
