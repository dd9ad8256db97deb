//! How far a copy is, for people. The machine counts finished items; but in a full copy one item is
//! a whole tree, so what it has dealt with is counted here, against the size of the data.

use std::sync::{Arc, OnceLock};

use havre_core::{replication::item::REGION_BYTES, status::ResyncProgress};

#[derive(Debug, Default)]
pub(super) struct CopyMeter {
    /// Of a full copy: the bytes of all files, once they are counted.
    pub(super) size: Option<Arc<OnceLock<u64>>>,
    /// Bytes of the items under way that are dealt with, and those that were sent for them.
    pub(super) passed: u64,
    pub(super) sent: u64,
}

impl CopyMeter {
    pub(super) fn corrected(&self, counted: ResyncProgress) -> ResyncProgress {
        let bytes_copied = counted.bytes_copied + self.sent;
        let (bytes_done, bytes_total) = match self.size.as_ref().map(|size| size.get()) {
            Some(Some(size)) => (counted.bytes_done + self.passed, *size),
            // Any guess might have to be taken back.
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

    /// Promise 10 of the console.
    #[test]
    fn a_first_copy_moves_while_its_one_item_is_under_way_and_never_goes_back() {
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
