//! Tests that a FUSE mount survives a crash of the daemon that serves it. A separate process, the
//! descriptor store, keeps the mount open until a new daemon resumes it. Applications must see only
//! a pause, with no error and no lost data.

use std::{
    fs,
    io::{Read, Seek, SeekFrom, Write},
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use havre_linux::storage::descriptor_store::DescriptorStoreClient;
use rustix::fs::{CWD, RenameFlags};

use crate::{
    fs_support::{ServedDirectory, assert_same_trees, pair, temporary, wait_for},
    need,
};

const CRASHES: u32 = 5;
/// The minimum number of steps that each application completes between two crashes.
const STEPS: u64 = 3;

/// Appends numbered blocks to a file. After each block it syncs the file and reads an earlier block
/// back. Returns the number of blocks.
fn write_blocks(top: &Path, stop: &AtomicBool, done: &AtomicU64) -> u64 {
    let mut file = fs::OpenOptions::new()
        .create_new(true)
        .read(true)
        .write(true)
        .open(top.join("blocks"))
        .expect("create");
    let mut count = 0u64;
    while !stop.load(Ordering::Relaxed) {
        let block = [(count % 251) as u8; 4096];
        file.seek(SeekFrom::Start(count * 4096)).expect("seek");
        file.write_all(&block).expect("write");
        file.sync_data().expect("sync");
        let mut back = [0; 4096];
        file.seek(SeekFrom::Start(count / 2 * 4096)).expect("seek");
        file.read_exact(&mut back).expect("read");
        assert_eq!(back, [(count / 2 % 251) as u8; 4096], "block {}", count / 2);
        count += 1;
        done.store(count, Ordering::Relaxed);
    }
    count
}

/// Creates, links, renames and removes names. If a restart repeats or loses an operation, a later
/// step fails. Returns the number of rounds.
fn change_names(top: &Path, stop: &AtomicBool, done: &AtomicU64) -> u64 {
    let mut round = 0;
    let directory = top.join("names");
    fs::create_dir(&directory).expect("mkdir");
    fs::write(directory.join("left"), "left 0").expect("write");
    fs::write(directory.join("right"), "right 0").expect("write");
    while !stop.load(Ordering::Relaxed) {
        round += 1;
        let at = |name: &str| directory.join(format!("{name}-{round}"));
        fs::create_dir(at("d")).expect("mkdir");
        fs::OpenOptions::new()
            .create_new(true)
            .write(true)
            .open(at("d").join("f"))
            .expect("create")
            .write_all(b"content")
            .expect("write");
        fs::hard_link(at("d").join("f"), at("l")).expect("link");
        std::os::unix::fs::symlink("l", at("s")).expect("symlink");
        fs::rename(at("d").join("f"), at("r")).expect("rename");
        fs::remove_dir(at("d")).expect("rmdir");
        assert_eq!(fs::read(at("r")).expect("read"), b"content");
        fs::remove_file(at("r")).expect("unlink");
        fs::remove_file(at("s")).expect("unlink");
        fs::remove_file(at("l")).expect("unlink");
        let (left, right) = (directory.join("left"), directory.join("right"));
        rustix::fs::renameat_with(CWD, &left, CWD, &right, RenameFlags::EXCHANGE)
            .expect("exchange");
        let expected = if round % 2 == 1 { "right 0" } else { "left 0" };
        assert_eq!(fs::read_to_string(&left).expect("read"), expected, "round {round}");
        done.store(round, Ordering::Relaxed);
    }
    round
}

/// Writes to open files that have been unlinked, and reads the data back.
fn use_unlinked_files(top: &Path, stop: &AtomicBool, done: &AtomicU64) -> u64 {
    let mut round = 0u64;
    while !stop.load(Ordering::Relaxed) {
        let path = top.join(format!("gone-{round}"));
        let mut file = fs::OpenOptions::new()
            .create_new(true)
            .read(true)
            .write(true)
            .open(&path)
            .expect("create");
        file.write_all(&[round as u8; 5000]).expect("write");
        fs::remove_file(&path).expect("unlink");
        for _ in 0..20 {
            file.write_all(&[round as u8; 5000]).expect("write");
            file.sync_data().expect("sync");
            thread::sleep(Duration::from_millis(1));
        }
        let mut back = Vec::new();
        file.seek(SeekFrom::Start(0)).expect("seek");
        file.read_to_end(&mut back).expect("read");
        assert_eq!(back, [round as u8; 105_000], "round {round}");
        round += 1;
        done.store(round, Ordering::Relaxed);
    }
    round
}

/// Keeps sending a harmless signal to every thread of this process. Some of the signals interrupt a
/// thread whose FUSE request is unanswered, because the daemon read the request and was then
/// killed.
fn send_signals(stop: &AtomicBool) {
    extern "C" fn nothing(_: libc::c_int) {}
    let nothing: extern "C" fn(libc::c_int) = nothing;
    // SAFETY: the handler does nothing, so it is async-signal-safe.
    unsafe { libc::signal(libc::SIGUSR1, nothing as libc::sighandler_t) };
    while !stop.load(Ordering::Relaxed) {
        for thread in fs::read_dir("/proc/self/task").expect("the list of threads") {
            let name = thread.expect("an entry").file_name();
            let number: i32 = name.to_string_lossy().parse().expect("a number");
            // SAFETY: `tgkill` takes no pointers. If the thread has exited, the call only fails.
            unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), number, libc::SIGUSR1) };
        }
        thread::sleep(Duration::from_millis(5));
    }
}

