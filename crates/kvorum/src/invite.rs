//! `kvorum invite`: issues the join file of a new node, on the host that has the CA's key.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use kvorum_node::PeerAddress;
use kvorum_server::config::{self, Config, Inputs, quoted};
use kvorum_tls::{Certificate, Role, read_pem};

use crate::cert::{self, CA_CERT, Kind, Readers};
use crate::exit::{Exit, WrongUsage};
use crate::join_file::{JoinFile, SHARED_SETTINGS};
use crate::login::secret_in;
use crate::node_arg;
use crate::output;
use crate::secrets::{YEAR, node_name};

/// The settings for which a new node gets values of its own, or needs none.
const OWN_SETTINGS: [&str; 24] = [
    "node_num",
    "name",
    "data_dir",
    "bind",
    "advertise_host",
    "resp_port",
    "resp_cluster_port",
    "resp_sentinel_port",
    "grpc_port",
    "http_port",
    "peer_port",
    "gossip_port",
    "peers",
    "join",
    "total_nodes",
    "cluster_secret",
    "cluster_secret_file",
    "master_key_file",
    "tls_cert",
    "tls_key",
    "tls_ca",
    "users_file",
    "jwt_secret",
    "jwt_secret_file",
];

/// Options of `kvorum invite`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Example:
  kvorum invite db4.example.org

Run it where `kvorum init` made the CA; it does not contact the cluster. It writes one file for
`kvorum init --join` on the new host, with that node's certificate and private key, the CA's
certificate, the cluster and token secrets, and the settings that all nodes share.")]
pub struct Options {
    /// Host name or IP address of the new node; `localhost` if all nodes run on this machine.
    host: String,
    /// Configuration file of the member on this host.
    #[arg(long, default_value = "kvorum.toml", value_name = "FILE")]
    config: PathBuf,
    /// Number of the new node [default: the next one without a certificate]
    #[arg(long, value_name = "NUMBER", value_parser = node_arg::number)]
    node: Option<u32>,
    /// Directory of the CA and its key [default: that of the member's `tls_ca`]
    #[arg(long, value_name = "DIR")]
    authority: Option<PathBuf>,
    /// The file to write [default: node-N.join in the directory of the CA]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Overwrite an existing file.
    #[arg(long)]
    force: bool,
}

/// Runs the command.
///
/// # Errors
/// The member is not secure, the CA's key is elsewhere, or the file exists.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let member = Member::load(&options.config, options.authority.as_deref())?;
    let host = options.host.trim();
    member.check_host(host).map_err(WrongUsage)?;
    let node = options.node.map_or_else(|| member.next_node(), Ok)?;
    let file = options.file.clone().unwrap_or_else(|| JoinFile::path(&member.authority, node));
    cert::refuse_existing(&file, options.force)?;
    member.invite(node, host, &file)?;
    output::line(&format!("{}: the join file of node {node}", file.display()))?;
    let omitted = member.omitted_settings();
    if !omitted.is_empty() {
        let config = options.config.display();
        output::line(&format!("It lacks these settings of {config}: {}", omitted.join(", ")))?;
    }
    if member.is_local() {
        let file = quoted(&file.to_string_lossy());
        output::line(&format!("\nSet up the node:\n  kvorum init --join {file}"))?;
    } else {
        output::write(steps(&[(host, file)]).as_bytes())?;
    }
    Ok(Exit::Ok)
}

/// The commands that take join files to their hosts and use them there.
#[must_use]
pub fn steps(files: &[(&str, PathBuf)]) -> String {
    let mut moves = String::new();
    let mut joins = String::new();
    for (host, file) in files {
        let path = quoted(&file.to_string_lossy());
        let name = quoted(&file.file_name().unwrap_or_default().to_string_lossy());
        let target = if host.contains(':') { format!("[{host}]") } else { (*host).to_owned() };
        moves += &format!("  scp {path} {target}: && rm {path}\n");
        joins += &format!("\nOn {host}:\n  kvorum init --join {name}\n");
    }
    format!(
        "\nA join file holds its node's private key. Move it to that host only:\n{moves}{joins}"
    )
}

