//! Clients that write many keys, over the Redis protocol.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use kvorum_e2e::resp::{Answer, Resp};

/// The length of a value, in bytes.
pub(super) const VALUE_BYTES: u32 = 100;
/// The length of a key's name, in bytes.
pub(super) const NAME_BYTES: u32 = 14;
/// How many commands are sent before their answers are read.
const AHEAD: u32 = 256;
const FILLED_AHEAD: u32 = 2000;
/// A saturated machine may time out or shed some writes of a long fill.
const FILL_ATTEMPTS: u32 = 20;

/// What is done with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Act {
    Set,
    Delete,
}

/// A connection to one node.
pub(super) struct Client {
    connection: Resp,
    value: Vec<u8>,
}

impl Client {
    pub(super) fn connect(port: u16) -> Result<Client> {
        Ok(Client { connection: Resp::connect(port)?, value: vec![b'v'; VALUE_BYTES as usize] })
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
        let value = self.value.clone();
        self.fill_with(keys, |_| value.clone())
    }

    /// As [`Client::fill`], with random values, which do not compress.
    pub(super) fn fill_random(&mut self, keys: Range<u32>) -> Result<()> {
        let hasher = RandomState::new();
        self.fill_with(keys, |key| {
            let random =
                (0..VALUE_BYTES).flat_map(|word| hasher.hash_one((key, word)).to_le_bytes());
            random.take(VALUE_BYTES as usize).collect()
        })
    }

    fn fill_with(&mut self, keys: Range<u32>, value: impl Fn(u32) -> Vec<u8>) -> Result<()> {
        for from in keys.clone().step_by(FILLED_AHEAD as usize) {
            let keys = from..keys.end.min(from + FILLED_AHEAD);
            for attempt in 1.. {
                for key in keys.clone() {
                    self.connection.push(&[b"SET", benchmark_key(key).as_bytes(), &value(key)]);
                }
                let answers = self.answers(keys.len())?;
                let Some(refusal) = answers.iter().find(|answer| !answer.is_ok()) else { break };
                ensure!(attempt < FILL_ATTEMPTS, "SET was answered {refusal:?}");
                std::thread::sleep(Duration::from_millis(500));
            }
        }
        Ok(())
    }

    /// Sends one pipeline of alternating SET and GET, on different keys that were [filled](Self::fill).
    pub(super) fn alternate(&mut self, count: u32) -> Result<()> {
        for key in (0..count).step_by(2) {
            self.connection.push(&[b"SET", benchmark_key(key).as_bytes(), &self.value]);
            self.connection.push(&[b"GET", benchmark_key(key + 1).as_bytes()]);
        }
        for answer in self.answers(count as usize)? {
            ensure!(answer.error().is_none(), "a command was answered {answer:?}");
        }
        Ok(())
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
        for (key, act) in acts {
            match act {
                Act::Set => self.connection.push(&[b"SET", name(*key).as_bytes(), &self.value]),
                Act::Delete => self.connection.push(&[b"DEL", name(*key).as_bytes()]),
            }
        }
        Ok(self.answers(acts.len())?.iter().filter(|answer| answer.error().is_none()).count())
    }

    /// How many of these keys the node finds.
    pub(super) fn exists(&mut self, keys: &[u32]) -> Result<usize> {
        let mut there = 0;
        for chunk in keys.chunks(AHEAD as usize) {
            for key in chunk {
                self.connection.push(&[b"EXISTS", name(*key).as_bytes()]);
            }
            for answer in self.answers(chunk.len())? {
                let Answer::Integer(count) = answer else {
                    bail!("EXISTS was answered {answer:?}")
                };
                there += usize::try_from(count)?;
            }
        }
        Ok(there)
    }

    /// Sends the pushed commands and reads their answers.
    fn answers(&mut self, count: usize) -> Result<Vec<Answer>> {
        self.connection.flush()?;
        (0..count).map(|_| Ok(self.connection.receive()?)).collect()
    }
}

/// A key as redis-benchmark names it.
fn benchmark_key(key: u32) -> String {
    format!("key:{key:012}")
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
