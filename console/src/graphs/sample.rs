//! One sample: what was measured for a module during one slot of time.
//!
//! A sample is stored and sent as sixteen little-endian 64-bit words: the format, the fourteen
//! numbers of [`GraphSample`] in their order, and a checksum.

pub(super) const SAMPLE_BYTES: usize = 128;
const CHECKED_BYTES: usize = SAMPLE_BYTES - 8;
const FORMAT: u64 = 1;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct GraphSample {
    /// The start of the slot, in milliseconds since 1970.
    pub(super) start_ms: u64,
    /// How long the application ran.
    pub(super) up_ms: u64,
    /// How long the application ran without protection.
    pub(super) unprotected_ms: u64,
    /// How long all nodes reported that they did not run the application.
    pub(super) down_ms: u64,
    /// How long the application seemed to be down while a node did not respond. If that node ran
    /// the application meanwhile, its own sample takes precedence.
    pub(super) presumed_down_ms: u64,
    /// How long the primary measured the next three figures.
    pub(super) metered_ms: u64,
    pub(super) bytes: u64,
    pub(super) commits: u64,
    /// The sum of the latencies that replication added to the commits.
    pub(super) added_ns: u64,
    /// The furthest progress of a resync, in percent plus one. It is 0 if no resync ran.
    pub(super) resync: u64,
    /// The least free space of each of the two nodes, as ([`node_key`], bytes). An unused entry has
    /// the key 0.
    pub(super) free: [(u64, u64); 2],
}

/// Returns the number under which samples store a node. Unlike the node's position in the cluster,
/// the number stays the same when other nodes are added or removed.
pub(super) fn node_key(name: &str) -> u64 {
    checksum(name.as_bytes()) | 1
}

fn checksum(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(*blake3::hash(bytes).as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

impl GraphSample {
    pub(super) fn at(start_ms: u64) -> Self {
        Self { start_ms, ..Self::default() }
    }

    /// Combines two observations of the same slot. Joining an observation again changes nothing, so
    /// neither a repeated exchange nor a clock that was set back counts anything twice.
    pub(super) fn join(&mut self, other: &Self) {
        self.combine(other, u64::max);
    }

    /// Adds the sample of another, shorter slot that lies within this slot.
    pub(super) fn add(&mut self, part: &Self) {
        self.combine(part, u64::saturating_add);
    }

    fn combine(&mut self, other: &Self, rule: fn(u64, u64) -> u64) {
        for (own, other) in [
            (&mut self.up_ms, other.up_ms),
            (&mut self.unprotected_ms, other.unprotected_ms),
            (&mut self.down_ms, other.down_ms),
            (&mut self.presumed_down_ms, other.presumed_down_ms),
            (&mut self.metered_ms, other.metered_ms),
            (&mut self.bytes, other.bytes),
            (&mut self.commits, other.commits),
            (&mut self.added_ns, other.added_ns),
        ] {
            *own = rule(*own, other);
        }
        self.resync = self.resync.max(other.resync);
        other.free.into_iter().for_each(|(node, bytes)| self.note_free(node, bytes));
    }

    pub(super) fn note_free(&mut self, node: u64, bytes: u64) {
        match self.free.iter_mut().find(|(key, _)| *key == node || *key == 0) {
            Some(unused @ (0, _)) => *unused = (node, bytes),
            Some((_, least)) => *least = bytes.min(*least),
            None => {}
        }
    }

    /// Resolves contradictions between the nodes, so that the times fit into a slot of `step_ms`.
    pub(super) fn within(mut self, step_ms: u64) -> Self {
        self.down_ms = self.down_ms.min(step_ms);
        self.up_ms = self.up_ms.min(step_ms - self.down_ms);
        self.presumed_down_ms = self.presumed_down_ms.min(step_ms - self.down_ms - self.up_ms);
        self.unprotected_ms = self.unprotected_ms.min(self.up_ms);
        self
    }

    pub(super) fn encode(&self) -> [u8; SAMPLE_BYTES] {
        let [first, second] = self.free;
        let times = [self.up_ms, self.unprotected_ms, self.down_ms, self.presumed_down_ms];
        let traffic = [self.metered_ms, self.bytes, self.commits, self.added_ns, self.resync];
        let words = [FORMAT, self.start_ms].into_iter().chain(times).chain(traffic);
        let words = words.chain([first.0, first.1, second.0, second.1]);
        let mut bytes = [0; SAMPLE_BYTES];
        for (place, word) in bytes.as_chunks_mut().0.iter_mut().zip(words) {
            *place = word.to_le_bytes();
        }
        let sum = checksum(&bytes[..CHECKED_BYTES]);
        bytes[CHECKED_BYTES..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// Returns `None` for an empty or torn slot, and for another format.
    pub(super) fn decode(bytes: &[u8; SAMPLE_BYTES]) -> Option<Self> {
        let word = |index: usize| u64::from_le_bytes(bytes.as_chunks().0[index]);
        (word(0) == FORMAT && word(15) == checksum(&bytes[..CHECKED_BYTES])).then(|| Self {
            start_ms: word(1),
            up_ms: word(2),
            unprotected_ms: word(3),
            down_ms: word(4),
            presumed_down_ms: word(5),
            metered_ms: word(6),
            bytes: word(7),
            commits: word(8),
            added_ns: word(9),
            resync: word(10),
            free: [(word(11), word(12)), (word(13), word(14))],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_sample_never_change_and_any_damage_is_noticed() {
        let sample = GraphSample {
            start_ms: 2,
            up_ms: 3,
            unprotected_ms: 4,
            down_ms: 5,
            presumed_down_ms: 6,
            metered_ms: 7,
            bytes: 8,
            commits: 9,
            added_ns: 10,
            resync: 11,
            free: [(12, 13), (14, 15)],
        };
        let words: Vec<u8> = (1..=15).flat_map(u64::to_le_bytes).collect();
        let bytes = sample.encode();
        assert_eq!(bytes[..], [&words, &blake3::hash(&words).as_bytes()[..8]].concat());
        assert_eq!(GraphSample::decode(&bytes), Some(sample));
        for place in 0..SAMPLE_BYTES {
            let mut damaged = bytes;
            damaged[place] ^= 0x80;
            assert_eq!(GraphSample::decode(&damaged), None);
        }
    }

    #[test]
    fn a_running_node_refutes_a_presumed_outage_but_not_a_reported_one() {
        let joined = |mut sample: GraphSample| {
            sample.join(&GraphSample { up_ms: 10_000, ..GraphSample::at(0) });
            let sample = sample.within(10_000);
            (sample.up_ms, sample.down_ms + sample.presumed_down_ms)
        };
        let presumed = GraphSample { presumed_down_ms: 10_000, ..GraphSample::at(0) };
        assert_eq!(joined(presumed), (10_000, 0));
        assert_eq!(joined(GraphSample { down_ms: 400, ..GraphSample::at(0) }), (9_600, 400));
    }
}
