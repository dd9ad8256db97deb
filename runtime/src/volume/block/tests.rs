//! Tests of two block volumes in one process, with real sockets and threads and with disks in
//! memory.

mod disk;
mod holes;
mod node;
mod verification;

use std::{
    io,
    net::TcpListener,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    thread,
};

use havre_core::{
    config::module::BarrierAcknowledgement::{self, Durable, Received},
    effect::{OverwriteRight, VolumeEvent, VolumeRequest},
    rng::Rng,
};
use havre_replication::blocks::{BlockGeometry, REGION_BYTES};

use self::node::{SIZES, TestNode, assert_equal, generation, pair};
use super::*;
use crate::{iscsi::IscsiInitiator, volume::testkit::until};

const PIECE_BYTES: usize = BlockGeometry::SERVER.piece_bytes;
const BLOCK: u64 = BLOCK_BYTES as u64;

fn first_word(node: &TestNode, disk: u8, offset: u64) -> u64 {
    let mut block = [0; BLOCK_BYTES];
    node.initiator(disk).read(offset, &mut block).expect("a read");
    u64::from_le_bytes(*block.first_chunk().expect("eight bytes"))
}

fn blocks_of(word: u64, count: u64) -> Vec<u8> {
    word.to_le_bytes().repeat((count * BLOCK / 8) as usize)
}

/// Writes and frees random blocks around region boundaries. Several threads do this to the same
/// blocks.
fn scribble(mut disk: IscsiInitiator, mut rng: Rng, stop: &AtomicBool) -> io::Result<()> {
    while !stop.load(SeqCst) {
        let border = (1 + rng.below(disk.size() / REGION_BYTES)) * REGION_BYTES;
        let offset = border - (1 + rng.below(20)) * BLOCK;
        let count = (1 + rng.below(40)).min((disk.size() - offset) / BLOCK);
        match rng.below(5) {
            0 => disk.unmap(offset, count * BLOCK)?,
            _ => disk.write(offset, &blocks_of(rng.next_u64(), count))?,
        }
    }
    Ok(())
}

/// Repeatedly writes an increasing counter to the first block, and stores the last value that was
/// acknowledged as safe.
fn count(mut disk: IscsiInitiator, safe: &AtomicU64, stop: &AtomicBool) -> io::Result<()> {
    while !stop.load(SeqCst) {
        let next = safe.load(SeqCst) + 1;
        match next % 2 {
            0 => disk.write_through(0, &blocks_of(next, 1))?,
            _ => disk.write(0, &blocks_of(next, 1)).and_then(|()| disk.flush())?,
        }
        safe.store(next, SeqCst);
    }
    Ok(())
}

/// In each round the secondary resynchronises under load. Then the primary loses power, or both
/// nodes lose power, or there is a switchover.
fn survive_power_cuts(contract: BarrierAcknowledgement) {
    let (mut nodes, mut rng, safe) = (pair(contract), Rng::new(7), AtomicU64::new(0));
    for round in 1..=12 {
        let ([source, target], stop) = (&mut nodes, &AtomicBool::new(false));
        thread::scope(|scope| {
            for disk in [0, 0, 0, 1] {
                let (disk, rng) = (source.initiator(disk), rng.split(round.into()));
                scope.spawn(move || scribble(disk, rng, stop));
            }
            let counter = source.initiator(0);
            scope.spawn(|| count(counter, &safe, stop));
            target.catch_up(round);
            let enough = safe.load(SeqCst) + 1 + rng.below(8);
            until("writes", || safe.load(SeqCst) >= enough);
            if round % 2 == 1 {
                source.reboot(&mut rng);
            }
            stop.store(true, SeqCst);
        });
        match round % 4 {
            0 | 2 => assert_equal(source, target),
            1 if contract == Durable => target.reboot(&mut rng),
            _ => {}
        }
        target.serve(round + 1);
        assert!(first_word(target, 0, 0) >= safe.load(SeqCst), "round {round}: a write is lost");
        nodes.reverse();
    }
}

#[test]
fn no_safe_write_is_lost_when_the_primary_loses_power() {
    survive_power_cuts(Received);
}

#[test]
fn no_safe_write_is_lost_when_both_lose_power_under_async_none() {
    survive_power_cuts(Durable);
}

