//! The data stream between the two data paths of a module: its messages and frames.
//!
//! The target connects and speaks first. One frame is `header length (u32 LE)`, `payload length
//! (u32 LE)`, header (bincode), payload (raw bytes of a write or of a copied part).
//!
//! ```text
//! target                                source
//!   Hello            ------------------>        who, which generation, what it still holds
//!                    <------------------        Accept, or Refused and the end
//!   SizesWanted      ------------------>        only before a resync that may quarantine files
//!                    <------------------        Sizes
//!   Marks ...        ------------------>        only if the stream does not resume an earlier one
//!                    <------------------        MarksHeld: the target may forget its own marks
//!                    <------------------        Element(Item) ...: compare and copy
//!   Answer, Ack      ------------------>
//!                    <------------------        Element(CaughtUp)
//!                    <------------------        Element(Change | SyncPoint) ...
//!                    <------------------        Marked ...: marks that were set or cleared
//!   Ack              ------------------>
//!                    <------------------        Element(Verify) ...: describe this
//!   Verified         ------------------>
//! ```
//!
//! Everything that the target must carry out in order is a [`StreamElement`] with a [`Seq`]; the
//! numbers of one stream have no gaps. Bytes from the wire are never trusted: every length is
//! bounded before anything is allocated.

use serde::{Deserialize, Serialize};

use crate::{
    generation::Generation,
    ids::{ModuleId, Seq},
    replication::{quarantine::CopySize, record::CHANGE_BYTES_MAX},
    status::ResyncProgress,
};

/// Newest version of this stream that this release speaks. From version 2 on paths may be longer:
/// [`PATH_BYTES_MAX_BEFORE`](super::record::PATH_BYTES_MAX_BEFORE) is the limit of version 1.
pub const STREAM_PROTOCOL: u16 = 5;
/// First version that has [`ToSource::SizesWanted`] and [`ToTarget::Sizes`].
pub const STREAM_PROTOCOL_SIZES: u16 = 3;
/// First version that has [`ToTarget::Marked`].
pub const STREAM_PROTOCOL_DIRTY_REGIONS: u16 = 3;
/// First version that has the resync steps `Remove`, `Names`, `Link` and `CompareLinked`.
pub const STREAM_PROTOCOL_LINKS: u16 = 4;
/// First version in which the target of a block volume says which of its regions hold data.
pub const STREAM_PROTOCOL_HOLES: u16 = 4;
/// First version that has [`StreamElement::Verify`] and [`ToSource::Verified`].
pub const STREAM_PROTOCOL_VERIFY: u16 = 5;
/// Oldest version that it speaks.
pub const STREAM_PROTOCOL_OLDEST: u16 = 1;
/// Longest header of a frame.
pub const HEADER_BYTES_MAX: usize = 256 << 10;
/// Longest payload of a frame.
pub const PAYLOAD_BYTES_MAX: usize = 16 << 20;
/// Bytes of a frame before its header.
pub const PREFIX_BYTES: usize = 8;
pub const ITEM_KEY_BYTES_MAX: usize = CHANGE_BYTES_MAX;
/// Items in one [`ToSource::DirtyRegions`].
pub const DIRTY_REGIONS_PER_MESSAGE_MAX: usize = 1_024;

/// What a mark stands for, in a form that both data paths understand.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct ItemKey(#[serde(with = "super::record::bytes")] pub Vec<u8>);

/// The stream that a new connection continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumedStream {
    /// The stream, as named by the source in [`ToTarget::Accept`].
    pub session: u64,
    /// The last element of it that the target received.
    pub received: Seq,
}

/// The target's first words. They, [`ToTarget::Accept`] and [`ToTarget::Refused`] are the same in
/// all versions, so that any two releases can tell each other which ones they speak.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamHello {
    /// The newest version that the target speaks.
    pub protocol: u16,
    pub module: ModuleId,
    /// Digest of the module's configuration.
    pub signature: u64,
    /// The source's generation, as the target was told.
    pub generation: Generation,
    /// The stream that was cut, if the target was caught up in it.
    pub resume: Option<ResumedStream>,
}

/// The text for two releases that have no version of the stream in common. `local`: the oldest or
/// newest version of the node that shows the text; `remote`: the other node's.
pub(super) fn mismatch(local: u16, remote: u16) -> String {
    let older = if local < remote { "this" } else { "the other" };
    format!(
        "no common version of the data stream: this node speaks {local}, the other node {remote}; \
         upgrade {older} node, one release at a time"
    )
}

/// From target to source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToSource {
    /// First message.
    Hello(StreamHello),
    /// Parts of the target's copy that may differ.
    DirtyRegions {
        items: Vec<ItemKey>,
        /// The whole copy may differ.
        everything: bool,
        /// No further `DirtyRegions` follow.
        last: bool,
    },
    /// Cumulative acknowledgement.
    Ack {
        /// Everything up to here was received.
        received: Seq,
        /// Everything up to here is carried out and durable.
        durable: Seq,
    },
    /// The answer to a [`StreamElement::Item`] that asked for a comparison.
    Answer {
        item: ItemKey,
        /// Defined by the data paths.
        #[serde(with = "super::record::bytes")]
        body: Vec<u8>,
    },
    /// The target cannot go on.
    Failed {
        /// What its operating system said.
        reason: String,
    },
    /// Asks for [`ToTarget::Sizes`]. The marks follow only if the target agrees to be replaced.
    SizesWanted,
    /// An answer to a [`StreamElement::Verify`]; the data paths define its bytes.
    Verified(#[serde(with = "super::record::bytes")] Vec<u8>),
}

