//! Tests of valid and forged tokens.

use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::*;

const SECRET: &[u8] = b"a secret that is long enough for HS256";

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn claims() -> Value {
    let now = now_s();
    json!({ "sub": "ann", "iss": "kvorum", "aud": "shop", "exp": now + 600, "nbf": now, "jti": "1" })
}

fn with(name: &str, value: impl Into<Value>) -> Value {
    let mut claims = claims();
    claims[name] = value.into();
    claims
}

fn signed_by(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let message = format!("{}.{}", part(header), part(claims));
    let signature = URL_SAFE_NO_PAD.encode(sign(message.as_bytes()));
    format!("{message}.{signature}")
}

fn hs256(secret: &[u8], header: &Value, claims: &Value) -> String {
    use hmac::{Hmac, KeyInit, Mac};
    signed_by(header, claims, |message| {
        let mut code = Hmac::<sha2::Sha256>::new_from_slice(secret).unwrap();
        code.update(message);
        code.finalize().into_bytes().to_vec()
    })
}

fn check(token: &str) -> Result<Claims, TokenError> {
    Tokens::new(Some(SECRET), "kvorum", "shop").check(token, &KeySet::default())
}

#[test]
fn a_token_that_was_issued_is_accepted() {
    let claims: Claims = serde_json::from_value(claims()).unwrap();
    assert_eq!(check(&issue(SECRET, &claims).unwrap()), Ok(claims.clone()));
    assert!(issue(b"short", &claims).is_err());
}

#[test]
fn shared_secret_issues_and_verifies_tokens() {
    let tokens = Tokens::new(Some(SECRET), "kvorum", "shop");
    let (token, claims) = tokens.issue("ann", Duration::from_secs(60)).unwrap();
    assert_eq!((&*claims.sub, claims.exp), ("ann", claims.nbf + 60));
    assert_eq!(check(&token), Ok(claims));
    let short = Tokens::new(Some(b"short"), "kvorum", "shop");
    assert!(!short.can_issue() && short.issue("ann", Duration::MAX).is_err());
}

#[test]
fn each_invalid_token_gets_specific_error() {
    let header = json!({ "alg": "HS256", "typ": "JWT" });
    let of = |claims: Value| hs256(SECRET, &header, &claims);
    let mut no_end = claims();
    no_end.as_object_mut().unwrap().remove("exp");
    let none = json!({ "alg": "none" });
    for (token, error) in [
        (of(with("iss", "eve")), TokenError::Issuer("eve".into())),
        (of(with("aud", "another cluster")), TokenError::Audience(vec!["another cluster".into()])),
        (of(no_end), TokenError::MissingClaim("exp".into())),
        (of(with("iss", Value::Null)), TokenError::MissingClaim("iss".into())),
        (of(with("aud", Value::Null)), TokenError::MissingClaim("aud".into())),
        (of(with("sub", "")), TokenError::MissingClaim("sub".into())),
        (of(with("roles", 1)), TokenError::InvalidClaim("roles".into())),
        (signed_by(&none, &claims(), |_| Vec::new()), TokenError::Malformed),
        (hs256(b"the secret of another cluster: long", &header, &claims()), TokenError::Signature),
        (hs256(SECRET, &json!({ "alg": "HS512" }), &claims()), TokenError::UnknownKey),
        ("x".repeat(MAX_TOKEN_BYTES + 1), TokenError::TooLong),
        (String::new(), TokenError::Malformed),
    ] {
        assert_eq!(check(&token), Err(error), "{token}");
    }
    // Clocks differ by up to a minute. Only a check within the second of issue counts.
    let dated = |claim: &str, offset_s: i64| loop {
        let issued_s = now_s();
        let checked = check(&of(with(claim, issued_s.saturating_add_signed(offset_s))));
        if now_s() == issued_s {
            break checked.map(drop);
        }
    };
    assert_eq!([dated("exp", -61), dated("exp", -50)], [Err(TokenError::Expired), Ok(())]);
    assert_eq!([dated("nbf", 61), dated("nbf", 60)], [Err(TokenError::Early), Ok(())]);
    assert!(check(&of(with("aud", json!(["x", "shop"])))).is_ok());
    let short = Tokens::new(Some(b"short"), "kvorum", "shop");
    let token = hs256(b"short", &header, &claims());
    assert_eq!(short.check(&token, &KeySet::default()), Err(TokenError::UnknownKey));
}

/// A set with one key of each kind, and what signs for them.
pub(crate) struct Pairs {
    rsa: aws_lc_rs::rsa::KeyPair,
    ec: EcdsaKeyPair,
    pub set: Value,
}

