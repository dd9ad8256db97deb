//! Encodes the whole state of a state machine as an *image*. Each segment of the journal (the
//! recording of a machine's inputs) begins with an image, so that a replay can start there.
//!
//! An image is read only by a replay, and only by the version of Havre that wrote it. The format
//! may therefore change at any time.

use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};

/// The maximum size of an image that is decoded, in bytes.
const IMAGE_BYTES_MAX: usize = 1 << 28;

/// A string literal, as stored in a machine's state.
pub type StaticText = &'static str;

/// Encodes a machine's state. Returns `None` if the state contains something that cannot be
/// encoded, such as a path that is not UTF-8.
pub fn encode(machine: &impl Serialize) -> Option<Vec<u8>> {
    bincode::serde::encode_to_vec(machine, bincode::config::standard()).ok()
}

/// The reason why an image or a journal entry cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error(transparent)]
    Decode(#[from] bincode::error::DecodeError),
    #[error("unexpected bytes follow the decoded value")]
    TrailingBytes,
    #[error("an entry of {0} bytes is too long")]
    TooLong(usize),
}

/// Restores a machine from its image.
pub fn decode<M: DeserializeOwned>(image: &[u8]) -> Result<M, ImageError> {
    let config = bincode::config::standard().with_limit::<IMAGE_BYTES_MAX>();
    let (machine, used) = bincode::serde::decode_from_slice(image, config)?;
    if used == image.len() { Ok(machine) } else { Err(ImageError::TrailingBytes) }
}

/// Deserialises a [`StaticText`] by leaking its memory. The leak is harmless, because only replays
/// call this function, and only for a few short strings.
pub(crate) fn word<'de, D: Deserializer<'de>>(from: D) -> Result<StaticText, D::Error> {
    String::deserialize(from).map(|text| &*text.leak())
}

/// Deserialises an optional [`StaticText`].
pub(crate) fn words<'de, D: Deserializer<'de>>(from: D) -> Result<Option<StaticText>, D::Error> {
    Ok(Option::<String>::deserialize(from)?.map(|text| &*text.leak()))
}
