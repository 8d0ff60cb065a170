//! `kvorum cluster`: the life cycle of nodes.

pub mod change;
mod progress;
mod session;
pub mod text;

use clap::{Args, Subcommand};
use kvorum_client::Change;
use serde_json::json;

use self::change::{ChangeFlags, WaitFlags};
use self::progress::Goal;
use crate::exit::{Exit, Failure};
use crate::node_arg;
use crate::output;
use crate::target::Target;

/// The subcommands of `kvorum cluster`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show members, metadata voters and moves.
    #[command(visible_alias = "nodes")]
    #[command(after_help = "\
Example:
  kvorum cluster status --output json")]
    Status(Target),
    /// Show the replicas and the leader of each partition.
    #[command(after_help = "\
Example:
  kvorum cluster layout --keyspace default")]
    Layout {
        /// The keyspace.
        #[arg(long, short, default_value = "default", value_name = "NAME")]
        keyspace: String,
        #[command(flatten)]
        target: Target,
    },
    /// Move all replicas off a node.
    #[command(after_help = "\
Examples:
  kvorum cluster drain 4 --dry-run
  kvorum cluster drain node-4 --yes")]
    Drain(NodeOptions),
    /// Let a drained node take replicas again.
    #[command(after_help = "\
Example:
  kvorum cluster undrain 4")]
    Undrain(NodeOptions),
    /// Drain a node, running or not, and remove it permanently.
    #[command(after_help = "\
Example:
  kvorum cluster remove 4")]
    Remove(NodeOptions),
    /// Remove a node and give its replicas to another one.
    #[command(after_help = "\
Example:
  kvorum cluster replace 2 4")]
    Replace {
        /// Number or name of the node to remove.
        old: String,
        /// Its replacement, which must have joined [default: the emptiest node]
        new: Option<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Even out the replicas according to weights and zones.
    #[command(after_help = "\
Example:
  kvorum cluster rebalance --dry-run")]
    Rebalance(ChangeFlags),
    /// Wait until the layout equals its target and nothing is under-replicated.
    #[command(after_help = "\
Example:
  kvorum cluster wait --timeout 10m

Exit code 0 once the cluster is settled, 3 after the timeout.")]
    Wait(WaitFlags),
    /// Check that every partition keeps its quorum without a node.
    #[command(after_help = "\
Example:
  kvorum cluster can-stop 2 && systemctl stop kvorum

Exit code 0 if the stop is safe, 1 if it is not, 3 if the cluster cannot tell.")]
    CanStop {
        /// The node's number or name.
        #[arg(value_name = "NODE")]
        id: String,
        #[command(flatten)]
        target: Target,
    },
    /// Continue with the reachable nodes after the loss of a majority.
    #[command(after_help = "\
Examples:
  kvorum cluster recover --dry-run --endpoint 10.0.0.3:50051
  kvorum cluster recover --accept-data-loss --endpoint 10.0.0.3:50051

All nodes that the endpoint does not reach must be stopped; --yes confirms that they are.")]
    Recover {
        /// Accept that acknowledged writes may be lost.
        #[arg(long)]
        accept_data_loss: bool,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Raise the feature level after all nodes run a new release. This rules out a downgrade.
    #[command(after_help = "\
Example:
  kvorum cluster upgrade")]
    Upgrade(ChangeFlags),
}

/// Options of a command on one node.
#[derive(Args, Debug)]
pub struct NodeOptions {
    /// The node's number or name.
    #[arg(value_name = "NODE")]
    id: String,
    #[command(flatten)]
    flags: ChangeFlags,
}

impl NodeOptions {
    fn run(&self, change: fn(u32) -> Change) -> anyhow::Result<Exit> {
        self.flags.run_with_nodes(|id_of| id_of(&self.id).map(change))
    }
}

/// Runs `kvorum cluster`.
///
/// # Errors
/// If the command is refused or the cluster does not answer.
pub fn run(command: Command) -> anyhow::Result<Exit> {
    match command {
        Command::Status(target) => status(&target),
        Command::Layout { keyspace, target } => layout(&keyspace, &target),
        Command::Drain(options) => options.run(Change::Drain),
        Command::Undrain(options) => options.run(Change::Undrain),
        Command::Remove(options) => options.run(Change::Remove),
        Command::Replace { old, new, flags } => flags.run_with_nodes(|id_of| {
            let old = id_of(&old)?;
            Ok(Change::Replace(old, new.as_deref().map(id_of).transpose()?))
        }),
        Command::Rebalance(flags) => flags.run(&Change::Rebalance),
        Command::Wait(flags) => wait(&flags),
        Command::CanStop { id, target } => can_stop(&id, &target),
        Command::Recover { accept_data_loss, flags } => {
            flags.run(&Change::Recover { accept_data_loss })
        }
        Command::Upgrade(flags) => flags.run(&Change::Upgrade),
    }
}

fn status(target: &Target) -> anyhow::Result<Exit> {
    let (client, runtime) = target.connect()?;
    let status = runtime.block_on(client.cluster_status(false)).map_err(Failure::from)?;
    output::print(target.output, &text::status(&status), &json!(status))?;
    Ok(Exit::Ok)
}

fn layout(keyspace: &str, target: &Target) -> anyhow::Result<Exit> {
    let (client, runtime) = target.connect()?;
    let partitions = runtime.block_on(client.layout(keyspace)).map_err(Failure::from)?;
    output::print(target.output, &text::layout(&partitions), &json!({ "partitions": partitions }))?;
    Ok(Exit::Ok)
}

fn wait(flags: &WaitFlags) -> anyhow::Result<Exit> {
    let (mut session, runtime) = flags.connect()?;
    let status =
        runtime.block_on(progress::follow(&mut session, Goal::Settled, flags.timeout()))?;
    output::print(flags.output(), &Goal::Settled.to_string(), &json!(status))?;
    Ok(Exit::Ok)
}

fn can_stop(node: &str, target: &Target) -> anyhow::Result<Exit> {
    let (client, runtime) = target.connect()?;
    let id = runtime.block_on(node_arg::resolve(node, client.cluster_status(false)))?;
    let check = runtime.block_on(client.can_stop(id)).map_err(Failure::from)?;
    let text = match &check.reason {
        None => format!("node {id} can be stopped safely"),
        Some(reason) => format!("do not stop node {id}: {reason}"),
    };
    output::print(target.output, &text, &json!(check))?;
    Ok(if check.safe { Exit::Ok } else { Exit::Failed })
}
