//! The messages and frames of the replication stream between the source (the primary) and the
//! target (the secondary).
//!
//! The target connects and sends the first message. A frame consists of the header length (u32 LE),
//! the payload length (u32 LE), the header (bincode) and the payload (the raw bytes of a write or
//! of resynchronised data).
//!
//! ```text
//! target                            source
//!   Hello            ----------->     the module, the generation and the stream to resume
//!                    <-----------     Accept, or Refused followed by a disconnect
//!   SizesWanted      ----------->     only before a resync that may quarantine files
//!                    <-----------     Sizes
//!   DirtyRegions ... ----------->     only if no earlier stream is resumed
//!                    <-----------     DirtyRegionsHeld: the target may clear its dirty regions
//!                    <-----------     Element(Item) ...: compare and copy
//!   Answer, Ack      ----------->
//!                    <-----------     Element(CaughtUp)
//!                    <-----------     Element(Change | SyncPoint) ...
//!                    <-----------     Marked ...: dirty regions that were set or cleared
//!   Ack              ----------->
//!                    <-----------     Element(Verify) ...: a step of a verification
//!   Verified         ----------->
//! ```
//!
//! Everything that the target must carry out in order is a [`StreamElement`] with a sequence number
//! ([`Seq`]). The numbers within one stream have no gaps. Received bytes are never trusted, so
//! every length is checked before memory is allocated.

use serde::{Deserialize, Serialize};

use crate::{
    generation::Generation,
    ids::{ModuleId, Seq},
    replication::{quarantine::CopySize, record::CHANGE_BYTES_MAX},
    status::ResyncProgress,
};

/// The newest version of the stream that this release supports. Version 1 limits paths to
/// [`PATH_BYTES_MAX_BEFORE`](super::record::PATH_BYTES_MAX_BEFORE). Later versions allow longer
/// paths.
pub const STREAM_PROTOCOL: u16 = 6;
/// The first version that has [`ToSource::SizesWanted`] and [`ToTarget::Sizes`].
pub const STREAM_PROTOCOL_SIZES: u16 = 3;
/// The first version that has [`ToTarget::Marked`].
pub const STREAM_PROTOCOL_DIRTY_REGIONS: u16 = 3;
/// The first version that has the resync steps `Remove`, `Names`, `Link` and `CompareLinked`.
pub const STREAM_PROTOCOL_LINKS: u16 = 4;
/// The first version in which the target of a block volume reports which of its regions hold data.
pub const STREAM_PROTOCOL_HOLES: u16 = 4;
/// The first version that has [`StreamElement::Verify`] and [`ToSource::Verified`].
pub const STREAM_PROTOCOL_VERIFY: u16 = 5;
/// The first version that has the resync steps `Outline`, `Shrink` and `Vacate`.
pub const STREAM_PROTOCOL_PRUNING: u16 = 6;
/// The first version that has [`ToTarget::RoomWanted`] and [`ToSource::Room`].
pub const STREAM_PROTOCOL_ROOM: u16 = 6;
/// The oldest version of the stream that this release supports.
pub const STREAM_PROTOCOL_OLDEST: u16 = 1;
/// The maximum size of a frame's header.
pub const HEADER_BYTES_MAX: usize = 256 << 10;
/// The maximum size of a frame's payload.
pub const PAYLOAD_BYTES_MAX: usize = 16 << 20;
/// The size of the two length fields that precede a frame's header.
pub const PREFIX_BYTES: usize = 8;
pub const ITEM_KEY_BYTES_MAX: usize = CHANGE_BYTES_MAX;
/// The maximum number of items in one [`ToSource::DirtyRegions`].
pub const DIRTY_REGIONS_PER_MESSAGE_MAX: usize = 1_024;

/// Identifies the data of a dirty region, in an encoding that both data paths understand.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct ItemKey(#[serde(with = "super::record::bytes")] pub Vec<u8>);

/// The earlier stream that a new connection asks to resume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumedStream {
    /// The id of the stream, which the source sent in [`ToTarget::Accept`].
    pub session: u64,
    /// The last element of the stream that the target received.
    pub received: Seq,
}

/// The target's first message. Its encoding is the same in all versions, and so are the encodings
/// of [`ToTarget::Accept`] and [`ToTarget::Refused`]. Any two releases can therefore negotiate a
/// version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamHello {
    /// The newest version that the target supports.
    pub protocol: u16,
    pub module: ModuleId,
    /// The digest of the module's configuration.
    pub signature: u64,
    /// The generation that the target expects the source to have.
    pub generation: Generation,
    /// The interrupted stream, if the target was in sync on that stream.
    pub resume: Option<ResumedStream>,
}

