//! TLS for nodes and clients: certificates, PEM files and rustls configuration.
//!
//! - [`Subject`]: a node or a user of a cluster, as a certificate names it.
//! - [`NodeTls`]: a node's TLS configuration for each listener, reloaded when its files change.
//! - [`ClientTls`]: a client's TLS configuration.
//! - [`CertificateAuthority`]: issues certificates; [`Certificate`]: parses them.
//!
//! Nothing here opens a port or writes a log: the crates that own connections do.
//!
//! **Invariant:** there is one provider of cryptography, aws-lc-rs, and it is named wherever one is
//! chosen; the default of the process is never asked for.

mod ca;
mod certificate;
mod chain;
mod client;
mod files;
mod node;
mod subject;
mod tcp;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub use ca::{CertificateAuthority, Issued};
pub use certificate::{Certificate, UserCertificate};
pub use client::{ClientFiles, ClientTls};
pub use files::{Files, TlsError, read as read_pem};
pub use node::{ListenerKind, NodeTls};
pub use rustls::ServerConnection;
pub use subject::{Role, Subject};
pub use tcp::connect_tcp;
pub use tokio_rustls::{TlsAcceptor, TlsStream};

/// The one provider of cryptography.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}