/// From source to target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToTarget {
    /// The target is let in.
    Accept {
        /// The version spoken from here on: the newest that both ends speak.
        protocol: u16,
        /// Name of the stream.
        session: u64,
        /// The next element carries the number after this one.
        after: Seq,
        /// The stream goes on where it was cut, without resynchronisation.
        resumed: bool,
        /// The whole copy is compared.
        full: bool,
    },
    /// The target is not let in.
    Refused {
        /// Why, and what to do.
        reason: String,
    },
    /// The source holds the target's marks durably: the target may forget them.
    DirtyRegionsHeld,
    /// Something to carry out in order.
    Element {
        /// Its place in the order.
        seq: Seq,
        element: StreamElement,
    },
    /// How far the resynchronisation is, for display.
    Progress(ResyncProgress),
    /// The size of each replicated directory of the source, in the order of the configuration.
    Sizes(Vec<CopySize>),
    /// The source has set or cleared these marks. The target keeps them in its own mark log,
    /// because the source may return from a snapshot that lacks them.
    Marked { items: Vec<ItemKey>, cleared: bool },
}

/// Spreads items over as many messages as their number and length demand.
pub fn in_messages(items: impl IntoIterator<Item = ItemKey>) -> Vec<Vec<ItemKey>> {
    let mut messages: Vec<Vec<ItemKey>> = Vec::new();
    let mut room = 0;
    for item in items {
        // Half of a header: the rest is for their encoding.
        let length = item.0.len();
        match messages.last_mut() {
            Some(last) if last.len() < DIRTY_REGIONS_PER_MESSAGE_MAX && length <= room => {
                last.push(item)
            }
            _ => {
                room = HEADER_BYTES_MAX / 2;
                messages.push(vec![item]);
            }
        }
        room = room.saturating_sub(length);
    }
    messages
}

/// What the target carries out, strictly in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamElement {
    /// A change of the application: an encoded [`super::record::ReplicatedChange`], its bytes as
    /// payload.
    Change {
        #[serde(with = "super::record::bytes")]
        change: Vec<u8>,
        /// The application waits until this is durable.
        sync: bool,
    },
    /// A step of the comparison or copy of one item, defined by the data paths.
    Item {
        item: ItemKey,
        /// Hashes to compare, or a description of the payload.
        #[serde(with = "super::record::bytes")]
        body: Vec<u8>,
    },
    /// Everything before this is to be made durable at once.
    SyncPoint,
    /// The target's copy equals the source's as of here, and barriers wait for the target.
    CaughtUp {
        generation: Generation,
        /// Bytes that were copied because they differed.
        bytes_copied: u64,
    },
    /// A step of the verification of the copies; the data paths define its bytes.
    Verify(#[serde(with = "super::record::bytes")] Vec<u8>),
}

impl StreamElement {
    /// Whether somebody waits until this is durable.
    pub const fn wants_sync(&self) -> bool {
        match self {
            Self::Change { sync, .. } => *sync,
            Self::Item { .. } | Self::Verify(_) => false,
            Self::SyncPoint | Self::CaughtUp { .. } => true,
        }
    }
}

/// Why bytes are not a frame. The connection is to be closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StreamError {
    /// A length is beyond its limit.
    #[error("a frame announces a header of {header} and a payload of {payload} bytes")]
    TooLong {
        /// Announced header length.
        header: usize,
        /// Announced payload length.
        payload: usize,
    },
    /// The header is not a message.
    #[error("a frame's header is malformed: {0}")]
    Malformed(String),
}

/// Lengths in bytes of the two parts of a frame, from its first bytes.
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

/// A message that travels in this stream.
pub trait StreamMessage: Serialize + serde::de::DeserializeOwned {
    /// Appends prefix and header of a frame whose payload has this length; the payload itself
    /// is to follow.
    fn encode(&self, payload_len: usize, out: &mut Vec<u8>) {
        assert!(payload_len <= PAYLOAD_BYTES_MAX, "payloads are cut before they are framed");
        let start = out.len();
        out.extend_from_slice(&[0; PREFIX_BYTES]);
        bincode::serde::encode_into_std_write(self, out, format())
            .expect("messages have no type that bincode refuses, and a Vec takes every byte");
        let header_len = out.len() - start - PREFIX_BYTES;
        assert!(header_len <= HEADER_BYTES_MAX, "messages are bounded where they are made");
        out[start..start + 4].copy_from_slice(&(header_len as u32).to_le_bytes());
        out[start + 4..start + 8].copy_from_slice(&(payload_len as u32).to_le_bytes());
    }

    /// Reads a header of exactly these bytes.
    fn decode(header: &[u8]) -> Result<Self, StreamError> {
        let (message, used) = bincode::serde::decode_from_slice::<Self, _>(header, format())
            .map_err(|error| StreamError::Malformed(error.to_string()))?;
        if used != header.len() {
            return Err(StreamError::Malformed(format!("{} bytes left", header.len() - used)));
        }
        Ok(message)
    }
}

impl StreamMessage for ToSource {}
impl StreamMessage for ToTarget {}

/// A message, its payload, and the length of the whole frame in bytes.
pub type DecodedFrame<'a, M> = (M, &'a [u8], usize);

/// Takes the first whole frame out of `bytes`; `None` if more bytes are needed.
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
