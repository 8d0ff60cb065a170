//! Verifies a node's own certificate chain as its clients and peers will.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, Error, RootCertStore};

use crate::{Certificate, TlsError, provider};

/// A leaf certificate with its intermediates and the trusted CAs.
pub(crate) struct Chain {
    pub(crate) leaf: CertificateDer<'static>,
    pub(crate) intermediates: Vec<CertificateDer<'static>>,
    pub(crate) roots: Arc<RootCertStore>,
    /// Whether the node also presents it as a client, to its peers.
    pub(crate) client_auth: bool,
}

impl Chain {
    /// Checks that the chain is valid at some time. A node starts with an expired certificate, reports
    /// that, and picks up the renewed one.
    pub(crate) fn verify_ignoring_time(&self) -> Result<(), TlsError> {
        let Err(error) = self.verify_at(UnixTime::now()) else { return Ok(()) };
        // A path becomes valid when its newest certificate does, which need not be the leaf.
        for certificate in self.intermediates.iter().chain([&self.leaf]) {
            let from = Certificate::of(certificate)?.from.duration_since(UNIX_EPOCH);
            if self.verify_at(UnixTime::since_unix_epoch(from.unwrap_or_default())).is_ok() {
                return Ok(());
            }
        }
        Err(error)
    }

    /// Checks that a handshake at `time` would accept the chain.
    pub(crate) fn verify_at(&self, time: UnixTime) -> Result<(), TlsError> {
        let Chain { leaf, intermediates, roots, client_auth } = self;
        let parsed = ParsedCertificate::try_from(leaf)
            .map_err(|error| TlsError::Unusable(error.to_string()))?;
        let algorithms = provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, time, algorithms)
            .map_err(|error| {
                explain(&error, "serverAuth, which a node needs to accept connections")
            })?;
        if *client_auth {
            WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider())
                .build()
                .map_err(|error| TlsError::Unusable(error.to_string()))?
                .verify_client_cert(leaf, intermediates, time)
                .map_err(|error| {
                    explain(&error, "clientAuth, which a node needs to join its peers")
                })?;
        }
        Ok(())
    }
}

fn explain(error: &Error, usage: &str) -> TlsError {
    TlsError::Unusable(match error {
        Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        ) => format!("its chain lacks the extended key usage {usage}"),
        Error::InvalidCertificate(
            why @ (CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYetContext { .. }),
        ) => why.to_string(),
        _ => format!("certificate is not signed by a CA in tls_ca: {error}"),
    })
}
