//! SLOWLOG: this node's slow requests, from all protocols.

use kvorum_core::Verbs;
use kvorum_node::SlowRequest;

use crate::call::{Call, Handled, Step};
use crate::error::ErrorReply;

/// How many requests are told unless the client says otherwise.
const USUAL: i64 = 10;

/// Those since the last reset, the newest first.
fn since_reset(call: &Call<'_, '_>) -> Vec<SlowRequest> {
    let reset = call.server.slow_log_reset();
    let status = call.calls.node().status();
    status.activity.slow.iter().filter(|slow| slow.number > reset).cloned().collect()
}

/// `SLOWLOG GET [count]`
pub(crate) fn get(call: &mut Call<'_, '_>) -> Handled {
    let wanted = if call.args.len() > 2 { call.integer(2)? } else { USUAL };
    if call.args.len() > 3 {
        return Err(ErrorReply::syntax());
    }
    if wanted < -1 {
        return Err(ErrorReply::err("count should be greater than or equal to -1"));
    }
    let mut slow = since_reset(call);
    // -1 is as many as there are.
    slow.truncate(usize::try_from(wanted).unwrap_or(usize::MAX));
    call.reply.array(slow.len());
    for request in slow {
        // The name of a key is told to those who may list it.
        let key = std::iter::once(&*request.key_start);
        let may_list = call.calls.allow(request.keyspace, Verbs::SCAN, key);
        call.reply.array(6);
        call.reply.count(request.number);
        call.reply.count(request.at_ms / 1000);
        call.reply.count(u64::try_from(request.took.as_micros()).unwrap_or(u64::MAX));
        call.reply.array(2);
        call.reply.bulk(request.kind.as_bytes());
        call.reply.bulk(if may_list { &request.key_start } else { b"" });
        // Which client it was is not remembered.
        call.reply.bulk(b"");
        call.reply.bulk(b"");
    }
    Ok(Step::Replied)
}

/// `SLOWLOG LEN`
pub(crate) fn len(call: &mut Call<'_, '_>) -> Handled {
    let len = since_reset(call).len() as u64;
    call.reply.count(len);
    Ok(Step::Replied)
}

/// `SLOWLOG RESET`
pub(crate) fn reset(call: &mut Call<'_, '_>) -> Handled {
    let status = call.calls.node().status();
    let newest = status.activity.slow.first().map_or(0, |slow| slow.number);
    call.server.reset_slow_log(newest);
    call.simple("OK")
}
