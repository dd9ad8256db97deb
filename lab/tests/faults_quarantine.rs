//! Tests that real daemons never destroy files that have not been replicated. A resync moves such
//! files to a quarantine folder. The daemons then report the files until an administrator
//! acknowledges them. Needs root.

use std::{fs, path::Path, time::Duration};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::{
    demo,
    machines::pair::{LaboratoryPair, WITNESS},
};

use crate::{
    console_support::{Browser, add_account, comes_true, url},
    need,
    support::program,
};

const LIMIT: Duration = Duration::from_secs(60);
const PHOTOS: usize = 30;

/// Builds a pair that has never run. Only its second node has data: 30 MiB of photos.
fn pair_with_photos(directory: &Path) -> LaboratoryPair {
    let spec = demo::spec(directory, program()).expect("a module");
    let pair = LaboratoryPair::build(directory, program(), spec).expect("a laboratory");
    for number in 0..PHOTOS {
        let photo = fs::File::create(pair.disk(1).join(format!("photo{number}")));
        photo.and_then(|file| file.set_len(1 << 20)).expect("the file can be written");
    }
    pair
}

/// Starts the pair the wrong way round: the node without the photos becomes primary.
fn start_the_wrong_way(pair: &mut LaboratoryPair) {
    for node in [WITNESS, 0, 1] {
        pair.cluster.start(node).expect("the daemon starts");
    }
    for node in [0, 1] {
        pair.wait_for(node, State::Stop, LIMIT).expect("it answers");
    }
    let prim = ModuleCommand::Prim { full_resync: false, force: false };
    pair.bring_to(0, State::Alone, prim).expect("it serves");
    pair.command(1, ModuleCommand::Start).expect("it starts");
}

#[track_caller]
fn wait_for_output(pair: &LaboratoryPair, node: usize, command: &[&str], expected: &str) {
    let output = || pair.cluster.havre(node, command).unwrap_or_default();
    assert!(
        comes_true(|| output().contains(expected)),
        "{expected:?} is missing in:\n{}",
        output()
    );
}

#[test]
fn an_initial_sync_onto_a_full_directory_asks_quarantines_and_is_reported() {
    need::root();
    let directory = tempfile::tempdir().expect("a directory");
    let mut pair = pair_with_photos(directory.path());
    start_the_wrong_way(&mut pair);
    for node in [0, 1] {
        wait_for_output(&pair, node, &["state"], "holds 30 files (30.0 MiB) on the secondary");
    }
    assert!(pair.disk(1).join("photo0").exists());
    assert!(
        pair.cluster.havre(0, &["quarantine", "confirm"]).is_err(),
        "the primary has nothing to confirm"
    );
    pair.cluster.havre(0, &["-H", "node2", "quarantine", "confirm"]).expect("it is accepted");
    pair.wait_until_whole(LIMIT).expect("both serve");

    wait_for_output(&pair, 0, &["state"], "30 file(s) on node2 are quarantined");
    wait_for_output(&pair, 0, &["state", "--json"], "\"protection\": \"protected\"");
    wait_for_output(&pair, 1, &["log", "-m", "demo"], "Quarantined 30 file(s)");
    wait_for_output(&pair, 1, &["quarantine", "list"], "1.0 MiB  photo29");
    let log = pair.cluster.havre(1, &["log", "-m", "demo"]).expect("a log");
    assert!(!log.contains("Split brain"), "{log}");

    // The files can also be listed on a primary, where the FUSE mount hides the quarantine folder.
    pair.command(0, ModuleCommand::Swap).expect("a switchover");
    pair.wait_for(1, State::Prim, LIMIT).expect("it takes over");
    wait_for_output(&pair, 1, &["quarantine", "list"], "photo29");
    wait_for_output(&pair, 1, &["quarantine", "acknowledge"], "");
    wait_for_output(&pair, 0, &["state"], "Your application is protected. ");
    wait_for_output(&pair, 1, &["quarantine", "list"], "30 files, acknowledged");
}

#[test]
#[ignore = "soak: repeats in a browser what an ordinary test does by commands"]
fn the_console_stays_amber_and_lists_the_files_until_they_are_acknowledged() {
    need::browser();
    let directory = tempfile::tempdir().expect("a directory");
    let mut pair = pair_with_photos(directory.path());
    let browser = Browser::start(&mut pair.cluster);
    start_the_wrong_way(&mut pair);
    let password = add_account(&pair.cluster, "carl", "control");
    let page = browser.window(&url(&pair.cluster, 0, "/"));
    page.sign_in("carl", &password);
    let link = "a[href='/modules/demo/quarantine']";
    page.wait_for(link);
    page.click(link);
    page.wait_for_text("on node2 (30 file(s), 30");
    page.inspect("quarantine-question");
    page.click("button.danger");
    page.wait_for("#verdict.warn[data-protection=protected]");
    page.click(link);
    page.wait_for_text("photo29");
    page.inspect("quarantine-files");
    page.click("form[action$=acknowledge] button");
    page.wait_for("#verdict.ok[data-protection=protected]");
}
