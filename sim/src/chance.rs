//! Counter-based random numbers. Every draw is a pure function of four values: the seed, a purpose,
//! an object's ID (such as that of a link or a disk) and a counter.
//!
//! With one shared generator, removing a fault from a plan would shift all later draws, so a
//! failing plan could not be minimised. With counter-based draws, the fate of the 100th message on
//! link 2 does not depend on anything else in the run.

use havre_core::rng::mix;

/// The purpose of a random draw. Each purpose has its own independent sequence of draws.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u64)]
pub enum DrawPurpose {
    DiskLatency = 1,
    /// Whether a disk operation fails or is misdirected.
    DiskFault = 2,
    /// How much of an unsynced write survives a power cut.
    DiskFate = 3,
    /// Which sectors of a torn write reached the medium.
    DiskTear = 4,
    LinkDelay = 5,
    LinkLoss = 6,
    LinkDuplicate = 7,
    /// The extra delay that reorders messages.
    LinkReorder = 8,
    StreamDelay = 9,
    /// The duration of a script, an address change or a ping.
    Os = 10,
    /// The clock rate and offset of a host.
    Clock = 11,
    /// What the client writes, where and when.
    Load = 12,
    /// The faults that a generated plan contains.
    Plan = 13,
    /// The seed of a node's own random number generator.
    Node = 14,
    /// The random choices that a fault makes when it is injected.
    Fault = 15,
}

/// A sequence of random draws for one purpose and one object (a link, a disk or a host).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chance {
    key: u64,
}

impl Chance {
    /// Creates the sequence of draws for `purpose` and the object whose ID is `which`.
    pub const fn new(seed: u64, purpose: DrawPurpose, which: u64) -> Self {
        let tagged = mix(seed ^ mix((purpose as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)));
        Self { key: mix(tagged ^ mix(which.wrapping_add(0x51_7c_c1_b7_27_22_0a_95))) }
    }

    /// Returns the 64 random bits at position `counter` of the sequence.
    pub const fn bits(self, counter: u64) -> u64 {
        mix(self.key.wrapping_add(counter.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }

    /// Returns a number in `0..bound`, or zero if `bound` is zero.
    pub const fn below(self, counter: u64, bound: u64) -> u64 {
        if bound == 0 {
            return 0;
        }
        ((self.bits(counter) as u128 * bound as u128) >> 64) as u64
    }

    /// Returns a number in `low..=high`.
    pub const fn between(self, counter: u64, low: u64, high: u64) -> u64 {
        if high <= low {
            return low;
        }
        low + self.below(counter, high - low + 1)
    }

    /// Returns `true` with a probability of `per_million` in a million.
    pub const fn hits(self, counter: u64, per_million: u32) -> bool {
        per_million > 0 && self.below(counter, 1_000_000) < per_million as u64
    }

    /// Derives an independent sequence from the draw at position `counter`.
    pub const fn child(self, counter: u64) -> Self {
        Self { key: mix(self.bits(counter) ^ 0xd1b5_4a32_d192_ed03) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_draw_depends_only_on_seed_purpose_object_and_counter() {
        let link = Chance::new(7, DrawPurpose::LinkLoss, 2);
        assert_eq!(link.bits(100), Chance::new(7, DrawPurpose::LinkLoss, 2).bits(100));
        assert_ne!(link.bits(100), Chance::new(7, DrawPurpose::LinkLoss, 3).bits(100));
        assert_ne!(link.bits(100), Chance::new(7, DrawPurpose::LinkDelay, 2).bits(100));
        assert_ne!(link.bits(100), Chance::new(8, DrawPurpose::LinkLoss, 2).bits(100));
    }

    #[test]
    fn a_rate_of_one_in_a_hundred_hits_about_one_in_a_hundred() {
        let loss = Chance::new(1, DrawPurpose::LinkLoss, 0);
        let hits = (0..100_000).filter(|n| loss.hits(*n, 10_000)).count();
        assert!((800..1_200).contains(&hits), "{hits}");
    }
}
