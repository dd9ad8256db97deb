//! Tests which calls wait for the other node. The barriers listed in the manual, such as `fsync`,
//! must wait. Other calls must not.

use std::{
    fs::{File, OpenOptions},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    thread,
    time::Duration,
};

use havre_core::config::module::{BarrierAcknowledgement, WriteMode};
use havre_harness::need;
use havre_runtime::volume::syncfs_is_barrier;
use rustix::mm::{MapFlags, MsyncFlags, ProtFlags};

use super::Pair;

type Act = fn(&Path);

fn write(path: &Path, flags: i32) -> File {
    let mut file =
        OpenOptions::new().read(true).write(true).custom_flags(flags).open(path).expect("open");
    file.write_all(b"new").expect("write");
    file
}

fn map_and_sync(path: &Path) {
    const LEN: usize = 4096;
    let file = write(path, 0);
    file.set_len(LEN as u64).expect("set_len");
    let (rights, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::SHARED);
    // SAFETY: the mapping is new and as long as the file. Only this thread writes to it, within its
    // bounds, and it is unmapped at the end of the block.
    unsafe {
        let start = rustix::mm::mmap(std::ptr::null_mut(), LEN, rights, flags, &file, 0);
        let start = start.expect("mmap");
        start.cast::<u8>().write(7);
        rustix::mm::msync(start, LEN, MsyncFlags::SYNC).expect("msync");
        rustix::mm::munmap(start, LEN).expect("munmap");
    }
}

const BARRIERS: [(&str, Act); 7] = [
    ("fsync", |path| write(path, 0).sync_all().expect("fsync")),
    ("fdatasync", |path| write(path, 0).sync_data().expect("fdatasync")),
    ("O_SYNC", |path| drop(write(path, libc::O_SYNC))),
    ("O_DSYNC", |path| drop(write(path, libc::O_DSYNC))),
    ("msync", map_and_sync),
    ("syncfs", |path| rustix::fs::syncfs(write(path, 0)).expect("syncfs")),
    ("fsync of a directory", |path| {
        File::create(path.with_extension("new")).expect("create");
        let directory = path.parent().expect("it is in one");
        File::open(directory).expect("open").sync_all().expect("fsync");
    }),
];

const OTHERS: [(&str, Act); 2] = [
    ("write and close", |path| drop(write(path, 0))),
    ("sync_file_range", |path| {
        let file = write(path, 0);
        crate::fuse::pieces::start_writing(&file, 0..3);
    }),
];

#[test]
fn what_the_guide_calls_a_barrier_waits_for_the_other_node() {
    need::root();
    for mode in [WriteMode::Back, WriteMode::Through] {
        let mut pair = Pair::running(BarrierAcknowledgement::Received, mode);
        let acts: Vec<_> = BARRIERS.iter().chain(&OTHERS).collect();
        let path = |name: &str| pair.source.path(name);
        acts.iter().for_each(|(name, _)| drop(File::create(path(name)).expect("create")));
        File::open(&pair.source.dir).expect("open").sync_all().expect("fsync");
        let under_way = |acts: &'static [(&str, Act)]| -> Vec<_> {
            let begin = |(name, act): &'static (&str, Act)| {
                let path = pair.source.path(name);
                (*name, thread::spawn(move || act(&path)))
            };
            acts.iter().map(begin).collect()
        };
        pair.target.running = None;
        // With `Through`, every write waits until the target has received it.
        let others = if mode == WriteMode::Back { under_way(&OTHERS) } else { Vec::new() };
        for (_, thread) in others {
            thread.join().expect("it does not wait for the other node");
        }
        let barriers = under_way(&BARRIERS);
        thread::sleep(Duration::from_millis(300));
        let promised = |(name, _): &&(&str, _)| *name != "syncfs" || syncfs_is_barrier();
        for (name, thread) in barriers.iter().filter(promised) {
            assert!(!thread.is_finished(), "{name} did not wait for the other node");
        }
        pair.source.wait_lost();
        pair.standalone();
        for (name, thread) in barriers {
            assert!(thread.join().is_ok(), "{name} completes once the source is standalone");
        }
    }
}
