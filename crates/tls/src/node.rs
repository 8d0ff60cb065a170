//! Node-side TLS for listeners and peer connections, with certificate reload. Open connections keep
//! the configuration they started with.

use std::io;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::SystemTime;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::chain::Chain;
use crate::files::{Contents, about, authorities, certificates, key};
use crate::{Certificate, Files, Role, Subject, TlsError, UserCertificate, client, provider};

/// A node's listeners, by protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    /// The Redis protocol.
    Redis,
    /// gRPC, for clients and for the introductions of nodes.
    Grpc,
    /// HTTP.
    Http,
    /// The streams between nodes: TLS 1.3, and only who shows a certificate.
    Peers,
}

/// A node's reloadable TLS configuration. Clones share it.
#[derive(Debug)]
pub struct NodeTls {
    files: Files,
    us: Subject,
    current: RwLock<Arc<Current>>,
}

/// The configuration built from the last load of the files.
struct Current {
    contents: Contents,
    verified: Chain,
    clients: Arc<ServerConfig>,
    grpc: Arc<ServerConfig>,
    http: Arc<ServerConfig>,
    peers: Arc<ServerConfig>,
    dialling: Arc<ClientConfig>,
    until: SystemTime,
}

impl std::fmt::Debug for Current {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Current").field("until", &self.until).finish_non_exhaustive()
    }
}

impl NodeTls {
    /// Reads the files of the node `name` of a cluster.
    ///
    /// # Errors
    /// A file cannot be read, or does not hold what it should; the certificate is another's.
    pub fn open(files: Files, cluster: &str, name: &str) -> Result<NodeTls, TlsError> {
        NodeTls::load(files, cluster, name, true)
    }

    /// [`NodeTls::open`] for a node without peers, whose certificate needs no clientAuth.
    ///
    /// # Errors
    /// As [`NodeTls::open`].
    pub fn open_standalone(files: Files, cluster: &str, name: &str) -> Result<NodeTls, TlsError> {
        NodeTls::load(files, cluster, name, false)
    }

    fn load(
        files: Files,
        cluster: &str,
        name: &str,
        client_auth: bool,
    ) -> Result<NodeTls, TlsError> {
        let us = Subject { cluster: cluster.into(), role: Role::Node, name: name.into() };
        let current = Current::of(files.read()?, &files, &us, client_auth)?;
        Ok(NodeTls { files, us, current: RwLock::new(Arc::new(current)) })
    }

    /// Reads the files again; says whether they have changed. If they are of no use, what was read
    /// before stays in force.
    ///
    /// # Errors
    /// As [`NodeTls::open`].
    pub fn reload(&self) -> Result<bool, TlsError> {
        let contents = self.files.read()?;
        let old = self.current();
        if contents == old.contents {
            return Ok(false);
        }
        let new = Arc::new(Current::of(contents, &self.files, &self.us, old.verified.client_auth)?);
        // A working certificate is never replaced by one that has expired or is not valid yet.
        let now = UnixTime::now();
        if old.verified.verify_at(now).is_ok() {
            new.verified.verify_at(now).map_err(about(&self.files.cert))?;
        }
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = new;
        Ok(true)
    }

    fn current(&self) -> Arc<Current> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Until when the certificate is valid.
    #[must_use]
    pub fn until(&self) -> SystemTime {
        self.current().until
    }

    /// How connections are taken at a door from now on.
    #[must_use]
    pub fn server(&self, listener_kind: ListenerKind) -> Arc<ServerConfig> {
        let current = self.current();
        Arc::clone(match listener_kind {
            ListenerKind::Redis => &current.clients,
            ListenerKind::Grpc => &current.grpc,
            ListenerKind::Http => &current.http,
            ListenerKind::Peers => &current.peers,
        })
    }

