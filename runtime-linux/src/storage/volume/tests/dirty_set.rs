//! Tests that dirty regions survive a restart until they are cleared.

use havre_core::replication::{
    intent::DirtyRegionId,
    item::{DirtyItem, ResyncStep},
    record::Location,
};
use tempfile::tempdir;

use crate::storage::volume::intent_log::open_dirty_set;

fn region(file: &str, index: u32) -> DirtyItem {
    DirtyItem::Region { file: Location::new(0, file.as_bytes()), index }
}

#[test]
fn dirty_regions_and_hints_survive_a_restart_until_they_are_cleared() {
    let dir = tempdir().expect("tempdir");
    let mut table = open_dirty_set(dir.path(), "marks").expect("open");
    let one = table.id(region("a", 0));
    let two = table.id(region("a", 1));
    let hint = ResyncStep::Renamed { from: Location::new(0, *b"a"), to: Location::new(0, *b"b") };
    table.hint(hint.clone());
    table.persist(&[one, two]).expect("durable");
    let mut table = open_dirty_set(dir.path(), "marks").expect("open");
    assert_eq!(table.dirty_regions().len(), 2);
    assert!(table.is_dirty(&region("a", 1)));
    assert_eq!(table.hints(), [hint]);
    let dirty_regions = table.dirty_regions();
    table.clear(&dirty_regions);
    let table = open_dirty_set(dir.path(), "marks").expect("open");
    assert_eq!(table.dirty_regions(), []);
    assert_eq!(table.hints(), []);
}

#[test]
fn hints_are_discarded_when_any_dirty_region_is_cleared() {
    let dir = tempdir().expect("tempdir");
    let mut table = open_dirty_set(dir.path(), "marks").expect("open");
    let (one, two) = (table.id(region("a", 0)), table.id(region("a", 1)));
    let hint = |to: &str| ResyncStep::Renamed {
        from: Location::new(0, *b"a"),
        to: Location::new(0, to.as_bytes()),
    };
    table.hint(hint("b"));
    table.persist(&[one, two]).expect("durable");
    table.clear(&[one]);
    assert_eq!(table.hints(), []);
    table.hint(hint("c"));
    table.persist(&[two]).expect("durable");
    let table = open_dirty_set(dir.path(), "marks").expect("open");
    assert_eq!(table.hints(), [hint("c")], "after a crash too");
}

#[test]
fn too_many_dirty_regions_are_logged_as_everything_until_they_are_cleared() {
    let dir = tempdir().expect("tempdir");
    let mut table = open_dirty_set(dir.path(), "marks").expect("open");
    table.set_scope([1; 16]).expect("durable");
    let long = "d".repeat(200);
    for batch in 0..40u32 {
        let dirty_regions: Vec<DirtyRegionId> =
            (0..1000).map(|n| table.id(region(&format!("{long}/{n}"), batch))).collect();
        table.persist(&dirty_regions).expect("durable");
    }
    let reopen = || {
        let mut table = open_dirty_set(dir.path(), "marks").expect("open");
        table.set_scope([1; 16]).expect("durable");
        table.dirty_regions()
    };
    assert!(reopen().contains(&DirtyRegionId::EVERYTHING));
    let dirty_regions = table.dirty_regions();
    assert_eq!(dirty_regions.len(), 40_000, "individual dirty regions can still be cleared");
    table.clear(&dirty_regions);
    assert_eq!(reopen(), []);
}

#[test]
fn everything_is_dirty_when_the_replication_scope_changes() {
    let dir = tempdir().expect("tempdir");
    let open = || open_dirty_set(dir.path(), "marks").expect("open");
    let mut table = open();
    let dirty_region = table.id(region("a", 0));
    table.persist(&[dirty_region]).expect("durable");
    table.set_scope([1; 16]).expect("durable");
    assert_eq!(table.dirty_regions(), [dirty_region], "a log without a recorded scope is trusted");
    let mut table = open();
    table.set_scope([1; 16]).expect("durable");
    assert_eq!(table.dirty_regions().len(), 1);
    table.set_scope([2; 16]).expect("durable");
    let mut table = open();
    table.set_scope([2; 16]).expect("durable");
    assert_eq!(table.dirty_regions(), [DirtyRegionId::EVERYTHING]);
}

#[test]
fn the_shutdown_timestamp_survives_until_it_is_removed_or_the_scope_changes() {
    let dir = tempdir().expect("tempdir");
    let open = || open_dirty_set(dir.path(), "marks").expect("open");
    let known = vec![7; 28];
    let mut table = open();
    table.set_scope([1; 16]).expect("durable");
    table.set_known(Some(known.clone())).expect("durable");
    assert!(ResyncStep::decode(&[&[0xfe], &known[..]].concat()).is_err(), "no hint");
    let mut table = open();
    assert_eq!((table.known(), table.dirty_regions()), (Some(&known[..]), vec![]));
    table.set_scope([2; 16]).expect("durable");
    assert_eq!(open().known(), None);
    table.set_known(Some(known)).expect("durable");
    table.set_known(None).expect("durable");
    assert_eq!(open().known(), None);
}

#[test]
fn a_region_that_this_node_has_marked_too_is_not_the_primarys_alone() {
    let dir = tempdir().expect("tempdir");
    let mut table = open_dirty_set(dir.path(), "marks").expect("open");
    let [before, after, theirs] = [0, 1, 2].map(|index| table.id(region("a", index)));
    table.persist(&[before]).expect("durable");
    table.persist_from_primary(&[before, after, theirs]).expect("durable");
    table.persist(&[after]).expect("durable");
    assert_eq!(Vec::from_iter(table.marked_by_primary()), [theirs]);
}

/// A resync would copy a block that the primary's disk has damaged in such a region.
#[test]
fn cleared_regions_do_not_return_after_a_crash_although_others_stay_dirty() {
    let dir = tempdir().expect("tempdir");
    let mut table = open_dirty_set(dir.path(), "marks").expect("open");
    let ids = Vec::from_iter((0..10).map(|index| table.id(region("a", index))));
    table.persist(&ids).expect("durable");
    table.clear(&ids[..1]);
    let table = open_dirty_set(dir.path(), "marks").expect("open");
    assert!(!table.is_dirty(&region("a", 0)) && table.is_dirty(&region("a", 1)));
}
