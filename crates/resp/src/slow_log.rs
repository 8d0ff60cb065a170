//! SLOWLOG: the commands of this port that took long from their arrival to their reply.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Mutex;

use crate::arg::Arg;
use crate::call::{Call, Handled, Step};
use crate::clients::{Entry, lock};
use crate::error::ErrorReply;
use crate::words::Words;

const DEFAULT_COUNT: i64 = 10;
/// The most entries, whatever `slowlog-max-len` says. Each takes at most about 6 KiB.
const MAX_LEN: u64 = 10_000;
const MAX_NAME: usize = 128;

#[derive(Default)]
pub(crate) struct SlowLog(Mutex<State>);

#[derive(Default)]
struct State {
    /// The newest first.
    entries: VecDeque<SlowCommand>,
    next_id: u64,
}

struct SlowCommand {
    id: u64,
    at_ms: u64,
    micros: u64,
    words: Words,
    address: SocketAddr,
    client_name: Arg,
}

impl SlowLog {
    pub(crate) fn add(&self, words: Words, client: &Entry, at_ms: u64, micros: u64, max_len: u64) {
        let name = client.profile().name;
        let client_name = name.as_slice().get(..MAX_NAME).map(Arg::copy).unwrap_or(name);
        let State { entries, next_id } = &mut *lock(&self.0);
        entries.push_front(SlowCommand {
            id: *next_id,
            at_ms,
            micros,
            words,
            address: client.address,
            client_name,
        });
        entries.truncate(max_len.min(MAX_LEN) as usize);
        *next_id += 1;
    }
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
    let state = lock(&call.server.slow_log.0);
    let entries = state.entries.iter().take(usize::try_from(wanted).unwrap_or(usize::MAX));
    call.reply.array(entries.len());
    for slow in entries {
        let words = slow.words.visible_to(call.calls.principal.identity());
        call.reply.array(6);
        call.reply.count(slow.id);
        call.reply.count(slow.at_ms / 1000);
        call.reply.count(slow.micros);
        call.reply.array(words.len());
        words.iter().for_each(|word| call.reply.bulk(word));
        call.reply.bulk(slow.address.to_string().as_bytes());
        call.reply.bulk(slow.client_name.as_slice());
    }
    Ok(Step::Replied)
}

/// `SLOWLOG LEN`
pub(crate) fn len(call: &mut Call<'_, '_>) -> Handled {
    call.reply.count(lock(&call.server.slow_log.0).entries.len() as u64);
    Ok(Step::Replied)
}

/// `SLOWLOG RESET`
pub(crate) fn reset(call: &mut Call<'_, '_>) -> Handled {
    lock(&call.server.slow_log.0).entries.clear();
    call.simple("OK")
}
