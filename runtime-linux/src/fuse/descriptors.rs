//! How many files a mount keeps open, and which of them it closes first.
//!
//! All mounts of a process share its limit of open files. A quarter is for files that may be
//! closed, one for files with bytes that no barrier has covered, and one for files without a name;
//! the rest is for connections and scripts. Further files without a name get a hidden name instead
//! of a descriptor: [`unnamed`](crate::storage::volume::unnamed).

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
use crate::process::open_files;

/// Mounts served by this process.
static MOUNTS: AtomicUsize = AtomicUsize::new(0);
/// Descriptors that a mount may always keep, however many mounts there are.
const SHARE_MIN: usize = 64;
/// Files kept open at most because no barrier has covered their bytes.
const UNSYNCED_MAX: usize = 16_384;

/// Place in the queue. It tells a queued file from a later one with the same node number.
pub(super) type QueuePlace = u64;

/// Open descriptors in the order in which they were last checked, and how many there may be.
#[derive(Debug)]
pub(super) struct DescriptorQueue {
    queue: VecDeque<(u64, QueuePlace)>,
    /// Files whose bytes no barrier has covered.
    unsynced: VecDeque<(u64, QueuePlace)>,
    next: QueuePlace,
    wanted: usize,
    limit: usize,
}

/// What becomes of a descriptor when it is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DescriptorFate {
    /// It is closed, or the queue must not close it.
    Gone,
    /// It was used lately, and goes to the back of the queue.
    Stays,
    /// No barrier has covered the file's bytes. Only a descriptor that stays open reports that the
    /// disk failed to write them, so it is closed only if there are too many of these.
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

    /// This mount's share of one of `parts` equal parts of the limit.
    fn share(&self, parts: usize) -> usize {
        (self.limit / parts / MOUNTS.load(Ordering::Relaxed).max(1)).max(SHARE_MIN)
    }

    /// How many may be kept now.
    fn most(&self) -> usize {
        self.wanted.min(self.share(4))
    }

    /// How many files without a name may be held open now.
    pub(super) fn most_pinned(&self) -> usize {
        self.share(4)
    }

    /// Puts a node at the back. The caller keeps the returned place, never 0, with the node.
    pub(super) fn queue(&mut self, node: u64) -> QueuePlace {
        let turn = self.next;
        self.next += 1;
        self.queue.push_back((node, turn));
        turn
    }

    /// Asks `look` about the oldest descriptors until few enough are left, about each at most
    /// twice. Its last argument says that the descriptor must be closed.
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

/// Opens an entry in the way that suits its kind.
pub(super) fn open_entry(directory: &OwnedFd, name: &[u8], kind: u32) -> Result<OwnedFd, Errno> {
    let common = OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let open = |flags| rustix::fs::openat(directory, name, flags | common, Mode::empty());
    match kind {
        DIRECTORY => open(OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOATIME),
        REGULAR => match open(OFlags::RDWR | OFlags::NOATIME | OFlags::NONBLOCK) {
            // Immutable, on a read-only file system, or a running program's text.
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

    /// The queue may hold several places for one node number: of this file, and of an earlier one.
    #[test]
    fn a_file_without_a_name_stays_open_however_full_the_queue_is() {
        let dir = tempfile::tempdir().expect("tempdir");
        let root = OwnedFd::from(fs::File::open(dir.path()).expect("opens"));
        let mut tree =
            InodeTree::new(0, root, InodeTable::create().expect("memory"), 2).expect("a tree");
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
