//! Golden scripts: `tests/raft/*.txt` show the protocol message by message on three replicas.
//!
//! A line that starts with `>` is a command, and the lines below it are its expected output:
//! delivered messages (`->`), replies to clients (`=>`) and new leaders, each with its time in
//! milliseconds. Log positions are `index@term`. Periodic heartbeats are left out.
//! `KVORUM_UPDATE_GOLDEN=1` rewrites the output.
//!
//! | command | meaning |
//! |---|---|
//! | `put NODE KEY VALUE`, `get NODE KEY [LEVEL]` | send a request and run until it is answered |
//! | `run MS` | advance time |
//! | `quiet COMMAND` | run a command without showing messages |
//! | `crash NODE`, `start NODE` | kill or restart a node |
//! | `short-log` | restart all nodes with eager log compaction and chunks of two records |
//! | `stored KEY` | show the value on each node |

use std::fs;
use std::path::Path;
use std::time::Duration;

use kvorum_core::{Consistency, Expiry, NodeId, Op, Reply, Want};
use raft::eraftpb::{Message, MessageType};

use super::world::{KEYSPACE, World, stored};
use crate::raft::message::{Content, RaftMessage};

#[test]
fn an_election_follows_its_script() {
    check("election.txt");
}

#[test]
fn a_snapshot_follows_its_script() {
    check("snapshot.txt");
}

#[test]
fn a_lease_read_follows_its_script() {
    check("lease-read.txt");
}

fn check(name: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/raft").join(name);
    let expected = fs::read_to_string(&path).unwrap();
    let mut script = Script { world: World::new(1, 3), output: String::new(), quiet: false };
    for line in expected.lines().filter(|line| line.is_empty() || line.starts_with(['#', '>'])) {
        script.output += &format!("{line}\n");
        if let Some(command) = line.strip_prefix('>') {
            script.execute(&command.split_whitespace().collect::<Vec<_>>());
        }
    }
    if std::env::var_os("KVORUM_UPDATE_GOLDEN").is_some() {
        fs::write(path, script.output).unwrap();
    } else {
        assert!(script.output == expected, "{name} differs; actual output:\n{}", script.output);
    }
}

struct Script {
    world: World,
    output: String,
    quiet: bool,
}

impl Script {
    fn execute(&mut self, words: &[&str]) {
        match *words {
            ["quiet", ref command @ ..] => {
                self.quiet = true;
                self.execute(command);
                self.quiet = false;
            }
            ["put", n, key, value] => {
                let key = key.to_owned().into();
                let value = value.to_owned().into();
                self.request(n, Op::Put { key, value, expiry: Expiry::Never, tag: 0 }, None);
            }
            ["get", n, key, ref level @ ..] => {
                let level = level.first().map(|level| level.parse().unwrap());
                self.request(n, Op::Get { key: key.to_owned().into(), want: Want::Value }, level);
            }
            ["run", ms] => self.run(Duration::from_millis(ms.parse().unwrap())),
            ["crash", n] => self.world.crash(node(n)),
            ["start", n] => self.world.restart(node(n)),
            ["short-log"] => {
                self.world.limits.kept_log_bytes = 0;
                self.world.limits.least_dropped = 1;
                self.world.limits.piece.items = 2;
                self.world.crash_all();
            }
            ["stored", key] => {
                for (n, value) in (1..).zip(stored(&mut self.world, key.as_bytes())) {
                    let value = String::from_utf8_lossy(value.as_deref().unwrap_or(b"no value"));
                    self.print(&format!("n{n} has {value}"));
                }
            }
            _ => panic!("unknown command: {words:?}"),
        }
    }

    fn request(&mut self, n: &str, op: Op, level: Option<Consistency>) {
        let timeout = Duration::from_secs(5);
        self.world.ask_at(level, node(n), op, timeout);
        self.run(timeout);
        let reply = match self.world.answers.pop().unwrap().2 {
            Ok(Reply::Written { .. }) => "ok".to_owned(),
            Ok(Reply::Found(item)) => String::from_utf8_lossy(&item.value).into_owned(),
            other => format!("{other:?}"),
        };
        self.print(&format!("{n} => {reply}"));
    }

