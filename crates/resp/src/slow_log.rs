//! SLOWLOG and COMMANDLOG: the commands of this port that took long from their arrival to their reply, or
//! were large. The slow log also has the slow gRPC and REST requests of its node.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use kvorum_core::{Identity, Verbs};
use kvorum_node::{NodeView, SlowCommand, SlowRequest};

use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::clients::{Entry, lock};
use crate::database::name_of;
use crate::error::ErrorReply;
use crate::server::Server;
use crate::tunables::Tunable;
use crate::words::Words;

const DEFAULT_COUNT: i64 = 10;
/// The most entries of a log, whatever its setting says. Each takes at most about 6 KiB.
const MAX_LEN: u64 = 10_000;
const MAX_NAME: usize = 128;

/// One of the three logs.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Slow,
    LargeRequest,
    LargeReply,
}

impl Kind {
    fn named(word: Option<&Arg>) -> Result<Kind, ErrorReply> {
        match word {
            Some(word) if word.is("slow") => Ok(Kind::Slow),
            Some(word) if word.is("large-request") => Ok(Kind::LargeRequest),
            Some(word) if word.is("large-reply") => Ok(Kind::LargeReply),
            _ => Err(ErrorReply::err(
                "type should be one of the following: slow, large-request, large-reply",
            )),
        }
    }

    /// The log that a subcommand is about. COMMANDLOG names it last.
    fn of(call: &Call<'_, '_>) -> Result<Kind, ErrorReply> {
        if is_slowlog(call) { Ok(Kind::Slow) } else { Kind::named(call.args.last()) }
    }

    /// Whether a command of so many microseconds or bytes belongs in it.
    pub(crate) fn takes(self, amount: u64, server: &Server) -> bool {
        let threshold = match self {
            Kind::Slow => Tunable::SlowLogMicros,
            Kind::LargeRequest => Tunable::LargeRequestBytes,
            Kind::LargeReply => Tunable::LargeReplyBytes,
        };
        server.tunables.get(threshold).is_some_and(|least| amount >= least)
    }
}

fn is_slowlog(call: &Call<'_, '_>) -> bool {
    call.command.top_name() == "slowlog"
}

#[derive(Default)]
pub(crate) struct SlowLog(Mutex<State>);

impl SlowLog {
    /// The `limit` newest commands, as `user` may see them.
    pub(crate) fn commands(&self, user: &Identity, limit: usize) -> Vec<SlowCommand> {
        let state = lock(&self.0);
        let commands = state.slow.entries.iter().filter_map(|entry| match &entry.subject {
            Subject::Command { words, address, client_name } => Some(SlowCommand {
                at_ms: entry.at_ms,
                took_us: entry.amount,
                keyspace: words.keyspace().to_owned(),
                words: words.logged_for(user),
                client: *address,
                client_name: String::from_utf8_lossy(client_name.as_slice()).into_owned(),
            }),
            Subject::Request(_) => None,
        });
        commands.take(limit).collect()
    }
}

#[derive(Default)]
struct State {
    slow: Log,
    large_requests: Log,
    large_replies: Log,
    /// The number of the node's newest slow request that has been seen.
    last_request: u64,
    /// The time of the last reset. The node lists a request up to a second after its answer.
    reset_ms: u64,
}

#[derive(Default)]
struct Log {
    /// The newest first.
    entries: VecDeque<SlowEntry>,
    next_id: u64,
}

struct SlowEntry {
    id: u64,
    at_ms: u64,
    /// Microseconds or bytes.
    amount: u64,
    subject: Subject,
}

enum Subject {
    Command { words: Words, address: SocketAddr, client_name: Arg },
    Request(SlowRequest),
}

impl State {
    const fn log(&mut self, kind: Kind) -> &mut Log {
        match kind {
            Kind::Slow => &mut self.slow,
            Kind::LargeRequest => &mut self.large_requests,
            Kind::LargeReply => &mut self.large_replies,
        }
    }

