//! Knows which kinds of file system reveal the writes through a memory mapping.

use havre_replication::files::directories::ReplicatedDirectories;

use crate::storage::volume::fs::descriptor;

/// The magic numbers of ext4, XFS, Btrfs, F2FS and bcachefs. Source: statfs(2).
const TIMESTAMPING: [u32; 5] = [0xEF53, 0x5846_5342, 0x9123_683E, 0xF2F5_2010, 0xCA45_1A4E];
/// The magic numbers of tmpfs and ZFS.
const OTHER_LOCAL: [u32; 2] = [0x0102_1994, 0x2FC1_2FC1];

/// What a file system reveals about a mapping, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::storage::volume) enum MappingCoverage {
    /// A mapping may go unnoticed. On overlayfs, for example, it belongs to the file of a layer.
    Nothing,
    /// The file counts as open while it is mapped, but a write need not change its timestamps.
    Existence,
    /// In addition, the first write after an `fsync` changes the timestamps.
    Writes,
}

impl MappingCoverage {
    /// Returns the coverage of each replicated directory.
    pub(in crate::storage::volume) fn of(places: &ReplicatedDirectories) -> Vec<Self> {
        let of = |root| match rustix::fs::fstatfs(descriptor(root)).map(|it| it.f_type as u32) {
            Ok(kind) if TIMESTAMPING.contains(&kind) => Self::Writes,
            Ok(kind) if OTHER_LOCAL.contains(&kind) => Self::Existence,
            _ => Self::Nothing,
        };
        places.roots().map(of).collect()
    }
}
