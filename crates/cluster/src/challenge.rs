//! Mutual challenge-response authentication with the cluster secret, before the first request on a
//! connection without TLS.
//!
//! | sender | content | bytes |
//! |---|---|---|
//! | dialler | [`GREETING`], a nonce | 16 + 32 |
//! | listener | a nonce | 32 |
//! | dialler | a proof for each secret it knows | 2 × 32 |
//! | listener | a proof with the secret that matched | 32 |
//!
//! A proof is an HMAC-SHA-256 over both nonces and the sender's side. Nonces are fresh for each
//! connection, so a proof can be neither replayed nor reflected.
//!
//! This keeps unauthenticated peers out. A man in the middle can still read and hijack the
//! connection; only TLS prevents that.
//!
//! With TLS there is no challenge. Nodes compare their secrets by [`Secrets::name_proofs`] instead.

use bytes::Bytes;
use hmac::Mac;

use crate::membership::Secret;

/// The dialler's first bytes, distinct from HTTP/2 and TLS.
pub const GREETING: [u8; 16] = *b"kvorum secret 1\n";
/// The length of the random number of each side.
pub const NUMBER_BYTES: usize = 32;
/// The length of a proof.
pub const PROOF_BYTES: usize = 32;
/// The domain separation label, so that the secret can serve other purposes too.
const PURPOSE: &[u8] = b"kvorum connections 1";
const NAME_PURPOSE: &[u8] = b"kvorum names 1";

/// The current cluster secret and, during rotation, the previous one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secrets {
    /// The one in force.
    pub current: Secret,
    /// The previous secret, which peers may still use.
    pub former: Option<Secret>,
}

/// One of the two ends of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Dialling,
    Answering,
}

/// The nonces of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Challenge {
    /// Drawn by the node that dials.
    pub dialling: [u8; NUMBER_BYTES],
    /// Drawn by the one that answers.
    pub answering: [u8; NUMBER_BYTES],
}

impl Challenge {
    /// The dialler's proofs, one for each of its secrets.
    #[must_use]
    pub fn prove(&self, secrets: &Secrets) -> [[u8; PROOF_BYTES]; 2] {
        let former = secrets.former.as_ref().unwrap_or(&secrets.current);
        [&secrets.current, former].map(|secret| self.proof(secret, Side::Dialling))
    }

    /// The listener's proof; `None` if none of its secrets matches the dialler's proofs.
    #[must_use]
    pub fn answer(
        &self,
        secrets: &Secrets,
        proofs: &[[u8; PROOF_BYTES]; 2],
    ) -> Option<[u8; PROOF_BYTES]> {
        let shared = secrets.all().find(|secret| {
            proofs.iter().any(|proof| self.is_proved(secret, Side::Dialling, proof))
        });
        shared.map(|secret| self.proof(secret, Side::Answering))
    }

    /// Whether an answer shows that the node that was dialled knows a secret of this one.
    #[must_use]
    pub fn is_answered(&self, secrets: &Secrets, answer: &[u8; PROOF_BYTES]) -> bool {
        secrets.all().any(|secret| self.is_proved(secret, Side::Answering, answer))
    }

    fn mac(&self, secret: &Secret, side: Side) -> impl Mac + use<> {
        let side: &[u8] = match side {
            Side::Dialling => b"dialling",
            Side::Answering => b"answering",
        };
        let key = secret.key(PURPOSE);
        key.chain_update(self.dialling).chain_update(self.answering).chain_update(side)
    }

    fn proof(&self, secret: &Secret, side: Side) -> [u8; PROOF_BYTES] {
        let mut proof = [0; PROOF_BYTES];
        proof.copy_from_slice(&self.mac(secret, side).finalize().into_bytes());
        proof
    }

    /// Compares in a time that does not tell where the first difference is.
    fn is_proved(&self, secret: &Secret, side: Side, proof: &[u8; PROOF_BYTES]) -> bool {
        self.mac(secret, side).verify_slice(proof).is_ok()
    }
}

impl Secrets {
    /// An HMAC of a node's name under each secret. A certificate binds the name to that node, so no
    /// other can reuse the proofs.
    #[must_use]
    pub fn name_proofs(&self, name: &str) -> Vec<Bytes> {
        let mac = |secret: &Secret| secret.key(NAME_PURPOSE).chain_update(name).finalize();
        self.all().map(|secret| Bytes::copy_from_slice(&mac(secret).into_bytes())).collect()
    }

    /// Whether the [`Secrets::name_proofs`] of another node show a secret in common with it.
    #[must_use]
    pub fn are_shared_with(&self, name: &str, proofs: &[Bytes]) -> bool {
        self.all().any(|secret| {
            let mac = secret.key(NAME_PURPOSE).chain_update(name);
            proofs.iter().take(2).any(|proof| mac.clone().verify_slice(proof).is_ok())
        })
    }

    fn all(&self) -> impl Iterator<Item = &Secret> {
        std::iter::once(&self.current).chain(&self.former)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secrets(current: &'static str, former: Option<&'static str>) -> Secrets {
        let secret = |text: &'static str| Secret::new(Bytes::from_static(text.as_bytes())).unwrap();
        Secrets { current: secret(current), former: former.map(secret) }
    }

    const OLD: &str = "the old secret of them";
    const NEW: &str = "the new secret of them";
    const FIRST: Challenge = Challenge { dialling: [1; 32], answering: [2; 32] };

    #[test]
    fn shared_secret_authenticates_nodes_during_rotation() {
        let before = secrets(OLD, None);
        let between = secrets(NEW, Some(OLD));
        let after = secrets(NEW, None);
        for (dials, answers, known) in [
            (&before, &before, true),
            (&before, &between, true),
            (&between, &before, true),
            (&between, &after, true),
            (&after, &between, true),
            (&before, &after, false),
            (&after, &before, false),
        ] {
            let answer = FIRST.answer(answers, &FIRST.prove(dials));
            assert_eq!(answer.is_some(), known);
            assert!(answer.is_none_or(|answer| FIRST.is_answered(dials, &answer)));
            let proofs = dials.name_proofs("node-1");
            assert_eq!(answers.are_shared_with("node-1", &proofs), known);
            assert!(!answers.are_shared_with("node-2", &proofs));
        }
    }

    #[test]
    fn proof_is_bound_to_connection_and_side() {
        let ours = secrets(OLD, None);
        let proofs = FIRST.prove(&ours);
        for other in [
            Challenge { answering: [3; 32], ..FIRST },
            Challenge { dialling: [3; 32], ..FIRST },
            Challenge { dialling: FIRST.answering, answering: FIRST.dialling },
        ] {
            assert_eq!(other.answer(&ours, &proofs), None);
        }
        assert!(!FIRST.is_answered(&ours, &proofs[0]), "an echo is no answer");
        assert!(!FIRST.is_answered(&ours, &[0; 32]));
    }
}
