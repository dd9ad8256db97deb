//! Tests that a restart does not alter change times (`ctime`), because backup programs treat a file
//! with a new change time as modified.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _},
    path::Path,
    time::{Duration, SystemTime},
};

use havre_core::{
    config::module::{BarrierAcknowledgement, WriteMode},
    effect::{StorageProbe, VolumeRequest},
    status::StorageTarget,
};
use havre_harness::need;
use havre_replication::files::housekeeping;
use rustix::fs::{FallocateFlags, XattrFlags};

use super::Pair;
use crate::storage::volume::fs::root_handle;

type Change = fn(&Path, &File) -> std::io::Result<()>;

const CHANGES: [(&str, Change); 10] = [
    ("create", |_, _| Ok(())),
    ("write", |_, file| file.write_all_at(b"new", 0)),
    ("fsync", |_, file| file.write_all_at(b"new", 0).and_then(|()| file.sync_all())),
    ("truncate", |_, file| file.set_len(9)),
    ("fallocate", |_, file| Ok(rustix::fs::fallocate(file, FallocateFlags::empty(), 0, 9)?)),
    ("chmod", |_, file| file.set_permissions(Permissions::from_mode(0o600))),
    ("utimes", |_, file| file.set_modified(SystemTime::UNIX_EPOCH)),
    ("xattr", |_, file| Ok(rustix::fs::fsetxattr(file, "user.a", b"b", XattrFlags::empty())?)),
    ("link", |path, _| fs::hard_link(path, path.with_extension("too"))),
    ("rename", |path, _| {
        fs::rename(path, path.with_extension("away"))?;
        fs::rename(path.with_extension("away"), path)
    }),
];

#[test]
fn a_restart_moves_the_change_time_only_of_a_file_that_was_changed_meanwhile() {
    need::root();
    for mode in [WriteMode::Back, WriteMode::Through] {
        let mut pair = Pair::running(BarrierAcknowledgement::Received, mode);
        let directory = pair.source.dir.clone();
        let change_times = || {
            CHANGES.map(|(name, _)| {
                let about = fs::metadata(directory.join(name)).expect("it is there");
                (name, about.ctime(), about.ctime_nsec())
            })
        };
        for (name, change) in CHANGES {
            let path = directory.join(name);
            change(&path, &File::create(&path).expect("create")).expect(name);
        }
        let before = change_times();
        // Sleep for longer than a tick of the clock that file times come from.
        std::thread::sleep(Duration::from_millis(20));
        for _ in 0..2 {
            pair.source.ask_ok(VolumeRequest::Close { clean: true });
            pair.serve();
            assert_eq!(change_times(), before, "{mode:?}");
        }
        pair.source.ask_ok(VolumeRequest::Close { clean: true });
        fs::write(directory.join(CHANGES[1].0), "NEW").expect("a write to the backing directory");
        pair.serve();
        assert!(change_times()[1] > before[1]);
    }
}

#[test]
fn the_probe_of_the_disk_is_not_listed_but_a_file_with_its_name_is() {
    need::root();
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    let backing = root_handle(&pair.source.dir).expect("open");
    pair.source.boot();
    pair.serve();
    let backing = housekeeping::open(&*backing).expect("the folder exists");
    let is_listed = |folder: &Path| {
        fs::read_dir(folder).expect("list").flatten().any(|entry| entry.file_name() == "probe")
    };
    let probe = StorageProbe { target: StorageTarget::DataDisk, max_age: Duration::ZERO };
    pair.source.ask(VolumeRequest::Probe(probe));
    assert!(backing.status(b"probe").is_ok(), "the probe has written its file");
    fs::write(pair.source.path("probe"), "").expect("write");
    assert!(is_listed(&pair.source.dir));
    assert!(!is_listed(&pair.source.dir.join(".havre")));
}