impl Pairs {
    pub fn new() -> Pairs {
        let rsa = aws_lc_rs::rsa::KeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048).unwrap();
        let ec = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let (x, y) = ec.public_key().as_ref()[1..].split_at(32);
        // The key is a sequence of two integers in DER; 2048 bits begin behind nine bytes.
        let n = encode(&rsa.public_key().as_ref()[9..][..256]);
        let e = encode(&[1, 0, 1]);
        let set = json!({ "keys": [
            { "kty": "RSA", "kid": "r", "use": "sig", "alg": "RS256", "n": n, "e": e },
            { "kty": "EC", "kid": "e", "crv": "P-256", "x": encode(x), "y": encode(y) },
            { "kty": "OKP", "crv": "Ed25519", "x": "AA" },
        ] });
        Pairs { rsa, ec, set }
    }

    fn rs256(&self, header: &Value) -> String {
        signed_by(header, &claims(), |message| {
            let mut signature = vec![0; self.rsa.public_modulus_len()];
            let random = SystemRandom::new();
            self.rsa
                .sign(&aws_lc_rs::signature::RSA_PKCS1_SHA256, &random, message, &mut signature)
                .unwrap();
            signature
        })
    }

    pub fn es256(&self, header: &Value) -> String {
        signed_by(header, &claims(), |message| {
            self.ec.sign(&SystemRandom::new(), message).unwrap().as_ref().to_vec()
        })
    }
}

#[test]
fn key_verifies_only_its_own_algorithm() {
    let pairs = Pairs::new();
    let keys = KeySet::parse(pairs.set.to_string().as_bytes()).unwrap();
    let tokens = Tokens::new(Some(SECRET), "kvorum", "shop");
    let check = |token: &str| tokens.check(token, &keys).map(|claims| claims.sub);
    let header = |alg: &str, kid: &str| json!({ "alg": alg, "kid": kid });
    assert_eq!(check(&pairs.rs256(&header("RS256", "r"))).as_deref(), Ok("ann"));
    assert_eq!(check(&pairs.rs256(&json!({ "alg": "RS256" }))).as_deref(), Ok("ann"));
    assert_eq!(check(&pairs.es256(&header("ES256", "e"))).as_deref(), Ok("ann"));
    assert_eq!(check(&pairs.es256(&header("ES256", "new"))), Err(TokenError::UnknownKey));
    assert_eq!(check(&pairs.es256(&header("ES256", "r"))), Err(TokenError::Algorithm));
    assert_eq!(check(&pairs.es256(&header("RS256", "r"))), Err(TokenError::Signature));
    // The public key taken for a secret.
    let public = pairs.set["keys"][0]["n"].as_str().unwrap();
    for secret in [public.as_bytes(), &URL_SAFE_NO_PAD.decode(public).unwrap()] {
        let confused = hs256(secret, &header("HS256", "r"), &claims());
        assert_eq!(check(&confused), Err(TokenError::Algorithm));
        let confused = hs256(secret, &json!({ "alg": "HS256" }), &claims());
        assert_eq!(check(&confused), Err(TokenError::Signature));
    }
}

#[test]
fn key_set_without_usable_key_is_rejected() {
    let secret = r#"{"keys":[{"kty":"oct","k":"AAAA","alg":"HS256"}]}"#;
    let encryption = r#"{"keys":[{"kty":"RSA","use":"enc","n":"AQAB","e":"AQAB"}]}"#;
    for text in ["", "{}", r#"{"keys":[]}"#, secret, encryption] {
        assert!(KeySet::parse(text.as_bytes()).is_err(), "{text}");
    }
}

#[test]
fn legacy_tokens_allow_no_expiry_and_short_secret() {
    let header = json!({ "alg": "HS256" });
    let of = |claims: Value| {
        legacy_claims(b"key", &hs256(b"key", &header, &claims)).map(|claims| claims.sub)
    };
    assert_eq!(of(json!({ "username": "ann" })).as_deref(), Some("ann"));
    assert_eq!(of(json!({ "username": "ann", "exp": 5 })), None);
    assert_eq!(of(json!({ "name": "ann" })), None);
    let other = hs256(b"yek", &header, &json!({ "username": "ann" }));
    assert_eq!(legacy_claims(b"key", &other), None);
    let none = signed_by(&json!({ "alg": "none" }), &json!({ "username": "ann" }), |_| vec![]);
    assert_eq!(legacy_claims(b"key", &none), None);
}

