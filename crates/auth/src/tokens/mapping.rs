//! Finds the user, roles and audience among the claims of an identity provider's token.

use serde::Deserialize;
use serde_json::Value;

use super::{Audience, Claims, TokenError};

/// Names of the user, roles and audience claims. Dots select nested objects: `realm_access.roles`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimNames {
    /// The claim with the user name.
    pub user: String,
    /// The claim with the roles.
    pub roles: String,
    /// The claim with the audience.
    pub audience: String,
}

impl Default for ClaimNames {
    fn default() -> ClaimNames {
        ClaimNames { user: "sub".to_owned(), roles: "roles".to_owned(), audience: "aud".to_owned() }
    }
}

impl ClaimNames {
    /// Extracts the claims from a verified payload.
    pub(super) fn extract(&self, payload: &Value) -> Result<Claims, TokenError> {
        let sub: String = required(payload, &self.user)?;
        if sub.is_empty() {
            return Err(TokenError::MissingClaim(self.user.clone()));
        }
        // Many providers let users enter any address. Cognito sends the flag as a string.
        let is_unverified = |flag: &Value| flag != true && flag != "true";
        if self.user == "email" && payload.get("email_verified").is_some_and(is_unverified) {
            return Err(TokenError::UnverifiedEmail);
        }
        let roles = match find(payload, &self.roles) {
            // Only scopes are space-separated (RFC 8693, section 4.2); a group name may contain spaces.
            Some(Value::String(scopes)) if matches!(&*self.roles, "scope" | "scp") => {
                Some(scopes.split_whitespace().map(str::to_owned).collect())
            }
            Some(Value::String(role)) => Some(vec![role.clone()]),
            _ => optional(payload, &self.roles)?,
        };
        Ok(Claims {
            sub,
            iss: required(payload, "iss")?,
            aud: required::<Audience>(payload, &self.audience)?,
            // Times may have fractions (RFC 7519, section 2).
            exp: required::<f64>(payload, "exp")? as u64,
            // Not `nbf`, which an issuer may set to any later time.
            nbf: seconds(payload, "iat"),
            jti: optional(payload, "jti")?,
            roles,
            is_backdated: false,
        })
    }
}

/// A time claim in whole seconds; 0 if there is none.
pub(super) fn seconds(payload: &Value, name: &str) -> u64 {
    payload.get(name).and_then(Value::as_f64).unwrap_or_default() as u64
}

/// Whether a payload has only the claims that kvorum itself writes.
pub(super) fn is_native(payload: &Value) -> bool {
    let native = ["sub", "iss", "aud", "exp", "nbf", "jti", "roles"];
    payload.as_object().is_some_and(|claims| claims.keys().all(|name| native.contains(&&**name)))
}

fn required<'a, T: Deserialize<'a>>(payload: &'a Value, path: &str) -> Result<T, TokenError> {
    optional(payload, path)?.ok_or_else(|| TokenError::MissingClaim(path.to_owned()))
}

fn optional<'a, T: Deserialize<'a>>(
    payload: &'a Value,
    path: &str,
) -> Result<Option<T>, TokenError> {
    let parsed = find(payload, path).map_or(Ok(None), Option::deserialize);
    parsed.map_err(|_| TokenError::InvalidClaim(path.to_owned()))
}

/// Names may contain dots themselves (`kubernetes.io.namespace`); the longest matching name wins.
fn find<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    let nested =
        |(dot, _): (usize, &str)| find(object.get(path.get(..dot)?)?, path.get(dot + 1..)?);
    object.get(path).or_else(|| path.rmatch_indices('.').find_map(nested))
}
