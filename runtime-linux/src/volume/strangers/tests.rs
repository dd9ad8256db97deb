//! A stranger whose mount cannot be watched.

use std::{fs, io::Write as _, process::Command};

use havre_harness::need;
use havre_replication::files::exclusions::ExcludedEntries;
use tempfile::tempdir;

use super::*;
use crate::volume::fs::root_handle;

#[test]
fn writes_through_a_mount_that_cannot_be_watched_are_known_by_the_files_times() {
    need::root();
    let place = tempdir().expect("tempdir");
    let append = || fs::File::options().create(true).append(true).open(place.path().join("log"));
    let mut writer = Command::new("sleep")
        .arg("60")
        .stdout(append().expect("create"))
        .spawn()
        .expect("sleep is there");
    let places = [(root_handle(place.path()).expect("open"), ExcludedEntries::default())];
    let (sender, _reports) = channel();
    let waker = Arc::new(Waker::new().expect("a descriptor"));
    let directories = vec![place.path().to_owned()];
    let places = ReplicatedDirectories::new(places);
    let mut search = ForeignWriterSearch::new(true, directories, &places, &waker, sender);
    search.located.push(FileSystemPlace::beneath(place.path()).expect("a place"));
    search.users = users::look(&search.located, &search.own, || true);
    writer.kill().and_then(|()| writer.wait()).expect("it runs");
    let [user] = &mut search.users[..] else { panic!("{:?}", search.users) };
    for (_, link) in &mut user.through {
        *link = "/dev/null/no-directory".into();
    }
    search.arm().expect("other mounts can be watched");
    search.modified(&mut ObservedWrites::default());
    append().and_then(|mut file| file.write_all(b"written")).expect("append");
    let mut writes = search.written();
    search.modified(&mut writes);
    assert_eq!(writes.files, BTreeSet::from([(0, "log".into())]));
}
