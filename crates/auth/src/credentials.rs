//! Client credentials and client addresses of requests.

use std::fmt;
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::{Extensions, HeaderMap};
use kvorum_tls::UserCertificate;
use tonic::transport::server::TcpConnectInfo;

/// The credentials that a client presented.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// Nothing.
    None,
    /// A token.
    Bearer(String),
    /// A user and a password.
    Password {
        /// The user.
        user: String,
        /// The password.
        password: Vec<u8>,
    },
    /// A certificate for a user, which has been verified.
    Certified(UserCertificate),
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Credentials::None => "None",
            Credentials::Bearer(_) => "Bearer(hidden)",
            Credentials::Password { .. } => "Password(hidden)",
            Credentials::Certified(_) => "Certified",
        })
    }
}

impl Credentials {
    /// The credentials of a request: those in its head, else the certificate that its listener has verified.
    #[must_use]
    pub fn of_request(headers: &HeaderMap, extensions: &Extensions) -> Credentials {
        match (Credentials::of_headers(headers), extensions.get::<UserCertificate>()) {
            (Credentials::None, Some(certificate)) => Credentials::Certified(certificate.clone()),
            (credentials, _) => credentials,
        }
    }

    /// The credentials in the head of a request: `Authorization` with `Bearer` or `Basic`.
    fn of_headers(headers: &HeaderMap) -> Credentials {
        let value = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        match value.and_then(|value| value.split_once(' ')) {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
                Credentials::Bearer(token.trim().to_owned())
            }
            Some((scheme, pair)) if scheme.eq_ignore_ascii_case("basic") => {
                basic(pair.trim()).unwrap_or(Credentials::None)
            }
            _ => Credentials::None,
        }
    }
}

/// A user and a password (RFC 7617).
fn basic(text: &str) -> Option<Credentials> {
    let mut user = STANDARD.decode(text).ok()?;
    let colon = user.iter().position(|&byte| byte == b':')?;
    let password = user.split_off(colon).split_off(1);
    Some(Credentials::Password { user: String::from_utf8(user).ok()?, password })
}

/// The client address that a trusted proxy reported.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ForwardedFor(pub IpAddr);

/// Where a request comes from.
#[must_use]
pub fn client_of(extensions: &Extensions) -> Option<IpAddr> {
    if let Some(ForwardedFor(client)) = extensions.get() {
        return Some(*client);
    }
    let info = extensions.get::<TcpConnectInfo>()?;
    info.remote_addr().map(|address| address.ip())
}

tokio::task_local! {
    /// Where the client is whose request this task answers: what is refused deep inside is recorded
    /// with it.
    static CLIENT: Option<IpAddr>;
}

/// Answers a request that comes from there.
pub fn on_behalf_of<F: Future>(
    client: Option<IpAddr>,
    answer: F,
) -> impl Future<Output = F::Output> {
    CLIENT.scope(client, answer)
}

/// Where the client is whose request this task answers, if it answers one.
#[must_use]
pub fn present_client() -> Option<IpAddr> {
    CLIENT.try_with(|client| *client).ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(value: &str) -> Credentials {
        let mut headers = HeaderMap::new();
        headers.insert(AUTHORIZATION, value.parse().unwrap());
        Credentials::of_headers(&headers)
    }

    #[test]
    fn parses_bearer_and_basic_headers() {
        assert_eq!(of("bearer  abc"), Credentials::Bearer("abc".to_owned()));
        let password = |user: &str, password: &[u8]| Credentials::Password {
            user: user.to_owned(),
            password: password.to_owned(),
        };
        assert_eq!(of("Basic YW5uOmE6Yg=="), password("ann", b"a:b"));
        assert_eq!(of("basic Og=="), password("", b""));
        for wrong in ["Basic YW5u", "Basic ?", "Digest x", "Bearer", ""] {
            assert_eq!(of(wrong), Credentials::None, "{wrong}");
        }
        assert_eq!(Credentials::of_headers(&HeaderMap::new()), Credentials::None);
    }

    #[test]
    fn nothing_that_is_secret_is_shown() {
        for shown in [of("Bearer abcdef"), of("Basic YW5uOmE6Yg==")] {
            let text = format!("{shown:?}");
            assert!(!text.contains("abcdef") && !text.contains("ann"), "{text}");
        }
    }
}
