//! Tests how a directory is classified after crashes, restored backups and replaced disks.

use std::{assert_matches, fs};

use havre_core::config::module::ReplicatedConfig;
use tempfile::{TempDir, tempdir};

use super::*;
use havre_harness::need;

/// A directory that is in use, with its label and note.
struct Place {
    keep: TempDir,
    labels: CopyLabels,
}

impl Place {
    fn new() -> Self {
        let keep = tempdir().expect("tempdir");
        fs::create_dir(keep.path().join("data")).expect("mkdir");
        let labels = Self::labels(keep.path());
        let mut it = Self { keep, labels };
        assert_eq!(it.look(), DirectoryFinding::Unlabelled, "a first start");
        it.begin(false);
        it
    }

    fn labels(state: &Path) -> CopyLabels {
        let waker = Arc::new(Waker::new().expect("a descriptor"));
        CopyLabels::at(state.join("m1.labels"), Rng::new(1), &waker)
    }

    fn dir(&self) -> PathBuf {
        self.keep.path().join("data")
    }

    fn begin(&mut self, is_new_copy: bool) {
        let config = ReplicatedConfig {
            dir: self.dir(),
            excluded_paths: Vec::new(),
            excluded_names: Vec::new(),
            ..ReplicatedConfig::default()
        };
        self.labels.begin(&[config], is_new_copy);
    }

    /// Returns how a restarted daemon would classify the directory.
    fn look(&mut self) -> DirectoryFinding {
        self.labels.settle();
        let mut next = Self::labels(self.keep.path());
        next.settle();
        next.inspect(&self.dir())
    }

    /// Copies the directory to a sibling directory, and returns the path of the copy.
    fn back_up(&mut self) -> PathBuf {
        self.labels.settle();
        let backup = self.keep.path().join("backup");
        let status = std::process::Command::new("cp")
            .args(["-a".as_ref(), self.dir().as_os_str(), backup.as_os_str()])
            .status();
        assert!(status.expect("cp runs").success());
        backup
    }

    fn put_back(&self, backup: &Path) {
        fs::remove_dir_all(self.dir()).expect("removed");
        fs::rename(backup, self.dir()).expect("renamed");
    }
}

#[track_caller]
fn assert_foreign(found: &DirectoryFinding, words: &str) {
    assert_matches!(found, DirectoryFinding::Foreign(text) if text.contains(words));
}

#[test]
fn a_directory_is_known_again_after_a_crash_and_after_an_end() {
    let mut it = Place::new();
    assert_eq!(it.look(), DirectoryFinding::Known);
    it.begin(false);
    it.labels.end();
    assert_eq!(it.look(), DirectoryFinding::Known);
}

#[test]
fn a_copy_keeps_its_name_while_its_note_cannot_be_read() {
    let mut it = Place::new();
    it.labels.settle();
    let (notes, aside) = (it.keep.path().join("m1.labels"), it.keep.path().join("aside"));
    fs::rename(&notes, &aside).expect("renamed");
    fs::create_dir(&notes).expect("mkdir");
    it.labels.settle();
    it.begin(false);
    it.labels.settle();
    fs::remove_dir(&notes).expect("removed");
    fs::rename(&aside, &notes).expect("renamed");
    assert_eq!(it.look(), DirectoryFinding::Known);
}

#[test]
fn an_empty_or_new_directory_is_foreign() {
    let mut it = Place::new();
    fs::remove_dir_all(it.dir()).expect("removed");
    fs::create_dir(it.dir()).expect("mkdir");
    assert_foreign(&it.look(), "does not hold the data");
    it.begin(true);
    assert_eq!(it.look(), DirectoryFinding::Known, "overwritten from the other node, or chosen");
}

#[test]
fn a_restored_backup_is_foreign_whenever_it_was_made() {
    let mut it = Place::new();
    let backup = it.back_up();
    it.put_back(&backup);
    assert_foreign(&it.look(), "put back from a backup");
    it.begin(true);
    let backup = it.back_up();
    it.labels.end();
    it.put_back(&backup);
    assert_foreign(&it.look(), "older state");
}

