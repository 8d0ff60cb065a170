//! Fuzz entry point for credentials (`fuzz/README.md`). A test replays its corpus.

use jsonwebtoken::{Algorithm, EncodingKey, Header};

use crate::{Audience, KeySet, Policy, Tokens, legacy_claims, peek};

const SECRET: &[u8] = b"a secret that is long enough for HS256";

/// Reads the input as a token, as what a token with a right signature claims, as a set of public keys and
/// as a users file.
///
/// # Panics
/// If a token is accepted that is not for this cluster, or that nobody has signed.
pub fn credentials(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let tokens = Tokens::new(Some(SECRET), "kvorum", "shop");
    let keys = KeySet::parse(input).unwrap_or_default();
    assert!(tokens.check(text, &keys).is_err(), "nobody has signed this");
    assert_eq!(legacy_claims(SECRET, text), None);
    let _ = peek(text);
    if let Ok(claims) = serde_json::from_str::<serde_json::Value>(text) {
        let signed = jsonwebtoken::encode(
            &Header::new(Algorithm::HS256),
            &claims,
            &EncodingKey::from_secret(SECRET).expect("it is long enough"),
        );
        if let Ok(claims) =
            signed.map_err(drop).and_then(|token| tokens.check(&token, &keys).map_err(drop))
        {
            let audiences = match claims.aud {
                Audience::One(one) => vec![one],
                Audience::Many(many) => many,
            };
            assert!(claims.iss == "kvorum" && audiences.iter().any(|one| one == "shop"));
            assert!(claims.exp > 1_700_000_000, "it has ended long ago");
        }
    }
    if let Ok(policy) = Policy::parse(text) {
        for (name, user) in policy.users() {
            assert_eq!(policy.log_in(name).is_err(), user.disabled, "{name}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    #[test]
    fn the_corpus_of_credentials_holds() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus/credentials");
        let files = fs::read_dir(corpus).unwrap();
        let inputs = files.map(|file| fs::read(file.unwrap().path()).unwrap());
        assert!(inputs.map(|input| super::credentials(&input)).count() > 0);
    }
}
