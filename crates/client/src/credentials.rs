//! Client credentials and the `authorization` header.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::Error;

/// Credentials for a cluster that requires authentication.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Credentials {
    /// Nothing.
    #[default]
    None,
    /// A token (`kvorum token issue`, or from elsewhere).
    Token(String),
    /// A user and its password.
    Password {
        /// The user.
        user: String,
        /// The password.
        password: String,
    },
}

/// Secrets are not shown.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Credentials::None => "None",
            Credentials::Token(_) => "Token(hidden)",
            Credentials::Password { .. } => "Password(hidden)",
        })
    }
}

/// Interceptor that adds the credentials to every call.
#[derive(Clone, Debug)]
pub(crate) struct Authorization(Option<MetadataValue<Ascii>>);

impl Authorization {
    pub(crate) fn new(credentials: &Credentials) -> Result<Authorization, Error> {
        let text = match credentials {
            Credentials::None => return Ok(Authorization(None)),
            Credentials::Token(token) => format!("Bearer {}", kvorum_core::text::trim(token)),
            Credentials::Password { user, password } => {
                format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
            }
        };
        let value = text.parse::<MetadataValue<Ascii>>();
        let mut value =
            value.map_err(|_| Error::invalid("the token contains invalid characters"))?;
        value.set_sensitive(true);
        Ok(Authorization(Some(value)))
    }
}

impl Interceptor for Authorization {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sent_in_header_and_redacted_in_debug() {
        let header = |credentials: &Credentials| {
            let mut authorization = Authorization::new(credentials).unwrap();
            assert!(!format!("{credentials:?}{authorization:?}").contains("secret"));
            let request = authorization.call(Request::new(())).unwrap();
            request.metadata().get("authorization").map(|value| value.to_str().unwrap().to_owned())
        };
        assert_eq!(header(&Credentials::None), None);
        let token = Credentials::Token("\u{feff}secret\n".to_owned());
        assert_eq!(header(&token).as_deref(), Some("Bearer secret"));
        let password = Credentials::Password { user: "ann".to_owned(), password: "a:b".to_owned() };
        assert_eq!(header(&password).as_deref(), Some("Basic YW5uOmE6Yg=="));
        assert!(Authorization::new(&Credentials::Token("a\nb".to_owned())).is_err());
    }
}
