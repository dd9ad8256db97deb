//! Limits how many files a mount keeps open, and decides which to close first.
//!
//! All mounts of a process share its open-file limit. One quarter is for files that may be closed
//! at any time, one quarter for files with unsynced data, and one quarter for unlinked files. The
//! rest is for connections and scripts. If the unlinked files exceed their quarter, the extra ones
//! get a hidden name instead of a descriptor. See [`unnamed`](crate::storage::volume::unnamed).

use std::{
    collections::VecDeque,
    os::fd::OwnedFd,
    sync::atomic::{AtomicUsize, Ordering},
};

use rustix::{
    fs::{AtFlags, Mode, OFlags, Statx, StatxFlags},
    io::Errno,
};

use super::tree::{DIRECTORY, REGULAR};
use crate::{process::open_files, storage::leases::open_unleased};

/// The number of mounts that this process serves.
static MOUNTS: AtomicUsize = AtomicUsize::new(0);
/// The number of descriptors that a mount may always keep, however many mounts there are.
const SHARE_MIN: usize = 64;
/// The maximum number of files that are kept open because they have unsynced data.
const UNSYNCED_MAX: usize = 16_384;

/// A position in the [`DescriptorQueue`]. It distinguishes a queued file from a later file with the
/// same FUSE inode number.
pub(super) type QueuePlace = u64;

/// A queue of the open descriptors, ordered by when each was last checked. It also holds the limit
/// on their number.
#[derive(Debug)]
pub(super) struct DescriptorQueue {
    queue: VecDeque<(u64, QueuePlace)>,
    /// The files that have unsynced data.
    unsynced: VecDeque<(u64, QueuePlace)>,
    next: QueuePlace,
    wanted: usize,
    limit: usize,
}

/// What happens to a descriptor when it is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DescriptorFate {
    /// The descriptor leaves the queue. Either it is now closed, or the queue is not allowed to
    /// close it.
    Gone,
    /// The descriptor was used recently, and goes to the back of the queue.
    Stays,
    /// The file has unsynced data. A write-back error is reliably reported only through a
    /// descriptor that stayed open. This descriptor is therefore closed only if too many files have
    /// unsynced data.
    Unsynced,
}

impl DescriptorQueue {
    /// Adds a mount that wants to keep `wanted` descriptors, and raises the process's limit of open
    /// files as far as allowed.
    pub(super) fn new(wanted: usize) -> Self {
        let limit = usize::try_from(open_files::raise()).unwrap_or(usize::MAX);
        MOUNTS.fetch_add(1, Ordering::Relaxed);
        Self { queue: VecDeque::new(), unsynced: VecDeque::new(), next: 1, wanted, limit }
    }

    /// Divides the open-file limit into `parts` equal parts, and returns this mount's share of one
    /// part.
    fn share(&self, parts: usize) -> usize {
        (self.limit / parts / MOUNTS.load(Ordering::Relaxed).max(1)).max(SHARE_MIN)
    }

    /// Returns how many descriptors may be kept open now.
    fn most(&self) -> usize {
        self.wanted.min(self.share(4))
    }

    /// Returns how many unlinked files may be kept open now.
    pub(super) fn most_pinned(&self) -> usize {
        self.share(4)
    }

    /// Appends a node to the queue. Returns its position, which is never 0. The caller stores the
    /// position with the node.
    pub(super) fn queue(&mut self, node: u64) -> QueuePlace {
        let turn = self.next;
        self.next += 1;
        self.queue.push_back((node, turn));
        turn
    }

