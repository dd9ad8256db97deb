//! Tests the verdict, which says whether a module would survive a failure now. Also tests the page
//! that lets an administrator choose which node's data to keep. The tests use a real browser
//! against real daemons.

use std::{fs, path::Path, process::Command, time::Duration};

use havre_core::{
    effect::ModuleCommand,
    status::{Arbiter, State},
};
use havre_lab::{
    demo,
    machines::pair::{LaboratoryPair, PairSetup, WITNESS},
};
use serde_json::Value;

use crate::{
    console_support::{Browser, ConsoleSite, LIMIT, Tab, add_account, comes_true, url},
    need,
    support::program,
};

const CHOICE: &str = "/modules/demo/data";
const INCONSISTENT_COPY: &str = "half_copy"; // Stored name.

#[track_caller]
fn shell(pair: &LaboratoryPair, node: usize, line: &str) {
    let child = pair.cluster.spawn(node, Command::new("sh").args(["-c", line]));
    assert!(child.and_then(|mut child| child.wait()).expect("a shell").success(), "{line}");
}

/// Makes the firewalls of both nodes drop the packets that match the nftables expression `which`.
/// Any earlier rule is removed, so `None` lets all packets pass.
#[track_caller]
fn drop_packets(pair: &LaboratoryPair, which: Option<&str>) {
    let rule = which.map_or_else(String::new, |which| format!("; add rule inet t c {which} drop"));
    let chain = "add table inet t; add chain inet t c { type filter hook input priority 0; }";
    for node in [0, 1] {
        shell(pair, node, &format!("nft '{chain}; flush table inet t{rule}'"));
    }
}

/// Returns the verdict of the first module, as `havre state --json` prints it on `node`.
fn verdict(pair: &LaboratoryPair, node: usize) -> Value {
    let output = pair.cluster.havre(node, &["state", "--json"]).unwrap_or_default();
    serde_json::from_str::<Value>(&output).unwrap_or_default()["verdicts"][0]["verdict"].clone()
}

#[track_caller]
fn wait_for_verdict_field(pair: &LaboratoryPair, node: usize, pointer: &str, word: &str) {
    let has = || verdict(pair, node).pointer(pointer).is_some_and(|value| value == word);
    assert!(comes_true(has), "{pointer} is not {word}: {}", verdict(pair, node));
}

#[track_caller]
fn open_choice(page: &Tab, pair: &LaboratoryPair, node: usize, kind: &str) {
    wait_for_verdict_field(pair, node, "/choice", kind);
    page.go(&url(&pair.cluster, node, CHOICE));
    page.wait_for("#choice");
    assert_eq!(page.eval("document.querySelectorAll('#choice :checked').length"), 0);
}

#[track_caller]
fn choose(page: &Tab, keep: &str, typed: &str) {
    page.click(&format!("[name=keep][value={keep}]"));
    page.fill("[name=typed]", typed);
    page.click("#choice button");
}

#[track_caller]
fn stop(pair: &LaboratoryPair, node: usize) {
    pair.command(node, ModuleCommand::Stop).expect("it is started");
    pair.wait_for(node, State::Stop, LIMIT).expect("it stops");
}

/// The verdict may be "protected" only while the secondary is ready and the witness responds. Both
/// nodes must show the same verdict. To choose which data to keep, the user must type the server's
/// name.
#[test]
fn protection_needs_secondary_and_witness_and_the_last_server_can_run_alone() {
    need::programs(&["nft"]);
    let mut site = ConsoleSite::start();
    let pages = [site.open(0, "/"), site.open(1, "/")];
    let both_show = |protection, text| {
        for page in &pages {
            page.wait_for_text(text);
            page.wait_for_verdict(protection);
        }
    };
    let data = site.path("data");
    let pair = &mut site.pair;
    both_show("protected", "Your application is protected");
    let state = pair.cluster.havre(1, &["state"]).expect("a state");
    assert!(state.contains("verdict        Your application is protected"), "{state}");

    drop_packets(pair, Some("tcp dport 9453"));
    wait_for_verdict_field(pair, 0, "/advice/0/kind", "unasked");
    assert_eq!(verdict(pair, 0)["protection"], "protected");
    drop_packets(pair, None);

    stop(pair, 1);
    both_show("unprotected", "The application is stopped on node2");
    pair.command(1, ModuleCommand::Start).expect("it is stopped");
    both_show("protected", "Your application is protected");
    pair.cluster.power_off(WITNESS).expect("it is on");
    both_show("unprotected", "The witness is not responding");
    pages[0].inspect("1-overview-witness-silent");

    pair.cluster.power_off(0).expect("it is on");
    let page = &pages[1];
    page.wait_for_verdict("not_running");
    open_choice(page, pair, 1, "no_quorum");
    choose(page, "node2", "node2");
    page.wait_for_text("Make sure that node1 is powered off");
    page.inspect("3-choice-no-quorum");
    page.fill("[name=off]", "node1");
    page.click("#choice button");
    page.wait_for_verdict("unprotected");
    page.wait_for_text("Running on one server only");

    page.wait_for_text("The witness is disabled for this application");
    let state = pair.cluster.havre(1, &["state"]).expect("a state");
    assert!(state.contains("switched off   the witness"), "{state}");
    page.click("text=Re-enable the witness");
    page.wait_for_text("node1 must be back online first");
    shell(pair, 1, &format!("echo new > '{}/alone'", data.display()));
    pair.cluster.revive(0).expect("it returns");
    page.wait_for_text("The witness must be back online first");
    pair.cluster.revive(WITNESS).expect("it returns");
    page.wait_for_text("The application restarts on node2");
    page.inspect("3-witness-again");
    page.click("button.danger");
    page.wait_for_verdict("protected");
    assert_eq!(pair.primary(), Some(1));
    assert!(pair.disk(0).join("alone").exists());
    for node in [0, 1] {
        let safeguards = pair.status(node).and_then(|status| status.safeguards);
        assert_eq!(safeguards.map(|known| known.arbiter), Some(Arbiter::Witness));
    }
}

