//! The certificate authority (CA): issues CA, node and user certificates.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SerialNumber, SubjectPublicKeyInfo,
};
use time::OffsetDateTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use crate::files::certificates;
use crate::{Certificate, Role, Subject, TlsError, provider};

/// Certificates are valid from a little earlier on: clocks differ.
pub(crate) const BACKDATED: Duration = Duration::from_secs(3600);

/// A certificate and its key, as PEM.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate.
    pub cert: String,
    /// Its key: nobody else may read it.
    pub key: String,
}

/// The CA of a cluster.
#[derive(Debug)]
pub struct CertificateAuthority {
    cluster: String,
    until: SystemTime,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    /// Makes the certificate and the key of a new CA.
    ///
    /// # Errors
    /// The name is none for a certificate.
    pub fn found(cluster: &str, lifetime: Duration) -> Result<Issued, TlsError> {
        let key = KeyPair::generate().map_err(failed)?;
        let mut params = validity(lifetime, None)?;
        // Two CAs of one cluster, of which one follows the other, have different names.
        let number = params.serial_number.as_ref().map(SerialNumber::to_bytes).unwrap_or_default();
        let number: String =
            number.iter().rev().take(4).map(|byte| format!("{byte:02x}")).collect();
        let name = format!("authority {number} of the cluster {cluster}");
        params.distinguished_name = common_name(&name);
        params.subject_alt_names = vec![uri(format!("spiffe://{cluster}"))?];
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let cert = params.self_signed(&key).map_err(failed)?;
        Ok(Issued { cert: cert.pem(), key: key.serialize_pem() })
    }

    /// The CA whose certificate and key these are. Of several certificates the first one
    /// counts.
    ///
    /// # Errors
    /// They are of no use, or no CA made here.
    pub fn open(cert: &str, key: &str) -> Result<CertificateAuthority, TlsError> {
        let certificate = Certificate::read_all(cert)?.into_iter().next();
        let cluster = certificate.as_ref().and_then(|certificate| certificate.signs_for.clone());
        let (Some(certificate), Some(cluster)) = (certificate, cluster) else {
            return Err(TlsError::Unusable("not the CA certificate of a cluster".to_owned()));
        };
        let key = KeyPair::from_pem(key).map_err(failed)?;
        let issuer = Issuer::from_ca_cert_pem(cert, key).map_err(failed)?;
        Ok(CertificateAuthority { cluster, until: certificate.until, issuer })
    }

    /// The name of the cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Makes a certificate for a node or a user, which is good for these hosts. It does not outlive
    /// the CA. With `key`, the PEM of the key it had before, it keeps that.
    ///
    /// # Errors
    /// A name is none for a certificate, or the key cannot be read.
    pub fn issue(
        &self,
        holder: (Role, &str),
        hosts: &[String],
        lifetime: Duration,
        key: Option<&str>,
    ) -> Result<Issued, TlsError> {
        let key = key.map_or_else(KeyPair::generate, KeyPair::from_pem).map_err(failed)?;
        Ok(Issued { cert: self.sign(holder, hosts, lifetime, &key)?, key: key.serialize_pem() })
    }

    /// Like [`CertificateAuthority::issue`] for the public key of the certificate `former`, whose
    /// private key is elsewhere. Returns the new certificate as PEM.
    ///
    /// # Errors
    /// A name is invalid in a certificate, or `former` cannot be read.
    pub fn renew(
        &self,
        holder: (Role, &str),
        hosts: &[String],
        lifetime: Duration,
        former: &str,
    ) -> Result<String, TlsError> {
        let chain = certificates(former)?;
        let leaf = chain.first().and_then(|der| X509Certificate::from_der(der).ok());
        let (_, leaf) =
            leaf.ok_or_else(|| TlsError::Unusable("cannot parse a certificate".to_owned()))?;
        let key = SubjectPublicKeyInfo::from_der(leaf.public_key().raw).map_err(failed)?;
        self.sign(holder, hosts, lifetime, &key)
    }

    fn sign(
        &self,
        (role, name): (Role, &str),
        hosts: &[String],
        lifetime: Duration,
        key: &impl PublicKeyData,
    ) -> Result<String, TlsError> {
        let holder = Subject { cluster: self.cluster.as_str().into(), role, name: name.into() };
        let mut params = validity(lifetime, Some(self.until))?;
        params.distinguished_name = common_name(name);
        params.subject_alt_names = CertificateParams::new(hosts).map_err(failed)?.subject_alt_names;
        params.subject_alt_names.push(uri(holder.uri())?);
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if role == Role::Node {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        Ok(params.signed_by(key, &self.issuer).map_err(failed)?.pem())
    }
}

#[allow(clippy::needless_pass_by_value, reason = "it stands in map_err")]
fn failed(error: rcgen::Error) -> TlsError {
    TlsError::Unusable(format!("cannot create a certificate: {error}"))
}

fn uri(text: String) -> Result<SanType, TlsError> {
    Ok(SanType::URI(Ia5String::try_from(text).map_err(failed)?))
}

fn common_name(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// A serial number begins with the time of issue. That tells a backdated certificate of this CA from one
/// whose `notBefore` is that time.
pub(crate) fn serial_prefix(issued: SystemTime) -> Vec<u8> {
    let issued_s = issued.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    // The first byte keeps the number positive, and its length fixed.
    [&[1][..], &issued_s.to_be_bytes()].concat()
}

/// The parameters of a certificate that is valid from now on, and a number of its own.
fn validity(lifetime: Duration, most: Option<SystemTime>) -> Result<CertificateParams, TlsError> {
    let now = SystemTime::now();
    let wrong = || TlsError::Unusable("the certificate lifetime is out of range".to_owned());
    let until = now.checked_add(lifetime).ok_or_else(wrong)?;
    let until = most.map_or(until, |most| most.min(until));
    let date = |time: SystemTime| {
        let since = time.duration_since(UNIX_EPOCH).ok()?.as_secs();
        OffsetDateTime::from_unix_timestamp(since.try_into().ok()?).ok()
    };
    let mut random = [0; 11];
    let drawn = provider().secure_random.fill(&mut random);
    drawn
        .map_err(|_| TlsError::Unusable("the system random number generator failed".to_owned()))?;
    let number = [serial_prefix(now), random.to_vec()].concat();
    let mut params = CertificateParams::default();
    params.not_before = date(now - BACKDATED).ok_or_else(wrong)?;
    params.not_after = date(until).ok_or_else(wrong)?;
    params.serial_number = Some(SerialNumber::from_slice(&number));
    Ok(params)
}
