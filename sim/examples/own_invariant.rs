//! Adds an invariant: an application must never run on a copy that lacks an acknowledged write. The
//! invariant holds with a witness, and a partition breaks it without one.

use std::{collections::BTreeMap, time::Duration};

use havre_sim::{
    ClusterView, Fault, Server, SimCluster, SimEvent, SimInvariant, SimScenario, WriteId,
};

#[derive(Clone, Default)]
struct NothingIsForgotten {
    newest: BTreeMap<u64, WriteId>,
}

impl SimInvariant for NothingIsForgotten {
    fn check(&mut self, event: &SimEvent, cluster: &ClusterView<'_>) -> Option<String> {
        let SimEvent::Acknowledged { node, writes } = event else { return None };
        self.newest.extend(writes.iter().copied());
        let mut all = self.newest.iter();
        let (block, _) =
            all.find(|(block, write)| cluster.stored(*node, **block) < Some(**write))?;
        Some(format!("node {node} has forgotten block {block}"))
    }
}

fn main() {
    let run = |cluster| {
        SimScenario::new(cluster)
            .invariant(NothingIsForgotten::default())
            .after(Duration::from_secs(2), Fault::Partition(Server::Primary, Server::Secondary))
            .after(Duration::from_secs(15), Fault::PowerCut(Server::Node(0)))
            .after(Duration::from_secs(15), Fault::Repair)
            .run(1)
    };
    let report = run(SimCluster::mirror());
    assert!(report.passed(), "{report:?}");
    let report = run(SimCluster::mirror().without_witness());
    let own = report.violations.iter().find(|it| it.text.contains("has forgotten"));
    println!("without a witness: {}", own.expect("a split brain loses writes").text);
}

#[test]
fn the_example_runs() {
    main();
}
