//! Caches facts about individual nodes (FUSE inodes), to avoid asking the backing file system each
//! time.

use rustix::{
    fs::{Statx, StatxFlags, XattrFlags},
    io::Errno,
};

use super::InodeTree;

/// The extended attribute that holds a program's file capabilities.
const CAPABILITY: &str = "security.capability";
/// An upper bound on the length of that attribute's value (`XATTR_CAPS_SZ_3` is 24).
const CAPABILITY_BYTES_MAX: usize = 64;
/// A lull is a period of about a second in which the kernel's request queue was empty at some
/// point. After this many lulls, a read has certainly finished. Havre need not invalidate the pages
/// of a finished read, because the kernel drops them when a direct write begins.
const LULLS_BETWEEN: u32 = 30;

/// Name and value of an extended attribute.
type ExtendedAttribute = (Vec<u8>, Vec<u8>);

impl InodeTree {
    /// Returns whether a directory has a default ACL, which new entries inherit.
    pub(in crate::fuse) fn has_default_acl(&mut self, number: u64) -> Result<bool, Errno> {
        if let Some(known) = self.nodes.get(&number).and_then(|node| node.default_acl) {
            return Ok(known);
        }
        let handle = self.handle(number)?;
        let found = rustix::fs::fgetxattr_query(&*handle, "system.posix_acl_default").is_ok();
        if let Some(node) = self.nodes.get_mut(&number) {
            node.default_acl = Some(found);
        }
        Ok(found)
    }

    /// Forgets the cached extended attributes, so that they are read again when needed.
    pub(in crate::fuse) fn xattrs_changed(&mut self, number: u64) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.default_acl = None;
            node.capability = None;
        }
    }

    /// Records that a file has no capabilities, because it is new or has just lost them.
    pub(in crate::fuse) fn has_no_capability(&mut self, number: u64) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.capability = Some(None);
        }
    }

    /// Returns whether a node is known not to have this extended attribute.
    pub(in crate::fuse) fn lacks_xattr(&self, number: u64, name: &[u8]) -> bool {
        let lacks = |node: &super::FileInode| matches!(node.capability, Some(None));
        name == CAPABILITY.as_bytes() && self.nodes.get(&number).is_some_and(lacks)
    }

    /// Reads a file's capabilities before a write, because the write removes them from the backing
    /// file.
    pub(in crate::fuse) fn look_for_capability(&mut self, number: u64) -> Result<(), Errno> {
        if self.nodes.get(&number).is_some_and(|node| node.capability.is_none()) {
            let handle = self.handle(number)?;
            let mut value = [0; CAPABILITY_BYTES_MAX];
            let found = rustix::fs::fgetxattr(&*handle, CAPABILITY, &mut value[..]);
            let found = found.ok().map(|len| value[..len].into());
            self.nodes.entry(number).and_modify(|node| node.capability = Some(found));
        }
        Ok(())
    }

    /// Restores a file's capabilities after a write, and returns them.
    ///
    /// The kernel removes the capabilities itself when an application writes. Write-back of that
    /// data happens later, and new capabilities may have been set in between. Write-back must not
    /// remove the new ones.
    pub(in crate::fuse) fn restore_capability(
        &mut self,
        number: u64,
    ) -> Result<Option<ExtendedAttribute>, Errno> {
        let known = self.nodes.get(&number).and_then(|node| node.capability.as_ref()?.as_deref());
        let Some(value) = known.map(<[u8]>::to_vec) else { return Ok(None) };
        rustix::fs::fsetxattr(&*self.handle(number)?, CAPABILITY, &value, XattrFlags::empty())?;
        Ok(Some((CAPABILITY.into(), value)))
    }

    /// Records that a file has unsynced data. Its descriptor stays open, because only an open
    /// descriptor is certain to report a write-back error to the next sync.
    pub(in crate::fuse) fn written(&mut self, number: u64, bytes: usize) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.unsynced = true;
            let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
            node.grown_bytes = node.grown_bytes.saturating_add(bytes);
        }
    }

    /// Records that all data of a file has been synced.
    pub(in crate::fuse) fn synced(&mut self, number: u64) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.unsynced = false;
        }
    }

    /// Returns the bytes written since the last call. The kernel's cached allocated size does not
    /// include them yet.
    pub(in crate::fuse) fn take_grown_bytes(&mut self, number: u64) -> u32 {
        self.nodes.get_mut(&number).map_or(0, |node| std::mem::take(&mut node.grown_bytes))
    }

    /// Counts a lull. A lull is a period of about a second in which the kernel's request queue was
    /// empty at some point.
    pub(in crate::fuse) const fn lull(&mut self) {
        self.lulls = self.lulls.saturating_add(1);
    }

    /// Records that the kernel has read the file's content into its cache.
    pub(in crate::fuse) fn cached(&mut self, number: u64) -> Result<(), Errno> {
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        if node.read_at == 0 {
            self.arena.set_read(node.slot)?;
        }
        node.read_at = self.lulls;
        Ok(())
    }

    pub(in crate::fuse) fn was_read(&self, number: u64) -> bool {
        self.nodes.get(&number).is_some_and(|node| node.read_at > 0)
    }

    /// Returns whether the kernel's cache may hold data that a write has just replaced.
    pub(in crate::fuse) fn may_be_cached(&self, number: u64) -> bool {
        let read_at = self.nodes.get(&number).map_or(0, |node| node.read_at);
        read_at > 0 && self.lulls - read_at <= LULLS_BETWEEN
    }

    /// Returns the generation, which distinguishes a file from earlier files with the same inode
    /// number. The kernel includes it in file handles.
    pub(in crate::fuse) fn generation(&self, number: u64) -> u32 {
        self.nodes.get(&number).map_or(0, |node| node.generation)
    }
}

/// Derives a file's generation from its birth time. Returns 0 if the birth time is unknown.
pub(super) fn birth(about: &Statx) -> u32 {
    if about.stx_mask & StatxFlags::BTIME.bits() == 0 {
        return 0;
    }
    let nanoseconds = (about.stx_btime.tv_sec as u64)
        .wrapping_mul(1_000_000_000)
        .wrapping_add(about.stx_btime.tv_nsec.into());
    // Fibonacci hashing makes all bits affect the result.
    (nanoseconds.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32
}