    /// Whom the certificates of a connection name, if that is a node or a user of this cluster.
    #[must_use]
    pub fn holder(&self, shown: Option<&[CertificateDer<'_>]>) -> Option<Subject> {
        let holder = Certificate::of(shown?.first()?).ok()?.holder?;
        (holder.cluster == self.us.cluster).then_some(holder)
    }

    /// The user of this cluster whom the certificates of a connection name, if they name one.
    #[must_use]
    pub fn user(&self, shown: Option<&[CertificateDer<'_>]>) -> Option<UserCertificate> {
        let Certificate { holder, issued, .. } = Certificate::of(shown?.first()?).ok()?;
        let Subject { cluster, role, name } = holder?;
        let issued_s = issued.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs();
        let is_user = cluster == self.us.cluster && role == Role::User;
        is_user.then_some(UserCertificate { user: name, issued_s })
    }

    /// Connects to another node of the cluster, at `host:port`; tells which one it is.
    ///
    /// # Errors
    /// Those of the connection, and when something else than a node of this cluster answers.
    pub async fn dial(&self, address: &str) -> io::Result<(TlsStream<TcpStream>, Subject)> {
        let config = Arc::clone(&self.current().dialling);
        let stream = client::dial(&config, address, client::host_of(address)).await?;
        let holder = self.holder(stream.get_ref().1.peer_certificates());
        match holder {
            Some(holder) if holder.role == Role::Node => Ok((stream, holder)),
            _ => {
                let cluster = &self.us.cluster;
                let text = format!("its certificate does not name a node of the cluster {cluster}");
                Err(io::Error::new(io::ErrorKind::PermissionDenied, text))
            }
        }
    }
}

impl Current {
    fn of(
        contents: Contents,
        files: &Files,
        us: &Subject,
        client_auth: bool,
    ) -> Result<Current, TlsError> {
        let chain = certificates(&contents.cert).map_err(about(&files.cert))?;
        let roots = Arc::new(authorities(&contents.ca).map_err(about(&files.ca))?);
        let (verified, until) =
            check(&chain, &roots, us, client_auth).map_err(about(&files.cert))?;
        let provider = provider();
        let unusable = |error: &dyn std::fmt::Display| {
            TlsError::Unusable(format!("{}: {error}", files.cert.display()))
        };
        let secret = || key(&contents.key).map_err(about(&files.key));

        let demand = |optional: bool| {
            let roots = Arc::clone(&roots);
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
            let verifier = if optional { verifier.allow_unauthenticated() } else { verifier };
            verifier.build().map_err(|error| unusable(&error))
        };
        let clients = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| unusable(&error))?
            .with_client_cert_verifier(demand(true)?)
            .with_single_cert(chain.clone(), secret()?)
            .map_err(|error| unusable(&error))?;
        let speaking = |protocols: &[&str]| {
            let mut config = clients.clone();
            config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
            Arc::new(config)
        };
        let grpc = speaking(&["h2"]);
        let http = speaking(&["h2", "http/1.1"]);

        let mut peers = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| unusable(&error))?
            .with_client_cert_verifier(demand(false)?)
            .with_single_cert(chain.clone(), secret()?)
            .map_err(|error| unusable(&error))?;
        // Every connection shows its certificate: a session that goes on would not be asked again.
        peers.send_tls13_tickets = 0;

        let mut dialling = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| unusable(&error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyHost { roots, provider }))
            .with_client_auth_cert(chain, secret()?)
            .map_err(|error| unusable(&error))?;
        dialling.resumption = Resumption::disabled();
        // The peer port chooses the first, and the gRPC port HTTP/2.
        peers.alpn_protocols = vec![b"kvorum-peer".to_vec(), b"h2".to_vec()];
        dialling.alpn_protocols.clone_from(&peers.alpn_protocols);
        let clients = Arc::new(clients);
        let peers = Arc::new(peers);
        let dialling = Arc::new(dialling);
        Ok(Current { contents, verified, clients, grpc, http, peers, dialling, until })
    }
}

/// Whether others will take a certificate for that of this node; says until when.
fn check(
    chain: &[CertificateDer<'static>],
    roots: &Arc<RootCertStore>,
    us: &Subject,
    client_auth: bool,
) -> Result<(Chain, SystemTime), TlsError> {
    let [own, between @ ..] = chain else {
        return Err(TlsError::Unusable("the file contains no certificate".to_owned()));
    };
    let certificate = Certificate::of(own)?;
    if certificate.holder.as_ref() != Some(us) {
        let whom = certificate.holder.map_or("nobody".to_owned(), |other| other.to_string());
        let found = format!("the certificate is for {whom}");
        return Err(TlsError::OtherHolder { found, expected: us.to_string() });
    }
    let chain = Chain {
        leaf: own.clone(),
        intermediates: between.to_vec(),
        roots: Arc::clone(roots),
        client_auth,
    };
    chain.verify_ignoring_time()?;
    Ok((chain, certificate.until))
}

/// Accepts any certificate signed by a cluster CA, without checking the host name. Node names are
/// compared after the handshake.
#[derive(Debug)]
struct AnyHost {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for AnyHost {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
