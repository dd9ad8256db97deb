//! Example-based tests of conflicts between modules that share a node.

use super::*;
use crate::{
    config::module::{NodeOccupancy, OtherModule, parse_beside},
    ids::ModuleId,
};

fn module(addr: &str, dir: &str, port: &str) -> String {
    mirror(&format!(
        "<vip><interface_list><interface><real_interface>\n<virtual_addr addr=\"{addr}\"/>\
         </real_interface></interface></interface_list></vip>\n<rfs {port}>\n<replicated \
         dir=\"{dir}\"/></rfs>"
    ))
}

/// Parses `text` as module 1 and returns its errors. The node also has a module `db` with the
/// configuration `other` and the ID `id`.
fn beside(text: &str, other: &str, id: u16) -> Vec<String> {
    let cluster = pair();
    let other = accepted(other).value;
    let neighbours = NodeOccupancy {
        others: vec![OtherModule { name: "db", id: ModuleId(id), config: &other }],
        ports: vec![(9010, "health check".to_owned())],
        directories: vec![("/var/lib/havre".into(), "Havre's own state".to_owned())],
        ..NodeOccupancy::default()
    };
    let environment = BTreeMap::new();
    let parsed = parse_beside(Path::new("u.xml"), text, &cluster, &environment, &neighbours);
    let found = parsed.map_or_else(|errors| errors.0, |_| Vec::new());
    found.iter().filter(|d| d.severity == Severity::Error).map(ToString::to_string).collect()
}

#[test]
fn modules_of_one_node_share_no_address_directory_or_port() {
    let other = module("10.0.0.50", "/data/db", "");
    assert!(beside(&module("10.0.0.51", "/data/web", ""), &other, 2).is_empty());
    let same = beside(&module("10.0.0.50", "/data/db/x", "port=\"5604\""), &other, 2);
    assert_eq!(
        same,
        [
            "u.xml:3:15: error: the virtual IP address 10.0.0.50 is already used by module db \
             (use another address)",
            "u.xml:4:6: error: TCP port 5604 of <rfs> is already used by module db (set \
             port=\"...\" to a port that is free on all nodes)",
            "u.xml:5:13: error: /data/db/x lies inside the replicated directory /data/db (module \
             db) (replicate each directory in one module only)",
        ]
    );
    has(&beside(&module("10.0.0.51", "/data", ""), &other, 2), "contains the replicated directory");
    has(
        &beside(&module("10.0.0.51", "/w", "port=\"9010\""), &other, 2),
        "used by the daemon (health",
    );
    has(&beside(&module("10.0.0.51", "/var", ""), &other, 2), "(Havre's own state) overlap");
}

#[test]
fn thirty_two_modules_with_default_ports_do_not_conflict() {
    let texts: Vec<String> =
        (1..=32).map(|n| module(&format!("10.0.7.{n}"), &format!("/data/{n}"), "")).collect();
    let configs: Vec<ModuleConfig> = texts.iter().map(|text| accepted(text).value).collect();
    let names: Vec<String> = (1..=32).map(|n| format!("m{n}")).collect();
    let (cluster, environment) = (pair(), BTreeMap::new());
    for (own, text) in texts.iter().enumerate() {
        let others = (0..32).filter(|other| *other != own).map(|other| OtherModule {
            name: &names[other],
            id: ModuleId(u16::try_from(other).expect("small") + 1),
            config: &configs[other],
        });
        let id = ModuleId(u16::try_from(own).expect("small") + 1);
        let neighbours = NodeOccupancy { id, others: others.collect(), ..NodeOccupancy::default() };
        let file = Path::new("u.xml");
        let parsed = parse_beside(file, text, &cluster, &environment, &neighbours);
        assert!(parsed.is_ok(), "{parsed:?}");
    }
}