#[test]
fn only_the_writes_of_a_standalone_primary_are_copied_after_its_power_cut() {
    let [mut source, mut target] = pair(Received);
    source.initiator(1).write(0, &blocks_of(1, 64)).expect("a write");
    assert_eq!(target.catch_up(1), 64 * BLOCK);
    assert_equal(&source, &target);
    let image = DiskImage::open(disk::open, &source.settings.images[1]).expect("an image");
    assert_eq!(image.marked(), [], "a clean shutdown leaves no dirty regions");
    for region in 0..12 {
        source.serve(2);
        source.initiator(1).write(region * REGION_BYTES, &blocks_of(2, 16)).expect("a write");
        source.reboot(&mut Rng::new(region));
    }
    source.serve(2);
    assert_eq!(target.catch_up(2), 12 * PIECE_BYTES as u64);
    assert_equal(&source, &target);
}

#[test]
fn a_resync_archives_the_intact_version_of_a_damaged_block_until_the_disk_is_nearly_full() {
    static FREE_BYTES: AtomicU64 = AtomicU64::new(1 << 30);
    let [mut source, mut target] = pair(Received);
    target.settings.system.free_bytes = |_| Some(FREE_BYTES.load(SeqCst));
    target.restart_with(2);
    let offset = REGION_BYTES + PIECE_BYTES as u64;
    source.initiator(1).write(offset, &blocks_of(7, 1)).expect("a write");
    target.catch_up(1);
    assert_equal(&source, &target);
    source.serve(2);
    source.initiator(1).write(REGION_BYTES, &blocks_of(2, 1)).expect("a write");
    source.reboot(&mut Rng::new(1));
    source.disks()[1].state().blocks.insert(HEADER_BYTES + offset, blocks_of(0xbad, 1));
    source.serve(2);
    target.catch_up(2);
    assert_equal(&source, &target);

    let path = target.settings.images[1].with_added_extension("overwritten").join("latest.tar");
    let archive = std::fs::read(&path).expect("an archive");
    assert!(String::from_utf8_lossy(&archive[..100]).contains(&format!("/disk.img/{offset}\0")));
    assert!(archive.len() == 512 + PIECE_BYTES && archive[512..].starts_with(&blocks_of(7, 1)));
    for (free, is_kept) in [(64 << 20, true), (63 << 20, false)] {
        FREE_BYTES.store(free, SeqCst);
        target.probe();
        assert_eq!(path.exists(), is_kept);
    }
}

#[test]
fn a_flush_waits_for_the_standalone_command_and_fails_at_a_fence() {
    for command in [VolumeRequest::Standalone { generation: generation(2) }, VolumeRequest::Fence] {
        let [mut source, mut target] = pair(Received);
        target.catch_up(1);
        target.close();
        source.hear("PeerLost");
        let (mut disk, mut reader) = (source.initiator(0), source.initiator(0));
        let write = thread::spawn(move || disk.write_through(0, &blocks_of(9, 1)));
        until("the local write", || first_word(&source, 0, 0) == 9);
        assert!(!write.is_finished());
        let continues = command != VolumeRequest::Fence;
        source.command(command);
        assert_eq!(write.join().expect("it ends").is_ok(), continues);
        assert_eq!(reader.read(0, &mut [0; BLOCK_BYTES]).is_ok(), continues);
    }
}

#[test]
fn the_secret_outlives_the_daemon_but_not_the_role() {
    let [mut source, _] = pair(Received);
    let old = source.access();
    source.reboot(&mut Rng::new(1));
    source.serve(1);
    assert!(IscsiInitiator::connect(&old, 0).is_ok());
    source.follow(2, None);
    source.serve(3);
    let refused = IscsiInitiator::connect(&old, 0).err().map(|error| error.kind());
    assert_eq!(refused, Some(io::ErrorKind::PermissionDenied));
}

