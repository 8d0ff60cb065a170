//! Sends Hello to a peer and reconnects with backoff: one task per member or seed address.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kvorum_cluster::bootstrap::{Greeting, Hello};
use kvorum_core::NodeId;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;

use super::bootstrap::{Contact, Discovery};
use crate::announcement::Announcement;
use crate::inbox::{Arrival, Control, Inbox};
use crate::options::{Advertised, Options, PeerAddress};
use crate::peer::{Links, connect, introduce};

/// The pauses between attempts: doubling from the first to the last. The last is half the default
/// `bootstrap_wait`, so an old copy of a single node is contacted before it serves.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// While this node does not serve yet, pauses stay short.
const EAGER_PAUSE: Duration = Duration::from_millis(500);
/// The most inquiries in flight. Each response carries the metadata.
const MAX_INQUIRIES: usize = 4;

/// The tasks that keep this node connected.
pub(super) struct Connectors {
    connector: Rc<Connector>,
    members: BTreeMap<NodeId, JoinHandle<()>>,
    fetch: Option<JoinHandle<()>>,
    /// The inquiries in flight, by the node id of the caller.
    inquiries: BTreeMap<NodeId, JoinHandle<()>>,
}

impl Connectors {
    /// Starts greeting the configured addresses whose nodes are unknown.
    pub(super) fn start(
        options: &Options,
        ourselves: &Announcement,
        bootstrap: &Rc<RefCell<Discovery>>,
        links: &Rc<Links>,
        inbox: &Rc<Inbox>,
    ) -> Connectors {
        let connector = Rc::new(Connector {
            ourselves: ourselves.clone(),
            bootstrap: Rc::clone(bootstrap),
            links: Rc::clone(links),
            inbox: Rc::clone(inbox),
        });
        for address in options.peers.iter().filter(|peer| peer.id.is_none()) {
            spawn_local(Rc::clone(&connector).discover(address.clone(), true));
        }
        // Members never dial a gateway, so its seeds remain its way back after all of them were replaced.
        for address in options.join.iter().filter(|_| options.gateway) {
            spawn_local(Rc::clone(&connector).discover(address.clone(), false));
        }
        for address in &options.probes {
            spawn_local(Rc::clone(&connector).probe(address.clone()));
        }
        Connectors { connector, members: BTreeMap::new(), fetch: None, inquiries: BTreeMap::new() }
    }

    /// Starts and stops tasks as nodes come and go.
    pub(super) fn follow(&mut self) {
        let contacts = self.connector.bootstrap.borrow().contacts();
        self.members.retain(|id, task| {
            if !contacts.contains(id) {
                task.abort();
            }
            contacts.contains(id)
        });
        for id in contacts {
            self.members
                .entry(id)
                .or_insert_with(|| spawn_local(Rc::clone(&self.connector).maintain(id)));
        }
    }

    /// Greets a node once, for the newer metadata in its response.
    pub(super) fn fetch_metadata(&mut self, from: &Advertised) {
        if self.fetch.as_ref().is_none_or(JoinHandle::is_finished) {
            let address = PeerAddress { id: None, host: from.host.clone(), port: from.grpc_port };
            let connector = Rc::clone(&self.connector);
            // After a failure, that node's next Hello brings it here again.
            self.fetch = Some(spawn_local(async move { drop(connector.greet(&address).await) }));
        }
    }

    /// Asks the sender of a Hello for its metadata, if this node may be in the place of one of its
    /// members. After a failure, its next Hello brings it here again.
    pub(super) fn inquire(&mut self, hello: &Hello, from: &Advertised) {
        let Some(greeting) = self.connector.bootstrap.borrow().inquiry(hello) else { return };
        self.inquiries.retain(|_, task| !task.is_finished());
        if self.inquiries.len() < MAX_INQUIRIES {
            self.inquiries.entry(hello.node).or_insert_with(|| {
                let address =
                    PeerAddress { id: None, host: from.host.clone(), port: from.grpc_port };
                spawn_local(Rc::clone(&self.connector).inquire(hello.clone(), greeting, address))
            });
        }
    }
}

/// The state that the tasks share.
struct Connector {
    /// This node's announcement, without its bootstrap state.
    ourselves: Announcement,
    bootstrap: Rc<RefCell<Discovery>>,
    links: Rc<Links>,
    inbox: Rc<Inbox>,
}

impl Connector {
    /// Greets an address while a member is not connected; with `once`, until it has answered.
    async fn discover(self: Rc<Self>, address: PeerAddress, once: bool) {
        let mut pause = Backoff::new();
        let mut warnings = Warnings::default();
        loop {
            if !self.links.is_open()
                || self.links.liveness().iter().any(|(_, peer)| !peer.connected)
            {
                match self.greet(&address).await {
                    Ok(_) if once => return,
                    Ok(_) => {}
                    Err(reason) => warnings.log(&address, reason),
                }
            }
            tokio::time::sleep(pause.next(self.links.is_open())).await;
        }
    }

