//! Settings of TLS and the cluster secret, and the check against insecure listeners.

use std::path::PathBuf;

use kvorum_core::with_default_port;
use kvorum_node::{Files, NodeTls, PeerAddress, Secret};
use kvorum_tls::TlsError;

use crate::{Config, ConfigError, Setting, optional, parse};

/// The default of `grpc_port`.
pub(crate) const DEFAULT_GRPC_PORT: u16 = 50051;

/// Transport security settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transport {
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    ca: Option<PathBuf>,
    /// Whether a peer was given with `https://`.
    https_peers: bool,
    pub(crate) former_secret: Option<Secret>,
    allowed_hosts: Vec<String>,
}

/// Host names, separated by commas or spaces.
fn host_names(text: &str) -> Result<Vec<String>, String> {
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let names = text.split(',').flat_map(str::split_whitespace).map(|name| match is_name(name) {
        true => Ok(name.trim_end_matches('.').to_owned()),
        false => Err(format!("{name:?} is not a host name; give no scheme, port or wildcard")),
    });
    names.collect()
}

/// The settings, in documentation order.
pub(crate) static SETTINGS: [Setting; 5] = [
    Setting {
        name: "allowed_hosts",
        compat: &[],
        help: "More host names under which a node without `auth` answers HTTP requests, such as \
               that of a load balancer. Addresses, `localhost` and its own names always work.",
        default: "",
        switch: false,
        apply: |config, text| host_names(text).map(|names| config.transport.allowed_hosts = names),
        show: |config| config.transport.allowed_hosts.join(","),
    },
    Setting {
        name: "tls_cert",
        compat: &[],
        help: "This node's certificate, a PEM file from `kvorum cert issue`. Enables TLS on every \
               port and mutual TLS between nodes. Reloaded on change, as are `tls_key` and \
               `tls_ca`.",
        default: "",
        switch: false,
        apply: |config, text| parse::path(text).map(|path| config.transport.cert = Some(path)),
        show: |config| shown(config.transport.cert.as_ref()),
    },
    Setting {
        name: "tls_key",
        compat: &[],
        help: "The private key of `tls_cert`, a PEM file. Keep it unreadable to other users.",
        default: "",
        switch: false,
        apply: |config, text| parse::path(text).map(|path| config.transport.key = Some(path)),
        show: |config| shown(config.transport.key.as_ref()),
    },
    Setting {
        name: "tls_ca",
        compat: &[],
        help: "A PEM file with the trusted CA certificate, or two during a CA rotation.",
        default: "",
        switch: false,
        apply: |config, text| parse::path(text).map(|path| config.transport.ca = Some(path)),
        show: |config| shown(config.transport.ca.as_ref()),
    },
    Setting {
        name: "former_cluster_secret",
        compat: &[],
        help: "The previous `cluster_secret`, still accepted during a rotation. It has no flag, \
               which other processes could read.",
        default: "",
        switch: false,
        apply: |config, text| {
            parse::secret(text).map(|secret| config.transport.former_secret = Some(secret))
        },
        show: |config| optional(config.transport.former_secret.as_ref().map(|_| "(set)").as_ref()),
    },
];

fn shown(path: Option<&PathBuf>) -> String {
    optional(path.map(|path| path.display()).as_ref())
}

impl Config {
    /// The certificate of the node, read from its files; `None` without TLS.
    ///
    /// # Errors
    /// [`ConfigError::Together`] if the files are of no use to this node.
    pub fn tls(&self) -> Result<Option<NodeTls>, ConfigError> {
        let Some(files) = self.certificate_files()? else { return Ok(None) };
        let open = if self.has_others() { NodeTls::open } else { NodeTls::open_standalone };
        let tls = open(files, &self.cluster, &self.name());
        let unnamed =
            !self.seeds().is_empty() && self.name.is_none() && self.is_default("node_num");
        tls.map(Some).map_err(|error| {
            ConfigError::together(match error {
                TlsError::OtherHolder { found, .. } if unnamed => {
                    format!("{found}: to join with it, set name and cluster to match")
                }
                error => error.to_string(),
            })
        })
    }

