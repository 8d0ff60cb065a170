//! EVAL and EVALSHA: resolves a script in the node's cache, so that the leader needs no cache.

use bytes::Bytes;
use kvorum_commands::{Plan, Spec, parse_integer};
use kvorum_core::Command;
use kvorum_node::NodeView;

use crate::deferred::Deferred;
use crate::error::ErrorReply;
use crate::script_cache;

/// Characters of a SHA-1 in hex.
const SHA_LEN: usize = 40;

/// Plans `EVAL script numkeys [key …] [arg …]`, EVALSHA or one of their `_RO` forms.
pub(crate) fn plan(
    spec: &Spec,
    mut args: Vec<Bytes>,
    max_value: usize,
    node: &dyn NodeView,
    deferred: Option<&mut Deferred>,
) -> Result<Plan, ErrorReply> {
    let [name, script, count, rest @ ..] = &mut *args else {
        return Err(ErrorReply::arity(spec.name));
    };
    let by_sha = spec.name.starts_with("evalsha");
    if by_sha && script.len() != SHA_LEN {
        return Err(no_script());
    }
    check_key_count(parse_integer(count).ok_or_else(ErrorReply::not_an_integer)?, rest.len())?;
    let source = if by_sha {
        *script = script.to_ascii_lowercase().into();
        let queued = deferred.and_then(|deferred| deferred.script(script));
        queued.or_else(|| node.script(script)).ok_or_else(no_script)?
    } else {
        kvorum_core::limits::check_value(script.len(), node.max_value())?;
        let sha = Bytes::from(kvorum_script::sha1(script));
        let source = std::mem::replace(script, sha.clone());
        if node.script(&sha).is_none() {
            script_cache::check(&source)?;
            match deferred {
                Some(deferred) => deferred.cache_script(sha, source.clone(), false),
                None => node.cache_script(sha, source.clone()),
            }
        }
        source
    };
    *name = if spec.name.ends_with("_ro") { "evalsha_ro" } else { "evalsha" }.into();
    Ok(Plan::command(Command { script: Some(source), ..spec.command(args, max_value)? }))
}

fn no_script() -> ErrorReply {
    ErrorReply::new("NOSCRIPT", "No matching script. Please use EVAL.")
}

/// Checks `numkeys` against the number of words after it.
pub(crate) fn check_key_count(count: i64, words: usize) -> Result<(), ErrorReply> {
    match usize::try_from(count) {
        Err(_) => Err(ErrorReply::err("Number of keys can't be negative")),
        Ok(count) if count > words => {
            Err(ErrorReply::err("Number of keys can't be greater than number of args"))
        }
        Ok(_) => Ok(()),
    }
}
