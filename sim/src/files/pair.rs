//! Runs a script of file operations and faults on a simulated primary and secondary, and checks
//! their copies.
//!
//! The resync code blocks while it waits for replies, so the script cannot run beside it. Instead,
//! the link that the resync sends through (`ScriptedLink`) runs the script. After the script step
//! `resync N`, the link lets `N` resync steps pass and then continues the script.

use std::{collections::VecDeque, fmt, io::ErrorKind, sync::LazyLock};

use havre_core::{
    replication::{
        intent::DirtyRegionId,
        item::{DirtyItem, ResyncStep, StepAnswer},
        record::Location,
        source::SourceMode,
        stream::{STREAM_PROTOCOL, STREAM_PROTOCOL_PRUNING},
    },
    rng::Rng,
};
use havre_replication::{
    files::resync::{CopyStop, StepLink},
    verify::CopyDifference,
};

use self::{
    node::FileNode, primary::Primary, secondary::Secondary, verifying::SimulatedVerification,
};
use super::{
    application::SimulatedApplication,
    fs::DiskSpace,
    script::{FileScript, FileStep, PairEvent, START},
    tree::ComparedTree,
};

mod backups;
pub(super) mod moving;
mod node;
mod primary;
mod secondary;
mod verifying;

/// The pair counts as stuck if this many resync attempts fail without further faults.
const ATTEMPTS_MAX: u32 = 3;
/// A resync counts as endless after this many steps.
const STEPS_MAX: u32 = 5_000;

#[derive(Debug, Clone, Copy)]
pub struct FileRunOptions {
    /// The seed that decides the effects of power cuts and disk errors.
    pub seed: u64,
    /// The version of the replication protocol that the nodes use.
    pub protocol: u16,
    /// If `true`, the dirty sets (the items that each node has marked as dirty) are checked after
    /// every step, and `havre verify` runs on the copies. If `false`, the dirty sets are checked
    /// only before each `resync`.
    pub judges_every_step: bool,
    /// If `true`, the nodes refresh their frozen copies during the script, and restore one of them
    /// at the end.
    pub makes_backups: bool,
}

impl Default for FileRunOptions {
    fn default() -> Self {
        Self { seed: 1, protocol: STREAM_PROTOCOL, judges_every_step: true, makes_backups: false }
    }
}

/// An invariant that a run has violated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileFault {
    DifferentInSync(String),
    /// The durable dirty sets do not cover this difference, so it would remain after a resync.
    NotDirty(String),
    NeverInSync(String),
    /// A resync was aborted although the disks were healthy. If the application keeps changing
    /// files, such a resync might never finish.
    ResyncFailed(String),
    /// A resync would not finish on a disk that has just enough room for its result.
    NeedsMoreRoom {
        needed: DiskSpace,
        result: DiskSpace,
    },
    /// The secondary of an idle pair holds a deleted file open that the application does not use.
    SpaceNotFreed,
    /// A verification reported this difference although the copies are equal.
    FalseAlarm(CopyDifference),
    /// A complete verification missed this difference.
    NotVerified(String),
    /// A node mistook its own copy for a foreign copy, or mistook a backup for its current copy.
    LabelMisjudged,
    /// A complete frozen copy does not hold the data of one moment.
    FrozenCopyWrong(String),
    /// A refresh of the frozen copy has held back the application or a takeover for too long.
    HeldTooLong,
    /// A restore has left data that could be served but are neither the former nor the restored.
    ServesMixture(String),
}

impl fmt::Display for FileFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DifferentInSync(what) => write!(f, "the pair is in sync, but {what}"),
            Self::NotDirty(what) => write!(f, "after a restart the pair is in sync, but {what}"),
            Self::NeverInSync(why) => write!(f, "the pair never gets in sync: {why}"),
            Self::ResyncFailed(why) => write!(f, "a resync fails without a disk error: {why}"),
            Self::NeedsMoreRoom { needed, result } => {
                write!(f, "a resync needs {needed:?}, but its result only {result:?}")
            }
            Self::SpaceNotFreed => f.write_str("a deleted file occupies the secondary's disk"),
            Self::FalseAlarm(found) => {
                write!(f, "a false alarm at {}: {}", found.place, found.kind)
            }
            Self::LabelMisjudged => {
                f.write_str("a label does not distinguish a copy from its backup")
            }
            Self::FrozenCopyWrong(what) => write!(f, "the frozen copy is complete, but {what}"),
            Self::HeldTooLong => f.write_str("a refresh holds back changes for too long"),
            Self::ServesMixture(what) => write!(f, "a restore leaves a mixture: {what}"),
            Self::NotVerified(what) => write!(f, "a verification finds nothing, but {what}"),
        }
    }
}