/// Returns the error message for two releases that have no version of the stream in common. `local`
/// describes the node that shows the message, and `remote` describes the other node. The value for
/// the older node is the newest version that it supports. The value for the newer node is the
/// oldest version that it supports.
pub(super) fn mismatch(local: u16, remote: u16) -> String {
    let older = if local < remote { "this" } else { "the other" };
    format!(
        "no common version of the data stream: this node speaks {local}, the other node {remote}; \
         upgrade {older} node, one release at a time"
    )
}

/// The messages from the target to the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToSource {
    /// The first message of a connection.
    Hello(StreamHello),
    /// Lists parts of the target's copy that may differ from the source's copy.
    DirtyRegions {
        items: Vec<ItemKey>,
        /// Whether the whole copy may differ.
        everything: bool,
        /// Whether this is the last `DirtyRegions` message.
        last: bool,
    },
    /// A cumulative acknowledgement.
    Ack {
        /// The position up to which the target has received the stream.
        received: Seq,
        /// The position up to which the stream has been applied and is durable.
        durable: Seq,
    },
    /// The reply to a [`StreamElement::Item`] that asked for a comparison.
    Answer {
        item: ItemKey,
        /// The content of the reply, in a format that the data paths define.
        #[serde(with = "super::record::bytes")]
        body: Vec<u8>,
    },
    /// The target has failed and cannot continue.
    Failed {
        /// The error message from the target's operating system.
        reason: String,
    },
    /// Requests [`ToTarget::Sizes`]. After the reply, the target decides whether its copy may be
    /// replaced. It sends its dirty regions only if it agrees.
    SizesWanted,
    /// The reply to a [`StreamElement::Verify`], in a format that the data paths define.
    Verified(#[serde(with = "super::record::bytes")] Vec<u8>),
    /// The reply to [`ToTarget::RoomWanted`], for the fullest of the target's file systems.
    Room { free_bytes: u64 },
}

/// The messages from the source to the target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToTarget {
    /// The source accepts the connection.
    Accept {
        /// The version used from now on, which is the newest version that both nodes support.
        protocol: u16,
        /// The id of the stream.
        session: u64,
        /// The position that precedes the next element.
        after: Seq,
        /// Whether an interrupted stream is resumed, so that no resync is needed.
        resumed: bool,
        /// Whether the resync compares the whole copy.
        full: bool,
    },
    /// The source refuses the connection.
    Refused {
        /// The reason and the remedy.
        reason: String,
    },
    /// The source has durably recorded the target's dirty regions, so the target may clear them.
    DirtyRegionsHeld,
    /// An element that the target must carry out in order.
    Element {
        /// The element's position in the stream.
        seq: Seq,
        element: StreamElement,
    },
    /// The progress of the resync, for display.
    Progress(ResyncProgress),
    /// The size of each replicated directory of the source, in the order of the configuration.
    Sizes(Vec<CopySize>),
    /// The source has marked these items as dirty, or has cleared them. The target does the same in
    /// its own write-intent log. The target's log is a safeguard: if the source is restored from a
    /// snapshot, the source's log loses its recent entries.
    Marked { items: Vec<ItemKey>, cleared: bool },
    /// A closing source has cached data that its own disk refuses, and asks for the free space.
    RoomWanted,
}

/// Splits items into several messages, so that no message exceeds the limits on the number and size
/// of its items.
pub fn in_messages(items: impl IntoIterator<Item = ItemKey>) -> Vec<Vec<ItemKey>> {
    let mut messages: Vec<Vec<ItemKey>> = Vec::new();
    let mut free_bytes = 0;
    for item in items {
        // The items may fill half of a header, which leaves space for the overhead of the encoding.
        let length = item.0.len();
        match messages.last_mut() {
            Some(last) if last.len() < DIRTY_REGIONS_PER_MESSAGE_MAX && length <= free_bytes => {
                last.push(item)
            }
            _ => {
                free_bytes = HEADER_BYTES_MAX / 2;
                messages.push(vec![item]);
            }
        }
        free_bytes = free_bytes.saturating_sub(length);
    }
    messages
}

/// An operation that the target must carry out strictly in stream order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamElement {
    /// A change by the application, as an encoded [`super::record::ReplicatedChange`]. The written
    /// data are in the frame's payload.
    Change {
        #[serde(with = "super::record::bytes")]
        change: Vec<u8>,
        /// Whether the application waits until this change is durable.
        sync: bool,
    },
    /// A step in comparing or copying one item, in a format that the data paths define.
    Item {
        item: ItemKey,
        /// Hashes to compare, or a description of the payload.
        #[serde(with = "super::record::bytes")]
        body: Vec<u8>,
    },
    /// The target must immediately make all earlier elements durable.
    SyncPoint,
    /// At this position the target's copy equals the source's copy. Barriers wait for the target
    /// from now on.
    CaughtUp {
        generation: Generation,
        /// The number of bytes that were copied because they differed.
        bytes_copied: u64,
    },
    /// A step in verifying the copies, in a format that the data paths define.
    Verify(#[serde(with = "super::record::bytes")] Vec<u8>),
}