/// Nodes that disagree must never be shown as protected. To choose which data to keep, the user
/// must type the server's name.
#[test]
fn a_split_brain_is_never_green_and_ends_with_the_chosen_data() {
    let setup = PairSetup { witness: false, ..PairSetup::default() };
    need::programs(&["nft"]);
    let site = ConsoleSite::start_with(setup, |_| {});
    let (pair, page) = (&site.pair, site.open(0, "/"));
    // A node does not take over while the other node replies to ARP requests for the virtual IP
    // address. Block ARP for that address, so that a split brain can occur.
    let chain = "add table arp t; add chain arp t c { type filter hook input priority 0; }";
    for (node, side) in [(0, "saddr"), (0, "daddr"), (1, "saddr"), (1, "daddr")] {
        let rule = format!("add rule arp t c arp {side} ip {} drop", pair.virtual_address());
        shell(pair, node, &format!("nft '{chain}; {rule}'"));
    }
    let split = |file: &str| {
        drop_packets(pair, Some("meta l4proto udp"));
        wait_for_verdict_field(pair, 1, "/protection", "runs_twice");
        for node in [0, 1] {
            pair.wait_for(node, State::Alone, LIMIT).expect("it serves");
            shell(pair, node, &format!("echo {node} > '{}/{file}'", site.path("data").display()));
        }
    };
    page.wait_for_verdict("protected");
    split("<b>first");
    page.wait_for_verdict("runs_twice");
    page.inspect("1-overview-runs-twice");
    assert!(!page.text().contains("Data up to date"));
    open_choice(&page, pair, 0, "diverged");
    assert_eq!(page.text().matches("<b>first").count(), 2, "{}", page.text());
    choose(&page, "node2", "node1");
    page.wait_for_text("the name that you typed does not match");
    assert_eq!(verdict(pair, 0)["protection"], "runs_twice");
    // Choose node2, because without a choice the former primary (node1) would win.
    choose(&page, "node2", "node2");
    page.wait_for_verdict("unprotected");
    drop_packets(pair, None);
    assert_winner(&page, pair, 1, "<b>first");

    // A page that is already open gets its form when a choice becomes necessary.
    page.go(&url(&pair.cluster, 0, CHOICE));
    split("second");
    page.wait_for("#choice");
    [0, 1].into_iter().for_each(|node| stop(pair, node));
    drop_packets(pair, None);
    wait_for_verdict_field(pair, 0, "/cause/kind", "diverged");
    choose(&page, "node1", "node1");
    page.wait_for_text("Nothing was changed, because this page is out of date");
    open_choice(&page, pair, 0, "diverged");
    page.wait_for_text("Ran standalone until");
    page.inspect("3-choice-split-brain");
    choose(&page, "node1", "node1");
    assert_winner(&page, pair, 0, "second");
    let record = pair.cluster.havre(0, &["cmdlog"]).expect("a log");
    assert!(record.contains("prim -m demo | anna, from"), "{record}");
}

/// Checks that `winner` is primary and that the other node has the winner's version of `file`. The
/// other node's own version must be in quarantine.
#[track_caller]
fn assert_winner(page: &Tab, pair: &LaboratoryPair, winner: usize, file: &str) {
    page.wait_for_verdict("protected");
    let (loser, disk) = (1 - winner, pair.disk(1 - winner));
    let author = |folder: &Path| fs::read_to_string(folder.join(file)).ok()?.trim().parse().ok();
    assert_eq!((pair.primary(), author(&disk)), (Some(winner), Some(winner)));
    let mut kept = fs::read_dir(disk.join(".havre/diverged")).expect("a folder").flatten();
    assert!(kept.any(|folder| author(&folder.path()) == Some(loser)));
}