/// Counts the work that a run has done.
#[derive(Debug, Clone, Copy, Default)]
pub struct FileRunTally {
    /// The number of application calls that were applied or are still blocked.
    pub operations: u32,
    /// If a call was not possible, the number of steps in the script after the first such call.
    pub steps_after_impossible: Option<usize>,
    /// The number of resync steps.
    pub steps: u32,
    /// The number of steps in the trial resyncs that check the dirty sets.
    pub trial_steps: u32,
    /// The number of times that a frozen copy became complete.
    pub frozen_copies: u32,
}

struct FilePair {
    primary: Primary,
    secondary: Secondary,
    script: VecDeque<FileStep>,
    /// The number of resync steps that remain before the script continues.
    budget: u32,
    /// The number of resync steps that had been performed when the script last continued.
    steps_at_script: u32,
    options: FileRunOptions,
    rng: Rng,
    tally: FileRunTally,
    had_disk_error: bool,
    verification: SimulatedVerification,
    fault: Option<FileFault>,
}

/// The initial state of both nodes. They are in sync and hold the tree that [`START`] creates.
static BEGINNING: LazyLock<[FileNode; 2]> = LazyLock::new(|| {
    let first = FileNode::new(1_000);
    let mut application = SimulatedApplication::new(first.fs.clone(), first.places(), 200);
    for step in START.parse::<FileScript>().expect("it is a script").0 {
        let call = application.prepare(&step).expect("each step is possible");
        application.apply(&call).expect("each step is possible");
    }
    let mut pair = FilePair::new([first, FileNode::new(2_000_000)], FileRunOptions::default());
    pair.primary.mark_everything();
    pair.finish();
    pair.event(PairEvent::Checkpoint);
    assert_eq!(pair.fault, None, "the initial sync works");
    [pair.primary.node.fork(), pair.secondary.node.fork()]
});

/// Runs a script, and then brings the pair in sync.
pub fn run(script: &FileScript, options: FileRunOptions) -> Result<FileRunTally, FileFault> {
    let mut pair = FilePair::new(BEGINNING.each_ref().map(FileNode::fork), options);
    pair.finish();
    if options.makes_backups {
        return backups::run(pair, script);
    }
    pair.script = script.0.iter().cloned().collect();
    while !pair.script.is_empty() && pair.fault.is_none() {
        pair.play();
        pair.resync();
    }
    pair.finish();
    if options.judges_every_step {
        pair.secondary.node.fs.limit(DiskSpace::UNLIMITED);
        pair.judge_verification();
    }
    pair.fault.map_or(Ok(pair.tally), Err)
}

impl FilePair {
    fn new([first, second]: [FileNode; 2], options: FileRunOptions) -> Self {
        Self {
            primary: Primary::new(first, 0),
            secondary: Secondary::new(second),
            script: VecDeque::new(),
            budget: 0,
            steps_at_script: 0,
            options,
            rng: Rng::new(options.seed),
            tally: FileRunTally::default(),
            had_disk_error: false,
            verification: SimulatedVerification::new(),
            fault: None,
        }
    }

    fn is_in_sync(&self) -> bool {
        self.primary.mode() == SourceMode::InSync
    }

    /// Delivers messages until neither node has anything left to send.
    fn exchange(&mut self) {
        while let Some((message, payload)) = self.primary.next_message() {
            self.primary.take_messages(self.secondary.receive(message, &payload));
        }
    }

