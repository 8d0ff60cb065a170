//! More data than memory: what is asked for lies on the disk most of the time.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::{EVENTUAL, Options, System, Work, cell, generator, one};
use crate::bench::generator::Protocol;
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
pub(in crate::bench) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let mut text = format!(
        "Each node holds {} values of 4 KiB, and all three share 1 GiB of memory, including the page cache. \
         One round, with cells as in [Larger values](#larger-values).\n\n| | GET | SET |\n|---|--:|--:|\n",
        options.scaled(KEYS)
    );
    let binary = server::binary(root)?;
    let systems = [
        ("kvorum strong", Protocol::Redis(0)),
        ("kvorum eventual", Protocol::Redis(EVENTUAL)),
        ("etcd", Protocol::Etcd),
    ];
    for (name, protocol) in systems {
        let directory = scratch.join(name);
        let server = match protocol {
            Protocol::Etcd => Server::etcd(&directory)?,
            _ => Server::cluster(root, &directory, &[])?,
        };
        ensure!(server.limit_memory(MEMORY_BYTES)?, "cannot create a memory cgroup");
        match row(&binary, &System { name, server: &server, protocol }, options) {
            // The kernel has ended one of its processes, and the others may have gone on.
            _ if server.ran_out_of_memory() => {
                writeln!(text, "| {name} | ran out of memory | – |")?;
            }
            row => text += &row?,
        }
        drop(server);
        std::fs::remove_dir_all(&directory)?;
    }
    Ok(text)
}

/// Writes the data of a system, and measures it.
fn row(binary: &Path, system: &System<'_>, options: &Options) -> Result<String> {
    let work = Work { writes: false, value_bytes: VALUE_BYTES, keys: options.scaled(KEYS) };
    generator(binary, work, system).fill()?;
    let time = TIME.mul_f64(options.scale);
    let get = cell(&[one(binary, work, system, time)?])?;
    let set = cell(&[one(binary, Work { writes: true, ..work }, system, time)?])?;
    Ok(format!("| {} | {get} | {set} |\n", system.name))
}
