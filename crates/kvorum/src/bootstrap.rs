//! `kvorum bootstrap`: permits an empty node to create a cluster.

use std::path::Path;

use anyhow::{Context, anyhow};
use clap::Args;
use kvorum_server::config::{Config, ConfigError};

use crate::exit::{Exit, WrongUsage};
use crate::settings::SettingFlags;
use crate::{advice, output};

/// Options of `kvorum bootstrap`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum bootstrap --config kvorum.toml
  kvorum bootstrap --data-dir /var/lib/kvorum

Run it once, for one initial node, before or after that node is started. It leaves a marker in the
data directory. The node creates the cluster when it has met all its `peers` and they are empty too.
If one of them has a cluster, the node enters that instead.")]
pub struct Options {
    #[command(flatten)]
    settings: SettingFlags,
}

/// Runs the command.
///
/// # Errors
/// The settings are wrong or those of a node that creates no cluster, or the marker cannot be written.
pub fn run(options: Options) -> anyhow::Result<Exit> {
    let given = options.settings.given();
    let wrong = |why: ConfigError| anyhow!(advice::refusal(&why.into(), &given));
    let node = Config::load(&given).map_err(wrong)?.node_options();
    if node.gateway || !node.join.is_empty() {
        let why =
            "a gateway or a node with `join` creates no cluster; run this for an initial node";
        return Err(WrongUsage(why.to_owned()).into());
    }
    permit(&node.data_dir)?;
    let dir = node.data_dir.display();
    output::line(&format!("the node of {dir} may create a cluster, unless it has or finds one"))?;
    Ok(Exit::Ok)
}

/// Leaves the marker in a data directory.
pub fn permit(data_dir: &Path) -> anyhow::Result<()> {
    kvorum_node::permit_bootstrap(data_dir)
        .with_context(|| format!("cannot write to {}", data_dir.display()))
}
