//! Defines the journal format. A journal records every input of a state machine. With each input,
//! it stores a digest of the commands that the machine emitted in response. [`replay`] feeds the
//! inputs to the machine again and checks that it emits the same commands.
//!
//! ```text
//! journal  = segment ...      each segment can be replayed without the earlier ones
//! segment  = MARK, version, '\n', opening, step ...
//! opening  = time on the node's clock (8), the same time in us since 1970 (8), continues (1),
//!            length (4), image (the encoded state of the machine)
//! step     = length (4), Entry, digest of the resulting commands (4)
//! ```
//! The numbers in brackets are sizes in bytes, and integers are little-endian. If the daemon exited
//! during a step, the last step of a segment may be truncated or lack its digest.

mod replay;

use serde::{Deserialize, Serialize};

use crate::{config::fnv1a, time::Instant};

pub use self::replay::{Difference, JournalMoment, Replay, ReplayEvent, SkippedPart, replay};

/// The maximum size of a journal entry that a replay reads, in bytes.
pub const ENTRY_BYTES_MAX: usize = 1 << 24;
/// The version of Havre. Only the version that wrote a journal can replay it.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The marker at the start of each segment. It lets a replay find the next segment after a damaged
/// part.
const MARK: &[u8] = b"\nhavre input journal of version ";

/// One step of a machine: an input or a timeout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry<I> {
    pub now: Instant,
    /// The input, or `None` for a timeout.
    pub input: Option<I>,
}

/// The header of a journal segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentOpening {
    pub now: Instant,
    /// The wall-clock time that corresponds to `now`, in microseconds since 1970.
    pub unix_us: u64,
    /// Whether the machine is unchanged since the end of the previous segment.
    pub continues: bool,
}

impl SegmentOpening {
    /// Writes the segment header, followed by `image`, the machine's current state.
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

    /// Converts `now`, a later time on the node's clock, into microseconds since 1970. The result
    /// assumes that the wall clock has not been changed since the segment began.
    pub fn unix_us_at(&self, now: Instant) -> u64 {
        let since = now.since(self.now).as_micros();
        self.unix_us.saturating_add(u64::try_from(since).unwrap_or(u64::MAX))
    }
}

impl<I: Serialize> JournalEntry<I> {
    /// Appends the entry to `bytes`. The caller must then append the [`digest`] of the resulting
    /// commands. Returns `false` and writes nothing if the entry cannot be encoded.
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

/// Returns a digest of the commands that a machine emitted in one step.
pub fn digest<A: Serialize>(commands: &[A]) -> [u8; 4] {
    // If the commands cannot be encoded, hash an empty byte string instead. A replay then computes
    // the same digest. An empty list of commands is not confused with this case, because its
    // encoding is not empty.
    let bytes = bincode::serde::encode_to_vec(commands, bincode::config::standard());
    let digest = fnv1a(&bytes.unwrap_or_default());
    ((digest >> 32 ^ digest) as u32).to_le_bytes()
}

#[cfg(test)]
mod tests;
