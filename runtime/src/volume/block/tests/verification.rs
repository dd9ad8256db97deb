//! Tests that a verification of virtual disks finds exactly the regions that differ, and repairs
//! them.

use havre_core::replication::item::DifferenceKind;

use super::*;
use crate::volume::verification::{
    VerificationActivity, VerificationReport, VerifyCommand, give_command, report_of,
};

fn command(node: &TestNode, command: VerifyCommand) -> Result<(), havre_core::status::Refusal> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(give_command(&node.settings.notes, command))
}

fn report(node: &TestNode) -> VerificationReport {
    report_of(&node.settings.notes).expect("it has a role")
}

fn ended(node: &TestNode) -> VerificationReport {
    until("the end of the run", || report(node).activity == VerificationActivity::Idle);
    report(node)
}

fn verified(node: &TestNode) -> VerificationReport {
    assert_eq!(command(node, VerifyCommand::Start), Ok(()));
    ended(node)
}

fn corrupt(node: &TestNode, disk: usize, offset: u64) {
    node.disks()[disk].state().blocks.insert(HEADER_BYTES + offset, blocks_of(0xbad, 1));
}

#[test]
fn writes_during_a_run_cause_no_false_alarm() {
    let [source, mut target] = pair(Received);
    target.catch_up(1);
    let stop = &AtomicBool::new(false);
    let reports = thread::scope(|scope| {
        for seed in 0..3 {
            let disk = source.initiator(0);
            scope.spawn(move || scribble(disk, Rng::new(seed), stop));
        }
        let reports = [(); 10].map(|()| verified(&source));
        stop.store(true, SeqCst);
        reports
    });
    for report in reports {
        assert_eq!((report.differences, report.bytes_done), (vec![], SIZES.iter().sum()));
    }
}

#[test]
fn corrupt_regions_are_found_remembered_by_both_nodes_and_repaired() {
    let [source, mut target] = pair(Received);
    source.initiator(1).write(5 * REGION_BYTES, &blocks_of(7, 1)).expect("a write");
    target.catch_up(1);
    let places = [(0, SIZES[0] - BLOCK), (1, 5 * REGION_BYTES), (1, 5 * REGION_BYTES + (1 << 20))];
    places.into_iter().for_each(|(disk, offset)| corrupt(&target, disk, offset));
    let found = verified(&source).differences;
    assert_eq!(found.len(), 2, "one for each region: {found:?}");
    assert!(found.iter().all(|difference| difference.kind == DifferenceKind::Content));
    target.hear("Verification { differences: 2");
    assert!(command(&target, VerifyCommand::Repair).is_err(), "only the primary accepts commands");

    assert_eq!(command(&source, VerifyCommand::Repair), Ok(()));
    target.hear("PeerLost");
    source.command(VolumeRequest::Standalone { generation: generation(2) });
    target.catch_up(2);
    assert_eq!(ended(&source).differences, []);
    let kept = std::fs::read_dir(target.settings.images[1].with_file_name("diverged"));
    let folder = kept.expect("a quarantine").next().expect("a folder").expect("an entry").path();
    let saved = std::fs::read(folder.join(format!("disk.img.{}", 5 * REGION_BYTES)));
    assert!(saved.expect("the region").starts_with(&blocks_of(0xbad, 1)));
    assert_equal(&source, &target);
}

#[test]
fn a_difference_outlasts_a_switchover_and_the_former_primary_saves_its_version() {
    let [mut first, mut second] = pair(Received);
    second.catch_up(1);
    corrupt(&second, 1, REGION_BYTES);
    verified(&first);
    second.hear("Verification { differences: 1");
    first.close();
    second.serve(2);
    assert_eq!(report(&second).differences.len(), 1);
    first.catch_up(2);
    let kept = format!("diverged/known-differences/disk.img.{REGION_BYTES}");
    assert!(first.settings.images[1].with_file_name(kept).exists());
    assert_eq!(ended(&second).differences.len(), 1);
}

#[test]
fn the_holes_of_a_huge_disk_are_skipped_but_not_the_data_between_them() {
    let [source, mut target] = pair(Received);
    source.close();
    let image = DiskImage::open(disk::open, &source.settings.images[1]);
    image.expect("an image").enlarge(4 << 40).expect("it grows");
    source.serve(1);
    target.catch_up(1);
    corrupt(&target, 1, 3 << 40);
    let found = verified(&source).differences;
    assert_eq!(Vec::from_iter(found.iter().map(|it| it.offset)), [Some(3 << 40)]);
}

#[test]
fn the_schedule_runs_again_and_again() {
    let [mut source, mut target] = pair(Received);
    source.settings.rfs.verify_period = Some(std::time::Duration::from_secs(1));
    source.restart_with(2);
    source.serve(1);
    target.catch_up(1);
    source.hear("the copies are equal");
    corrupt(&target, 1, 0);
    source.hear("differences: 1");
}
