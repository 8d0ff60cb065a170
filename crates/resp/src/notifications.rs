//! The setting `notify-keyspace-events`, which is cluster state, and the checks of subscriptions to
//! keyspace notifications.

use kvorum_core::{Keyspace, Mode, NotifyFlags};
use kvorum_node::{Databases, NodeView, Topic};

use crate::call::Call;
use crate::error::{ErrorReply, layout_unknown};

/// The flags in force.
pub(crate) fn flags(node: &dyn NodeView) -> NotifyFlags {
    let cluster = node.cluster();
    cluster.map(|cluster| NotifyFlags::of(&cluster.metadata.settings)).unwrap_or_default()
}

/// Checks that the flags can be changed to these.
pub(crate) fn check_change(call: &Call<'_, '_>, new: NotifyFlags) -> Result<(), ErrorReply> {
    let node = call.calls.node();
    let layout = node.layout().ok_or_else(layout_unknown)?;
    let notifies = |one: &Keyspace| one.mode == Mode::Strong && one.database.is_some();
    if !new.is_empty() && !layout.keyspaces().iter().any(notifies) {
        return Err(not_strong("no strong keyspace has a database number"));
    }
    Ok(())
}

/// While notifications are enabled, refuses a subscription to those of an eventual keyspace.
pub(crate) fn check_topic(topic: &Topic, node: &dyn NodeView) -> Result<(), ErrorReply> {
    if let Some(Databases::One(number)) = topic.databases()
        && let Some(layout) = node.layout()
        && layout.database(number).is_some_and(|keyspace| keyspace.mode == Mode::Eventual)
        && !flags(node).is_empty()
    {
        return Err(not_strong(&format!("database {number} is eventual")));
    }
    Ok(())
}

fn not_strong(why: &str) -> ErrorReply {
    let text =
        format!("keyspace notifications need a strong keyspace; {why}; nothing was executed");
    ErrorReply { code: "NOTSTRONG", text: text.into() }
}
