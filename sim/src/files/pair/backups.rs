//! Refreshes the frozen copies while a script runs, and restores one of them at the end. Three
//! invariants are checked:
//!
//! 1. A complete frozen copy equals the primary's data at one moment, also after a power cut.
//! 2. No hold exceeds its limit, and a hold ends when the data path stops following.
//! 3. After a power cut during a restore, the node can serve only the former or the restored data.
//!
//! A pass blocks, so the script continues from inside the pass, between two units of its work.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, ErrorKind},
    time::Duration,
};

use havre_core::{rng::Rng, time::Instant};
use havre_replication::{
    files::{directories::ReplicatedDirectories, exclusions::ExcludedEntries},
    frozen::{
        FrozenScope,
        folder::{FrozenCopy, open_data, token_of},
        refresh::{CopyRefresh, HOLD_MAX, LiveData, RefreshStep},
        restore::{RestoreMark, restore},
    },
    fs::Handle,
};

use super::{FileFault, FilePair, FileRunTally, node::FileNode};
use crate::files::{
    script::{FileScript, FileStep},
    tree::ComparedTree,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Maker {
    Primary,
    Secondary,
}

struct BackupRun {
    pair: FilePair,
    steps: VecDeque<FileStep>,
    now: Instant,
    /// When the hold that is now in force began.
    held_since: Option<Instant>,
    /// The primary's data after each step.
    history: Vec<ComparedTree>,
    /// What the frozen copy with each token must hold.
    sealed: BTreeMap<u64, ComparedTree>,
    /// A node as it was when its frozen copy became complete.
    point: Option<FileNode>,
}

pub(super) fn run(pair: FilePair, script: &FileScript) -> Result<FileRunTally, FileFault> {
    let mut run = BackupRun {
        history: vec![tree_of(&pair.primary.node)],
        pair,
        steps: script.0.iter().cloned().collect(),
        now: Instant::ZERO,
        held_since: None,
        sealed: BTreeMap::new(),
        point: None,
    };
    // Each role has its own worker, as on a server.
    let mut workers = [None, None];
    while !run.steps.is_empty() && run.pair.fault.is_none() {
        (0..=run.below(6)).for_each(|_| run.play());
        let maker = [Maker::Primary, Maker::Secondary][run.below(2) as usize];
        let worker = &mut workers[maker as usize];
        if !run.refresh_of(maker).changes.is_tracking() {
            *worker = None;
        }
        run.refresh(maker, worker.get_or_insert_with(|| FrozenCopy::new(run.node(maker).places())));
    }
    run.pair.finish();
    run.restore();
    run.pair.fault.map_or(Ok(run.pair.tally), Err)
}

fn tree_of(node: &FileNode) -> ComparedTree {
    ComparedTree::read(&node.places()).expect("it can be read")
}

/// Half of the power cuts keep no more than was synced, because the frozen copy must not rely on
/// the order in which a file system commits changes.
fn after_power_cut(node: &FileNode, rng: &mut Rng) -> FileNode {
    let mut survivor = node.after_power_cut(rng);
    if rng.below(2) == 0 {
        survivor.fs = node.fs.after_strict_power_cut(rng);
    }
    survivor
}

fn frozen_data(node: &FileNode) -> Handle {
    open_data(&*node.fs.root()).expect("it is complete")
}

fn frozen_tree(node: &FileNode) -> ComparedTree {
    let places = ReplicatedDirectories::new([(frozen_data(node), ExcludedEntries::default())]);
    ComparedTree::read(&places).expect("it can be read")
}

impl BackupRun {
    fn below(&mut self, count: u64) -> u64 {
        self.pair.rng.next_u64() % count
    }

    fn fail(&mut self, fault: Option<FileFault>) {
        self.pair.fault = self.pair.fault.take().or(fault);
    }

    const fn node(&self, maker: Maker) -> &FileNode {
        match maker {
            Maker::Primary => &self.pair.primary.node,
            Maker::Secondary => &self.pair.secondary.node,
        }
    }

    const fn refresh_of(&mut self, maker: Maker) -> &mut CopyRefresh {
        match maker {
            Maker::Primary => &mut self.pair.primary.files.refresh,
            Maker::Secondary => &mut self.pair.secondary.files.refresh,
        }
    }

    /// Runs one step of the script.
    fn play(&mut self) {
        let Some(step) = self.steps.pop_front() else { return };
        if let FileStep::Resync(_) = step {
            self.pair.budget = u32::MAX;
            self.pair.steps_at_script = self.pair.tally.steps;
            self.pair.resync();
        } else {
            self.pair.script.push_back(step);
            self.pair.play();
        }
        self.history.push(tree_of(&self.pair.primary.node));
    }

    fn advance(&mut self, maker: Maker) -> Option<RefreshStep> {
        let is_consistent = maker == Maker::Primary || self.pair.secondary.is_following();
        let (now, live) = (self.now, [LiveData::Inconsistent, LiveData::Quiet]);
        let step = self.refresh_of(maker).advance(now, live[usize::from(is_consistent)]);
        let holds = self.refresh_of(maker).holds();
        self.held_since = self.held_since.or(Some(now)).filter(|_| holds);
        if self.held_since.is_some_and(|since| !is_consistent || now.since(since) > HOLD_MAX) {
            self.fail(Some(FileFault::HeldTooLong));
        }
        step
    }

    fn refresh(&mut self, maker: Maker, worker: &mut FrozenCopy) {
        self.refresh_of(maker).begin(FrozenScope { roots: vec![0], top: b"" });
        // The disk of some refreshes is slow, and the application of some is busy.
        let (unit_us_max, calm) = ([10, 2_000, 30_000][self.below(3) as usize], 2 + self.below(30));
        while let Some(step) = self.advance(maker) {
            let done = match step {
                RefreshStep::Seal => self.seal(maker, worker),
                RefreshStep::Pass { changes, .. } => worker.copy(changes, &mut |_| {
                    // A disk may stall at any time, but during a hold that matters most.
                    let stalls = self.below(if self.held_since.is_some() { 10 } else { 300 }) == 0;
                    let passed = self.below(if stalls { 400_000 } else { unit_us_max });
                    self.now += Duration::from_micros(passed);
                    self.during_pass(maker, calm)
                }),
            };
            let now = self.now;
            if self.refresh_of(maker).is_running() {
                self.refresh_of(maker).step_ended(now, done.is_ok());
            }
        }
        self.refresh_of(maker).take_end();
        self.check_after_power_cut(maker);
    }

    fn during_pass(&mut self, maker: Maker, calm: u64) -> io::Result<()> {
        assert!(self.advance(maker).is_none(), "one step runs at a time");
        // Faults happen during a hold too, but the application waits.
        let is_fault = matches!(self.steps.front(), Some(FileStep::Event(_)));
        if self.below(calm) == 0 && (is_fault || self.held_since.is_none()) {
            self.play();
        }
        if self.below(8) == 0 {
            self.check_after_power_cut(maker);
        }
        // A restart or a failover ends the role, and that cancels the pass.
        if self.refresh_of(maker).is_running() { Ok(()) } else { Err(ErrorKind::Interrupted)? }
    }

    fn seal(&mut self, maker: Maker, worker: &mut FrozenCopy) -> io::Result<()> {
        let (live, token) = (tree_of(self.node(maker)), self.sealed.len() as u64);
        if !self.history.iter().rev().any(|moment| moment.difference(&live).is_none()) {
            let what = "the primary never had these data".to_owned();
            self.fail(Some(FileFault::FrozenCopyWrong(what)));
        }
        self.sealed.insert(token, live);
        worker.seal(token)?;
        self.pair.tally.frozen_copies += 1;
        let node = after_power_cut(self.node(maker), &mut self.pair.rng.clone());
        assert_eq!(token_of(&*node.fs.root()), Some(token), "a seal is durable");
        self.check(&node);
        self.point = Some(node);
        Ok(())
    }

    fn check_after_power_cut(&mut self, maker: Maker) {
        let node = after_power_cut(&self.node(maker).clone(), &mut self.pair.rng);
        self.check(&node);
    }

    fn check(&mut self, node: &FileNode) {
        let Some(token) = token_of(&*node.fs.root()) else { return };
        let difference = self.sealed[&token].difference(&frozen_tree(node));
        self.fail(difference.map(FileFault::FrozenCopyWrong));
    }

    /// Restores the last frozen copy onto the stopped primary, and cuts the power at every step.
    fn restore(&mut self) {
        let Some(point) = self.point.take() else { return };
        let node = self.pair.primary.node.fork();
        let (former, restored) = (tree_of(&node), frozen_tree(&point));
        let mut judge = |is_done: bool| {
            let survivor = after_power_cut(&node, &mut self.pair.rng);
            let difference = match RestoreMark::of(&*survivor.fs.root()).expect("it can be read") {
                Some(RestoreMark::Finished) => restored.difference(&tree_of(&survivor)),
                _ if is_done => Some("the end of the restore is not durable".to_owned()),
                Some(RestoreMark::Unfinished) => None,
                None => former.difference(&tree_of(&survivor)),
            };
            self.fail(difference.map(FileFault::ServesMixture));
        };
        let sources = [(0, frozen_data(&point))];
        let mut progress = |_| {
            judge(false);
            Ok(())
        };
        let done = restore(&node.places(), &sources, b"", &mut progress, || Ok(()));
        // A restore never removes excluded files, so they may be in its way.
        let error = done.as_ref().err().map(io::Error::kind);
        assert!(error.is_none_or(|kind| kind == ErrorKind::DirectoryNotEmpty), "{done:?}");
        judge(done.is_ok());
    }
}
