//! Lets the shard thread cancel the wait of a blocked client that has closed its connection, even if
//! the client's I/O thread is stalled.
//!
//! A push that arrives later, through another thread, must not be popped for that client.

#[cfg_attr(target_os = "linux", path = "hangups/epoll.rs")]
#[cfg_attr(not(target_os = "linux"), path = "hangups/unsupported.rs")]
mod poller;

use std::collections::BTreeMap;

use kvorum_core::{Action, Op, Request, Step, Txn};

pub(crate) use self::poller::Poller;
use crate::inbox::Arrival;
use crate::protocol::{CallId, ConnectionId};

/// A connection, with the number of its I/O thread.
pub(crate) type Client = (u8, ConnectionId);

/// Identifies a socket in the [`Poller`]. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Token(u64);

/// The watched clients that are blocked.
#[derive(Default)]
pub(crate) struct Waiters(BTreeMap<Token, Waiter>);

struct Waiter {
    client: Client,
    /// The request that ends the round; `None` once it is sent.
    cancellation: Option<Request>,
}

impl Waiters {
    /// Notes a call of a watched client. After a cancellation, neither another round nor a pipelined
    /// command may run, since they could pop what has been pushed since.
    pub(crate) fn admit(&mut self, token: Token, arrival: Arrival) -> Arrival {
        let Arrival::Call { thread, connection, call, ref request } = arrival else {
            return arrival;
        };
        if self.is_cancelled(token) {
            return Arrival::Cancelled { thread, connection, call };
        }
        if let cancellation @ Some(_) = cancellation(request) {
            self.0.insert(token, Waiter { client: (thread, connection), cancellation });
        }
        arrival
    }

    /// The call that ends the wait of a closed socket's client. Its answer goes to no connection.
    pub(crate) fn cancel(&mut self, token: Token) -> Option<(Client, Arrival)> {
        let waiter = self.0.get_mut(&token)?;
        let call = Arrival::Call {
            thread: waiter.client.0,
            connection: ConnectionId::default(),
            call: CallId(0),
            request: waiter.cancellation.take()?,
        };
        Some((waiter.client, call))
    }

    pub(crate) fn is_cancelled(&self, token: Token) -> bool {
        self.0.get(&token).is_some_and(|waiter| waiter.cancellation.is_none())
    }

    pub(crate) fn remove(&mut self, token: Token) {
        self.0.remove(&token);
    }
}

/// The request that ends a round of a blocking command.
fn cancellation(round: &Request) -> Option<Request> {
    let Op::Txn(txn) = &round.op else { return None };
    let waiter = txn.command()?.wait?.waiter;
    let key = txn.then.first()?.key.clone();
    let op = Op::Txn(Txn::always(Step::new(key, Action::Unblock(waiter))));
    Some(Request { op, consistency: None, ..round.clone() })
}
