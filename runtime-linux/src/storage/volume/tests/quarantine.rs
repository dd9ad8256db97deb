//! Tests when a resync quarantines files, and when it pauses for a confirmation.

use havre_harness::need;
use havre_runtime::volume::quarantine::{QuarantineConsent, QuarantineRecords};

use super::*;

fn new_pair() -> Pair {
    Pair::new(BarrierAcknowledgement::Received, WriteMode::Back)
}

fn running_pair() -> Pair {
    Pair::running(BarrierAcknowledgement::Received, WriteMode::Back)
}

/// Returns the content of a file in any quarantine folder of the node's first directory.
fn quarantined(node: &TestVolume, name: &str) -> Option<Vec<u8>> {
    let mut folders = fs::read_dir(node.path(".havre/diverged")).ok()?.flatten();
    folders.find_map(|folder| fs::read(folder.path().join(name)).ok())
}

impl Pair {
    /// Stops both nodes, runs `change`, and resynchronises. The control loop does not request a
    /// quarantine.
    fn restart_after(&mut self, change: impl FnOnce(&mut Self)) {
        self.source.ask_ok(VolumeRequest::Close { clean: true });
        self.target.ask_ok(VolumeRequest::Close { clean: false });
        self.source.crash();
        self.target.crash();
        change(self);
        self.source.boot();
        self.generation += 1;
        self.serve();
        self.admit(false);
        self.follow();
        self.in_sync();
    }

    fn begin_initial_sync(&mut self) {
        self.source.boot();
        self.serve();
        self.target.boot();
        let (source, generation) = (NodeId(0), generation(self.generation));
        self.target.ask_ok(VolumeRequest::Follow {
            source,
            generation,
            quarantine_as: Some(generation),
            full: false,
            overwrites: havre_core::effect::OverwriteRight::Always,
        });
    }

    fn wait_for_question(&mut self) -> String {
        self.target.wait(|event| match event {
            VolumeEvent::Trouble { reason } if reason.contains("paused") => Some(reason.clone()),
            _ => None,
        })
    }

    fn confirm(&self, consent: QuarantineConsent) {
        QuarantineRecords::at(self.target.state.path()).give_consent(consent).expect("it is saved");
    }
}

#[test]
fn a_removed_exclusion_quarantines_and_an_ordinary_resync_does_not() {
    need::root();
    let mut pair = running_pair();
    write_synced(&pair.source.path("f"), b"old");
    pair.restart_after(|pair| {
        write_synced(&pair.source.path("f"), b"new");
        write_synced(&pair.target.path("own.tmp"), b"never replicated");
    });
    assert!(!pair.target.path(".havre/diverged").exists());
    pair.restart_after(|pair| {
        for node in [&mut pair.source, &mut pair.target] {
            node.settings.rfs.directories[0].excluded_names.clear();
        }
    });
    assert_eq!(quarantined(&pair.target, "own.tmp").as_deref(), Some(&b"never replicated"[..]));
    assert_eq!(quarantined(&pair.target, "f"), None);
    pair.restart_after(|pair| write_synced(&pair.source.path("f"), b"newer"));
    assert_eq!(quarantined(&pair.target, "f"), None, "the duty has ended");
    pair.assert_equal_at_the_end();
}

#[test]
fn a_foreign_copy_is_quarantined() {
    need::root();
    let mut pair = running_pair();
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.target.ask_ok(VolumeRequest::Close { clean: false });
    fs::remove_dir_all(pair.target.path(".havre")).expect("remove");
    write_synced(&pair.target.path("other"), b"another disk");
    pair.serve();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    assert_eq!(quarantined(&pair.target, "other").as_deref(), Some(&b"another disk"[..]));
}

#[test]
fn the_duty_to_quarantine_outlasts_a_restart() {
    need::root();
    let mut pair = new_pair();
    write_synced(&pair.target.path("mine"), b"mine");
    pair.begin_initial_sync();
    pair.target.crash();
    pair.admit(true);
    pair.follow();
    pair.in_sync();
    assert_eq!(quarantined(&pair.target, "mine").as_deref(), Some(&b"mine"[..]));
}

#[test]
fn an_empty_copy_replaces_a_full_one_only_after_a_confirmation() {
    need::root();
    for consent in [QuarantineConsent::Quarantine, QuarantineConsent::Discard] {
        let mut pair = new_pair();
        write_synced(&pair.target.path("table"), &pattern(2 << 20, 1));
        pair.begin_initial_sync();
        pair.admit(true);
        let question = pair.wait_for_question();
        assert!(question.contains("1 file (2.0 MiB) on the secondary and 0 files"), "{question}");
        pair.target.crash();
        pair.follow();
        assert_eq!(pair.wait_for_question(), question);
        assert!(pair.target.path("table").exists());
        pair.confirm(consent);
        pair.in_sync();
        let is_kept = quarantined(&pair.target, "table").is_some();
        assert_eq!(is_kept, consent == QuarantineConsent::Quarantine);
        pair.assert_equal_at_the_end();
    }
}

