//! Tests how real daemons identify each other in three difficult cases: a clone of a node is
//! running, a node was restored from a snapshot, or the host names resolve to both IPv4 and IPv6.
//! Needs root.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use havre_core::status::State;
use havre_lab::machines::{
    Lab,
    pair::{LaboratoryPair, MODULE, PairSpec, WITNESS},
};
use havre_runtime::system::store::Store;

use crate::{need, support::program};

const LIMIT: Duration = Duration::from_secs(60);

fn build(directory: &Path) -> LaboratoryPair {
    let (data, lab) = (directory.join("data"), directory.join("lab"));
    [&data, &lab].iter().try_for_each(fs::create_dir).expect("new directories");
    let spec = PairSpec {
        timeout: Duration::from_secs(3),
        pulse: Duration::from_millis(100),
        excluded: None,
        replicated: Some(data),
        scripts: Vec::new(),
        variables: Vec::new(),
    };
    LaboratoryPair::build(&lab, program(), spec).expect("root may build a pair")
}

#[track_caller]
fn run(pair: &LaboratoryPair, machine: usize, command: &mut Command) {
    let mut child = pair.cluster.spawn(machine, command).expect("the program is installed");
    assert!(child.wait().expect("it ends").success(), "{command:?}");
}

/// Replaces the nodes' addresses in the cluster configuration with host names, and installs `hosts`
/// as `/etc/hosts` on both nodes.
fn use_names(pair: &LaboratoryPair, hosts: &str) {
    for number in [0, 1] {
        let file = pair.cluster.state_dir(number).join("cluster/membership.json");
        let mut text = fs::read_to_string(&file).expect("it is a member");
        for (node, name) in [(0, "node1"), (1, "node2")] {
            let address = format!("addr=\\\"{}\\\"", Lab::machine_v4(0, node));
            text = text.replace(&address, &format!("addr=\\\"{name}\\\""));
        }
        fs::write(&file, text).expect("written");
        set_hosts(pair, number, hosts);
    }
}

fn set_hosts(pair: &LaboratoryPair, machine: usize, hosts: &str) {
    let file = pair.cluster.lab().machine(machine).directory().join("hosts");
    fs::write(&file, hosts).expect("written");
    run(pair, machine, Command::new("mount").arg("--bind").arg(file).arg("/etc/hosts"));
}

fn ipv4_hosts() -> String {
    format!("{} node1\n{} node2\n", Lab::machine_v4(0, 0), Lab::machine_v4(0, 1))
}

/// Copies a node's state directory to a new machine and starts a daemon there. The daemon is killed
/// when its machine is shut down.
fn boot_clone(pair: &mut LaboratoryPair, original: usize) -> (usize, Child) {
    let name = format!("clone{original}");
    let clone = pair.cluster.lab_mut().add_machine(&name, &[]).expect("one more machine");
    set_hosts(pair, clone, &ipv4_hosts());
    let (from, to) = (pair.cluster.state_dir(original), pair.cluster.state_dir(clone));
    // The exit status is ignored, because files of the running daemon may disappear during the
    // copy.
    Command::new("cp").arg("-aT").arg(from).arg(&to).status().expect("cp is installed");
    let mut daemon = Command::new(program());
    daemon.arg("--state-dir").arg(to).arg("daemon").stdout(Stdio::null()).stderr(Stdio::null());
    (clone, pair.cluster.spawn(clone, &mut daemon).expect("the daemon starts"))
}

#[track_caller]
fn until(what: &str, holds: impl Fn() -> bool) {
    let end = Instant::now() + LIMIT;
    while !holds() {
        assert!(Instant::now() < end, "not within {LIMIT:?}: {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn a_clone_is_reported_and_changes_nothing(original: usize, has_names: bool) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut pair = build(directory.path());
    if has_names {
        use_names(&pair, &ipv4_hosts());
    }
    pair.start_all().expect("the pair starts");
    let changed_at = |pair: &LaboratoryPair| [0, 1].map(|n| pair.status(n).map(|s| s.since));
    let before = changed_at(&pair);
    let (clone, mut daemon) = boot_clone(&mut pair, original);
    let [real, copy] = [original, clone].map(|machine| Lab::machine_v4(0, machine));
    let report = format!("two machines claim to be node{}: {real} and ", original + 1);
    let reports = |text: &str| text.contains(&report) && text.contains(&copy.to_string());
    for machine in [0, 1, clone] {
        let state = || pair.cluster.havre(machine, &["state"]).unwrap_or_default();
        until("`havre state` reports the clone", || reports(&state()));
    }
    for machine in [0, 1, WITNESS] {
        let log = || fs::read_to_string(pair.cluster.trace_file(machine)).unwrap_or_default();
        until("the log reports the clone", || reports(&log()));
    }
    let is_stopped = |pair: &LaboratoryPair| {
        pair.cluster.status(clone, MODULE).is_some_and(|s| s.state == State::Stop)
    };
    until("the clone stops its module", || is_stopped(&pair));
    assert_eq!(changed_at(&pair), before, "the real nodes have changed their states");
    pair.cluster.stop(original, LIMIT).expect("the real daemon ends");
    pair.cluster.start(original).expect("the real daemon starts");
    pair.wait_until_whole(LIMIT).expect("the real node is let in again");
    assert!(is_stopped(&pair));
    drop(pair);
    daemon.wait().expect("the clone's daemon has ended with its machine");
}

#[test]
fn a_clone_of_the_primary_is_reported_and_changes_nothing() {
    need::root();
    a_clone_is_reported_and_changes_nothing(0, true);
}

#[test]
#[ignore = "soak: an ordinary test clones the primary"]
fn a_clone_of_the_secondary_is_reported_with_numeric_addresses_too() {
    need::root();
    a_clone_is_reported_and_changes_nothing(1, false);
}

#[test]
fn a_node_whose_incarnation_went_back_is_accepted_again() {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut pair = build(directory.path());
    let records = Store::open(pair.cluster.state_dir(1).join("records")).expect("a directory");
    records.write("run", b"9000000000000").expect("a run from the year 2255");
    pair.start_all().expect("the pair starts");
    pair.cluster.stop(1, LIMIT).expect("the daemon ends");
    records.write("run", b"1").expect("the record of a snapshot");
    pair.cluster.start(1).expect("the daemon starts");
    pair.wait_until_whole(LIMIT).expect("the peer accepts it");
    until("the witness answers it", || {
        pair.cluster.snapshot(1).is_some_and(|snapshot| snapshot.node.witness == Some(true))
    });
}

#[test]
fn nodes_use_ipv4_if_the_ipv6_address_of_one_of_them_is_unreachable() {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut pair = build(directory.path());
    let [one, two] = [0, 1].map(|node| pair.cluster.lab().machine(node).v6(0));
    use_names(&pair, &format!("{one} node1\n{two} node2\n{}", ipv4_hosts()));
    let switch_off = || fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1");
    pair.cluster.lab().machine(1).enter(switch_off).expect("node2 has a network of its own");
    pair.start_all().expect("the pair starts");
    for (machine, other) in [(0, "node2"), (1, "node1")] {
        pair.cluster.havre(machine, &["-H", other, "state"]).expect("the command port is reached");
    }
    pair.cluster.havre(0, &["swap", "-m", MODULE]).expect("the switchover is accepted");
    pair.wait_for(1, State::Prim, LIMIT).expect("node1 replicates from node2");
}
