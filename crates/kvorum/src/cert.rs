//! `kvorum cert`: a cluster's CA and its node and user certificates.

mod issue;
mod show;

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use kvorum_tls::{CertificateAuthority, read_pem};

use crate::duration;
use crate::exit::{Exit, WrongUsage};
use crate::output;

/// Where certificates are made unless told otherwise.
const DIRECTORY: &str = "kvorum-certs";
/// The certificate of the CA, in its directory.
pub const CA_CERT: &str = "ca.crt";
/// The private key of the CA, in its directory.
pub const CA_KEY: &str = "ca.key";
/// Its subdirectory for the certificates of invited nodes, whose keys are on their own hosts.
pub const INVITED: &str = "invited";

/// The commands below `kvorum cert`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create the CA that signs a cluster's certificates.
    Init(InitOptions),
    /// Issue or renew a node or user certificate.
    Issue(issue::Options),
    /// Show a certificate's subject, hosts and validity.
    Show(show::Options),
}

/// Options of `kvorum cert init`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  kvorum cert init --cluster shop

Anyone with the CA key can issue node certificates: do not store it on the nodes.")]
pub struct InitOptions {
    /// Output directory.
    #[arg(long, default_value = DIRECTORY, value_name = "DIR")]
    dir: PathBuf,
    /// Cluster name, as configured on the nodes.
    #[arg(long, default_value = "kvorum", value_name = "NAME")]
    cluster: String,
    /// Validity period.
    #[arg(long, default_value = "3650d", value_name = "TIME", value_parser = duration::parse)]
    lifetime: Duration,
}

/// Runs a command.
///
/// # Errors
/// What the user is told.
pub fn run(command: &Command) -> anyhow::Result<Exit> {
    match command {
        Command::Init(options) => init(options),
        Command::Issue(options) => issue::run(options),
        Command::Show(options) => show::run(options),
    }
}

fn init(options: &InitOptions) -> anyhow::Result<Exit> {
    let InitOptions { dir, cluster, lifetime } = options;
    let cert = dir.join(CA_CERT);
    ensure!(!cert.exists(), "{} exists: refusing to replace a CA", cert.display());
    found(dir, cluster, *lifetime)?;
    let text = format!(
        "{} is the CA of the cluster {cluster}, and its key is beside it. Next:\n  kvorum \
             cert issue --node node-1 --host HOST",
        cert.display()
    );
    output::line(&text)?;
    Ok(Exit::Ok)
}

/// Makes a CA in a directory.
///
/// # Errors
/// Those of the file system, and names that are none for a certificate.
pub fn found(dir: &Path, cluster: &str, lifetime: Duration) -> anyhow::Result<()> {
    let issued = CertificateAuthority::found(cluster, lifetime)?;
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    // The certificate comes last: where it is, all is there.
    write(&dir.join(CA_KEY), &issued.key, Readers::Owner)?;
    write(&dir.join(CA_CERT), &issued.cert, Readers::All)
}

/// The CA in a directory.
///
/// # Errors
/// There is none, or it is of no use.
pub fn authority(dir: &Path) -> anyhow::Result<CertificateAuthority> {
    let cert = dir.join(CA_CERT);
    let key = dir.join(CA_KEY);
    ensure!(
        cert.try_exists()?,
        "there is no CA in {}: name the directory of the cluster's CA, or create one for a new \
         cluster with `kvorum cert init`",
        dir.display()
    );
    ensure!(
        key.try_exists()?,
        "the key of the CA is not in {}: run this command on the host that has {CA_KEY}, where \
         `kvorum init` set up node 1",
        dir.display()
    );
    Ok(CertificateAuthority::open(&read_pem(&cert)?, &read_pem(&key)?)?)
}

pub use issue::{Kind, LOCAL, issue};

/// Read permissions of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// Everybody who may read the directory.
    All,
    /// Nobody but its owner.
    Owner,
}

/// Refuses to replace a file without `--force`.
///
/// # Errors
/// [`WrongUsage`] if it exists.
pub fn refuse_existing(path: &Path, force: bool) -> Result<(), WrongUsage> {
    if path.exists() && !force {
        return Err(WrongUsage(format!("{} already exists; --force replaces it", path.display())));
    }
    Ok(())
}

/// Writes a file in place of the one before, which is never seen half written.
///
/// # Errors
/// Those of the file system.
pub fn write(path: &Path, content: &str, readers: Readers) -> anyhow::Result<()> {
    let mode = if readers == Readers::Owner { 0o600 } else { 0o644 };
    let temporary = path.with_extension(format!("{}.new", std::process::id()));
    let written = || -> io::Result<()> {
        let mut file: File =
            File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
        file.write_all(content.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        // Data that is encrypted with a new master key must not outlive it in a power failure.
        File::open(path.with_file_name("."))?.sync_all()
    };
    written().with_context(|| format!("cannot write {}", path.display()))
}
