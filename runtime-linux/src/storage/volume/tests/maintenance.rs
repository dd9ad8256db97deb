//! Tests a data path beside a chroot, and the cost of `sync` after a backup.

use std::os::fd::AsFd as _;

use havre_runtime::volume::syncfs_is_barrier;
use rustix::mm::{MapFlags, ProtFlags};

use super::{own_files::succeeds, *};
use crate::storage::volume::fs::magic_path;

#[test]
fn the_system_mounts_of_a_chroot_are_shown_and_keep_the_pair_in_sync() {
    need::root();
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    let (dir, host) = (pair.source.dir.clone(), tempdir().expect("tempdir"));
    let devices =
        "mkdir dev; mount --make-shared -t tmpfs t dev; mkdir dev/pts; mount -t devpts t dev/pts";
    assert!(succeeds(0, host.path(), devices));
    assert!(succeeds(0, &dir, "mkdir proc dev; mount -t proc proc proc"));
    pair.source.boot();
    pair.serve();
    let bind = format!("test -e proc/version; mount --rbind {}/dev dev", host.path().display());
    assert!(succeeds(0, &dir, &bind));
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    assert!(succeeds(0, &dir, "umount proc"));
    assert!(succeeds(0, host.path(), "umount dev/pts dev"), "the host keeps its own mounts");
}

#[test]
fn the_files_of_a_tmpfs_at_a_replicated_place_outlive_a_stop() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    let mounts = "mkdir m; for it in lower upper; do mount -t tmpfs t m; echo 1 >m/$it; done";
    assert!(succeeds(0, &pair.source.dir, mounts));
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    for name in ["upper", "lower"] {
        let place = pair.source.wait(|event| match event {
            VolumeEvent::Warning(text) => {
                text.split(' ').find(|it| it.starts_with("/run/havre")).map(str::to_owned)
            }
            _ => None,
        });
        assert!(succeeds(
            0,
            Path::new(&place),
            &format!("test -s {name}; cd /; umount {place}; rmdir {place}")
        ));
    }
}

#[test]
fn the_clone_of_a_tmpfs_lacks_a_mount_that_has_covered_it_since_its_lookup() {
    use crate::storage::volume::system_mounts::{attach, clone_alone};
    need::root();
    let directory = tempdir().expect("tempdir");
    let run = |script| succeeds(0, directory.path(), script);
    assert!(run("mkdir m second; mount -t tmpfs t m; touch m/lower"));
    let lower = crate::fuse::look_up(&directory.path().join("m")).expect("it is mounted");
    assert!(run("mount -t tmpfs t m"));
    attach(clone_alone(lower).expect("a clone"), &directory.path().join("second"))
        .expect("a mount");
    let is_visible = run("test -e second/lower");
    assert!(run("umount -l second; umount -l m; umount -l m") && is_visible);
}

#[test]
fn the_files_of_such_a_tmpfs_outlive_the_daemon_unless_their_owner_has_unmounted_it() {
    need::root();
    let name = format!("kept-{}", std::process::id());
    let kept = format!("run/havre/not-replicated/*/{name}");
    let is_kept = || succeeds(0, Path::new("/"), &format!("test -s {kept}"));
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    let mount = &*format!("mkdir -p m; mount -t tmpfs t m; echo 1 >m/{name}");
    for (command, is_mounted) in [(mount, true), ("umount -l m", false), (mount, true)] {
        assert!(succeeds(0, &pair.source.dir, command));
        until(command, || is_kept() == is_mounted);
    }
    pair.source.running.take().expect("it runs").0.die();
    pair.source.boot();
    assert!(is_kept() && !pair.source.path("m").join(&name).exists());
    assert!(succeeds(0, Path::new("/"), &format!("m=$(dirname {kept}); umount $m; rmdir $m")));
}

