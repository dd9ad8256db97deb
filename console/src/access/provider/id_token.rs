//! Verifies an ID token (OpenID Connect Core 1.0, 3.1.3.7).
//!
//! The crate `jsonwebtoken` parses the token and checks the standard claims. It uses `ring` for the
//! signature, through [`RING`]. docs/adr/0024-openid-connect.md gives the reasons.

use jsonwebtoken::{
    Algorithm, DecodingKey, DecodingKeyKind, Validation,
    crypto::{CryptoProvider, JwtVerifier, KeyUtils},
    errors::{Error, ErrorKind},
    jwk::Jwk,
    signature::{self, Verifier},
};
use ring::signature::{self as schemes, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::Value;

use super::{ProviderError, ProviderSettings};
use crate::outgoing_tls::http::detail;

/// How far the clocks of the node and the provider may differ.
const LEEWAY_SECONDS: u64 = 60;
const KEYS_MAX: usize = 32;

/// Verifies public-key signatures only. A token with a shared-key signature (HMAC) is refused.
static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::InvalidAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier(Algorithm, DecodingKey);

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        let verified = match self.1.kind() {
            _ if self.1.family() != self.0.family() => return Err(signature::Error::new()),
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let scheme = match self.0 {
                    Algorithm::RS256 => &schemes::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &schemes::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &schemes::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &schemes::RSA_PSS_2048_8192_SHA256,
                    Algorithm::PS384 => &schemes::RSA_PSS_2048_8192_SHA384,
                    Algorithm::PS512 => &schemes::RSA_PSS_2048_8192_SHA512,
                    _ => return Err(signature::Error::new()),
                };
                // Some providers pad the modulus with a zero byte, which `ring` refuses.
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                RsaPublicKeyComponents { n, e: &e[..] }.verify(scheme, message, signature)
            }
            DecodingKeyKind::SecretOrDer(key) => {
                let scheme: &dyn schemes::VerificationAlgorithm = match self.0 {
                    Algorithm::ES256 => &schemes::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &schemes::ECDSA_P384_SHA384_FIXED,
                    Algorithm::EdDSA => &schemes::ED25519,
                    _ => return Err(signature::Error::new()),
                };
                UnparsedPublicKey::new(scheme, key).verify(message, signature)
            }
        };
        verified.map_err(|_| signature::Error::new())
    }
}

/// Returns the claims of a valid token. `keys` is the provider's JSON Web Key Set. If `oldest` is
/// given, the user must have authenticated since that time, in seconds since 1970.
pub(super) fn verify(
    settings: &ProviderSettings,
    keys: &Value,
    token: &str,
    nonce: &str,
    oldest: Option<u64>,
) -> Result<Value, ProviderError> {
    let bad = |why: &str| ProviderError::BadToken(detail(why));
    let claims = decode(settings, keys, token).map_err(|error| bad(&error.to_string()))?;
    if claims["nonce"] != nonce {
        return Err(bad("the nonce belongs to another sign-in"));
    }
    let is_shared = claims["aud"].as_array().is_some_and(|audiences| audiences.len() > 1);
    if (is_shared || !claims["azp"].is_null()) && claims["azp"] != *settings.client_id {
        return Err(bad("the token was issued to another client"));
    }
    let authenticated = claims["auth_time"].as_f64().unwrap_or(0.0) as u64;
    if oldest.is_some_and(|oldest| authenticated.saturating_add(LEEWAY_SECONDS) < oldest) {
        return Err(ProviderError::OldSignIn);
    }
    Ok(claims)
}

fn decode(settings: &ProviderSettings, keys: &Value, token: &str) -> Result<Value, Error> {
    // Every call after the first fails, which is harmless.
    let _ = RING.install_default();
    let header = jsonwebtoken::decode_header(token)?;
    let mut validation = Validation::new(header.alg);
    validation.set_issuer(&[&settings.issuer]);
    validation.set_audience(&[&settings.client_id]);
    validation.set_required_spec_claims(&["iss", "aud", "exp", "sub"]);
    (validation.leeway, validation.validate_nbf) = (LEEWAY_SECONDS, true);
    let is_named = |key: &&Value| header.kid.as_ref().is_none_or(|id| key["kid"] == **id);
    let keys = keys["keys"].as_array().into_iter().flatten();
    let keys = keys.filter(is_named).filter(|key| key["use"] != "enc").take(KEYS_MAX);
    for key in keys.filter_map(|key| DecodingKey::from_jwk(&Jwk::deserialize(key).ok()?).ok()) {
        match jsonwebtoken::decode(token, &key, &validation) {
            Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
            decoded => return Ok(decoded?.claims),
        }
    }
    Err(ErrorKind::InvalidSignature.into())
}

#[cfg(test)]
mod tests {
    use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
    use ring::{
        hmac,
        signature::{Ed25519KeyPair, KeyPair},
    };
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_counts_only_if_its_signature_and_every_claim_are_right() {
        let [own, other] =
            [1, 2].map(|seed| Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("a key"));
        let keys = json!({ "keys": [
            { "kty": "unknown" },
            { "kty": "oct", "k": BASE64.encode("shared") },
            { "kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(own.public_key()) },
        ] });
        let (issuer, client_id) = ("https://id.example".to_owned(), "havre".to_owned());
        let settings = ProviderSettings { issuer, client_id, ..ProviderSettings::default() };
        let now = jsonwebtoken::get_current_timestamp();
        let good = json!({
            "iss": "https://id.example", "aud": "havre", "sub": "7", "exp": now + 600,
            "nonce": "n", "auth_time": now,
        });
        let is_accepted = |algorithm, claims: &Value, sign: &dyn Fn(&[u8]) -> String| {
            let parts = [&json!({ "alg": algorithm }), claims];
            let message = parts.map(|part| BASE64.encode(part.to_string())).join(".");
            let token = format!("{message}.{}", sign(message.as_bytes()));
            verify(&settings, &keys, &token, "n", Some(now - 900)).is_ok()
        };
        let signed = |message: &[u8]| BASE64.encode(own.sign(message));
        assert!(is_accepted("EdDSA", &good, &signed));
        assert!(!is_accepted("EdDSA", &good, &|message| BASE64.encode(other.sign(message))));
        assert!(!is_accepted("none", &good, &|_| String::new()));
        let shared = hmac::Key::new(hmac::HMAC_SHA256, b"shared");
        assert!(!is_accepted("HS256", &good, &|text| BASE64.encode(hmac::sign(&shared, text))));
        let wrong = [
            ("iss", json!("https://other.example")),
            ("aud", json!("other")),
            ("aud", json!(["havre", "other"])),
            ("azp", json!("other")),
            ("exp", json!(now - 600)),
            ("nbf", json!(now + 600)),
            ("nonce", json!("other")),
            ("auth_time", json!(now - 1_800)),
        ];
        let absent = ["iss", "aud", "sub", "exp", "nonce", "auth_time"].map(|it| (it, json!(null)));
        for (claim, value) in wrong.into_iter().chain(absent) {
            let mut claims = good.clone();
            claims[claim] = value;
            claims.as_object_mut().expect("an object").retain(|_, value| !value.is_null());
            assert!(!is_accepted("EdDSA", &claims, &signed), "{claims}");
        }
    }
}
