//! Sends Hello to a peer and reconnects with backoff: one task per entry of the peer list.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use kvorum_core::NodeId;
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::bootstrap::{Bootstrap, Contact};
use crate::announcement::Announcement;
use crate::inbox::{Arrival, Control, Inbox};
use crate::options::{Options, PeerAddress};
use crate::peer::{Links, connect, introduce};

/// The pauses between attempts: doubling from the first to the last.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// While this node does not serve yet, pauses stay short.
const EAGER_PAUSE: Duration = Duration::from_millis(500);

/// Maintains the connection to one peer.
pub(super) struct Connector {
    /// The place of the peer in the list of peers.
    index: usize,
    address: PeerAddress,
    /// This node's announcement, without its bootstrap state.
    ourselves: Announcement,
    bootstrap: Rc<RefCell<Bootstrap>>,
    links: Rc<Links>,
    inbox: Rc<Inbox>,
}

impl Connector {
    /// Starts the tasks that introduce this node to its peers and keep it connected.
    pub(super) fn spawn_all(
        options: &Options,
        ourselves: &Announcement,
        bootstrap: &Rc<RefCell<Bootstrap>>,
        links: &Rc<Links>,
        inbox: &Rc<Inbox>,
    ) {
        for (index, address) in options.peers.iter().cloned().enumerate() {
            if address.id == Some(options.id) {
                continue;
            }
            let connector = Connector {
                index,
                address,
                ourselves: ourselves.clone(),
                bootstrap: Rc::clone(bootstrap),
                links: Rc::clone(links),
                inbox: Rc::clone(inbox),
            };
            spawn_local(connector.run());
        }
    }

    /// Introduces this node until both serve, dials the peer if that is this node's part, and
    /// starts over when the connection is lost or a rebuild ends. Ends only if the peer is this
    /// node itself.
    async fn run(self) {
        let mut pause = Backoff::new();
        let mut peer = self.address.id;
        let mut warning = String::new();
        let mut announced = 0;
        loop {
            let rebuilds = self.bootstrap.borrow().rebuilds();
            let connected = announced == rebuilds && peer.is_some_and(|id| self.links.is_up(id));
            if connected {
                pause = Backoff::new();
                warning.clear();
            } else {
                match self.attempt().await {
                    Ok(Contact::Peer(id, _) | Contact::NameOnly(id)) => {
                        (peer, announced) = (Some(id), rebuilds);
                    }
                    Ok(Contact::Myself) => return,
                    Err(reason) if reason == warning => {}
                    Err(reason) => {
                        let PeerAddress { host, port, .. } = &self.address;
                        tracing::warn!("[GOSSIP] no connection to {host}:{port}: {reason}");
                        warning = reason;
                    }
                }
            }
            let wake_connector = peer.and_then(|id| self.links.connector_waker(id));
            let wait = pause.next(self.links.is_open());
            match wake_connector {
                // The loss of the connection or the end of a rebuild ends the wait.
                Some(wake_connector) if connected => wake_connector.notified().await,
                // News of the peer end the pause.
                Some(wake_connector) => {
                    if timeout(wait, wake_connector.notified()).await.is_ok() {
                        pause = Backoff::new();
                    }
                }
                None => tokio::time::sleep(wait).await,
            }
        }
    }

    async fn attempt(&self) -> Result<Contact, String> {
        let body = self.bootstrap.borrow().hello(self.index);
        let ours = Announcement { body, ..self.ourselves.clone() };
        let gate = self.address.id.and_then(|id| self.links.gate(id));
        let answer = introduce(&self.address, ours, self.links.guard(), gate).await?;
        let now = self.links.mono();
        let met = self.bootstrap.borrow_mut().answered(self.index, &answer, now);
        self.inbox.push(Arrival::Control(Control::HelloAnswered));
        if let Ok(Contact::Peer(id, process)) = met {
            self.links.introduced(id, process, &answer.name);
            // The node with the lower id dials, so that there is one connection; the other one
            // has knocked by its introduction.
            if self.links.node().dials(id) && self.links.is_open() && !self.links.is_up(id) {
                self.dial(id, answer.advertised.peer_port).await?;
            }
        }
        met
    }

    async fn dial(&self, id: NodeId, port: u16) -> Result<(), String> {
        connect(&self.links, id, &self.address.host, port).await
    }
}

/// Exponential backoff with jitter: each delay is drawn from the upper half of its range.
struct Backoff {
    next: Duration,
}

impl Backoff {
    const fn new() -> Backoff {
        Backoff { next: PAUSES.0 }
    }

    fn next(&mut self, open: bool) -> Duration {
        let longest = if open { PAUSES.1 } else { EAGER_PAUSE };
        let full = self.next.min(longest);
        self.next = (full * 2).min(PAUSES.1);
        let half = full / 2;
        let micros = u64::try_from(half.as_micros()).unwrap_or(u64::MAX).max(1);
        // Without randomness the pauses are merely regular.
        half + Duration::from_micros(crate::random::random().map_or(0, |number| number % micros))
    }
}
