//! The clients that every system is asked by: each has a connection of its own, and waits for all answers
//! to a batch before it sends the next one.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::super::etcd::{self, Keys};
use super::{Figures, Speaks, Work};

/// How a cluster says that it cannot do so much now.
const GIVEN_UP: [&str; 3] = ["-OVERLOAD", "-TIMEOUT", "-UNAVAILABLE"];

/// One client.
enum Client {
    Redis(Box<Redis>),
    Etcd(Box<etcd::Client>),
}

/// A connection of the Redis protocol.
struct Redis {
    stream: BufReader<TcpStream>,
    keys: Keys,
    value: Vec<u8>,
    /// Whether writes are acknowledged only when a replica has them as well.
    waits: bool,
    output: Vec<u8>,
}

/// Asks for so long; the CPU time is not in the figures.
pub(super) fn run(work: &Work, speaks: Speaks, ports: &[u16], time: Duration) -> Result<Figures> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(load(work, speaks, ports, time))
}

async fn load(work: &Work, speaks: Speaks, ports: &[u16], time: Duration) -> Result<Figures> {
    let mut clients = Vec::new();
    for (number, &port) in (0..work.clients).zip(ports.iter().cycle()) {
        let keys = Keys::new(number, work.keys);
        clients.push(Client::connect(speaks, port, keys, work.value_bytes).await?);
    }
    let begun = Instant::now();
    let (writes, pipeline) = (work.writes, work.pipeline);
    let tasks: Vec<_> = clients
        .into_iter()
        .map(|client| tokio::spawn(ask(client, writes, pipeline, begun + time)))
        .collect();
    let (mut micros, mut refused) = (Vec::new(), 0);
    for task in tasks {
        let seen = task.await??;
        micros.extend(seen.micros);
        refused += seen.refused;
    }
    let took = begun.elapsed().as_secs_f64();
    micros.sort_unstable();
    let at = |share: f64| {
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            clippy::cast_precision_loss
        )]
        let place = (micros.len().saturating_sub(1) as f64 * share) as usize;
        micros.get(place).map(|&micros| f64::from(micros) / 1000.0).context("nothing was answered")
    };
    let answers = f64::from(u32::try_from(micros.len())? * pipeline - refused);
    let (p50_ms, p99_ms, p999_ms) = (at(0.5)?, at(0.99)?, at(0.999)?);
    Ok(Figures { answers, per_second: answers / took, p50_ms, p99_ms, p999_ms, cpu_seconds: 0.0 })
}

/// Writes every key once, with values of so many bytes.
pub(super) fn fill(speaks: Speaks, ports: &[u16], keys: u32, value_bytes: u32) -> Result<()> {
    /// Clients that share the keys.
    const CLIENTS: u32 = 64;
    /// Requests that each has under way, if the protocol can do that.
    const AHEAD: u32 = 16;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut tasks = Vec::new();
        for (number, &port) in (0..CLIENTS).zip(ports.iter().cycle()) {
            let order = Keys::every(number, CLIENTS, keys);
            let mut client = Client::connect(speaks, port, order, value_bytes).await?;
            tasks.push(tokio::spawn(async move {
                for _ in 0..keys.div_ceil(CLIENTS * AHEAD) {
                    match &mut client {
                        Client::Redis(client) => {
                            ensure!(client.batch(true, AHEAD).await? == 0, "writes were given up");
                        }
                        Client::Etcd(client) => {
                            for _ in 0..AHEAD {
                                client.put().await?;
                            }
                        }
                    }
                }
                Ok(())
            }));
        }
        for task in tasks {
            task.await??;
        }
        Ok(())
    })
}

/// What one client has seen.
#[derive(Default)]
struct Seen {
    /// How many microseconds each batch took.
    micros: Vec<u32>,
    /// How many requests were given up, because there were too many.
    refused: u32,
}

/// Asks until the time is over.
async fn ask(mut client: Client, writes: bool, pipeline: u32, end: Instant) -> Result<Seen> {
    let mut seen = Seen::default();
    loop {
        let asked = Instant::now();
        if asked >= end {
            return Ok(seen);
        }
        match &mut client {
            Client::Redis(client) => seen.refused += client.batch(writes, pipeline).await?,
            Client::Etcd(client) if writes => client.put().await?,
            Client::Etcd(client) => client.get().await?,
        }
        seen.micros.push(u32::try_from(asked.elapsed().as_micros()).unwrap_or(u32::MAX));
    }
}

impl Client {
    async fn connect(speaks: Speaks, port: u16, keys: Keys, value_bytes: u32) -> Result<Client> {
        let (database, waits) = match speaks {
            Speaks::Etcd => {
                let client = etcd::Client::connect(port, keys, value_bytes).await?;
                return Ok(Client::Etcd(Box::new(client)));
            }
            Speaks::Redis { database, waits } => (database, waits),
        };
        let stream = TcpStream::connect(crate::server::local(port)).await?;
        stream.set_nodelay(true)?;
        let value = vec![b'x'; value_bytes as usize];
        let mut client =
            Redis { stream: BufReader::new(stream), keys, value, waits, output: Vec::new() };
        if database != 0 {
            client.output = format!("SELECT {database}\r\n").into_bytes();
            client.exchange(1).await?;
        }
        Ok(Client::Redis(Box::new(client)))
    }
}

impl Redis {
    /// Sends a batch, and tells how many requests were given up.
    async fn batch(&mut self, writes: bool, pipeline: u32) -> Result<u32> {
        self.output.clear();
        for _ in 0..pipeline {
            let key = self.keys.draw();
            let command: &[&[u8]] = match writes {
                true => &[b"SET", &key, &self.value],
                false => &[b"GET", &key],
            };
            push(&mut self.output, command);
        }
        let waits = writes && self.waits;
        if waits {
            push(&mut self.output, &[b"WAIT", b"1", b"5000"]);
        }
        self.exchange(pipeline + u32::from(waits)).await
    }

    /// Sends what is to be sent, reads so many answers, and tells how many say that the request was given up.
    async fn exchange(&mut self, answers: u32) -> Result<u32> {
        self.stream.get_mut().write_all(&self.output).await?;
        let mut refused = 0;
        let mut line = String::new();
        for _ in 0..answers {
            line.clear();
            self.stream.read_line(&mut line).await?;
            let rest = line.get(1..).unwrap_or_default().trim_end();
            match line.as_bytes().first() {
                Some(b'+') => {}
                Some(b':') => ensure!(rest != "0", "no replica has the writes"),
                Some(b'$') if rest == "-1" => {}
                Some(b'$') => {
                    let mut value = vec![0; rest.parse::<usize>()? + 2];
                    self.stream.read_exact(&mut value).await?;
                }
                // More than it can do in two seconds; the others take as long as they like.
                Some(b'-') if GIVEN_UP.iter().any(|code| line.starts_with(code)) => {
                    refused += 1;
                }
                _ => bail!("the server answers {line:?}"),
            }
        }
        Ok(refused)
    }
}

/// Adds a command as the Redis protocol has it.
fn push(output: &mut Vec<u8>, words: &[&[u8]]) {
    output.extend(format!("*{}\r\n", words.len()).into_bytes());
    for word in words {
        output.extend(format!("${}\r\n", word.len()).into_bytes());
        output.extend(*word);
        output.extend(b"\r\n");
    }
}
