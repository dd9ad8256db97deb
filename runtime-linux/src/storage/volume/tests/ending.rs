//! Tests that a planned stop saves everything that was written, even unsynced data in open files.
//! Writes after the stop must fail. `syncfs` must save the same data as a stop.

use std::{
    fs::{self, File},
    io::Write as _,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::Path,
};

use havre_core::{
    config::module::{BarrierAcknowledgement, WriteMode},
    effect::VolumeRequest,
};
use havre_harness::need;
use havre_runtime::volume::syncfs_is_barrier;
use rustix::{
    fs::SeekFrom,
    mm::{MapFlags, ProtFlags},
};

use super::{
    Pair, TestVolume, ended,
    faults::SmallDisk,
    pattern,
    room::{fill, served_from},
};
use crate::{
    fuse::{self, FuseSession, Interceptor, MountOptions, Operation, ServedFiles},
    storage::volume::testkit::{Tree, assert_equal, until},
};

const PAGE: usize = 4096;
/// More pages than the kernel writes back in one batch.
const PAGES: usize = 400;

/// Writes every second page, so that each page needs a separate FUSE request.
fn write_pages(path: &Path) -> File {
    let file = File::options().create_new(true).read(true).write(true).open(path).expect("create");
    for page in 0..PAGES {
        let bytes = pattern(PAGE, page as u8);
        file.write_all_at(&bytes, (2 * page * PAGE) as u64).expect("write");
    }
    file
}

/// A file whose pages are mapped into memory and modified. Modifying the pages causes no FUSE
/// request. The kernel may delay writing them back until they are unmapped.
struct Mapped {
    start: *mut u8,
    file: File,
}

impl Mapped {
    const LEN: usize = PAGES * PAGE;

    fn new(path: &Path) -> Self {
        let file = File::options().create_new(true).read(true).write(true).open(path);
        let file = file.expect("create");
        file.set_len(Self::LEN as u64).expect("set_len");
        let (rights, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::SHARED);
        // SAFETY: the mapping is new, and as long as the file.
        let start =
            unsafe { rustix::mm::mmap(std::ptr::null_mut(), Self::LEN, rights, flags, &file, 0) };
        let start = start.expect("mmap").cast::<u8>();
        for page in 0..PAGES {
            // SAFETY: the address is within the mapping, which no other code uses.
            unsafe { start.add(page * PAGE).write(page as u8 | 1) };
        }
        Self { start, file }
    }
}

impl Drop for Mapped {
    fn drop(&mut self) {
        // SAFETY: the mapping is no longer used.
        let _ = unsafe { rustix::mm::munmap(self.start.cast(), Self::LEN) };
    }
}

#[test]
fn a_stop_takes_what_was_written_to_files_that_are_still_open() {
    need::root();
    for mode in [WriteMode::Back, WriteMode::Through] {
        let mut pair = Pair::running(BarrierAcknowledgement::Received, mode);
        let written = write_pages(&pair.source.path("written"));
        // Unmap only after the stop, because unmapping would wait for this process's own mount.
        let mapped = Mapped::new(&pair.source.path("mapped"));
        pair.source.ask_ok(VolumeRequest::Close { clean: true });
        pair.target.ask_ok(VolumeRequest::Close { clean: false });
        let (content, map) = (pair.source.path("written"), pair.source.path("mapped"));
        let (content, map) = (fs::read(content).expect("there"), fs::read(map).expect("there"));
        let is_there = |page: &usize| {
            content.get(2 * page * PAGE..(2 * page + 1) * PAGE) == Some(&pattern(PAGE, *page as u8))
        };
        assert_eq!((0..PAGES).filter(is_there).count(), PAGES, "written pages, {mode:?}");
        let is_there = |page: &usize| map.get(page * PAGE) == Some(&(*page as u8 | 1));
        assert_eq!((0..PAGES).filter(is_there).count(), PAGES, "mapped pages, {mode:?}");
        assert_equal(&Tree::read(&pair.source.dir), &Tree::read(&pair.target.dir));
        written.write_at(b"late", 0).expect_err("a write after the stop fails");
        drop(mapped);
    }
}

#[test]
fn syncfs_saves_what_was_written_to_files_that_are_still_open() {
    need::root();
    need::that(syncfs_is_barrier(), "Linux 6.18 or newer, with loop devices");
    for mode in [WriteMode::Back, WriteMode::Through] {
        let pair = Pair::running(BarrierAcknowledgement::Durable, mode);
        let mut written = write_pages(&pair.source.path("written"));
        // The kernel writes back some data automatically before it sends the `syncfs` request.
        // Write more than that amount.
        written.write_all(&pattern(48 << 20, 3)).expect("write");
        let mapped = Mapped::new(&pair.source.path("mapped"));
        let times =
            |file: &File| file.metadata().map(|it| (it.accessed().ok(), it.modified().ok()));
        let before = times(&written).expect("stat");
        rustix::fs::syncfs(&written).expect("syncfs");
        assert_eq!(times(&written).expect("stat"), before);
        for name in ["written", "mapped"] {
            let copy = fs::read(pair.target.path(name)).expect("there");
            assert!(copy == fs::read(pair.source.path(name)).expect("there"), "{name}, {mode:?}");
        }
        drop((mapped, written));
        pair.assert_equal_at_the_end();
    }
}

