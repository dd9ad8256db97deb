//! Tests for a cluster in which different pairs of nodes mirror different modules.

use std::{assert_matches, path::Path};

use super::*;
use crate::{
    checks_record::ChecksRecord,
    config,
    effect::{ModuleCommand, ModuleRecord, Outcome, Record, SavedState, VolumeRequest},
    event::ModuleAction,
    wire::message::Claim,
};

const CLUSTER: &str = r#"<cluster><lans>
<lan name="ab"><node name="a" addr="10.0.0.1"/><node name="b" addr="10.0.0.2"/></lan>
<lan name="all"><node name="a" addr="10.1.0.1"/><node name="b" addr="10.1.0.2"/>
<node name="c" addr="10.1.0.3"/><node name="d" addr="10.1.0.4"/></lan>
</lans><witness addr="10.0.0.9"/></cluster>"#;
const MODULE: &str = r#"<safe><service mode="mirror" quorum="lease" maxloop_retry="5s">
<heart><heartbeat name="ab"/></heart><user/></service></safe>"#;
const M: ModuleId = ModuleId(1);
const RUN: Incarnation = Incarnation(5);

/// Returns node a, which mirrors module 1 with node b.
fn node() -> Node {
    node_with(SavedState::default())
}

fn unbooted() -> Node {
    unbooted_with(MODULE)
}

fn unbooted_with(module: &str) -> Node {
    let file = Path::new("test.xml");
    let cluster = config::cluster::parse(file, CLUSTER).expect("the cluster is correct").value;
    let module = config::module::parse(file, module, &cluster, &BTreeMap::new());
    let config = module.expect("the module is correct").value;
    let setup = ModuleSetup { name: "app".into(), signature: 7, config };
    let modules = BTreeMap::from([(M, setup)]);
    Node::new(NodeConfig { cluster, node: NodeId(0), modules }, Rng::new(1))
}

fn node_with(saved: SavedState) -> Node {
    let (mut node, mut out) = (unbooted(), Out::new());
    node.handle(now(0), NodeInput::Booted { incarnation: RUN, saved }, &mut out);
    complete(&mut node, out.drain().collect(), now(0));
    node
}

/// Reports that the effects have succeeded, and returns the effects that follow.
fn complete(node: &mut Node, effects: Vec<Effect>, at: Instant) -> Vec<Effect> {
    let mut out = Out::new();
    for effect in effects {
        if let Effect::Persist { op, .. }
        | Effect::Address { op, .. }
        | Effect::KillScripts { op, .. } = effect
        {
            node.handle(at, NodeInput::Completed { op, outcome: Outcome::Done }, &mut out);
        }
    }
    out.drain().collect()
}

fn now(ms: u64) -> Instant {
    Instant::from_millis(60_000 + ms)
}

