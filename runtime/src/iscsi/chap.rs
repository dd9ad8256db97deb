//! CHAP authentication with MD5 (RFC 1994 and RFC 7143, 12.1.3), which every initiator supports.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use md5::{Digest as _, Md5};

/// The value of `CHAP_A` that selects MD5.
pub(super) const MD5: &str = "5";

#[derive(Debug, Clone, Copy)]
pub(super) struct ChapChallenge {
    pub(super) identifier: u8,
    pub(super) value: u128,
}

impl ChapChallenge {
    /// Derives a challenge that is unpredictable without `seed` and differs for each `count`.
    pub(super) fn drawn(seed: &[u8; 32], count: u64) -> Self {
        let mut value = [0; 16];
        value.copy_from_slice(&blake3::keyed_hash(seed, &count.to_le_bytes()).as_bytes()[..16]);
        // The identifier is between 1 and 127, because an initiator might treat 0 as absent and
        // higher values as negative.
        Self { identifier: (count % 127) as u8 + 1, value: u128::from_be_bytes(value) }
    }

    pub(super) fn response(self, secret: &str) -> u128 {
        let digest = Md5::new().chain_update([self.identifier]).chain_update(secret);
        u128::from_be_bytes(digest.chain_update(self.value.to_be_bytes()).finalize().into())
    }
}

/// Parses a 16-byte value in hexadecimal or base64 notation (RFC 7143, 6.1).
pub(super) fn binary_value(text: &str) -> Option<u128> {
    match text.split_at_checked(2)? {
        ("0x" | "0X", digits) => u128::from_str_radix(digits, 16).ok(),
        ("0b" | "0B", encoded) => {
            BASE64_STANDARD.decode(encoded).ok()?.try_into().ok().map(u128::from_be_bytes)
        }
        _ => None,
    }
}
