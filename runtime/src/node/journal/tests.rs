//! Tests of the journal, with a real state machine that has no peer and whose effects all succeed.

use std::{assert_matches, collections::VecDeque, fs, path::Path};

use havre_core::{
    config::{cluster, module},
    driver::{Replay, ReplayEvent, SkippedPart, replay},
    effect::{Command, ModuleCommand, Outcome, SavedState, ScriptEnd},
    ids::{Incarnation, ModuleId, NodeId, RequestId},
    machine::{Machine, Out},
    module::ModuleSetup,
    node::{Node, NodeConfig},
    rng::Rng,
    status::{NodeStatus, State},
};

use super::*;
use crate::{
    api::snapshot::{self, SnapshotOptions},
    volume::testkit::until,
};

const M: ModuleId = ModuleId(1);
const CLUSTER: &str = r#"<cluster><lans><lan name="default">
    <node name="node1" addr="10.0.0.1"/><node name="node2" addr="10.0.0.2"/>
</lan></lans></cluster>"#;
const MODULE: &str = r#"<safe><service mode="mirror"><heart><heartbeat name="default"/></heart>
    <user/></service></safe>"#;

struct Bench {
    node: Node,
    journal: InputJournal,
    now: Instant,
    ended: VecDeque<NodeInput>,
}

impl Bench {
    /// Simulates the start of a daemon.
    fn new(dir: &Path, bytes_max: u64) -> Self {
        let cluster = cluster::parse(Path::new("c.xml"), CLUSTER).expect("a cluster").value;
        let config = module::parse(Path::new("u.xml"), MODULE, &cluster, &Default::default());
        let config = config.expect("a module").value;
        let setup = ModuleSetup { name: "db".to_owned(), signature: 7, config };
        let modules = [(M, setup)].into();
        let config = NodeConfig { cluster, node: NodeId(0), modules };
        let mut bench = Self {
            node: Node::new(config, Rng::new(5)),
            journal: InputJournal::with_limit(dir, bytes_max).expect("begins"),
            now: Instant::from_millis(60_000),
            ended: VecDeque::new(),
        };
        let saved = SavedState::default();
        bench.step(Some(NodeInput::Booted { incarnation: Incarnation(9), saved }));
        bench.run(1_000);
        bench
    }

    fn step(&mut self, input: Option<NodeInput>) {
        self.journal.record(self.now, input.as_ref(), || self.node.image());
        self.unrecorded_step(input);
    }

    /// Runs one step of the node without recording its input in the journal.
    fn unrecorded_step(&mut self, input: Option<NodeInput>) {
        let mut out = Out::new();
        match input {
            Some(input) => self.node.handle(self.now, input, &mut out),
            None => self.node.handle_timeout(self.now, &mut out),
        }
        self.journal.commanded(out.as_slice());
        for effect in out.drain() {
            let (op, outcome) = match effect {
                Effect::Persist { op, .. }
                | Effect::Volume { op, .. }
                | Effect::KillScripts { op, .. }
                | Effect::Address { op, .. } => (op, Outcome::Done),
                Effect::RunScript { op, .. } => (op, Outcome::Script(ScriptEnd::Exited(0))),
                _ => continue,
            };
            self.ended.push_back(NodeInput::Completed { op, outcome });
        }
    }

    fn run(&mut self, ms: u64) {
        let end = self.now + Duration::from_millis(ms);
        while self.now < end {
            self.now += Duration::from_millis(1);
            if let Some(input) = self.ended.pop_front() {
                self.step(Some(input));
            } else if self.node.deadline().is_some_and(|at| at <= self.now) {
                self.step(None);
            } else if self.now.as_nanos().is_multiple_of(50_000_000) {
                let command = Command::Status;
                self.step(Some(NodeInput::Asked { request: RequestId(2), command }));
            }
        }
    }

    fn becomes_primary(&mut self) {
        self.step(Some(prim()));
        self.run(30_000);
        assert_eq!(self.node.shown(M).map(|shown| shown.0), Some(State::Alone));
    }
}

fn prim() -> NodeInput {
    let module_command = ModuleCommand::Prim { full_resync: false, force: false };
    NodeInput::Asked {
        request: RequestId(1),
        command: Command::Module { module: M, command: module_command },
    }
}

/// Replays the files. Returns the result and the node's last status.
fn repeat(files: &[Vec<u8>]) -> (Replay, NodeStatus) {
    let mut last = None;
    let replay = replay::<Node>(files, |at, node, _| {
        last = node.map(|node| node.status(at.now)).or(last.take());
    });
    (replay, last.expect("something happened"))
}

#[track_caller]
fn assert_equal(replay: &Replay) {
    assert_eq!((&replay.difference, replay.unread.as_slice()), (&None, &[][..]));
}

#[test]
fn a_journal_replays_identically_even_if_its_beginning_was_dropped() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut bench = Bench::new(dir.path(), 8_000);
    bench.becomes_primary();
    let Bench { node, journal, now, .. } = bench;
    drop(journal);
    let files = read(dir.path()).expect("reads");
    assert_eq!(files.len(), 2);
    for files in [&files[..], &files[..1], &files[1..]] {
        let (replay, _) = repeat(files);
        assert!(replay.steps > 2, "{replay:?}");
        assert_equal(&replay);
    }
    let (_, last) = repeat(&files[1..]);
    assert_eq!(last.modules[0].state, State::Alone);
    assert_eq!(last.modules, node.status(now).modules);
}

