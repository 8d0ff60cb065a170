//! The context and result of a command handler.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{Frame, Op, Slot, limits};

use crate::arg::Arg;
use crate::client::Client;
use crate::encoder::Encoder;
use crate::error::{ErrorReply, layout_unknown};
use crate::queue::{Calls, Job, Late, Render};
use crate::server::Server;
use crate::slot_set::SlotSet;
use crate::table::Command;
use crate::topology::Topology;

/// The context of a handler.
pub(crate) struct Call<'a, 'p> {
    /// The row of the table it was found in.
    pub(crate) command: &'static Command,
    /// The command as it was sent, its name first.
    pub(crate) args: &'a mut [Arg],
    /// The connection's settings.
    pub(crate) client: &'a mut Client,
    /// What all connections have in common.
    pub(crate) server: &'a Server,
    /// Where a reply goes that is known at once.
    pub(crate) reply: &'a mut Encoder,
    /// How it asks the node.
    pub(crate) calls: Calls<'a, 'p>,
    /// The longest value, in bytes.
    pub(crate) max_value: usize,
    /// Other commands of the connection are pending or have arrived.
    pub(crate) pipelined: bool,
    /// It has passed the checks that all commands share.
    pub(crate) is_admitted: bool,
    /// On the cluster port, the slot of its keys.
    pub(crate) slot: Option<Slot>,
}

/// The outcome of a command. A handler that returns an error has written no reply.
pub(crate) enum Step {
    /// The reply is written.
    Replied,
    /// There is no reply.
    Silent,
    /// The reply is written and the connection ends.
    Quit,
    /// The connection ends once the job has replied.
    QuitAfter(Box<dyn Job>),
    /// One call was submitted.
    One(Render),
    /// All calls of the command were submitted.
    Job(Box<dyn Job>),
    /// Calls were submitted, and the commands behind this one wait until it is done. A job that
    /// submits more calls later must be of this kind, or those commands would overtake them.
    Barrier(Box<dyn Job>),
    /// The reply depends on the commands before.
    Late(Late),
    /// The job makes no calls, and replies once the commands before it have.
    InTurn(Box<dyn Job>),
}

impl Step {
    /// Whether the command goes through the queue.
    pub(crate) const fn replies_later(&self) -> bool {
        !matches!(self, Step::Replied | Step::Silent | Step::Quit)
    }
}

/// The result of a handler.
pub(crate) type Handled = Result<Step, ErrorReply>;

impl Call<'_, '_> {
    /// The argument at `index`; the name is at 0. An absent one is empty.
    pub(crate) fn arg(&self, index: usize) -> &[u8] {
        self.args.get(index).map_or(&[], Arg::as_slice)
    }

    /// The arguments from `index` on.
    pub(crate) fn args_from(&self, index: usize) -> &[Arg] {
        self.args.get(index..).unwrap_or_default()
    }

    /// The integer at `index`.
    ///
    /// # Errors
    /// redis-server's text.
    pub(crate) fn integer(&self, index: usize) -> Result<i64, ErrorReply> {
        let arg = self.args.get(index);
        arg.and_then(Arg::integer).ok_or_else(ErrorReply::not_an_integer)
    }

    /// Takes the key at `index`.
    ///
    /// # Errors
    /// It is too long.
    pub(crate) fn key(&mut self, index: usize) -> Result<Bytes, ErrorReply> {
        limits::check_key_len(self.arg(index))?;
        Ok(self.args.get_mut(index).map(Arg::take).unwrap_or_default())
    }

    /// Takes the value at `index`.
    ///
    /// # Errors
    /// It is too long.
    pub(crate) fn value(&mut self, index: usize) -> Result<Bytes, ErrorReply> {
        limits::check_value(self.arg(index).len(), self.max_value)?;
        Ok(self.args.get_mut(index).map(Arg::take).unwrap_or_default())
    }

    /// Submits the only operation of a command.
    pub(crate) fn one(&mut self, op: Op, render: Render) -> Handled {
        self.calls.submit(self.client.aim(self.calls.node()), op, 0);
        Ok(Step::One(render))
    }

    /// Fails unless this is the cluster port.
    pub(crate) fn require_cluster(&self) -> Result<(), ErrorReply> {
        if self.server.is_cluster() {
            Ok(())
        } else {
            Err(ErrorReply::err("This instance has cluster support disabled"))
        }
    }

    /// The topology of the selected keyspace, on the cluster port.
    pub(crate) fn topology(&self) -> Result<Arc<Topology>, ErrorReply> {
        self.require_cluster()?;
        self.server.topology(self.client.keyspace, self.calls.node()).ok_or_else(layout_unknown)
    }

    /// The slots that a command on the whole database visits; with `own`, the cluster port limits
    /// them to this node's.
    pub(crate) fn slots(&self, own: bool) -> Result<SlotSet, ErrorReply> {
        if self.client.is_unassigned() {
            self.calls.check_unassigned()?;
            return Ok(SlotSet::default());
        }
        Ok(if own && self.server.is_cluster() {
            self.topology()?.own_slots()
        } else {
            SlotSet::all()
        })
    }

    /// Replies with a short text.
    pub(crate) fn simple(&mut self, text: &str) -> Handled {
        self.reply.simple(text);
        Ok(Step::Replied)
    }

    /// Replies with a frame.
    pub(crate) fn frame(&mut self, frame: &Frame) -> Handled {
        self.reply.frame(frame);
        Ok(Step::Replied)
    }
}
