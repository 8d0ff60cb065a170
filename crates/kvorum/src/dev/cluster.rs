//! Lifecycle of a local cluster: start, wait for readiness, supervise, stop.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::command::Resize;
use super::console::{Console, Controls};
use super::members::node_dir;
use super::plan::Plan;
use super::process::{Channels, Event, NodePlan, RunState, supervise};
use super::reporter::{Ready, Reporter};
use super::restart::{Next, Restarts, Termination};
use super::{drain, probe};
use crate::exit::{Exit, Refused};

/// How long all nodes together may take until they serve for the first time.
const READY_LIMIT: Duration = Duration::from_secs(60);
/// How long nodes that serve may take until each is connected to all others.
const CONNECTED_LIMIT: Duration = Duration::from_secs(5);
/// Events wait here while one is being said.
const EVENTS: usize = 64;

/// Runs the cluster until a signal stops it; nothing is left running afterwards.
pub async fn run(mut plan: Plan, restart: bool, reporter: Reporter) -> anyhow::Result<Exit> {
    let mut signals = Signals::new().context("cannot listen for signals")?;
    let (events_tx, events) = mpsc::channel(EVENTS);
    let (orders, orders_rx) = watch::channel(RunState::Run);
    reporter.starting(&plan.cluster, &plan.regions());
    let mut tasks = JoinSet::new();
    let mut controls = Controls::default();
    let launcher = Launcher { restart, orders: orders_rx, events: events_tx };
    for node in &plan.nodes {
        tasks.spawn(launcher.supervise(node.clone(), &mut controls));
    }
    // Without a console no node is added, and the events end with the last node.
    let launcher = plan.console.then_some(launcher);
    let console = plan.console.then(|| Console::open(controls, reporter)).transpose();
    let console = console.context("cannot read commands")?;

    let mut watcher = Watcher {
        plan: &mut plan,
        tasks: &mut tasks,
        launcher,
        joining: BTreeSet::new(),
        events,
        console,
        reporter,
    };
    let result = tokio::select! {
        result = watcher.watch() => result,
        () = signals.next() => Ok(Exit::Ok),
    };
    reporter.stopping();
    orders.send_replace(RunState::Stop);
    // Reports nobody reads any more must not keep a node's task from ending.
    drop(watcher);
    let stopped = async { while tasks.join_next().await.is_some() {} };
    let mut stopped = pin!(stopped);
    tokio::select! {
        () = &mut stopped => {}
        () = signals.next() => {
            orders.send_replace(RunState::Kill);
            stopped.await;
        }
    }
    reporter.stopped();
    result
}

/// Creates the supervisors of nodes.
struct Launcher {
    restart: bool,
    orders: watch::Receiver<RunState>,
    events: mpsc::Sender<Event>,
}

impl Launcher {
    fn supervise(
        &self,
        node: NodePlan,
        controls: &mut Controls,
    ) -> impl Future<Output = ()> + use<> {
        let (deeds, cuts) = controls.add(&node);
        let channels = Channels { orders: self.orders.clone(), deeds, cuts };
        supervise(node, Restarts::new(self.restart), self.events.clone(), channels)
    }
}

/// Reports node events and keeps the discovery file up to date.
struct Watcher<'a> {
    plan: &'a mut Plan,
    tasks: &'a mut JoinSet<()>,
    launcher: Option<Launcher>,
    /// Added nodes that have not served yet.
    joining: BTreeSet<u32>,
    events: mpsc::Receiver<Event>,
    console: Option<Console>,
    reporter: Reporter,
}

