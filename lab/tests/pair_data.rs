//! Tests that no acknowledged record is lost, no matter how the primary fails. The tests use real
//! daemons, a replicated directory and a test application. The application makes each record
//! durable before it acknowledges the record. The tests need root.
//!
//! Each fault runs for one round. `HAVRE_ROUNDS=50` runs 50 rounds. With
//! `HAVRE_OTHER_RELEASE=PROGRAM`, the upgrade test starts from the `havre` program of another
//! release.

use std::{
    net::SocketAddr,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::{
    demo::{spec, workload::Workload},
    ledger,
    machines::pair::LaboratoryPair,
};

use crate::{
    need,
    support::{HolderWatch, program, rounds},
};

const LIMIT: Duration = Duration::from_secs(60);

/// Injects a fault into the primary under load, removes the fault, and then reads back every
/// acknowledged record.
fn nothing_is_lost(
    inject_fault: impl Fn(&mut LaboratoryPair, usize),
    heal: impl Fn(&mut LaboratoryPair, usize),
) {
    need::root();
    let program = program();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let spec = spec(directory.path(), program).expect("a new directory");
    let mut pair =
        LaboratoryPair::build(directory.path(), program, spec).expect("root may build a pair");
    pair.start_all().expect("the pair starts");
    let address: SocketAddr = (pair.virtual_address(), havre_lab::demo::PORT).into();
    let place = pair.cluster.lab().client_namespace().expect("a copy of a descriptor");
    let workload = Workload::start(place, address);
    let watch = HolderWatch::start(&pair);
    let mut faults = Vec::new();
    for round in 0..rounds() {
        assert!(
            workload.wait_for(100, LIMIT),
            "round {round}: the application does not respond before the fault"
        );
        let primary = pair.wait_until_whole(LIMIT).expect("both serve");
        faults.push(Instant::now());
        inject_fault(&mut pair, primary);
        pair.wait_for_one_of(1 - primary, &[State::Alone, State::Prim], LIMIT)
            .expect("the other node takes over");
        assert!(
            workload.wait_for(100, LIMIT),
            "round {round}: the application does not respond after the fault"
        );
        heal(&mut pair, primary);
        pair.wait_until_whole(LIMIT).expect("both serve");
    }
    let seen = workload.stop();
    let checks = watch.end();
    let found = pair
        .cluster
        .lab()
        .as_client(|| ledger::LedgerClient::connect(address, Duration::from_secs(10))?.read())
        .expect("the application can be read back");
    let lost: Vec<u64> = seen.lost(&found).collect();
    assert!(lost.is_empty(), "{} of {} lost: {lost:?}", lost.len(), seen.acknowledged.len());
    assert!(seen.acknowledged.len() >= 200, "{} acknowledged", seen.acknowledged.len());
    faults.push(Instant::now());
    let gaps: Vec<u128> = (faults.windows(2))
        .map(|round| seen.longest_gap_between(round[0], round[1]).as_millis())
        .collect();
    let acknowledged = seen.acknowledged.len();
    eprintln!(
        "{acknowledged} acknowledged, 0 lost, gaps {gaps:?} ms, {checks} checks of the address"
    );
}

#[test]
fn no_acknowledged_record_is_lost_when_everything_on_the_primary_is_killed() {
    nothing_is_lost(
        |pair, primary| pair.cluster.power_off(primary).expect("the machine can be killed"),
        |pair, primary| pair.cluster.revive(primary).expect("the machine starts again"),
    );
}

#[test]
fn no_acknowledged_record_is_lost_when_the_cable_of_the_primary_is_cut() {
    nothing_is_lost(
        |pair, primary| pair.cluster.lab().isolate(primary, 0).expect("it is cut"),
        |pair, primary| pair.cluster.lab().repair(primary, 0).expect("it is repaired"),
    );
}

#[test]
fn no_acknowledged_record_is_lost_when_the_daemon_of_the_primary_is_stopped() {
    nothing_is_lost(
        |pair, primary| pair.cluster.freeze_daemon(primary, true).expect("the daemon runs"),
        |pair, primary| pair.cluster.freeze_daemon(primary, false).expect("the daemon exists"),
    );
}

/// On an overloaded machine, a single switchover may rightly fall back to a resync.
#[test]
fn switchovers_under_load_need_no_new_generation() {
    nothing_is_lost(
        |pair, primary| {
            let generation = |node| pair.status(node).expect("it replies").lineage.current;
            let kept = [primary, 1 - primary, primary].map(|from| {
                let before = generation(from);
                pair.command(from, ModuleCommand::Swap).expect("it is accepted");
                pair.wait_for(1 - from, State::Prim, LIMIT).expect("the roles are exchanged");
                generation(1 - from) == before
            });
            assert!(kept.contains(&true));
        },
        |_, _| {},
    );
}

/// Runs `havre lab ...` and asserts that it succeeds. If it fails, its output says what went wrong
/// and how to reproduce it.
#[track_caller]
fn assert_lab_passes(arguments: &[&str]) {
    need::disks();
    let mut command = Command::new(program());
    let done = command.arg("lab").args(arguments).output().expect("the program starts");
    let output = [done.stdout, done.stderr].concat();
    let output = String::from_utf8_lossy(&output);
    eprintln!("{output}");
    assert!(done.status.success(), "havre lab {}: {}", arguments.join(" "), done.status);
}

#[track_caller]
fn assert_power_cuts_pass(sequence: &str) {
    assert_lab_passes(&["power", "-v", "--rounds", &rounds().to_string(), "--only", sequence]);
}

/// The secondary loses the data that it had received but not yet written. It then boots before the
/// primary does.
#[test]
fn a_power_cut_of_both_nodes_loses_no_acknowledged_record() {
    assert_power_cuts_pass("both,at-once,second,witness,secondary-returns-first");
}

#[test]
#[ignore = "soak: cuts the power in two more sequences"]
fn power_cuts_lose_no_acknowledged_record_in_the_worst_sequences() {
    assert_power_cuts_pass("both,resync,none,alone,two-disks");
    assert_power_cuts_pass("both,primary-dies-first,second,witness,again");
}

/// The archive was created by the first release, with `havre lab store PROGRAM FILE`.
#[test]
fn what_the_first_release_stored_is_opened_with_every_record() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let archive = root.join("../lab/tests/pair_support/stored-format-1.tar.gz");
    assert_lab_passes(&["open", "-v", archive.to_str().expect("ordinary characters")]);
}

/// `HAVRE_OTHER_RELEASE` names the program of the other release. Without it, the test uses a copy
/// of this program at a different path, as if each release were installed in its own folder.
#[test]
#[ignore = "soak: an ordinary test updates a pair with packages"]
fn a_pair_of_another_release_is_updated_node_by_node_and_loses_nothing() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let other = std::env::var_os("HAVRE_OTHER_RELEASE").map_or_else(
        || {
            let copy = folder.path().join("havre-other");
            std::fs::copy(program(), &copy).expect("there is room");
            copy
        },
        Into::into,
    );
    assert_lab_passes(&["update", "-v", other.to_str().expect("ordinary characters")]);
}