#[track_caller]
fn survive(mode: &str) {
    need::root();
    let top = temporary();
    let (mounted, plain) = pair(top.path()).expect("fresh directories");
    let socket = top.path().join("holder");
    let served = ServedDirectory::start_held(&mounted, mode, &socket);
    let stop = AtomicBool::new(false);
    let done: [AtomicU64; 3] = Default::default();
    let (blocks, rounds) = thread::scope(|scope| {
        let blocks = scope.spawn(|| write_blocks(&mounted, &stop, &done[0]));
        let names = scope.spawn(|| change_names(&mounted, &stop, &done[1]));
        let nameless = scope.spawn(|| use_unlinked_files(&mounted, &stop, &done[2]));
        scope.spawn(|| send_signals(&stop));
        let wait_for_progress = || {
            let before = done.each_ref().map(|count| count.load(Ordering::Relaxed));
            let failed = || [&blocks, &names, &nameless].iter().any(|each| each.is_finished());
            wait_for("every application's progress", || {
                let now = done.each_ref().map(|count| count.load(Ordering::Relaxed));
                failed() || (0..3).all(|index| now[index] >= before[index] + STEPS)
            });
        };
        for _ in 0..CRASHES {
            wait_for_progress();
            served.crash();
        }
        wait_for_progress();
        stop.store(true, Ordering::Relaxed);
        let joined = (blocks.join(), names.join(), nameless.join());
        let ok = "no application saw an error";
        joined.2.expect(ok);
        (joined.0.expect(ok), joined.1.expect(ok))
    });
    let client = DescriptorStoreClient::connect(&socket).expect("the descriptor store runs");
    let kept = client.fetch(&mounted).expect("fetch").expect("the mount is held");
    assert!(
        kept.orphans.len() <= 2,
        "the descriptors of closed, unlinked files must be released: {}",
        kept.orphans.len()
    );
    drop(kept);
    drop(served);
    // Build the expected tree in the plain directory.
    let data: Vec<u8> = (0..blocks).flat_map(|block| [(block % 251) as u8; 4096]).collect();
    fs::write(plain.join("blocks"), data).expect("write");
    fs::create_dir(plain.join("names")).expect("mkdir");
    let (left, right) = if rounds % 2 == 1 { ("right", "left") } else { ("left", "right") };
    fs::write(plain.join("names").join(left), "left 0").expect("write");
    fs::write(plain.join("names").join(right), "right 0").expect("write");
    assert_same_trees(&mounted, &plain);
}

#[test]
fn applications_see_no_error_when_the_daemon_is_killed_with_write_back() {
    survive("back");
}

#[test]
fn applications_see_no_error_when_the_daemon_is_killed_on_an_inherited_mount() {
    survive("inherited-back");
}

#[test]
fn applications_see_no_error_when_the_daemon_is_killed_with_write_through() {
    survive("through");
}

#[test]
fn applications_see_no_error_when_the_daemon_is_killed_with_parallel_direct_writes() {
    survive("parallel-back");
}

#[test]
fn a_daemon_that_is_killed_while_it_collects_the_cache_makes_way_for_the_next() {
    need::root();
    let top = temporary();
    let (mounted, _) = pair(top.path()).expect("fresh directories");
    let served =
        ServedDirectory::start_held(&mounted, "ending-inherited-back", &top.path().join("holder"));
    let mut file = fs::File::create(mounted.join("open")).expect("create");
    file.write_all(b"cached").expect("write");
    let command = mounted.with_file_name("end");
    fs::write(&command, "").expect("write");
    wait_for("the collector's write", || {
        !command.exists() && !command.with_extension("taken").exists()
    });
    served.crash();
    file.sync_all().expect("the next server answers");
    drop((file, served));
    assert_eq!(fs::read(mounted.join("open")).expect("read"), b"cached");
}

/// Issues every kind of request that changes file names. Returns two files that are still open.
/// Each of them had two names and has lost both.
fn lose_names(directory: &Path) -> std::io::Result<Vec<fs::File>> {
    let at = |name: &str| directory.join(name);
    fs::create_dir(directory)?;
    std::os::unix::fs::symlink("nowhere", at("link"))?;
    let mut open = Vec::new();
    for name in ["removed", "replaced"] {
        open.push(fs::File::create_new(at(name))?);
        fs::hard_link(at(name), at(&format!("{name} too")))?;
    }
    fs::rename(at("link"), at("replaced"))?;
    rustix::fs::renameat_with(CWD, at("removed"), CWD, at("replaced"), RenameFlags::EXCHANGE)?;
    for name in ["replaced", "removed", "removed too", "replaced too"] {
        fs::remove_file(at(name))?;
    }
    fs::remove_dir(directory)?;
    Ok(open)
}