#[test]
fn nothing_that_is_secret_is_shown() {
    let tokens = Tokens::new(Some(SECRET), "kvorum", "shop");
    assert!(!format!("{tokens:?}").contains("long enough"));
}

/// Checks a token without `nbf`, with the names of the user, roles and audience claims.
fn check_mapped(names: [&str; 3], mut payload: Value) -> Result<Claims, TokenError> {
    let [user, roles, audience] = names.map(str::to_owned);
    let tokens = Tokens::new(Some(SECRET), "idp", "shop").with_claim_names(ClaimNames {
        user,
        roles,
        audience,
    });
    let (own, claims) = tokens.issue("root", Duration::from_secs(600)).unwrap();
    assert_eq!(
        tokens.check(&own, &KeySet::default()),
        Ok(claims),
        "kvorum's own tokens still work"
    );
    payload["iss"] = "idp".into();
    payload["iat"] = now_s().into();
    payload["exp"] = (now_s() as f64 + 600.5).into();
    tokens.check(&hs256(SECRET, &json!({ "alg": "HS256" }), &payload), &KeySet::default())
}

#[test]
fn configured_claims_supply_user_roles_and_audience() {
    let keycloak = json!({
        "sub": "7f3a", "aud": "account", "azp": "shop", "preferred_username": "ann",
        "realm_access": { "roles": ["a", "b"] },
    });
    let cognito = json!({ "username": "ann", "client_id": "shop", "cognito:groups": ["a"] });
    let kubernetes = json!({
        "aud": ["shop"], "kubernetes.io": { "namespace": "a", "serviceaccount": { "name": "ann" } },
    });
    let auth0 = json!({ "sub": "ann", "aud": "shop", "https://x.io/role": "a b", "scope": "a b" });
    for (names, payload, roles) in [
        (["preferred_username", "realm_access.roles", "azp"], keycloak, &["a", "b"][..]),
        (["username", "cognito:groups", "client_id"], cognito, &["a"]),
        (
            ["kubernetes.io.serviceaccount.name", "kubernetes.io.namespace", "aud"],
            kubernetes,
            &["a"],
        ),
        (["sub", "https://x.io/role", "aud"], auth0.clone(), &["a b"]),
        (["sub", "scope", "aud"], auth0, &["a", "b"]),
    ] {
        let claims = check_mapped(names, payload).unwrap();
        assert_eq!(claims.sub, "ann");
        assert_eq!(claims.roles.unwrap(), roles);
    }
}

#[test]
fn configured_claims_never_fall_back_to_defaults() {
    let check = |names| check_mapped(names, with("roles", json!(["admin"])));
    assert_eq!(check(["email", "roles", "aud"]), Err(TokenError::MissingClaim("email".into())));
    assert_eq!(check(["sub", "roles", "azp"]), Err(TokenError::MissingClaim("azp".into())));
    assert_eq!(check(["sub", "groups", "aud"]).unwrap().roles, None);
}

#[test]
fn unverified_email_is_rejected_as_user_name() {
    let check = |verified: Value| {
        let payload = json!({ "aud": "shop", "email": "a@x.io", "email_verified": verified });
        check_mapped(["email", "roles", "aud"], payload).map(|claims| claims.sub)
    };
    assert_eq!(check(true.into()).as_deref(), Ok("a@x.io"));
    assert_eq!(check(false.into()), Err(TokenError::UnverifiedEmail));
    assert_eq!(check("false".into()), Err(TokenError::UnverifiedEmail));
}

#[test]
fn bom_secret_verifies_with_or_without_bom() {
    let header = json!({ "alg": "HS256" });
    let marked = [text::BOM.as_bytes(), SECRET].concat();
    let tokens = Tokens::new(Some(&marked), "kvorum", "shop");
    for secret in [SECRET, &marked] {
        let token = hs256(secret, &header, &with("username", "ann"));
        assert!(tokens.check(&token, &KeySet::default()).is_ok());
        assert_eq!(legacy_claims(&marked, &token).unwrap().sub, "ann");
    }
    assert!(check(&tokens.issue("ann", Duration::from_secs(600)).unwrap().0).is_ok());
    // Long enough only with its BOM.
    let tokens = Tokens::new(Some(&marked[..MIN_SECRET_BYTES]), "kvorum", "shop");
    let check = |secret| tokens.check(&hs256(secret, &header, &claims()), &KeySet::default());
    assert!(check(&marked[..MIN_SECRET_BYTES]).is_ok());
    assert_eq!(check(&marked[3..MIN_SECRET_BYTES]), Err(TokenError::Signature));
}
