//! The setup code of a machine, and proofs that a party knows the code.
//!
//! The code has 80 random bits, so it cannot be guessed, even from a proof. Attempts therefore need
//! no rate limit.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::hmac;

use crate::access::accounts::generate_password;

const CODE_CHARS: usize = 16;

/// A setup code, which consists of capital letters and digits.
#[derive(Clone, PartialEq, Eq)]
pub(in crate::setup) struct SetupCode(String);

/// The party that makes a proof. A proof is an HMAC of the party's role, so one party's proof
/// cannot be sent back as the proof of the other party. Between machines, the HMAC also covers the
/// key that TLS exports, so the proof is valid on only one connection.
#[derive(Clone, Copy)]
pub(super) enum CodeProver {
    Founder([u8; 32]),
    Invited([u8; 32]),
    Browser,
}

impl SetupCode {
    pub(super) fn random() -> Self {
        Self::typed(&generate_password()).expect("a generated password has the length of a code")
    }

    /// Parses a typed code. Case, spaces and dashes are ignored.
    pub(in crate::setup) fn typed(text: &str) -> Option<Self> {
        let characters: String = text.chars().filter(|c| c.is_alphanumeric()).collect();
        (characters.is_ascii() && characters.len() == CODE_CHARS)
            .then(|| Self(characters.to_ascii_uppercase()))
    }

    /// Formats the code as `K7QF-93MD-XT2A-8HWP`.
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