/// The member on this host, as its configuration file describes it.
pub struct Member {
    inputs: Inputs,
    config: Config,
    /// The CA certificates that it trusts, as PEM.
    trusted: String,
    cluster_secret: String,
    /// The directory of the CA.
    authority: PathBuf,
}

impl Member {
    /// Reads the configuration file. The environment does not count: in an administrator's shell,
    /// `KVORUM_TLS_CERT` names a user's certificate.
    ///
    /// # Errors
    /// The file is invalid, or the member lacks TLS, a cluster secret or authentication.
    pub fn load(file: &Path, authority: Option<&Path>) -> anyhow::Result<Member> {
        let inputs = Inputs { file: Some(file.to_owned()), ..Inputs::default() };
        let config = Config::load(&inputs)?;
        let tls = config.certificate_files()?.filter(|_| config.users().are_required());
        let (Some(tls), Some(cluster_secret)) = (tls, secret(&inputs, "cluster_secret")?) else {
            return Err(WrongUsage(format!(
                "{} must set TLS, a cluster secret and auth=required; a node joins any other \
                 cluster with `kvorum server --join`",
                file.display()
            ))
            .into());
        };
        let beside_ca = tls.ca.parent().unwrap_or(Path::new(""));
        // Relative paths keep the printed commands short.
        let here = std::env::current_dir().unwrap_or_default();
        let beside_ca = beside_ca.strip_prefix(here).unwrap_or(beside_ca);
        let authority = authority.unwrap_or(beside_ca).to_owned();
        let trusted = read_pem(&tls.ca)?;
        Ok(Member { inputs, config, trusted, cluster_secret, authority })
    }

    /// Issues the certificate of a node and writes its join file. Only that file holds its key.
    ///
    /// # Errors
    /// The node is this member, the CA is unusable or another cluster's, or a write fails.
    pub fn invite(&self, node: u32, host: &str, file: &Path) -> anyhow::Result<()> {
        let own = self.config.node_options().id.get();
        ensure!(node != own, WrongUsage(format!("node {node} is the member on this host")));
        let authority = cert::authority(&self.authority)?;
        let signer = self.authority.join(CA_CERT);
        let trusted = Certificate::read_all(&self.trusted)?;
        ensure!(
            Certificate::read_all(&read_pem(&signer)?)?
                .iter()
                .take(1)
                .all(|ca| trusted.contains(ca)),
            "the member does not trust the CA {}",
            signer.display()
        );
        let name = node_name(node);
        let hosts: Vec<String> = [host].into_iter().chain(cert::LOCAL).map(str::to_owned).collect();
        // `kvorum secrets` leaves the keys of all nodes here, and renewals use them.
        let (_, key) = Kind::node(&name).files(&self.authority);
        let kept = key.try_exists()?.then(|| read_pem(&key)).transpose()?;
        let issued = authority.issue((Role::Node, &name), &hosts, YEAR, kept.as_deref())?;
        let join = JoinFile {
            node,
            host: (!self.is_local()).then(|| host.to_owned()),
            settings: self.settings_of(node, host)?,
            ca: self.trusted.clone(),
            cert: issued.cert,
            key: issued.key,
            cluster_secret: self.cluster_secret.clone(),
            token_secret: secret(&self.inputs, "jwt_secret")?,
        };
        cert::write(file, &join.encode()?, Readers::Owner)?;
        let record = self.authority.join(cert::INVITED);
        std::fs::create_dir_all(&record)
            .with_context(|| format!("cannot create {}", record.display()))?;
        cert::write(&Kind::node(name).files(&record).0, &join.cert, Readers::All)
    }

    /// Whether a join file was ever issued for a node.
    #[must_use]
    pub fn has_invited(&self, node: u32) -> bool {
        Kind::node(node_name(node)).files(&self.authority.join(cert::INVITED)).0.exists()
    }

