//! Drives the cluster clock: exchanges its messages and delays requests while it is unconfirmed.

use kvorum_core::{NodeId, limits};
use kvorum_replication::Peers;

use super::Shard;
use crate::time::{ClockMessage, TimeBase};
use crate::turn::Turn;
use crate::wire::Envelope;

impl Shard {
    /// Converts system time to cluster time, in which replies state expiry.
    #[must_use]
    pub const fn time_base(&self) -> TimeBase {
        self.time.base()
    }

    /// Whether this process has learned cluster time.
    #[must_use]
    pub const fn is_clock_synchronized(&self) -> bool {
        self.time.is_synchronized()
    }

    /// Whether this node's system clock is known to be wrong.
    #[must_use]
    pub const fn is_clock_skewed(&self) -> bool {
        self.time.is_skewed()
    }

    /// How far the majority's clocks are ahead of this node's system clock, if that is known.
    #[must_use]
    pub fn clock_offset_ms(&self) -> Option<i64> {
        self.time.offset_ms()
    }

    /// Sends the probes that are due and submits the requests whose delay is over.
    pub(super) fn sync_clock(&mut self, turn: &mut Turn<'_>) {
        if self.time.tick() {
            let is_peer = |node: &NodeId| *node != self.options.me && self.links.is_up(*node);
            let peers: Vec<_> = self.time.nodes().iter().copied().filter(is_peer).collect();
            let probe = self.time.start_round(&peers, self.clock.latest(), &self.options);
            self.contacts.on_probe(self.time.system_now());
            for peer in peers {
                self.send_clock_message(peer, probe, turn);
            }
        }
        self.renew_local_lease();
        turn.now = self.time.now();
        for delayed in self.router.take_delayed(&self.time, turn.now.mono) {
            self.route(turn, |router, ctx| router.resubmit(delayed, ctx));
        }
    }

    fn renew_local_lease(&mut self) {
        let control = self.control.as_deref();
        let version = self.layout.version();
        self.contacts.confirm(|node| {
            control.is_none_or(|control| {
                control.version_of(node).is_some_and(|theirs| theirs <= version)
            })
        });
    }

    pub(super) fn on_clock_message(
        &mut self,
        from: NodeId,
        message: ClockMessage,
        turn: &mut Turn<'_>,
    ) {
        match message {
            ClockMessage::Probe { round, stepped, moved, hlc } => {
                let reading = self.time.reading();
                self.send_clock_message(from, ClockMessage::Reading { round, reading }, turn);
                if !self.is_member(from) {
                    return;
                }
                if moved {
                    self.time.hold_over();
                }
                if stepped {
                    self.time.on_peer_step(from);
                }
                // A hybrid clock stays ahead after cluster time has stepped back, and cannot be
                // lowered. Unless this one follows, it refuses all of that peer's writes.
                if hlc.wall_ms() > turn.now.wall_ms.saturating_add(limits::MAX_SKEW_MS) {
                    self.clock.observe(hlc);
                }
            }
            ClockMessage::Reading { round, reading } => {
                if let Some(round_trip) = self.time.on_reading(from, round, reading) {
                    self.pace.measured(from, round_trip);
                    self.contacts.on_answer(from);
                }
                turn.now = self.time.now();
            }
        }
    }

    fn send_clock_message(&mut self, to: NodeId, message: ClockMessage, turn: &mut Turn<'_>) {
        if self.links.takes_small_messages(to) {
            self.links.push(to, &Envelope::Clock(message), turn.out);
        }
    }
}
