//! Kills leaders, and measures how long the writes to their partitions stand still, and that the
//! others do not.
//!
//! Each of some keys in different partitions has a client that writes it all the time, one write
//! after the other, through a node that is not killed. A write that fails is sent again at once: a
//! SET may be. What is measured is the longest pause in a key's writes around
//! each death: of the keys that the killed node led, and of all others.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Node, until};

use super::Options;
use super::cluster::await_settled;
use crate::server;

/// How often a leader is killed.
const KILLS: u32 = 20;
/// The nodes of the cluster.
const NODES: [u32; 3] = [1, 2, 3];
/// How many keys are written.
const KEYS: usize = 12;
/// How long the clients write before a leader is killed, and after all writes go on again.
const CALM: Duration = Duration::from_secs(1);
/// The pause before a write is sent again.
const AGAIN: Duration = Duration::from_millis(5);
/// How long a client waits for an answer: longer than the deadline of a request.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// Times that were measured.
#[derive(Debug, Default)]
struct Measured {
    /// The longest time between two acknowledgements of each key that the killed node led.
    led: Vec<Duration>,
    /// The same of the keys that others led.
    others: Vec<Duration>,
}

/// What a client saw: when each write that was acknowledged began and ended.
type Writes = Vec<(Instant, Instant)>;

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let kills = options.scaled(KILLS);
    render(kill_leaders(root, scratch, kills)?, kills)
}

fn kill_leaders(root: &Path, scratch: &Path, kills: u32) -> Result<Measured> {
    let mut cluster = server::plan(root, scratch)?.with("default_partitions", "16").start();
    let keys: Vec<String> = (0..KEYS).map(|n| format!("key{n}")).collect();
    let mut measured = Measured::default();
    for round in 0..kills {
        let victim = round % 3 + 1;
        let witness = victim % 3 + 1;
        await_leaders(cluster.node(witness), &keys);
        let stop = Arc::new(AtomicBool::new(false));
        let port = cluster.node(witness).ports().resp;
        let clients: Vec<_> = keys
            .iter()
            .map(|key| {
                let key = key.clone();
                let stop = Arc::clone(&stop);
                thread::spawn(move || write_all_the_time(port, &key, &stop))
            })
            .collect();
        thread::sleep(CALM);
        let led = await_leaders(cluster.node(witness), &keys);
        cluster.node_mut(victim).kill();
        // Whoever leads now is seen by the witness; then the clients go on for a while.
        await_others(cluster.node(witness), &keys, victim);
        thread::sleep(CALM);
        let end = Instant::now();
        stop.store(true, Ordering::Relaxed);
        for (client, led) in clients.into_iter().zip(led) {
            let Ok(writes) = client.join() else { bail!("a client panicked") };
            measured.add(led == victim, &writes?, end)?;
        }
        // Its recovery competes for the disk, and is no part of the failover.
        cluster.node_mut(victim).start();
        await_settled(&cluster);
        writeln!(std::io::stdout(), "{} of {kills} leaders killed", round + 1)?;
    }
    Ok(measured)
}

impl Measured {
    /// Adds what a client saw until `end`; writes that do not go on are a gap until then.
    fn add(&mut self, was_led: bool, writes: &[(Instant, Instant)], end: Instant) -> Result<()> {
        let ends = || writes.iter().map(|(_, ended)| *ended);
        let next = ends().skip(1).chain([end]);
        let gaps = ends().zip(next).map(|(one, next)| next.saturating_duration_since(one));
        let longest = gaps.max().context("a key was not written")?;
        if was_led {
            self.led.push(longest);
        } else {
            self.others.push(longest);
        }
        Ok(())
    }
}

/// Writes a key until it is told to stop. Only a node that is not killed is asked, so a connection
/// that fails ends the measurement.
fn write_all_the_time(port: u16, key: &str, stop: &AtomicBool) -> Result<Writes> {
    let mut client = Resp::connect(port)?;
    client.set_answer_limit(ANSWER_LIMIT)?;
    let mut writes = Writes::new();
    while !stop.load(Ordering::Relaxed) {
        let began = Instant::now();
        match client.call(&[b"SET", key.as_bytes(), b"value"])? {
            Answer::Simple(_) => writes.push((began, Instant::now())),
            Answer::Error(_) => thread::sleep(AGAIN),
            answer => bail!("a node answered {answer:?}"),
        }
    }
    Ok(writes)
}

/// Waits until every node leads some of the keys, so that whoever was killed before is whole again,
/// and tells who leads each.
fn await_leaders(witness: &Node, keys: &[String]) -> Vec<u32> {
    until("every node leads some of the keys", || {
        leaders(witness, keys).filter(|leaders| NODES.iter().all(|node| leaders.contains(node)))
    })
}

/// Waits until all keys are led by others than the victim.
fn await_others(witness: &Node, keys: &[String], victim: u32) {
    until("others lead what the victim led", || {
        leaders(witness, keys).filter(|leaders| !leaders.contains(&victim))
    });
}

/// Who leads the keys, as a node sees it; nothing if it does not know of one.
fn leaders(witness: &Node, keys: &[String]) -> Option<Vec<u32>> {
    keys.iter().map(|key| witness.leader_of(key)).collect()
}

fn render(Measured { mut led, mut others }: Measured, kills: u32) -> Result<String> {
    led.sort_unstable();
    others.sort_unstable();
    let row = |name: &str, sorted: &[Duration]| -> Result<String> {
        let at = |share| percentile(sorted, share).context("something was measured");
        let p50 = at(0.5)?;
        let p99 = at(0.99)?;
        let max = at(1.0)?;
        let ms = Duration::as_millis;
        Ok(format!("| {name} | {} | {} | {} |\n", ms(&p50), ms(&p99), ms(&max)))
    };
    Ok(format!(
        "In each round ({kills} in all), a node gets `kill -9` while \
         {KEYS} clients write one key each (16 partitions) through another node. \
         A killed leader's connections close at once; a silent one takes longer to detect.\n\n\
         | longest pause in a key's writes, ms | p50 | p99 | max |\n|---|---|---|---|\n{}{}",
        row("its leader was killed", &led)?,
        row("a follower was killed", &others)?,
    ))
}

/// The smallest value that is no less than this share of all.
fn percentile(sorted: &[Duration], share: f64) -> Option<Duration> {
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "there are few, and a share is between zero and one"
    )]
    let rank = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(rank.max(1) - 1).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_values_that_were_measured() {
        let sorted: Vec<Duration> = (1..=200).map(Duration::from_millis).collect();
        let at = |share| percentile(&sorted, share).map(|found| found.as_millis());
        assert_eq!((at(0.5), at(0.99), at(1.0)), (Some(100), Some(198), Some(200)));
        assert_eq!(percentile(&[], 0.5), None);
        assert_eq!(percentile(&[Duration::ZERO], 0.0), Some(Duration::ZERO));
    }

    #[test]
    fn longest_gap_per_key_includes_unfinished_gap() {
        let zero = Instant::now();
        let at = |ms| zero + Duration::from_millis(ms);
        let writes = [(at(0), at(10)), (at(90), at(110)), (at(120), at(400)), (at(401), at(402))];
        let mut measured = Measured::default();
        measured.add(true, &writes, at(410)).unwrap();
        measured.add(false, &writes, at(900)).unwrap();
        assert_eq!(measured.led, [Duration::from_millis(290)]);
        assert_eq!(measured.others, [Duration::from_millis(498)]);
        assert!(measured.add(true, &[], at(900)).is_err());
    }
}
