//! What is remembered of single nodes so that the file system need not be asked each time.

use rustix::{
    fs::{Statx, StatxFlags, XattrFlags},
    io::Errno,
};

use super::InodeTree;

/// The extended attribute that lends a program capabilities.
const CAPABILITY: &str = "security.capability";
/// Longest value of it (`XATTR_CAPS_SZ_3` is 24).
const CAPABILITY_BYTES_MAX: usize = 64;
/// Lulls (see `InodeTree::lull`) after which the kernel has certainly dropped what was read before
/// a write began.
const LULLS_BETWEEN: u32 = 30;

/// Name and value of an extended attribute.
type ExtendedAttribute = (Vec<u8>, Vec<u8>);

impl InodeTree {
    /// Whether a directory hands an access control list down to what is made in it.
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

    /// Forgets what is known of extended attributes: the next question reads them again.
    pub(in crate::fuse) fn xattrs_changed(&mut self, number: u64) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.default_acl = None;
            node.capability = None;
        }
    }

    /// Notes that a file has no capabilities: it is new, or has just lost them.
    pub(in crate::fuse) fn has_no_capability(&mut self, number: u64) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.capability = Some(None);
        }
    }

    /// Whether a node is known not to have this extended attribute.
    pub(in crate::fuse) fn lacks_xattr(&self, number: u64, name: &[u8]) -> bool {
        let lacks = |node: &super::FileInode| matches!(node.capability, Some(None));
        name == CAPABILITY.as_bytes() && self.nodes.get(&number).is_some_and(lacks)
    }

    /// Reads a file's capabilities before a write, which will take them away beneath.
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

    /// Gives a file its capabilities back after a write, and returns them.
    ///
    /// The kernel itself takes them away when an application writes. The bytes that it hands over
    /// later may have been written before the capabilities were given, and must not take them away.
    pub(in crate::fuse) fn restore_capability(
        &mut self,
        number: u64,
    ) -> Result<Option<ExtendedAttribute>, Errno> {
        let known = self.nodes.get(&number).and_then(|node| node.capability.as_ref()?.as_deref());
        let Some(value) = known.map(<[u8]>::to_vec) else { return Ok(None) };
        rustix::fs::fsetxattr(&*self.handle(number)?, CAPABILITY, &value, XattrFlags::empty())?;
        Ok(Some((CAPABILITY.into(), value)))
    }

    /// Notes that a file has bytes that no barrier has covered. Its descriptor stays open, because
    /// only that is certain to report a failed write to the next barrier.
    pub(in crate::fuse) fn written(&mut self, number: u64, bytes: usize) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.unsynced = true;
            let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
            node.grown_bytes = node.grown_bytes.saturating_add(bytes);
        }
    }

    /// Notes that a barrier has covered all bytes of a file.
    pub(in crate::fuse) fn synced(&mut self, number: u64) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.unsynced = false;
        }
    }

    /// Bytes written since the last call, for which the kernel has not adjusted the file's disk
    /// space.
    pub(in crate::fuse) fn take_grown_bytes(&mut self, number: u64) -> u32 {
        self.nodes.get_mut(&number).map_or(0, |node| std::mem::take(&mut node.grown_bytes))
    }

    /// Counts a lull: the kernel had no further request. Called about once a second.
    pub(in crate::fuse) const fn lull(&mut self) {
        self.lulls = self.lulls.saturating_add(1);
    }

    /// Notes that the kernel has read contents into its cache.
    pub(in crate::fuse) fn cached(&mut self, number: u64) {
        let now = self.lulls;
        if let Some(node) = self.nodes.get_mut(&number) {
            node.read_at = now;
        }
    }

    /// Whether the kernel may have read, into its cache, what a write has just replaced.
    pub(in crate::fuse) fn may_be_cached(&self, number: u64) -> bool {
        let read_at = self.nodes.get(&number).map_or(0, |node| node.read_at);
        read_at > 0 && self.lulls - read_at <= LULLS_BETWEEN
    }

    /// What tells a file from an earlier one with the same inode number. The kernel makes it a part
    /// of the number by which others may ask for the file.
    pub(in crate::fuse) fn generation(&self, number: u64) -> u32 {
        self.nodes.get(&number).map_or(0, |node| node.generation)
    }

    /// The nodes that the kernel knows, with their generations.
    pub(in crate::fuse) fn known(&self) -> impl Iterator<Item = (u64, u32)> {
        let known = self.nodes.iter().filter(|(_, node)| node.lookups > 0);
        known.map(|(number, node)| (*number, node.generation))
    }
}

/// The generation of a file: a number made of its time of birth; 0: unknown.
pub(super) fn birth(about: &Statx) -> u32 {
    if about.stx_mask & StatxFlags::BTIME.bits() == 0 {
        return 0;
    }
    let nanoseconds = (about.stx_btime.tv_sec as u64)
        .wrapping_mul(1_000_000_000)
        .wrapping_add(about.stx_btime.tv_nsec.into());
    // Fibonacci hashing: all bits count.
    (nanoseconds.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32
}
