//! Tests the iSCSI target of a block volume with third-party initiators: libiscsi's conformance
//! suite, and QEMU.

use std::{fs, process::Command, sync::Mutex, thread};

use havre_linux::storage::image::SYSTEM;
use havre_runtime::{
    iscsi::{IscsiInitiator, serial_of},
    volume::block::{BlockSettings, BlockVolume, DiskAccess, DiskImage},
};
use tempfile::TempDir;

use crate::need;

/// The number of suites that run in parallel. Some suites spend most of their time idle, because
/// they check that no reply arrives.
const SUITES_AT_ONCE: usize = 4;
/// The minimum number of tests that must pass. If the target stops supporting a SCSI command, the
/// suite skips that command's tests and still reports success. This minimum detects such a
/// regression.
const PASSED_MIN: usize = 100;
/// The tests that are allowed to fail, each with the reason.
const EXPLAINED: [(&str, &str); 1] = [(
    "iSCSI.iSCSIResiduals.Read10Invalid",
    "the test expects success for a READ that is flagged as a write and therefore cannot return \
     data",
)];

struct ServedDisk {
    access: DiskAccess,
    _volume: BlockVolume,
    folder: TempDir,
}

fn serve(size: u64) -> ServedDisk {
    let folder = tempfile::tempdir().expect("a folder");
    let image = folder.path().join("disk.img");
    DiskImage::create(SYSTEM.open, &image, size).expect("an image");
    let settings = BlockSettings::lone("suite", &image, &folder.path().join("notes"), SYSTEM);
    let (_volume, access) = BlockVolume::serve_alone(settings).expect("it serves");
    ServedDisk { access, _volume, folder }
}

/// Runs a command. Returns whether it succeeded, and its stdout and stderr.
fn run(arguments: &[&str]) -> (bool, String) {
    let output = Command::new("timeout").arg("600").args(arguments).output().expect("it starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text)
}

#[track_caller]
fn output_of(arguments: &[&str]) -> String {
    let (succeeded, text) = run(arguments);
    assert!(succeeded, "{arguments:?}: {text}");
    text
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CaseOutcome {
    Passed,
    /// The test was skipped entirely or in part.
    Skipped,
    Failed,
}

/// Runs one suite and returns the name, outcome and output of each test. Suites interfere with each
/// other, so each gets its own process and disk.
fn run_suite(suite: &str) -> Vec<(String, CaseOutcome, String)> {
    let disk = serve(1 << 30);
    let url = disk.access.url(0);
    let (_, text) = run(&["iscsi-test-cu", "--dataloss", "--test", suite, &url]);
    let (cases, _) = text.split_once("Run Summary").unwrap_or_else(|| panic!("{suite}: {text}"));
    let parse_case = |case: &str| {
        let (name, output) = case.split_once(" ...").expect("a name");
        // The output after the result comes from the test's cleanup and is ignored.
        let outcome = match format!("\n{output}").split_once("\npassed") {
            None => CaseOutcome::Failed,
            Some((before, _)) if before.contains("[SKIPPED]") => CaseOutcome::Skipped,
            Some(_) => CaseOutcome::Passed,
        };
        (format!("{suite}.{name}"), outcome, output.to_owned())
    };
    cases.split("  Test: ").skip(1).map(parse_case).collect()
}

#[test]
#[ignore = "soak: runs a whole conformance suite"]
fn the_suite_of_libiscsi_has_no_failure_that_is_not_explained() {
    need::programs(&["iscsi-test-cu"]);
    let list = output_of(&["iscsi-test-cu", "--list"]);
    let is_suite = |name: &&str| matches!(name.rsplit_once('.'), Some(("SCSI" | "iSCSI", _)));
    let due = Mutex::new(list.lines().rev().filter(is_suite));
    let next = || due.lock().expect("no thread panics while it holds the lock").next();
    let work = || std::iter::from_fn(next).flat_map(run_suite).collect::<Vec<_>>();
    let cases = thread::scope(|scope| {
        let workers = [(); SUITES_AT_ONCE].map(|()| scope.spawn(work));
        workers.map(|worker| worker.join().expect("each suite finishes")).concat()
    });
    let with = |wanted| cases.iter().filter(move |(_, outcome, _)| *outcome == wanted);
    let outcomes = [CaseOutcome::Passed, CaseOutcome::Skipped, CaseOutcome::Failed];
    let [passed, skipped, failed] = outcomes.map(|outcome| with(outcome).count());
    println!("libiscsi: {passed} passed, {skipped} skipped, {failed} failed");
    let mut unexplained = String::new();
    for (name, _, output) in with(CaseOutcome::Failed) {
        match EXPLAINED.iter().find(|(known, _)| known == name) {
            Some((_, reason)) => println!("{name}: {reason}"),
            None => unexplained += &format!("{name}: {output:.1000}\n"),
        }
    }
    assert!(unexplained.is_empty(), "{unexplained}");
    assert!(passed >= PASSED_MIN, "only {passed} tests passed");
}

#[test]
fn libiscsi_finds_the_disk_only_with_the_secret() {
    need::programs(&["iscsi-ls"]);
    let disk = serve(64 << 20);
    let DiskAccess { portal, target, user, secret, .. } = &disk.access;
    let found = output_of(&["iscsi-ls", &format!("iscsi://{user}%{secret}@{portal}")]);
    assert!(found.contains(&format!("Target:{target} Portal:{portal},1")), "{found}");
    let page = output_of(&["iscsi-inq", "--evpd=1", "--pagecode=128", &disk.access.url(0)]);
    assert!(page.contains(&serial_of(target, 0)), "{page}");
    for login in ["", "havre%0123456789abcdef@"] {
        let (succeeded, text) = run(&["iscsi-inq", &format!("iscsi://{login}{portal}/{target}/0")]);
        assert!(!succeeded && text.contains("Authentication failure"), "{text}");
    }
}

#[test]
fn three_qemus_with_more_commands_than_buffers_are_all_served() {
    let disk = serve(64 << 20);
    let url = disk.access.url(0);
    need::qemu_iscsi();
    let bench = ["qemu-img", "bench", "-f", "raw", "-d", "64", "-c", "200", &url];
    thread::scope(|scope| {
        for load in [&["-s", "256k"][..], &["-s", "256k", "-w"], &["-s", "4k", "-w"]] {
            scope.spawn(move || output_of(&[&bench, load].concat()));
        }
    });
}

#[test]
fn qemu_copies_an_image_with_holes_over_old_data() {
    const SIZE: usize = 64 << 20;
    let disk = serve(SIZE as u64);
    let url = disk.access.url(0);
    need::qemu_iscsi();
    let mut own = IscsiInitiator::connect(&disk.access, 0).expect("a session");
    own.write(0, &vec![0xee; 16 << 20]).expect("old data");
    let data = (1..=251).collect::<Vec<u8>>().repeat(12_000);
    let mut image = vec![0; SIZE];
    for start in [512, 14 << 20, SIZE - data.len()] {
        image[start..start + data.len()].copy_from_slice(&data);
    }
    let path = disk.folder.path().join("guest.raw").display().to_string();
    fs::write(&path, &image).expect("a file");
    output_of(&["qemu-img", "convert", "-n", "-W", "-f", "raw", "-O", "raw", &path, &url]);
    output_of(&["qemu-img", "compare", "-f", "raw", "-F", "raw", &path, &url]);
    let mut read = vec![1; SIZE];
    own.read(0, &mut read).expect("it reads");
    assert!(read == image, "the disk differs from the image");
}
