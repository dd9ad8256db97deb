//! How a directory is served.

use havre_core::config::module::{DirectWrites, WriteMode};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MountOptions {
    /// Position of the directory in the module's configuration: the `root` of every location.
    pub root: u8,
    /// Whether writes may be kept back until a barrier.
    pub write: WriteMode,
    pub direct: DirectWrites,
    /// Open descriptors kept at most. Default 4096.
    pub descriptors_max: usize,
    /// Whether `copy_file_range` becomes [one change] rather than reads and writes. Default off:
    /// the peer's copy of the source may not be up to date yet.
    ///
    /// [one change]: havre_core::replication::record::ReplicatedChange::CopyRange
    pub copy_range: bool,
    /// Which daemon mounts: part of the mount's source. Default 0: no particular one.
    pub owner: u64,
}

impl MountOptions {
    /// The defaults for directory number `root`.
    pub const fn new(root: u8, write: WriteMode) -> Self {
        let direct = DirectWrites::Serial;
        Self { root, write, direct, descriptors_max: 4096, copy_range: false, owner: 0 }
    }

    /// Whether the kernel collects writes in its cache, and then keeps files' sizes and times
    /// itself. It would move no time for a parallel direct write.
    pub(super) fn caches_writes(self) -> bool {
        self.write == WriteMode::Back && self.direct == DirectWrites::Serial
    }
}
