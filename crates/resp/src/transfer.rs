//! MOVE, COPY and SWAPDB between databases, which are different Raft groups.
//!
//! A move is [atomic](crate::move_key) once all nodes have feature level 6. Before that it works like a
//! copy, and then deletes the source if it is unchanged. If it has changed, it takes its copy back and
//! starts again. A failure may then leave the key in both databases, but never in neither.

use bytes::Bytes;
use kvorum_commands::transfer::{self, Exported};
use kvorum_core::{
    Action, Answer, Compare, Condition, Error, Frame, Mode, NotifyEvent, Op, Outcome, Output,
    Reply, Slot, Txn, Verbs, Version,
};
use kvorum_node::NodeView;

use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::database::{DATABASES, Selection};
use crate::error::{ErrorReply, layout_unknown, unexpected};
use crate::queue::{Calls, Finish, Job, Target};
use crate::table::Command;
use crate::{cluster_settings, plan, strong_only};

/// How often a move starts before it gives up on a key that keeps changing.
const MAX_ATTEMPTS: u32 = 8;

/// Whether a command names a database that this node does not know, and another may have created.
pub(crate) fn needs_metadata(command: &Command, args: &[Arg], node: &dyn NodeView) -> bool {
    let options = match command.name {
        "move" => args.get(2..),
        "copy" => args.get(3..),
        _ => return false,
    };
    let mut numbers = options.into_iter().flatten().filter_map(|word| database(word).ok());
    node.layout().is_some_and(|layout| numbers.any(|number| layout.database(number).is_none()))
}

/// `SWAPDB index index`
pub(crate) fn swapdb(call: &mut Call<'_, '_>) -> Handled {
    let [one, other] = call.args_from(1) else { return Err(ErrorReply::syntax()) };
    one.integer().ok_or_else(|| ErrorReply::err("invalid first DB index"))?;
    other.integer().ok_or_else(|| ErrorReply::err("invalid second DB index"))?;
    let one = database(one)?;
    let other = database(other)?;
    call.calls.principal.note_administration(&format!("swapdb {one} {other}"));
    Ok(cluster_settings::swap_databases(call, [one, other]))
}

/// `MOVE key database`
pub(crate) fn move_key(call: &mut Call<'_, '_>) -> Handled {
    let key = call.key(1)?;
    // A denial of a later step would leave the key in both.
    call.calls.check(call.client.keyspace, |permissions, name| {
        permissions.check_key(name, &key, Verbs::READ | Verbs::DELETE)
    })?;
    let number = database(call.args.get(2).ok_or_else(ErrorReply::syntax)?)?;
    if i64::from(number) == call.client.entry.profile().database {
        return Err(ErrorReply::err("source and destination objects are the same"));
    }
    start(call, [key.clone(), key], number, Kind::Move)
}

/// `COPY source destination [DB database] [REPLACE]`
pub(crate) fn copy(call: &mut Call<'_, '_>) -> Handled {
    if !call.is_strong() {
        return Err(strong_only::command(call));
    }
    let mut number = None;
    let mut kind = Kind::Copy;
    let mut words = call.args_from(3).iter();
    while let Some(word) = words.next() {
        if word.is("REPLACE") {
            kind = Kind::Overwrite;
        } else {
            number = Some(database(
                words.next().filter(|_| word.is("DB")).ok_or_else(ErrorReply::syntax)?,
            )?);
        }
    }
    let Some(number) =
        number.filter(|number| i64::from(*number) != call.client.entry.profile().database)
    else {
        return plan::run(call);
    };
    let keys = [call.key(1)?, call.key(2)?];
    start(call, keys, number, kind)
}

fn database(word: &Arg) -> Result<u16, ErrorReply> {
    let number = u16::try_from(word.integer().ok_or_else(ErrorReply::not_an_integer)?).ok();
    number
        .filter(|number| *number < DATABASES)
        .ok_or_else(|| ErrorReply::err("DB index is out of range"))
}

fn start(call: &mut Call<'_, '_>, [from, to]: [Bytes; 2], number: u16, kind: Kind) -> Handled {
    let node = call.calls.node();
    let layout = node.layout().ok_or_else(layout_unknown)?;
    if !call.is_strong()
        || layout.database(number).is_some_and(|keyspace| keyspace.mode != Mode::Strong)
    {
        return Err(Error::NotStrong("MOVE or COPY between databases").into());
    }
    let is_atomic = node.cluster().is_none_or(|cluster| cluster.metadata.has_new_formats());
    // A stale read could miss the key.
    let source = Target { read: Some(kvorum_core::Consistency::Lease), ..call.client.aim(node) };
    let keyspace = Selection::Number(number).resolve(Some(&layout)).ok_or_else(layout_unknown)?;
    if kind == Kind::Move {
        // It may have to withdraw its copy.
        call.calls.check(keyspace, |permissions, name| {
            permissions.check_key(name, &from, Verbs::READ | Verbs::WRITE | Verbs::DELETE)
        })?;
    }
    let destination = Target { keyspace, ..source };
    if kind == Kind::Move && is_atomic {
        return Ok(crate::move_key::start(&mut call.calls, from, [source, destination], number));
    }
    call.calls.submit(source, Op::Txn(transfer::export(&from)?), 0);
    Ok(Step::Barrier(Box::new(Transfer {
        kind,
        source,
        destination,
        number,
        from,
        to,
        attempts: 1,
        stage: Stage::Reading,
    })))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Move,
    Copy,
    Overwrite,
}

