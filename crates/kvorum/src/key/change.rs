//! `kvorum key rotate` and `kvorum key rewrap`: change a key on every node and wait until the old
//! one is unused.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use kvorum_client::{Client, Error, KeyChange, KeyStatus};

use super::status::{NodeReply, show};
use crate::exit::{Exit, Failure};
use crate::target::Target;
use crate::{duration, nodes, output};

/// How often the nodes are asked how far they are.
const ASK: Duration = Duration::from_millis(250);

/// Options of `kvorum key rotate` and `kvorum key rewrap`.
#[derive(Args, Debug)]
pub struct Options {
    /// Maximum time to wait for completion.
    #[arg(long, default_value = "60s", value_name = "TIME", value_parser = duration::seconds)]
    wait: Duration,
    #[command(flatten)]
    target: Target,
}

/// The change on one node.
struct NodeChange {
    client: Option<Client>,
    before: Option<KeyStatus>,
    after: NodeReply,
    progress: Progress,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Progress {
    Done,
    Running,
    /// It accepted the change, and then did not answer.
    Unknown,
    Failed(Error),
}

/// Has every node change a key.
///
/// # Errors
/// If no node answers.
pub fn run(change: KeyChange, options: &Options) -> anyhow::Result<Exit> {
    let (client, runtime) = options.target.connect()?;
    let nodes = runtime.block_on(change_all(change, options, &client)).map_err(Failure::from)?;
    let after: Vec<NodeReply> = nodes.iter().map(|node| node.after.clone()).collect();
    // A node whose earlier key is unknown may have been starting, and still need it.
    let before: Option<BTreeSet<&str>> =
        nodes.iter().map(|node| Some(node.before.as_ref()?.master_key.as_str())).collect();
    show(&after, &before.unwrap_or_default(), options.target.output)?;
    let mut exit = Exit::Ok;
    for node in &nodes {
        if let Some((code, why)) = node.progress.problem() {
            output::complain(&format!("kvorum: node {}: {why}", node.after.node));
            if exit != Exit::Unavailable {
                exit = code;
            }
        }
    }
    Ok(exit)
}

async fn change_all(
    change: KeyChange,
    options: &Options,
    client: &Client,
) -> Result<Vec<NodeChange>, Error> {
    let started = Instant::now();
    let mut nodes = Vec::new();
    for (node, client) in nodes::each(client).await? {
        let (before, progress) = begin(change, client.as_ref()).await;
        let after = NodeReply { node: node.id, keys: None };
        nodes.push(NodeChange { client, before, after, progress });
    }
    let bar = progress_bar();
    loop {
        for node in &mut nodes {
            let Some(client) = &node.client else { continue };
            node.after.keys = client.key_status().await.ok();
            if node.progress.is_open() {
                node.progress = Progress::of(change, node.before.as_ref(), &node.after);
            }
        }
        advance(&bar, &nodes);
        if !nodes.iter().any(|node| node.progress.is_open()) || started.elapsed() >= options.wait {
            bar.finish_and_clear();
            return Ok(nodes);
        }
        // Nobody tells when a node has got further.
        tokio::time::sleep(ASK).await;
    }
}

/// Requests the change, and returns the keys that the node had before.
async fn begin(change: KeyChange, client: Option<&Client>) -> (Option<KeyStatus>, Progress) {
    let Some(client) = client else {
        let message = "its address is not known".to_owned();
        return (
            None,
            Progress::Failed(Error::Unavailable { code: "UNREACHABLE".into(), message }),
        );
    };
    match client.key_status().await {
        Ok(before) => {
            let begun = client.change_key(change).await;
            (before, begun.map_or_else(Progress::Failed, |()| Progress::Running))
        }
        Err(error) => (None, Progress::Failed(error)),
    }
}

impl Progress {
    /// A change is done only when the node reports another key than before.
    fn of(change: KeyChange, before: Option<&KeyStatus>, after: &NodeReply) -> Progress {
        let Some(Some(after)) = &after.keys else { return Progress::Unknown };
        let is_same = before.is_some_and(|before| match change {
            KeyChange::Rotate => before.data_key == after.data_key,
            KeyChange::Rewrap => before.master_key == after.master_key,
        });
        match change {
            _ if after.pending => Progress::Running,
            KeyChange::Rotate if after.has_former => Progress::Running,
            _ if is_same => Progress::Running,
            _ => Progress::Done,
        }
    }

    const fn is_open(&self) -> bool {
        matches!(self, Progress::Running | Progress::Unknown)
    }

    fn problem(&self) -> Option<(Exit, String)> {
        let (exit, why) = match self {
            Progress::Done => return None,
            Progress::Running => (
                Exit::Unavailable,
                "the change has not finished, and continues; see `kvorum key status`",
            ),
            Progress::Unknown => (
                Exit::Unavailable,
                "it stopped answering, so the outcome is unknown; see `kvorum key status`",
            ),
            Progress::Failed(error) => {
                let failure = anyhow::Error::from(Failure::from(error.clone()));
                return Some((Exit::of(&failure), failure.to_string()));
            }
        };
        Some((exit, why.to_owned()))
    }
}

fn progress_bar() -> ProgressBar {
    let bar = ProgressBar::new(0);
    match ProgressStyle::with_template("  {wide_bar} {bytes} of {total_bytes}") {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

fn advance(bar: &ProgressBar, nodes: &[NodeChange]) {
    let keys = || nodes.iter().filter_map(|node| node.after.keys.as_ref()?.as_ref());
    let total: u64 = keys().map(|keys| keys.log_bytes).sum();
    let left: u64 = keys().map(|KeyStatus { former_bytes, .. }| former_bytes).sum();
    bar.set_length(total);
    bar.set_position(total.saturating_sub(left));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn done_only_when_node_reports_new_key() {
        use KeyChange::{Rewrap, Rotate};
        let old = KeyStatus::default();
        let rotated = KeyStatus { data_key: "new".to_owned(), ..old.clone() };
        let rewrapped = KeyStatus { master_key: "new".to_owned(), ..old.clone() };
        for (change, after, expected) in [
            (Rotate, old.clone(), Progress::Running),
            (Rotate, KeyStatus { has_former: true, ..rotated.clone() }, Progress::Running),
            (Rotate, rotated, Progress::Done),
            (Rewrap, old.clone(), Progress::Running),
            (Rewrap, KeyStatus { pending: true, ..old.clone() }, Progress::Running),
            (Rewrap, KeyStatus { has_former: true, ..rewrapped }, Progress::Done),
        ] {
            let after = NodeReply { node: 1, keys: Some(Some(after)) };
            assert_eq!(Progress::of(change, Some(&old), &after), expected, "{after:?}");
        }
        let silent = NodeReply { node: 1, keys: None };
        assert_eq!(Progress::of(Rewrap, Some(&old), &silent), Progress::Unknown);
    }
}
