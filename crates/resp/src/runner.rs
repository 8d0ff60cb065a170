//! Runs single data commands for another front end. Each gets a session of its own, so that
//! permissions, rate limits, logs and statistics are those of the Redis port.

mod subscription;

use std::cmp::Reverse;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_auth::{Authenticator, Author};
use kvorum_commands::blocking_timeout;
use kvorum_core::{Error, Executed, Identity, Outcome, Reply, Request};
use kvorum_node::{CommandFailure, Node, NodeView, Port, Protocol, Session as _, SlowCommand};

use crate::Resp;
use crate::arg::Arg;
use crate::dispatch::lookup;
use crate::error::{CODES, ErrorReply};
use crate::server::{Mode, Server};
use crate::session::Session;
use crate::table::Command;

pub use subscription::Subscription;

/// The longest reply, in bytes of RESP2.
const MAX_REPLY: usize = 4 << 20;

/// Runs commands with the state of a Redis port. Clones share it.
#[derive(Clone)]
pub struct CommandRunner {
    server: Arc<Server>,
    /// The Redis Cluster port, which has its own slow log.
    cluster: Option<Arc<Server>>,
}

/// A command of a user whom the caller has authenticated.
pub struct CommandCall {
    /// The user and its address, whose rate limit the caller has charged.
    pub author: Author,
    /// The name of the keyspace.
    pub keyspace: String,
    /// The name of the command and its arguments.
    pub words: Vec<Bytes>,
}

impl CommandRunner {
    /// The runner of a Redis port; see [`crate::protocol`].
    #[must_use]
    pub fn new(port: u16, authenticator: Authenticator) -> CommandRunner {
        CommandRunner {
            server: Arc::new(Server::new(port, Mode::Standalone, authenticator)),
            cluster: None,
        }
    }

    /// The protocol of that port.
    #[must_use]
    pub fn protocol(&self) -> Box<dyn Protocol> {
        Box::new(Resp::new(Arc::clone(&self.server)))
    }

    /// Adds the port for cluster-aware clients, which publishes a Redis Cluster topology and redirects.
    #[must_use]
    pub fn cluster_protocol(&mut self, port: u16) -> impl Protocol + use<> {
        let server = Arc::new(Server::new(port, Mode::Cluster, self.server.authenticator.clone()));
        self.cluster = Some(Arc::clone(&server));
        Resp::new(server)
    }

    /// The protocol of the port for Sentinel clients, which serves no data.
    #[must_use]
    pub fn sentinel_protocol(&self, port: u16) -> impl Protocol + use<> {
        Resp::new(Arc::new(Server::new(port, Mode::Sentinel, self.server.authenticator.clone())))
    }

    /// Lets the scripts that a node runs call `INFO`, which describes the Redis port.
    pub fn describe_to_scripts(&self, node: &Node) {
        let server = Arc::downgrade(&self.server);
        let weak = node.downgrade();
        let Some(broker) = node.broker() else { return };
        broker.describe_with(move |keyspace, sections| {
            let sections = Vec::from_iter(sections.iter().map(|section| &**section));
            Some(crate::info::describe(&*server.upgrade()?, &weak()?, keyspace, &sections))
        });
    }

    /// The `limit` newest slow commands of both ports, newest first, as `user` may see them.
    #[must_use]
    pub fn slow_commands(&self, user: &Identity, limit: usize) -> Vec<SlowCommand> {
        let ports = std::iter::once(&self.server).chain(&self.cluster);
        let mut commands: Vec<_> =
            ports.flat_map(|port| port.slow_log.commands(user, limit)).collect();
        commands.sort_by_key(|command| Reverse(command.at_ms));
        commands.truncate(limit);
        commands
    }

    /// An error as the Redis port reports it.
    #[must_use]
    pub fn failure(error: &Error) -> CommandFailure {
        let reply = ErrorReply::from(error);
        CommandFailure::new(reply.code, &reply.text, error.executed())
    }

