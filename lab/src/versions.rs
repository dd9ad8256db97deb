//! `havre lab update`: tests a rolling upgrade from another release.
//!
//! The other release installs a pair. The pair is then upgraded node by node while a client writes.
//! While the nodes run different releases, the test performs failovers and switchovers in both
//! directions.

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

/// The number of records that must be acknowledged after each step.
const RECORDS: u64 = 100;
const SETUP: PairSetup =
    PairSetup { contract: BarrierAcknowledgement::Received, witness: true, disks: Disks::One };

/// Upgrades a pair from the release `other` to `program`, node by node. The files go under
/// `directory`, which must exist and must not be used for anything else. `log` receives progress
/// messages.
///
/// # Errors
/// Fails if the laboratory itself fails. The test then has no verdict.
pub fn update(
    directory: &Path,
    program: &Path,
    other: &Path,
    log: &mut dyn FnMut(&str),
) -> Result<TrialOutcome> {
    let disk = directory.join("disk");
    let pair = built_by(other, (directory, &disk), program)?;
    let mut trial = Trial::start(pair, &disk, log)?;
    let played = play(&mut trial, program);
    trial.judge(played)
}

/// Builds a pair that uses the release `other`, both for the installation and for the daemons.
fn built_by(other: &Path, places: (&Path, &Path), program: &Path) -> Result<LaboratoryPair> {
    let mut pair = trial::prepare(SETUP, places.0, places.1, program, trial::NameChanges::Plain)?;
    let witness = pair.cluster.witness();
    for member in [0, 1].into_iter().chain(witness) {
        pair.cluster.set_program(member, other);
    }
    pair.cluster.install_by_commands()?;
    Ok(pair)
}

fn play(trial: &mut Trial<'_>, program: &Path) -> Result<Duration, TrialError> {
    trial.records(RECORDS)?;
    upgrade_node(trial, 1, program)?;
    // Let each release take over once. After each takeover, the other release runs the secondary.
    for primary in [0, 1] {
        trial.log_event("loses power", primary);
        trial.pair.cluster.power_off(primary)?;
        trial.records(RECORDS)?;
        trial.pair.cluster.revive(primary)?;
        settle(trial)?;
    }
    let witness = trial.pair.cluster.witness();
    if let Some(member) = witness {
        trial.log_event("is updated to this release", member);
        trial.pair.cluster.stop(member, LIMIT)?;
        trial.pair.cluster.set_program(member, program);
        trial.pair.cluster.start(member)?;
    }
    for primary in [0, 1] {
        trial.log_event("receives the switchover command", primary);
        trial.pair.command(primary, ModuleCommand::Swap).map_err(TrialError::Stuck)?;
        trial.pair.wait_for(1 - primary, State::Prim, LIMIT).map_err(TrialError::Stuck)?;
        settle(trial)?;
    }
    // Unlike the documented procedure, this upgrades a node while it is primary.
    upgrade_node(trial, 0, program)
}

/// Stops a node's daemon as the service manager does, and starts `program` in its place.
fn upgrade_node(
    trial: &mut Trial<'_>,
    node: usize,
    program: &Path,
) -> Result<Duration, TrialError> {
    trial.log_event("is updated to this release", node);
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
