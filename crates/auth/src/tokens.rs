//! JSON Web Tokens (RFC 7519): HS256 with a secret, RS256 and ES256 with a set of public keys.
//!
//! **Invariant:** a key decides which algorithm it is used with, never the token (RFC 8725, section
//! 3.1): a public key is not a secret for HS256, and `none` is no algorithm.

mod mapping;

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{
    Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, decode_header,
};
use kvorum_core::text;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use mapping::ClaimNames;

/// The shortest secret for HS256, in bytes (RFC 7518, section 3.2).
pub const MIN_SECRET_BYTES: usize = 32;
/// By how much clocks may differ, in seconds.
pub(crate) const LEEWAY_S: u64 = 60;
/// The `kid` of the tokens that nodes issue. An additional claim would make older nodes read them with the
/// claim names of an identity provider.
const BACKDATED_KID: &str = "kvorum-node";
/// The longest token, in bytes.
pub const MAX_TOKEN_BYTES: usize = 8 << 10;

/// The claims of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The user.
    pub sub: String,
    /// Who issued it.
    pub iss: String,
    /// For whom: one name or several.
    pub aud: Audience,
    /// When it ends, in seconds since 1970.
    pub exp: u64,
    /// When it was issued: the `nbf` of kvorum's own tokens, and the `iat` of others; 0 without that.
    pub nbf: u64,
    /// Its id, by which it can be revoked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jti: Option<String>,
    /// The roles that count instead of those the user has in the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<String>>,
    /// Whether a node has issued it, and has backdated `nbf` so that it allows for clock skew already.
    #[serde(skip)]
    pub is_backdated: bool,
}

impl Claims {
    /// What a new token says of a user, from now on and for so long. Its id is random.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn fresh(
        user: &str,
        issuer: &str,
        audience: &str,
        ttl: Duration,
    ) -> Result<Claims, String> {
        let mut id = [0; 16];
        getrandom::fill(&mut id).map_err(|error| format!("no random numbers: {error}"))?;
        let now_s = now_s();
        Ok(Claims {
            sub: user.to_owned(),
            iss: issuer.to_owned(),
            aud: Audience::One(audience.to_owned()),
            exp: now_s.saturating_add(ttl.as_secs()),
            nbf: now_s,
            jti: Some(id.iter().map(|byte| format!("{byte:02x}")).collect()),
            roles: None,
            is_backdated: false,
        })
    }
}

/// The `aud` claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Audience {
    /// One cluster.
    One(String),
    /// Several.
    Many(Vec<String>),
}

impl Default for Audience {
    fn default() -> Audience {
        Audience::Many(Vec::new())
    }
}

/// The reason for a rejected token. It is logged, never sent to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// Its key is not known, or not yet.
    #[error("neither jwt_keys nor jwt_secret has a key for its kid and alg")]
    UnknownKey,
    /// It is over.
    #[error("it has expired")]
    Expired,
    /// It has not begun.
    #[error("it is not valid yet")]
    Early,
    /// Another issuer made it.
    #[error("it is from another issuer: {0:?} is not jwt_issuer")]
    Issuer(String),
    /// It is for somebody else.
    #[error("it is for another audience: {0:?} lacks jwt_audience")]
    Audience(Vec<String>),
    /// Its algorithm is not that of its key.
    #[error("its algorithm is not that of its key")]
    Algorithm,
    /// It is not signed by its key.
    #[error("its signature is wrong")]
    Signature,
    /// A required claim is absent or empty.
    #[error("it lacks the claim {0:?}")]
    MissingClaim(String),
    /// A claim has the wrong JSON type.
    #[error("its claim {0:?} has the wrong type")]
    InvalidClaim(String),
    /// The user name is an e-mail address that the provider has not verified.
    #[error("its claim \"email_verified\" is not true")]
    UnverifiedEmail,
    /// It is too long.
    #[error("it exceeds the limit of {MAX_TOKEN_BYTES} bytes")]
    TooLong,
    /// It is not a signed JWT.
    #[error("it is not a well-formed signed JWT")]
    Malformed,
}

/// Public keys.
#[derive(Clone, Default)]
pub struct KeySet(Vec<PublicKey>);

#[derive(Clone)]
struct PublicKey {
    id: Option<String>,
    algorithm: Algorithm,
    key: DecodingKey,
}

impl fmt::Debug for KeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|key| (&key.id, key.algorithm))).finish()
    }
}

/// A JSON Web Key (RFC 7517).
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

#[derive(Deserialize)]
struct Jwks {
    keys: Vec<Jwk>,
}

impl KeySet {
    /// Whether there is no key in it.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads a JSON Web Key Set. Keys for other purposes and algorithms are passed over.
    ///
    /// # Errors
    /// What is wrong, in words, if there is no key of use in it.
    pub fn parse(text: &[u8]) -> Result<KeySet, String> {
        let set: Jwks =
            serde_json::from_slice(text.strip_prefix(text::BOM.as_bytes()).unwrap_or(text))
                .map_err(|error| format!("invalid JSON Web Key Set: {error}"))?;
        let keys: Vec<PublicKey> = set.keys.into_iter().filter_map(public_key).collect();
        if keys.is_empty() {
            let why = "the set has no key for RS256 or ES256: one needs kty \"RSA\" with n and e, or \
                       \"EC\" with crv \"P-256\", x and y, and no use other than \"sig\"";
            return Err(why.to_owned());
        }
        Ok(KeySet(keys))
    }

