//! Tests the HTTP health check of real daemons. A client queries it as a load balancer would,
//! during the start, switchover, failover and stop of a mirror. Needs root. `--nocapture` shows
//! every reply.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::machines::pair::{LaboratoryPair, MODULE, PairSpec};

use crate::{
    need,
    support::{health, http_code, program},
};

const LIMIT: Duration = Duration::from_secs(30);

fn start() -> (LaboratoryPair, tempfile::TempDir) {
    need::root();
    let program = program();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let spec = PairSpec {
        // The timeout is long, so that a busy machine causes no failover. The test needs the nodes
        // to keep the roles that it gives them.
        timeout: Duration::from_secs(3),
        pulse: Duration::from_millis(100),
        excluded: None,
        replicated: None,
        scripts: Vec::new(),
        variables: Vec::new(),
    };
    let pair =
        LaboratoryPair::build(directory.path(), program, spec).expect("root may build a pair");
    (pair, directory)
}

/// Queries both health check paths of a node over IPv4 and IPv6, and asserts that all four status
/// codes agree. Returns that code, or `None` if the node does not reply.
#[track_caller]
fn code(pair: &LaboratoryPair, node: usize) -> Option<u16> {
    let machine = pair.cluster.lab().machine(node);
    let addresses: [IpAddr; 2] = [machine.v4(0).into(), machine.v6(0).into()];
    let paths = [format!("/var/modules/{MODULE}/ready.txt"), format!("/health/{MODULE}")];
    let mut codes = Vec::new();
    for address in addresses {
        for path in &paths {
            let reply = pair.cluster.lab().as_client(|| health(address, path));
            eprintln!("node{} GET {path} of {address}:\n{reply:?}", node + 1);
            let code = reply.ok().and_then(|reply| http_code(&reply));
            codes.push(code);
        }
    }
    assert!(codes.iter().all(|code| *code == codes[0]), "{codes:?}");
    codes[0]
}

/// Waits until a node replies with the status `code` at `/health/MODULE`.
#[track_caller]
fn wait_for_code(pair: &LaboratoryPair, node: usize, code: u16) {
    let begun = Instant::now();
    let address = pair.cluster.lab().machine(node).v4(0).into();
    let path = format!("/health/{MODULE}");
    loop {
        let reply = pair.cluster.lab().as_client(|| health(address, &path));
        if matches!(&reply, Ok(a) if a.starts_with(&format!("HTTP/1.1 {code} "))) {
            return;
        }
        assert!(begun.elapsed() < LIMIT, "node{} is not {code}: {reply:?}", node + 1);
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
#[ignore = "soak: an ordinary test follows a mirror with curl"]
fn a_load_balancer_follows_the_primary_through_start_switchover_failover_and_stop() {
    let (mut pair, _directory) = start();
    assert_eq!(code(&pair, 0), None, "no daemon, no answer");
    for number in [2, 0, 1] {
        pair.cluster.start(number).expect("it starts");
    }
    for node in [0, 1] {
        pair.wait_for(node, State::Stop, LIMIT).expect("daemons run");
        assert_eq!(code(&pair, node), Some(404), "stopped");
    }
    pair.bring_to(0, State::Alone, ModuleCommand::Prim { full_resync: false, force: false })
        .expect("it starts");
    wait_for_code(&pair, 0, 200);
    pair.bring_to(1, State::Second, ModuleCommand::Second { full_resync: false })
        .expect("it starts");
    pair.wait_for(0, State::Prim, LIMIT).expect("it starts");
    assert_eq!((code(&pair, 0), code(&pair, 1)), (Some(200), Some(404)), "PRIM and SECOND");

    pair.command(0, ModuleCommand::Swap).expect("accepted");
    pair.wait_for(1, State::Prim, LIMIT).expect("it swaps");
    pair.wait_for(0, State::Second, LIMIT).expect("it swaps");
    wait_for_code(&pair, 1, 200);
    assert_eq!(code(&pair, 0), Some(404), "SECOND");

    let fault = Instant::now();
    pair.cluster.power_off(1).expect("it dies");
    wait_for_code(&pair, 0, 200);
    eprintln!("the other node answers 200 after {} ms", fault.elapsed().as_millis());
    assert_eq!((code(&pair, 0), code(&pair, 1)), (Some(200), None), "one is dead");

    pair.cluster.freeze_daemon(0, true).expect("it runs");
    assert_eq!(code(&pair, 0), None, "a daemon that hangs answers nothing");
    pair.cluster.freeze_daemon(0, false).expect("it runs");
    pair.cluster.revive(1).expect("it comes back");
    let begun = Instant::now();
    let primary = loop {
        if let Some(primary) = pair.primary() {
            break primary;
        }
        assert!(begun.elapsed() < LIMIT, "no node is primary");
        std::thread::sleep(Duration::from_millis(20));
    };
    wait_for_code(&pair, primary, 200);
    pair.command(primary, ModuleCommand::Stop).expect("accepted");
    pair.wait_for(primary, State::Stop, LIMIT).expect("it stops");
    assert_eq!(code(&pair, primary), Some(404), "stopped");
}