impl StreamElement {
    /// Returns whether the source waits for this element to become durable.
    pub const fn wants_sync(&self) -> bool {
        match self {
            Self::Change { sync, .. } => *sync,
            Self::Item { .. } | Self::Verify(_) => false,
            Self::SyncPoint | Self::CaughtUp { .. } => true,
        }
    }
}

/// The reason why received bytes are not a valid frame. The caller must close the connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// A length exceeds its limit, or the header is empty.
    #[error("invalid frame size: a header of {header} bytes and a payload of {payload} bytes")]
    TooLong {
        /// The announced length of the header.
        header: usize,
        /// The announced length of the payload.
        payload: usize,
    },
    /// The header is not a valid message.
    #[error("a frame's header is malformed: {0}")]
    Malformed(String),
}

/// The lengths of a frame's header and payload, in bytes. Every frame begins with these two values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FramePrefix {
    pub header: usize,
    pub payload: usize,
}

impl FramePrefix {
    /// Reads the first [`PREFIX_BYTES`] of a frame.
    pub fn decode(bytes: [u8; PREFIX_BYTES]) -> Result<Self, StreamError> {
        let [a, b, c, d, e, f, g, h] = bytes;
        let header = u32::from_le_bytes([a, b, c, d]) as usize;
        let payload = u32::from_le_bytes([e, f, g, h]) as usize;
        if header == 0 || header > HEADER_BYTES_MAX || payload > PAYLOAD_BYTES_MAX {
            return Err(StreamError::TooLong { header, payload });
        }
        Ok(Self { header, payload })
    }
}

/// A message of the replication stream, in either direction.
pub trait StreamMessage: Serialize + serde::de::DeserializeOwned {
    /// Appends the prefix and the header of a frame to `out`. The caller must then send a payload
    /// of `payload_len` bytes.
    fn encode(&self, payload_len: usize, out: &mut Vec<u8>) {
        assert!(payload_len <= PAYLOAD_BYTES_MAX, "a payload is too large for one frame");
        let start = out.len();
        out.extend_from_slice(&[0; PREFIX_BYTES]);
        bincode::serde::encode_into_std_write(self, out, format())
            .expect("messages have no type that bincode refuses, and a Vec takes every byte");
        let header_len = out.len() - start - PREFIX_BYTES;
        assert!(header_len <= HEADER_BYTES_MAX, "a message is too large for a frame header");
        out[start..start + 4].copy_from_slice(&(header_len as u32).to_le_bytes());
        out[start + 4..start + 8].copy_from_slice(&(payload_len as u32).to_le_bytes());
    }

    /// Decodes a header, which must occupy all the given bytes.
    fn decode(header: &[u8]) -> Result<Self, StreamError> {
        let (message, used) = bincode::serde::decode_from_slice::<Self, _>(header, format())
            .map_err(|error| StreamError::Malformed(error.to_string()))?;
        if used != header.len() {
            return Err(StreamError::Malformed(format!(
                "{} unexpected bytes follow the message",
                header.len() - used
            )));
        }
        Ok(message)
    }
}

impl StreamMessage for ToSource {}
impl StreamMessage for ToTarget {}

/// A message, its payload, and the length of the whole frame in bytes.
pub type DecodedFrame<'a, M> = (M, &'a [u8], usize);

/// Decodes the first frame in `bytes`. Returns `None` if the frame is not complete yet.
pub fn split_frame<M: StreamMessage>(
    bytes: &[u8],
) -> Result<Option<DecodedFrame<'_, M>>, StreamError> {
    let Some((prefix, rest)) = bytes.split_first_chunk::<PREFIX_BYTES>() else {
        return Ok(None);
    };
    let prefix = FramePrefix::decode(*prefix)?;
    let Some(header) = rest.get(..prefix.header) else { return Ok(None) };
    let Some(payload) = rest.get(prefix.header..prefix.header + prefix.payload) else {
        return Ok(None);
    };
    let message = M::decode(header)?;
    Ok(Some((message, payload, PREFIX_BYTES + prefix.header + prefix.payload)))
}

fn format() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<HEADER_BYTES_MAX>()
}

#[cfg(test)]
mod tests;
