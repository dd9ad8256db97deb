//! Encodes the whole state of a machine, with which a journal begins.
//!
//! Only a replay reads an image, and only with the version that wrote it: the format may change at
//! any time.

use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};

/// Largest image that is read, in bytes.
const IMAGE_BYTES_MAX: usize = 1 << 28;

/// A literal of the program that is kept in the state of a machine.
pub type StaticText = &'static str;

/// `None`: the machine holds something that has no encoding, such as a path that is not UTF-8.
pub fn encode(machine: &impl Serialize) -> Option<Vec<u8>> {
    bincode::serde::encode_to_vec(machine, bincode::config::standard()).ok()
}

/// Why bytes are not the encoding of a value.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error(transparent)]
    Decode(#[from] bincode::error::DecodeError),
    #[error("bytes are left over")]
    TrailingBytes,
    #[error("an entry of {0} bytes is too long")]
    TooLong(usize),
}

/// Restores the machine from an image; the error says what is wrong with it.
pub fn decode<M: DeserializeOwned>(image: &[u8]) -> Result<M, ImageError> {
    let config = bincode::config::standard().with_limit::<IMAGE_BYTES_MAX>();
    let (machine, used) = bincode::serde::decode_from_slice(image, config)?;
    if used == image.len() { Ok(machine) } else { Err(ImageError::TrailingBytes) }
}

/// Reads a [`StaticText`] and leaks its memory, which is safe because only replays do this, and
/// with few words.
pub(crate) fn word<'de, D: Deserializer<'de>>(from: D) -> Result<StaticText, D::Error> {
    String::deserialize(from).map(|text| &*text.leak())
}

/// Reads a [`StaticText`] that may be absent.
pub(crate) fn words<'de, D: Deserializer<'de>>(from: D) -> Result<Option<StaticText>, D::Error> {
    Ok(Option::<String>::deserialize(from)?.map(|text| &*text.leak()))
}
