//! Helpers for secrets. They generate random strings, seal values (encrypt and authenticate them)
//! with the cluster key, and store private records on this node only.

use std::path::Path;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use havre_runtime::{
    network::cluster::{self, ClusterMembership},
    system::store::Store,
    system::tasks,
};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Serialize, de::DeserializeOwned};
use tracing::warn;

use super::AccessError;

pub(super) fn random<const N: usize>() -> [u8; N] {
    cluster::random().expect("the operating system gives random numbers")
}

/// Returns 192 random bits as a string that is safe in cookies and URLs.
pub(crate) fn random_text() -> String {
    URL_SAFE_NO_PAD.encode(random::<24>())
}

/// Encrypts and authenticates values for one purpose. `havre cluster renew --keys` invalidates all
/// sealed values.
pub(super) struct ClusterSeal(LessSafeKey);

impl ClusterSeal {
    pub(super) fn new(membership: &ClusterMembership, purpose: &'static str) -> Self {
        let key = blake3::derive_key(purpose, membership.bundle().key.expose());
        Self(LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &key).expect("32 bytes")))
    }

    pub(super) fn close(&self, value: &impl Serialize) -> String {
        let mut bytes = serde_json::to_vec(value).expect("plain data");
        let nonce = random::<NONCE_LEN>();
        let unique = Nonce::assume_unique_for_key(nonce);
        self.0.seal_in_place_append_tag(unique, Aad::empty(), &mut bytes).expect("below 256 GiB");
        URL_SAFE_NO_PAD.encode([&nonce[..], &bytes[..]].concat())
    }

    pub(super) fn open<T: DeserializeOwned>(&self, text: &str) -> Option<T> {
        let mut bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        serde_json::from_slice(self.0.open_in_place(nonce, Aad::empty(), sealed).ok()?).ok()
    }
}

/// Loads a record. A damaged record counts as absent, because the console must start even without
/// it.
pub(crate) async fn load<T: DeserializeOwned>(state_dir: &Path, record: &'static str) -> Option<T> {
    let dir = state_dir.join("console");
    let read = tasks::spawn_blocking(move || Store::open(dir)?.read(record)).await.ok()?;
    let bytes =
        read.inspect_err(|error| warn!(%error, "ignoring an unreadable record of the console"));
    serde_json::from_slice(&bytes.ok()??).ok()
}

pub(crate) async fn store(
    state_dir: &Path,
    record: &'static str,
    value: &impl Serialize,
) -> Result<(), AccessError> {
    let (dir, bytes) = (state_dir.join("console"), serde_json::to_vec(value).expect("plain data"));
    Ok(tasks::spawn_blocking(move || Store::open(dir)?.write(record, &bytes)).await??)
}
