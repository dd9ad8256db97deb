//! Tests what a resync sends and compares when a target comes back. If the source knows which pages
//! have changed, it sends only those pages. This optimisation must never hide another difference.

use havre_harness::need;

use super::*;

const MIB: u64 = 1 << 20;

/// Returns a pair that has a 12 MiB file on both nodes and no dirty regions. Only the source is
/// running.
fn disconnected_pair() -> Pair {
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    write_synced(&pair.source.path("big"), &pattern(12 << 20, 3));
    part(&mut pair);
    // Resynchronise once more, because the target keeps the dirty regions of the last writes until
    // its next resync.
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    part(&mut pair);
    pair
}

fn part(pair: &mut Pair) {
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.target.ask_ok(VolumeRequest::Close { clean: false });
    pair.generation += 1;
    pair.serve();
}

fn change(node: &TestVolume, offset: u64) {
    let file = OpenOptions::new().write(true).open(node.path("big")).expect("open");
    file.write_all_at(b"changed", offset).expect("write");
    file.sync_all().expect("fsync");
}

fn resync_and_compare(mut pair: Pair, full: bool) -> u64 {
    pair.admit(full);
    pair.follow();
    let copied = pair.in_sync();
    pair.assert_equal_at_the_end();
    copied
}

#[test]
fn only_the_pages_that_changed_are_sent() {
    need::root();
    let pair = disconnected_pair();
    [5 * MIB, 6 * MIB, 9 * MIB].into_iter().for_each(|offset| change(&pair.source, offset));
    assert_eq!(resync_and_compare(pair, false), 3 * 4096);
}

#[test]
fn the_target_logs_the_dirty_regions_of_the_last_writes() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    write_synced(&pair.source.path("new"), b"written after a snapshot");
    part(&mut pair);
    assert_ne!(pair.target.settings.open_dirty_set().expect("the log").dirty_regions(), []);
}

#[test]
fn the_other_nodes_changes_in_the_same_region_are_repaired_too() {
    need::root();
    let mut pair = disconnected_pair();
    change(&pair.source, 5 * MIB);
    // Simulate a failed primary with a write that never reached the other node.
    pair.target.ask_ok(VolumeRequest::Serve { generation: generation(9), held: false });
    change(&pair.target, 7 * MIB);
    pair.target.ask_ok(VolumeRequest::Close { clean: false });
    assert_eq!(resync_and_compare(pair, false), 2 * (64 << 10));
}

#[test]
fn a_lost_write_is_resynchronised_although_later_pages_are_tracked() {
    need::root();
    let mut pair = disconnected_pair();
    change(&pair.source, 4 * MIB);
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    pair.target.crash();
    pair.source.wait_lost();
    let file = OpenOptions::new().write(true).open(pair.source.path("big")).expect("open");
    file.write_all_at(b"lost", 5 * MIB).expect("write");
    drop(file);
    pair.standalone();
    change(&pair.source, 6 * MIB);
    resync_and_compare(pair, false);
}

#[test]
fn a_new_file_is_sent_once_although_each_of_its_regions_is_marked() {
    need::root();
    let pair = disconnected_pair();
    fs::create_dir(pair.source.path("new")).expect("mkdir");
    write_synced(&pair.source.path("new/film"), &pattern(13 << 20, 4));
    assert_eq!(resync_and_compare(pair, false), 13 * MIB);
}

#[test]
fn the_bandwidth_limit_applies_within_one_file() {
    need::root();
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    pair.source.settings.rfs.resync_bytes_per_second_max = Some(256 << 10);
    fs::write(pair.source.path("big"), pattern(64 << 20, 3)).expect("write");
    pair.source.boot();
    pair.serve();
    pair.admit(true);
    pair.follow();
    let progress = pair.source.wait(|event| match event {
        VolumeEvent::Progress(progress) if progress.bytes_copied > 0 => Some(*progress),
        _ => None,
    });
    let allowed = (progress.elapsed.as_secs() + 3) * (256 << 10);
    assert!(progress.bytes_copied <= allowed, "{progress:?}");
}
