//! Two releases in one pair: installed by the other release, then updated node by node, with
//! takeovers and swaps in every mixture, while a client writes.

mod stored;

use std::{path::Path, time::Duration};

use anyhow::Result;
use havre_core::{config::module::BarrierAcknowledgement, effect::ModuleCommand, status::State};
pub use stored::{open, store};

use super::trial::{self, LIMIT, Trial, TrialError, TrialOutcome};
use crate::machines::{
    disks::Disks,
    pair::{LaboratoryPair, PairSetup},
};

/// Records that each mixture has to acknowledge.
const RECORDS: u64 = 100;
const GROUND: PairSetup =
    PairSetup { contract: BarrierAcknowledgement::Received, witness: true, disks: Disks::One };

/// Updates a pair from the release `other` to `program`, node by node. Files are kept under
/// `directory`, which must exist and belong to it alone; `tell` gets what happens.
///
/// # Errors
/// The laboratory itself fails: there is no verdict.
pub fn update(
    directory: &Path,
    program: &Path,
    other: &Path,
    tell: &mut dyn FnMut(&str),
) -> Result<TrialOutcome> {
    let disk = directory.join("disk");
    let pair = built_by(other, (directory, &disk), program)?;
    let mut trial = Trial::start(pair, &disk, tell)?;
    let played = play(&mut trial, program);
    trial.judge(played)
}

/// Builds a pair that another release has installed and will run.
fn built_by(other: &Path, places: (&Path, &Path), program: &Path) -> Result<LaboratoryPair> {
    let mut pair = trial::prepare(GROUND, places.0, places.1, program, trial::NameChanges::Plain)?;
    let witness = pair.cluster.witness();
    for member in [0, 1].into_iter().chain(witness) {
        pair.cluster.set_program(member, other);
    }
    pair.cluster.install_by_commands()?;
    Ok(pair)
}

fn play(trial: &mut Trial<'_>, program: &Path) -> Result<Duration, TrialError> {
    trial.records(RECORDS)?;
    change(trial, 1, program)?;
    // Each release takes over from the other one and follows it.
    for primary in [0, 1] {
        trial.say("loses power", primary);
        trial.pair.cluster.power_off(primary)?;
        trial.records(RECORDS)?;
        trial.pair.cluster.revive(primary)?;
        settle(trial)?;
    }
    let witness = trial.pair.cluster.witness();
    if let Some(member) = witness {
        trial.say("changes its release", member);
        trial.pair.cluster.stop(member, LIMIT)?;
        trial.pair.cluster.set_program(member, program);
        trial.pair.cluster.start(member)?;
    }
    for primary in [0, 1] {
        trial.say("is told to swap", primary);
        trial.pair.command(primary, ModuleCommand::Swap).map_err(TrialError::Stuck)?;
        trial.pair.wait_for(1 - primary, State::Prim, LIMIT).map_err(TrialError::Stuck)?;
        settle(trial)?;
    }
    // Unlike the documented procedure, this updates a node while it is primary.
    change(trial, 0, program)
}

/// Ends a node's daemon as the service manager does, and starts `program` in its place.
fn change(trial: &mut Trial<'_>, node: usize, program: &Path) -> Result<Duration, TrialError> {
    trial.say("changes its release", node);
    trial.pair.cluster.stop(node, LIMIT)?;
    trial.pair.cluster.set_program(node, program);
    trial.pair.cluster.start(node)?;
    settle(trial)
}

fn settle(trial: &mut Trial<'_>) -> Result<Duration, TrialError> {
    let took = trial.whole()?;
    trial.records(RECORDS)?;
    Ok(took)
}
