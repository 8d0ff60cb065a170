//! Times plans for 1,000 nodes and 4,096 partitions: `cargo bench -p kvorum-control`.

use std::error::Error;
use std::io::{Write, stdout};
use std::sync::Arc;
use std::time::Instant;

use kvorum_control::{
    ClusterView, Command, KeyspaceSpec, Metadata, NodeInfo, NodeReport, Policy, apply,
};
use kvorum_core::{Layout, NodeId};

fn main() -> Result<(), Box<dyn Error>> {
    let nodes: Vec<NodeId> = (1..=1000).filter_map(NodeId::new).collect();
    let mut metadata = Arc::new(Metadata::genesis(&Layout::new(1, nodes.clone(), vec![], vec![])?));
    let spec =
        KeyspaceSpec { partitions: Some(4096), replication: Some(3), ..KeyspaceSpec::default() };
    for (what, zones, weights, command) in [
        ("create", 3, 1, Command::CreateKeyspace("large".to_owned(), spec)),
        ("balanced", 3, 1, Command::Rebalance),
        ("drain", 3, 1, Command::Drain(NodeId::FIRST)),
        ("new weights", 3, 4, Command::Rebalance),
        ("new zones", 5, 1, Command::Rebalance),
    ] {
        let reports = nodes.iter().map(|&node| {
            let zone = (node.get() % zones).to_string();
            let weight = 1 + node.get() % weights;
            let info = NodeInfo { zone, weight, ..NodeInfo::default() };
            (node, Arc::new(NodeReport { info, ..NodeReport::default() }))
        });
        let view = ClusterView { reports: reports.collect() };
        let start = Instant::now();
        let plan = apply(&metadata, &view, &Policy::SERVER, &command)?;
        let took = start.elapsed();
        let moves = plan.moves.len();
        let bytes = plan.metadata.encode().len();
        writeln!(stdout(), "{what}: {took:.0?}, {moves} moves, {bytes} bytes of metadata")?;
        metadata = plan.metadata;
    }
    Ok(())
}
