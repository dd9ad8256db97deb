//! Tests the console's history, which derives a list of incidents from the logs of real daemons.
//! The web page that shows the history is tested in `console_alarms`.

use std::{fs, time::Duration};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::{
    demo,
    machines::{
        cluster::Cluster,
        farm::{FarmSpec, LaboratoryFarm, WebServer},
        pair::{LaboratoryPair, PairSpec},
    },
};
use havre_runtime::api::client::AdminClient;
use serde_json::Value;

use crate::{
    console_support::{LIMIT, comes_true},
    need,
    support::program,
};

/// Waits until the first node reports exactly the expected incidents. `expected` holds the
/// beginning of each incident's summary, oldest first. Returns the incidents in that order.
#[track_caller]
fn wait_for_incidents(cluster: &Cluster, module: &str, expected: &[&str]) -> Vec<Value> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("built");
    let client = AdminClient::of(&cluster.state_dir(0));
    let path = format!("/api/v1/cluster/modules/{module}/history");
    let mut history = Value::Null;
    let fits = comes_true(|| {
        history = runtime.block_on(client.get(&path)).unwrap_or_default();
        let incidents = history["incidents"].as_array().into_iter().flatten().rev();
        let summaries: Vec<&str> = incidents.filter_map(|one| one["summary"].as_str()).collect();
        summaries.len() == expected.len()
            && summaries.iter().zip(expected).all(|(a, b)| a.starts_with(b))
    });
    assert!(fits, "{history:#}");
    history["incidents"].as_array().into_iter().flatten().rev().cloned().collect()
}

#[test]
fn a_restart_a_cut_cable_a_dead_secondary_and_a_stop_are_one_incident_each_for_good() {
    need::root();
    let directory = tempfile::tempdir().expect("a directory");
    let spec = demo::spec(directory.path(), program()).expect("a module");
    let spec = PairSpec { timeout: Duration::from_secs(3), ..spec };
    let mut pair = LaboratoryPair::build(directory.path(), program(), spec).expect("a laboratory");
    pair.start_all().expect("starts");
    let mut expected = [
        "Start with the data on node1, requested by root.",
        "Restart on node1, requested by root. Users waited",
        "Heartbeats between node1 and node2 were lost; node2 took over. Users waited about",
        "node1 failed. The application kept running. Its writes were paused for up to",
        "Stop on node1, node2, requested by root. The application has been down since",
    ];
    pair.command(0, ModuleCommand::Restart).expect("restarts");
    wait_for_incidents(&pair.cluster, "demo", &expected[..2]);
    pair.cluster.lab().isolate(0, 0).expect("cuts");
    pair.wait_for(1, State::Alone, LIMIT).expect("takes over");
    pair.cluster.lab().repair(0, 0).expect("repairs");
    pair.wait_until_whole(LIMIT).expect("heals");
    pair.cluster.power_off(0).expect("dies");
    assert!(comes_true(|| pair.status(1).is_some_and(|status| !status.peers[0].alive)));
    pair.cluster.revive(0).expect("returns");
    pair.wait_until_whole(LIMIT).expect("heals");
    for node in [0, 1] {
        pair.cluster.havre(node, &["stop", "-m", "demo"]).expect("stops");
        pair.cluster.wait_for(node, "demo", &[State::Stop], LIMIT).expect("is stopped");
    }
    let before = wait_for_incidents(&pair.cluster, "demo", &expected);

    // Neither another timeout nor the removal of the module from a node changes the past.
    let file = pair.cluster.state_dir(0).join("modules/demo/conf/userconfig.xml");
    let text = fs::read_to_string(&file).expect("it is installed");
    fs::write(file, text.replace("timeout=\"3000ms\"", "timeout=\"30s\"")).expect("writes");
    pair.cluster.havre(0, &["module", "config", "-m", "demo"]).expect("applies");
    expected[4] = "Change of settings on node1, node2, requested by root.";
    let after = wait_for_incidents(&pair.cluster, "demo", &expected);
    assert_eq!(after[..4], before[..4]);
    assert!(!after[4].to_string().contains("service has started"), "{:#}", after[4]);
    pair.cluster.havre(0, &["module", "deconfig", "-m", "demo"]).expect("removes");
    assert!(comes_true(|| pair.status(0).is_none()));
    assert_eq!(wait_for_incidents(&pair.cluster, "demo", &expected)[..4], before[..4]);
}

#[test]
#[ignore = "soak: derives one more kind of incident"]
fn the_death_of_a_member_of_a_farm_is_one_incident() {
    need::root();
    let directory = tempfile::tempdir().expect("a directory");
    let spec = FarmSpec::of(3, None, &WebServer::choose(program()));
    let spec = FarmSpec { pulse: Duration::from_millis(200), lost_counts: (15, 15), ..spec };
    let mut farm = LaboratoryFarm::build(directory.path(), program(), spec).expect("a laboratory");
    farm.start_all().expect("shares");
    farm.cluster.power_off(2).expect("dies");
    let not_responding =
        "node3 stopped responding. The application kept running on another server.";
    wait_for_incidents(&farm.cluster, "web", &["Start on", not_responding]);
    farm.cluster.revive(2).expect("returns");
    farm.wait_shared(&[0, 1, 2], LIMIT).expect("shares again");
    wait_for_incidents(&farm.cluster, "web", &["Start on", "node3 failed."]);
}
