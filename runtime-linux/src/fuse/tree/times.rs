//! Times of regular files while the kernel keeps them itself (write-back cache).
//!
//! The kernel reports a file's times some time after it has handed the bytes over, and writing
//! those has moved the times of the file beneath. Until the reported times are set there, and
//! afterwards for as long as the node is known, replies carry the kernel's times: no application
//! sees a time change that did not happen. A [`ChangeTimeTable`] keeps the change time longer.

use havre_core::replication::record::FileTime;
use rustix::fs::Statx;

use super::{FileInode, InodeTree, REGULAR};
use crate::fuse::{action::NotedTime, change_times::ChangeTimeTable};

/// Nanoseconds since 1970 in one word, because each node has three.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CompactTime(i64);

impl CompactTime {
    const UNKNOWN: Self = Self(i64::MIN);

    /// A time too far from 1970 becomes `UNKNOWN`.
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
    /// Time of the last change of its content, as the kernel has it.
    modified: CompactTime,
    /// Time of the last change of any kind, as the kernel has it.
    changed: CompactTime,
    /// Time of the last change of any kind that the file beneath had when those were set on it.
    beneath: CompactTime,
    noted: Option<PendingTime>,
}

/// What is to be done about the modification time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingTime {
    /// The kernel has reported it; the file beneath does not have it yet.
    Told,
    /// A write has moved the time of the file beneath.
    Moved,
}

impl FileTimes {
    pub(super) const NONE: Self = Self {
        modified: CompactTime::UNKNOWN,
        changed: CompactTime::UNKNOWN,
        beneath: CompactTime::UNKNOWN,
        noted: None,
    };

    /// Whether something is still to be done.
    pub(super) const fn are_noted(&self) -> bool {
        self.noted.is_some()
    }
}

impl InodeTree {
    /// Notes that the kernel keeps the times of regular files itself.
    pub(in crate::fuse) const fn trust_kernel_with_times(&mut self) {
        self.kernel_keeps_times = true;
    }

    pub(in crate::fuse) fn keep_change_times(&mut self, table: ChangeTimeTable) {
        self.change_times = Some(table);
    }

    fn timed(&mut self, number: u64) -> Option<&mut FileInode> {
        let trusted = self.kernel_keeps_times;
        self.nodes.get_mut(&number).filter(|node| trusted && node.kind == REGULAR)
    }

    /// Notes times that the kernel has reported after a write, to be set later. False if it cannot.
    pub(in crate::fuse) fn note_told(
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

    /// Notes that a write has moved the time of the file beneath at its own moment; the peer's copy
    /// got another one.
    pub(in crate::fuse) fn note_moved(&mut self, number: u64) {
        let Some(node) = self.nodes.get_mut(&number) else { return };
        if node.times.noted.is_none() {
            node.times.noted = Some(PendingTime::Moved);
            self.noted.push(number);
        }
    }

    /// What to do about the time before a file is made durable with all its attributes.
    ///
    /// A time that a write has moved is only told to the peer: setting it here each time would cost
    /// more than the write.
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

    /// Takes what is noted of a node, to be done for good.
    pub(in crate::fuse) fn take_time(&mut self, number: u64) -> Option<NotedTime> {
        let times = &mut self.nodes.get_mut(&number)?.times;
        times.noted.take()?;
        Some(times.modified.get().map_or(NotedTime::Beneath, NotedTime::Told))
    }

    /// Nodes of which something is noted; the caller takes them out.
    pub(in crate::fuse) const fn noted(&mut self) -> &mut Vec<u64> {
        &mut self.noted
    }

    /// The modification time that the kernel has and the file beneath may not have.
    pub(in crate::fuse) fn modified(&self, number: u64) -> Option<FileTime> {
        let times = &self.nodes.get(&number)?.times;
        times.noted.and_then(|_| times.modified.get())
    }

    /// Notes that an application has set times, or that what was noted has been set, and what the
    /// file beneath is like now.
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
        let FileTimes { changed, beneath, .. } = node.times;
        if let Some(table) = &self.change_times
            && changed != CompactTime::UNKNOWN
        {
            table.remember(about.stx_ino, beneath.0, changed.0);
        }
    }

    /// The attributes of a node as the kernel is told them.
    pub(in crate::fuse) fn as_told(&mut self, number: u64, mut about: Statx) -> Statx {
        let keeps_times = self.kernel_keeps_times;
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
            // The kernel is told these now, and keeps them itself from here on.
            None => {
                times.modified = CompactTime::new(about.stx_mtime.tv_sec, about.stx_mtime.tv_nsec);
                let table = self.change_times.as_ref();
                let told = table.and_then(|table| table.recall(about.stx_ino, beneath.0));
                times.changed = told.map_or(beneath, CompactTime);
                times.beneath = beneath;
            }
        }
        // The kernel's time holds while it has yet to be set beneath, or nothing changed there
        // since.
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
    fn a_moment_is_the_time_it_was_made_of() {
        for (seconds, nanoseconds) in [(0, 0), (-5, 7), (1 << 31, 999_999_999), (-1, 0)] {
            let time = FileTime { seconds, nanoseconds };
            assert_eq!(CompactTime::of(time).get(), Some(time));
        }
        let far = FileTime { seconds: i64::MAX, nanoseconds: 0 };
        assert_eq!(CompactTime::of(far).get(), None);
    }
}
