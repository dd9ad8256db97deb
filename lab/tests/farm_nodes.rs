//! Tests the health check for external load balancers. The test uses the real daemons of a farm
//! without a shared address. Needs root.

use std::time::Duration;

use havre_core::{
    effect::ModuleCommand,
    status::{Phase, State},
};
use havre_lab::machines::farm::{FarmSpec, LaboratoryFarm, MODULE, WebServer};

use crate::{
    need,
    support::{self, http_code, program},
};

const LIMIT: Duration = Duration::from_secs(30);

fn farm() -> (LaboratoryFarm, tempfile::TempDir) {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let server = WebServer::choose(program());
    eprintln!("web server: {server:?}");
    let spec = FarmSpec::of(3, None, &server);
    let farm =
        LaboratoryFarm::build(directory.path(), program(), spec).expect("root may build a farm");
    (farm, directory)
}

/// Returns the HTTP status that a load balancer gets from a node, or `None` if the node does not
/// reply.
fn health(farm: &LaboratoryFarm, node: usize) -> Option<u16> {
    let address = farm.cluster.lab().machine(node).v4(0).into();
    let ask = || support::health(address, &format!("/health/{MODULE}"));
    let reply = farm.cluster.lab().as_client(ask).ok()?;
    eprintln!("node{}: {}", node + 1, reply.replace("\r\n", " | "));
    http_code(&reply)
}

#[test]
fn only_the_farm_nodes_that_are_up_are_healthy() {
    let (mut farm, _directory) = farm();
    farm.start_all().expect("three nodes share");
    for node in 0..3 {
        assert_eq!(health(&farm, node), Some(200), "UP Ready");
    }
    farm.cluster.command(1, MODULE, ModuleCommand::Stop).expect("accepted");
    farm.cluster.wait_for(1, MODULE, &[State::Stop], LIMIT).expect("it stops");
    assert_eq!((health(&farm, 0), health(&farm, 1)), (Some(200), Some(404)));
    farm.cluster.power_off(2).expect("it dies");
    assert_eq!((health(&farm, 0), health(&farm, 2)), (Some(200), None));
    let status = farm.status(0).expect("it answers");
    assert_eq!((status.state, status.phase), (State::Up, Phase::Ready), "nodes are independent");
}