    fn is_local(&self) -> bool {
        self.config.grpc_address().ip().is_loopback()
    }

    fn check_host(&self, host: &str) -> Result<(), String> {
        let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        if host.is_empty() || !is_name && host.parse::<IpAddr>().is_err() {
            return Err(format!("invalid host {host:?}: give a name or IP address without a port"));
        }
        match (self.is_local(), cert::LOCAL.contains(&host)) {
            (true, false) => Err(format!(
                "the member listens on loopback only, where {host} cannot reach it: set its bind \
                 and advertise_host, or invite localhost"
            )),
            (false, true) => {
                Err(format!("other hosts cannot reach {host}: give the new node's own host name"))
            }
            _ => Ok(()),
        }
    }

    /// One more than the highest number in the peer list or on a certificate.
    fn next_node(&self) -> anyhow::Result<u32> {
        let own = self.config.node_options();
        let listed = own.peers.iter().filter_map(|peer| peer.id).chain([own.id]);
        let mut highest = listed.map(|id| id.get()).max().unwrap_or_default();
        for dir in [self.authority.join("."), self.authority.join(cert::INVITED)] {
            if !dir.exists() {
                continue;
            }
            let failed = || format!("cannot read {}", dir.display());
            for entry in std::fs::read_dir(&dir).with_context(failed)? {
                let name = entry.with_context(failed)?.file_name();
                let number = name.to_str().and_then(|name| {
                    name.strip_prefix("node-")?.strip_suffix(".crt")?.parse::<u32>().ok()
                });
                highest = highest.max(number.unwrap_or_default());
            }
        }
        highest.checked_add(1).context("no node number is left; name one with --node")
    }

    fn settings_of(&self, node: u32, host: &str) -> anyhow::Result<BTreeMap<String, String>> {
        let mut settings = self.shared_settings();
        let peers = self.config.node_options().peers;
        let is_initial =
            |peer: &PeerAddress| peer.id.is_some_and(|id| id.get() == node) && peer.host == host;
        let (name, addresses) = if peers.iter().any(is_initial) {
            ("peers", peers)
        } else {
            let host = self.config.advertise_host();
            ensure!(!host.is_empty(), "set advertise_host, so that the new node finds the member");
            let own = PeerAddress { id: None, host, port: self.config.grpc_address().port() };
            let others = peers.into_iter().filter(|peer| peer.id.is_none_or(|id| id.get() != node));
            let others = others.map(|peer| PeerAddress { id: None, ..peer });
            ("join", [own.clone()].into_iter().chain(others.filter(|peer| *peer != own)).collect())
        };
        let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        settings.insert(name.to_owned(), addresses.join(","));
        Ok(settings)
    }

    fn shared_settings(&self) -> BTreeMap<String, String> {
        let value = |name: &str| Some((name.to_owned(), self.inputs.value(name)?));
        let jwks_url = value("jwt_keys").filter(|(_, source)| source.contains("://"));
        SHARED_SETTINGS.into_iter().filter_map(value).chain(jwks_url).collect()
    }

    /// The member's settings that the operator has to decide on for the new node.
    fn omitted_settings(&self) -> Vec<&'static str> {
        let shared = self.shared_settings();
        let names = config::settings().iter().map(|setting| setting.name);
        let is_covered = |name: &str| {
            name == "auth" || OWN_SETTINGS.contains(&name) || shared.contains_key(name)
        };
        names.filter(|name| !is_covered(name) && self.inputs.value(name).is_some()).collect()
    }
}

/// The value of a secret setting, or the content of the file that `NAME_file` names.
fn secret(inputs: &Inputs, name: &str) -> Result<Option<String>, WrongUsage> {
    match inputs.value(&format!("{name}_file")) {
        Some(path) => secret_in(Path::new(path.trim())).map(Some),
        None => Ok(inputs.value(name)),
    }
}