enum Stage {
    Reading,
    /// With the version that was read.
    Storing(Version),
    /// With the version of the copy.
    Deleting(Version),
    TakingBack,
    Done(Frame),
    Failed(ErrorReply),
}

struct Transfer {
    kind: Kind,
    source: Target,
    destination: Target,
    /// The database of the destination, which may have no keyspace before the write.
    number: u16,
    from: Bytes,
    to: Bytes,
    attempts: u32,
    stage: Stage,
}

impl Transfer {
    /// Submits the next step, if there is one.
    fn advance(&mut self, answer: &Answer, calls: &mut Calls<'_, '_>) -> Result<Stage, ErrorReply> {
        let first = answer.steps.first();
        if let Some(Output::Command(reply)) = first.map(|done| &done.output)
            && matches!(reply.frame, Frame::Error(_))
        {
            return Ok(Stage::Done(reply.frame.clone()));
        }
        let (target, txn, stage) = match self.stage {
            Stage::Reading => {
                let Some(exported) = Exported::of(answer) else {
                    return Ok(Stage::Done(Frame::Integer(0)));
                };
                let stage = Stage::Storing(exported.version);
                let condition = (self.kind != Kind::Overwrite).then_some(Condition::Absent);
                let event =
                    if self.kind == Kind::Move { NotifyEvent::MoveTo } else { NotifyEvent::CopyTo };
                (self.destination, exported.import(&self.to, condition, event)?, stage)
            }
            Stage::Storing(read) if answer.held && self.kind == Kind::Move => {
                let copy =
                    first.and_then(|done| done.version).ok_or_else(ErrorReply::incomplete)?;
                (self.source, transfer::remove(&self.from, read)?, Stage::Deleting(copy))
            }
            Stage::Deleting(copy) if !answer.held => {
                let compare =
                    vec![Compare { key: self.to.clone(), condition: Condition::Version(copy) }];
                let delete = Txn::always(kvorum_core::Step::new(self.to.clone(), Action::Delete));
                (self.destination, Txn { compare, ..delete }, Stage::TakingBack)
            }
            Stage::TakingBack if !answer.held => {
                return Err(ErrorReply::err("both copies have changed"));
            }
            Stage::TakingBack if self.attempts == MAX_ATTEMPTS => {
                return Ok(Stage::Failed(ErrorReply::err(
                    "the key keeps changing during MOVE; nothing was executed",
                )));
            }
            Stage::TakingBack => {
                self.attempts += 1;
                (self.source, transfer::export(&self.from)?, Stage::Reading)
            }
            Stage::Storing(_) | Stage::Deleting(_) | Stage::Done(_) | Stage::Failed(_) => {
                return Ok(Stage::Done(Frame::count(answer.held)));
            }
        };
        calls.submit(target, Op::Txn(txn), 0);
        Ok(stage)
    }
}

impl Job for Transfer {
    fn answer(&mut self, _: u32, outcome: Outcome<Reply>, calls: &mut Calls<'_, '_>) -> bool {
        let next = match outcome {
            Ok(Reply::Txn(answer)) => self.advance(&answer, calls),
            Ok(other) => Err(unexpected(&other)),
            Err(error) => Err(error.into()),
        };
        self.stage = match (next, &self.stage) {
            (Err(_) | Ok(Stage::Done(Frame::Error(_))), Stage::Deleting(_) | Stage::TakingBack) => {
                let text = "MOVE was interrupted, and the key may be in both databases; the outcome is unknown";
                Stage::Failed(ErrorReply::new("TIMEOUT", text))
            }
            (Ok(stage), _) => stage,
            (Err(error), _) => Stage::Failed(error),
        };
        matches!(self.stage, Stage::Done(_) | Stage::Failed(_))
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        let reply = match self.stage {
            Stage::Done(reply) => reply,
            Stage::Failed(error) => return Err(error),
            _ => return Err(ErrorReply::incomplete()),
        };
        if let Some(layout) = finish.node.layout()
            && let Some(keyspace) = layout.database(self.number)
        {
            plan::note_write_in(keyspace.id, Some(Slot::of(&self.to)), finish);
        }
        finish.frame(reply);
        Ok(())
    }
}