    /// Calls `look` for the oldest descriptors until the queue is short enough. Each descriptor is
    /// visited at most twice. The last argument of `look` is `true` if `look` must close the
    /// descriptor.
    pub(super) fn make_room(
        &mut self,
        mut look: impl FnMut(u64, QueuePlace, bool) -> DescriptorFate,
    ) {
        let most = self.most();
        let mut visits = 2 * self.queue.len();
        while self.queue.len() > most && visits > 0 {
            visits -= 1;
            let Some((node, turn)) = self.queue.pop_front() else { break };
            match look(node, turn, false) {
                DescriptorFate::Gone => {}
                DescriptorFate::Stays => self.queue.push_back((node, turn)),
                DescriptorFate::Unsynced => self.unsynced.push_back((node, turn)),
            }
        }
        while self.unsynced.len() > UNSYNCED_MAX.min(self.share(4)) {
            let Some((node, turn)) = self.unsynced.pop_front() else { break };
            look(node, turn, true);
        }
    }
}

impl Drop for DescriptorQueue {
    fn drop(&mut self) {
        MOUNTS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Opens an entry with the flags that suit its file type.
pub(super) fn open_entry(directory: &OwnedFd, name: &[u8], kind: u32) -> Result<OwnedFd, Errno> {
    let common = OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let open = |flags| {
        open_unleased(|| rustix::fs::openat(directory, name, flags | common, Mode::empty()))
    };
    match kind {
        DIRECTORY => open(OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOATIME),
        REGULAR => match open(OFlags::RDWR | OFlags::NOATIME | OFlags::NONBLOCK) {
            // The file is immutable, on a read-only file system, or being executed.
            Err(Errno::ROFS | Errno::PERM | Errno::ACCESS | Errno::TXTBSY) => {
                open(OFlags::RDONLY | OFlags::NONBLOCK)
            }
            result => result,
        },
        _ => open(OFlags::PATH),
    }
}

pub(super) fn stat_handle(handle: &OwnedFd) -> Result<Statx, Errno> {
    rustix::fs::statx(handle, "", AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS | StatxFlags::BTIME)
}

/// Reads the attributes of an entry.
pub(super) fn stat_entry(directory: &OwnedFd, name: &[u8]) -> Result<Statx, Errno> {
    let mask = StatxFlags::BASIC_STATS | StatxFlags::BTIME;
    rustix::fs::statx(directory, name, AtFlags::SYMLINK_NOFOLLOW, mask)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::fd::OwnedFd};

    use super::{
        super::{arena::InodeTable, tree::InodeTree},
        *,
    };

    #[test]
    fn a_process_that_may_open_few_files_keeps_few() {
        let mut few = DescriptorQueue::new(4096);
        few.limit = 1000;
        assert!(2 * few.most() + few.most_pinned() <= 800);
        let _others: Vec<_> = (0..40).map(|_| DescriptorQueue::new(1)).collect();
        assert_eq!(few.most(), SHARE_MIN);
        few.limit = usize::MAX;
        assert_eq!(few.most(), 4096);
    }

    /// The queue may contain the same node number twice: once for this file, and once for an
    /// earlier file.
    #[test]
    fn a_file_without_a_name_stays_open_however_full_the_queue_is() {
        let dir = tempfile::tempdir().expect("tempdir");
        let root = OwnedFd::from(fs::File::open(dir.path()).expect("opens"));
        let mut tree = InodeTree::new(
            0,
            root,
            InodeTable::create(crate::fuse::KernelCache::WriteThrough).expect("memory"),
            2,
        )
        .expect("a tree");
        let learn = |tree: &mut InodeTree, name: &str| {
            fs::write(dir.path().join(name), name).expect("written");
            let about = tree.stat_child(super::super::abi::ROOT, name.as_bytes()).expect("there");
            tree.learn(super::super::abi::ROOT, name.as_bytes(), &about).expect("learnt")
        };
        let file = learn(&mut tree, "file");
        let other = learn(&mut tree, "other");
        tree.pin(file).expect("opens");
        tree.unpin(file);
        tree.handle(other).expect("opens");
        tree.pin(file).expect("opens");
        fs::remove_file(dir.path().join("file")).expect("removed");
        tree.remove_name(file, super::super::abi::ROOT, b"file").expect("forgotten");
        tree.handle(file).expect("still open");
    }
}
