//! The options of a FUSE mount.

use std::num::NonZeroU16;

use havre_core::config::module::{DirectWrites, WriteMode};

/// When the kernel passes a `write` on. This is fixed for the life of a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KernelCache {
    /// Before the call returns.
    WriteThrough,
    /// As in the releases up to 0.3.0, whose mounts an updated daemon takes over. With their
    /// default settings, the kernel passes writes on later, and so cannot report a full disk in
    /// time (docs/adr/0032-no-write-back-cache.md).
    Inherited,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MountOptions {
    /// The index of the directory in the module's configuration. Every location in this mount has
    /// this index as its `root`.
    pub root: u8,
    /// Whether every write waits for the secondary, or only barriers such as `fsync`.
    pub write: WriteMode,
    pub direct: DirectWrites,
    /// A resumed session ignores this field, and keeps the cache of its mount.
    pub cache: KernelCache,
    /// The maximum number of descriptors to keep open. Default 4096.
    pub descriptors_max: usize,
    /// Whether `copy_file_range` is replicated as [one change] rather than as reads and writes. Off
    /// by default, because the file to copy from may not be up to date on the peer yet.
    ///
    /// [one change]: havre_core::replication::record::ReplicatedChange::CopyRange
    pub copy_range: bool,
    /// The ID of the mounting daemon. It becomes part of the source name in the mount table. The
    /// default, 0, stands for no particular daemon.
    pub owner: u64,
    /// The kernel aborts the mount if a request stays unanswered for this many seconds. Kernels
    /// before Linux 6.15 ignore it. By default there is no limit.
    pub request_timeout_s: Option<NonZeroU16>,
}

impl MountOptions {
    /// Returns the default options for the directory with index `root`.
    pub const fn new(root: u8, write: WriteMode) -> Self {
        Self {
            root,
            write,
            direct: DirectWrites::Serial,
            cache: KernelCache::WriteThrough,
            descriptors_max: 4096,
            copy_range: false,
            owner: 0,
            request_timeout_s: None,
        }
    }

    /// Returns whether the kernel's write-back cache is used. With this cache, the kernel maintains
    /// file sizes and times itself.
    pub(super) fn caches_writes(self) -> bool {
        self.cache == KernelCache::Inherited
            && self.write == WriteMode::Back
            && self.direct == DirectWrites::Serial
    }
}
