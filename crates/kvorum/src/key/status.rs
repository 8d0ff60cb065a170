//! `kvorum key status`: one line per node.

use std::collections::BTreeSet;

use clap::Args;
use kvorum_client::{Client, Error, KeyStatus};
use serde_json::{Value, json};

use crate::exit::{Exit, Failure};
use crate::nodes;
use crate::output::{self, Format, size};
use crate::target::Target;

/// Options of `kvorum key status`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  kvorum key status --output json

Exit code 0 if every node answers, 3 otherwise.")]
pub struct Options {
    #[command(flatten)]
    target: Target,
}

/// One node's reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeReply {
    pub(super) node: u32,
    /// Nothing if it does not answer; within, nothing if its data is not encrypted.
    pub(super) keys: Option<Option<KeyStatus>>,
}

/// Runs `kvorum key status`.
///
/// # Errors
/// If no node answers.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let (client, runtime) = options.target.connect()?;
    let told = runtime.block_on(ask_all(&client)).map_err(Failure::from)?;
    show(&told, &BTreeSet::new(), options.target.output)?;
    let all_answer = told.iter().all(|told| told.keys.is_some());
    Ok(if all_answer { Exit::Ok } else { Exit::Unavailable })
}

async fn ask_all(client: &Client) -> Result<Vec<NodeReply>, Error> {
    let mut all = Vec::new();
    for (node, its_client) in nodes::each(client).await? {
        let keys = match its_client {
            Some(its_client) => its_client.key_status().await.ok(),
            None => None,
        };
        all.push(NodeReply { node: node.id, keys });
    }
    Ok(all)
}

/// Prints the nodes' keys, and which of the `former` master keys no node needs any more.
pub(super) fn show(
    told: &[NodeReply],
    former: &BTreeSet<&str>,
    format: Format,
) -> anyhow::Result<()> {
    let masters = MasterKeys::of(told, former);
    let document = json!({
        "nodes": told.iter().map(document).collect::<Vec<_>>(),
        "needed_master_keys": masters.is_complete.then_some(&masters.needed),
        "retired_master_keys": masters.retired,
    });
    output::print(format, &(text(told) + &masters.text()), &document)?;
    Ok(())
}

/// The ids of the master keys that an operator must keep, and may remove.
struct MasterKeys<'a> {
    needed: BTreeSet<&'a str>,
    /// Every node has answered, and none is about to change its key.
    is_complete: bool,
    retired: BTreeSet<&'a str>,
}

impl<'a> MasterKeys<'a> {
    fn of(told: &'a [NodeReply], former: &BTreeSet<&'a str>) -> MasterKeys<'a> {
        let keys = || told.iter().filter_map(|told| told.keys.as_ref()?.as_ref());
        let needed: BTreeSet<&str> = keys().map(|keys| keys.master_key.as_str()).collect();
        let is_complete =
            told.iter().all(|told| told.keys.is_some()) && !keys().any(|keys| keys.pending);
        let retired = former.difference(&needed).copied().filter(|_| is_complete).collect();
        MasterKeys { needed, is_complete, retired }
    }

    fn text(&self) -> String {
        if !self.is_complete {
            return "\nkeep all master keys: a node does not answer, or is changing a key"
                .to_owned();
        }
        let line = |label: &str, ids: &BTreeSet<&str>| match ids.is_empty() {
            true => String::new(),
            false => format!("\n{label}: {}", Vec::from_iter(ids.iter().copied()).join(", ")),
        };
        line("master keys still needed", &self.needed)
            + &line("needed only for older backups", &self.retired)
    }
}

fn text(told: &[NodeReply]) -> String {
    let line = |told: &NodeReply| {
        let keys = match &told.keys {
            None => "does not answer".to_owned(),
            Some(None) => "is not encrypted".to_owned(),
            Some(Some(keys)) => {
                let KeyStatus { master_key, data_key, .. } = keys;
                format!("data key {data_key}, master key {master_key}: {}", progress(keys))
            }
        };
        format!("  node {:<4} {keys}", told.node)
    };
    told.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// How far the node is with what was asked for.
fn progress(keys: &KeyStatus) -> String {
    match keys {
        KeyStatus { pending: true, .. } => "a new key is about to be used".to_owned(),
        KeyStatus { has_former: true, former_bytes, log_bytes, .. } => {
            let left = size(*former_bytes);
            let all = size(*log_bytes);
            format!("{left} of {all} are still to be encrypted with it")
        }
        KeyStatus { log_bytes, .. } => format!("all of {}", size(*log_bytes)),
    }
}

fn document(told: &NodeReply) -> Value {
    let keys = told.keys.iter().flatten().next().map(|keys| {
        json!({
            "master_key": keys.master_key,
            "data_key": keys.data_key,
            "pending": keys.pending,
            "log_bytes": keys.log_bytes,
            "former_bytes": keys.former_bytes,
            "has_former": keys.has_former,
        })
    });
    json!({ "id": told.node, "answers": told.keys.is_some(), "keys": keys })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_key_retired_only_when_unneeded() {
        let with = |master: &str, pending| {
            Some(Some(KeyStatus { master_key: master.to_owned(), pending, ..KeyStatus::default() }))
        };
        for (second, expected) in [
            (
                with("new", false),
                "\nmaster keys still needed: new\nneeded only for older backups: old",
            ),
            (with("old", false), "\nmaster keys still needed: new, old"),
            (
                with("new", true),
                "\nkeep all master keys: a node does not answer, or is changing a key",
            ),
            (None, "\nkeep all master keys: a node does not answer, or is changing a key"),
        ] {
            let told = [with("new", false), second].map(|keys| NodeReply { node: 1, keys });
            let masters = MasterKeys::of(&told, &["old"].into());
            assert_eq!(masters.text(), expected);
            assert_eq!(masters.retired.is_empty(), !expected.contains("older backups"));
        }
    }

    #[test]
    fn each_node_has_a_line() {
        let keys = KeyStatus {
            master_key: "m".to_owned(),
            data_key: "d".to_owned(),
            log_bytes: 4096,
            ..KeyStatus::default()
        };
        let changing = KeyStatus { has_former: true, former_bytes: 1024, ..keys.clone() };
        let told = [Some(Some(keys)), Some(Some(changing)), Some(None), None];
        let told: Vec<NodeReply> =
            (1..).zip(told).map(|(node, keys)| NodeReply { node, keys }).collect();
        let expected = "  node 1    data key d, master key m: all of 4.0 KiB\n  \
                        node 2    data key d, master key m: 1.0 KiB of 4.0 KiB are still to be \
                        encrypted with it\n  node 3    is not encrypted\n  node 4    does not answer";
        assert_eq!(text(&told), expected);
        assert_eq!(document(&told[2]), json!({ "id": 3, "answers": true, "keys": null }));
    }
}
