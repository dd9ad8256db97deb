//! Tests that `havre-sim replay --journal` shows what a node did, and reports whether the replay
//! matches the recording.

use std::{
    collections::BTreeMap,
    path::Path,
    process::{Command, Output},
    time::Duration,
};

use havre_core::{
    config::{cluster, module},
    effect::{self, Effect, ModuleCommand, NodeInput, Outcome, SavedState},
    ids::{Incarnation, ModuleId, NodeId, RequestId},
    machine::{Machine, Out},
    module::ModuleSetup,
    node::{Node, NodeConfig},
    rng::Rng,
    time::Instant,
};
use havre_runtime::node::journal::{InputJournal, JOURNAL_NAME};

const CLUSTER: &str = r#"<cluster><lans><lan name="default">
    <node name="paris" addr="10.0.0.1"/><node name="lyon" addr="10.0.0.2"/>
</lan></lans></cluster>"#;
const MODULE: &str = r#"<safe><service mode="mirror"><heart><heartbeat name="default"/></heart>
    </service></safe>"#;

/// Records the journal of a node that becomes primary.
fn record(dir: &Path) {
    let cluster = cluster::parse(Path::new("c.xml"), CLUSTER).expect("a cluster").value;
    let config = module::parse(Path::new("u.xml"), MODULE, &cluster, &BTreeMap::new());
    let config = config.expect("a module").value;
    let setup = ModuleSetup { name: "db".to_owned(), signature: 7, config };
    let modules = [(ModuleId(1), setup)].into();
    let config = NodeConfig { cluster, node: NodeId(0), modules };
    let mut node = Node::new(config, Rng::new(5));
    let mut journal = InputJournal::begin(dir).expect("begins");
    let module_command = ModuleCommand::Prim { full_resync: false, force: false };
    let command = effect::Command::Module { module: ModuleId(1), command: module_command };
    let mut inputs = vec![
        NodeInput::Asked { request: RequestId(1), command },
        NodeInput::Booted { incarnation: Incarnation(9), saved: SavedState::default() },
    ];
    let mut now = Instant::from_millis(60_000);
    for _ in 0..500 {
        // Send the command only after the node has had time to start.
        let input = if inputs.len() == 1 && now < Instant::from_millis(61_000) {
            None
        } else {
            inputs.pop()
        };
        let mut out = Out::new();
        journal.record(now, input.as_ref(), || node.image());
        match input {
            Some(input) => node.handle(now, input, &mut out),
            None => node.handle_timeout(now, &mut out),
        }
        journal.commanded(out.as_slice());
        for module_command in out.drain() {
            let (Effect::Persist { op, .. }
            | Effect::Volume { op, .. }
            | Effect::KillScripts { op, .. }
            | Effect::Address { op, .. }) = module_command
            else {
                continue;
            };
            inputs.push(NodeInput::Completed { op, outcome: Outcome::Done });
        }
        now += Duration::from_millis(20);
    }
}

fn replay(path: &Path, more: &[&str]) -> (Option<i32>, String, String) {
    let program = env!("CARGO_BIN_EXE_havre-sim");
    let Output { status, stdout, stderr } = Command::new(program)
        .args(["replay", "--journal"])
        .arg(path)
        .args(more)
        .output()
        .expect("it runs");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (status.code(), text(stdout), text(stderr))
}

#[test]
fn a_recorded_run_is_shown_like_a_simulated_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    record(dir.path());
    let (code, lines, verdict) = replay(dir.path(), &[]);
    assert_eq!(code, Some(0), "{lines}{verdict}");
    assert!(verdict.ends_with("the replay matches what the daemon did\n"), "{verdict}");
    for words in
        ["  db ", "daemon starts", "administrator: Prim", "durable: ", "to: (Alone, Ready)"]
    {
        assert!(lines.contains(words), "{words:?} is not in {lines}");
    }
    assert!(!lines.contains("Heartbeat"), "{lines}");
    let (_, all, _) = replay(dir.path(), &["--all"]);
    assert!(all.contains("order Send") && all.contains("Heartbeat"), "{all}");
    // If `--from` skips the first line, the output begins with the states at the given time.
    let second = lines.lines().nth(1).and_then(|line| line.get(..26)).expect("a time");
    let (_, part, _) = replay(dir.path(), &["--from", second]);
    assert!(part.lines().next().is_some_and(|line| line.ends_with("on paris")), "{part}");
    let (code, later, _) = replay(dir.path(), &["--jsonl", "--from", "2100-01-01 00:00"]);
    assert_eq!((code, later.as_str()), (Some(0), ""));
}

#[test]
fn a_difference_and_a_missing_journal_have_distinct_exit_codes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (code, _, text) = replay(dir.path(), &[]);
    assert_eq!(code, Some(2));
    assert!(text.contains("name a state directory"), "{text}");
    record(dir.path());
    let path = dir.path().join(JOURNAL_NAME);
    let mut bytes = std::fs::read(&path).expect("reads");
    // Corrupt the last byte. It is part of the digest that the journal stores for the effects of
    // the last input.
    *bytes.last_mut().expect("not empty") ^= 1;
    std::fs::write(&path, bytes).expect("writes");
    let (code, _, verdict) = replay(&path, &[]);
    assert_eq!(code, Some(4));
    assert!(verdict.contains("DIFFERENT from what the daemon did, first at 20"), "{verdict}");
}