    /// The key that a token names; the only one of its algorithm if it names none.
    fn find(&self, header: &Header) -> Option<&PublicKey> {
        if header.kid.is_some() {
            return self.0.iter().find(|key| key.id == header.kid);
        }
        let mut fitting = self.0.iter().filter(|key| key.algorithm == header.alg);
        fitting.next().filter(|_| fitting.next().is_none())
    }
}

fn public_key(jwk: Jwk) -> Option<PublicKey> {
    if jwk.purpose.is_some_and(|purpose| purpose != "sig") {
        return None;
    }
    let (algorithm, name, key) = match (&*jwk.kty, jwk.crv.as_deref()) {
        ("RSA", _) => {
            (Algorithm::RS256, "RS256", DecodingKey::from_rsa_components(&jwk.n?, &jwk.e?))
        }
        ("EC", Some("P-256")) => {
            (Algorithm::ES256, "ES256", DecodingKey::from_ec_components(&jwk.x?, &jwk.y?))
        }
        _ => return None,
    };
    let wanted = jwk.alg.is_none_or(|alg| alg == name);
    Some(PublicKey { id: jwk.kid, algorithm, key: key.ok().filter(|_| wanted)? })
}

/// Verifies and issues tokens.
pub struct Tokens {
    /// One key for each form of the secret.
    secrets: Vec<DecodingKey>,
    /// The same secret, to sign with.
    signing: Option<EncodingKey>,
    issuer: String,
    audience: String,
    names: ClaimNames,
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tokens { secrets, signing: _, issuer, audience, names } = self;
        let mut shown = f.debug_struct("Tokens");
        shown.field("secret", &!secrets.is_empty()).field("issuer", issuer);
        shown.field("audience", audience).field("names", names).finish()
    }
}

impl Tokens {
    /// Tokens of `issuer` for `audience`. A secret shorter than [`MIN_SECRET_BYTES`] is not used.
    #[must_use]
    pub fn new(secret: Option<&[u8]>, issuer: &str, audience: &str) -> Tokens {
        let forms = || secret_forms(secret.unwrap_or_default(), MIN_SECRET_BYTES);
        Tokens {
            secrets: forms().filter_map(|secret| DecodingKey::from_secret(secret).ok()).collect(),
            signing: forms().find_map(|secret| EncodingKey::from_secret(secret).ok()),
            issuer: issuer.to_owned(),
            audience: audience.to_owned(),
            names: ClaimNames::default(),
        }
    }

    /// Reads user, roles and audience from these claims. Tokens that kvorum issues keep working.
    #[must_use]
    pub fn with_claim_names(self, names: ClaimNames) -> Tokens {
        Tokens { names, ..self }
    }

    /// Whether there is a secret to sign tokens with.
    #[must_use]
    pub const fn can_issue(&self) -> bool {
        self.signing.is_some()
    }

    /// Makes a token for a user, and says what it claims.
    ///
    /// # Errors
    /// What is wrong, in words: there is no secret, for instance.
    pub fn issue(&self, user: &str, ttl: Duration) -> Result<(String, Claims), String> {
        self.issue_as_of(user, ttl, None)
    }

    /// Like [`Tokens::issue`], with a backdated time of issue.
    pub(crate) fn issue_as_of(
        &self,
        user: &str,
        ttl: Duration,
        issued_s: Option<u64>,
    ) -> Result<(String, Claims), String> {
        let key = self.signing.as_ref().ok_or("there is no jwt_secret to sign tokens with")?;
        let mut claims = Claims::fresh(user, &self.issuer, &self.audience, ttl)?;
        claims.nbf = issued_s.unwrap_or(claims.nbf);
        claims.is_backdated = issued_s.is_some();
        Ok((sign(key, &claims)?, claims))
    }

    /// Checks a token and says what it claims.
    ///
    /// # Errors
    /// [`TokenError`].
    pub fn check(&self, token: &str, keys: &KeySet) -> Result<Claims, TokenError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::TooLong);
        }
        let header = decode_header(token).map_err(|_| TokenError::Malformed)?;
        let payload = match keys.find(&header) {
            Some(key) if key.algorithm == header.alg => verify(token, key.algorithm, &key.key)?,
            Some(_) => return Err(TokenError::Algorithm),
            None if header.alg == Algorithm::HS256 && !self.secrets.is_empty() => {
                let mut results =
                    self.secrets.iter().map(|key| verify(token, Algorithm::HS256, key));
                let signed = results.find(|result| *result != Err(TokenError::Signature));
                signed.unwrap_or(Err(TokenError::Signature))?
            }
            None => return Err(TokenError::UnknownKey),
        };
        let claims = if header.alg == Algorithm::HS256 && mapping::is_native(&payload) {
            let nbf = mapping::seconds(&payload, "nbf");
            let is_backdated = header.kid.as_deref() == Some(BACKDATED_KID);
            Claims { nbf, is_backdated, ..ClaimNames::default().extract(&payload)? }
        } else {
            self.names.extract(&payload)?
        };
        // No revocation would cover it.
        if claims.nbf > now_s() + LEEWAY_S {
            return Err(TokenError::Early);
        }
        if claims.iss != self.issuer {
            return Err(TokenError::Issuer(claims.iss));
        }
        let audiences = match &claims.aud {
            Audience::One(one) => std::slice::from_ref(one),
            Audience::Many(many) => many,
        };
        if !audiences.contains(&self.audience) {
            return Err(TokenError::Audience(audiences.to_vec()));
        }
        Ok(claims)
    }
}

