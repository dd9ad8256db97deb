//! What a return sends and compares: known pages must never hide another difference.

use havre_harness::need;

use super::*;

const MIB: u64 = 1 << 20;

/// In sync over a file of 12 MiB without any mark, and then the source alone.
fn parted() -> Pair {
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    write_synced(&pair.source.path("big"), &pattern(12 << 20, 3));
    part(&mut pair);
    // The target keeps the marks of the last writes until its next resync.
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

fn change(node: &Node, offset: u64) {
    let file = OpenOptions::new().write(true).open(node.path("big")).expect("open");
    file.write_all_at(b"changed", offset).expect("write");
    file.sync_all().expect("fsync");
}

fn come_back(mut pair: Pair, full: bool) -> u64 {
    pair.admit(full);
    pair.follow();
    let copied = pair.in_sync();
    pair.assert_equal_at_the_end();
    copied
}

#[test]
fn only_the_pages_that_changed_are_sent() {
    need::root();
    let pair = parted();
    [5 * MIB, 6 * MIB, 9 * MIB].into_iter().for_each(|offset| change(&pair.source, offset));
    assert_eq!(come_back(pair, false), 3 * 4096);
}

#[test]
fn the_target_has_the_marks_of_the_last_writes_in_its_own_log() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    write_synced(&pair.source.path("new"), b"written after a snapshot");
    part(&mut pair);
    assert_ne!(pair.target.settings.open_dirty_set().expect("the log").dirty_regions(), []);
}

#[test]
fn what_the_other_node_changed_in_the_same_region_is_mended_too() {
    need::root();
    let mut pair = parted();
    change(&pair.source, 5 * MIB);
    // As a primary that has failed, with a write that never arrived.
    pair.target.ask_ok(VolumeRequest::Serve { generation: generation(9), held: false });
    change(&pair.target, 7 * MIB);
    pair.target.ask_ok(VolumeRequest::Close { clean: false });
    assert_eq!(come_back(pair, false), 2 * (64 << 10));
}

#[test]
fn what_was_shipped_and_never_arrived_is_not_forgotten_over_later_pages() {
    need::root();
    let mut pair = parted();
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
    come_back(pair, false);
}

#[test]
fn a_new_file_is_sent_once_although_each_of_its_regions_is_marked() {
    need::root();
    let pair = parted();
    fs::create_dir(pair.source.path("new")).expect("mkdir");
    write_synced(&pair.source.path("new/film"), &pattern(13 << 20, 4));
    assert_eq!(come_back(pair, false), 13 * MIB);
}

#[test]
fn the_cap_holds_within_one_file() {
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
