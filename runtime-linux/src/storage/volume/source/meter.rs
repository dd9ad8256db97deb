//! Computes the resync progress that is shown to users.
//!
//! A resync works through a list of items, and the state machine counts only the finished ones. In
//! a full resync, one item is a whole directory tree. This file therefore counts the bytes
//! processed within unfinished items, and relates them to the total size of the data.

use std::sync::{Arc, OnceLock};

use havre_core::{replication::item::REGION_BYTES, status::ResyncProgress};

#[derive(Debug, Default)]
pub(super) struct CopyMeter {
    /// The total size of all files. It is measured only in a full resync, and is unset until the
    /// measurement ends.
    pub(super) size: Option<Arc<OnceLock<u64>>>,
    /// The bytes processed so far in unfinished items. `sent` counts the bytes that were sent for
    /// those items.
    pub(super) passed: u64,
    pub(super) sent: u64,
}

impl CopyMeter {
    pub(super) fn corrected(&self, counted: ResyncProgress) -> ResyncProgress {
        let bytes_copied = counted.bytes_copied + self.sent;
        let (bytes_done, bytes_total) = match self.size.as_ref().map(|size| size.get()) {
            Some(Some(size)) => (counted.bytes_done + self.passed, *size),
            // Show no progress until the size is known, because progress based on a guess might go
            // backwards later.
            Some(None) => (0, counted.bytes_total),
            None => (counted.bytes_done + self.passed, counted.bytes_total + self.passed),
        };
        let bytes_total = bytes_total.max(bytes_done + REGION_BYTES);
        ResyncProgress { bytes_total, bytes_done, bytes_copied, ..counted }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that the resync progress shown in the console advances and never goes backwards.
    #[test]
    fn initial_sync_progress_advances_within_one_item_and_never_goes_back() {
        let percent = |passed: u64, done: u64| {
            let size = Some(Arc::new(OnceLock::from(10 << 30)));
            let meter = CopyMeter { size, passed: passed << 30, sent: 0 };
            let counted = ResyncProgress { bytes_done: done << 30, ..Default::default() };
            let shown = meter.corrected(counted);
            shown.bytes_done * 100 / shown.bytes_total
        };
        assert_eq!([0, 2, 5, 10].map(|passed| percent(passed, 0)), [0, 20, 50, 99]);
        assert_eq!([10, 11].map(|done| percent(0, done)), [99, 99], "the later passes");
        let counting = CopyMeter { size: Some(Arc::default()), passed: 1 << 30, sent: 0 };
        assert_eq!(counting.corrected(ResyncProgress::default()).bytes_done, 0);
    }
}