/// Checks the signature, `exp` and `nbf`, and returns the payload.
fn verify(token: &str, algorithm: Algorithm, key: &DecodingKey) -> Result<Value, TokenError> {
    let mut rules = Validation::new(algorithm);
    rules.leeway = LEEWAY_S;
    rules.validate_nbf = true;
    // The audience may be in another claim; the caller checks it.
    rules.validate_aud = false;
    rules.set_required_spec_claims(&["exp"]);
    Ok(decode(token, key, &rules).map_err(|error| reason(error.kind()))?.claims)
}

/// The forms of a secret with at least `min_bytes`, the signing one first. A BOM is not part of a
/// secret, but tokens that were signed with it stay valid.
fn secret_forms(secret: &[u8], min_bytes: usize) -> impl Iterator<Item = &[u8]> {
    let stripped = secret.strip_prefix(text::BOM.as_bytes()).map(<[u8]>::trim_ascii);
    stripped.into_iter().chain([secret]).filter(move |form| form.len() >= min_bytes)
}

fn reason(kind: &ErrorKind) -> TokenError {
    match kind {
        ErrorKind::ExpiredSignature => TokenError::Expired,
        ErrorKind::ImmatureSignature => TokenError::Early,
        ErrorKind::MissingRequiredClaim(name) => TokenError::MissingClaim(name.clone()),
        ErrorKind::InvalidClaimFormat(name) => TokenError::InvalidClaim(name.clone()),
        ErrorKind::InvalidAlgorithm => TokenError::Algorithm,
        ErrorKind::InvalidSignature => TokenError::Signature,
        _ => TokenError::Malformed,
    }
}

/// Signs a token with a secret.
///
/// # Errors
/// What is wrong, in words.
pub fn issue(secret: &[u8], claims: &Claims) -> Result<String, String> {
    let Some(secret) = secret_forms(secret, MIN_SECRET_BYTES).next() else {
        return Err(format!("a token secret must have at least {MIN_SECRET_BYTES} bytes"));
    };
    sign(&EncodingKey::from_secret(secret).map_err(|error| error.to_string())?, claims)
}

fn sign(key: &EncodingKey, claims: &Claims) -> Result<String, String> {
    let mut header = Header::new(Algorithm::HS256);
    header.kid = claims.is_backdated.then(|| BACKDATED_KID.to_owned());
    let token = jsonwebtoken::encode(&header, claims, key);
    token.map_err(|error| error.to_string())
}

/// The text of a password that has the form of a token.
pub(crate) fn in_password(password: &[u8]) -> Option<&str> {
    str::from_utf8(password).ok().filter(|text| decode_header(text).is_ok())
}

/// What a token claims, whoever signed it: for people who look at their own.
///
/// # Errors
/// [`TokenError::Malformed`].
pub fn peek(token: &str) -> Result<Value, TokenError> {
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    let claims = token.split('.').nth(1).ok_or(TokenError::Malformed)?;
    let claims = URL_SAFE_NO_PAD.decode(claims).map_err(|_| TokenError::Malformed)?;
    serde_json::from_slice(&claims).map_err(|_| TokenError::Malformed)
}

/// The claims of a token of distributed-key-value-store: signed by a secret of any length, with the
/// claim `username`, for everybody and perhaps forever.
#[must_use]
pub fn legacy_claims(secret: &[u8], token: &str) -> Option<Claims> {
    let mut rules = Validation::new(Algorithm::HS256);
    rules.required_spec_claims.clear();
    rules.validate_aud = false;
    let token = Some(token).filter(|token| token.len() <= MAX_TOKEN_BYTES)?;
    let payload = secret_forms(secret, 1).find_map(|secret| {
        let key = DecodingKey::from_secret(secret).ok()?;
        Some(decode::<Value>(token, &key, &rules).ok()?.claims)
    })?;
    let text = |name| payload.get(name).and_then(Value::as_str).map(str::to_owned);
    let claims = Claims {
        sub: text("username")?,
        nbf: mapping::seconds(&payload, "iat"),
        jti: text("jti"),
        ..Claims::default()
    };
    (claims.nbf <= now_s() + LEEWAY_S).then_some(claims)
}

pub(crate) fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
pub(crate) mod tests;
