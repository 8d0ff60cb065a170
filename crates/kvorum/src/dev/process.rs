//! Supervisor of one node's child process.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::{self, File};
use std::future;
use std::io;
use std::os::unix::fs::FileExt;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::{mpsc, watch};

use super::cuts::Cuts;
use super::probe::{self, Http};
use super::restart::{Next, Restarts, Termination};

/// How long a node may take to stop before it is killed.
const GRACE: Duration = Duration::from_secs(10);
/// How much of the end of a log is shown when a node dies.
const TAIL_BYTES: usize = 8 << 10;
const TAIL_LINES: usize = 10;

/// A node to be run.
#[derive(Clone, Debug)]
pub struct NodePlan {
    /// Its id.
    pub id: u32,
    /// The program, and the arguments after its name.
    pub program: PathBuf,
    /// The arguments.
    pub arguments: Vec<OsString>,
    /// Where its output goes.
    pub log: PathBuf,
    /// Its HTTP listener, asked whether the node is ready.
    pub http: Http,
    /// It reads from its standard input which nodes it is cut off from.
    pub cuttable: bool,
    /// It is a gateway.
    pub gateway: bool,
}

/// A lifecycle event of a node.
#[derive(Debug)]
pub enum Event {
    /// Its process was started.
    Started {
        /// The node.
        node: u32,
        /// The process.
        pid: u32,
    },
    /// It serves requests.
    Serving {
        /// The node.
        node: u32,
    },
    /// Its process ended without having been told to.
    Died {
        /// The node.
        node: u32,
        /// How.
        death: Termination,
        /// What happens now.
        next: Next,
        /// It never lives long.
        hopeless: bool,
        /// The last lines of its log.
        tail: Vec<String>,
    },
    /// Its process could not be started.
    Failed {
        /// The node.
        node: u32,
        /// Why.
        error: io::Error,
    },
}

/// The run state requested of all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunState {
    /// Run.
    Run,
    /// Stop, taking the time to do it properly.
    Stop,
    /// Stop at once.
    Kill,
}

/// A console action on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Its process is killed, and stays down.
    Kill,
    /// It is started again.
    Start,
    /// Its process is stopped as it is.
    Pause,
    /// Its process goes on.
    Resume,
}

/// The control channels of a running node.
#[derive(Debug)]
pub struct Channels {
    /// What all nodes are told.
    pub orders: watch::Receiver<RunState>,
    /// What is done to this one; closed if nobody will do anything.
    pub deeds: mpsc::Receiver<Action>,
    /// Between which nodes nothing gets through.
    pub cuts: watch::Receiver<Cuts>,
}

/// Runs a node until it is told to stop, reporting what happens. Returns when its process is gone.
pub async fn supervise(
    plan: NodePlan,
    mut restarts: Restarts,
    events: mpsc::Sender<Event>,
    channels: Channels,
) {
    let Channels { mut orders, mut deeds, cuts } = channels;
    let node = plan.id;
    loop {
        let started = Instant::now();
        let log_start = fs::metadata(&plan.log).map_or(0, |log| log.len());
        let mut child = match spawn(&plan) {
            Ok(child) => child,
            Err(error) => {
                let _ = events.send(Event::Failed { node, error }).await;
                return;
            }
        };
        // What it is told is written to it beside all else: one that is paused does not read.
        let telling = tell(child.stdin.take(), node, cuts.clone());
        let ended = tokio::select! {
            ended = live(&mut child, &plan, &events, &mut deeds) => ended,
            never = telling => match never {},
            () = ordered(&mut orders, RunState::Stop) => return end(child, orders).await,
        };
        let (death, next) = match ended {
            Ended::Alone(status) => {
                let death = death_of(status.ok());
                (death, restarts.after(death, started.elapsed()))
            }
            Ended::Killed => (Termination::Killed(Signal::KILL.as_raw()), Next::StayDown),
        };
        let tail = log_tail(&plan, log_start);
        let hopeless = restarts.hopeless();
        let _ = events.send(Event::Died { node, death, next, hopeless, tail }).await;
        let again = tokio::select! {
            again = again(next, &mut deeds) => again,
            () = ordered(&mut orders, RunState::Stop) => return,
        };
        if !again {
            return;
        }
    }
}

/// Starts the process, in a process group of its own: Ctrl-C reaches `dev` alone, which then
/// stops the nodes in order.
fn spawn(plan: &NodePlan) -> io::Result<Child> {
    let log = File::options().create(true).append(true).open(&plan.log)?;
    let mut command = Command::new(&plan.program);
    // What the user has exported for commands is not meant for nodes.
    for name in ["KVORUM_TLS_CA", "KVORUM_TLS_CERT", "KVORUM_TLS_KEY"] {
        command.env_remove(name);
    }
    command
        .args(&plan.arguments)
        .stdin(if plan.cuttable { Stdio::piped() } else { Stdio::null() })
        .stdout(log.try_clone()?)
        .stderr(log)
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
}

