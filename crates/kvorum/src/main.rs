//! The kvorum binary and its command-line interface.
//!
//! One file per command (`server`, `dev`, `bench` and the data commands), each with its options
//! and a function `run`. What they share: [`exit`] says what a script can rely on, [`output`]
//! writes, [`discovery`] finds the cluster that `kvorum dev` runs, [`target`] turns `--node` and
//! `--endpoint` into a client with the certificates of [`tls`], [`nodes`] reaches every node of its cluster.

mod advice;
mod audit;
mod backup;
mod bench;
mod bootstrap;
mod cert;
mod cli;
mod cluster;
mod config;
mod data;
mod dev;
mod discovery;
mod duration;
mod exit;
mod export;
mod healthcheck;
mod import;
mod import_export;
mod init;
mod invite;
mod join_file;
mod key;
mod keyspace;
mod login;
mod man;
mod node_arg;
mod nodes;
mod output;
mod parent;
mod repair;
mod secrets;
mod server;
mod settings;
mod status;
mod target;
#[cfg(test)]
mod tests;
mod tls;
mod token;
mod top;
mod users;
mod watch;

use kvorum_allocator as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    // Clap itself answers --help, --version and impossible command lines (exit code 2).
    let command = cli::parse();
    match cli::run(command) {
        Ok(exit) => exit.into(),
        Err(error) => {
            output::complain(&format!("kvorum: {error:#}"));
            exit::Exit::of(&error).into()
        }
    }
}
