//! Drives the [`Background`] of a protocol.

use std::sync::Arc;
use std::task::{Wake, Waker};

use kvorum_shard::Broker;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::handle::Node;
use crate::protocol::{Background, Port};

struct Signal(Notify);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

pub(crate) async fn run(mut background: Box<dyn Background>, node: Node, broker: Broker) {
    let signal = Arc::new(Signal(Notify::new()));
    let waker = Waker::from(Arc::clone(&signal));
    let mut changes = node.metadata_changes();
    let mut running = JoinSet::new();
    let mut calls = Vec::new();
    let mut next_call = 0;
    loop {
        let pause = background.run(
            &mut Port::new(&node, &mut next_call, &mut calls),
            Some(&broker),
            &waker,
        );
        for (call, request) in calls.drain(..) {
            let node = node.clone();
            running.spawn_local(async move { (call, node.run(request).await) });
        }
        tokio::select! {
            Some(Ok((call, outcome))) = running.join_next() => {
                let port = &mut Port::new(&node, &mut next_call, &mut calls);
                background.complete(call, outcome, port);
            }
            Ok(()) = changes.changed() => {}
            () = signal.0.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}
