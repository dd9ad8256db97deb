//! Writes a journal: what a machine is told, and a digest of what it orders. A replay of the
//! journal repeats the run, and shows whether it is the same ([`replay`]).
//!
//! ```text
//! journal  = segment ...      a replay of a segment needs nothing that was before it
//! segment  = MARK, version, '\n', opening, step ...
//! opening  = moment on the node's clock (8), the same in us since 1970 (8), continues (1),
//!            length (4), image of the machine
//! step     = length (4), Entry, digest of the orders that followed (4)
//! ```
//! Numbers are little-endian. The last step of a segment may be torn, or without a digest if the
//! daemon ended during that step.

mod replay;

use serde::{Deserialize, Serialize};

use crate::{config::fnv1a, time::Instant};

pub use self::replay::{Difference, JournalMoment, Replay, ReplayEvent, SkippedPart, replay};

/// Longest journal entry that is read back, in bytes.
pub const ENTRY_BYTES_MAX: usize = 1 << 24;
/// Version of Havre: only the version that wrote a journal can replay it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Begins each segment, so that a replay finds the next one after any damage.
const MARK: &[u8] = b"\nhavre input journal of version ";

/// One step of a machine: a fact, or the passing of time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry<I> {
    pub now: Instant,
    /// `None`: time passed.
    pub input: Option<I>,
}

/// Where a segment begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentOpening {
    pub now: Instant,
    /// The same moment of the calendar, in microseconds since 1970.
    pub unix_us: u64,
    /// Whether the machine is unchanged since the end of the last segment.
    pub continues: bool,
}

impl SegmentOpening {
    /// Writes the beginning of a segment, with the image of the machine as it is now.
    pub fn encode(&self, image: &[u8], bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(MARK);
        bytes.extend_from_slice(VERSION.as_bytes());
        bytes.push(b'\n');
        bytes.extend_from_slice(&self.now.as_nanos().to_le_bytes());
        bytes.extend_from_slice(&self.unix_us.to_le_bytes());
        bytes.push(u8::from(self.continues));
        bytes.extend_from_slice(&length(image));
        bytes.extend_from_slice(image);
    }

    /// A later moment of the node in microseconds since 1970, if nobody set its calendar clock.
    pub fn unix_us_at(&self, now: Instant) -> u64 {
        let since = now.since(self.now).as_micros();
        self.unix_us.saturating_add(u64::try_from(since).unwrap_or(u64::MAX))
    }
}

impl<I: Serialize> JournalEntry<I> {
    /// Writes an entry; [`digest`] of the orders must follow it. False: it has no encoding, and
    /// nothing was written.
    #[must_use]
    pub fn encode(&self, bytes: &mut Vec<u8>) -> bool {
        let Ok(body) = bincode::serde::encode_to_vec(self, bincode::config::standard()) else {
            return false;
        };
        bytes.extend_from_slice(&length(&body));
        bytes.extend_from_slice(&body);
        true
    }
}

fn length(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes()
}

/// Digest of the orders that a machine gave in one step.
pub fn digest<A: Serialize>(commands: &[A]) -> [u8; 4] {
    // Orders that cannot be encoded hash as empty bytes: unlike an empty list, and the same in both
    // runs.
    let bytes = bincode::serde::encode_to_vec(commands, bincode::config::standard());
    let digest = fnv1a(&bytes.unwrap_or_default());
    ((digest >> 32 ^ digest) as u32).to_le_bytes()
}

#[cfg(test)]
mod tests;