    /// Runs a command and returns its reply in RESP2. `submit` gets authorized requests and answers
    /// them in order. Like every session, the future stays on one thread.
    ///
    /// # Errors
    /// The command's error reply, or the refusal of one that blocks or is no data command.
    pub async fn run<F: Future<Output = Vec<Outcome<Reply>>>>(
        &self,
        call: CommandCall,
        node: &dyn NodeView,
        submit: impl Fn(Vec<Request>) -> F,
    ) -> Result<Bytes, CommandFailure> {
        let CommandCall { author, keyspace, words } = call;
        let refused =
            |error: ErrorReply| CommandFailure::new(error.code, &error.text, Executed::No);
        let command = data_command(&words).map_err(refused)?;
        let address = SocketAddr::new(author.from.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), 0);
        let mut session = Session::new(Arc::clone(&self.server), address, None);
        let mut next_call = 0;
        let mut calls = Vec::new();
        let mut port = Port::new(node, &mut next_call, &mut calls);
        session
            .execute_as(author.identity, Some(&keyspace), &mut encode(words), &mut port)
            .map_err(refused)?;
        let mut executed = Executed::No;
        let mut is_evaluated = false;
        while session.output().is_empty() {
            if calls.is_empty() {
                let stalled = || CommandFailure::new("ERR", "the command gave no reply", executed);
                session.offloaded_task().ok_or_else(stalled)?.await;
                session.offloaded_task_done(&mut Port::new(node, &mut next_call, &mut calls));
                continue;
            }
            let (ids, requests): (Vec<_>, Vec<_>) = std::mem::take(&mut calls).into_iter().unzip();
            let writes = requests.iter().any(|request| request.op.is_write());
            for (id, outcome) in ids.into_iter().zip(submit(requests).await) {
                if writes && !outcome.as_ref().is_err_and(|error| error.executed() == Executed::No)
                {
                    executed = Executed::Unknown;
                }
                is_evaluated = matches!(outcome, Ok(Reply::Txn(_)));
                session.complete(id, outcome, &mut Port::new(node, &mut next_call, &mut calls));
            }
        }
        let reply = take_reply(&mut session, executed)?;
        let Some(line) = reply.strip_prefix(b"-") else { return Ok(reply) };
        let (code, mut text) = split_error(line);
        if command.is_script() && executed == Executed::Unknown {
            text = format!(
                "{}; a script keeps what it wrote before an error",
                text.trim_end_matches('.')
            );
        }
        // The leader undoes a command that ends in an error. But a script can write and then return
        // any error, and one request of several can fail alone.
        let is_undone = is_evaluated
            && next_call == 1
            && !command.is_script()
            && text != ErrorReply::incomplete().text;
        Err(CommandFailure::new(code, &text, if is_undone { Executed::No } else { executed }))
    }
}

impl fmt::Debug for CommandRunner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CommandRunner")
    }
}

/// The code and the text of an error line.
fn split_error(line: &[u8]) -> (&'static str, String) {
    let line = String::from_utf8_lossy(line);
    let line = line.trim_end();
    let (first, rest) = line.split_once(' ').unwrap_or_default();
    let known = CODES.into_iter().find(|code| *code == first);
    known.map_or_else(|| ("ERR", line.to_owned()), |code| (code, rest.to_owned()))
}

/// Finds a command that can run without a connection.
fn data_command(words: &[Bytes]) -> Result<&'static Command, ErrorReply> {
    let names: Vec<Arg> = words.iter().take(2).map(|word| Arg::copy(word)).collect();
    let command = lookup(&names).command?;
    let reason = match command.name {
        "ping" | "echo" | "time" | "publish" | "spublish" => return Ok(command),
        name if name.starts_with("pubsub|") => return Ok(command),
        "flushall" | "swapdb" => "changes other keyspaces: use",
        _ if command.group == "transactions" => "needs a connection: use EVAL or",
        _ if !command.touches_data() || command.changes_functions() => "is not a data command: use",
        _ if command.spec.is_some_and(|spec| blocking_timeout(spec, words).is_some()) => {
            "would block: use its non-blocking form or"
        }
        _ => return Ok(command),
    };
    let name = command.name.to_ascii_uppercase().replace('|', " ");
    Err(ErrorReply::err(format!("{name} {reason} the Redis port")))
}

fn encode(words: Vec<Bytes>) -> BytesMut {
    let mut input = BytesMut::from(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        input.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        input.extend_from_slice(&word);
        input.extend_from_slice(b"\r\n");
    }
    input
}

/// Drains the output, which a large reply fills part by part.
fn take_reply(session: &mut Session, executed: Executed) -> Result<Bytes, CommandFailure> {
    let mut reply = BytesMut::new();
    while !session.output().is_empty() {
        let part = session.output().split();
        if reply.len() + part.len() > MAX_REPLY {
            let text =
                format!("the reply exceeds {MAX_REPLY} bytes: ask for less or use the Redis port");
            return Err(CommandFailure::new("ERR", &text, executed));
        }
        reply.unsplit(part);
    }
    Ok(reply.freeze())
}
