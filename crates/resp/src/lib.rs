//! The Redis front end (RESP2 and RESP3). Every node accepts every key, so any Redis client works.
//!
//! A [`session`] turns bytes into calls to the node and answers into bytes; it does no I/O and
//! knows no clock but the node's. What happens to a command, in order:
//!
//! 1. [`parser`] reads it, skipping what is too large, and [`dispatch`] finds its row in
//!    the [`table`];
//! 2. [`permission`] asks whether its user ([`principal`]) may run it, and on the cluster port
//!    [`redirect`] whether this node should;
//! 3. its handler ([`strings`], [`multi_key`], [`scan`], …) checks it and submits calls, or replies; or
//!    it has a [`plan`] from `kvorum_commands`, one transaction, which is submitted, repeated while
//!    it blocks ([`blocking`]) or, after MULTI, kept for EXEC ([`transactions`]);
//! 4. [`scheduler`] starts its calls when they cannot overtake earlier ones, and [`queue`] keeps it
//!    until they are answered and all commands before it have replied;
//! 5. [`encoder`] writes the reply.
//!
//! The plain GETs and SETs of an idle connection skip these steps as one [`packed`] batch.
//!
//! **Invariant:** replies leave in the order of the commands, whatever the order of the answers.
//!
//! **Invariant:** a connection's memory is bounded: the command being parsed by the largest value
//! plus slack, pending requests and unwritten replies by backpressure, and the [`backlog`] by the
//! node's budget for client buffers.
//!
//! **Invariant:** every error says whether anything was executed ([`error`] holds the table), or
//! is redis-server's own text for a command that is wrong in itself.

mod acl;
mod admin;
mod arg;
mod background;
mod backlog;
mod blocking;
mod call;
mod client;
mod client_filter;
mod client_list;
mod clients;
mod cluster;
mod cluster_settings;
mod confirmation;
mod connection;
mod control_plane;
mod cross_slot;
mod cursors;
mod database;
mod dbsize;
mod debug;
mod deferred;
mod dispatch;
mod encoder;
mod error;
mod eval;
mod flush;
mod flush_log;
mod functions;
#[cfg(test)]
mod fuzzing;
mod isolation;
mod latency;
mod memory;
mod meters;
mod monitor;
mod move_key;
mod pause;
mod pushes;
mod role;
mod sentinel;
mod since;
mod tracking;
mod transfer;
mod wait;
mod words;

mod import_mode;
mod info;
mod inline;
mod introspection;
mod login;
mod multi_key;
mod mutation;
mod notifications;
mod object;
mod packed;
mod parser;
mod permission;
mod plan;
mod postponed;
mod principal;
mod pubsub;
mod queue;
mod redirect;
mod reply_budget;
mod runner;
mod scan;
mod scheduler;
mod script_cache;
mod script_kill;
mod server;
mod session;
mod slot_set;
mod slow_log;
mod strings;
mod strong_only;
mod subscriptions;
mod table;
mod time_budget;
mod topology;
mod transactions;
mod tunables;
mod unassigned;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use kvorum_auth::{Authenticator, UserCertificate};
use kvorum_node::{Background, Protocol, Session};

pub use admin::is_cluster_setting;
pub use mutation::Mutation;
pub use runner::{CommandCall, CommandRunner, Subscription};

/// Its name in metrics, logs and traces.
pub const NAME: &str = "resp";

/// The Redis protocol for a listener on `port` (the number clients are told; it is not bound
/// here).
///
/// A recorder of metrics must be installed before: the handles of the counters are made once.
#[must_use]
pub fn protocol(port: u16, authenticator: Authenticator) -> impl Protocol {
    Resp::new(Arc::new(server::Server::new(port, server::Mode::Standalone, authenticator)))
}

/// The Redis protocol with a rule left out, if one is given.
#[cfg(feature = "mutations")]
#[must_use]
pub fn mutated_protocol(authenticator: Authenticator, mutation: Option<Mutation>) -> impl Protocol {
    let mut server = server::Server::new(0, server::Mode::Standalone, authenticator);
    server.mutation = mutation;
    Resp::new(Arc::new(server))
}

struct Resp {
    server: Arc<server::Server>,
}

impl Resp {
    /// After a change of users, blocked clients and subscribers check their permissions at once.
    fn new(server: Arc<server::Server>) -> Resp {
        let weak = Arc::downgrade(&server);
        server.authenticator.on_change(move || {
            let entries = weak.upgrade().map(|server| server.clients.list()).unwrap_or_default();
            entries.iter().for_each(|entry| entry.waker().wake());
        });
        Resp { server }
    }
}

impl Protocol for Resp {
    fn name(&self) -> &'static str {
        match self.server.mode {
            server::Mode::Standalone => NAME,
            server::Mode::Cluster => "resp_cluster",
            server::Mode::Sentinel => "resp_sentinel",
        }
    }

    fn refusal(&self) -> &'static [u8] {
        b"-ERR max number of clients reached\r\n"
    }

    fn refusal_count(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.server.meters.refusal_count)
    }

    fn open(&mut self, client: SocketAddr, user: Option<UserCertificate>) -> Box<dyn Session> {
        Box::new(session::Session::new(Arc::clone(&self.server), client, user))
    }

    fn background(&self) -> Option<Box<dyn Background>> {
        Some(Box::new(background::Duties::new(Arc::clone(&self.server))))
    }
}

#[cfg(test)]
mod tests;
