//! `kvorum cert issue`: a certificate for a node or a user.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use clap::Args;
use kvorum_server::config::Inputs;
use kvorum_tls::{Certificate, CertificateAuthority, Role, read_pem};

use super::{CA_CERT, DIRECTORY, INVITED, Readers, authority, write};
use crate::duration;
use crate::exit::Exit;
use crate::output;

/// The hosts of a node that is told none: this machine, as seen from itself.
pub const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Options of `kvorum cert issue`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum cert issue --node node-1 --host db1.example.org,10.0.0.1
  kvorum cert issue --user alice --lifetime 30d

Run the command again to renew the certificate. The key and hosts are kept, and a running node
reloads it automatically. For a node that was set up with a join file, only the certificate is
written: copy it to that node's host.")]
pub struct Options {
    #[command(flatten)]
    kind: Kind,
    /// Comma-separated host names and addresses at which clients reach the node [default: those of
    /// its previous certificate, else this machine's]
    #[arg(long, value_name = "HOST", value_delimiter = ',', conflicts_with = "user")]
    host: Vec<String>,
    /// Validity period, capped at the CA's.
    #[arg(long, default_value = "365d", value_name = "TIME", value_parser = duration::parse)]
    lifetime: Duration,
    /// Directory of the CA [default: kvorum-certs, else the one that `kvorum init` or `kvorum
    /// secrets` made here]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// The subject of a certificate.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
pub struct Kind {
    /// Node name, as configured on the node.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// User name.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
}

impl Kind {
    /// A node.
    pub fn node(name: impl Into<String>) -> Kind {
        Kind { node: Some(name.into()), user: None }
    }

    /// A user.
    pub fn user(name: impl Into<String>) -> Kind {
        Kind { node: None, user: Some(name.into()) }
    }

    fn who(&self) -> (Role, &str) {
        match (&self.node, &self.user) {
            (Some(name), _) => (Role::Node, name),
            (None, user) => (Role::User, user.as_deref().unwrap_or_default()),
        }
    }

    /// Where its certificate and its key are, in a directory.
    #[must_use]
    pub fn files(&self, dir: &Path) -> (PathBuf, PathBuf) {
        let (role, name) = self.who();
        let name = if role == Role::User { format!("user-{name}") } else { name.to_owned() };
        (dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")))
    }
}

pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let Options { kind, host, lifetime, dir } = options;
    let dir = &dir.clone().unwrap_or_else(find_authority);
    let authority = authority(dir)?;
    let hosts: Vec<String> =
        host.iter().flat_map(|host| host.split_whitespace()).map(str::to_owned).collect();
    let (invited, _) = kind.files(&dir.join(INVITED));
    if invited.try_exists()? && !kind.files(dir).1.try_exists()? {
        let former = read_pem(&invited)?;
        let hosts = if hosts.is_empty() { hosts_of(&former).unwrap_or_default() } else { hosts };
        write(&invited, &authority.renew(kind.who(), &hosts, *lifetime, &former)?, Readers::All)?;
        output::line(&invited.display().to_string())?;
        return Ok(Exit::Ok);
    }
    let (cert, key) = issue(&authority, dir, kind, &hosts, *lifetime)?;
    output::line(&format!("{}\n{}", cert.display(), key.display()))?;
    Ok(Exit::Ok)
}

/// The first of the usual directories that has a CA certificate.
fn find_authority() -> PathBuf {
    let node = Inputs { file: Some("kvorum.toml".into()), ..Inputs::default() };
    let configured = node.value("tls_ca").and_then(|ca| Some(Path::new(&ca).parent()?.to_owned()));
    let mut usual = [DIRECTORY, "kvorum-secrets"].map(PathBuf::from).into_iter().chain(configured);
    usual.find(|dir| dir.join(CA_CERT).exists()).unwrap_or_else(|| DIRECTORY.into())
}

fn hosts_of(pem: &str) -> Option<Vec<String>> {
    Some(Certificate::read_all(pem).ok()?.into_iter().next()?.hosts)
}

/// Makes or renews a certificate in a directory; returns where it and its key are.
///
/// # Errors
/// Those of the file system, and names that are none for a certificate.
pub fn issue(
    authority: &CertificateAuthority,
    dir: &Path,
    kind: &Kind,
    hosts: &[String],
    lifetime: Duration,
) -> anyhow::Result<(PathBuf, PathBuf)> {
    let (role, name) = kind.who();
    // A user name becomes part of a file name, which has at most 255 bytes.
    let (symbols, longest) = if role == Role::User { ("-_.@:+", 200) } else { ("-_.", 63) };
    let good = |c: char| c.is_ascii_alphanumeric() || symbols.contains(c);
    let is_name = (1..=longest).contains(&name.len()) && name.chars().all(good);
    ensure!(is_name, "a name has 1 to {longest} letters, digits and characters from {symbols}");
    let (cert, key) = kind.files(dir);
    let former = read_pem(&cert).ok().and_then(|pem| hosts_of(&pem));
    let hosts = match (role, hosts) {
        (Role::User, _) => Vec::new(),
        (Role::Node, []) => former.unwrap_or_else(|| LOCAL.map(str::to_owned).to_vec()),
        (Role::Node, hosts) => hosts.to_vec(),
    };
    // With the key it had, one file changes and not two: a node never sees half of it.
    let kept = key.try_exists()?.then(|| read_pem(&key)).transpose()?;
    let issued = authority.issue((role, name), &hosts, lifetime, kept.as_deref())?;
    if kept.is_none() {
        write(&key, &issued.key, Readers::Owner)?;
    }
    write(&cert, &issued.cert, Readers::All)?;
    Ok((cert, key))
}