/// Delivers heartbeats in which the node `from` reports that it serves a module with the same
/// number.
fn receive_heartbeats(node: &mut Node, from: NodeId, at: Instant) -> Vec<Effect> {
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
fn a_mirror_ignores_heartbeats_and_claims_from_other_pairs() {
    let mut node = node();
    let effects = receive_heartbeats(&mut node, NodeId(2), now(10));
    let peer = |node: &Node| node.status(now(20)).modules[0].peers[0].clone();
    assert!(!peer(&node).alive, "a node of another pair was mistaken for the peer");
    let warned = |effect: &Effect| format!("{effect:?}").contains("the same number");
    assert_eq!(effects.iter().filter(|effect| warned(effect)).count(), 1);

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
    let is_persist = |effect: &Effect| matches!(effect, Effect::Persist { .. });
    assert!(
        !out.drain().any(|effect| is_persist(&effect)),
        "a claim from another pair made this copy outdated"
    );

    receive_heartbeats(&mut node, NodeId(1), now(40));
    assert!(peer(&node).alive);
}

#[test]
fn a_module_that_does_not_start_at_boot_continues_in_its_role_after_a_restart() {
    let mut record = ModuleRecord { started: true, ..ModuleRecord::blank() };
    record.unfinished.is_second_requested = true;
    let saved = saved_with(record);
    for (origin, expected) in
        [(DaemonOrigin::Boot, None), (DaemonOrigin::Restart, Some(ModuleAction::Second))]
    {
        let (mut node, mut out) = (unbooted().after(origin), Out::new());
        node.handle(now(0), NodeInput::Booted { incarnation: RUN, saved: saved.clone() }, &mut out);
        let (mut effects, mut called) = (Vec::from_iter(out.drain()), None);
        while !effects.is_empty() {
            called = called.or_else(|| {
                effects.iter().find_map(|effect| match effect {
                    Effect::Notify(Event {
                        kind: EventKind::ActionCalled { action, .. }, ..
                    }) => Some(*action),
                    _ => None,
                })
            });
            effects = complete(&mut node, effects, now(0));
        }
        assert_eq!(called, expected, "{origin:?}");
    }
}

fn saved_with(record: ModuleRecord) -> SavedState {
    SavedState { modules: BTreeMap::from([(M, record)]), ..SavedState::default() }
}

#[test]
fn a_module_that_has_not_started_at_boot_is_not_continued_by_the_next_daemon() {
    for (boot, continues) in [(r#"boot="off""#, false), (r#"boot="auto" boot_delay="60""#, true)] {
        let mut node = unbooted_with(&MODULE.replace("<service", &format!("<service {boot}")));
        let mut record = ModuleRecord { started: true, ..ModuleRecord::blank() };
        let (saved, mut out) = (saved_with(record.clone()), Out::new());
        node.handle(now(0), NodeInput::Booted { incarnation: RUN, saved }, &mut out);
        let mut effects = Vec::from_iter(out.drain());
        while !effects.is_empty() {
            for effect in &effects {
                if let Effect::Persist { record: Record::Module { record: new, .. }, .. } = effect {
                    record = new.clone();
                }
            }
            effects = complete(&mut node, effects, now(0));
        }
        assert_eq!(record.shall_continue(), continues, "{boot}");
    }
}

#[test]
fn a_delayed_start_outlasts_a_slow_cleanup_and_a_refused_command() {
    let boot = r#"<service boot="on" boot_delay="1""#;
    let (mut node, mut out) = (unbooted_with(&MODULE.replace("<service", boot)), Out::new());
    let saved = SavedState::default();
    node.handle(now(0), NodeInput::Booted { incarnation: RUN, saved }, &mut out);
    let command = Command::Module { module: M, command: ModuleCommand::Swap };
    node.handle(now(10), NodeInput::Asked { request: RequestId(1), command }, &mut out);
    node.handle_timeout(now(1_000), &mut out);
    complete(&mut node, out.drain().collect(), now(1_000));
    assert_matches!(node.shown(M), Some((State::Wait, _)));
}

#[test]
fn a_delayed_start_is_shown_and_every_stop_cancels_it() {
    let boot = r#"<service boot="on" boot_delay="1""#;
    for command in [ModuleCommand::Stop, ModuleCommand::ForceStop, ModuleCommand::Shutdown] {
        let (mut node, mut out) = (unbooted_with(&MODULE.replace("<service", boot)), Out::new());
        let (saved, request) = (SavedState::default(), RequestId(1));
        node.handle(now(0), NodeInput::Booted { incarnation: RUN, saved }, &mut out);
        complete(&mut node, out.drain().collect(), now(0));
        assert!(!node.status(now(0)).modules[0].stays_stopped());
        let command = Command::Module { module: M, command };
        node.handle(now(10), NodeInput::Asked { request, command }, &mut out);
        assert!(out.drain().any(|it| it == Effect::Answer { request, answer: Answer::Accepted }));
        node.handle_timeout(now(1_000), &mut out);
        assert!(node.status(now(1_000)).modules[0].stays_stopped());
    }
}

#[test]
fn a_module_is_stopped_when_the_mounts_of_a_dead_daemon_are_gone_or_their_removal_hangs() {
    let directory = if cfg!(windows) { r"C:\data" } else { "/data" };
    let rfs = format!(r#"<rfs><replicated dir="{directory}"/></rfs><user/>"#);
    let record = ModuleRecord { started: true, is_stop_requested: true, ..ModuleRecord::blank() };
    let is_stopped = |node: &Node| node.shown(M) == Some((State::Stop, Phase::NotReady));
    for hangs in [false, true] {
        let (mut node, mut out) = (unbooted_with(&MODULE.replace("<user/>", &rfs)), Out::new());
        let saved = saved_with(record.clone());
        node.handle(now(0), NodeInput::Booted { incarnation: RUN, saved }, &mut out);
        let (mut effects, mut close) = (Vec::from_iter(out.drain()), None);
        while !effects.is_empty() {
            for effect in &effects {
                let Effect::Volume { op, request, .. } = effect else { continue };
                let done = NodeInput::Completed { op: *op, outcome: Outcome::Done };
                match request {
                    VolumeRequest::Close { .. } => close = Some(done),
                    _ => node.handle(now(0), done, &mut out),
                }
            }
            effects = complete(&mut node, effects, now(0));
            effects.extend(out.drain());
        }
        let close = close.expect("the mounts are removed");
        assert!(!is_stopped(&node));
        assert!(!node.modules[&M].summary().expect("a mirror").serving, "the peer would wait");
        match hangs {
            true => node.handle_timeout(now(5_000), &mut out),
            false => node.handle(now(10), close, &mut out),
        }
        assert!(is_stopped(&node));
    }
}

#[test]
fn a_wait_for_the_record_ends_with_its_write_or_at_the_limit() {
    for is_written in [true, false] {
        let (mut node, mut out, request) = (node(), Out::new(), RequestId(2));
        let command = Command::Module { module: M, command: ModuleCommand::Start };
        node.handle(now(10), NodeInput::Asked { request: RequestId(1), command }, &mut out);
        let writes = Vec::from_iter(out.drain());
        let command = Command::AwaitRecord { module: M };
        node.handle(now(10), NodeInput::Asked { request, command }, &mut out);
        assert_eq!(Vec::from_iter(out.drain()), []);
        let mut effects = if is_written { complete(&mut node, writes, now(20)) } else { vec![] };
        node.handle_timeout(now(6_000), &mut out);
        effects.extend(out.drain());
        let is_accepted = effects.iter().find_map(|effect| match effect {
            Effect::Answer { answer, .. } => Some(*answer == Answer::Accepted),
            _ => None,
        });
        assert_eq!(is_accepted, Some(is_written));
    }
}

#[test]
fn a_stop_that_only_cancels_a_retry_is_answered_when_it_is_durable() {
    let checks = BTreeMap::from([(M, ChecksRecord { stopped: true, ..ChecksRecord::default() })]);
    let mut node = node_with(SavedState { checks, ..SavedState::default() });
    let (request, mut out) = (RequestId(1), Out::new());
    let command = Command::Module { module: M, command: ModuleCommand::Stop };
    node.handle(now(10), NodeInput::Asked { request, command }, &mut out);
    let effects = Vec::from_iter(out.drain());
    let accepted = Effect::Answer { request, answer: Answer::Accepted };
    assert!(!effects.contains(&accepted), "a power cut would bring the retry back");
    assert!(complete(&mut node, effects, now(20)).contains(&accepted));
}

#[test]
fn a_stop_that_only_cancels_a_retry_is_refused_if_its_write_fails_or_hangs() {
    for has_failed in [true, false] {
        let record = ChecksRecord { stopped: true, ..ChecksRecord::default() };
        let checks = BTreeMap::from([(M, record)]);
        let mut node = node_with(SavedState { checks, ..SavedState::default() });
        let (request, mut out) = (RequestId(1), Out::new());
        let command = Command::Module { module: M, command: ModuleCommand::Stop };
        node.handle(now(10), NodeInput::Asked { request, command }, &mut out);
        for effect in Vec::from_iter(out.drain()) {
            if let (Effect::Persist { op, .. }, true) = (effect, has_failed) {
                let outcome = Outcome::Failed("no space left".to_owned());
                node.handle(now(20), NodeInput::Completed { op, outcome }, &mut out);
            }
        }
        node.handle_timeout(now(6_000), &mut out);
        let answers = out.drain().filter_map(|effect| match effect {
            Effect::Answer { answer, .. } => Some(answer),
            _ => None,
        });
        let answers = Vec::from_iter(answers);
        assert_matches!(&answers[..], [Answer::Refused(_)], "{has_failed}: {answers:?}");
    }
}
