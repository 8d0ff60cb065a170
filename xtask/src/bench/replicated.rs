//! kvorum beside the peer that promises as much: a Valkey primary with two replicas and `WAIT 1`.

use std::path::Path;

use anyhow::Result;

use super::comparisons::{CASES, ONE_CLIENT, Target, work};
use super::generator::{Generator, Protocol};
use super::slow_syncs::STRACE;
use super::table::Table;
use super::{Options, cluster};
use crate::server::{self, NODES, Server};

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let binary = server::binary(root)?;
    let mut table = Table::new(&["kvorum", "Valkey with WAIT"]);
    for (wrapper, disk, divisor) in [(&[][..], "", 2), (&STRACE[..], ", 2 ms syncs", 5)] {
        let scratch = scratch.join(divisor.to_string());
        let mut nodes = server::plan(root, &scratch.join("kvorum"))?.prepare();
        (1..=NODES).for_each(|node| nodes.node_mut(node).start_with(wrapper));
        nodes.start_all();
        let leader = Target::Node(&nodes, cluster::settled_leader(&nodes));
        let valkey = Server::replicated(wrapper, "valkey-server", &scratch.join("valkey"))?;
        for case in ONE_CLIENT.iter().chain(&CASES).filter(|case| case.command == "set") {
            let requests = options.scaled(case.requests / divisor);
            let run = |target: Target<'_>, protocol| {
                target.sample(requests, |port| {
                    let report = Generator::new(&binary, protocol, &[port])
                        .single_command(true)
                        .with("clients", case.clients)
                        .with("pipeline", case.pipeline)
                        .with("operations", requests)
                        .run()?;
                    Ok(report.per_second)
                })
            };
            let ours = || run(leader, Protocol::Redis(0));
            let theirs = || run(Target::Other(&valkey), Protocol::ReplicatedRedis);
            table.measure(&(work(case) + disk), options.rounds, &[&ours, &theirs])?;
        }
    }
    Ok(format!(
        "A Valkey primary with two replicas and `WAIT 1` also has each write on two of three nodes before the \
         client goes on. The load comes from `kvorum bench`. In the last three rows, `strace` adds 2 ms to every \
         sync, as on a cloud disk.\n\n{}",
        table.render(Some(1))
    ))
}
