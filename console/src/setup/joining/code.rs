//! The set-up code of a machine, and proofs of knowing it. With 80 random bits it cannot be
//! guessed, not even from a proof, so attempts need no limit.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::hmac;

use crate::access::accounts::generate_password;

const SIGNS: usize = 16;

/// Capitals and digits.
#[derive(Clone, PartialEq, Eq)]
pub(in crate::setup) struct SetupCode(String);

/// Who proves, so that a proof cannot be sent back to its maker. Between machines it holds for the
/// one TLS connection that has this exported key.
#[derive(Clone, Copy)]
pub(super) enum CodeProver {
    Founder([u8; 32]),
    Invited([u8; 32]),
    Browser,
}

impl SetupCode {
    pub(super) fn random() -> Self {
        Self::typed(&generate_password()).expect("a generated password has as many signs")
    }

    /// In any case, with any blanks and dashes.
    pub(in crate::setup) fn typed(text: &str) -> Option<Self> {
        let signs: String = text.chars().filter(|c| c.is_alphanumeric()).collect();
        (signs.is_ascii() && signs.len() == SIGNS).then(|| Self(signs.to_ascii_uppercase()))
    }

    /// `K7QF-93MD-XT2A-8HWP`.
    pub(super) fn shown(&self) -> String {
        [0, 4, 8, 12].map(|at| &self.0[at..at + 4]).join("-")
    }

    pub(super) fn proof(&self, by: CodeProver) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.key(), &by.message()))
    }

    pub(super) fn is_proved(&self, by: CodeProver, proof: &str) -> bool {
        let tag = URL_SAFE_NO_PAD.decode(proof).unwrap_or_default();
        hmac::verify(&self.key(), &by.message(), &tag).is_ok()
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.0.as_bytes())
    }
}

impl CodeProver {
    fn message(self) -> Vec<u8> {
        match self {
            Self::Founder(key) => [b"havre setup founder", &key[..]].concat(),
            Self::Invited(key) => [b"havre setup invited", &key[..]].concat(),
            Self::Browser => b"havre setup browser".to_vec(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CodeProver::*, *};

    #[test]
    fn a_code_is_read_however_it_is_typed() {
        let code = SetupCode::typed(" k7qf 93md–XT2A-8hwp\n").expect("a code");
        assert_eq!(code.shown(), "K7QF-93MD-XT2A-8HWP");
        for wrong in ["", "K7QF-93MD-XT2A-8HW", "K7QF-93MD-XT2A-8Hé"] {
            assert!(SetupCode::typed(wrong).is_none(), "{wrong}");
        }
    }

    #[test]
    fn a_proof_holds_for_one_code_one_side_and_one_connection() {
        let code = SetupCode::random();
        let proof = code.proof(Founder([1; 32]));
        assert!(code.is_proved(Founder([1; 32]), &proof));
        assert!(!SetupCode::random().is_proved(Founder([1; 32]), &proof));
        for other in [Founder([2; 32]), Invited([1; 32]), Browser] {
            assert!(!code.is_proved(other, &proof));
        }
    }
}