#[test]
fn a_hidden_mount_on_a_file_counts_as_a_mount_point_before_it_is_shown() {
    need::root();
    let directory = tempdir().expect("tempdir");
    assert!(succeeds(
        0,
        directory.path(),
        "mkdir dev; touch dev/null; mount --bind /dev/null dev/null"
    ));
    let points = crate::storage::volume::system_mounts::points_on(directory.path());
    assert!(succeeds(0, directory.path(), "umount dev/null"));
    assert_eq!(Vec::from_iter(points), [std::path::Path::new("dev/null")]);
}

#[test]
fn hidden_mounts_of_the_target_neither_block_a_takeover_nor_hide_data_nor_stay_in_the_quarantine() {
    need::root();
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    let (source, target) = (pair.source.dir.clone(), pair.target.dir.clone());
    assert!(succeeds(0, &source, "mkdir -p dev/cache run tmp"));
    let mounts = "for it in dev/cache run tmp old/dev; do mkdir -p $it; mount -t tmpfs t $it; \
        touch $it/mounted; done; echo 1 >old/f";
    assert!(succeeds(0, &target, mounts));
    pair.source.boot();
    pair.serve();
    pair.admit(false);
    pair.target.boot();
    let (generation, quarantine_as) = (generation(pair.generation), Some(generation(9)));
    let follow = VolumeRequest::Follow {
        source: NodeId(0),
        generation,
        quarantine_as,
        full: true,
        overwrites: havre_core::effect::OverwriteRight::Always,
    };
    pair.target.ask_ok(follow);
    pair.in_sync();
    assert!(succeeds(0, &source, "mv dev moved; echo data >tmp/f; sync tmp/f ."));
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.target.ask_ok(VolumeRequest::Close { clean: true });
    pair.target.ask_ok(VolumeRequest::Serve { generation, held: false });
    let is_served = succeeds(0, &target, "test -s tmp/f; test -e run/mounted");
    pair.target.ask_ok(VolumeRequest::Close { clean: true });
    let check =
        "umount run tmp; test -d .havre/diverged/*/old; test -z \"$(find . -name mounted)\"";
    assert_eq!((succeeds(0, &target, check), is_served), (true, true));
}

#[test]
fn syncfs_skips_the_files_that_were_only_read_and_finds_every_write_among_them() {
    const FILES: usize = 1000;
    need::root();
    need::that(syncfs_is_barrier(), "Linux 6.18");
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    let dir = pair.source.dir.clone();
    assert!(succeeds(
        0,
        &dir,
        &format!("seq {FILES} | xargs truncate -s 1; touch -d 2020-01-01 *")
    ));
    let backing = File::open(&dir).expect("open");
    pair.source.boot();
    pair.serve();
    assert!(succeeds(0, &dir, "cat * >/dev/null"));
    let open = |name| File::options().read(true).write(true).open(dir.join(name)).expect("open");
    let (written, mapped) = (open("1"), open("2"));
    // SAFETY: the mapping is new, and stays until the test's process ends.
    let byte = unsafe {
        rustix::mm::mmap(std::ptr::null_mut(), 1, ProtFlags::WRITE, MapFlags::SHARED, &mapped, 0)
    };
    // Each reply to a request is a system call that writes.
    let write_calls = || -> usize {
        let text = fs::read_to_string("/proc/self/io").unwrap_or_default();
        let count = text.lines().find_map(|line| line.strip_prefix("syscw: ")?.parse().ok());
        count.unwrap_or_else(|| need::missing("I/O accounting"))
    };
    let before = write_calls();
    for value in 1..=3 {
        written.write_all_at(&[value], 0).expect("write");
        // SAFETY: the byte lies within the mapping and the file.
        unsafe { byte.expect("mmap").cast::<u8>().write_volatile(value) };
        rustix::fs::syncfs(&written).expect("syncfs");
        for name in [b"1", b"2"] {
            assert_eq!(fs::read(magic_path(backing.as_fd(), name)).expect("read"), [value]);
        }
    }
    assert!(write_calls() - before < FILES);
}
