//! Tests of when the changed pages of a region are known.

use havre_core::replication::{item::REGION_BYTES, record::Location};
use proptest::prelude::*;

use super::*;

const PAGE_BYTES: u64 = 4096;
const DIRTY_REGION: DirtyRegionId = DirtyRegionId(1);

fn region() -> DirtyItem {
    DirtyItem::Region { file: Location::new(0, *b"f"), index: 1 }
}

fn write(changes: &mut DirtyChanges, page: u64) {
    let start = REGION_BYTES + page * PAGE_BYTES;
    changes.changed(DIRTY_REGION, &region(), Some(&(start..start + 1)));
}

/// Takes the changed pages, and returns the first page and the end of each run of pages.
fn taken(changes: &mut DirtyChanges) -> Option<Vec<(u64, u64)>> {
    let pages = changes.take(DIRTY_REGION, region()).pages?;
    Some(
        pages
            .runs(FileGeometry::SERVER)
            .map(|run| (run.start / PAGE_BYTES, run.end / PAGE_BYTES))
            .collect(),
    )
}

#[test]
fn a_dirty_region_of_unknown_origin_is_compared_once() {
    let mut changes = DirtyChanges::default();
    write(&mut changes, 3);
    assert_eq!(taken(&mut changes), None);
    write(&mut changes, 5);
    assert_eq!(taken(&mut changes), Some(vec![(5, 6)]));
}

#[test]
fn pages_stay_known_after_a_lost_connection_unless_a_copy_had_begun() {
    let mut changes = DirtyChanges::default();
    changes.begin(DIRTY_REGION, &region());
    write(&mut changes, 3);
    changes.discard();
    assert_eq!(taken(&mut changes), Some(vec![(3, 4)]));
    write(&mut changes, 5);
    changes.discard();
    assert_eq!(taken(&mut changes), None, "page 3 may be missing");
}

proptest! {
    #[test]
    fn runs_are_exactly_the_pages_that_were_touched(
        writes in prop::collection::vec((0..3 * REGION_BYTES, 1..300_000_u64), 0..8),
    ) {
        let mut changes = DirtyChanges::default();
        changes.begin(DIRTY_REGION, &region());
        for (start, len) in &writes {
            changes.changed(DIRTY_REGION, &region(), Some(&(*start..start + len)));
        }
        let touched = |page: &u64| {
            let at = REGION_BYTES + page * PAGE_BYTES;
            writes.iter().any(|(start, len)| *start < at + PAGE_BYTES && at < start + len)
        };
        let runs = taken(&mut changes).expect("known");
        let pages = runs.into_iter().flat_map(|(first, end)| first..end);
        prop_assert!(pages.eq((0..PAGES).filter(touched)));
    }
}