/// Why a process has ended.
enum Ended {
    /// Nobody here had a hand in it.
    Alone(io::Result<ExitStatus>),
    /// That is what was done to it.
    Killed,
}

/// Waits for the end of the process, and meanwhile reports when the node begins to serve and does to it
/// what shall be done.
async fn live(
    child: &mut Child,
    plan: &NodePlan,
    events: &mpsc::Sender<Event>,
    deeds: &mut mpsc::Receiver<Action>,
) -> Ended {
    let node = plan.id;
    if let Some(pid) = child.id() {
        let _ = events.send(Event::Started { node, pid }).await;
    }
    let serving = async {
        probe::until_ready(&plan.http).await;
        let _ = events.send(Event::Serving { node }).await;
        future::pending::<Infallible>().await
    };
    let mut serving = pin!(serving);
    loop {
        tokio::select! {
            status = child.wait() => return Ended::Alone(status),
            never = &mut serving => match never {},
            Some(action) = deeds.recv() => match action {
                Action::Kill => {
                    // It may be gone already, which is as good.
                    let _ = child.kill().await;
                    return Ended::Killed;
                }
                Action::Pause => send(child, Signal::STOP),
                Action::Resume => send(child, Signal::CONT),
                Action::Start => {}
            },
        }
    }
}

/// Tells a node which others it is cut off from: at first, and whenever that changes.
async fn tell(stdin: Option<ChildStdin>, node: u32, mut cuts: watch::Receiver<Cuts>) -> Infallible {
    if let Some(mut stdin) = stdin {
        loop {
            let others = cuts.borrow_and_update().of(node);
            let names: Vec<String> = others.iter().map(u32::to_string).collect();
            let line = format!("{}\n", names.join(" "));
            // A process that does not take it is about to end.
            if stdin.write_all(line.as_bytes()).await.is_err() || cuts.changed().await.is_err() {
                break;
            }
        }
    }
    future::pending().await
}

/// Waits until the node shall be started again; says whether that will ever be.
async fn again(next: Next, deeds: &mut mpsc::Receiver<Action>) -> bool {
    let told = async {
        while let Some(action) = deeds.recv().await {
            if action == Action::Start {
                return true;
            }
        }
        false
    };
    match next {
        Next::StayDown => told.await,
        Next::Restart(pause) => {
            tokio::select! {
                true = told => {}
                () = tokio::time::sleep(pause) => {}
            }
            true
        }
    }
}

fn send(child: &Child, signal: Signal) {
    let pid = child.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
    if let Some(pid) = pid {
        // It may be gone already, which is as good.
        let _ = rustix::process::kill_process(pid, signal);
    }
}

/// Stops the process: asks first, kills when it takes too long or timeout ends.
async fn end(mut child: Child, mut orders: watch::Receiver<RunState>) {
    send(&child, Signal::TERM);
    // One that is paused would not notice.
    send(&child, Signal::CONT);
    let ended = tokio::select! {
        _ = child.wait() => true,
        () = tokio::time::sleep(GRACE) => false,
        () = ordered(&mut orders, RunState::Kill) => false,
    };
    if !ended {
        let _ = child.kill().await;
    }
}

/// Returns once the order, or a stricter one, is given. Nobody left to give orders means stop.
async fn ordered(orders: &mut watch::Receiver<RunState>, order: RunState) {
    let _ = orders.wait_for(|given| *given >= order).await;
}

/// Waiting for a child of ours fails only if somebody else took its status.
fn death_of(status: Option<ExitStatus>) -> Termination {
    let code = status.and_then(|status| status.code());
    let signal = status.and_then(|status| status.signal());
    match (code, signal) {
        (None, Some(signal)) => Termination::Killed(signal),
        (code, _) => Termination::Exited(code.unwrap_or(-1)),
    }
}

/// The last lines of what was logged from `start` on, the length of the log at the process' start.
fn log_tail(plan: &NodePlan, start: u64) -> Vec<String> {
    let mut tail = vec![0; TAIL_BYTES];
    let read = File::open(&plan.log).and_then(|log| {
        let offset = start.max(log.metadata()?.len().saturating_sub(TAIL_BYTES as u64));
        log.read_at(&mut tail, offset)
    });
    tail.truncate(read.unwrap_or(0));
    last_lines(&String::from_utf8_lossy(&tail), TAIL_LINES)
}

fn last_lines(text: &str, count: usize) -> Vec<String> {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let first = lines.len().saturating_sub(count);
    lines.iter().skip(first).map(|line| (*line).to_owned()).collect()
}

#[cfg(test)]
mod tests;
