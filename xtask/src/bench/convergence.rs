//! Measures what it costs to keep the replicas of an eventual keyspace equal, and how soon they are
//! after a node was away.
//!
//! Bytes are all that the nodes send each other, as they count it; CPU time is that of all three
//! processes, as the kernel counts it. What a round costs is the difference between a time with many
//! rounds and one without any.

mod absence;
mod rounds;

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use kvorum_e2e::{Cluster, Node, within};
use serde_json::Value;

use super::Options;
use crate::server;

/// How long replicas may take to become equal.
const PATIENCE: Duration = Duration::from_secs(180);

pub(super) fn measure(root: &Path, scratch: &Path, options: &Options) -> Result<String> {
    let scale = options.scale;
    let mut nodes = server::plan(root, &scratch.join("nodes"))?.prepare();
    nodes.set("default_mode", "eventual");
    let rounds = rounds::measure(&mut nodes, scale)?;
    nodes.stop_all();
    drop(nodes);
    let mut nodes = server::plan(root, &scratch.join("absence"))?.prepare();
    nodes.set("default_mode", "eventual");
    let absences = absence::measure(&mut nodes, scale)?;
    Ok(rounds + "\n" + &absences)
}

/// So many of `whole`, at least one.
fn scaled(whole: u32, scale: f64) -> u32 {
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it is positive and at most as large as what is scaled"
    )]
    let part = (f64::from(whole) * scale.clamp(0.0, 1.0)) as u32;
    part.max(1)
}

/// Says how far it has come.
fn progress(what: &str) -> Result<()> {
    writeln!(std::io::stdout(), "{what}")?;
    Ok(())
}

/// Waits until all nodes hold the same.
fn await_equal(nodes: &Cluster) {
    within(PATIENCE, "all replicas are equal", || {
        let digests = nodes.running().map(|node| repair_status(node, "digest").ok());
        let digests: Vec<Value> = digests.collect::<Option<_>>()?;
        digests.iter().all(|digest| Some(digest) == digests.first()).then_some(())
    });
}

/// A field of what a node reports about its eventual keyspace.
fn repair_status(node: &Node, field: &str) -> Result<Value> {
    let page: Value = serde_json::from_str(&server::get(node.ports().http, "/v1/repair")?)?;
    let value = page.pointer(&format!("/keyspaces/0/{field}")).cloned();
    value.with_context(|| format!("a node reports no {field}: {page}"))
}
