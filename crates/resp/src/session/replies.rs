//! Queues the replies of a connection, and writes them in the order of the commands.

use kvorum_node::{NodeView, Port};

use super::statistics::Ending;
use super::{ENTRY_OVERHEAD, Session, Trace};
use crate::call::{Handled, Step};
use crate::encoder::{Encoder, STREAMED_BYTES};
use crate::error::ErrorReply;
use crate::meters::Lookups;
use crate::queue::{Entry, Finish, Work};
use crate::redirect;

/// The treatment of a command's reply.
#[derive(Clone, Copy)]
pub(super) struct ReplyHandling {
    /// It was written where it belongs.
    pub(super) direct: bool,
    /// The client does not want it.
    pub(super) mute: bool,
    /// The memory that the command takes while it waits, in bytes.
    pub(super) weight: usize,
    pub(super) trace: Option<Trace>,
}

impl Session {
    pub(super) fn step(&mut self, handled: Handled, reception: ReplyHandling, port: &Port<'_>) {
        match handled {
            Ok(Step::Silent) => {}
            Ok(Step::One(render)) => self.push(Work::One(render, None), false, reception),
            Ok(Step::Job(job)) => self.push(Work::Job(job, false), false, reception),
            Ok(Step::Barrier(job)) => self.push(Work::Job(job, false), true, reception),
            Ok(Step::Late(late)) => self.reply_in_turn(Work::Late(late), reception, port),
            Ok(Step::InTurn(job)) => self.reply_in_turn(Work::Job(job, true), reception, port),
            Ok(Step::Replied) => self.reply_written(reception),
            Ok(Step::QuitAfter(job)) => {
                self.push(Work::Job(job, false), true, reception);
                self.closing = true;
            }
            Ok(Step::Quit) => {
                self.reply_written(reception);
                self.closing = true;
            }
            Err(error) if reception.mute => self.server.meters.error(error.code),
            Err(error) => self.fail(&error),
        }
    }

    fn reply_in_turn(&mut self, work: Work, reception: ReplyHandling, port: &Port<'_>) {
        let entry = self.entry(work, false, reception);
        if self.queue.is_empty() {
            self.write_reply(entry, port.node());
        } else {
            self.queue.push(entry);
        }
    }

    fn entry(&self, work: Work, barrier: bool, reception: ReplyHandling) -> Entry {
        let ReplyHandling { mute, weight, trace, .. } = reception;
        Entry {
            work,
            weight,
            reply_bytes: 0,
            version: self.version,
            mute,
            barrier,
            arrived: None,
            trace,
            lookups: Lookups::default(),
            written: None,
        }
    }

    pub(super) fn push(&mut self, work: Work, barrier: bool, reception: ReplyHandling) {
        let entry = self.entry(work, barrier, reception);
        self.queue.push(entry);
    }

    /// Puts a reply that was written aside where it belongs.
    fn reply_written(&mut self, reception: ReplyHandling) {
        if reception.direct {
            return;
        }
        let reply = self.aside.take();
        if reception.mute {
            return;
        }
        if self.queue.is_empty() {
            self.out.encoded(&reply);
        } else {
            let weight = reception.weight + reply.len();
            self.push(Work::Ready(reply), false, ReplyHandling { weight, ..reception });
        }
    }

    /// Replies with an error, behind the commands that wait.
    pub(super) fn fail(&mut self, error: &ErrorReply) {
        self.server.meters.error(error.code);
        self.aside.error(error.code, &error.text);
        self.reply_written(ReplyHandling {
            direct: false,
            mute: false,
            weight: ENTRY_OVERHEAD,
            trace: None,
        });
    }

    /// Writes the replies that are complete and in turn.
    pub(super) fn write_replies(&mut self, node: &dyn NodeView) {
        while !(self.output_is_full()
            || self.client.subscriptions.is_publishing() && self.must_pause(node))
            && let Some(entry) = self.queue.pop_done()
        {
            self.write_reply(entry, node);
        }
    }

    fn write_reply(&mut self, entry: Entry, node: &dyn NodeView) {
        let out = if entry.mute { &mut self.aside } else { &mut self.out };
        let is_large = entry.reply_bytes > STREAMED_BYTES;
        if !is_large {
            out.buffer().reserve(entry.reply_bytes + entry.weight.min(entry.reply_bytes));
        }
        out.version = entry.version;
        let start = out.len();
        let server = &*self.server;
        let client = &mut self.client;
        let principal = &mut self.principal;
        let mut finish = Finish {
            out,
            node,
            server,
            client,
            principal,
            is_large,
            has_failed: false,
            must_close: false,
        };
        let written = match entry.work {
            Work::Ready(reply) => {
                finish.out.encoded(&reply);
                Ok(())
            }
            Work::Late(late) => {
                late(&mut finish);
                Ok(())
            }
            Work::One(render, Some(Ok(reply))) => render(&reply, &mut finish),
            Work::One(_, Some(Err(error))) => Err(ErrorReply::from(&error)),
            Work::One(_, None) => Ok(()),
            Work::Job(job, _) => job.reply(&mut finish),
        };
        let has_failed = finish.has_failed || written.is_err();
        let must_close = finish.must_close
            || written.as_ref().is_err_and(|error| server.isolation.closes_after(error));
        if let Err(mut error) = written {
            if server.is_cluster() {
                error = redirect::for_cluster_clients(
                    error,
                    entry.trace.and_then(|trace| trace.slot),
                    &finish,
                );
            }
            server.meters.error(error.code);
            out.error(error.code, &error.text);
        }
        let reply_bytes = out.len().saturating_sub(start);
        if entry.barrier {
            // HELLO may have waited for its login; nothing behind it has run yet.
            self.version = out.version;
        }
        if must_close {
            self.refuse_pipeline();
        }
        if entry.mute && is_large {
            self.aside = Encoder::default();
        } else if entry.mute {
            self.aside.buffer().clear();
        }
        if let Some(trace) = entry.trace {
            self.server.meters.looked_up(entry.lookups);
            let micros = node.now().mono.0.saturating_sub(trace.started.0);
            self.account(trace, Ending { micros, reply_bytes, has_failed }, true, node);
        }
        if let Some(tracking) = &mut self.client.tracking {
            tracking.note_reply(self.queue.replied(), entry.written);
        }
        if let Some(arrived) = entry.arrived {
            self.server.meters.pipeline(node.now().mono.since(arrived));
        }
    }
}
