//! Certificates: whom they name, the files they lie in, and how connections use them.
//!
//! - [`Subject`]: a node or a user of a cluster, as a certificate names it.
//! - [`NodeTls`]: what a node shows and demands on each of its ports; it follows its files.
//! - [`ClientTls`]: what a client shows and demands.
//! - [`CertificateAuthority`]: makes certificates; [`Certificate`]: reads them.
//!
//! Nothing here opens a port or writes a log: the crates that own connections do.
//!
//! **Invariant:** there is one provider of cryptography, aws-lc-rs, and it is named wherever one is
//! chosen; the default of the process is never asked for.

mod authority;
mod certificate;
mod chain;
mod client;
mod files;
mod holder;
mod node;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub use authority::{CertificateAuthority, Issued};
pub use certificate::Certificate;
pub use client::{ClientFiles, ClientTls};
pub use files::{Files, TlsError, read as read_pem};
pub use holder::{Role, Subject};
pub use node::{ListenerKind, NodeTls};
pub use rustls::ServerConnection;
pub use tokio_rustls::{TlsAcceptor, TlsStream};

/// The one provider of cryptography.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}
