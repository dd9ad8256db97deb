//! Models the capacity of a file system, and calls that run out of space half-way.

use std::io::{self, ErrorKind};

use havre_replication::fs::InodeKind;

use super::{SimulatedFileSystem, State, grow, inodes::Inodes};

/// An amount of space. Holes and attributes need none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskSpace {
    bytes: usize,
    inodes: usize,
}

impl DiskSpace {
    pub const UNLIMITED: Self = Self { bytes: usize::MAX, inodes: usize::MAX };

    pub const fn fits(self, capacity: Self) -> bool {
        self.bytes <= capacity.bytes && self.inodes <= capacity.inodes
    }
}

impl SimulatedFileSystem {
    pub fn used(&self) -> DiskSpace {
        let state = self.state();
        state.used(&state.now)
    }

    /// Makes every change fail that would take the used space beyond `capacity`.
    pub fn limit(&self, capacity: DiskSpace) {
        self.state().capacity = Some(capacity);
    }

    /// Returns the smallest capacity that the changes since [`limit`](Self::limit) have needed.
    pub fn needed(&self) -> DiskSpace {
        self.state().needed
    }

    /// Makes the next change of a file's content run out of space half-way.
    pub fn fail_halfway(&self) {
        self.state().fails_halfway = true;
    }

    /// Returns the number of deleted files that occupy space because they are open.
    pub fn deleted_files(&self) -> usize {
        let state = self.state();
        let open = state.open.keys().map(|number| &state.now[*number]);
        open.filter(|inode| inode.links == 0 && inode.kind == InodeKind::File).count()
    }
}

impl State {
    fn used(&self, inodes: &Inodes) -> DiskSpace {
        let mut used = DiskSpace::default();
        for (number, inode) in inodes.iter().enumerate() {
            if inode.links > 0 || self.open.contains_key(&number) {
                used.inodes += 1;
                if inode.kind == InodeKind::File {
                    used.bytes += inode.data.iter().flatten().count();
                }
            }
        }
        used
    }

    /// Fails if the change from `before` needs more space than there is.
    pub(super) fn charge(&mut self, before: &Inodes) -> io::Result<()> {
        let Some(capacity) = self.capacity else { return Ok(()) };
        let (before, now, mut needed) = (self.used(before), self.used(&self.now), self.needed);
        if now.bytes > before.bytes {
            needed.bytes = needed.bytes.max(now.bytes);
        }
        if now.inodes > before.inodes {
            needed.inodes = needed.inodes.max(now.inodes);
        }
        if !needed.fits(capacity) {
            return Err(ErrorKind::StorageFull.into());
        }
        self.needed = needed;
        Ok(())
    }
}

/// Returns `old` with the first half of the bytes that differ in `new`.
pub(super) fn halfway(old: &[Option<u8>], new: &[Option<u8>]) -> Vec<Option<u8>> {
    let byte = |data: &[Option<u8>], at: usize| data.get(at).copied().flatten();
    let all = 0..old.len().max(new.len());
    let differing = Vec::from_iter(all.filter(|at| byte(old, *at) != byte(new, *at)));
    let mut data = old.to_vec();
    for at in differing[..differing.len() / 2].iter().copied() {
        grow(&mut data, at as u64 + 1);
        data[at] = byte(new, at);
    }
    data
}
