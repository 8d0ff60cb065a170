//! Replies that wait until the other nodes and gateways know what a command did to the broker.

use std::sync::Arc;
use std::task::{Wake, Waker};

use kvorum_core::{Error, Outcome, Reply};
use kvorum_node::{Broker, NodeView};
use tokio::sync::Notify;

use crate::call::{Call, Step};
use crate::error::ErrorReply;
use crate::queue::{Calls, Finish, Job};

/// The node's broker.
pub(crate) fn broker(node: &dyn NodeView) -> Result<Broker, ErrorReply> {
    node.broker().cloned().ok_or_else(|| Error::NotServing("it has no broker".into()).into())
}

/// Runs `reply` once the peers have confirmed. Later commands wait for it.
pub(crate) fn when_confirmed(
    call: &mut Call<'_, '_>,
    broker: &Broker,
    reply: impl FnOnce(&mut Finish<'_>) + 'static,
) -> Step {
    let signal = Arc::new(Signal(Notify::new()));
    if !broker.confirm(&Waker::from(Arc::clone(&signal))) {
        return in_turn(reply);
    }
    call.calls.principal.offloaded_task = Some(Box::pin(async move { signal.0.notified().await }));
    Step::Standalone(Box::new(Deferred(reply)))
}

/// Runs `reply` once the earlier commands have replied.
pub(crate) fn in_turn(reply: impl FnOnce(&mut Finish<'_>) + 'static) -> Step {
    Step::InTurn(Box::new(Deferred(reply)))
}

struct Signal(Notify);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

struct Deferred<F>(F);

impl<F: FnOnce(&mut Finish<'_>)> Job for Deferred<F> {
    fn answer(&mut self, _: u32, _: Outcome<Reply>, _: &mut Calls<'_, '_>) -> bool {
        true
    }

    fn reply(self: Box<Self>, finish: &mut Finish<'_>) -> Result<(), ErrorReply> {
        self.0(finish);
        Ok(())
    }
}
