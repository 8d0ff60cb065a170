//! Measures the time and memory of imports from an RDB file and from a live redis-server.

use std::fmt::Write as _;
use std::fs;
use std::io::{BufReader, BufWriter, Read, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kvorum_e2e::resp::{Answer, Resp};

use super::Options;
use super::backup::peak_rss_mib;
use crate::server::{self, Server};

const VALUES: u32 = 1_000_000;
/// The default limit of the index is too small with `--scale 10`.
const SETTINGS: [(&str, &str); 1] = [("index_limit", "8GiB")];
const VALUE_BYTES: usize = 100;
/// The values in one command that fills the source.
const VALUES_PER_COMMAND: usize = 1000;

/// How the values are stored in the source.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Strings,
    OneList,
}

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let count = options.scaled(VALUES);
    let strings = rows(root, &scratch.join("strings"), Shape::Strings, count)?;
    let list = rows(root, &scratch.join("list"), Shape::OneList, count)?;
    Ok(format!(
        "One round with {count} incompressible {VALUE_BYTES}-byte values. Each import fills an empty cluster, except the rerun.\n\n\
         | source | seconds | command's memory, MiB |\n|---|--:|--:|\n{strings}{list}"
    ))
}

fn rows(root: &Path, directory: &Path, shape: Shape, count: u32) -> Result<String> {
    let binary = server::binary(root)?;
    let redis = Server::redis_with(&directory.join("redis"), &[])?;
    fill(&redis, shape, count)?;
    let file = directory.join("redis/dump.rdb").display().to_string();
    let url = format!("redis://{}", server::local(redis.port));
    let (question, clusters): (&[&str], _) = match shape {
        Shape::Strings => (
            &["DBSIZE"],
            vec![vec![("RDB file", &file), ("RDB file, rerun", &file)], vec![("live Redis", &url)]],
        ),
        Shape::OneList => (&["LLEN", "list"], vec![vec![("RDB file with one list", &file)]]),
    };
    let mut text = String::new();
    if shape == Shape::Strings {
        let seconds = pipe(root, directory, count)?;
        writeln!(text, "| `redis-cli --pipe` of as many keys | {seconds:.1} | |")?;
    }
    for imports in clusters {
        let cluster = Server::cluster(root, &directory.join("cluster"), &SETTINGS)?;
        for (name, source) in imports {
            let (seconds, peak_mib) = import(&binary, &cluster, source)?;
            server::await_answer(cluster.port, question, &Answer::Integer(count.into()));
            writeln!(text, "| {name} | {seconds:.1} | {peak_mib:.0} |")?;
        }
        drop(cluster);
        fs::remove_dir_all(directory.join("cluster"))?;
    }
    Ok(text)
}

/// The seconds in which `redis-cli --pipe` fills an empty cluster.
fn pipe(root: &Path, directory: &Path, count: u32) -> Result<f64> {
    let path = directory.join("commands");
    let mut file = BufWriter::new(fs::File::create(&path)?);
    let mut random = BufReader::new(fs::File::open("/dev/urandom")?);
    for number in 0..count {
        let mut value = [0; VALUE_BYTES];
        random.read_exact(&mut value)?;
        let head = format!("*3\r\n$3\r\nSET\r\n$16\r\nkey:{number:012}\r\n${VALUE_BYTES}\r\n");
        file.write_all(&[head.as_bytes(), &value, b"\r\n"].concat())?;
    }
    file.flush()?;
    let cluster = Server::cluster(root, &directory.join("cluster"), &SETTINGS)?;
    let began = Instant::now();
    let mut command = Command::new("redis-cli");
    command.args(["--pipe", "-p", &cluster.port.to_string()]);
    let status = command.stdin(fs::File::open(&path)?).stdout(Stdio::null()).status()?;
    let seconds = began.elapsed().as_secs_f64();
    ensure!(status.success(), "redis-cli --pipe failed");
    drop(cluster);
    fs::remove_dir_all(directory.join("cluster"))?;
    Ok(seconds)
}

/// Writes random values, and saves the RDB file.
fn fill(redis: &Server, shape: Shape, count: u32) -> Result<()> {
    let mut connection = Resp::connect(redis.port)?;
    // SAVE writes the whole file before it answers.
    connection.set_answer_limit(Duration::from_secs(600))?;
    let mut random = BufReader::new(fs::File::open("/dev/urandom")?);
    for first in (0..count).step_by(VALUES_PER_COMMAND) {
        let mut words = match shape {
            Shape::Strings => vec![b"MSET".to_vec()],
            Shape::OneList => vec![b"RPUSH".to_vec(), b"list".to_vec()],
        };
        for number in (first..count).take(VALUES_PER_COMMAND) {
            let mut value = vec![0; VALUE_BYTES];
            random.read_exact(&mut value)?;
            words.extend(
                (shape == Shape::Strings).then(|| format!("key:{number:012}").into_bytes()),
            );
            words.push(value);
        }
        call(&mut connection, &words)?;
    }
    call(&mut connection, &[b"SAVE".to_vec()])
}

fn call(connection: &mut Resp, words: &[Vec<u8>]) -> Result<()> {
    let answer = connection.call(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
    ensure!(answer.error().is_none(), "redis-server answers {answer:?}");
    Ok(())
}

/// The seconds and the peak MiB of `kvorum import SOURCE`.
fn import(binary: &Path, cluster: &Server, source: &str) -> Result<(f64, f64)> {
    let mut command = Command::new(binary);
    command.args(["import", source]);
    command.arg(format!("--endpoint={}", server::local(cluster.grpc_port(1)?)));
    let began = Instant::now();
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?;
    let mut peak_mib = 0.0;
    loop {
        peak_mib = peak_rss_mib(child.id()).unwrap_or(peak_mib);
        if let Some(status) = child.try_wait()? {
            ensure!(status.success(), "kvorum import {source} failed");
            return Ok((began.elapsed().as_secs_f64(), peak_mib));
        }
        thread::sleep(Duration::from_millis(10));
    }
}