#[test]
fn a_listing_that_ends_on_a_new_daemon_does_not_empty_the_next_listing() {
    need::root();
    let top = temporary();
    let (mounted, _) = pair(top.path()).expect("fresh directories");
    let served = ServedDirectory::start_held(&mounted, "back", &top.path().join("holder"));
    let directory = mounted.join("d");
    fs::create_dir(&directory).and_then(|()| fs::write(directory.join("a"), "")).expect("a file");
    let mut listing = fs::read_dir(&directory).expect("a directory");
    assert!(listing.next().is_some());
    served.crash();
    assert!(listing.next().is_none());
    // A change makes the kernel drop its cached listing.
    fs::write(directory.join("b"), "").expect("a file");
    assert_eq!(fs::read_dir(&directory).expect("a directory").count(), 2);
}

#[test]
fn a_resent_request_for_an_extended_attribute_has_its_usual_result() {
    use rustix::{
        fs::{XattrFlags, removexattr, setxattr},
        io::Errno,
    };
    need::root();
    need::programs(&["strace"]);
    let top = temporary();
    let (mounted, _) = pair(top.path()).expect("fresh directories");
    let served = ServedDirectory::start_held(&mounted, "back", &top.path().join("holder"));
    let file = mounted.join("f");
    fs::write(&file, "").expect("a file");
    let crashes = (1..).take_while(|nth| {
        let mut results = Vec::new();
        let crashed = served.crash_before("writev", *nth, || {
            let set = |flags| setxattr(&file, "user.a", b"1", flags);
            results.extend([
                set(XattrFlags::REPLACE),
                set(XattrFlags::CREATE),
                set(XattrFlags::CREATE),
            ]);
            results.extend([removexattr(&file, "user.a"), removexattr(&file, "user.a")]);
        });
        let (missing, exists) = (Err(Errno::NODATA), Err(Errno::EXIST));
        assert_eq!(results, [missing, Ok(()), exists, Ok(()), missing], "reply {nth}");
        crashed
    });
    assert!(crashes.count() >= 5);
}

#[test]
fn the_daemon_may_be_killed_before_each_write_to_its_table_and_each_reply() {
    need::root();
    need::programs(&["strace"]);
    let top = temporary();
    let (mounted, _) = pair(top.path()).expect("fresh directories");
    let served = ServedDirectory::start_held(&mounted, "back", &top.path().join("holder"));
    let mut errors = Vec::new();
    for call in ["pwrite64", "writev"] {
        let crashes = (1..).take_while(|nth| {
            let mut open = Ok(Vec::new());
            let work = || open = lose_names(&mounted.join(format!("{call} {nth}")));
            let crashed = served.crash_before(call, *nth, work);
            // Crash the server once more, to test the table that it keeps for its successor. Only a
            // new server would notice a missing entry, because the running server has the files
            // open.
            served.crash();
            let used = open.and_then(|open| open.iter().try_for_each(|file| file.set_len(1)));
            errors.extend(used.err().map(|error| format!("{call} {nth}: {error}")));
            crashed
        });
        assert!(crashes.count() > 10, "the server uses {call}");
    }
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
fn an_old_descriptor_never_reaches_a_new_file_with_the_same_inode_number() {
    use std::os::unix::fs::{FileExt as _, MetadataExt as _};
    need::root();
    let (top, disk) = (temporary(), crate::fs_operations::SmallDisk::new(64 << 20, "0"));
    let (mounted, _) = pair(&disk.mount).expect("fresh directories");
    let beneath = fs::File::open(&mounted).expect("a directory");
    let served = ServedDirectory::start_held(&mounted, "through", &top.path().join("holder"));
    let at = |kind: &str, number: u32| mounted.join(format!("{kind}{number}"));
    let old = Vec::from_iter((0..40).map(|it| fs::File::create_new(at("old", it)).expect("new")));
    let inodes = Vec::from_iter(old.iter().map(|it| it.metadata().expect("it exists").ino()));
    // The new daemon has no descriptors of the files, so their inode numbers become free.
    served.crash();
    std::thread::sleep(std::time::Duration::from_millis(20));
    for number in 0..40 {
        let flags = rustix::fs::AtFlags::empty();
        rustix::fs::unlinkat(&beneath, format!("old{number}"), flags).expect("it exists");
    }
    for number in 0..40 {
        fs::write(at("file", number), "new").expect("a file");
        fs::create_dir(at("directory", number)).expect("a directory");
        fs::write(at("directory", number).join("inner"), "new").expect("it is usable");
    }
    let reuses = |it| inodes.contains(&fs::metadata(at("file", it)).expect("it exists").ino());
    assert!((0..40).any(reuses), "ext4 reuses inode numbers");
    for _ in 0..2 {
        assert!(old.iter().all(|file| file.write_at(b"old", 0).is_err()));
        served.crash();
        for number in 0..40 {
            let file = fs::File::options().append(true).open(at("file", number));
            file.and_then(|file| file.write_at(b"new", 3)).expect("the new file works");
            assert!(fs::read(at("file", number)).expect("it exists").starts_with(b"newnew"));
        }
    }
}
