//! The frames that two simulated volumes send to each other, and their encoding.

use havre_core::replication::stream::{
    StreamError, StreamMessage, ToSource, ToTarget, split_frame,
};

use crate::{disk::Block, net::stream::WireSize};

/// One frame of the replication stream.
#[derive(Debug, Clone, PartialEq)]
pub enum VolumeFrame {
    ToSource(ToSource),
    /// A message for the target, and the payload that follows its header.
    ToTarget(ToTarget, Vec<u8>),
}

impl WireSize for VolumeFrame {
    fn wire_bytes(&self) -> u64 {
        const HEADERS: usize = 100;
        let payload = if let Self::ToTarget(_, payload) = self { payload.len() } else { 0 };
        // A simulated block stands for 4 KiB.
        (HEADERS + payload * 4_096 / Block::BYTES) as u64
    }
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

    /// Decodes the first frame that a source has received, and returns it with its length. Returns
    /// `None` if the frame is incomplete.
    pub fn decode_to_source(bytes: &[u8]) -> Result<Option<(Self, usize)>, StreamError> {
        let frame = split_frame::<ToSource>(bytes)?;
        Ok(frame.map(|(message, _, used)| (Self::ToSource(message), used)))
    }

    /// Decodes the first frame that a target has received, and returns it with its length. Returns
    /// `None` if the frame is incomplete.
    pub fn decode_to_target(bytes: &[u8]) -> Result<Option<(Self, usize)>, StreamError> {
        let frame = split_frame::<ToTarget>(bytes)?;
        Ok(frame.map(|(message, payload, used)| (Self::ToTarget(message, payload.to_vec()), used)))
    }
}
