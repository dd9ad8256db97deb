//! Nodes of one cluster that mirror different modules.

use std::path::Path;

use super::*;
use crate::{config, wire::message::Claim};

const CLUSTER: &str = r#"<cluster><lans>
<lan name="ab"><node name="a" addr="10.0.0.1"/><node name="b" addr="10.0.0.2"/></lan>
<lan name="all"><node name="a" addr="10.1.0.1"/><node name="b" addr="10.1.0.2"/>
<node name="c" addr="10.1.0.3"/><node name="d" addr="10.1.0.4"/></lan>
</lans><witness addr="10.0.0.9"/></cluster>"#;
const MODULE: &str = r#"<safe><service mode="mirror" quorum="lease">
<heart><heartbeat name="ab"/></heart><user/></service></safe>"#;
const M: ModuleId = ModuleId(1);
const RUN: Incarnation = Incarnation(5);

/// Node a, which mirrors module 1 with b.
fn node() -> Node {
    let file = Path::new("test.xml");
    let cluster = config::cluster::parse(file, CLUSTER).expect("the cluster is correct").value;
    let module = config::module::parse(file, MODULE, &cluster, &BTreeMap::new());
    let config = module.expect("the module is correct").value;
    let setup = ModuleSetup { name: "app".into(), signature: 7, config };
    let modules = BTreeMap::from([(M, setup)]);
    let mut node = Node::new(NodeConfig { cluster, node: NodeId(0), modules }, Rng::new(1));
    let saved = SavedState::default();
    node.handle(now(0), NodeInput::Booted { incarnation: RUN, saved }, &mut Out::new());
    node
}

fn now(ms: u64) -> Instant {
    Instant::from_millis(60_000 + ms)
}

/// Tells the node what another one says of its own module with the same number.
fn hear(node: &mut Node, from: NodeId, at: Instant) -> Vec<Effect> {
    let summary = MirrorSummary { serving: true, ..node.modules[&M].summary().expect("a mirror") };
    let mut out = Out::new();
    for number in 1..3 {
        let heard = Some((RUN, number));
        let modules = vec![summary.clone()];
        let heartbeat = Heartbeat { incarnation: Incarnation(9), number, heard, modules };
        let message = Message::Heartbeat(heartbeat);
        node.handle(at, NodeInput::Received { from, link: LinkId(0), message }, &mut out);
    }
    out.drain().collect()
}

#[test]
fn only_the_peer_of_a_mirror_is_believed_about_it() {
    let mut node = node();
    let commands = hear(&mut node, NodeId(2), now(10));
    let peer = |node: &Node| node.status(now(20)).modules[0].peers[0].clone();
    assert!(!peer(&node).alive, "a node of another pair is taken for the peer");
    let warned = |effect: &Effect| format!("{effect:?}").contains("the same number");
    assert_eq!(commands.iter().filter(|effect| warned(effect)).count(), 1);

    let claim = Claim {
        nonce: 1,
        incarnation: Incarnation(9),
        generation: node.modules[&M].status(now(20)).lineage.successor(
            NodeId(2),
            3,
            crate::generation::Origin::Forced,
        ),
        promote: true,
        forced: true,
    };
    let mut out = Out::new();
    let message = Message::Claim { module: M, claim };
    let claimed = NodeInput::Received { from: NodeId(2), link: LinkId(0), message };
    node.handle(now(30), claimed, &mut out);
    let answers = |effect: &Effect| matches!(effect, Effect::Persist { .. });
    assert!(!out.drain().any(|effect| answers(&effect)), "a foreign claim outdates this copy");

    hear(&mut node, NodeId(1), now(40));
    assert!(peer(&node).alive);
}