    /// Greets an address for as long as this node knows no cluster.
    async fn probe(self: Rc<Self>, address: PeerAddress) {
        let mut pause = Backoff::new();
        while self.bootstrap.borrow().metadata().is_none() {
            // Nobody answers there before the first bootstrap.
            drop(self.greet(&address).await);
            tokio::time::sleep(pause.next(false)).await;
        }
    }

    async fn inquire(self: Rc<Self>, hello: Hello, greeting: Greeting, address: PeerAddress) {
        let ours = Announcement { body: greeting.encode(), ..self.ourselves.clone() };
        if let Ok(response) = introduce(&address, ours, self.links.guard(), None).await {
            let alias = self.bootstrap.borrow().possible_alias(&hello, &response);
            let is_alias = match alias {
                Some(alias) => self.leads_here(&alias).await,
                None => false,
            };
            self.bootstrap.borrow_mut().inquired(&hello, &response, is_alias, self.links.mono());
            self.inbox.push(Arrival::Control(Control::HelloAnswered));
        }
    }

    /// Whether this process itself answers at an address.
    async fn leads_here(&self, address: &PeerAddress) -> bool {
        let body = self.bootstrap.borrow().self_greeting().encode();
        let ours = Announcement { body, ..self.ourselves.clone() };
        let response = introduce(address, ours, self.links.guard(), None).await;
        response.is_ok_and(|response| self.bootstrap.borrow().is_own(&response))
    }

    /// Greets a node until both serve, dials it if that is this node's part, and starts over when the
    /// connection is lost or the membership record changes.
    async fn maintain(self: Rc<Self>, id: NodeId) {
        let mut pause = Backoff::new();
        let mut warnings = Warnings::default();
        let mut announced = 0;
        let mut failures = 0;
        loop {
            let revision = self.bootstrap.borrow().revision();
            let connected = announced == revision && self.links.is_up(id);
            let candidates = self.bootstrap.borrow().candidates(id);
            if connected {
                (pause, warnings) = (Backoff::new(), Warnings::default());
            } else if let Some(address) = candidates.get(failures % candidates.len().max(1)) {
                match self.attempt(id, address).await {
                    Ok(()) => announced = revision,
                    Err(reason) => {
                        failures += 1;
                        warnings.log(address, reason);
                    }
                }
            }
            let wait = pause.next(self.links.is_open());
            match self.links.connector_waker(id) {
                // The loss of the connection or a new membership record ends the wait.
                Some(waker) if connected => waker.notified().await,
                // News of the peer end the pause.
                Some(waker) => {
                    if timeout(wait, waker.notified()).await.is_ok() {
                        pause = Backoff::new();
                    }
                }
                None => tokio::time::sleep(wait).await,
            }
        }
    }

    async fn attempt(&self, id: NodeId, address: &PeerAddress) -> Result<(), String> {
        if self.bootstrap.borrow().is_provisional(id) {
            // This fetches the node's watermark. Only the next Hello moves it.
            self.greet(address).await?;
        }
        let (met, peer_port) = self.greet(address).await?;
        // The node with the lower id dials, so that there is one connection; the other one prompts it
        // by its Hello.
        let dials = self.links.node().dials(id) && self.links.is_open() && !self.links.is_up(id);
        match met {
            Contact::Peer(found, _) if found == id && dials => {
                connect(&self.links, id, &address.host, peer_port).await
            }
            Contact::Peer(found, _) | Contact::NameOnly(found) if found == id => Ok(()),
            _ => Err(format!("the node there is not node {id}")),
        }
    }

    /// Exchanges Hellos. Returns who answered, and its peer port.
    async fn greet(&self, address: &PeerAddress) -> Result<(Contact, u16), String> {
        let body = self.bootstrap.borrow().hello(address.id);
        let ours = Announcement { body, ..self.ourselves.clone() };
        let gate = address.id.and_then(|id| self.links.gate(id));
        let answer = introduce(address, ours, self.links.guard(), gate).await;
        let answer = answer.inspect_err(|_| self.bootstrap.borrow_mut().unanswered(address))?;
        let met = self.bootstrap.borrow_mut().answered(address, &answer, self.links.mono());
        self.inbox.push(Arrival::Control(Control::HelloAnswered));
        if let Ok(Contact::Peer(id, process)) = met {
            self.links.introduced(id, process, &answer.name);
            if address.id.is_none() {
                self.links.wake_connector(id);
            }
        }
        Ok((met?, answer.advertised.peer_port))
    }
}

/// The last failure at each address, which is not logged again.
#[derive(Default)]
struct Warnings(BTreeMap<String, String>);

impl Warnings {
    fn log(&mut self, address: &PeerAddress, reason: String) {
        let last = self.0.entry(address.to_string()).or_default();
        if *last != reason {
            tracing::warn!("[GOSSIP] no connection to {}:{}: {reason}", address.host, address.port);
            *last = reason;
        }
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