#[test]
fn a_search_for_holes_finds_what_a_mapping_has_written() {
    need::root();
    let pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    for (to, expected) in [(SeekFrom::Data(0), 0), (SeekFrom::Hole(0), Mapped::LEN as u64)] {
        let mapped = Mapped::new(&pair.source.path(&expected.to_string()));
        assert_ne!(mapped.file.metadata().expect("stat").blocks(), 0);
        assert_eq!(rustix::fs::seek(&mapped.file, to), Ok(expected));
        mapped.file.write_all_at(b"far", 1 << 30).expect("write");
        assert_eq!(rustix::fs::seek(&mapped.file, SeekFrom::Data(1 << 29)), Ok(1 << 30));
    }
}

#[test]
fn what_a_mapping_writes_on_a_full_disk_is_kept_until_there_is_room() {
    need::root();
    let disk = SmallDisk::new(16 << 20);
    let pair = served_from(&disk);
    let (path, filler) = (pair.source.path("mapped"), fill(&disk, 100_000));
    let mapped = Mapped::new(&path);
    let mut content = vec![0; Mapped::LEN];
    (0..PAGES).for_each(|page| content[page * PAGE] = page as u8 | 1);
    for _ in 0..3 {
        assert_eq!(rustix::fs::fsync(&mapped.file), Err(rustix::io::Errno::NOSPC));
    }
    drop(mapped);
    let file = File::options().write(true).open(&path).expect("open");
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).expect("fadvise");
    assert!(fs::read(&path).expect("read") == content, "the data have vanished");
    assert_eq!(rustix::fs::seek(&file, SeekFrom::Hole(0)), Ok(Mapped::LEN as u64));

    // Later changes win over the data that wait.
    content.truncate(300 * PAGE + 7);
    file.set_len(content.len() as u64).expect("truncate");
    filler.set_len(0).expect("truncate");
    content[200 * PAGE] = 0;
    until("room", || file.write_all_at(&[0], 200 * PAGE as u64).is_ok());
    file.sync_all().expect("it waits for the repeated writes");
    assert!(fs::read(pair.target.path("mapped")).expect("read") == content);
    drop(file);
    pair.assert_equal_at_the_end();
}

#[test]
fn the_refused_pages_outlive_the_daemon_unless_they_were_replaced() {
    super::descriptor_store::with_store(|socket| {
        let (disk, contract) = (SmallDisk::new(16 << 20), BarrierAcknowledgement::Durable);
        let mut pair = Pair::new(contract, WriteMode::Back);
        let listen = pair.source.settings.listen;
        pair.source = TestVolume::new(disk.mount.clone(), contract, WriteMode::Back, listen);
        pair.source.settings.descriptor_store = Some(socket);
        pair.source.boot();
        pair.serve();
        let (path, filler) = (pair.source.path("mapped"), fill(&disk, 100_000));
        Mapped::new(&path).file.sync_all().expect_err("the disk is full");
        let file = File::options().write(true).open(&path).expect("open");
        for pages in [300, 200] {
            file.set_len((pages - 1) * PAGE as u64 + 7).expect("truncate");
            file.set_len(Mapped::LEN as u64).expect("extend");
            pair.source.running.take().expect("it runs").0.die();
            pair.source.boot();
            pair.generation += 1;
            pair.serve();
            file.sync_all().expect_err("the disk is still full");
        }
        filler.set_len(0).expect("truncate");
        until("room", || file.sync_all().is_ok());
        drop((file, filler));
        pair.source.ask_ok(VolumeRequest::Close { clean: true });
        assert_eq!(fs::read(&path).expect("read").iter().filter(|it| **it != 0).count(), 200);
    });
}

#[test]
fn a_stop_writes_the_mapped_pages_that_a_full_disk_had_refused() {
    need::root();
    let disk = SmallDisk::new(16 << 20);
    let mut pair = served_from(&disk);
    let filler = fill(&disk, 100_000);
    Mapped::new(&pair.source.path("mapped")).file.sync_all().expect_err("the disk is full");
    filler.set_len(0).and_then(|()| filler.sync_all()).expect("truncate");
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    let content = fs::read(pair.target.path("mapped")).expect("read");
    assert_eq!(content.iter().filter(|byte| **byte != 0).count(), PAGES);
}

