//! Tracks the times of regular files when the write-back cache is used. With that cache, the kernel
//! maintains the times itself.
//!
//! The kernel first writes a file's data back, which changes the backing file's times. Only later
//! does it report its own times. An application must not see the backing file's interim times.
//! Replies therefore carry the kernel's times for as long as the node (FUSE inode) is known.

use havre_core::replication::record::FileTime;
use rustix::fs::Statx;

use super::{FileInode, InodeTree, REGULAR};
use crate::fuse::action::NotedTime;

/// A time in nanoseconds since 1970. It is packed into one word to save memory, because each node
/// stores three times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CompactTime(i64);

impl CompactTime {
    const UNKNOWN: Self = Self(i64::MIN);

    /// Converts a time. A time that is too far from 1970 becomes `UNKNOWN`.
    fn new(seconds: i64, nanoseconds: u32) -> Self {
        let time = seconds.checked_mul(1_000_000_000);
        time.and_then(|time| time.checked_add(nanoseconds.into())).map_or(Self::UNKNOWN, Self)
    }

    fn of(time: FileTime) -> Self {
        Self::new(time.seconds, time.nanoseconds)
    }

    fn get(self) -> Option<FileTime> {
        let nanoseconds = u32::try_from(self.0.rem_euclid(1_000_000_000)).unwrap_or(0);
        let seconds = self.0.div_euclid(1_000_000_000);
        (self != Self::UNKNOWN).then_some(FileTime { seconds, nanoseconds })
    }
}

/// What is known of a file's times.
#[derive(Debug, Clone, Copy)]
pub(super) struct FileTimes {
    /// The kernel's modification time (`mtime`).
    modified: CompactTime,
    /// The kernel's change time (`ctime`).
    changed: CompactTime,
    /// The backing file's change time just after the kernel's times were set on it.
    beneath: CompactTime,
    noted: Option<PendingTime>,
}

/// Why a modification time is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingTime {
    /// The kernel has reported a time that is not yet set on the backing file.
    Told,
    /// A write has changed the backing file's time.
    Moved,
}

impl FileTimes {
    pub(super) const NONE: Self = Self {
        modified: CompactTime::UNKNOWN,
        changed: CompactTime::UNKNOWN,
        beneath: CompactTime::UNKNOWN,
        noted: None,
    };

    /// Returns the modification time that the kernel had when it was last exchanged.
    pub(super) fn in_kernel(&self) -> Option<FileTime> {
        self.modified.get()
    }

    /// Returns whether a modification time is pending.
    pub(super) const fn are_noted(&self) -> bool {
        self.noted.is_some()
    }
}

impl InodeTree {
    /// Records that the kernel maintains the times of regular files itself.
    pub(in crate::fuse) const fn trust_kernel_with_times(&mut self) {
        self.kernel_keeps_times = true;
    }

    fn timed(&mut self, number: u64) -> Option<&mut FileInode> {
        let trusted = self.kernel_keeps_times;
        self.nodes.get_mut(&number).filter(|node| trusted && node.kind == REGULAR)
    }

    /// Records the times that the kernel has reported after a write. They are set on the backing
    /// file later. Returns `false` if they cannot be deferred.
    pub(in crate::fuse) fn note_reported(
        &mut self,
        number: u64,
        modified: FileTime,
        changed: Option<FileTime>,
    ) -> bool {
        let Some(node) = self.timed(number) else { return false };
        if CompactTime::of(modified).get().is_none() {
            return false;
        }
        node.times.modified = CompactTime::of(modified);
        node.times.changed = changed.map_or(CompactTime::UNKNOWN, CompactTime::of);
        if node.times.noted.replace(PendingTime::Told).is_none() {
            self.noted.push(number);
        }
        true
    }

    /// Records that a write has changed the backing file's time. The peer's copy was written at a
    /// different moment, so its time differs.
    pub(in crate::fuse) fn note_moved(&mut self, number: u64) {
        let Some(node) = self.nodes.get_mut(&number) else { return };
        if node.times.noted.is_none() {
            node.times.noted = Some(PendingTime::Moved);
            self.noted.push(number);
        }
    }

