//! What two simulated volumes send each other, and its bytes.

use havre_core::replication::stream::{
    StreamError, StreamMessage, ToSource, ToTarget, split_frame,
};

/// One frame of the data stream.
#[derive(Debug, Clone, PartialEq)]
pub enum VolumeFrame {
    ToSource(ToSource),
    /// With the payload that follows the header.
    ToTarget(ToTarget, Vec<u8>),
}

impl VolumeFrame {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        match self {
            Self::ToSource(message) => message.encode(0, &mut bytes),
            Self::ToTarget(message, payload) => {
                message.encode(payload.len(), &mut bytes);
                bytes.extend_from_slice(payload);
            }
        }
        bytes
    }

    /// The first whole frame that a source receives, and its length.
    pub fn decode_to_source(bytes: &[u8]) -> Result<Option<(Self, usize)>, StreamError> {
        let frame = split_frame::<ToSource>(bytes)?;
        Ok(frame.map(|(message, _, used)| (Self::ToSource(message), used)))
    }

    /// The first whole frame that a target receives, and its length.
    pub fn decode_to_target(bytes: &[u8]) -> Result<Option<(Self, usize)>, StreamError> {
        let frame = split_frame::<ToTarget>(bytes)?;
        Ok(frame.map(|(message, payload, used)| (Self::ToTarget(message, payload.to_vec()), used)))
    }
}
