//! Tests that the cost of a resync depends on the amount of data on the disks, and not on their
//! size.

use std::{
    io::{Read as _, Write as _},
    net::{Shutdown, TcpStream},
};

use havre_core::replication::{
    source::ENUMERATE_MAX,
    stream::{PREFIX_BYTES, STREAM_PROTOCOL_HOLES, STREAM_PROTOCOL_OLDEST},
};

use super::*;

const HUGE: u64 = 4 << 40;

fn stopped_image(node: &TestNode, disk: usize) -> DiskImage {
    node.close();
    DiskImage::open(disk::open, &node.settings.images[disk]).expect("an image")
}

/// Writes directly to the image, bypassing the data path, so that no region is marked as dirty.
fn plant(node: &TestNode, disk: usize, regions: impl IntoIterator<Item = u64>) {
    for region in regions {
        let offset = HEADER_BYTES + region * REGION_BYTES + BLOCK;
        node.disks()[disk].state().blocks.insert(offset, blocks_of(region + 1, 1));
    }
}

/// Routes the target's next connection through a relay. The relay changes the protocol version in
/// the target's `Hello` message.
fn pretend_protocol(target: &mut TestNode, protocol: u16) {
    let relay = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = relay.local_addr().expect("it is bound");
    let source = std::mem::replace(&mut target.settings.link.peer, address);
    target.restart_with(2);
    thread::spawn(move || -> io::Result<()> {
        let (near, far) = (relay.accept()?.0, TcpStream::connect(source)?);
        // The header begins with the kind of the message and the version, one byte each.
        let mut hello = [0; PREFIX_BYTES + 2];
        (&near).read_exact(&mut hello)?;
        hello[PREFIX_BYTES + 1] = protocol as u8;
        (&far).write_all(&hello)?;
        let pass = |mut from: &TcpStream, mut to: &TcpStream| {
            let _ = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
            to.shutdown(Shutdown::Both)
        };
        thread::scope(|scope| {
            scope.spawn(|| pass(&near, &far));
            pass(&far, &near)
        })
    });
}

#[test]
fn a_full_resync_skips_only_what_is_a_hole_on_both_nodes() {
    let [source, mut target] = pair(Received);
    stopped_image(&source, 0).enlarge(HUGE).expect("it grows");
    plant(&source, 0, [0, 77_777, HUGE / REGION_BYTES - 1]);
    source.serve(1);
    assert_eq!(target.catch_up(1), 3 * PIECE_BYTES as u64);
    assert!([&source, &target].iter().all(|node| node.disks()[0].state().probes < 1_000));
    assert_equal(&source, &target);
    // Together the two nodes have more regions with data than one reply can list.
    let many = 0..ENUMERATE_MAX as u64 + 9;
    plant(&target, 0, many.map(|n| 500 * n + 1));
    plant(&target, 1, [15]);
    plant(&source, 0, [2, 500 * 1020, 500 * 1030, 900_000]);
    source.serve(2);
    source.command(VolumeRequest::Admit { peer: havre_core::ids::NodeId(1), full: true });
    assert_eq!(target.catch_up(2), 4 * PIECE_BYTES as u64);
    assert_equal(&source, &target);
}

#[test]
fn an_older_target_gets_a_whole_copy_too() {
    for protocol in STREAM_PROTOCOL_OLDEST..STREAM_PROTOCOL_HOLES {
        let [source, mut target] = pair(Received);
        plant(&source, 1, [3, 15]);
        pretend_protocol(&mut target, protocol);
        assert_eq!(target.catch_up(1), 2 * PIECE_BYTES as u64);
        assert_equal(&source, &target);
    }
}

#[test]
fn an_initial_sync_knows_its_whole_size_from_the_start() {
    for protocol in [STREAM_PROTOCOL_OLDEST, STREAM_PROTOCOL_HOLES] {
        let [mut source, mut target] = pair(Received);
        stopped_image(&source, 1).enlarge(1 << 40).expect("it grows");
        plant(&source, 1, (0..2 * ENUMERATE_MAX as u64).map(|n| 100 * n));
        source.settings.rfs.resync_bytes_per_second_max = Some(10 << 20);
        source.restart_with(2);
        source.serve(1);
        pretend_protocol(&mut target, protocol);
        target.follow(1, None);
        let mut events = std::iter::repeat_with(|| target.hear("Progress"));
        let progress = events.find_map(|event| match event {
            VolumeEvent::Progress(progress) if progress.bytes_done > 1 << 28 => Some(progress),
            _ => None,
        });
        assert!(progress.is_some_and(|reported| reported.bytes_total.abs_diff(1 << 40) < 1 << 30));
    }
}
