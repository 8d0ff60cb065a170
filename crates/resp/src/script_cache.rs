//! SCRIPT: the script cache, which all nodes and gateways share.

use crate::call::{Call, Handled, Step};
use crate::confirmation::{broker, when_confirmed};
use crate::error::ErrorReply;

/// `SCRIPT LOAD source`
pub(crate) fn load(call: &mut Call<'_, '_>) -> Handled {
    let broker = broker(call)?;
    let source = call.value(2)?;
    let now = call.calls.now();
    call.calls.principal.charge(|| source.len(), now)?;
    let sha = kvorum_script::sha1(&source);
    if broker.script(sha.as_bytes()).is_none() {
        check(&source)?;
    }
    // A read-only user's scripts are evicted first, so that they do not push out those of others.
    let loaded = !call.calls.principal.is_read_only();
    if let Some(transaction) = &mut call.client.transaction {
        transaction.deferred.cache_script(sha.clone().into(), source, loaded);
        call.reply.bulk(sha.as_bytes());
        return Ok(Step::Replied);
    }
    broker.cache_script(sha.as_bytes(), &source, loaded, now);
    Ok(when_confirmed(call, &broker, move |finish| finish.out.bulk(sha.as_bytes())))
}

/// Fails unless a script compiles.
pub(crate) fn check(source: &[u8]) -> Result<(), ErrorReply> {
    kvorum_script::check(source)
        .map_err(|reply| ErrorReply::err(reply.strip_prefix("ERR ").unwrap_or(&reply).to_owned()))
}

/// `SCRIPT EXISTS sha [sha …]`
pub(crate) fn exists(call: &mut Call<'_, '_>) -> Handled {
    let broker = broker(call)?;
    let shas = call.args.get(2..).unwrap_or_default();
    call.reply.array(shas.len());
    for sha in shas {
        let sha = sha.as_slice().to_ascii_lowercase();
        let queued = call.client.transaction.as_ref().and_then(|open| open.deferred.script(&sha));
        call.reply.integer(queued.or_else(|| broker.script(&sha)).is_some().into());
    }
    Ok(Step::Replied)
}

/// `SCRIPT FLUSH [ASYNC | SYNC]`
pub(crate) fn flush(call: &mut Call<'_, '_>) -> Handled {
    match call.args_from(2) {
        [] => {}
        [word] if word.is("ASYNC") || word.is("SYNC") => {}
        _ => return Err(ErrorReply::err("SCRIPT FLUSH only support SYNC|ASYNC option")),
    }
    let broker = broker(call)?;
    broker.flush_scripts(call.calls.now());
    Ok(when_confirmed(call, &broker, |finish| finish.out.simple("OK")))
}

/// `SCRIPT SHOW sha`
pub(crate) fn show(call: &mut Call<'_, '_>) -> Handled {
    let source = call.calls.node().script(&call.arg(2).to_ascii_lowercase());
    call.reply.bulk(&source.ok_or_else(|| ErrorReply::new("NOSCRIPT", "No matching script."))?);
    Ok(Step::Replied)
}
