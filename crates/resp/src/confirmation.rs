//! Replies that wait until other nodes, gateways or connections know what a command did.

use std::sync::Arc;
use std::task::{Wake, Waker};

use kvorum_core::{Error, Outcome, Reply, limits};
use kvorum_node::Broker;
use tokio::sync::{Notify, oneshot};

use crate::call::{Call, Step};
use crate::encoder::Encoder;
use crate::error::ErrorReply;
use crate::queue::{Calls, Finish, Job};

/// The broker of a command's port.
pub(crate) fn broker(call: &Call<'_, '_>) -> Result<Broker, ErrorReply> {
    call.server
        .broker(call.calls.node().broker())
        .cloned()
        .ok_or_else(|| Error::NotServing("it has no broker".into()).into())
}

/// Runs `reply` once the peers have confirmed. Later commands wait for it.
pub(crate) fn when_confirmed(
    call: &mut Call<'_, '_>,
    broker: &Broker,
    reply: impl FnOnce(&mut Finish<'_>) + 'static,
) -> Step {
    let confirmed = Signal::register(|waker| broker.confirm(waker));
    after([confirmed, None], call, reply)
}

/// As [`when_confirmed`], and if a new topic `notifies`, once later writes are sure to reach it.
pub(crate) fn when_subscribed(
    call: &mut Call<'_, '_>,
    broker: &Broker,
    notifies: bool,
    reply: impl FnOnce(&mut Finish<'_>) + 'static,
) -> Step {
    let confirmed = Signal::register(|waker| broker.confirm(waker));
    let followed = Signal::register(|waker| notifies && broker.await_notifier(waker));
    after([confirmed, followed], call, reply)
}

/// Writes `reply` once blocked connections have handled their interrupts. They may be on other threads, and a
/// push that overtook the end of their wait would be popped for them.
pub(crate) fn when_interrupted(
    call: &mut Call<'_, '_>,
    blocked: Vec<oneshot::Receiver<()>>,
    reply: impl FnOnce(&mut Encoder) + 'static,
) -> Step {
    if blocked.is_empty() {
        reply(call.reply);
        return Step::Replied;
    }
    call.calls.principal.offloaded_task = Some(Box::pin(async move {
        // A connection that is closing handles no interrupt.
        let deadline = tokio::time::Instant::now() + limits::DEFAULT_DEADLINE;
        for handled in blocked {
            let _ = tokio::time::timeout_at(deadline, handled).await;
        }
    }));
    Step::Barrier(Box::new(Deferred(move |finish: &mut Finish<'_>| reply(finish.out))))
}

fn after(
    signals: [Option<Arc<Signal>>; 2],
    call: &mut Call<'_, '_>,
    reply: impl FnOnce(&mut Finish<'_>) + 'static,
) -> Step {
    if signals.iter().all(Option::is_none) {
        return in_turn(reply);
    }
    call.calls.principal.offloaded_task = Some(Box::pin(async move {
        for signal in signals.into_iter().flatten() {
            signal.0.notified().await;
        }
    }));
    Step::Barrier(Box::new(Deferred(reply)))
}

/// Runs `reply` once the earlier commands have replied.
pub(crate) fn in_turn(reply: impl FnOnce(&mut Finish<'_>) + 'static) -> Step {
    Step::InTurn(Box::new(Deferred(reply)))
}

/// A waker that a task can await.
pub(crate) struct Signal(pub(crate) Notify);

impl Signal {
    /// A signal, if `waits` has kept its waker.
    fn register(waits: impl FnOnce(&Waker) -> bool) -> Option<Arc<Signal>> {
        let signal = Arc::new(Signal(Notify::new()));
        waits(&Waker::from(Arc::clone(&signal))).then_some(signal)
    }
}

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