#[test]
fn an_earlier_consent_does_not_cover_later_edits_even_if_it_cannot_be_withdrawn() {
    need::root();
    let mut pair = running_pair();
    let consent = pair.source.state.path().join("quarantine-consent.record");
    pair.restart_after(|pair| {
        pair.swap_roles();
        pair.confirm(QuarantineConsent::Discard);
        rustix::mount::mount_bind(&consent, &consent).expect("a mount point cannot be removed");
        write_synced(&pair.target.path("f"), b"edited");
    });
    crate::fuse::unmount(&consent).expect("unmount");
    assert_eq!(quarantined(&pair.target, "f").as_deref(), Some(&b"edited"[..]));
}

/// A tmpfs of 48 MiB that is unmounted on drop.
struct SmallDisk(TempDir);

impl Drop for SmallDisk {
    fn drop(&mut self) {
        crate::fuse::unmount(self.0.path()).expect("unmount");
    }
}

#[test]
fn a_quarantine_pauses_before_it_fills_the_disk() {
    need::root();
    let disk = SmallDisk(tempdir().expect("tempdir"));
    let flags = rustix::mount::MountFlags::empty();
    rustix::mount::mount("test", disk.0.path(), "tmpfs", flags, c"size=48m").expect("mount");
    let mut pair = new_pair();
    pair.target.dir = disk.0.path().join("data");
    pair.target.settings.rfs.directories[0].dir.clone_from(&pair.target.dir);
    fs::create_dir(&pair.target.dir).expect("mkdir");
    for (node, seed) in [(&pair.source, 1), (&pair.target, 2)] {
        write_synced(&node.path("table"), &pattern(26 << 20, seed));
    }
    pair.begin_initial_sync();
    pair.admit(true);
    assert!(pair.wait_for_question().contains("may fill the secondary's disk"));
    // The administrator confirms, expecting most of the data to be equal.
    pair.confirm(QuarantineConsent::Quarantine);
    pair.target.wait(|event| match event {
        VolumeEvent::Failed { error } => error.contains("may fill").then_some(()),
        _ => None,
    });
    assert!(fs::read(pair.target.path("table")).expect("it is there") == pattern(26 << 20, 2));
    pair.follow();
    pair.wait_for_question();
    pair.confirm(QuarantineConsent::Discard);
    pair.in_sync();
    assert!(fs::read(pair.target.path("table")).expect("it is there") == pattern(26 << 20, 1));
}

#[test]
fn a_directory_with_excluded_files_is_quarantined_when_a_file_needs_its_name() {
    need::root();
    let mut pair = running_pair();
    pair.restart_after(|pair| {
        write_synced(&pair.source.path("clash"), b"a file");
        fs::create_dir(pair.target.path("clash")).expect("mkdir");
        write_synced(&pair.target.path("clash/own.tmp"), b"mine");
    });
    assert_eq!(quarantined(&pair.target, "clash/own.tmp").as_deref(), Some(&b"mine"[..]));
    pair.assert_equal_at_the_end();
}

#[test]
fn renaming_the_parent_of_an_excluded_path_copies_it_and_keeps_the_secondarys_files() {
    need::root();
    let mut pair = running_pair();
    pair.restart_after(|pair| {
        for (node, content) in [(&mut pair.source, b"first"), (&mut pair.target, b"other")] {
            node.settings.rfs.directories[0].excluded_paths.push("p/local".into());
            fs::create_dir_all(node.path("p/local")).expect("mkdir");
            write_synced(&node.path("p/local/x"), content);
        }
    });
    fs::rename(pair.source.path("p"), pair.source.path("q")).expect("rename");
    pair.source.wait(|event| matches!(event, VolumeEvent::PeerLost { .. }).then_some(()));
    pair.restart_after(|_| {});
    assert_eq!(fs::read(pair.target.path("q/local/x")).expect("it was copied"), b"first");
    assert_eq!(fs::read(pair.target.path("p/local/x")).expect("it has stayed"), b"other");
}

#[test]
fn a_directory_that_stayed_for_its_excluded_files_loses_its_attributes_when_it_is_made_again() {
    need::root();
    let mut pair = running_pair();
    pair.restart_after(|pair| {
        for node in [&pair.source, &pair.target] {
            fs::create_dir(node.path("d")).expect("mkdir");
            let flags = rustix::fs::XattrFlags::empty();
            rustix::fs::setxattr(node.path("d"), "user.old", b"v", flags).expect("setxattr");
        }
        write_synced(&pair.target.path("d/own.tmp"), b"mine");
    });
    fs::remove_dir(pair.source.path("d")).expect("rmdir");
    fs::create_dir(pair.source.path("d")).expect("mkdir");
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.target.ask_ok(VolumeRequest::Close { clean: false });
    assert!(pair.target.path("d/own.tmp").exists());
    assert!(rustix::fs::getxattr(pair.target.path("d"), "user.old", &mut [0; 8]).is_err());
}