    /// Runs the script's steps up to the next `resync`.
    fn play(&mut self) {
        self.budget = u32::MAX;
        if !self.script.is_empty() {
            self.steps_at_script = self.tally.steps;
        }
        while let Some(step) = self.script.pop_front().filter(|_| self.fault.is_none()) {
            match step {
                FileStep::Resync(steps) => {
                    self.budget = steps;
                    if !self.options.judges_every_step {
                        self.judge_dirty_sets();
                    }
                    return;
                }
                FileStep::Event(event) => self.event(event),
                FileStep::Damage(path) => self.damage(&Location::new(0, path)),
                call if self.primary.call(&call) => self.tally.operations += 1,
                _ => {
                    self.tally.steps_after_impossible.get_or_insert(self.script.len());
                }
            }
            self.exchange();
            self.judge_copies();
            if self.options.judges_every_step {
                self.judge_dirty_sets();
                self.go_on_verifying();
            }
        }
    }

    fn go_on_verifying(&mut self) {
        if !self.is_in_sync() {
            return self.verification.interrupt();
        }
        let found = self.verification.advance([&self.primary.node, &self.secondary.node]).pop();
        self.fault = self.fault.take().or(found.map(FileFault::FalseAlarm));
    }

    fn event(&mut self, event: PairEvent) {
        // While the primary is in `PeerLost`, no barrier (`fsync`) completes. The secondary
        // therefore still has every acknowledged write, and may take over.
        let is_in_sync = self.is_in_sync() || self.primary.mode() == SourceMode::PeerLost;
        match event {
            PairEvent::Cut => self.primary.lose_secondary("the stream is cut"),
            PairEvent::Reconnect if self.primary.mode() == SourceMode::PeerLost => {
                self.primary.take_messages(self.secondary.reconnect());
            }
            PairEvent::Reconnect => {}
            PairEvent::Away => self.primary.become_standalone(),
            PairEvent::Quarantine => {
                self.primary.become_standalone();
                self.secondary.quarantines = true;
            }
            PairEvent::Checkpoint => {
                for _ in 0..3 {
                    self.primary.wait_for_checkpoint();
                    self.exchange();
                    self.primary.take_messages(self.secondary.wait_for_sync());
                    self.exchange();
                }
                let in_use = self.primary.application.nameless_files();
                if self.is_in_sync() && in_use == 0 && self.secondary.node.fs.deleted_files() > 0 {
                    self.fault.get_or_insert(FileFault::SpaceNotFreed);
                }
            }
            PairEvent::Restart => {
                self.restart(self.primary.node.clone(), self.secondary.node.clone())
            }
            PairEvent::PowerCutOfSecondary => {
                self.secondary = Secondary::new(self.secondary.node.after_power_cut(&mut self.rng));
                self.primary.become_standalone();
            }
            PairEvent::PowerCutOfPrimary | PairEvent::Failover => {
                let first = self.primary.node.after_power_cut(&mut self.rng);
                let second = self.secondary.node.clone();
                if event == PairEvent::Failover && is_in_sync {
                    second.fs.repair();
                    second.fs.sync_all();
                    self.restart(second, first);
                } else {
                    self.restart(first, second);
                }
            }
            PairEvent::FailHalfway => self.primary.node.fs.fail_halfway(),
            PairEvent::DiskFull => self.secondary.node.fs.limit(self.secondary.node.fs.used()),
            PairEvent::SyncError => self.primary.node.fs.fail_syncs(),
            PairEvent::DiskError => {
                self.had_disk_error = true;
                let changes = (self.rng.next_u64() % 8) as u32;
                self.secondary.node.fs.fail_after(changes, ErrorKind::StorageFull);
            }
        }
    }

    fn restart(&mut self, mut first: FileNode, mut second: FileNode) {
        if !(first.renew_label(&mut self.rng) && second.renew_label(&mut self.rng)) {
            self.fault.get_or_insert(FileFault::LabelMisjudged);
        }
        self.primary = self.primary.successor(first);
        self.secondary = Secondary::new(second);
    }

    /// Deletes a file on the stopped secondary. Only the parent directory is marked as dirty,
    /// because a scan for offline changes would see only that the directory has changed.
    fn damage(&mut self, place: &Location) {
        self.primary.become_standalone();
        self.secondary = Secondary::new(self.secondary.node.clone());
        let mut places = self.secondary.node.places();
        if let Some((directory, _)) = place.split()
            && places.parent(place).and_then(|(dir, name)| dir.unlink(name)).is_ok()
        {
            self.secondary.node.fs.sync_all();
            self.secondary.damaged(DirtyItem::Entries { directory });
        }
    }