/// Neither restore changes the label's content or its inode number.
#[test]
fn a_restore_is_recognised_although_no_edition_was_written_since_the_backup() {
    need::root();
    need::programs(&["mkfs.btrfs", "mkfs.ext4"]);
    let subvolume = "btrfs -q subvolume";
    for (format, create, restore) in [
        (
            "mkfs.btrfs",
            format!("{subvolume} create data"),
            format!("{subvolume} snapshot data new && mv data old && mv new data"),
        ),
        ("mkfs.ext4", "mkdir data".into(), "cp -a data .. && rm -r data && cp -a ../data .".into()),
    ] {
        let top = tempdir().expect("tempdir");
        let run = |line: &str| {
            let mut shell = std::process::Command::new("sh");
            shell.args(["-c", line]).current_dir(&top).status().expect("sh runs").success()
        };
        assert!(run(&format!(
            "truncate -s 256M disk && {format} -q disk && mkdir m && mount disk m"
        )));
        let is_created = run(&format!("cd m && {create}"));
        let config = ReplicatedConfig { dir: top.path().join("m/data"), ..Default::default() };
        let mut labels = Place::labels(top.path());
        labels.begin(std::slice::from_ref(&config), false);
        drop(labels);
        let look = || Place::labels(top.path()).inspect(&config.dir);
        let is_rebooted = run("umount m && mount disk m");
        let before = look();
        let is_restored = run(&format!("cd m && {restore}"));
        let after = look();
        assert!(run("umount m") && is_created && is_rebooted && is_restored);
        assert_eq!(before, DirectoryFinding::Known, "{format}");
        assert_foreign(&after, "put back from a backup");
    }
}

#[test]
fn data_that_were_moved_while_at_rest_are_known() {
    let mut it = Place::new();
    it.labels.end();
    let moved = it.back_up();
    it.put_back(&moved);
    assert_eq!(it.look(), DirectoryFinding::Known);
}

#[test]
fn a_label_that_leads_elsewhere_is_not_followed() {
    let mut it = Place::new();
    let victim = it.keep.path().join("victim");
    fs::write(&victim, b"untouched").expect("write");
    let label = it.dir().join(".havre/label");
    fs::remove_file(&label).expect("removed");
    std::os::unix::fs::symlink(&victim, &label).expect("symlink");
    assert_foreign(&it.look(), "does not hold");
    it.begin(true);
    it.labels.end();
    assert_eq!(fs::read(&victim).expect("read"), b"untouched");
}

#[test]
fn a_new_edition_is_written_only_after_data_has_changed() {
    let mut it = Place::new();
    let edition = |it: &mut Place| {
        it.labels.settle();
        let label = fs::read_to_string(it.dir().join(".havre/label")).expect("it was written");
        let number = label.split(' ').skip_while(|word| *word != "edition").nth(1);
        number.expect("an edition").parse::<u64>().expect("a number")
    };
    let first = edition(&mut it);
    it.labels.turn();
    assert_eq!((it.labels.due_in(), edition(&mut it)), (None, first), "nothing was written");
    it.labels.touched();
    assert!(it.labels.due_in().is_some_and(|due| due <= EDITION_PERIOD));
    it.labels.due = Some(Instant::now());
    it.labels.turn();
    assert_eq!((it.labels.due_in(), edition(&mut it)), (None, first + 1));
}

#[test]
fn a_directory_whose_note_cannot_be_read_is_not_taken_for_a_new_one() {
    let mut place = Place::new();
    place.labels.end();
    let notes = place.keep.path().join("m1.labels");
    fs::remove_file(&notes).expect("it was written");
    fs::create_dir(&notes).expect("reading a directory fails");
    assert_matches!(place.look(), DirectoryFinding::Unavailable(_));
}
