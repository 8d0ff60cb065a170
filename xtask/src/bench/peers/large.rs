//! More data than memory: what is asked for lies on the disk most of the time.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use super::{EVENTUAL, Options, System, Work, cpu, latency, one, per_second};
use crate::bench::generator::{Generator, Protocol};
use crate::server::{self, Server};

/// Memory of all processes of a system together.
const MEMORY_BYTES: u64 = 1 << 30;
/// The length of a value.
const VALUE_BYTES: u32 = 4 << 10;
/// Keys, which each of three nodes holds: 3 GiB of values in all.
const KEYS: u32 = 256 << 10;
/// How long each system has each work.
const TIME: Duration = Duration::from_secs(10);

/// Measures each system by itself, and returns the table.
pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let mut text = format!(
        "\n### More data than memory\n\n{KEYS} values of 4 KiB on each of three nodes, and 1 GiB of memory \
         for all three processes, cached pages of files included; 50 clients, keys in no order, one round. \
         redis-server is not there, since it holds all data in memory.\n\n\
         | work | system | requests/s | CPU | p50 / p99 / p99.9 ms |\n|---|---|---|---|---|\n"
    );
    let binary = server::binary(root)?;
    let systems = [
        ("kvorum strong", Protocol::Redis(0)),
        ("kvorum QUORUM", Protocol::Redis(EVENTUAL)),
        ("etcd", Protocol::Etcd),
    ];
    for (name, protocol) in systems {
        let directory = scratch.join(name);
        let server = match protocol {
            Protocol::Etcd => Server::etcd(&directory)?,
            _ => Server::cluster(root, &directory, &[])?,
        };
        if !server.limit_memory(MEMORY_BYTES)? {
            return Ok(
                "\n### More data than memory\n\nNot measured: it needs root, and version 1 of the \
                       kernel's control groups.\n"
                    .to_owned(),
            );
        }
        match rows(&binary, &System { name, server: &server, protocol }, options) {
            // The kernel has ended one of its processes, and the others may have gone on.
            _ if server.ran_out_of_memory() => {
                writeln!(text, "| all | {name} | ran out of memory | – | – |")?;
            }
            rows => text += &rows?,
        }
        drop(server);
        std::fs::remove_dir_all(&directory)?;
    }
    Ok(text)
}

/// Writes the data of a system, and measures it.
fn rows(binary: &Path, system: &System<'_>, options: &Options) -> Result<String> {
    let System { name, server, protocol } = *system;
    writeln!(std::io::stdout(), "{name}: writing more than fits into memory")?;
    Generator::new(binary, protocol, &server.ports)
        .with("keys", KEYS)
        .with("value-size", VALUE_BYTES)
        .fill()?;
    let mut text = String::new();
    for writes in [false, true] {
        let clients = 50;
        let pipeline = 1;
        let work = Work { writes, value_bytes: VALUE_BYTES, clients, pipeline, keys: KEYS };
        let seen = one(binary, &work, system, TIME.mul_f64(options.scale))?;
        let command = if writes { "SET" } else { "GET" };
        let figures = [per_second(&seen), cpu(&seen), latency(&seen)].join(" | ");
        writeln!(text, "| {command} | {name} | {figures} |")?;
    }
    Ok(text)
}
