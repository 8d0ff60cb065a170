//! The work of a port that belongs to no connection.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use kvorum_core::{Layout, Mono, Outcome, Reply};
use kvorum_node::{Background, Broker, CallId, Port};

use crate::isolation::{IsolationWatch, Reach};
use crate::sentinel::Announcer;
use crate::server::Server;
use crate::tracking::Follower;

const INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Duties {
    server: Arc<Server>,
    follower: Follower,
    announcer: Announcer,
    next_announcement: Mono,
    isolation: IsolationWatch,
    layout: Option<Arc<Layout>>,
}

impl Duties {
    pub(crate) fn new(server: Arc<Server>) -> Duties {
        let follower = Follower::new(Arc::clone(&server.tracker), server.mutation);
        Duties {
            server,
            follower,
            announcer: Announcer::default(),
            next_announcement: Mono(0),
            isolation: IsolationWatch::default(),
            layout: None,
        }
    }

    /// After a swap, restore or drop, cached values are void and blocked commands wait in the wrong place.
    fn follow_layout(&mut self, new: &Arc<Layout>) {
        let Some(old) =
            self.layout.replace(Arc::clone(new)).filter(|old| old.version() != new.version())
        else {
            return;
        };
        let is_unchanged = old.keyspaces().iter().filter(|one| !one.is_staging()).all(|one| {
            new.keyspace(one.id)
                .is_some_and(|now| now.name == one.name && now.database == one.database)
        });
        if !is_unchanged {
            self.server.tracker.invalidate_all();
            for entry in self.server.clients.list().iter().filter(|entry| entry.activity().blocked)
            {
                entry.waker().wake();
            }
        }
    }
}

impl Background for Duties {
    fn run(&mut self, port: &mut Port<'_>, broker: Option<&Broker>, waker: &Waker) -> Duration {
        let node = port.node();
        let now = node.now().mono;
        if let Some(layout) = node.layout() {
            self.isolation.run(&self.server, Reach::new(&node.status(), &layout), now);
            self.follow_layout(&layout);
            self.follower.run(&layout, port, waker);
        }
        self.server.tracker.send_repeats(now);
        if self.server.is_cluster() {
            self.server.functions.note_libraries(node);
        }
        if let Some(broker) = self
            .server
            .broker(broker)
            .filter(|_| !self.server.is_cluster() && self.next_announcement <= now)
        {
            self.next_announcement = now + INTERVAL / 2;
            self.announcer.run(&self.server, node, broker);
        }
        INTERVAL
    }

    fn complete(&mut self, call: CallId, outcome: Outcome<Reply>, port: &mut Port<'_>) {
        self.follower.complete(call, outcome, port);
    }
}
