//! The setting `notify-keyspace-events`, which is cluster state, and the checks of subscriptions to
//! keyspace notifications.

use std::sync::{Arc, OnceLock};

use kvorum_control::Command;
use kvorum_core::{Keyspace, Mode, NotifyFlags, Outcome, Reply};
use kvorum_node::{Databases, NodeView, Topic};

use crate::call::{Call, Handled, Step};
use crate::error::{ErrorReply, layout_unknown};
use crate::queue::{Calls, Finish, Job};

/// The flags in force.
pub(crate) fn flags(node: &dyn NodeView) -> NotifyFlags {
    let cluster = node.cluster();
    cluster.map(|cluster| NotifyFlags::of(&cluster.metadata.settings)).unwrap_or_default()
}

/// Changes the flags in the whole cluster, and then runs `also` and replies.
pub(crate) fn set(
    call: &mut Call<'_, '_>,
    new: NotifyFlags,
    also: impl FnOnce(&mut Finish<'_>) + 'static,
) -> Handled {
    if call.client.transaction.is_some() {
        let name = NotifyFlags::SETTING;
        return Err(ErrorReply::err(format!("{name} cannot be changed inside a transaction")));
    }
    let node = call.calls.node();
    let layout = node.layout().ok_or_else(layout_unknown)?;
    let notifies = |one: &Keyspace| one.mode == Mode::Strong && one.database.is_some();
    if !new.is_empty() && !layout.keyspaces().iter().any(notifies) {
        return Err(not_strong("no strong keyspace has a database number"));
    }
    let command = Command::Set { name: NotifyFlags::SETTING.to_owned(), value: new.to_string() };
    let plan = node.administer(command, false);
    let outcome = Arc::new(OnceLock::new());
    let job = Change { outcome: Arc::clone(&outcome), also };
    let principal = &mut *call.calls.principal;
    principal.note_administration(&format!("set {} to '{new}'", NotifyFlags::SETTING));
    principal.offloaded_task = Some(Box::pin(async move {
        let result = plan.await.map(drop);
        outcome.get_or_init(|| result);
    }));
    Ok(Step::Barrier(Box::new(job)))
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

/// A CONFIG SET that waits for the control plane.
struct Change<F> {
    outcome: Arc<OnceLock<Outcome<()>>>,
    also: F,
}

impl<F: FnOnce(&mut Finish<'_>)> Job for Change<F> {
    fn answer(&mut self, _: u32, _: Outcome<Reply>, _: &mut Calls<'_, '_>) -> bool {
        true
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        self.outcome.get().cloned().ok_or_else(ErrorReply::incomplete)??;
        (self.also)(finish);
        finish.out.simple("OK");
        Ok(())
    }
}
