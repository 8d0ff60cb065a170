//! Client-side TLS: trusted CAs, client certificate and handshake.

use std::future::poll_fn;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use rustls::client::WantsClientCert;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ConfigBuilder, InvalidMessage, ProtocolVersion, RootCertStore};
use tokio::io::AsyncBufRead;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::files::{
    TlsError, about, authorities, authorities_of_the_system, certificates, key, read,
};
use crate::provider;

/// Paths of a client's PEM files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFiles {
    /// The CAs whose servers are trusted.
    pub ca: PathBuf,
    /// The client's own certificate and its key, for servers that want to know who it is.
    pub own: Option<(PathBuf, PathBuf)>,
}

/// A client's TLS configuration. Clones share it.
#[derive(Clone, Debug)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
    /// What the server is called, if that is not where it is.
    server: Option<Arc<str>>,
}

impl ClientTls {
    /// Reads the files. `protocols` are offered to the server (ALPN), the best one first.
    ///
    /// # Errors
    /// A file cannot be read, or does not hold what it should.
    pub fn open(files: &ClientFiles, protocols: &[&str]) -> Result<ClientTls, TlsError> {
        let roots = authorities(&read(&files.ca)?).map_err(about(&files.ca))?;
        let builder = trusting(roots)?;
        let config = match &files.own {
            None => builder.with_no_client_auth(),
            Some((cert, its_key)) => {
                let chain = certificates(&read(cert)?).map_err(about(cert))?;
                let secret = key(&read(its_key)?).map_err(about(its_key))?;
                let config = builder.with_client_auth_cert(chain, secret);
                config
                    .map_err(|error| TlsError::Unusable(format!("{}: {error}", cert.display())))?
            }
        };
        Ok(ClientTls::offering(protocols, config))
    }

    /// For servers that belong to no cluster: the CAs of the file `ca` are trusted, and those of
    /// the operating system if there is none.
    ///
    /// # Errors
    /// The file cannot be read or holds no certificates; the operating system has no CAs.
    pub fn to_others(ca: Option<&Path>, protocols: &[&str]) -> Result<ClientTls, TlsError> {
        let roots = match ca {
            Some(ca) => authorities(&read(ca)?).map_err(about(ca))?,
            None => authorities_of_the_system()?,
        };
        Ok(ClientTls::offering(protocols, trusting(roots)?.with_no_client_auth()))
    }

    fn offering(protocols: &[&str], mut config: ClientConfig) -> ClientTls {
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        ClientTls { config: Arc::new(config), server: None }
    }

    /// The same for a server that is called `host` wherever it is: a node need not have a
    /// certificate for the address by which it reaches itself.
    #[must_use]
    pub fn expecting(self, host: &str) -> ClientTls {
        ClientTls { server: Some(host.into()), ..self }
    }

    /// Connects to `host:port`, and checks that the server there is called `host`, unless another
    /// name is expected.
    ///
    /// # Errors
    /// Those of the connection; a certificate that is not accepted; no answer within `limit`.
    pub async fn connect(
        &self,
        address: &str,
        limit: Duration,
    ) -> io::Result<TlsStream<TcpStream>> {
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the server does not answer");
        let host = self.server.as_deref().unwrap_or_else(|| host_of(address));
        let deadline = tokio::time::Instant::now() + limit / 2;
        let mut stream = tokio::time::timeout(limit, dial(&self.config, address, host))
            .await
            .map_err(late)??;
        let is_tls13 = stream.get_ref().1.protocol_version() == Some(ProtocolVersion::TLSv1_3);
        if is_tls13 && self.config.client_auth_cert_resolver.has_certs() {
            // A server may also accept in silence.
            tokio::time::timeout_at(deadline, acceptance(&mut stream)).await.unwrap_or(Ok(()))?;
        }
        Ok(stream)
    }
}

/// In TLS 1.3 the server verifies the client certificate after the client has finished its handshake.
/// Waits for its session ticket or alert, so that a rejection fails the connection attempt instead of
/// leaving the first request in doubt.
async fn acceptance(stream: &mut TlsStream<TcpStream>) -> io::Result<()> {
    poll_fn(|context| match Pin::new(&mut *stream).poll_fill_buf(context).map_ok(|_| ()) {
        Poll::Pending if stream.get_ref().1.tls13_tickets_received() > 0 => Poll::Ready(Ok(())),
        polled => polled,
    })
    .await
    .map_err(|error| {
        io::Error::new(error.kind(), format!("the client certificate was not accepted: {error}"))
    })
}

/// The host in `host:port`.
pub(crate) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Begins a configuration that trusts these CAs.
fn trusting(
    roots: RootCertStore,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions();
    Ok(builder
        .map_err(|error| TlsError::Unusable(error.to_string()))?
        .with_root_certificates(roots))
}

/// Opens a connection with this configuration to a server that is called `host`.
pub(crate) async fn dial(
    config: &Arc<ClientConfig>,
    address: &str,
    host: &str,
) -> io::Result<TlsStream<TcpStream>> {
    let wrong = |error| io::Error::new(io::ErrorKind::InvalidInput, error);
    let name = ServerName::try_from(host.to_owned()).map_err(wrong)?;
    let stream = crate::connect_tcp(address).await?;
    TlsConnector::from(Arc::clone(config)).connect(name, stream).await.map_err(explain_plaintext)
}

/// rustls reports the reply of a plaintext server as a corrupt message.
fn explain_plaintext(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            io::Error::new(io::ErrorKind::InvalidData, "this port does not use TLS")
        }
        _ => error,
    }
}
