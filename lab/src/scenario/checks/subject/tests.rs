//! Tests that every kind of checker in a scenario gets a valid configuration for real machines.

use havre_core::config::{
    checker::{CHECKERS, CheckerKind},
    cluster, module,
};
use havre_sim::scenario::Scenario;

use super::*;
use crate::scenario::stage;

const CLUSTER: &str = r#"<cluster><lans><lan name="default">
<node name="node1" addr="10.0.0.1"/><node name="node2" addr="10.0.0.2"/></lan></lans></cluster>"#;

/// Returns a setup with one checker of each kind.
fn setup() -> ClusterSetup {
    let mut text = "format = 1\nname = \"kinds\"\ntimeline = []\n".to_owned();
    for scenario in CHECKERS.iter().filter_map(|spec| spec.scenario.as_ref()) {
        let _ = writeln!(text, "[[check]]\nkind = \"{}\"\nident = \"net0\"", scenario.kind);
    }
    Scenario::parse("kinds.toml", &text).expect("the scenario is correct").plan.setup
}

#[test]
fn every_kind_of_checker_is_written_as_valid_xml() {
    let setup = setup();
    let watching = CheckerSetup::new(&setup, Path::new("/bin/havre"), 7_000, 1.0);
    let text = format!(
        "<safe><service mode=\"mirror\"><heart><heartbeat name=\"default\"/></heart>{}<user/>\
         </service></safe>",
        watching.elements
    );
    let cluster = cluster::parse(Path::new("cluster.xml"), CLUSTER).expect("it is correct").value;
    let config = module::parse(Path::new("u.xml"), &text, &cluster, &BTreeMap::new());
    let config = config.unwrap_or_else(|errors| panic!("{text}\n{errors}")).value;
    let row = |c: &CheckerConfig| (c.resource(), c.when.clone(), c.action, c.shared);
    let [written, wanted] = [&config.checks, &setup.checks]
        .map(|checks| checks.checkers.iter().map(row).collect::<Vec<_>>());
    assert_eq!(written, wanted);
    assert!(config.checks.checkers.iter().all(|c| watching.subjects.contains_key(&c.resource())));
    let [CheckerConfig { kind: CheckerKind::Tcp(tcp), .. }, ..] = &config.checks.checkers[..]
    else {
        panic!("the first checker is not a TCP checker")
    };
    assert_eq!((tcp.addr.as_str(), tcp.port), ("127.0.0.1", 7_000));
}

#[test]
fn too_many_checkers_are_reported_as_impossible() {
    let mut setup = setup();
    let one = setup.checks.checkers[0].clone();
    setup.checks.checkers = vec![one.clone(); SUBJECTS_MAX];
    assert_eq!(stage::impossible(&setup), None);
    setup.checks.checkers.push(one);
    assert!(stage::impossible(&setup).is_some_and(|text| text.contains("so many checkers")));
}
