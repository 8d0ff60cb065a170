//! BullMQ and Celery jobs, beside a Valkey primary with two replicas.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kvorum_e2e::resp::Resp;
use kvorum_e2e::{Process, within};

use super::comparisons::Target;
use super::slow_syncs::STRACE;
use super::table::Table;
use super::{Options, cluster};
use crate::server::{self, NODES, Server};

const JOBS: u32 = 2000;

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let clients = root.join("tests/e2e/clients");
    let installed = Command::new(clients.join("install.sh")).arg(scratch).status()?;
    ensure!(installed.success(), "the libraries could not be installed");
    let queues = [
        ("BullMQ", "node".into(), "bullmq.cjs"),
        ("Celery", scratch.join("venv/bin/python"), "test_celery.py"),
    ];
    let mut table = Table::new(&["kvorum", "Valkey"]);
    for (wrapper, disk, divisor) in [(&[][..], "", 1), (&STRACE[..], ", 2 ms syncs", 2)] {
        let data = scratch.join(divisor.to_string());
        let mut nodes = server::plan(root, &data.join("kvorum"))?.prepare();
        (1..=NODES).for_each(|node| nodes.node_mut(node).start_with(wrapper));
        nodes.start_all();
        let valkey = Server::replicated(wrapper, "valkey-server", &data.join("valkey"))?;
        let targets =
            [Target::Node(&nodes, cluster::settled_leader(&nodes)), Target::Other(&valkey)];
        let jobs = options.scaled(JOBS / divisor);
        for (name, interpreter, script) in &queues {
            let run = |port: u16| {
                let mut queue = Command::new(interpreter);
                queue.arg(clients.join(script)).args([port.to_string(), port.to_string()]);
                rate(
                    queue.env("NODE_PATH", scratch.join("node_modules")).current_dir(&data),
                    port,
                    jobs,
                )
            };
            let [ours, theirs] = targets.map(|target| move || target.sample(jobs, run));
            table.measure(&format!("{name}{disk}"), options.rounds, &[&ours, &theirs])?;
        }
    }
    Ok(format!(
        "One producer adds jobs one after another, a worker runs them, and the producer fetches each result. Both have their library's defaults, so \
         they do not send `WAIT`, and the replicated Valkey promises less than kvorum. Cells count jobs, and their rate includes the start of the programs.\n\n{}",
        table.render(Some(1))
    ))
}

/// Has a queue's script run so many jobs on an empty server, and returns how many that were a second.
fn rate(queue: &mut Command, port: u16, jobs: u32) -> Result<f64> {
    Resp::connect(port)?.call(&[b"FLUSHALL"])?;
    let began = Instant::now();
    let mut queue = Process::start(queue.stdin(Stdio::piped()).stdout(Stdio::null()));
    writeln!(queue.take_stdin(), "{jobs}")?;
    let status = within(Duration::from_mins(10), "all jobs have run", || queue.ended());
    ensure!(status.success(), "a job has failed");
    Ok(f64::from(jobs) / began.elapsed().as_secs_f64())
}
