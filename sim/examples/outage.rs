//! Prints how the heartbeat timeout determines the outage after a power cut.

use std::time::Duration;

use havre_sim::{Fault, Server, SimCluster, SimScenario};

fn main() {
    for timeout in [1, 5, 30].map(Duration::from_secs) {
        let scenario = SimScenario::new(SimCluster::mirror().timeout(timeout))
            .after(Duration::from_secs(2), Fault::PowerCut(Server::Primary))
            .after(timeout * 3, Fault::Repair);
        let reports = Vec::from_iter((0..5).map(|seed| scenario.run(seed)));
        assert!(reports.iter().all(|report| report.passed()), "{reports:?}");
        let longest = reports.iter().map(|report| report.outage).max().unwrap_or_default();
        println!("timeout {timeout:?}: longest outage {longest:.1?}");
    }
}

#[test]
fn the_example_runs() {
    main();
}
