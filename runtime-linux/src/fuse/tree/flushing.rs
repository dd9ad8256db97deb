//! Tracks which files may have unwritten data in the kernel's cache.
//!
//! The kernel does not report that. With the write-back cache, however, each write sets the
//! kernel's modification time, and so does the first write to a clean page of a mapping. A file
//! that was clean is therefore still clean if that time is unchanged, and reading the time costs no
//! request.
//!
//! Sources: Linux `fs/fuse/file.c` (`fuse_cache_write_iter`, `fuse_page_mkwrite`).

use std::time::UNIX_EPOCH;

use super::{InodeTree, REGULAR};
use crate::fuse::mount_calls::CachedFile;

/// A modification time that is closer to the present than this proves nothing, because a write in
/// the same tick of the kernel's clock leaves it unchanged.
const AGE_SECONDS_MIN: u64 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CacheState {
    /// No request has changed the file since it was looked up or flushed.
    Clean,
    Written,
    /// No request has changed the file since the running flush began.
    Flushing,
}

impl InodeTree {
    pub(in crate::fuse) fn may_be_written(&mut self, number: u64) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.cache = CacheState::Written;
        }
    }

    /// Returns the files that a flush of the whole mount must visit.
    pub(in crate::fuse) fn begin_flush(&mut self) -> Vec<CachedFile> {
        if self.kernel_keeps_times {
            self.learn_missing_times();
        }
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed();
        let mut files = Vec::new();
        for (&number, node) in
            self.nodes.iter_mut().filter(|(_, it)| it.kind == REGULAR && it.lookups > 0)
        {
            let (is_clean, time) = (node.cache == CacheState::Clean, node.times.in_kernel());
            // Without the write-back cache, only a page that was read or written can become dirty.
            if is_clean && !self.kernel_keeps_times && node.read_at == 0 {
                continue;
            }
            if !is_clean && time.is_some_and(|it| it.seconds.abs_diff(now) >= AGE_SECONDS_MIN) {
                node.cache = CacheState::Flushing;
            }
            let clean_at = time.filter(|_| is_clean).map(|it| (it.seconds, it.nanoseconds));
            files.push(CachedFile { number, generation: node.generation, clean_at });
        }
        files
    }

    /// Records that the last flush has succeeded.
    pub(in crate::fuse) fn end_flush(&mut self) {
        let flushed = self.nodes.values_mut().filter(|node| node.cache == CacheState::Flushing);
        flushed.for_each(|node| node.cache = CacheState::Clean);
    }

    /// Reads the times of the files that an earlier daemon has reported to the kernel.
    fn learn_missing_times(&mut self) {
        let unknown = self.nodes.iter().filter(|(_, node)| {
            node.kind == REGULAR
                && node.lookups > 0
                && node.times.in_kernel().is_none()
                && !node.times.are_noted()
        });
        for number in Vec::from_iter(unknown.map(|(number, _)| *number)) {
            // With its directory open, the file itself need not be opened.
            let _ = self.parent(number).and_then(|parent| self.handle(parent));
            // A file without a known time is always flushed.
            let _ = self.stat(number).map(|about| self.as_reported(number, about));
        }
    }
}
