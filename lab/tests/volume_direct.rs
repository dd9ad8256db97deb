//! Tests direct writes (`O_DIRECT`) on a replicated directory. Direct writes bypass the kernel's
//! page cache. The tests cover both serial and parallel direct writes.

use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};

use havre_core::config::module::DirectWrites;
use havre_harness::need;
use havre_lab::bench::aio::{self, AlignedBlock, BLOCK, WriteRhythm};

use havre_core::config::module::{BarrierAcknowledgement, WriteMode};
use havre_linux::storage::volume::testkit::pair::*;
use std::{
    fs::{self, File, OpenOptions},
    os::unix::fs::FileExt as _,
    time::Duration,
};

type Write = fn(File);

fn running(direct: DirectWrites) -> Pair {
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    pair.source.settings.rfs.directories[0].direct = direct;
    pair.source.boot();
    pair.serve();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    write_synced(&pair.source.path("f"), &pattern(64 * BLOCK, 1));
    pair
}

fn open(pair: &Pair, flags: i32) -> File {
    let mut options = OpenOptions::new();
    options
        .write(true)
        .custom_flags(libc::O_DIRECT | flags)
        .open(pair.source.path("f"))
        .expect("open")
}

#[test]
fn a_direct_write_with_o_dsync_waits_for_the_other_node_however_it_is_made() {
    need::root();
    let writes: [(&str, Write); 2] = [
        ("pwrite", |file| file.write_all_at(AlignedBlock::new(7).block(), 0).expect("write")),
        ("io_submit", |file| {
            aio::write(&file, 1, WriteRhythm::Steady, Duration::from_millis(20), || 0)
                .expect("write");
        }),
    ];
    for direct in [DirectWrites::Serial, DirectWrites::Parallel] {
        for (name, write) in writes {
            let mut pair = running(direct);
            let file = open(&pair, libc::O_DSYNC);
            pair.target.crash();
            pair.source.wait_lost();
            let writer = std::thread::spawn(move || write(file));
            std::thread::sleep(Duration::from_millis(300));
            assert!(!writer.is_finished(), "{name} did not wait for the other node: {direct:?}");
            pair.standalone();
            ended(writer);
        }
    }
}

#[test]
fn parallel_writers_do_not_wait_for_each_other() {
    need::root();
    let mut pair = running(DirectWrites::Parallel);
    let (synced, other) = (open(&pair, libc::O_DSYNC), open(&pair, 0));
    pair.target.crash();
    pair.source.wait_lost();
    let write = |file: File, block: usize| {
        std::thread::spawn(move || {
            file.write_all_at(AlignedBlock::new(7).block(), (block * BLOCK) as u64).expect("write")
        })
    };
    let waiting = write(synced, 0);
    std::thread::sleep(Duration::from_millis(100));
    ended(write(other, 1));
    assert!(!waiting.is_finished());
    pair.standalone();
    ended(waiting);
}

#[test]
fn a_parallel_write_is_seen_by_readers_and_in_the_files_time_and_on_the_other_node() {
    need::root();
    let pair = running(DirectWrites::Parallel);
    let path = pair.source.path("f");
    let long_ago = std::time::UNIX_EPOCH + Duration::from_secs(1_000);
    File::open(&path).expect("open").set_modified(long_ago).expect("futimens");
    assert!(fs::read(&path).expect("read") == pattern(64 * BLOCK, 1));
    let file = open(&pair, 0);
    std::thread::scope(|scope| {
        for block in 0..80 {
            let (file, bytes) = (&file, AlignedBlock::new(block));
            let offset = u64::from(block) * BLOCK as u64;
            scope.spawn(move || file.write_all_at(bytes.block(), offset).expect("write"));
        }
    });
    let expected = Vec::from_iter((0..80).flat_map(|block| [block; BLOCK]));
    assert!(fs::read(&path).expect("read") == expected, "the cache has old bytes");
    assert!(file.metadata().expect("stat").mtime() > 1_000);
    drop(file);
    pair.assert_equal_at_the_end();
}
