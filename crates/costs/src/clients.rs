//! Connections that feed bytes to the real RESP sessions of one node.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::BytesMut;
use kvorum_auth::Authenticator;
use kvorum_core::NodeId;
use kvorum_node::{CallId, Flow, Offload, Port, Protocol as _, Session};
use kvorum_replication::Ticket;
use kvorum_workloads::{Case, Operation};

use crate::Load;
use crate::callgrind::uncounted;
use crate::cluster::Cluster;

pub(crate) const CONNECTIONS: usize = 10;
/// No case needs nearly as many rounds.
pub(crate) const MAX_ROUNDS: usize = 100_000;

pub(crate) struct Clients {
    node: NodeId,
    connections: Vec<Connection>,
    /// The connection and the call of each request in flight.
    calls: BTreeMap<Ticket, (usize, CallId)>,
    tickets: u64,
}

struct Connection {
    session: Box<dyn Session>,
    next_call: u64,
    /// Each is sent once the one before is answered.
    pipelines: VecDeque<BytesMut>,
    /// The commands whose replies have not been checked.
    unchecked: usize,
    output: Vec<u8>,
}

impl Clients {
    pub(crate) fn connect(cluster: &Cluster, case: &Case) -> Result<Clients> {
        let mut protocol = kvorum_resp::protocol(0, Authenticator::open());
        let connect = |_| Connection {
            session: protocol.open(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), None),
            next_call: 0,
            pipelines: VecDeque::new(),
            unchecked: 0,
            output: Vec::new(),
        };
        let connections = (0..CONNECTIONS).map(connect).collect();
        let node = cluster.entry(case.is_on_leader)?;
        Ok(Clients { node, connections, calls: BTreeMap::new(), tickets: 0 })
    }

    /// Calls a session, takes its output and submits its requests.
    fn call(
        &mut self,
        at: usize,
        cluster: &mut Cluster,
        call: impl FnOnce(&mut dyn Session, &mut Port<'_>) -> Flow,
    ) -> Result<()> {
        let Connection { session, next_call, output, .. } =
            self.connections.get_mut(at).context("no such connection")?;
        let node = cluster.node_mut(self.node)?;
        let mut calls = Vec::new();
        let port = &mut Port::new(node, next_call, &mut calls);
        let mut flow = call(&mut **session, port);
        while flow == Flow::Continue && !session.output().is_empty() {
            uncounted(|| output.extend_from_slice(session.output()));
            session.output().clear();
            flow = session.written(port);
        }
        ensure!(flow == Flow::Continue, "a session has closed its connection");
        for (call, request) in calls {
            self.tickets += 1;
            uncounted(|| self.calls.insert(Ticket(self.tickets), (at, call)));
            node.submit(at, Ticket(self.tickets), request);
        }
        Ok(())
    }
}

impl Load for Clients {
    fn send(&mut self, operations: &[Operation], depth: usize) -> Result<()> {
        let mut pipelines = VecDeque::from_iter(operations.chunks(depth));
        while !pipelines.is_empty() {
            for connection in &mut self.connections {
                let Some(pipeline) = pipelines.pop_front() else { break };
                connection.unchecked += pipeline.iter().map(|one| one.commands).sum::<usize>();
                let bytes = pipeline.iter().flat_map(|one| &one.bytes).collect();
                connection.pipelines.push_back(bytes);
            }
        }
        Ok(())
    }

    fn finish(&mut self, cluster: &mut Cluster) -> Result<()> {
        for _ in 0..MAX_ROUNDS {
            let mut is_done = true;
            for at in 0..CONNECTIONS {
                let connection = self.connections.get_mut(at).context("no such connection")?;
                if let Some(offloaded) = connection.session.offloaded_task() {
                    ensure!(matches!(offloaded, Offload::Sleep(_)), "a command needs a runtime");
                    self.call(at, cluster, |session, port| session.offloaded_task_done(port))?;
                } else if connection.session.pending_bytes() == 0 {
                    let Some(mut input) = connection.pipelines.pop_front() else { continue };
                    self.call(at, cluster, |session, port| session.receive(&mut input, port))?;
                }
                is_done = false;
            }
            if is_done {
                return Ok(());
            }
            cluster.round()?;
            for (ticket, outcome) in std::mem::take(&mut cluster.replies) {
                let call = uncounted(|| self.calls.remove(&ticket));
                let (at, call) = call.context("a reply answers no call")?;
                self.call(at, cluster, |session, port| session.complete(call, outcome, port))?;
            }
        }
        bail!("some commands got no reply")
    }

    fn check_replies(&mut self) -> Result<()> {
        for connection in &mut self.connections {
            let output = std::mem::take(&mut connection.output);
            let mut rest = output.as_slice();
            let mut parser = redis::Parser::new();
            for _ in 0..std::mem::take(&mut connection.unchecked) {
                parser.parse_value(&mut rest)?.extract_error()?;
            }
        }
        Ok(())
    }
}