#[test]
fn a_full_disk_on_either_side_is_reported_and_leaves_the_copies_equal() {
    let [mut source, mut target] = pair(Received);
    target.catch_up(1);
    let mut disk = source.initiator(0);
    disk.write_through(0, &blocks_of(1, 1)).expect("a write");
    source.disks()[0].state().is_full = true;
    let half_written = disk.write(0, &blocks_of(2, 2)).map_err(|error| error.kind());
    assert_eq!(half_written, Err(io::ErrorKind::StorageFull));
    source.hear("no room for");
    assert!(disk.write(1 << 20, &blocks_of(2, 2)).is_err(), "a hole stays");
    disk.write_through(0, &blocks_of(2, 1)).expect("it needs no room");
    assert_eq!(source.pending_events(), [], "the target stays in sync");
    source.disks()[0].state().is_full = false;
    target.disks()[1].state().is_full = true;
    source.initiator(1).write(0, &blocks_of(3, 1)).expect("a write");
    source.hear("the other node says: no room for");
    target.disks()[1].state().is_full = false;
    target.reboot(&mut Rng::new(1));
    target.catch_up(1);
    assert_equal(&source, &target);
}

#[test]
fn a_disk_grows_with_the_primarys_and_never_shrinks() {
    let [source, mut target] = pair(Received);
    let enlarge = |node: &TestNode, size| {
        let image = DiskImage::open(disk::open, &node.settings.images[0]);
        image.and_then(|image| image.enlarge(size)).expect("it grows");
    };
    target.catch_up(1);
    assert_equal(&source, &target);
    enlarge(&source, 20 << 20);
    source.serve(2);
    assert_eq!((target.catch_up(2), source.initiator(0).size()), (0, 20 << 20));
    assert_equal(&source, &target);
    enlarge(&target, 40 << 20);
    source.serve(3);
    target.follow(3, None);
    target.hear("this disk has 40 MiB but the primary's disk has 20 MiB");
}

#[test]
fn an_image_from_a_backup_is_not_served_and_is_compared_whole() {
    let [source, mut target] = pair(Received);
    target.catch_up(1);
    let backup = target.disks()[1].state().clone();
    source.initiator(1).write_through(SIZES[1] - BLOCK, &blocks_of(1, 1)).expect("a write");
    assert_equal(&source, &target);
    *target.disks()[1].state() = backup;
    for command in
        [VolumeRequest::Prepare, VolumeRequest::Serve { generation: generation(2), held: false }]
    {
        assert!(target.try_command(command).is_err_and(|text| text.contains("from a backup")));
    }
    source.serve(2);
    target.catch_up(2);
    assert_equal(&source, &target);
    assert!(target.settings.images[1].with_file_name("diverged").exists());
}

#[test]
fn a_backup_of_an_idle_disk_is_recognised_after_one_write_and_a_power_cut() {
    let [mut source, mut target] = pair(Durable);
    target.catch_up(1);
    let backups = [&source, &target].map(|node| node.disks()[0].state().clone());
    source.initiator(0).write_through(0, &blocks_of(1, 1)).expect("a write");
    for (node, backup) in [&mut source, &mut target].into_iter().zip(backups) {
        node.reboot(&mut Rng::new(1));
        *node.disks()[0].state() = backup;
        let result = node.try_command(VolumeRequest::Prepare);
        assert!(result.is_err_and(|text| text.contains("from a backup")));
    }
}

#[test]
fn the_loser_of_a_split_brain_keeps_its_image() {
    let [mut source, mut target] = pair(Received);
    target.catch_up(1);
    target.serve(2);
    source.initiator(0).write(0, &blocks_of(5, 1)).expect("a write");
    let lost = source.disks()[0].content();
    for _ in 0..2 {
        source.follow(2, Some(generation(1)));
        source.hear("diverged");
        source.hear("CaughtUp");
    }
    assert_equal(&target, &source);
    let kept = format!("diverged/{}/disk.img", generation(1));
    let kept = disk::MemoryImage::at(&source.settings.images[0].with_file_name(kept));
    assert!(!lost.is_empty() && kept.expect("it is there").content() == lost);
}

#[test]
fn the_target_stores_the_dirty_regions_of_the_last_writes_in_its_image() {
    let [source, mut target] = pair(Received);
    target.catch_up(1);
    source.initiator(0).write_through(0, &blocks_of(4, 1)).expect("a write");
    source.close();
    target.close();
    let image = DiskImage::open(disk::open, &target.settings.images[0]).expect("the image");
    assert_eq!(image.marked(), [Some(0)]);
}

