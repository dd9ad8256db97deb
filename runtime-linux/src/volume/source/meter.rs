//! How far a copy is, for people. The machine counts finished items; but at a first copy one item
//! brings a whole tree, so the bytes on their way are counted here, against the size of the data.

use havre_core::{replication::item::REGION_BYTES, status::ResyncProgress};

#[derive(Debug, Default)]
pub(super) struct CopyMeter {
    /// Bytes of all files, if all are looked at.
    pub(super) size: Option<u64>,
    /// Bytes sent for the item that is under way.
    pub(super) unfinished: u64,
}

impl CopyMeter {
    pub(super) fn corrected(&self, counted: ResyncProgress) -> ResyncProgress {
        let bytes_done = counted.bytes_done + self.unfinished;
        let bytes_copied = counted.bytes_copied + self.unfinished;
        let bytes_total = match self.size {
            // What the target lacks is sent, and compared afterwards: half of the work is sending.
            Some(size) if bytes_copied >= bytes_done / 3 => size.saturating_mul(2),
            Some(size) => size.saturating_add(bytes_copied),
            None => counted.bytes_total + self.unfinished,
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
        let percent = |unfinished: u64, done: u64, copied: u64| {
            let meter = CopyMeter { size: Some(10 << 30), unfinished: unfinished << 30 };
            let (bytes_done, bytes_copied) = (done << 30, copied << 30);
            let counted = ResyncProgress { bytes_done, bytes_copied, ..Default::default() };
            let shown = meter.corrected(counted);
            shown.bytes_done * 100 / shown.bytes_total
        };
        assert_eq!([0, 2, 10].map(|sent| percent(sent, 0, 0)), [0, 10, 50]);
        assert_eq!([10, 15, 21].map(|done| percent(0, done, 10)), [50, 75, 99]);
        assert_eq!(percent(0, 5, 0), 50, "equal copies are only compared");
    }
}
