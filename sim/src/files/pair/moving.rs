//! Moves the secondary to a third node while a script runs. The passes of the pre-copy alternate
//! with the script's steps, and the copies must be equal after the new secondary's first resync.

use std::{collections::VecDeque, time::Duration};

use havre_core::{
    effect::{Outcome, PrecopyProgress},
    ids::{NodeId, OpId, Seq},
    replication::{
        joint_copy::{CopyTurn, JointCopy},
        source::PassReport,
        stream::{StreamElement, ToSource, ToTarget},
    },
    time::Instant,
};
use havre_replication::{
    ReplicationError,
    driver::{PassLink, PrecopyPass, SourceDriver as _, SourceLink},
    files::precopy::run_pass,
};

use super::{BEGINNING, FileFault, FileNode, FilePair, FileRunOptions, Secondary};
use crate::files::script::{FileScript, FileStep, PairEvent};

const NEWCOMER: NodeId = NodeId(2);
/// The longest pass, and the time between two rounds in which no pass has run.
const PASS_MAX: Duration = Duration::from_secs(30);
const ROUND: Duration = Duration::from_secs(20);

/// What a move has done.
#[derive(Debug, Clone, Copy, Default)]
pub struct MoveTally {
    pub passes: u32,
    /// Whether the pre-copy has spared the new secondary a full resync.
    pub is_short: bool,
}

struct MovingPair {
    pair: FilePair,
    newcomer: Secondary,
    script: VecDeque<FileStep>,
    played: Vec<FileStep>,
    replies: VecDeque<ToSource>,
    /// A step of the script follows one in this many steps of a pass.
    rarity: u64,
    /// The number of elements after which the connection of this pass breaks.
    breaks_after: u64,
}

/// Runs as much of a script as fits into a move. A fault comes with the steps that were run.
pub fn run_with_move(script: &FileScript, seed: u64) -> Result<MoveTally, (FileFault, FileScript)> {
    let options = FileRunOptions { seed, judges_every_step: false, ..Default::default() };
    let mut pair = FilePair::new(BEGINNING.each_ref().map(FileNode::fork), options);
    pair.finish();
    // The node may have had the module before.
    let node = if pair.rng.below(3) == 0 { BEGINNING[1].fork() } else { FileNode::new(4_000_000) };
    let (newcomer, rarity) = (Secondary::new(node), 1 + pair.rng.below(8));
    let (script, replies) = (script.0.iter().cloned().collect(), VecDeque::new());
    let mut moving =
        MovingPair { pair, newcomer, script, played: Vec::new(), replies, rarity, breaks_after: 0 };
    moving.play_up_to(20);
    // One move in four waits for another mirror, whose copy takes longer.
    let has_companion = moving.pair.rng.below(4) == 0;
    let companion_s = if has_companion { moving.pair.rng.below(400) } else { 0 };
    let passes = moving.precopy(moving.pair.primary.now + Duration::from_secs(companion_s));
    let passes = passes.map_err(|fault| (fault, FileScript(moving.played.clone())))?;
    moving.play_up_to(6);
    let MovingPair { mut pair, newcomer, played, .. } = moving;
    pair.primary.become_standalone();
    pair.exchange();
    pair.secondary = Secondary::new(newcomer.node.after_power_cut(&mut pair.rng));
    let is_short = pair.primary.state().machine.clone().adopt_precopy(NEWCOMER);
    pair.primary.admit_peer(OpId(1), NEWCOMER, true);
    pair.finish();
    pair.fault.map_or(Ok(MoveTally { passes, is_short }), |fault| Err((fault, FileScript(played))))
}

impl MovingPair {
    fn play_up_to(&mut self, steps: u64) {
        let count = (1 + self.pair.rng.below(steps) as usize).min(self.script.len());
        self.pair.script.extend(self.script.drain(..count));
        self.pair.script.extend(
            (self.pair.rng.below(2) == 0).then_some(FileStep::Event(PairEvent::Checkpoint)),
        );
        self.played.extend(self.pair.script.iter().filter(|_| self.pair.fault.is_none()).cloned());
        while !self.pair.script.is_empty() && self.pair.fault.is_none() {
            self.pair.play();
            if !self.pair.script.is_empty() || self.pair.rng.below(2) == 0 {
                self.pair.resync();
            }
        }
    }

