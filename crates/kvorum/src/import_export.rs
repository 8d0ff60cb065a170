//! What `import` and `export` have in common: the connections to the cluster and to a Redis.

pub mod interruption;
mod report;

use std::path::PathBuf;

use clap::Args;
use kvorum_client::{Client, ClientFiles, Consistency};
use kvorum_core::{Consistency as Level, text, with_default_port};
use kvorum_migrate::{Cluster, Error, Source};
use tokio::runtime::Runtime;

pub use self::report::{Report, Task};
use crate::dev::ports::NodePorts;
use crate::exit::{Failure, Unreachable, WrongUsage};
use crate::target::Target;
use crate::{login, tls};

/// How to reach a Redis, beside its URL.
#[derive(Args, Debug, Default, PartialEq, Eq)]
pub struct RedisFlags {
    /// A file that holds the password of the Redis, to keep it out of the URL.
    #[arg(long, value_name = "FILE", visible_alias = "redis-password-file")]
    source_password_file: Option<PathBuf>,
    /// CA certificate of a rediss:// server [default: the system's CAs]
    #[arg(long, value_name = "FILE", visible_alias = "redis-tls-ca")]
    source_tls_ca: Option<PathBuf>,
    /// Client certificate for that server.
    #[arg(long, value_name = "FILE", visible_alias = "redis-tls-cert", requires_all = ["source_tls_ca", "source_tls_key"])]
    source_tls_cert: Option<PathBuf>,
    /// Private key of that certificate.
    #[arg(
        long,
        value_name = "FILE",
        visible_alias = "redis-tls-key",
        requires = "source_tls_cert"
    )]
    source_tls_key: Option<PathBuf>,
    /// The master to ask for, if the URL names a Sentinel that monitors several.
    #[arg(long, value_name = "NAME")]
    sentinel_master: Option<String>,
}

impl RedisFlags {
    /// The server of a URL.
    ///
    /// # Errors
    /// The URL is invalid, or a file cannot be read.
    pub fn open(&self, url: &str) -> anyhow::Result<Source> {
        let password = self.source_password_file.as_deref().map(login::secret_in).transpose()?;
        let password = password.map(|password| text::trim(&password).to_owned());
        let own = self.source_tls_cert.clone().zip(self.source_tls_key.clone());
        let tls = self.source_tls_ca.clone().map(|ca| tls::open(&ClientFiles { ca, own }, &[]));
        let source = Source::new(url, password, tls.transpose()?).map_err(classify)?;
        Ok(source.with_service(self.sentinel_master.clone()))
    }
}

/// The connection flags.
#[derive(Args, Debug)]
pub struct Connection {
    /// Comma-separated addresses (host or host:port) of the Redis ports, which collections need
    /// [default: those that the nodes advertise]
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    resp_endpoint: Vec<String>,
    #[command(flatten)]
    pub target: Target,
}

impl Connection {
    /// The cluster, and the runtime it lives in.
    ///
    /// # Errors
    /// The flags are wrong, or no node answers.
    pub fn open(&self, level: Option<Level>) -> anyhow::Result<(Cluster, Runtime)> {
        let (client, runtime) = self.target.connect()?;
        let files = self.target.endpoints(true)?.tls;
        let tls = files.map(|files| tls::open(&files, &[])).transpose()?;
        let (consistency, locality) = level.map(Consistency::with_locality).unzip();
        let options = kvorum_client::Options { consistency, ..client.options().clone() };
        let cluster = runtime.block_on(async {
            let client = Client::new(options)?;
            let complete = |address: &String| with_default_port(address, NodePorts::BASE.resp);
            let addresses = self.resp_endpoint.iter().map(complete).collect();
            Cluster::connect(client, locality.unwrap_or_default(), addresses, tls).await
        });
        Ok((cluster.map_err(classify)?, runtime))
    }
}

/// The error as one whose exit code [`Exit::of`] knows.
pub fn classify(error: Error) -> anyhow::Error {
    match error {
        Error::Usage(text) => WrongUsage(text).into(),
        Error::Request(error) => Failure::from(error).into(),
        error if error.is_transient() => Unreachable(error.to_string()).into(),
        error => error.into(),
    }
}
