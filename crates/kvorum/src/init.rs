//! `kvorum init`: interactive setup of a node's configuration.
//!
//! Each question has a flag. The same answers with another number set up the next node.

mod answers;
mod questions;

use std::io::BufReader;
use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use kvorum_server::config::{Config, Inputs, file_with};

use crate::exit::{Exit, WrongUsage};
use crate::{output, server};
use answers::{Answers, Hosts, YesNo};
use questions::Questions;

/// Options of `kvorum init`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  kvorum init
  kvorum init --nodes 3 --node 1 --hosts db1.example.org,db2.example.org,db3.example.org --yes
  kvorum init --nodes 1 --yes --run

Prompts for anything not given as a flag and writes a file for `kvorum server --config`. Nodes
on one machine get separate ports. Give every node the same answers except for its number. Start
with node 1: it generates the certificates and secrets of all nodes, which you copy to their
hosts.")]
pub struct Options {
    /// Number of nodes in the cluster.
    #[arg(long, value_name = "NUMBER")]
    nodes: Option<u32>,
    /// The host of each node, from node 1 on, as the others and clients reach it; or `localhost`, if all of
    /// them run on this machine.
    #[arg(long, value_name = "HOST,HOST")]
    hosts: Option<Hosts>,
    /// Number of this node, starting at 1.
    #[arg(long, value_name = "NUMBER")]
    node: Option<u32>,
    /// Replicas per key.
    #[arg(long, value_name = "NUMBER")]
    replication_factor: Option<u32>,
    /// Data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Enable authentication, TLS and encryption at rest: yes or no.
    #[arg(long, value_name = "YES|NO")]
    secure: Option<YesNo>,
    /// Directory of certificates, users and secrets; created if missing.
    #[arg(long, default_value = "kvorum-secrets", value_name = "DIR")]
    secrets: PathBuf,
    /// The file to write [default: kvorum.toml, or nodeN.toml for several nodes on one machine]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Overwrite an existing file.
    #[arg(long)]
    force: bool,
    /// Accept the defaults instead of prompting.
    #[arg(long)]
    yes: bool,
    /// Start the node.
    #[arg(long)]
    run: bool,
}

/// Runs the command.
///
/// # Errors
/// An answer makes no sense, the file is there already, or the node does not start.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let input = BufReader::new(std::io::stdin());
    let mut questions = Questions::new(input, std::io::stderr(), options.yes);
    let answers = Answers::of(options, &mut questions)?;
    let file = options.file.clone().unwrap_or_else(|| answers.usual_file());
    if file.exists() && !options.force {
        let said = format!("{} already exists; --force replaces it", file.display());
        return Err(WrongUsage(said).into());
    }
    if answers.secure && !answers.are_secrets_in(&options.secrets) {
        answers.may_make_secrets(&options.secrets).map_err(WrongUsage)?;
        answers.make_secrets(&options.secrets)?;
        output::line(&format!("{}: certificates, users and secrets", options.secrets.display()))?;
    }
    std::fs::write(&file, file_with(&answers.settings(&options.secrets)?))
        .with_context(|| format!("cannot write {}", file.display()))?;
    // A mistake shows now, and not when the node is started.
    Config::load(&Inputs { file: Some(file.clone()), ..Inputs::default() })?;
    output::line(&format!("{}: the settings of node {}", file.display(), answers.node))?;
    if options.run {
        return server::run(server::Options::of_file(file));
    }
    output::write(answers.next_steps(&file, &options.secrets).as_bytes())?;
    Ok(Exit::Ok)
}