    /// Where the certificate of the node lies; `None` without TLS.
    ///
    /// # Errors
    /// [`ConfigError::Together`] if only some of the files are named.
    pub fn certificate_files(&self) -> Result<Option<Files>, ConfigError> {
        match self.transport.clone() {
            Transport { cert: None, key: None, ca: None, .. } => Ok(None),
            Transport { cert: Some(cert), key: Some(key), ca: Some(ca), .. } => {
                Ok(Some(Files { cert, key, ca }))
            }
            _ => Err(ConfigError::together(
                "tls_cert, tls_key and tls_ca belong together: set all of them or none".to_owned(),
            )),
        }
    }

    /// The names under which a node without logins answers HTTP requests, beside addresses and
    /// `localhost`; `None` if it requires logins, and so takes any name.
    pub fn allowed_hosts(&self) -> Option<Vec<String>> {
        let own = self.host_name.iter().cloned().chain([self.advertise_host()]);
        let listed = self.listed().iter().map(|peer| peer.host.clone());
        let names = own.chain(listed).chain(self.transport.allowed_hosts.iter().cloned());
        (!self.users.are_required()).then(|| names.filter(|name| !name.is_empty()).collect())
    }

    /// Parses a peer list, and notes whether it asks for TLS.
    pub(crate) fn parse_peers(&mut self, text: &str) -> Result<Vec<PeerAddress>, String> {
        self.transport.https_peers |= text.to_ascii_lowercase().contains("https://");
        parse::peers(text)
    }

    /// Like [`Config::parse_peers`], but a host without a port has the default gRPC port.
    pub(crate) fn parse_seeds(&mut self, text: &str) -> Result<Vec<PeerAddress>, String> {
        self.parse_peers(text).or_else(|error| {
            let complete = |seed: &str| with_default_port(seed, DEFAULT_GRPC_PORT);
            let seeds: Vec<String> =
                text.split([',', ';']).flat_map(str::split_whitespace).map(complete).collect();
            parse::peers(&seeds.join(",")).map_err(|_| error)
        })
    }

    /// Whether the settings name another node.
    fn has_others(&self) -> bool {
        !self.seeds().is_empty() || self.listed().iter().any(|peer| !self.is_named_by(peer))
    }

    /// False for a single node that lacks the protection which a list of peers would require.
    pub(crate) fn admits_peers(&self) -> bool {
        let encrypted = matches!(self.certificate_files(), Ok(Some(_)));
        let local = self.bind.is_loopback() && (encrypted || !self.users.are_required());
        self.has_others() || self.insecure || self.cluster_secret.is_some() || local
    }

    /// Checks that who can reach this node has to say who they are, and is not overheard.
    pub(crate) fn check_protection(&self) -> Result<(), ConfigError> {
        let encrypted = self.certificate_files()?.is_some();
        if self.transport.https_peers && !encrypted {
            let why = "a peer has https://, but TLS is off: set tls_cert, tls_key and tls_ca";
            return Err(ConfigError::together(why));
        }
        if self.insecure {
            return Ok(());
        }
        let nodes_are_known = encrypted || self.cluster_secret.is_some();
        if self.users.are_required() && self.has_others() && !nodes_are_known {
            return Err(ConfigError::together(
                "auth is required, but peers are not authenticated, so any client could act as \
                 another node: set cluster_secret (openssl rand -hex 32 makes one), TLS or \
                 insecure"
                    .to_owned(),
            ));
        }
        if self.bind.is_loopback() {
            return Ok(());
        }
        let mut missing = Vec::new();
        if !encrypted {
            missing.push(
                "TLS (make certificates with `kvorum cert init` and `kvorum cert issue`, and set \
                 tls_cert, tls_key and tls_ca)",
            );
        }
        if !(self.peers.is_empty() && self.join.is_empty()) && self.cluster_secret.is_none() {
            missing.push("cluster_secret, which authenticates gossip");
        }
        if !self.users.are_required() {
            missing.push("auth=required, and users (`kvorum user add`)");
        }
        if missing.is_empty() {
            return Ok(());
        }
        let why = format!(
            "bind is {}, which others can reach; that needs {}: bind 127.0.0.1, or say insecure",
            self.bind,
            missing.join("; and ")
        );
        if self.has_others() {
            return Err(ConfigError::together(why));
        }
        Err(ConfigError::unless(why, "bind", &"127.0.0.1"))
    }
}