    fn push(&mut self, (kind, amount): (Kind, u64), subject: Subject, at_ms: u64, server: &Server) {
        let max_len = server.tunables.get(match kind {
            Kind::Slow => Tunable::SlowLogLen,
            Kind::LargeRequest => Tunable::LargeRequestLen,
            Kind::LargeReply => Tunable::LargeReplyLen,
        });
        let Log { entries, next_id } = self.log(kind);
        entries.push_front(SlowEntry { id: *next_id, at_ms, amount, subject });
        entries.truncate(max_len.unwrap_or(0).min(MAX_LEN) as usize);
        *next_id += 1;
    }
}

/// Locks the log, and adds the new slow requests of other protocols.
fn updated<'a>(server: &'a Server, node: &dyn NodeView) -> MutexGuard<'a, State> {
    let status = node.status();
    let mut log = lock(&server.slow_log.0);
    let seen = log.last_request;
    for request in status.activity.slow.iter().rev().filter(|request| request.number > seen) {
        log.last_request = request.number;
        let micros = u64::try_from(request.took.as_micros()).unwrap_or(u64::MAX);
        if !request.from_session && request.at_ms > log.reset_ms && Kind::Slow.takes(micros, server)
        {
            log.push(
                (Kind::Slow, micros),
                Subject::Request(request.clone()),
                request.at_ms,
                server,
            );
        }
    }
    log
}

pub(crate) fn add(
    measured: (Kind, u64),
    words: Words,
    client: &Entry,
    server: &Server,
    node: &dyn NodeView,
) {
    let name = client.profile().name;
    let client_name = name.as_slice().get(..MAX_NAME).map(Arg::copy).unwrap_or(name);
    let subject = Subject::Command { words, address: client.address, client_name };
    updated(server, node).push(measured, subject, node.now().wall_ms, server);
}

/// `SLOWLOG GET [count]` and `COMMANDLOG GET count type`
pub(crate) fn get(call: &mut Call<'_, '_>) -> Handled {
    let wanted = if call.args.len() > 2 { call.integer(2)? } else { DEFAULT_COUNT };
    if call.args.len() > 3 && is_slowlog(call) {
        return Err(ErrorReply::syntax());
    }
    if wanted < -1 {
        return Err(ErrorReply::err("count should be greater than or equal to -1"));
    }
    let kind = Kind::of(call)?;
    let mut state = updated(call.server, call.calls.node());
    let layout = call.calls.node().layout();
    let user = call.calls.principal.identity();
    let entries =
        state.log(kind).entries.iter().take(usize::try_from(wanted).unwrap_or(usize::MAX));
    call.reply.array(entries.len());
    for slow in entries {
        let (words, address, client_name) = match &slow.subject {
            Subject::Command { words, address, client_name } => {
                (words.logged_for(user), address.to_string(), client_name.as_slice())
            }
            Subject::Request(request) => {
                let keyspace = name_of(request.keyspace, layout.as_deref()).unwrap_or_default();
                let may_list = user.may(&keyspace, &request.key_start, Verbs::SCAN);
                let key = if may_list { request.key_start.clone() } else { Bytes::new() };
                let address = request.client.map(|ip| SocketAddr::new(ip, 0).to_string());
                (vec![Bytes::from(request.kind), key], address.unwrap_or_default(), &b""[..])
            }
        };
        call.reply.array(6);
        call.reply.count(slow.id);
        call.reply.count(slow.at_ms / 1000);
        call.reply.count(slow.amount);
        call.reply.array(words.len());
        words.iter().for_each(|word| call.reply.bulk(word));
        call.reply.bulk(address.as_bytes());
        call.reply.bulk(client_name);
    }
    Ok(Step::Replied)
}

/// `SLOWLOG LEN` and `COMMANDLOG LEN type`
pub(crate) fn len(call: &mut Call<'_, '_>) -> Handled {
    let len = updated(call.server, call.calls.node()).log(Kind::of(call)?).entries.len();
    call.reply.count(len as u64);
    Ok(Step::Replied)
}

/// `SLOWLOG RESET` and `COMMANDLOG RESET type`
pub(crate) fn reset(call: &mut Call<'_, '_>) -> Handled {
    let kind = Kind::of(call)?;
    let mut state = lock(&call.server.slow_log.0);
    state.log(kind).entries.clear();
    if matches!(kind, Kind::Slow) {
        state.reset_ms = call.calls.now().wall_ms;
    }
    drop(state);
    call.simple("OK")
}
