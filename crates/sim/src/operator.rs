//! The operator: sends administrative commands, and acts on their answers.

mod changes;
mod discards;
mod repairs;
mod scratch;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use kvorum_control::{Command, Plan};
use kvorum_core::{KeyspaceId, Mono, Outcome};
use kvorum_replication::Ticket;
use kvorum_shard::In;

use self::discards::Discarded;
use self::repairs::Repair;
use self::scratch::ScratchWrite;
use crate::recovery::Recovery;
use crate::rng::Rng;
use crate::world::{Event, World};

const JOIN_RETRY: Duration = Duration::from_millis(500);

/// The state of the operator.
#[derive(Debug)]
pub(crate) struct Operator {
    rng: Rng,
    /// The purpose of each command, by ticket.
    sent: Vec<Purpose>,
    answers: BTreeMap<Ticket, Outcome<Box<Plan>>>,
    next_join: Mono,
    repair: Repair,
    /// The dry run that the running recovery was confirmed on.
    confirmed: Option<Box<Plan>>,
    recoveries: Vec<Recovery>,
    scratch: Vec<ScratchWrite>,
    discarded: Vec<Discarded>,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Change,
    Stage,
    Discard(KeyspaceId),
    Join { host: usize },
    PlanRecovery { via: usize },
    Recover,
}

impl Operator {
    pub(crate) const fn new(rng: Rng) -> Operator {
        Operator {
            rng,
            sent: Vec::new(),
            answers: BTreeMap::new(),
            next_join: Mono(0),
            repair: Repair::Remove,
            confirmed: None,
            recoveries: Vec::new(),
            scratch: Vec::new(),
            discarded: Vec::new(),
        }
    }

    pub(crate) fn recoveries(&self) -> &[Recovery] {
        &self.recoveries
    }
}

impl World {
    /// Deals with a dead node or makes a random change, and schedules the next action.
    pub(crate) fn operate(&mut self) {
        let mut pause = self.operator.rng.between(300_000, 2_000_000);
        if let Some(dead) = self.dead_member() {
            self.repair(dead);
        } else if !self.nemesis.is_stopped() {
            self.change_cluster();
            pause *= self.operator.rng.between(1, 6);
        }
        if !self.nemesis.is_stopped() {
            self.write_scratch_keyspace();
            self.probe_discarded();
        }
        self.after(pause, Event::Operate);
    }

    /// Sends a command whose answer [`World::plan`] returns.
    pub(crate) fn command(&mut self, via: usize, command: Command) -> Ticket {
        self.send_command(via, command, Purpose::Change)
    }

    /// Waits for the answer to a command.
    pub(crate) fn plan(&mut self, ticket: Ticket) -> anyhow::Result<Outcome<Box<Plan>>> {
        self.wait("a command is answered", |world| world.operator.answers.contains_key(&ticket))?;
        self.operator.answers.remove(&ticket).context("there is no such command")
    }

    /// Runs a command that must succeed.
    pub(crate) fn administer(&mut self, via: usize, command: Command) -> anyhow::Result<Box<Plan>> {
        let ticket = self.command(via, command);
        Ok(self.plan(ticket)??)
    }

    /// Lets each blank node ask a member to admit it.
    pub(crate) fn request_joins(&mut self) {
        if self.now < self.operator.next_join {
            return;
        }
        self.operator.next_join = self.now + JOIN_RETRY;
        let requests: Vec<_> = self
            .members()
            .filter_map(|host| Some((host.id, host.node.as_ref()?.join_request()?)))
            .collect();
        for (id, info) in requests {
            let host = self.host_of(id);
            let via = self.any_server();
            let known = self.hosts.get(via).and_then(|via| via.metadata.clone());
            match known.filter(|metadata| metadata.nodes.contains_key(&id)) {
                Some(metadata) => self.admit(host, metadata),
                None => drop(self.send_command(
                    via,
                    Command::Join(Some(id), info),
                    Purpose::Join { host },
                )),
            }
        }
    }

    pub(crate) fn command_answered(&mut self, ticket: Ticket, outcome: Outcome<Box<Plan>>) {
        self.trace.note(self.now, || {
            let brief = outcome.as_ref().map(|plan| (plan.metadata.version(), &plan.losses));
            format!("command {} is answered: {brief:?}", ticket.0)
        });
        let Some(&purpose) =
            usize::try_from(ticket.0).ok().and_then(|at| self.operator.sent.get(at))
        else {
            return;
        };
        match (purpose, outcome) {
            (Purpose::Change | Purpose::Discard(_), outcome) => {
                if let Ok(plan) = &outcome {
                    self.observe(&plan.metadata);
                    if let Purpose::Discard(keyspace) = purpose {
                        self.discarded(keyspace, plan);
                    }
                }
                self.operator.answers.insert(ticket, outcome);
            }
            (Purpose::Stage, Ok(_)) => {
                let publication = self.publication(scratch::NAME);
                if let Some(command) = publication.filter(|_| !self.nemesis.is_stopped()) {
                    self.discard_scratch(command);
                }
            }
            (Purpose::Join { host }, Ok(plan)) => self.admit(host, plan.metadata),
            (Purpose::PlanRecovery { via }, Ok(plan)) => self.confirm_recovery(via, plan),
            (Purpose::Recover, Ok(plan)) => self.amend_recovery(&plan),
            (_, Err(_)) => {}
        }
    }

    fn send_command(&mut self, via: usize, command: Command, purpose: Purpose) -> Ticket {
        let ticket = Ticket(self.operator.sent.len() as u64);
        self.operator.sent.push(purpose);
        self.trace.note(self.now, || {
            format!("command {} to host {via} for {purpose:?}: {command:?}", ticket.0)
        });
        let dry_run = matches!(purpose, Purpose::PlanRecovery { .. });
        self.push(via, In::Admin { ticket, command, dry_run });
        ticket
    }

    /// A member that responds, if there is one.
    pub(crate) fn any_server(&mut self) -> usize {
        let serving = self.members().filter(|host| !host.paused && host.shard().is_some());
        let hosts: Vec<_> = serving.map(|host| self.host_of(host.id)).collect();
        self.operator.rng.pick(&hosts).copied().unwrap_or(usize::MAX)
    }
}
