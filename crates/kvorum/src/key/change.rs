//! `kvorum key rotate` and `kvorum key rewrap`: change a key on every node and wait until the old
//! one is unused.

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
    #[arg(long, default_value = "60s", value_name = "TIME", value_parser = duration::parse)]
    wait: Duration,
    #[command(flatten)]
    target: Target,
}

/// Has every node change a key.
///
/// # Errors
/// If no node answers.
pub fn run(change: KeyChange, options: &Options) -> anyhow::Result<Exit> {
    let (client, runtime) = options.target.connect()?;
    let (told, problems) =
        runtime.block_on(change_all(change, options, &client)).map_err(Failure::from)?;
    show(&told, options.target.output)?;
    for problem in &problems {
        output::complain(problem);
    }
    let over = told.iter().all(|told| !is_under_way(told));
    Ok(if over && problems.is_empty() { Exit::Ok } else { Exit::Unavailable })
}

/// What the nodes tell in the end, and which did not begin.
async fn change_all(
    change: KeyChange,
    options: &Options,
    client: &Client,
) -> Result<(Vec<NodeReply>, Vec<String>), Error> {
    let deadline = Instant::now() + options.wait;
    let (mut begun, mut problems) = (Vec::new(), Vec::new());
    for (node, its_client) in nodes::each(client).await? {
        let answer = match &its_client {
            Some(its_client) => its_client.change_key(change).await.map_err(|it| it.to_string()),
            None => Err("its address is not known".to_owned()),
        };
        if let Err(why) = answer {
            problems.push(format!("node {}: {why}", node.id));
        }
        begun.extend(its_client.map(|its_client| (node.id, its_client)));
    }
    let bar = progress_bar();
    loop {
        let mut told = Vec::new();
        for (node, its_client) in &begun {
            told.push(NodeReply { node: *node, keys: its_client.key_status().await.ok() });
        }
        advance(&bar, &told);
        if !told.iter().any(is_under_way) || Instant::now() >= deadline {
            bar.finish_and_clear();
            return Ok((told, problems));
        }
        // Nobody tells when a node has got further.
        tokio::time::sleep(ASK).await;
    }
}

fn is_under_way(told: &NodeReply) -> bool {
    told.keys.iter().flatten().any(|keys| keys.pending || keys.has_former)
}

fn progress_bar() -> ProgressBar {
    let bar = ProgressBar::new(0);
    match ProgressStyle::with_template("  {wide_bar} {bytes} of {total_bytes}") {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

fn advance(bar: &ProgressBar, told: &[NodeReply]) {
    let keys = || told.iter().filter_map(|told| told.keys.as_ref()?.as_ref());
    let total: u64 = keys().map(|keys| keys.log_bytes).sum();
    let left: u64 = keys().map(|KeyStatus { former_bytes, .. }| former_bytes).sum();
    bar.set_length(total);
    bar.set_position(total.saturating_sub(left));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_over_when_no_node_that_answers_needs_a_former_key() {
        let told = |keys| NodeReply { node: 1, keys };
        let keys = KeyStatus::default();
        assert!(!is_under_way(&told(None)) && !is_under_way(&told(Some(None))));
        assert!(!is_under_way(&told(Some(Some(keys.clone())))));
        assert!(is_under_way(&told(Some(Some(KeyStatus { pending: true, ..keys.clone() })))));
        assert!(is_under_way(&told(Some(Some(KeyStatus { has_former: true, ..keys })))));
    }
}