    /// Copies until this mirror and its companion are ready. Returns the number of passes.
    fn precopy(&mut self, companion_ready: Instant) -> Result<u32, FileFault> {
        let mut span = Duration::from_secs(self.pair.rng.below(PASS_MAX.as_secs()));
        let (mut joint, mut passes, mut copied_at) = (JointCopy::new(2), 0, Instant::ZERO);
        loop {
            let now = self.pair.primary.now;
            if joint.begin_round(now)[0] == CopyTurn::Continue {
                match self.pair.primary.continue_precopy(NEWCOMER, "") {
                    Outcome::Precopy(progress) => joint.note(now, 0, progress),
                    _ => joint.note_failure(0),
                }
            }
            let copying = PrecopyProgress::Copying { pass: 1, bytes: 0 };
            joint.note(
                now,
                1,
                if now < companion_ready { copying } else { PrecopyProgress::Ready },
            );
            if joint.progress() == PrecopyProgress::Ready {
                let is_close = now <= copied_at + PASS_MAX + ROUND;
                let late = "the pre-copy has fallen behind while it waited for another mirror";
                return is_close.ok_or(FileFault::ResyncFailed(late.to_owned())).map(|()| passes);
            }
            let Some(pass) = self.pair.primary.pass.take() else {
                self.pair.primary.now += ROUND;
                continue;
            };
            self.breaks_after = 1 + self.pair.rng.below(1_000);
            self.pair.primary.pass_report = match self.run_pass(pass) {
                Ok(()) => PassReport::Durable,
                Err(error) if self.breaks_after == 0 => PassReport::Failed(error.to_string()),
                Err(error) => return Err(FileFault::ResyncFailed(error.to_string())),
            };
            self.pair.primary.now += span;
            (passes, span, copied_at) = (passes + 1, span / 2, now);
            self.play_up_to(3);
        }
    }

    fn run_pass(&mut self, pass: PrecopyPass) -> Result<(), ReplicationError> {
        self.replies = self.newcomer.follow(self.pair.options.protocol).into();
        let Some(ToSource::Hello(hello)) = self.replies.pop_front() else {
            return Err(ReplicationError::Protocol("the target does not greet"));
        };
        let places = self.pair.primary.node.places();
        run_pass(pass, hello, self, places, |_| Vec::new())
    }
}

impl SourceLink for MovingPair {
    fn listen(&mut self) -> Result<(), ReplicationError> {
        Ok(())
    }

    fn send(&mut self, message: &ToTarget) {
        self.replies.extend(self.newcomer.receive(message.clone(), &[]));
    }

    fn resend(&mut self, _: Seq) {}

    fn release(&mut self, _: Seq) {}

    fn disconnect(&mut self) {}
}

impl PassLink for MovingPair {
    fn now(&self) -> Instant {
        Instant::from_millis(1)
    }

    fn ship(&mut self, seq: Seq, element: StreamElement, payload: [&[u8]; 2]) {
        let message = ToTarget::Element { seq, element };
        self.replies.extend(self.newcomer.receive(message, &payload.concat()));
        self.breaks_after = self.breaks_after.saturating_sub(1);
        if self.pair.rng.below(self.rarity) == 0 {
            self.play_up_to(2);
        }
    }

    fn next_message(&mut self, until: Instant) -> Result<Option<ToSource>, ReplicationError> {
        match self.replies.pop_front() {
            _ if self.breaks_after == 0 => Err(ReplicationError::Protocol("the stream is cut")),
            None if until > self.now() => Err(ReplicationError::Protocol("the pass is stuck")),
            reply => Ok(reply),
        }
    }

    fn show_progress(&mut self, _: u64) {}
}
