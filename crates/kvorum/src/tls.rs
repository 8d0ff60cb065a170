//! TLS flags: the CA and the client certificate.

use std::path::PathBuf;

use clap::Args;
use kvorum_client::{ClientFiles, ClientTls};

use crate::exit::WrongUsage;

/// Options of every command that talks to a cluster with TLS.
#[derive(Args, Clone, Debug, Default)]
pub struct TlsFlags {
    /// CA certificate of the cluster; enables TLS.
    #[arg(long, env = "KVORUM_TLS_CA", hide_env_values = true, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Client certificate.
    #[arg(long, env = "KVORUM_TLS_CERT", hide_env_values = true, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Private key of the client certificate.
    #[arg(long, env = "KVORUM_TLS_KEY", hide_env_values = true, value_name = "FILE")]
    tls_key: Option<PathBuf>,
}

impl TlsFlags {
    /// The files that are given; nothing if there are none.
    ///
    /// # Errors
    /// [`WrongUsage`] if one is missing that the others need.
    pub fn files(&self) -> Result<Option<ClientFiles>, WrongUsage> {
        let wrong = |text: &str| Err(WrongUsage(text.to_owned()));
        let own = match (&self.tls_cert, &self.tls_key) {
            (Some(cert), Some(key)) => Some((cert.clone(), key.clone())),
            (None, None) => None,
            _ => return wrong("--tls-cert and --tls-key must be given together"),
        };
        match (&self.tls_ca, own) {
            (Some(ca), own) => Ok(Some(ClientFiles { ca: ca.clone(), own })),
            (None, None) => Ok(None),
            (None, Some(_)) => wrong("--tls-cert needs --tls-ca"),
        }
    }
}

/// Reads the files for a protocol, whose name in TLS is given if it has one.
///
/// # Errors
/// [`WrongUsage`] if they are of no use.
pub fn open(files: &ClientFiles, protocols: &[&str]) -> Result<ClientTls, WrongUsage> {
    ClientTls::open(files, protocols).map_err(|error| WrongUsage(error.to_string()))
}
