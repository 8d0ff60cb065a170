//! Clients that write many keys, over the Redis protocol.

use std::fmt::Write as _;
use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::server;

/// The length of a value, in bytes.
pub(super) const VALUE_BYTES: u32 = 100;
/// The length of a key's name, in bytes.
pub(super) const NAME_BYTES: u32 = 14;
/// How many commands are sent before their answers are read.
const AHEAD: u32 = 256;
const FILLED_AHEAD: u32 = 2000;
/// A saturated machine may time out or shed some writes of a long fill.
const FILL_ATTEMPTS: u32 = 20;
/// How long a client waits for an answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// What is done with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Act {
    Set,
    Delete,
}

/// A connection to one node.
pub(super) struct Client {
    stream: BufReader<TcpStream>,
    value: String,
}

impl Client {
    pub(super) fn connect(port: u16) -> Result<Client> {
        let stream = TcpStream::connect(server::local(port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_LIMIT))?;
        let value = "v".repeat(VALUE_BYTES as usize);
        Ok(Client { stream: BufReader::new(stream), value })
    }

    /// Writes all keys of a range, and fails unless all are acknowledged.
    pub(super) fn write_all(&mut self, keys: Range<u32>) -> Result<()> {
        let mut from = keys.start;
        while from < keys.end {
            let to = keys.end.min(from + AHEAD);
            let acts: Vec<(u32, Act)> = (from..to).map(|key| (key, Act::Set)).collect();
            let done = self.run(&acts)?;
            ensure!(done == acts.len(), "a node refused writes");
            from = to;
        }
        Ok(())
    }

    /// Writes these keys of redis-benchmark, in deep pipelines.
    pub(super) fn fill(&mut self, keys: Range<u32>) -> Result<()> {
        self.fill_with(keys, |client, key| client.set(key).into_bytes())
    }

    /// As [`Client::fill`], with random values, which do not compress.
    pub(super) fn fill_random(&mut self, keys: Range<u32>) -> Result<()> {
        let hasher = RandomState::new();
        self.fill_with(keys, |_, key| {
            let head = format!("*3\r\n$3\r\nSET\r\n$16\r\nkey:{key:012}\r\n${VALUE_BYTES}\r\n");
            let random =
                (0..VALUE_BYTES).flat_map(|word| hasher.hash_one((key, word)).to_le_bytes());
            head.bytes().chain(random.take(VALUE_BYTES as usize)).chain(*b"\r\n").collect()
        })
    }

    fn fill_with(&mut self, keys: Range<u32>, set: impl Fn(&Client, u32) -> Vec<u8>) -> Result<()> {
        for from in keys.clone().step_by(FILLED_AHEAD as usize) {
            let keys = from..keys.end.min(from + FILLED_AHEAD);
            let commands: Vec<u8> = keys.clone().flat_map(|key| set(self, key)).collect();
            for attempt in 1.. {
                let mut is_whole = true;
                self.ask(&commands, keys.len(), |line| {
                    is_whole &= line == "+OK\r\n";
                    ensure!(is_whole || attempt < FILL_ATTEMPTS, "SET was answered {line:?}");
                    Ok(())
                })?;
                if is_whole {
                    break;
                }
                std::thread::sleep(Duration::from_millis(500));
            }
        }
        Ok(())
    }

    /// Sends one pipeline of alternating SET and GET, on different keys that were [filled](Self::fill).
    pub(super) fn alternate(&mut self, count: u32) -> Result<()> {
        let mut commands = String::new();
        for key in (0..count).step_by(2) {
            write!(commands, "{}*2\r\n$3\r\nGET\r\n$16\r\nkey:{:012}\r\n", self.set(key), key + 1)?;
        }
        // A value takes two lines.
        self.ask(&commands, count as usize / 2 * 3, |line| {
            ensure!(!line.starts_with('-'), "a command was answered {line:?}");
            Ok(())
        })
    }

    fn set(&self, key: u32) -> String {
        format!("*3\r\n$3\r\nSET\r\n$16\r\nkey:{key:012}\r\n${VALUE_BYTES}\r\n{}\r\n", self.value)
    }

    /// Does so much per second for so long; returns how much was acknowledged.
    pub(super) fn pace(
        &mut self,
        per_second: u32,
        span: Duration,
        mut next: impl FnMut() -> (u32, Act),
    ) -> Result<usize> {
        const BATCHES_PER_SECOND: u32 = 100;
        let began = Instant::now();
        let mut batches = 0;
        let mut done = 0;
        while began.elapsed() < span {
            let acts: Vec<_> = (0..per_second / BATCHES_PER_SECOND).map(|_| next()).collect();
            done += self.run(&acts)?;
            batches += 1;
            let due = began + Duration::from_secs(1) * batches / BATCHES_PER_SECOND;
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        Ok(done)
    }

    /// Sends commands ahead of their answers; returns how many were acknowledged.
    fn run(&mut self, acts: &[(u32, Act)]) -> Result<usize> {
        let mut commands = String::new();
        for (key, act) in acts {
            match act {
                Act::Set => write!(commands, "SET {} {}\r\n", name(*key), self.value)?,
                Act::Delete => write!(commands, "DEL {}\r\n", name(*key))?,
            }
        }
        let mut done = 0;
        self.ask(&commands, acts.len(), |line| {
            done += usize::from(line.starts_with(['+', ':']));
            Ok(())
        })?;
        Ok(done)
    }

    /// How many of these keys the node finds.
    pub(super) fn exists(&mut self, keys: &[u32]) -> Result<usize> {
        let mut there = 0;
        for chunk in keys.chunks(AHEAD as usize) {
            let mut commands = String::new();
            for key in chunk {
                write!(commands, "EXISTS {}\r\n", name(*key))?;
            }
            self.ask(&commands, chunk.len(), |line| {
                let count = line.trim().strip_prefix(':').and_then(|n| n.parse::<usize>().ok());
                there += count.with_context(|| format!("EXISTS was answered {line:?}"))?;
                Ok(())
            })?;
        }
        Ok(there)
    }

    fn ask(
        &mut self,
        commands: &impl AsRef<[u8]>,
        answers: usize,
        mut take: impl FnMut(&str) -> Result<()>,
    ) -> Result<()> {
        self.stream.get_mut().write_all(commands.as_ref())?;
        let mut line = String::new();
        for _ in 0..answers {
            line.clear();
            ensure!(self.stream.read_line(&mut line)? > 0, "a node closed the connection");
            take(&line)?;
        }
        Ok(())
    }
}

fn name(key: u32) -> String {
    format!("key:{key:010}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_as_long_as_is_said() {
        assert_eq!(name(7).len(), NAME_BYTES as usize);
        assert_eq!(name(u32::MAX).len(), NAME_BYTES as usize);
    }
}
