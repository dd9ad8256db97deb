//! Real daemons, a real witness and a real application in namespaces: who holds the virtual
//! address when nodes, daemons and cables fail. Needs root.
//!
//! `HAVRE_ROUNDS=50` runs more rounds than the two that each fault gets otherwise.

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
/// Silence after which a node is given up: so long that a busy machine causes no takeover.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The ledger without replication: each node has its own; only the address matters here.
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

/// Runs a fault while watching that the address never has two holders.
fn watched<T>(pair: &mut LaboratoryPair, fault: impl FnOnce(&mut LaboratoryPair) -> T) -> T {
    let begun = Instant::now();
    let watch = HolderWatch::start(pair);
    let result = fault(pair);
    let looks = watch.end();
    // A look takes about a millisecond; a busy machine is given fifty times that.
    let wanted = u64::try_from(begun.elapsed().as_millis() / 50).unwrap_or(u64::MAX) + 1;
    assert!(looks >= wanted, "only {looks} looks in {:?}", begun.elapsed());
    result
}

/// Waits until both nodes serve; returns the primary.
fn both_serve(pair: &LaboratoryPair) -> usize {
    pair.wait_until_whole(LIMIT).expect("the pair is whole again")
}

/// Makes a fault under load; returns the longest time without an acknowledgement after it.
fn gap(pair: &mut LaboratoryPair, fault: impl FnOnce(&mut LaboratoryPair)) -> Duration {
    let place = pair.cluster.lab().client_namespace().expect("a copy of a descriptor");
    let workload = Workload::start(place, (pair.virtual_address(), PORT).into());
    assert!(workload.wait_for(20, LIMIT), "the application does not answer");
    let begun = Instant::now();
    watched(pair, |pair| {
        fault(pair);
        assert!(workload.wait_for(20, LIMIT), "the application does not answer again");
    });
    workload.stop().longest_gap(begun)
}

#[test]
fn the_address_moves_when_everything_on_the_primary_is_killed_and_its_cable_cut() {
    let (mut pair, _directory) = start();
    for round in 0..rounds() {
        let primary = both_serve(&pair);
        let took = gap(&mut pair, |pair| {
            pair.cluster.power_off(primary).expect("the machine can be killed")
        });
        eprintln!("round {round}: service gap {} ms", took.as_millis());
        assert!(took < TIMEOUT + Duration::from_secs(5), "{took:?}");
        watched(&mut pair, |pair| {
            pair.cluster.revive(primary).expect("the machine starts again");
            both_serve(pair)
        });
    }
}

#[test]
fn a_frozen_daemon_loses_the_address_before_the_other_node_sets_it() {
    let (mut pair, _directory) = start();
    for round in 0..rounds() {
        let primary = both_serve(&pair);
        let took = gap(&mut pair, |pair| {
            pair.cluster.freeze_daemon(primary, true).expect("the daemon runs");
            pair.wait_for(1 - primary, State::Alone, LIMIT).expect("the other takes over");
        });
        eprintln!("round {round}: service gap {} ms", took.as_millis());
        assert!(took < TIMEOUT + Duration::from_secs(7), "{took:?}");
        watched(&mut pair, |pair| {
            pair.cluster.freeze_daemon(primary, false).expect("the daemon exists");
            both_serve(pair)
        });
    }
}

#[test]
fn a_cut_cable_never_makes_two_holders_and_clients_find_the_right_node_after_the_repair() {
    let (mut pair, _directory) = start();
    for round in 0..rounds() {
        let primary = both_serve(&pair);
        let took =
            gap(&mut pair, |pair| pair.cluster.lab().isolate(primary, 0).expect("it is cut"));
        eprintln!("round {round}: service gap {} ms", took.as_millis());
        let after =
            gap(&mut pair, |pair| pair.cluster.lab().repair(primary, 0).expect("it is repaired"));
        eprintln!("round {round}: gap around the repair {} ms", after.as_millis());
        assert!(after < Duration::from_secs(1), "{after:?}");
        watched(&mut pair, |pair| both_serve(pair));
    }
}

#[test]
fn a_swap_moves_the_address() {
    let (mut pair, _directory) = start();
    for round in 0..rounds() {
        let primary = both_serve(&pair);
        let took = gap(&mut pair, |pair| {
            pair.command(primary, ModuleCommand::Swap).expect("the daemon obeys");
            pair.wait_for(1 - primary, State::Prim, LIMIT).expect("the roles are exchanged");
        });
        eprintln!("round {round}: service gap {} ms", took.as_millis());
        assert!(took < Duration::from_secs(5), "{took:?}");
    }
    both_serve(&pair);
}

/// Replaces the addresses in one node's `cluster.xml` by the nodes' names, and its `/etc/hosts` by
/// `hosts`.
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

/// As a distribution leaves `/etc/hosts`: the node's own name leads to an address that only the
/// node itself has. One of the two nodes does not know the other's name either.
#[test]
fn nodes_find_each_other_by_names_that_lead_astray_on_one_of_them() {
    let common = tempfile::tempdir().expect("a temporary directory");
    let (mut pair, _directory) = build(Some(common.path().to_owned()));
    let [one, two] = [0, 1].map(|node| Lab::machine_v4(0, node));
    name_nodes(&pair, 0, "127.0.0.1 localhost\n127.0.1.1 node1\n");
    name_nodes(&pair, 1, &format!("127.0.1.1 node2\n{one} node1\n{two} node2\n"));
    pair.start_all().expect("the pair starts");
    both_serve(&pair);
}