    /// Runs for `span`, or until a request is answered.
    fn run(&mut self, span: Duration) {
        let until = self.world.now + span;
        while self.world.answers.is_empty() {
            let next = self.world.next_message();
            let leader = self.world.some_leader();
            if !self.world.step(until) {
                break;
            }
            if let Some((number, from, to, message)) = next
                && !self.quiet
                && !self.world.is_in_flight(number)
                && self.world.is_alive(to)
                && let Some(text) = describe(&message)
            {
                self.print(&format!("n{} -> n{} {text}", from.get(), to.get()));
            }
            if let Some(new) = self.world.some_leader().filter(|new| Some(*new) != leader) {
                self.print(&format!("n{} is leader", new.get()));
            }
        }
    }

    fn print(&mut self, text: &str) {
        self.output += &format!("{:6} {text}\n", self.world.now.0 / 1000);
    }
}

fn node(name: &str) -> NodeId {
    NodeId::new(name.strip_prefix('n').unwrap().parse().unwrap()).unwrap()
}

fn describe(message: &RaftMessage) -> Option<String> {
    Some(match message {
        RaftMessage::Raft(message) => return describe_raft(message),
        RaftMessage::Chunk(chunk) => {
            let data = chunk.records().iter().filter(|record| record.keyspace == KEYSPACE);
            let keys: Vec<_> = data.map(|record| String::from_utf8_lossy(&record.key)).collect();
            let content = match &chunk.content {
                Content::RangeDigest(_) => "range digest".to_owned(),
                Content::Records(all) if all.iter().any(|one| one.keyspace.holds_history()) => {
                    "history".to_owned()
                }
                Content::Records(all) if all.len() > keys.len() => "dedup records".to_owned(),
                Content::Records(_) => format!("keys {}", keys.join(" ")),
            };
            let at = chunk.meta.position;
            format!("snapshot {}@{} chunk {}: {content}", at.index, at.term, chunk.number)
        }
        RaftMessage::ChunkAck(ack) => format!("chunk {} {:?}", ack.number, ack.status),
        RaftMessage::Repair(message) => format!("{message:?}"),
        RaftMessage::Suffix(suffix) => format!("suffix after {}", suffix.append.index),
        RaftMessage::Sealed(_) => "sealed".to_owned(),
        RaftMessage::Join(_) => "join".to_owned(),
        RaftMessage::Space(_) => "space report".to_owned(),
        RaftMessage::Uses(_) => "uses of keys".to_owned(),
        RaftMessage::ReadIndexRequest(_) => "read index request".to_owned(),
        RaftMessage::ReadIndexResponse(response) => match response.read_index {
            Some(read) => format!("read index {}", read.index),
            None => "not leader".to_owned(),
        },
    })
}

fn describe_raft(message: &Message) -> Option<String> {
    let Message { term, index, log_term, commit, reject, .. } = *message;
    let result = if reject { "rejected" } else { "ok" };
    Some(match message.get_msg_type() {
        MessageType::MsgRequestPreVote => format!("pre-vote term={term} last={index}@{log_term}"),
        MessageType::MsgRequestPreVoteResponse => format!("pre-vote {result}"),
        MessageType::MsgRequestVote => format!("vote term={term} last={index}@{log_term}"),
        MessageType::MsgRequestVoteResponse => format!("vote {result}"),
        MessageType::MsgAppend => {
            let entries = message.entries.iter().map(|e| format!("{}@{}", e.index, e.term));
            let entries = entries.collect::<Vec<_>>().join(" ");
            format!("append [{entries}] after={index}@{log_term} commit={commit}")
        }
        MessageType::MsgAppendResponse => format!("append {result} index={index}"),
        MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse
            if message.context.is_empty() =>
        {
            return None;
        }
        MessageType::MsgHeartbeat => "heartbeat for reads".to_owned(),
        MessageType::MsgHeartbeatResponse => "heartbeat ok".to_owned(),
        other => format!("{other:?}"),
    })
}
