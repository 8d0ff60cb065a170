//! The settings of the S3 client, from the `AWS_*` environment variables.
//!
//! The client panics on a value that is not valid in a header or a URL, so none reaches it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::{Certificate, ClientConfigKey, ClientOptions};

use crate::Error;

const CA_BUNDLE: &str = "AWS_CA_BUNDLE";
const CHECKSUM_CALCULATION: &str = "AWS_REQUEST_CHECKSUM_CALCULATION";

/// A client without a bucket. Whitespace around a value is ignored.
pub(super) fn configure(
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<AmazonS3Builder, Error> {
    let variables = variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
    let variables: BTreeMap<_, _> =
        variables.filter(|(name, _)| name.starts_with("AWS_")).collect();
    let text = |name: &str| {
        let value = variables.get(name).map_or(Some(""), |value| value.to_str());
        value.map(str::trim).ok_or_else(|| invalid(name, "is not valid UTF-8"))
    };
    // The retries have timeouts of their own.
    let options = ClientOptions::new().with_timeout_disabled();
    let certificates = certificates(text(CA_BUNDLE)?)?.into_iter();
    let options = certificates.fold(options, ClientOptions::with_root_certificate);
    let mut builder = AmazonS3Builder::new().with_client_options(options);
    // A bucket with Object Lock refuses uploads without a checksum.
    if !text(CHECKSUM_CALCULATION)?.eq_ignore_ascii_case("when_required") {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for name in variables.keys() {
        let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
        let value = text(name)?;
        check(key, value).map_err(|problem| invalid(name, problem))?;
        builder = builder.with_config(key, value);
    }
    if endpoint(&builder).as_deref().and_then(scheme) == Some("http") {
        builder = builder.with_config(Key::Client(ClientConfigKey::AllowHttp), "true");
    }
    Ok(builder)
}

/// The URL of the server, unless it is AWS.
pub(super) fn endpoint(builder: &AmazonS3Builder) -> Option<String> {
    builder.get_config_value(&Key::S3Endpoint).or_else(|| builder.get_config_value(&Key::Endpoint))
}

/// Whether a bucket or a region can be part of a host name.
pub(super) fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|one| one.is_ascii_alphanumeric() || ".-_".contains(one))
}

fn check(key: Key, value: &str) -> Result<(), &'static str> {
    let is_url = |url: &str| matches!(scheme(url), Some("http" | "https"));
    let has_control = |text: &str| text.contains(char::is_control);
    match key {
        Key::Client(ClientConfigKey::ProxyCaCertificate) => Ok(()),
        _ if has_control(value) => Err("contains a line break or another control character"),
        Key::Region | Key::DefaultRegion if !value.is_empty() && !is_name(value) => {
            Err("must be like us-east-1")
        }
        Key::Endpoint
        | Key::S3Endpoint
        | Key::StsEndpoint
        | Key::MetadataEndpoint
        | Key::ContainerCredentialsFullUri
            if !is_url(value) =>
        {
            Err("must be like http://HOST:PORT or https://HOST")
        }
        Key::ContainerCredentialsRelativeUri if !is_url(&format!("http://host{value}")) => {
            Err("must be the path of a URL")
        }
        Key::ContainerAuthorizationTokenFile
            if fs::read_to_string(value).is_ok_and(|token| has_control(&token)) =>
        {
            Err("names a file with a line break or another control character")
        }
        _ => Ok(()),
    }
}

/// The CAs in a PEM file; none for an empty path.
fn certificates(path: &str) -> Result<Vec<Certificate>, Error> {
    if path.is_empty() {
        return Ok(Vec::new());
    }
    let unusable = |why: &str| invalid(CA_BUNDLE, &format!("names {path}, which {why}"));
    let pem = fs::read(path).map_err(|error| unusable(&format!("cannot be read: {error}")))?;
    let found = Certificate::from_pem_bundle(&pem).ok().filter(|found| !found.is_empty());
    found.ok_or_else(|| unusable("is not a PEM file of certificates"))
}

/// The scheme of a well-formed URL.
fn scheme(url: &str) -> Option<&str> {
    let uri: http::Uri = url.parse().ok()?;
    let authority = uri.authority()?;
    let is_plain = authority.port().is_some() || authority.as_str() == authority.host();
    url.split_once("://")
        .map(|(scheme, _)| scheme)
        .filter(|_| is_plain && !authority.host().is_empty())
}

/// The message omits the value, which may be a secret.
fn invalid(name: &str, problem: &str) -> Error {
    Error::Invalid(format!("{name} {problem}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &str, value: &str) -> Result<AmazonS3Builder, Error> {
        configure([(name.into(), value.into())].into_iter())
    }

    #[test]
    fn values_are_trimmed_and_errors_hide_them() {
        let builder = with("AWS_SESSION_TOKEN", " secret\r\n").unwrap();
        assert_eq!(builder.get_config_value(&Key::Token).unwrap(), "secret");
        for (name, value) in [
            ("AWS_SESSION_TOKEN", "secret\nsecret"),
            ("AWS_ACCESS_KEY_ID", "secret\x7f"),
            ("AWS_DEFAULT_REGION", "secret 1"),
            ("AWS_ENDPOINT_URL_S3", "secret:9000"),
            ("AWS_ENDPOINT_URL_STS", "https://secret:port"),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/a secret"),
        ] {
            let error = with(name, value).unwrap_err().to_string();
            assert!(error.starts_with(name) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn upload_checksum_is_on_unless_disabled() {
        let checksum = |value| {
            with(CHECKSUM_CALCULATION, value).unwrap().get_config_value(&Key::Checksum).is_some()
        };
        assert_eq!(["", "when_supported", "WHEN_REQUIRED"].map(checksum), [true, true, false]);
    }
}
