//! SLOWLOG: the commands of this port that took long from their arrival to their reply, and the
//! slow gRPC and REST requests of its node.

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
/// The most entries, whatever `slowlog-max-len` says. Each takes at most about 6 KiB.
const MAX_LEN: u64 = 10_000;
const MAX_NAME: usize = 128;

#[derive(Default)]
pub(crate) struct SlowLog(Mutex<State>);

impl SlowLog {
    /// The `limit` newest commands, as `user` may see them.
    pub(crate) fn commands(&self, user: &Identity, limit: usize) -> Vec<SlowCommand> {
        let state = lock(&self.0);
        let commands = state.entries.iter().filter_map(|entry| match &entry.subject {
            Subject::Command { words, address, client_name } => Some(SlowCommand {
                at_ms: entry.at_ms,
                took_us: entry.micros,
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
    /// The newest first.
    entries: VecDeque<SlowEntry>,
    next_id: u64,
    /// The number of the node's newest slow request that has been seen.
    last_request: u64,
    /// The time of the last reset. The node lists a request up to a second after its answer.
    reset_ms: u64,
}

struct SlowEntry {
    id: u64,
    at_ms: u64,
    micros: u64,
    subject: Subject,
}

enum Subject {
    Command { words: Words, address: SocketAddr, client_name: Arg },
    Request(SlowRequest),
}

impl State {
    fn push(&mut self, subject: Subject, at_ms: u64, micros: u64, server: &Server) {
        let max_len = server.tunables.get(Tunable::SlowLogLen).unwrap_or(0);
        self.entries.push_front(SlowEntry { id: self.next_id, at_ms, micros, subject });
        self.entries.truncate(max_len.min(MAX_LEN) as usize);
        self.next_id += 1;
    }
}

/// Locks the log, and adds the new slow requests of other protocols.
fn updated<'a>(server: &'a Server, node: &dyn NodeView) -> MutexGuard<'a, State> {
    let status = node.status();
    let threshold = server.tunables.get(Tunable::SlowLogMicros);
    let mut log = lock(&server.slow_log.0);
    let seen = log.last_request;
    for request in status.activity.slow.iter().rev().filter(|request| request.number > seen) {
        log.last_request = request.number;
        let micros = u64::try_from(request.took.as_micros()).unwrap_or(u64::MAX);
        if !request.from_session
            && request.at_ms > log.reset_ms
            && threshold.is_some_and(|least| micros >= least)
        {
            log.push(Subject::Request(request.clone()), request.at_ms, micros, server);
        }
    }
    log
}

pub(crate) fn add(words: Words, client: &Entry, micros: u64, server: &Server, node: &dyn NodeView) {
    let name = client.profile().name;
    let client_name = name.as_slice().get(..MAX_NAME).map(Arg::copy).unwrap_or(name);
    let subject = Subject::Command { words, address: client.address, client_name };
    updated(server, node).push(subject, node.now().wall_ms, micros, server);
}

/// `SLOWLOG GET [count]`
pub(crate) fn get(call: &mut Call<'_, '_>) -> Handled {
    let wanted = if call.args.len() > 2 { call.integer(2)? } else { DEFAULT_COUNT };
    if call.args.len() > 3 {
        return Err(ErrorReply::syntax());
    }
    if wanted < -1 {
        return Err(ErrorReply::err("count should be greater than or equal to -1"));
    }
    let state = updated(call.server, call.calls.node());
    let layout = call.calls.node().layout();
    let user = call.calls.principal.identity();
    let entries = state.entries.iter().take(usize::try_from(wanted).unwrap_or(usize::MAX));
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
        call.reply.count(slow.micros);
        call.reply.array(words.len());
        words.iter().for_each(|word| call.reply.bulk(word));
        call.reply.bulk(address.as_bytes());
        call.reply.bulk(client_name);
    }
    Ok(Step::Replied)
}

/// `SLOWLOG LEN`
pub(crate) fn len(call: &mut Call<'_, '_>) -> Handled {
    let len = updated(call.server, call.calls.node()).entries.len();
    call.reply.count(len as u64);
    Ok(Step::Replied)
}

/// `SLOWLOG RESET`
pub(crate) fn reset(call: &mut Call<'_, '_>) -> Handled {
    let mut log = lock(&call.server.slow_log.0);
    log.entries.clear();
    log.reset_ms = call.calls.now().wall_ms;
    drop(log);
    call.simple("OK")
}