#[test]
fn a_forced_primary_quarantines_only_an_image_with_changes_that_it_never_had() {
    let [source, mut target] = pair(Received);
    target.catch_up(1);
    // This write makes a region dirty on the source, and the target stores that dirty region too.
    source.initiator(0).write_through(0, &blocks_of(4, 1)).expect("a write");
    let diverged = target.settings.images[0].with_file_name("diverged");
    let follow_forced = |target: &mut TestNode, number| {
        source.serve(number);
        target.follow(number, Some(generation(number)));
        target.hear("CaughtUp");
    };
    follow_forced(&mut target, 2);
    assert!(!diverged.exists(), "the image was only older");
    target.serve(2);
    target.initiator(0).write(0, &blocks_of(5, 1)).expect("a write");
    let lost = target.disks()[0].content();
    follow_forced(&mut target, 3);
    assert_equal(&source, &target);
    let kept = disk::MemoryImage::at(&diverged.join(format!("{}/disk.img", generation(3))));
    assert!(kept.expect("it is there").content() == lost);
}

#[test]
fn the_reason_why_a_disk_cannot_be_served_is_reported() {
    let [mut source, target] = pair(Received);
    let refuses = |node: &TestNode, words: &str| {
        let result =
            node.try_command(VolumeRequest::Serve { generation: generation(2), held: false });
        assert!(result.as_ref().is_err_and(|text| text.contains(words)), "{result:?}");
    };
    refuses(&target, "run `havre volume");
    let portal = source.access().portal;
    source.close();
    source.restart_with(2);
    let _other = TcpListener::bind(portal).expect("it is free again");
    refuses(&source, "<rfs iscsiport=");
    source.disks()[1].state().bytes -= BLOCK;
    refuses(&source, "cut short");
    source.disks()[0].state().blocks.get_mut(&0).expect("a label")[20] ^= 1;
    refuses(&source, "header is damaged");
}

#[test]
fn the_iscsi_port_is_held_in_every_role_and_a_node_without_it_does_not_follow() {
    let [source, mut target] = pair(Received);
    let address_of = |node: &TestNode| ("127.0.0.1", node.settings.iscsi_port);
    let other = TcpListener::bind(address_of(&target)).expect("the module has not started");
    let follow = VolumeRequest::Follow {
        source: havre_core::ids::NodeId(0),
        generation: generation(1),
        quarantine_as: None,
        full: false,
        overwrites: OverwriteRight::Always,
    };
    let words = format!("TCP port {} is in use", target.settings.iscsi_port);
    for request in [VolumeRequest::Prepare, follow] {
        let result = target.try_command(request);
        assert!(result.as_ref().is_err_and(|text| text.contains(&words)), "{result:?}");
    }
    drop(other);
    target.command(VolumeRequest::Prepare);
    assert!(TcpListener::bind(address_of(&target)).is_err());
    target.catch_up(1);
    let mut initiator = std::net::TcpStream::connect(address_of(&target)).expect("it is held");
    assert!(!matches!(io::Read::read(&mut initiator, &mut [0]), Ok(1)), "it is turned away");
    source.close();
    assert!(TcpListener::bind(address_of(&source)).is_err(), "it is held during a switchover");
}

#[test]
fn a_disk_never_overwrites_one_that_was_created_separately() {
    let [_source, mut target] = pair(Received);
    DiskImage::create(disk::open, &target.settings.images[0], SIZES[0]).expect("an image");
    target.follow(1, None);
    target.hear("were created separately");
}

#[test]
fn an_image_that_is_overwritten_in_use_is_noticed_and_not_served() {
    let [_source, mut target] = pair(Received);
    target.catch_up(1);
    let backup = target.disks()[1].state().clone();
    target.catch_up(1);
    *target.disks()[1].state() = backup;
    target.hear("replaced while it was in use");
    assert!(target.try_command(VolumeRequest::Close { clean: true }).is_err());
    let result =
        target.try_command(VolumeRequest::Serve { generation: generation(2), held: false });
    assert!(result.is_err_and(|text| text.contains("from a backup")));
}

#[test]
fn a_disk_that_was_left_out_is_neither_trusted_nor_overwritten() {
    let [mut node, _] = pair(Received);
    node.restart_with(1);
    node.serve(2);
    node.restart_with(2);
    assert!(node.try_command(VolumeRequest::Prepare).is_err_and(|text| text.contains("left out")));
    node.follow(3, None);
    node.hear("diverged");
}