impl Watcher<'_> {
    /// Waits until all nodes serve and then watches them. Returns only if the cluster cannot be
    /// started, or when every node stays down.
    async fn watch(&mut self) -> anyhow::Result<Exit> {
        let began = Instant::now();
        let mut waiting: BTreeSet<u32> =
            self.plan.cluster.nodes.iter().map(|node| node.id).collect();
        match timeout(READY_LIMIT, self.first_readiness(&mut waiting)).await {
            Ok(result) => result?,
            Err(_) => bail!(
                "{} did not become ready within {} s; see the logs in {}",
                names(&waiting),
                READY_LIMIT.as_secs(),
                self.plan.log_dir.display()
            ),
        }
        // A cluster that serves is of use even if this does not come about: `kvorum status` tells.
        let _ = timeout(CONNECTED_LIMIT, self.first_connections()).await;
        self.publish()?;
        let showcase = self.plan.create_showcase().await.unwrap_or_else(|error| {
            let complaint = format!("cannot create the keyspaces of --regions: {error:#}");
            self.reporter.answer(&Err(complaint));
            false
        });
        self.reporter.ready(&Ready {
            cluster: &self.plan.cluster,
            regions: &self.plan.regions(),
            log_dir: &self.plan.log_dir,
            took: began.elapsed(),
            console: self.console.is_some(),
            showcase,
        });
        loop {
            tokio::select! {
                event = self.events.recv() => match event {
                    Some(event) => self.tell(event)?,
                    None => bail!("no node is left running"),
                },
                line = line(&mut self.console) => match (line, &mut self.console) {
                    (Some(line), Some(console)) => match console.obey(&line, &self.plan.regions()).await {
                        Some(Resize::Add(region)) => self.add(region),
                        Some(Resize::Drain(id)) => {
                            tokio::spawn(drain::run(self.plan.cluster.clone(), id, self.reporter));
                        }
                        None => {}
                    },
                    _ => return Ok(Exit::Ok),
                },
            }
        }
    }

    fn add(&mut self, region: Option<&str>) {
        let (Some(launcher), Some(console)) = (&self.launcher, &mut self.console) else { return };
        let added = self.plan.add(region).map(|node| {
            let id = node.id;
            let regions = self.plan.regions();
            let region = regions.of(id);
            console.controls().share_cuts(id, &regions.nodes_in(region.unwrap_or_default()));
            self.joining.insert(id);
            self.tasks.spawn(launcher.supervise(node, console.controls()));
            let place = region.map_or_else(String::new, |name| format!(" in region {name}"));
            format!("node {id} is joining{place}")
        });
        self.reporter.answer(&added.map_err(|error| format!("cannot add a node: {error:#}")));
    }

    fn remove(&mut self, node: u32) -> anyhow::Result<()> {
        self.plan.remove(node)?;
        if let Some(console) = &mut self.console {
            console.controls().remove(node);
        }
        self.publish()?;
        self.reporter.left(node, "removed");
        Ok(())
    }

    /// Says what has happened to a node of a cluster that serves.
    fn tell(&mut self, event: Event) -> anyhow::Result<()> {
        self.note(&event)?;
        match event {
            Event::Serving { node } if self.joining.contains(&node) => {
                self.joining.remove(&node);
                if let Some(local) = self.plan.cluster.nodes.iter().find(|local| local.id == node) {
                    self.reporter.added(local);
                }
            }
            Event::Died { node, .. } if self.was_removed(node) => {
                self.remove(node)?;
            }
            Event::Serving { node } => self.reporter.back(node, self.pid(node)),
            Event::Died { node, death, next, tail, .. } => {
                self.reporter.died(node, death, next, &tail);
            }
            Event::Started { .. } => {}
            Event::Failed { node, error } => {
                bail!("cannot start the process of node {node}: {error}");
            }
        }
        Ok(())
    }

    /// Waits until every node sees all others. A node serves as soon as it has met a majority; who
    /// asks it for `ALL`, or who is there, would else get the answer of an instant.
    async fn first_connections(&self) {
        let nodes = &self.plan.nodes;
        let members = nodes.iter().filter(|node| !node.gateway).count();
        for node in nodes {
            probe::until_connected(&node.http, members).await;
        }
    }

    async fn first_readiness(&mut self, waiting: &mut BTreeSet<u32>) -> anyhow::Result<()> {
        while !waiting.is_empty() {
            let Some(event) = self.events.recv().await else { bail!("no node is left running") };
            self.note(&event)?;
            match event {
                Event::Started { .. } => {}
                Event::Serving { node } => {
                    waiting.remove(&node);
                }
                Event::Died { node, .. } if self.was_removed(node) => {
                    waiting.remove(&node);
                    self.remove(node)?;
                }
                Event::Died { node, death, next, hopeless, tail } => {
                    waiting.insert(node);
                    if hopeless || next == Next::StayDown {
                        return Err(failed_start(node, death, &tail));
                    }
                    self.reporter.died(node, death, next, &tail);
                }
                Event::Failed { node, error } => {
                    bail!("cannot start the process of node {node}: {error}");
                }
            }
        }
        Ok(())
    }

    /// Keeps process ids up to date, and what the console knows.
    fn note(&mut self, event: &Event) -> anyhow::Result<()> {
        if let Some(console) = &mut self.console {
            console.note(event);
        }
        let (node, pid) = match *event {
            Event::Started { node, pid } => (node, Some(pid)),
            Event::Died { node, .. } | Event::Failed { node, .. } => (node, None),
            Event::Serving { .. } => return Ok(()),
        };
        if let Some(local) = self.plan.cluster.nodes.iter_mut().find(|local| local.id == node) {
            local.pid = pid;
        }
        self.publish()
    }

    fn publish(&self) -> anyhow::Result<()> {
        self.plan
            .claim
            .publish(&self.plan.cluster)
            .context("cannot write the cluster's description")
    }

    /// Whether a node that has exited is no longer a member.
    fn was_removed(&self, node: u32) -> bool {
        kvorum_node::is_removed(&node_dir(&self.plan.cluster.data_dir, node))
    }

    fn pid(&self, node: u32) -> Option<u32> {
        self.plan.cluster.nodes.iter().find(|local| local.id == node)?.pid
    }
}

/// The next line that somebody types, where there is a console; nothing when the input has ended.
async fn line(console: &mut Option<Console>) -> Option<String> {
    match console {
        Some(console) => console.line().await,
        None => std::future::pending().await,
    }
}

/// What is told when the cluster cannot be started. A node that refused has said why in one
/// sentence, its last.
fn failed_start(node: u32, death: Termination, tail: &[String]) -> anyhow::Error {
    let words: String = tail.iter().map(|line| format!("\n    {line}")).collect();
    match death {
        Termination::Exited(code) if code == i32::from(Exit::Refused.code()) => {
            Refused::because(format!("node {node} refuses to start:{words}")).into()
        }
        Termination::Exited(code) => {
            anyhow::anyhow!("node {node} ended with exit code {code} before it was ready:{words}")
        }
        Termination::Killed(signal) => {
            anyhow::anyhow!("node {node} was killed by signal {signal} before it was ready:{words}")
        }
    }
}

fn names(nodes: &BTreeSet<u32>) -> String {
    let ids: Vec<String> = nodes.iter().map(u32::to_string).collect();
    format!("node {}", ids.join(" and node "))
}

/// The termination signals: SIGINT, SIGTERM and SIGHUP.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Signals> {
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hangup.recv() => {}
        }
    }
}
