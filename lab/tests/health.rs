//! The health check of real daemons, asked by a client as a load balancer does, through start,
//! failover, swap and stop of a mirror. Needs root. `--nocapture` shows every answer.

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
        // So long that a busy machine causes no takeover: the test relies on the roles that it
        // orders.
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

/// Asks a node at both paths over IPv4 and IPv6; all answers must say the same.
#[track_caller]
fn code(pair: &LaboratoryPair, node: usize) -> Option<u16> {
    let machine = pair.cluster.lab().machine(node);
    let addresses: [IpAddr; 2] = [machine.v4(0).into(), machine.v6(0).into()];
    let paths = [format!("/var/modules/{MODULE}/ready.txt"), format!("/health/{MODULE}")];
    let mut codes = Vec::new();
    for address in addresses {
        for path in &paths {
            let answer = pair.cluster.lab().as_client(|| health(address, path));
            eprintln!("node{} GET {path} of {address}:\n{answer:?}", node + 1);
            let code = answer.ok().and_then(|answer| http_code(&answer));
            codes.push(code);
        }
    }
    assert!(codes.iter().all(|code| *code == codes[0]), "{codes:?}");
    codes[0]
}

/// Waits until a node answers with a code at its first path.
#[track_caller]
fn becomes(pair: &LaboratoryPair, node: usize, code: u16) {
    let begun = Instant::now();
    let address = pair.cluster.lab().machine(node).v4(0).into();
    let path = format!("/health/{MODULE}");
    loop {
        let answer = pair.cluster.lab().as_client(|| health(address, &path));
        if matches!(&answer, Ok(a) if a.starts_with(&format!("HTTP/1.1 {code} "))) {
            return;
        }
        assert!(begun.elapsed() < LIMIT, "node{} is not {code}: {answer:?}", node + 1);
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_load_balancer_follows_the_primary_through_start_swap_failover_and_stop() {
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
    becomes(&pair, 0, 200);
    pair.bring_to(1, State::Second, ModuleCommand::Second { full_resync: false })
        .expect("it starts");
    pair.wait_for(0, State::Prim, LIMIT).expect("it starts");
    assert_eq!((code(&pair, 0), code(&pair, 1)), (Some(200), Some(404)), "PRIM and SECOND");

    pair.command(0, ModuleCommand::Swap).expect("accepted");
    pair.wait_for(1, State::Prim, LIMIT).expect("it swaps");
    pair.wait_for(0, State::Second, LIMIT).expect("it swaps");
    becomes(&pair, 1, 200);
    assert_eq!(code(&pair, 0), Some(404), "SECOND");

    let fault = Instant::now();
    pair.cluster.power_off(1).expect("it dies");
    becomes(&pair, 0, 200);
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
        assert!(begun.elapsed() < LIMIT, "nobody serves");
        std::thread::sleep(Duration::from_millis(20));
    };
    becomes(&pair, primary, 200);
    pair.command(primary, ModuleCommand::Stop).expect("accepted");
    pair.wait_for(primary, State::Stop, LIMIT).expect("it stops");
    assert_eq!(code(&pair, primary), Some(404), "stopped");
}
