//! Writes what a client has not asked for: pub/sub messages, invalidations and the lines of MONITOR.

use bytes::Bytes;
use kvorum_auth::Privilege;
use kvorum_core::Frame;
use kvorum_node::NodeView;

use super::Session;
use crate::encoder::Version;
use crate::pushes::Push;
use crate::subscriptions::{Eviction, MIN_MAILBOX, begin_push};
use crate::tunables::Tunable;

/// The channel of invalidations in RESP2.
const INVALIDATIONS: &[u8] = b"__redis__:invalidate";

impl Session {
    pub(super) fn needs_delivery(&self) -> bool {
        let client = &self.client;
        client.subscriptions.needs_delivery()
            || client.tracking.is_some()
            || client.monitor.is_some()
            || client.entry.pushes.is_used()
    }

    /// Writes the messages that wait, as far as there is room.
    pub(super) fn deliver(&mut self, node: &dyn NodeView) {
        // A message must not land inside the reply to EXEC.
        if !self.needs_delivery() || self.closing || !self.client.rest_of_exec.is_empty() {
            return;
        }
        self.out.version = self.version;
        self.principal.renew();
        self.deliver_invalidations(node);
        let limit = self.budget.output_limit();
        let node_is_full = node.client_buffers_are_full();
        let delivered = self.client.subscriptions.deliver(
            &mut self.out,
            limit,
            &mut self.principal,
            node_is_full,
            &|origin| self.server.announces(origin, node),
        );
        let Err(eviction) = delivered.and_then(|()| self.deliver_pushes(node_is_full)) else {
            return;
        };
        let client = self.client.entry.address;
        match eviction {
            Eviction::Slow => {
                self.server.meters.slow_subscriber();
                tracing::warn!(
                    "disconnecting the subscriber {client}: it has too many unread messages, or has missed some"
                );
            }
            Eviction::Revoked => {
                tracing::info!("disconnecting the subscriber {client}: its permission was revoked");
            }
        }
        self.closing = true;
        self.aborted = true;
    }

    fn deliver_invalidations(&mut self, node: &dyn NodeView) {
        let is_full = self.output_is_full();
        let Some(tracking) = self.client.tracking.as_mut().filter(|_| !is_full) else { return };
        let max_keys = self.server.tunables.get(Tunable::TrackedKeys).unwrap_or(0);
        let redirect = tracking.options.redirect;
        for keys in
            tracking.take_messages(self.queue.replied(), max_keys, &mut self.principal, node)
        {
            if redirect == 0 {
                self.write_invalidation(keys);
            } else if let Some(target) = self.server.clients.get(redirect) {
                target.push(Push::Invalidate(keys, self.principal.name().to_owned()));
            } else if self.version == Version::Resp3 {
                begin_push(&mut self.out, "tracking-redir-broken", 2);
                self.out.count(redirect);
            }
        }
    }

    fn deliver_pushes(&mut self, node_is_full: bool) -> Result<(), Eviction> {
        let principal = &self.principal;
        let may_monitor = || {
            !principal.is_unauthenticated()
                && !principal.filter.denies("monitor")
                && Privilege::Admin.check(principal.identity(), "monitor").is_ok()
        };
        if self.client.monitor.is_some() && !may_monitor() {
            return Err(Eviction::Revoked);
        }
        while !self.output_is_full()
            && let Some(push) = self.client.entry.pushes.pop()
        {
            match push {
                Push::Invalidate(keys, user) => {
                    let is_own =
                        !self.principal.is_unauthenticated() && self.principal.name() == user;
                    self.write_invalidation(keys.filter(|_| is_own));
                }
                Push::Monitor(observed) if self.client.monitor.is_some() => {
                    self.out.simple(&observed.line(self.principal.identity()));
                }
                Push::Monitor(_) => {}
            }
        }
        match self.client.entry.pushes.backlog() {
            Some(bytes) if !node_is_full || bytes <= MIN_MAILBOX => Ok(()),
            _ => Err(Eviction::Slow),
        }
    }

    fn write_invalidation(&mut self, keys: Option<Vec<Bytes>>) {
        if self.version == Version::Resp3 {
            begin_push(&mut self.out, "invalidate", 2);
        } else if self.client.subscriptions.counts().any() {
            begin_push(&mut self.out, "message", 3);
            self.out.bulk(INVALIDATIONS);
        } else {
            // The client would take it for a reply.
            return;
        }
        self.out.frame(&keys.map_or(Frame::Null, Frame::bulks));
    }
}
