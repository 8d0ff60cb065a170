//! Raises the feature level for the first command on collections, scripts or channels.
//!
//! **Invariant:** a request that is denied has not raised the level. A transaction therefore raises
//! it at EXEC. A command that can still be denied after the level has risen raises it only for a
//! user who has every permission.

use kvorum_core::format::COLLECTIONS_LEVEL;
use kvorum_core::{CHANNELS, Error, Outcome, Verbs};
use kvorum_node::NodeView;

use crate::call::Call;
use crate::error::ErrorReply;
use crate::principal::Principal;
use crate::table::Run;
use crate::transactions;

/// What a request needs of the feature level, in ascending order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LevelNeed {
    /// Every release understands it.
    #[default]
    None,
    /// It needs the level, and all its permissions are checked before that is raised.
    CheckedBefore,
    /// It needs the level, and can be denied afterwards.
    CheckedAfter,
}

/// Whether a command must wait for the feature level to be raised.
///
/// # Errors
/// The level could not be raised, or this request may not raise it.
pub(crate) fn must_wait(call: &mut Call<'_, '_>) -> Result<bool, ErrorReply> {
    let need = need_of(call);
    if need == LevelNeed::None || call.calls.has_collections()? {
        return Ok(false);
    }
    if call.command.name == "exec" {
        transactions::authorize_queued(call)?;
    }
    if need == LevelNeed::CheckedAfter
        && !is_unrestricted(call.calls.principal)
        && !is_new(call.calls.node())?
    {
        return Err(ErrorReply::err(format!(
            "this request needs feature level {COLLECTIONS_LEVEL}, and may not raise the level \
             because it could be denied afterwards; ask an administrator to run `kvorum cluster \
             upgrade`; nothing was executed"
        )));
    }
    Ok(true)
}

/// What an interpreted command needs.
pub(crate) fn need_of_interpreted(call: &Call<'_, '_>) -> LevelNeed {
    // The leader checks a script's calls, the keys behind SORT's patterns and a queued DBSIZE.
    let is_checked_by_leader = match call.command.name {
        "sort" | "sort_ro" => call.args_from(2).iter().any(|arg| arg.is("BY") || arg.is("GET")),
        "dbsize" => true,
        _ => call.command.is_script(),
    };
    if is_checked_by_leader { LevelNeed::CheckedAfter } else { LevelNeed::CheckedBefore }
}

/// What a command needs now; one that is only queued mostly needs nothing before EXEC.
fn need_of(call: &Call<'_, '_>) -> LevelNeed {
    let command = call.command;
    match &call.client.transaction {
        Some(transaction) if command.name == "exec" => {
            transaction.level_need(call.client.watched.len())
        }
        // Queuing a script sends it to the other nodes, and its transaction may be denied later.
        Some(_) if command.is_script() && call.is_strong() => LevelNeed::CheckedAfter,
        // These run at once.
        Some(_) if command.uses_broker && transactions::is_said_at_once(command) => {
            LevelNeed::CheckedAfter
        }
        Some(_) => LevelNeed::None,
        None if command.is_interpreted() && matches!(command.run, Run::Strong) => {
            if call.is_strong() { need_of_interpreted(call) } else { LevelNeed::None }
        }
        None if command.uses_broker => LevelNeed::CheckedBefore,
        None => LevelNeed::None,
    }
}

/// Whether nothing can be denied to the user.
fn is_unrestricted(principal: &Principal) -> bool {
    let has_all = |keyspace| principal.identity().may(keyspace, b"", Verbs::ALL);
    has_all("*") && has_all(CHANNELS) && !principal.filter.has_rules()
}

/// Whether the cluster has just been founded, and reaches the level anyway: every node has reported that
/// it was never on an older release.
///
/// # Errors
/// [`Error::NotServing`] while this node cannot tell.
fn is_new(node: &dyn NodeView) -> Outcome<bool> {
    let unknown =
        || Error::NotServing("it is waiting to learn the feature level of its cluster".into());
    let state = node.cluster().ok_or_else(unknown)?;
    let reports = &state.view.reports;
    if reports.values().any(|report| report.initial_level < COLLECTIONS_LEVEL) {
        return Ok(false);
    }
    let nodes = &state.metadata.nodes;
    if nodes.keys().all(|node| reports.contains_key(node)) {
        return Ok(true);
    }
    // A node's first report records the id of its log, so without one the cluster may still be starting.
    if nodes.values().any(|record| record.info.log_id == 0) { Err(unknown()) } else { Ok(false) }
}