    /// Returns the pending time that must be handled before a file is synced with all its
    /// attributes.
    ///
    /// If only a write has changed the time, the time is just sent to the peer. Setting it locally
    /// on every sync would cost more than the write.
    pub(in crate::fuse) fn time_before_sync(&mut self, number: u64) -> Option<NotedTime> {
        let times = &mut self.nodes.get_mut(&number)?.times;
        match times.noted? {
            PendingTime::Told => {
                times.noted = None;
                times.modified.get().map(NotedTime::Told)
            }
            PendingTime::Moved => Some(NotedTime::Beneath),
        }
    }

    /// Removes and returns a node's pending time, which the caller must then apply.
    pub(in crate::fuse) fn take_time(&mut self, number: u64) -> Option<NotedTime> {
        let times = &mut self.nodes.get_mut(&number)?.times;
        times.noted.take()?;
        Some(times.modified.get().map_or(NotedTime::Beneath, NotedTime::Told))
    }

    /// Returns the list of nodes with a pending time. The caller empties the list.
    pub(in crate::fuse) const fn noted(&mut self) -> &mut Vec<u64> {
        &mut self.noted
    }

    /// Returns the kernel's modification time, if the backing file may not have it yet.
    pub(in crate::fuse) fn modified(&self, number: u64) -> Option<FileTime> {
        let times = &self.nodes.get(&number)?.times;
        times.noted.and_then(|_| times.modified.get())
    }

    /// Records that times were set on the backing file. They came either from an application or
    /// from a pending time. `about` holds the backing file's attributes afterwards.
    pub(in crate::fuse) fn times_are_set(
        &mut self,
        number: u64,
        modified: Option<FileTime>,
        changed: Option<FileTime>,
        about: &Statx,
    ) {
        let Some(node) = self.timed(number) else { return };
        if let Some(time) = modified {
            node.times.modified = CompactTime::of(time);
        }
        if let Some(time) = changed {
            node.times.changed = CompactTime::of(time);
        }
        node.times.beneath = CompactTime::new(about.stx_ctime.tv_sec, about.stx_ctime.tv_nsec);
    }

    /// Returns a node's attributes as they are reported to the kernel.
    pub(in crate::fuse) fn as_reported(&mut self, number: u64, mut about: Statx) -> Statx {
        let keeps_times = self.kernel_keeps_times;
        let unwritten_end = self.unwritten(number).map_or(0, |it| it.end());
        about.stx_size = about.stx_size.max(unwritten_end);
        // A mapping may hold data, and `tar --sparse` does not read a file that has no blocks.
        if about.stx_size > 0 && (unwritten_end > 0 || self.was_read(number)) {
            about.stx_blocks = about.stx_blocks.max(1);
        }
        let Some(node) = self.nodes.get_mut(&number) else { return about };
        about.stx_nlink = about.stx_nlink.saturating_sub(node.stowed.into());
        if !keeps_times || node.kind != REGULAR {
            return about;
        }
        let times = &mut node.times;
        let beneath = CompactTime::new(about.stx_ctime.tv_sec, about.stx_ctime.tv_nsec);
        match times.modified.get() {
            Some(time) => {
                about.stx_mtime.tv_sec = time.seconds;
                about.stx_mtime.tv_nsec = time.nanoseconds;
            }
            // The kernel gets these times now, and maintains them itself from here on.
            None => {
                times.modified = CompactTime::new(about.stx_mtime.tv_sec, about.stx_mtime.tv_nsec);
                times.changed = beneath;
                times.beneath = beneath;
            }
        }
        // The kernel's change time is valid while a time is pending, or while the backing file is
        // unchanged.
        if (times.noted.is_some() || times.beneath == beneath)
            && let Some(time) = times.changed.get()
        {
            about.stx_ctime.tv_sec = time.seconds;
            about.stx_ctime.tv_nsec = time.nanoseconds;
        }
        about
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compact_time_round_trips() {
        for (seconds, nanoseconds) in [(0, 0), (-5, 7), (1 << 31, 999_999_999), (-1, 0)] {
            let time = FileTime { seconds, nanoseconds };
            assert_eq!(CompactTime::of(time).get(), Some(time));
        }
        let far = FileTime { seconds: i64::MAX, nanoseconds: 0 };
        assert_eq!(CompactTime::of(far).get(), None);
    }
}