#[test]
fn a_target_with_room_gets_the_refused_pages_and_a_resync_in_either_direction_ends_equal() {
    need::root();
    for takes_over in [true, false] {
        let disk = SmallDisk::new(16 << 20);
        let mut pair = served_from(&disk);
        drop(fill(&disk, 100_000));
        Mapped::new(&pair.source.path("mapped")).file.sync_all().expect_err("the disk is full");
        pair.source.ask_ok(VolumeRequest::Close { clean: true });
        pair.target.ask_ok(VolumeRequest::Close { clean: false });
        let content = fs::read(pair.target.path("mapped")).expect("read");
        assert_eq!(content.iter().filter(|byte| **byte != 0).count(), PAGES);
        if takes_over {
            pair.swap_roles();
        }
        pair.serve();
        fs::remove_file(pair.source.path("filler")).expect("unlink");
        pair.admit(false);
        pair.follow();
        pair.in_sync();
        pair.assert_equal_at_the_end();
    }
}

#[test]
fn no_sync_acknowledges_the_pages_that_are_left_to_the_peer() {
    struct AtOnce;
    impl Interceptor for AtOnce {
        fn submit(&mut self, files: &mut ServedFiles, operation: Operation) {
            let applied = files.apply(operation);
            files.reply(applied);
        }
        fn closed(&mut self, _: havre_core::replication::record::FileId) {}
    }
    fn serve<T: Send>(session: &mut FuseSession, call: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let application = scope.spawn(call);
            while !application.is_finished() || session.is_retrying() {
                let _ = session.turn(&mut AtOnce);
                std::thread::yield_now();
            }
            application.join().expect("no panic")
        })
    }
    need::root();
    let disk = SmallDisk::new(16 << 20);
    drop(fill(&disk, 100_000));
    let options = MountOptions::new(0, WriteMode::Back);
    let mut session = FuseSession::mount(&disk.mount, options).expect("mount");
    let file = serve(&mut session, || {
        let mapped = Mapped::new(&disk.mount.join("mapped"));
        // Unmapping dirty pages would hold this process's memory lock, which the server needs.
        mapped.file.sync_data().expect_err("the disk is full");
        mapped.file.try_clone().expect("dup")
    });
    // The kernel reports a failed write-back by itself, but only once.
    let is_acknowledged = || (0..3).any(|_| file.sync_data().is_ok());
    let before = serve(&mut session, is_acknowledged);
    drop(session.end_writing());
    session.leave_unwritten_to_peer();
    let after = serve(&mut session, is_acknowledged);
    fuse::unmount(&disk.mount).expect("unmount");
    assert_eq!((before, after, session.unwritten_bytes()), (false, false, 0));
}

#[test]
fn a_target_without_room_for_the_refused_pages_still_takes_over() {
    need::root();
    let [disk, other] = [16 << 20, 17 << 20].map(SmallDisk::new);
    let mut pair = served_from(&disk);
    let (contract, peer) = (BarrierAcknowledgement::Durable, pair.target.settings.peer);
    pair.target = TestVolume::new(other.mount.clone(), contract, WriteMode::Back, peer);
    pair.standalone();
    pair.admit(true);
    pair.follow();
    pair.in_sync();
    drop(fill(&disk, 100_000));
    Mapped::new(&pair.source.path("mapped")).file.sync_all().expect_err("the disk is full");
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.target.ask_ok(VolumeRequest::Settle);
}

#[test]
fn what_a_process_writes_during_a_stop_is_kept_or_refused() {
    const RECORD: usize = 512;
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    let path = pair.source.path("log");
    let mut log = File::create(&path).expect("create");
    let writer = std::thread::spawn(move || {
        let mut count = 0;
        while log.write_all(&[count as u8; RECORD]).is_ok() {
            count += 1;
        }
        count
    });
    until("the first records", || fs::metadata(&path).is_ok_and(|log| log.len() > 0));
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    let count: usize = ended(writer);
    let log = fs::read(&path).expect("there");
    assert!(log.len() >= count * RECORD, "{} bytes of {count} records", log.len());
    let differs = log.chunks(RECORD).take(count).enumerate().find(|(number, record)| {
        let expected = [*number as u8; RECORD];
        **record != expected
    });
    assert_eq!(differs.map(|(number, _)| number), None, "of {count} records");
}

#[test]
fn a_source_that_lost_its_target_saves_writes_beyond_its_send_window_on_stop() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    pair.target.crash();
    pair.source.wait_lost();
    let path = pair.source.path("big");
    let content = pattern(32 << 20, 5);
    let written = content.clone();
    // The kernel may throttle the writer until the mount has accepted some data.
    let writer = std::thread::spawn(move || fs::write(path, written));
    std::thread::sleep(std::time::Duration::from_millis(300));
    pair.source.ask(VolumeRequest::Close { clean: true });
    let result = ended(writer);
    assert_eq!(crate::fuse::mounted_at(&pair.source.dir).expect("the mount table"), None);
    let kept = fs::read(pair.source.path("big")).expect("there");
    assert!(result.is_err() || kept == content, "{} bytes are kept", kept.len());
}
