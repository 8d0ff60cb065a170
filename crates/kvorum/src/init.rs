//! `kvorum init`: interactive setup of a node's configuration.
//!
//! Each question has a flag. A secure node on another host takes its answers from a join file.

mod answers;
mod join;
mod key_location;
mod questions;
mod settings;

use std::io::BufReader;
use std::path::{Path, PathBuf};

use crate::bootstrap;
use anyhow::Context;
use clap::Args;
use kvorum_node::BootstrapPolicy;
use kvorum_server::config::{Config, Inputs, file_with, quoted};

use crate::exit::{Exit, WrongUsage};
use crate::invite::Member;
use crate::join_file::JoinFile;
use crate::node_arg;
use crate::secrets::MASTER_KEY;
use crate::{cert, output, server};
use answers::{Answers, Hosts, YesNo};
use questions::Questions;

/// Options of `kvorum init`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  kvorum init
  kvorum init --nodes 3 --node 1 --hosts db1.example.org,db2.example.org,db3.example.org --yes
  kvorum init --nodes 1 --yes --run
  kvorum init --join node-2.join

Prompts for anything not given as a flag and writes a file for `kvorum server --config`. Nodes
on one machine get separate ports. Start with node 1, which prints the steps for the others. In a
secure cluster it creates the CA and the administrator's credentials, which stay on its host, and
a join file for each other host. `kvorum invite` issues the join files of later nodes.")]
pub struct Options {
    /// Set up the node of this join file, with a master key of its own, without prompting.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["nodes", "hosts", "node", "replication_factor", "secure"]
    )]
    join: Option<PathBuf>,
    /// Number of nodes in the cluster.
    #[arg(long, value_name = "NUMBER")]
    nodes: Option<u32>,
    /// The host of each node, from node 1 on, as the others and clients reach it; or `localhost`, if all of
    /// them run on this machine.
    #[arg(long, value_name = "HOST,HOST")]
    hosts: Option<Hosts>,
    /// Number of this node, starting at 1.
    #[arg(long, value_name = "NUMBER", value_parser = node_arg::number)]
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
    /// Directory of certificates, users and secrets; created if missing. It holds the master key and
    /// the CA's key, so it must not be on the data volume.
    #[arg(long, default_value = "kvorum-secrets", value_name = "DIR")]
    secrets: PathBuf,
    /// The file to write [default: kvorum.toml, or nodeN.toml for several nodes on one machine]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Overwrite existing files, except the master key.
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
    let file = match &options.join {
        Some(path) => set_up_from_join_file(path, options)?,
        None => set_up_from_answers(options)?,
    };
    if options.run {
        server::keep_files_private();
        return server::run(server::Options::of_file(file));
    }
    Ok(Exit::Ok)
}

/// Returns the configuration file.
fn set_up_from_answers(options: &Options) -> anyhow::Result<PathBuf> {
    let input = BufReader::new(std::io::stdin());
    let mut questions = Questions::new(input, std::io::stderr(), options.yes);
    let answers = Answers::of(options, &mut questions)?;
    let file = options.file.clone().unwrap_or_else(|| answers.usual_file());
    cert::refuse_existing(&file, options.force)?;
    let dir = &options.secrets;
    if answers.secure && !answers.are_secrets_in(dir) {
        answers.may_make_secrets(dir).map_err(WrongUsage)?;
        key_location::check(dir, Path::new(&answers.data_dir))?;
        answers.make_secrets(dir)?;
        output::line(&format!("{}: certificates, users and secrets", dir.display()))?;
    }
    let config = write_config(&file, &answers.settings(dir)?, answers.node)?;
    if answers.node == 1 && config.bootstrap_policy() == BootstrapPolicy::Marker {
        permit_bootstrap(&config, &file)?;
    }
    let invited = invite_initial_nodes(&answers, &file, options)?;
    output::write(answers.other_nodes(dir, &invited).as_bytes())?;
    print_start(&file, options, answers.secure)?;
    output::write(answers.login(dir)?.as_bytes())?;
    Ok(file)
}

/// Issues the join files of the other hosts, and returns those that wait to be moved.
fn invite_initial_nodes<'a>(
    answers: &'a Answers,
    config: &Path,
    options: &Options,
) -> anyhow::Result<Vec<(&'a str, PathBuf)>> {
    let mut files = Vec::new();
    if !answers.secure || answers.node != 1 || !options.secrets.join(cert::CA_KEY).exists() {
        return Ok(files);
    }
    let member = Member::load(config, Some(&options.secrets))?;
    for (node, host) in answers.other_hosts() {
        let file = JoinFile::path(&options.secrets, node);
        // A node whose file was moved may be running with the key in it.
        let is_due = if file.exists() { options.force } else { !member.has_invited(node) };
        if is_due {
            member.invite(node, host, &file)?;
            output::line(&format!("{}: the join file of node {node}", file.display()))?;
        }
        if file.exists() {
            files.push((host, file));
        }
    }
    Ok(files)
}

/// Returns the configuration file.
fn set_up_from_join_file(path: &Path, options: &Options) -> anyhow::Result<PathBuf> {
    let join = JoinFile::read(path)?;
    let node = join.node;
    let file = options.file.clone();
    let file = file.unwrap_or_else(|| settings::usual_file(node, join.host.is_none()));
    cert::refuse_existing(&file, options.force)?;
    let data_dir = options.data_dir.clone().unwrap_or_else(|| settings::usual_data_dir(node));
    let settings = join::settings(&join, &options.secrets, &data_dir)?;
    key_location::check(&options.secrets, Path::new(&data_dir))?;
    join::unpack(&join, &options.secrets, options.force)?;
    let dir = options.secrets.display();
    output::line(&format!("{dir}: the certificate, secrets and master key of node {node}"))?;
    write_config(&file, &settings, node)?;
    output::line(&format!("{} is no longer needed: delete it.", path.display()))?;
    print_start(&file, options, true)?;
    Ok(file)
}

fn write_config(file: &Path, settings: &[(&str, String)], node: u32) -> anyhow::Result<Config> {
    std::fs::write(file, file_with(settings))
        .with_context(|| format!("cannot write {}", file.display()))?;
    // A mistake shows now, and not when the node is started.
    let config = Config::load(&Inputs { file: Some(file.to_owned()), ..Inputs::default() })?;
    config.tls()?;
    output::line(&format!("{}: the settings of node {node}", file.display()))?;
    Ok(config)
}

/// The data directory may belong to the user of a service, who then has to give the permission.
fn permit_bootstrap(config: &Config, file: &Path) -> anyhow::Result<()> {
    let data_dir = config.data_dir();
    output::line(&match bootstrap::permit(&data_dir) {
        Ok(()) => format!("{}: permitted to create the cluster, once", data_dir.display()),
        Err(error) => format!(
            "{error:#}\nThe node creates its cluster only after this has run as its user:\n  kvorum bootstrap --config {}",
            quoted(&file.to_string_lossy())
        ),
    })?;
    Ok(())
}

fn print_start(file: &Path, options: &Options, is_encrypted: bool) -> anyhow::Result<()> {
    if is_encrypted {
        let key = options.secrets.join(MASTER_KEY);
        output::line(&format!("\nBack up {}: this node's data needs it.", key.display()))?;
    }
    if !options.run {
        let file = quoted(&file.to_string_lossy());
        output::line(&format!("\nStart this node:\n  kvorum server --config {file}"))?;
    }
    Ok(())
}