#[test]
fn the_first_difference_is_named_with_its_time() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut bench = Bench::new(dir.path(), JOURNAL_BYTES_MAX);
    let planted = bench.now;
    bench.journal.record(bench.now, None, || None);
    bench.unrecorded_step(Some(prim()));
    bench.run(1_000);
    drop(bench);
    let (replay, _) = repeat(&read(dir.path()).expect("reads"));
    assert_eq!(replay.difference.map(|difference| difference.at.now), Some(planted));
}

#[test]
fn a_killed_daemon_leaves_a_usable_journal_to_which_the_next_one_appends() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    drop(Bench::new(dir.path(), JOURNAL_BYTES_MAX));
    let path = dir.path().join(JOURNAL_NAME);
    let whole = fs::read(&path).expect("reads");
    let (all, _) = repeat(std::slice::from_ref(&whole));
    for cut in 1..200 {
        let (replay, _) = repeat(&[whole[..whole.len() - cut].to_vec()]);
        assert_equal(&replay);
        assert!((all.steps - 20..=all.steps).contains(&replay.steps), "{replay:?}");
    }
    fs::write(&path, &whole[..whole.len() - 7]).expect("writes");
    drop(Bench::new(dir.path(), JOURNAL_BYTES_MAX));
    let (replay, _) = repeat(&read(dir.path()).expect("reads"));
    assert_equal(&replay);
    assert!(replay.steps >= all.steps * 2 - 1, "{replay:?}");
}

#[test]
fn a_damaged_entry_and_another_version_are_reported_and_the_rest_is_replayed() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    drop(Bench::new(dir.path(), JOURNAL_BYTES_MAX));
    let good = fs::read(dir.path().join(JOURNAL_NAME)).expect("reads");
    let (all, _) = repeat(std::slice::from_ref(&good));

    let mut damaged = good.clone();
    let middle = damaged.len() - 200;
    damaged[middle..middle + 100].fill(0xff);
    let (replay, _) = repeat(&[damaged, good.clone()]);
    assert_matches!(replay.unread[..], [(Some(_), SkippedPart::Damaged(_))], "{replay:?}");
    assert!(replay.steps > all.steps);

    let other =
        [b"\nhavre input journal of version 9.8.7\n".to_vec(), good[38..].to_vec()].concat();
    let mut heard = 0;
    havre_core::driver::replay::<Node>(std::slice::from_ref(&other), |_, node, shown| {
        assert!(node.is_none(), "{shown:?}");
        heard += u64::from(matches!(shown, ReplayEvent::Heard(_)));
    });
    assert!(heard > 3, "{heard} inputs of another version are shown");
    let (replay, _) = repeat(&[other, good]);
    assert_eq!(replay.steps, all.steps);
    let told = replay.unread[0].1.to_string();
    assert!(told.contains("written by havre 9.8.7"), "{told}");
}

#[test]
fn a_disk_that_falls_behind_costs_some_entries_and_no_more() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut bench = Bench::new(dir.path(), JOURNAL_BYTES_MAX);
    // The writer may empty the queue in the middle of a burst.
    until("a full queue", || {
        for _ in 0..8 {
            let (module_command, detector) = (ModuleCommand::Restart, "x".repeat(1 << 20));
            let command = Command::ModuleBy { module: M, command: module_command, detector };
            bench.step(Some(NodeInput::Asked { request: RequestId(3), command }));
        }
        bench.journal.next == JournalContinuation::Late
    });
    until("an empty queue", || bench.journal.shared.lock().entries.is_empty());
    bench.run(1_000);
    assert_eq!(bench.journal.next, JournalContinuation::Follows);
    drop(bench);
    let (replay, last) = repeat(&read(dir.path()).expect("reads"));
    assert_equal(&replay);
    assert_eq!(last.modules[0].state, State::Stop);
}

#[test]
fn a_journal_is_found_in_a_state_directory_and_in_a_snapshot_of_it() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for (name, text) in [("inputs.journal.1", "older"), ("inputs.journal", "newer")] {
        fs::write(dir.path().join(name), text).expect("writes");
    }
    let wanted = SnapshotOptions { journal: true, ..SnapshotOptions::default() };
    let files = snapshot::collect(dir.path(), &wanted, Vec::new());
    let archive = dir.path().join("node.zip");
    snapshot::write(&archive, &files).expect("written");
    let unpacked = dir.path().join("unpacked");
    for (name, content) in files.iter().filter(|(name, _)| name.starts_with("journal/")) {
        fs::create_dir_all(unpacked.join("journal")).expect("creates");
        fs::write(unpacked.join(name), content).expect("writes");
    }
    for place in [dir.path(), &archive, &unpacked] {
        let files = read(place).expect("found");
        assert_eq!(files, [b"older".to_vec(), b"newer".to_vec()], "{}", place.display());
    }
    let error = read(&dir.path().join("nowhere")).expect_err("nothing there").to_string();
    assert!(error.contains("name a state directory"), "{error}");
}
