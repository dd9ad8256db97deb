//! Tests how membership changes affect node IDs and the signatures of modules.

use std::path::Path;

use super::*;
use crate::config::{cluster, module};

const MIRROR: &str =
    r#"<safe><service mode="mirror"><heart><heartbeat name="lan"/></heart></service></safe>"#;
const FARM: &str = r#"<safe><service mode="farm"><farm><lan name="lan"/></farm></service></safe>"#;

fn founded() -> ClusterConfig {
    let xml = r#"<cluster><lans><lan name="lan"><node name="a" addr="10.0.0.1"/>
        <node name="b" addr="10.0.0.2"/></lan></lans><witness addr="10.0.0.9"/></cluster>"#;
    cluster::parse(Path::new("cluster.xml"), xml).expect("valid").value
}

fn edited(cluster: &ClusterConfig, edit: &str) -> Result<ClusterConfig, LayoutEditError> {
    let edit: LayoutEdit = serde_json::from_str(edit).expect("an edit");
    edit.apply(cluster, 7).map(|layout| layout.0)
}

fn read(cluster: &ClusterConfig, text: &str) -> (u64, Vec<NodeId>) {
    let seen = cluster.seen_by(Some("db"));
    let config = module::parse(Path::new("u.xml"), text, &seen, &BTreeMap::new());
    let config = config.expect("valid").value;
    (cluster.signature_of("db", &config), config.members)
}

const ADD_C: &str = r#"{"change":"add_node","node":"c","addresses":{"lan":"10.0.0.3"}}"#;

#[test]
fn an_added_node_changes_no_module() {
    let (old, new) = (founded(), edited(&founded(), ADD_C).expect("valid"));
    assert_eq!(read(&old, MIRROR), read(&new, MIRROR));
    assert_eq!(read(&old, FARM), read(&new, FARM));
}

#[test]
fn another_machine_or_address_changes_the_signature_of_a_mirror_but_not_of_a_farm() {
    for edit in [
        r#"{"change":"replace_node","node":"b","addresses":{}}"#,
        r#"{"change":"set_witness","address":"10.0.0.9"}"#,
        r#"{"change":"remove_witness"}"#,
        r#"{"change":"set_address","node":"a","network":"lan","address":"10.0.0.7"}"#,
    ] {
        let (old, new) = (founded(), edited(&founded(), edit).expect(edit));
        assert_ne!(read(&old, MIRROR).0, read(&new, MIRROR).0, "{edit}");
        assert_eq!(read(&old, FARM), read(&new, FARM), "{edit}");
    }
}

#[test]
fn a_removed_node_leaves_the_other_ids_and_the_mirror_unchanged() {
    let three = edited(&founded(), ADD_C).expect("valid");
    let moved = edited(&three, r#"{"change":"place","module":"db","nodes":["b","c"]}"#);
    let moved = moved.expect("valid");
    let two = edited(&moved, r#"{"change":"remove_node","node":"a"}"#).expect("valid");
    assert_eq!(read(&two, MIRROR), read(&moved, MIRROR));
    assert_eq!(read(&two, MIRROR).1, [NodeId(1), NodeId(2)]);
    assert_eq!((two.node_names().join(" "), two.node_named("")), ("b c".to_owned(), None));
    assert_eq!(two.seen_by(None).node_names(), ["b", "c"]);
    let stored = serde_json::to_string(&ClusterLayout(two.clone())).expect("encodes");
    assert_eq!(serde_json::from_str::<ClusterLayout>(&stored).expect("decodes").0, two);
}

#[test]
fn an_invalid_change_is_refused_with_its_cause() {
    for (edit, cause) in [
        (r#"{"change":"remove_node","node":"b"}"#, "at least 2"),
        (r#"{"change":"add_node","node":"A","addresses":{}}"#, "already has a node"),
        (r#"{"change":"add_node","node":"c","addresses":{}}"#, "no address"),
        (r#"{"change":"add_node","node":"c","addresses":{"lan":"10.0.0.1"}}"#, "same address"),
        (r#"{"change":"add_node","node":"<c>","addresses":{}}"#, "not a valid name"),
        (r#"{"change":"set_witness","address":"10.0.0.2"}"#, "address of node b"),
        (r#"{"change":"set_witness","address":"10.0.0.300"}"#, "not a valid name or address"),
        (r#"{"change":"set_witness_address","address":"10.0.0.9"}"#, "nothing would change"),
        (r#"{"change":"place","module":"db","nodes":["a","a"]}"#, "two different nodes"),
    ] {
        let error = edited(&founded(), edit).expect_err(edit).to_string();
        assert!(error.contains(cause), "{edit}: {error}");
    }
}
