//! Changes the metadata: a linearizable read, a pure function, and a compare-and-set.
//!
//! One round runs at a time. Its read serves all waiting commands, and its write the first that
//! changes something. The others, and one that loses a race, are planned again in the next round.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_control::{Command, METADATA_KEY, Metadata, Plan, Restore};
use kvorum_core::{
    Action, Compare, Condition, Consistency, Error, Executed, Expiry, Identity, KeyspaceId, Mono,
    Op, Outcome, Reply, Request, Step, Txn, Want, limits,
};
use kvorum_replication::Ticket;

use super::copy::LocalCopy;

/// How long a command is retried.
const TIMEOUT: Duration = Duration::from_secs(4);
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
}

#[derive(Debug)]
struct Queued {
    update: Update,
    deadline: Mono,
}

#[derive(Debug, Default)]
enum Round {
    #[default]
    Idle,
    /// Reads for this many updates at the front of the queue.
    Reading(usize, Want),
    Writing(Box<Queued>, Box<Plan>),
}

#[derive(Debug, Default)]
pub(super) struct Updates {
    queue: VecDeque<Queued>,
    queued_bytes: usize,
    round: Round,
    reply: Option<Outcome<Reply>>,
    not_before: Mono,
    finished: Vec<(Update, Outcome<Plan>)>,
}

impl Updates {
    pub(super) fn push(&mut self, update: Update, now: Mono) {
        self.queued_bytes += weight(&update);
        if self.queued_bytes > MAX_QUEUED_BYTES {
            return self.finish(
                update,
                Err(Error::Overloaded {
                    what: crate::wire::queue::METADATA,
                    executed: Executed::No,
                }),
            );
        }
        self.queue.push_back(Queued { update, deadline: now + TIMEOUT });
    }

    pub(super) fn on_reply(&mut self, outcome: Outcome<Reply>) {
        self.reply = Some(outcome);
    }

    pub(super) fn take_finished(&mut self) -> Vec<(Update, Outcome<Plan>)> {
        std::mem::take(&mut self.finished)
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        (matches!(self.round, Round::Idle) && !self.queue.is_empty()).then_some(self.not_before)
    }

    /// Handles the reply, if it has arrived, and returns the next request to the metadata group.
    pub(super) fn advance(
        &mut self,
        copy: &mut LocalCopy,
        plan: impl Fn(&Arc<Metadata>, &Command) -> Outcome<Plan>,
        now: Mono,
    ) -> Option<Request> {
        let op =
            self.reply.take().and_then(|reply| match (std::mem::take(&mut self.round), reply) {
                (Round::Reading(count, want), Ok(Reply::Found(item))) => {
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
                    self.evaluate(
                        count,
                        copy.newest(),
                        Condition::Version(item.header.version),
                        plan,
                    )
                }
                (Round::Reading(count, _), Ok(_)) => {
                    self.evaluate(count, copy.newest(), Condition::Absent, plan)
                }
                (Round::Reading(..), Err(error)) => {
                    self.read_failed(&error, now);
                    None
                }
                (Round::Writing(queued, plan), reply) => {
                    self.written(*queued, *plan, reply, copy, now);
                    None
                }
                (Round::Idle, _) => None,
            });
        let due = self.deadline().is_some_and(|at| at <= now);
        let op = op.or_else(|| due.then(|| self.read(self.queue.len(), Want::Header)))?;
        Some(Request {
            identity: Identity::ANONYMOUS,
            keyspace: KeyspaceId::METADATA,
            consistency: (!op.is_write()).then_some(Consistency::Safe),
            op,
            min_version: None,
            key: None,
            deadline: now + limits::DEFAULT_DEADLINE,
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
            self.finish(queued.update, Err(Error::NotServing(reason.clone().into())));
        }
    }

    /// Plans up to `count` updates, and returns the write of the first that changes something.
    fn evaluate(
        &mut self,
        count: usize,
        current: &Arc<Metadata>,
        condition: Condition,
        plan: impl Fn(&Arc<Metadata>, &Command) -> Outcome<Plan>,
    ) -> Option<Op> {
        for _ in 0..count {
            let queued = self.queue.pop_front()?;
            let (outcome, commits) = match &queued.update {
                Update::Admin { command, dry_run, .. } => (plan(current, command), !dry_run),
                Update::Reconcile { base, next } if *base == current.version() => {
                    (Ok(bare_plan(next)), true)
                }
                Update::Reconcile { .. } | Update::Confirm => (Ok(bare_plan(current)), false),
            };
            match outcome {
                Ok(plan) if commits && plan.metadata.version() > current.version() => {
                    let op = compare_and_set(condition, &plan.metadata);
                    self.round = Round::Writing(Box::new(queued), Box::new(plan));
                    return Some(op);
                }
                outcome => self.finish(queued.update, outcome),
            }
        }
        None
    }

    fn written(
        &mut self,
        queued: Queued,
        plan: Plan,
        reply: Outcome<Reply>,
        copy: &mut LocalCopy,
        now: Mono,
    ) {
        let error = match reply {
            Ok(Reply::Txn(answer)) if answer.held && answer.first_refusal().is_none() => {
                copy.offer(Arc::clone(&plan.metadata));
                return self.finish(queued.update, Ok(plan));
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
            self.finish(queued.update, Err(error));
        }
    }

    fn finish(&mut self, update: Update, outcome: Outcome<Plan>) {
        self.queued_bytes -= weight(&update);
        self.finished.push((update, outcome));
    }
}

const fn weight(update: &Update) -> usize {
    match update {
        Update::Admin {
            command:
                Command::SetAccess { expected, new }
                | Command::Publish(Restore { access: Some((expected, new)), .. }),
            ..
        } => OVERHEAD + expected.len() + new.len(),
        _ => OVERHEAD,
    }
}

/// The record's tag abbreviates the version, so that a node with a current copy reads no value.
fn tag(metadata: &Metadata) -> u32 {
    metadata.version() as u32 ^ (metadata.epoch() as u32).reverse_bits()
}

fn bare_plan(metadata: &Arc<Metadata>) -> Plan {
    Plan {
        metadata: Arc::clone(metadata),
        node: None,
        moves: Vec::new(),
        losses: Vec::new(),
        notes: Vec::new(),
    }
}

fn compare_and_set(condition: Condition, next: &Metadata) -> Op {
    let key = Bytes::from_static(METADATA_KEY);
    let put = Action::Put { value: next.encode(), expiry: Some(Expiry::Never), tag: tag(next) };
    Op::Txn(Txn {
        compare: vec![Compare { key: key.clone(), condition }],
        ..Txn::always(Step::new(key, put))
    })
}
