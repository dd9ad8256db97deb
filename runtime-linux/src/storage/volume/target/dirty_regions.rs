//! Sends the target's dirty regions to the source at the start of a resync. A file with several
//! hard links is reported under each of its names.

use std::{io, sync::Arc};

use havre_core::replication::item::DirtyItem;
use havre_replication::{driver::TargetDriver as _, files::links::under_other_names};
use havre_runtime::volume::helper::HelperThread;

use super::TargetDataPath;
use crate::process::waker::Waker;

/// The search for the other names of dirty files. It runs on a helper thread, because it may have
/// to walk the whole directory tree.
pub(super) struct DirtyRegionSearch {
    helper: HelperThread<(u64, io::Result<Vec<DirtyItem>>)>,
    /// The number of the current search. Results of earlier searches are ignored.
    wanted: u64,
}

impl DirtyRegionSearch {
    pub(super) fn new(waker: &Arc<Waker>) -> Self {
        Self { helper: HelperThread::new("havre-links", Arc::clone(waker)), wanted: 0 }
    }

    pub(super) const fn cancel(&mut self) {
        self.wanted += 1;
    }
}

impl TargetDataPath {
    pub(super) fn search_dirty_regions(&mut self) {
        self.dirty_regions_search.cancel();
        let items: Vec<DirtyItem> = self.files.dirty.items().cloned().collect();
        if items.is_empty() || self.files.dirty.is_everything() {
            return self.send_table();
        }
        let (number, places) =
            (self.dirty_regions_search.wanted, self.files.applier.places().clone());
        self.dirty_regions_search.helper.run(move |results| {
            // The data path's loop may have exited.
            let _ = results.send((number, under_other_names(&places, &items)));
        });
    }

    /// Handles the result of a finished search. Returns whether there was a result.
    pub(super) fn take_searched_dirty_regions(&mut self) -> bool {
        let Some((number, found)) = self.dirty_regions_search.helper.result() else { return false };
        if number == self.dirty_regions_search.wanted {
            self.files.mark_other_names(found);
            self.send_table();
        }
        true
    }

    fn send_table(&mut self) {
        let (items, everything) = self.files.dirty_keys();
        self.send_dirty_regions(items, everything);
    }
}
