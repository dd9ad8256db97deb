//! Runs a scenario's file workload, which is `files` in the table `[load]`.
//!
//! The cluster engines replicate blocks. This module converts the timeline of such a run into a
//! [`FileScript`]: every acknowledged transaction becomes a file operation, and the run's power
//! cuts, failovers and resyncs happen between the same transactions. The script then runs on the
//! production code for directories.

use std::{fmt, str::FromStr, time::Duration};

use havre_core::effect::{VolumeEvent, VolumeRequest};

use super::{
    FileRunOptions, run,
    script::{FileScript, FileStep, PairEvent},
    search::{FileFinding, drawn, shrunk},
};
use crate::{
    expect::Property, fact::Fact, net::HostId, oracle::Violation, syntax::SyntaxError,
    time::SimTime,
};

const CHECKPOINT_PERIOD: Duration = Duration::from_secs(1);
/// A failing script is minimised only up to this length, because the cost grows with its square.
const SHRUNK_STEPS_MAX: usize = 3_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileWorkload {
    Random,
    /// These operations are repeated, one for each transaction.
    Repeated(FileScript),
}

const fn is_operation(step: &FileStep) -> bool {
    matches!(step, FileStep::On(..) | FileStep::Between(..))
}

impl FromStr for FileWorkload {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        if text == "random" {
            return Ok(Self::Random);
        }
        let script: FileScript = text.parse()?;
        match script.0.iter().find(|step| !is_operation(step)) {
            Some(step) => Err(SyntaxError::Invalid(format!(
                "`{step}` is not a file operation; write faults in the timeline"
            ))),
            None if script.0.is_empty() => Err("write `random`, or file operations".into()),
            None => Ok(Self::Repeated(script)),
        }
    }
}

impl fmt::Display for FileWorkload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Random => f.write_str("random"),
            Self::Repeated(script) => script.fmt(f),
        }
    }
}

impl FileWorkload {
    fn operations(&self, seed: u64) -> Box<dyn Iterator<Item = FileStep> + '_> {
        match self {
            Self::Repeated(script) => Box::new(script.0.iter().cloned().cycle()),
            Self::Random => {
                let scripts = (0..).map(move |number| drawn(seed.wrapping_add(number)));
                Box::new(scripts.flat_map(|script| script.0).filter(is_operation))
            }
        }
    }

    /// Converts a timeline. The script begins when the initial sync has ended.
    pub fn script(&self, timeline: &[(SimTime, Fact)], seed: u64) -> FileScript {
        let is_in_sync =
            |it: &Fact| matches!(it, Fact::VolumeTold(_, VolumeEvent::CaughtUp { .. }));
        let first = timeline.iter().position(|(_, fact)| is_in_sync(fact));
        let (mut operations, mut steps) = (self.operations(seed), Vec::new());
        let (mut primary, mut is_resyncing, mut checkpoint) = (HostId::A, false, SimTime::ZERO);
        for (index, (at, fact)) in timeline.iter().enumerate() {
            let is_primary = fact.host() == Some(primary);
            let event = match fact {
                Fact::AppRuns(host) if !is_primary => {
                    primary = *host;
                    Some(PairEvent::Failover)
                }
                Fact::PoweredOff(host, _) | Fact::Crashed(host) if !HostId::DATA.contains(host) => {
                    None
                }
                // If the other node runs the application next, the power cut is part of a failover.
                Fact::PoweredOff(..) | Fact::Crashed(_)
                    if is_primary && next_primary(&timeline[index..]) != Some(primary) =>
                {
                    None
                }
                Fact::PoweredOff(..) if is_primary => Some(PairEvent::PowerCutOfPrimary),
                Fact::PoweredOff(..) => Some(PairEvent::PowerCutOfSecondary),
                Fact::Crashed(_) => Some(PairEvent::Restart),
                Fact::VolumeTold(_, VolumeEvent::PeerLost { .. }) if is_primary => {
                    Some(PairEvent::Cut)
                }
                Fact::VolumeCommanded(_, VolumeRequest::Standalone { .. }) => Some(PairEvent::Away),
                _ => None,
            };
            if first.is_none_or(|first| index <= first) {
                continue;
            }
            is_resyncing &= event.is_none();
            steps.extend(event.map(FileStep::Event));
            match fact {
                Fact::VolumeCommanded(_, VolumeRequest::Follow { .. }) => {
                    is_resyncing = true;
                    steps.push(FileStep::Resync(1));
                }
                Fact::Acked(..) => {
                    steps.extend(operations.next());
                    steps.extend(is_resyncing.then_some(FileStep::Resync(2)));
                    if at.since(checkpoint) >= CHECKPOINT_PERIOD {
                        checkpoint = *at;
                        steps.push(FileStep::Event(PairEvent::Checkpoint));
                    }
                }
                _ if is_in_sync(fact) => {
                    is_resyncing = false;
                    steps.push(FileStep::Resync(u32::MAX));
                }
                _ => {}
            }
        }
        FileScript(steps)
    }

    /// Runs the workload along a timeline, and returns how many operations were possible.
    pub fn check(&self, timeline: &[(SimTime, Fact)], seed: u64) -> Result<u32, Violation> {
        let script = self.script(timeline, seed);
        let options = FileRunOptions { seed, judges_every_step: false, ..Default::default() };
        let fault = match run(&script, options) {
            Ok(tally) => return Ok(tally.operations),
            Err(fault) => fault,
        };
        let mut text = format!("in the file workload, {fault}");
        if script.0.len() <= SHRUNK_STEPS_MAX {
            let FileFinding { script, fault, .. } = shrunk(FileFinding { script, options, fault });
            text = format!("in the file workload, {fault}; the operations are: {script}");
        }
        let end = timeline.last().map_or(SimTime::ZERO, |(at, _)| *at);
        Err(Violation::new(end, Property::CopiesEqual, text))
    }
}

fn next_primary(timeline: &[(SimTime, Fact)]) -> Option<HostId> {
    timeline.iter().find(|(_, fact)| matches!(fact, Fact::AppRuns(_)))?.1.host()
}
