//! Adds a workload that behaves like a database: it appends to a log and updates a table.

use std::time::Duration;

use havre_sim::{Fault, Request, Server, SimCluster, SimScenario, SimWorkload};

const LOG_BLOCKS: u64 = 16;
const TABLE_BLOCKS: u64 = 48;

#[derive(Clone, Default)]
struct Database {
    commits: u64,
}

impl SimWorkload for Database {
    fn next(&mut self, random: u64) -> Request {
        let row = LOG_BLOCKS + random / 4 % TABLE_BLOCKS;
        if random.is_multiple_of(4) {
            return Request::Read(row);
        }
        self.commits += 1;
        let checkpoint = self.commits.is_multiple_of(10).then_some(row);
        Request::Write([self.commits % LOG_BLOCKS].into_iter().chain(checkpoint).collect())
    }
}

fn main() {
    let scenario = SimScenario::new(SimCluster::mirror())
        .workload(Database::default())
        .after(Duration::from_secs(3), Fault::Switchover)
        .after(Duration::from_secs(5), Fault::PowerCut(Server::Primary))
        .after(Duration::from_secs(5), Fault::Repair);
    for seed in 0..10 {
        let report = scenario.run(seed);
        assert!(report.passed(), "{report:?}");
        println!("seed {seed}: {} commits, outage {:.1?}", report.acknowledged, report.outage);
    }
}

#[test]
fn the_example_runs() {
    main();
}