    /// Runs a resync until it finishes or is aborted.
    fn resync(&mut self) {
        if self.primary.is_alone() {
            self.primary.admit();
            self.primary.take_messages(self.secondary.follow(self.options.protocol));
            self.exchange();
        }
        while let Some((mut source, batch)) =
            self.primary.next_batch().filter(|_| self.fault.is_none())
        {
            let round = self.primary.round();
            let mut link =
                ScriptedLink { pair: self, round, item: batch.items[0], answers: VecDeque::new() };
            let copied = source
                .hint(&batch.hints, &mut link)
                .and_then(|()| source.copy(&batch.commands, &mut link));
            if self.primary.round() == round {
                if let Err(error) = &copied {
                    self.resync_failed(error.to_string());
                }
                self.primary.batch_ended(source, &batch.items, copied);
            }
            self.exchange();
        }
        self.judge_copies();
    }

    fn resync_failed(&mut self, why: String) {
        if !self.had_disk_error {
            self.fault.get_or_insert(FileFault::ResyncFailed(why));
        }
    }

    fn finish(&mut self) {
        self.budget = u32::MAX;
        self.secondary.node.fs.repair();
        for _ in 0..ATTEMPTS_MAX {
            if self.is_in_sync() || self.fault.is_some() {
                return;
            }
            self.resync();
        }
        if !self.is_in_sync() {
            self.fault.get_or_insert(FileFault::NeverInSync(self.primary.last_loss().to_owned()));
        }
    }

    fn judge_copies(&mut self) {
        if !self.is_in_sync() || self.fault.is_some() {
            return;
        }
        let read = |node: &FileNode| ComparedTree::read(&node.places()).expect("it can be read");
        let difference = read(&self.primary.node).difference(&read(&self.secondary.node));
        self.fault = difference.map(FileFault::DifferentInSync);
    }

    /// Checks the dirty sets. Clones the pair, restarts the clone and lets it resynchronise.
    fn judge_dirty_sets(&mut self) {
        if self.is_in_sync() || self.fault.is_some() {
            return;
        }
        let mut trial =
            Self::new([self.primary.node.fork(), self.secondary.node.fork()], self.options);
        let disk = trial.secondary.node.fs.clone();
        disk.limit(DiskSpace::UNLIMITED);
        trial.finish();
        let (needed, result) = (disk.needed(), disk.used());
        if self.options.protocol >= STREAM_PROTOCOL_PRUNING && !needed.fits(result) {
            trial.fault.get_or_insert(FileFault::NeedsMoreRoom { needed, result });
        }
        self.tally.trial_steps += trial.tally.steps;
        self.fault = trial.fault.map(|fault| match fault {
            FileFault::DifferentInSync(what) => FileFault::NotDirty(what),
            other => other,
        });
    }
}

struct ScriptedLink<'a> {
    pair: &'a mut FilePair,
    round: u64,
    item: DirtyRegionId,
    answers: VecDeque<StepAnswer>,
}

impl StepLink for ScriptedLink<'_> {
    fn send(&mut self, step: &ResyncStep, payload: Vec<u8>) -> Result<(), CopyStop> {
        let pair = &mut *self.pair;
        pair.primary.ship_step(self.item, step, payload);
        pair.exchange();
        if pair.primary.round() != self.round && !pair.is_in_sync() {
            pair.resync_failed(pair.primary.last_loss().to_owned());
        }
        self.answers.extend(pair.primary.take_answer());
        pair.tally.steps += 1;
        if pair.tally.steps - pair.steps_at_script > STEPS_MAX {
            pair.fault.get_or_insert(FileFault::NeverInSync("the resync does not end".into()));
        }
        pair.budget = pair.budget.saturating_sub(1);
        if pair.budget == 0 && pair.primary.round() == self.round {
            pair.play();
        }
        let continues = pair.primary.round() == self.round && pair.fault.is_none();
        if continues { Ok(()) } else { Err(CopyStop::Cancelled) }
    }

    fn answer(&mut self) -> Result<StepAnswer, CopyStop> {
        self.answers.pop_front().ok_or(CopyStop::Cancelled)
    }
}
