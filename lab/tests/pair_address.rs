//! Tests which node holds the virtual IP address when machines, daemons and cables fail. The tests
//! use real daemons, a real witness and a real application in namespaces. They need root.
//!
//! Each fault runs for one round. `HAVRE_ROUNDS=50` runs 50 rounds.

use std::{
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::{
    demo::workload::Workload,
    machines::{
        Lab,
        pair::{LaboratoryPair, PairSpec},
    },
};

use crate::{
    need,
    support::{HolderWatch, program, rounds},
};

const PORT: u16 = 7000;
const LIMIT: Duration = Duration::from_secs(60);
/// The heartbeat timeout. It is long, so that a busy machine causes no failover.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Starts a pair that runs the ledger test server without replication. Each node has a separate
/// ledger, because only the address matters in these tests.
fn start() -> (LaboratoryPair, tempfile::TempDir) {
    let (mut pair, directory) = build(None);
    pair.start_all().expect("the pair starts");
    (pair, directory)
}

fn build(replicated: Option<PathBuf>) -> (LaboratoryPair, tempfile::TempDir) {
    need::root();
    let program = program();
    let start = format!(
        "#!/bin/sh\n{} ledger $SAFEUSERVAR/ledger 0.0.0.0:{PORT} &\necho $! > $SAFEUSERVAR/pid\n",
        program.display()
    );
    let stop = "#!/bin/sh\nkill -9 $(cat $SAFEUSERVAR/pid) || true\n".to_owned();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let spec = PairSpec {
        timeout: TIMEOUT,
        pulse: Duration::from_millis(100),
        excluded: None,
        replicated,
        scripts: vec![("start_prim".to_owned(), start), ("stop_prim".to_owned(), stop)],
        variables: Vec::new(),
    };
    let pair =
        LaboratoryPair::build(directory.path(), program, spec).expect("root may build a pair");
    (pair, directory)
}

/// Runs `fault` while checking that the two nodes never hold the virtual IP at the same time.
fn assert_single_holder_during<T>(
    pair: &mut LaboratoryPair,
    fault: impl FnOnce(&mut LaboratoryPair) -> T,
) -> T {
    let begun = Instant::now();
    let watch = HolderWatch::start(pair);
    let result = fault(pair);
    let checks = watch.end();
    // Make sure that the checks really ran. One check takes about a millisecond. To allow for a
    // busy machine, require only one check per 50 ms.
    let wanted = u64::try_from(begun.elapsed().as_millis() / 50).unwrap_or(u64::MAX) + 1;
    assert!(checks >= wanted, "only {checks} checks in {:?}", begun.elapsed());
    result
}

/// Waits until the pair has a primary and a secondary that is in sync. Returns the primary.
fn wait_until_in_sync(pair: &LaboratoryPair) -> usize {
    pair.wait_until_whole(LIMIT).expect("the nodes reach PRIM and SECOND again")
}

/// Injects a fault under load. Returns the client's longest wait for an acknowledgement after the
/// fault.
fn gap(pair: &mut LaboratoryPair, fault: impl FnOnce(&mut LaboratoryPair)) -> Duration {
    let place = pair.cluster.lab().client_namespace().expect("a copy of a descriptor");
    let workload = Workload::start(place, (pair.virtual_address(), PORT).into());
    assert!(workload.wait_for(20, LIMIT), "the application does not respond");
    let begun = Instant::now();
    assert_single_holder_during(pair, |pair| {
        fault(pair);
        assert!(workload.wait_for(20, LIMIT), "the application does not respond again");
    });
    workload.stop().longest_gap(begun)
}

#[test]
#[ignore = "soak: pair_data checks the holders of the address under the same fault"]
fn the_address_moves_when_everything_on_the_primary_is_killed_and_its_cable_cut() {
    let (mut pair, _directory) = start();
    for round in 0..rounds() {
        let primary = wait_until_in_sync(&pair);
        let took = gap(&mut pair, |pair| {
            pair.cluster.power_off(primary).expect("the machine can be killed")
        });
        eprintln!("round {round}: service gap {} ms", took.as_millis());
        assert!(took < TIMEOUT + Duration::from_secs(5), "{took:?}");
        assert_single_holder_during(&mut pair, |pair| {
            pair.cluster.revive(primary).expect("the machine starts again");
            wait_until_in_sync(pair)
        });
    }
}

#[test]
fn a_frozen_daemon_loses_the_address_before_the_other_node_sets_it() {
    let (mut pair, _directory) = start();
    for round in 0..rounds() {
        let primary = wait_until_in_sync(&pair);
        let took = gap(&mut pair, |pair| {
            pair.cluster.freeze_daemon(primary, true).expect("the daemon runs");
            pair.wait_for(1 - primary, State::Alone, LIMIT).expect("the other takes over");
        });
        eprintln!("round {round}: service gap {} ms", took.as_millis());
        assert!(took < TIMEOUT + Duration::from_secs(7), "{took:?}");
        assert_single_holder_during(&mut pair, |pair| {
            pair.cluster.freeze_daemon(primary, false).expect("the daemon exists");
            wait_until_in_sync(pair)
        });
    }
}

#[test]
#[ignore = "soak: pair_data checks the holders of the address under the same fault"]
fn a_cut_cable_never_makes_two_holders_and_clients_find_the_right_node_after_the_repair() {
    let (mut pair, _directory) = start();
    for round in 0..rounds() {
        let primary = wait_until_in_sync(&pair);
        let took =
            gap(&mut pair, |pair| pair.cluster.lab().isolate(primary, 0).expect("it is cut"));
        eprintln!("round {round}: service gap {} ms", took.as_millis());
        let after =
            gap(&mut pair, |pair| pair.cluster.lab().repair(primary, 0).expect("it is repaired"));
        eprintln!("round {round}: gap around the repair {} ms", after.as_millis());
        assert!(after < Duration::from_secs(1), "{after:?}");
        assert_single_holder_during(&mut pair, |pair| wait_until_in_sync(pair));
    }
}

#[test]
#[ignore = "soak: pair_data checks the holders of the address during switchovers"]
fn a_switchover_moves_the_address() {
    let (mut pair, _directory) = start();
    for round in 0..rounds() {
        let primary = wait_until_in_sync(&pair);
        let took = gap(&mut pair, |pair| {
            pair.command(primary, ModuleCommand::Swap).expect("it is accepted");
            pair.wait_for(1 - primary, State::Prim, LIMIT).expect("the roles are exchanged");
        });
        eprintln!("round {round}: service gap {} ms", took.as_millis());
        assert!(took < Duration::from_secs(5), "{took:?}");
    }
    wait_until_in_sync(&pair);
}

/// Replaces the addresses in one node's cluster configuration with host names, and replaces that
/// node's `/etc/hosts` with `hosts`.
fn name_nodes(pair: &LaboratoryPair, number: usize, hosts: &str) {
    let file = pair.cluster.state_dir(number).join("cluster/membership.json");
    let mut text = std::fs::read_to_string(&file).expect("it is a member");
    for (node, name) in [(0, "node1"), (1, "node2")] {
        let address = format!("addr=\\\"{}\\\"", Lab::machine_v4(0, node));
        assert!(text.contains(&address), "{text}");
        text = text.replace(&address, &format!("addr=\\\"{name}\\\""));
    }
    std::fs::write(&file, text).expect("written");
    let machine = pair.cluster.lab().machine(number);
    let file = machine.directory().join("hosts");
    std::fs::write(&file, hosts).expect("written");
    let mut mount = Command::new("mount");
    let mut mount =
        machine.spawn(mount.arg("--bind").arg(file).arg("/etc/hosts")).expect("mount is installed");
    assert!(mount.wait().expect("it ends").success());
}

/// Distributions often map a machine's own name to a loopback address in `/etc/hosts`. In this test
/// both nodes have such an entry. In addition, the first node cannot resolve the second node's name
/// at all.
#[test]
#[ignore = "soak: tries one more fault of name resolution"]
fn nodes_find_each_other_although_their_names_resolve_wrongly_on_one_of_them() {
    let common = tempfile::tempdir().expect("a temporary directory");
    let (mut pair, _directory) = build(Some(common.path().to_owned()));
    let [one, two] = [0, 1].map(|node| Lab::machine_v4(0, node));
    name_nodes(&pair, 0, "127.0.0.1 localhost\n127.0.1.1 node1\n");
    name_nodes(&pair, 1, &format!("127.0.1.1 node2\n{one} node1\n{two} node2\n"));
    pair.start_all().expect("the pair starts");
    wait_until_in_sync(&pair);
}