/// Builds a pair that has never run. Its resync is limited to 8 MiB/s, and its second node has a
/// file of 128 MiB.
fn slow_pair(directory: &Path) -> (LaboratoryPair, Browser) {
    let mut spec = demo::spec(directory, program()).expect("a module");
    spec.timeout = Duration::from_secs(3);
    let mut pair = LaboratoryPair::build(directory, program(), spec).expect("a laboratory");
    let browser = Browser::start(&mut pair.cluster);
    let archive = fs::File::create(pair.disk(1).join("archive"));
    archive.and_then(|file| file.set_len(128 << 20)).expect("the file can be written");
    pair.cluster.start(WITNESS).expect("the witness starts");
    for node in [0, 1] {
        let file = pair.cluster.state_dir(node).join("modules/demo/conf/userconfig.xml");
        let text = fs::read_to_string(&file).expect("it is installed");
        fs::write(file, text.replace("<rfs ", "<rfs reiallowedbw=\"8192\" "))
            .expect("the file can be written");
        pair.cluster
            .havre(node, &["module", "config", "-m", "demo", "--local"])
            .expect("the configuration is valid");
        pair.cluster.start(node).expect("the daemon starts");
        pair.wait_for(node, State::Stop, LIMIT).expect("it answers");
    }
    (pair, browser)
}

/// During a resync, the page must show the progress and the remaining time. After the resync, the
/// verdict must be "protected".
#[test]
#[ignore = "soak: waits for several throttled resyncs"]
fn an_initial_outdated_or_inconsistent_copy_can_be_chosen_and_a_resync_shows_progress() {
    need::browser();
    need::programs(&["nft"]);
    let directory = tempfile::tempdir().expect("a directory");
    let (mut pair, browser) = slow_pair(directory.path());
    let password = add_account(&pair.cluster, "carl", "control");
    let page = browser.window(&url(&pair.cluster, 0, "/"));
    page.sign_in("carl", &password);
    open_choice(&page, &pair, 0, "first_start");
    page.wait_for_text("Total files: 1 (128 MiB)");
    page.wait_for_text("This copy is empty");
    page.inspect("3-choice-first-start");
    choose(&page, "node2", "node2");
    page.wait_for_verdict("protected");

    // Overwrite the existing file instead of creating a new one. A resync would copy a new file as
    // a single dirty item, and the bandwidth limit pauses only between items.
    let archive = directory.path().join("data/archive");
    let fall_behind = |pair: &LaboratoryPair, word: &str, mib: u32| {
        stop(pair, 0);
        pair.wait_for(1, State::Alone, LIMIT).expect("it serves");
        let how = "bs=1M iflag=fullblock conv=notrunc,fsync status=none";
        shell(pair, 1, &format!("yes {word} | dd of={} count={mib} {how}", archive.display()));
    };
    fall_behind(&pair, "newer", 128);
    pair.command(0, ModuleCommand::Start).expect("it is stopped");
    page.wait_for_text("not protected for about");
    let progress = "document.querySelector('progress')?.position";
    let first = page.eval(progress).as_f64().expect("a bar");
    page.wait_until(&format!("{progress} > {first}"));
    page.wait_for_verdict("protected");

    for (kind, mib) in [("lost_server", 1), (INCONSISTENT_COPY, 96)] {
        fall_behind(&pair, kind, mib);
        if kind == INCONSISTENT_COPY {
            pair.command(0, ModuleCommand::Start).expect("it is stopped");
            page.wait_for_text("not protected for about");
            pair.cluster.power_off(1).expect("it is on");
        } else {
            pair.cluster.power_off(1).expect("it is on");
            wait_for_verdict_field(&pair, 0, "/protection", "not_running");
            pair.command(0, ModuleCommand::Start).expect("it is stopped");
        }
        open_choice(&page, &pair, 0, kind);
        page.wait_until("document.querySelector('[value=node2]').disabled");
        page.inspect(&format!("3-choice-{}", kind.replace('_', "-")));
        choose(&page, "node1", "node1");
        page.wait_for_verdict("unprotected");
        pair.cluster.revive(1).expect("it is off");
        page.wait_for_verdict("protected");
        assert_eq!(pair.primary(), Some(0));
    }
}

#[test]
fn prim_fails_beside_a_primary_that_is_only_unheard() {
    need::programs(&["nft"]);
    let setup = PairSetup { witness: false, ..PairSetup::default() };
    let site = ConsoleSite::start_with(setup, |_| {});
    drop_packets(&site.pair, Some("meta l4proto udp"));
    assert!(comes_true(|| site.pair.status(1).is_some_and(|it| it.state == State::Wait)));
    stop(&site.pair, 1);
    let refusal = site.pair.cluster.havre(1, &["prim"]).expect_err("node1 serves").to_string();
    assert!(refusal.contains("the virtual IP still answers"), "{refusal}");
}
