//! X.509 certificate parsing.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

use crate::Subject;
use crate::ca::{BACKDATED, serial_prefix};
use crate::files::{TlsError, certificates};

/// The fields of a parsed certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The name of its subject, as text.
    pub subject: String,
    /// The name of who signed it.
    pub issuer: String,
    /// Whom it is for; nothing if it names nobody of a cluster.
    pub holder: Option<Subject>,
    /// The cluster whose certificates it signs; only a CA has one.
    pub signs_for: Option<String>,
    /// Whether it may sign others.
    pub is_ca: bool,
    /// The host names and addresses it is good for.
    pub hosts: Vec<String>,
    /// From when on it is valid.
    pub from: SystemTime,
    /// Until when.
    pub until: SystemTime,
    /// When it was issued; `from` unless its serial number tells that it is backdated.
    pub issued: SystemTime,
}

/// What a verified client certificate says about its user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserCertificate {
    /// The name of the user.
    pub user: Arc<str>,
    /// When it was issued, in seconds since 1970.
    pub issued_s: u64,
}

impl Certificate {
    /// Reads all certificates of a PEM file, in their order.
    ///
    /// # Errors
    /// There is none, or one makes no sense.
    pub fn read_all(pem: &str) -> Result<Vec<Certificate>, TlsError> {
        certificates(pem)?.iter().map(Certificate::of).collect()
    }

    /// Reads one certificate.
    pub(crate) fn of(der: &CertificateDer<'_>) -> Result<Certificate, TlsError> {
        let wrong = |why: String| TlsError::Unusable(format!("cannot parse a certificate: {why}"));
        let (_, parsed) =
            X509Certificate::from_der(der).map_err(|error| wrong(error.to_string()))?;
        let names = parsed.subject_alternative_name().map_err(|error| wrong(error.to_string()))?;
        let names = names.map_or(&[][..], |names| &names.value.general_names);
        let from = time(parsed.validity().not_before.timestamp());
        let is_backdated = parsed.raw_serial().starts_with(&serial_prefix(from + BACKDATED));
        let mut certificate = Certificate {
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            holder: None,
            signs_for: None,
            is_ca: parsed.is_ca(),
            hosts: Vec::new(),
            from,
            issued: if is_backdated { from + BACKDATED } else { from },
            until: time(parsed.validity().not_after.timestamp()),
        };
        for name in names {
            match name {
                GeneralName::URI(uri) if certificate.is_ca => {
                    certificate.signs_for = uri.strip_prefix("spiffe://").map(str::to_owned);
                }
                // The first one counts: a certificate has one holder.
                GeneralName::URI(uri) if certificate.holder.is_none() => {
                    certificate.holder = Subject::of_uri(uri);
                }
                GeneralName::DNSName(host) => certificate.hosts.push((*host).to_owned()),
                GeneralName::IPAddress(bytes) => certificate.hosts.extend(address(bytes)),
                _ => {}
            }
        }
        Ok(certificate)
    }

    /// A name that a client can verify it against. A wildcard is filled in.
    #[must_use]
    pub fn server_name(&self) -> Option<String> {
        let exact = self.hosts.iter().find(|host| !host.contains('*')).cloned();
        exact.or_else(|| Some(self.hosts.first()?.replace('*', "node")))
    }

    /// How long it is still valid; zero if it has expired.
    #[must_use]
    pub fn remaining(&self, now: SystemTime) -> Duration {
        self.until.duration_since(now).unwrap_or_default()
    }
}

fn time(seconds: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap_or_default())
}

fn address(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|at| at.to_string())
}
