//! Loading and validation of PEM files.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use kvorum_core::text;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// No file of certificates is longer: a bundle holds a few of them.
const LONGEST: u64 = 1 << 20;

/// An unusable certificate, key or TLS connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// The certificate is valid for somebody else.
    #[error("{found}, and this is {expected}")]
    OtherHolder {
        /// A sentence that names the certificate's holder.
        found: String,
        /// The holder that it should name.
        expected: String,
    },
    /// Any other reason.
    #[error("{0}")]
    Unusable(String),
}

/// Paths of a node's certificate, private key and CA bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The certificate, and those between it and the CA if there are any.
    pub cert: PathBuf,
    /// Its key.
    pub key: PathBuf,
    /// The CAs whose certificates are accepted: two while one follows the other.
    pub ca: PathBuf,
}

/// The contents of a node's PEM files.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Contents {
    pub(crate) cert: String,
    pub(crate) key: String,
    pub(crate) ca: String,
}

impl Files {
    pub(crate) fn read(&self) -> Result<Contents, TlsError> {
        Ok(Contents { cert: read(&self.cert)?, key: read(&self.key)?, ca: read(&self.ca)? })
    }
}

/// The content of a PEM file, as UTF-8 without BOMs or indentation.
///
/// # Errors
/// It cannot be read, or exceeds 1 MiB.
pub fn read(path: &Path) -> Result<String, TlsError> {
    let failed =
        |why: String| TlsError::Unusable(format!("{} cannot be read: {why}", path.display()));
    let mut bytes = Vec::new();
    let length = File::open(path).and_then(|file| file.take(LONGEST + 1).read_to_end(&mut bytes));
    if length.map_err(|error| failed(error.to_string()))? as u64 > LONGEST {
        return Err(failed(format!("it exceeds the limit of {LONGEST} bytes")));
    }
    // Text between the sections may be in any encoding.
    let pem = text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
    // `cat a.crt b.crt` leaves a BOM in the middle, and joins two lines if `a.crt` has no final newline.
    let pem = pem.replace(text::BOM, "").replace("----------BEGIN", "-----\n-----BEGIN");
    let lines = pem.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
    Ok(lines.flat_map(|line| [line, "\n"]).collect())
}

/// The certificates of a PEM file: at least one.
pub(crate) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match all {
        Ok(all) if all.is_empty() => {
            Err(TlsError::Unusable("the file contains no certificate".to_owned()))
        }
        Ok(all) => Ok(all),
        Err(error) => Err(TlsError::Unusable(format!("not a PEM certificate file: {error}"))),
    }
}

/// The key of a PEM file.
pub(crate) fn key(pem: &str) -> Result<PrivateKeyDer<'static>, TlsError> {
    if pem.contains("Proc-Type: 4,ENCRYPTED") || pem.starts_with("-----BEGIN ENCRYPTED") {
        return Err(TlsError::Unusable(
            "the key has a passphrase; remove it with `openssl pkey`".to_owned(),
        ));
    }
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes());
    key.map_err(|error| TlsError::Unusable(format!("not a PEM private key file: {error}")))
}

/// The CAs of a PEM file.
pub(crate) fn authorities(pem: &str) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem)? {
        let added = roots.add(certificate);
        added.map_err(|error| TlsError::Unusable(format!("invalid CA certificate: {error}")))?;
    }
    Ok(roots)
}

/// The CAs that the operating system trusts. Some may be of a kind that is not supported.
pub(crate) fn authorities_of_the_system() -> Result<RootCertStore, TlsError> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    let (added, _) = roots.add_parsable_certificates(found.certs);
    if added > 0 {
        return Ok(roots);
    }
    let why = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
    Err(TlsError::Unusable(format!("this system has no CA certificates{why}")))
}

/// An error, with the file it is about.
pub(crate) fn about(path: &Path) -> impl Fn(TlsError) -> TlsError + use<'_> {
    |mut error| {
        let (TlsError::OtherHolder { found: text, .. } | TlsError::Unusable(text)) = &mut error;
        *text = format!("{}: {text}", path.display());
        error
    }
}
