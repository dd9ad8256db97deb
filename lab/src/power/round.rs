//! Runs one round of power cuts on real daemons according to its plan, then checks the data.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use havre_core::{effect::ModuleCommand, rng::Rng, status::State};

use super::{PairActivity, PairRole, PowerCutPlan};
use crate::trial::{self, LIMIT, Trial, TrialError, TrialOutcome};

/// The amount of data that a resync must copy. It is large enough that the power can be cut while
/// the resync runs.
const BULK_BYTES: usize = 96 << 20;
const POLL: Duration = Duration::from_millis(20);

/// Runs a round. The files go under `directory`, which must exist and must not be used for anything
/// else. `log` receives progress messages.
///
/// # Errors
/// Fails if the laboratory itself fails. The round then has no verdict.
pub fn run(
    plan: &PowerCutPlan,
    directory: &Path,
    program: &Path,
    log: &mut dyn FnMut(&str),
) -> Result<TrialOutcome> {
    let disk = directory.join("disk");
    let pair = trial::prepare(plan.setup, directory, &disk, program, trial::NameChanges::Shuffled)?;
    pair.cluster.install()?;
    let mut trial = Trial::start(pair, &disk, log)?;
    let played = play(plan, &mut trial);
    trial.judge(played)
}

const fn node_of(part: PairRole) -> usize {
    match part {
        PairRole::Primary => 0,
        PairRole::Secondary => 1,
    }
}

/// Requests a switchover, and retries if the request is refused. The request is refused during a
/// resync, and the test application causes short resyncs when it renames certain files.
fn swap(trial: &Trial<'_>) -> Result<(), TrialError> {
    let begun = Instant::now();
    loop {
        match trial.pair.command(0, ModuleCommand::Swap) {
            Err(_) if begun.elapsed() < trial::LIMIT => thread::sleep(Duration::from_millis(50)),
            result => return result.map_err(TrialError::Stuck),
        }
    }
}

/// Carries out the plan. Returns how long the pair took to get back in sync.
fn play(plan: &PowerCutPlan, trial: &mut Trial<'_>) -> Result<Duration, TrialError> {
    trial.records(plan.records)?;
    match plan.moment {
        PairActivity::Serving => {}
        PairActivity::Resynchronising => begin_resynchronisation(plan, trial)?,
        PairActivity::Swapping(span) => {
            trial.log_event("receives the switchover command", 0);
            swap(trial)?;
            thread::sleep(span);
        }
    }
    let returns = cut(plan, trial)?;
    thread::sleep(plan.outage);
    let later = plan.other.map_or(Duration::ZERO, |other| other.later);
    come_back(&returns, later, trial)?;
    if let Some(span) = plan.other.and_then(|other| other.again) {
        thread::sleep(span);
        let nodes: Vec<usize> = returns.into_iter().filter(|machine| *machine < 2).collect();
        cut_at_once(&nodes, trial)?;
        come_back(&nodes, later, trial)?;
    }
    let took = trial.whole()?;
    trial.records(20)?;
    Ok(took)
}

/// Cuts the power as planned. Returns the affected machines, in the order in which their power will
/// be restored.
fn cut(plan: &PowerCutPlan, trial: &mut Trial<'_>) -> Result<Vec<usize>> {
    let first = node_of(plan.first);
    let Some(other) = plan.other else {
        cut_at_once(&[first], trial)?;
        return Ok(vec![first]);
    };
    let early = node_of(other.returns_first);
    let nodes = vec![early, 1 - early];
    if other.after.is_zero() {
        let witness = trial.pair.cluster.witness().filter(|_| other.witness_too);
        let all: Vec<usize> = [first, 1 - first].into_iter().chain(witness).collect();
        cut_at_once(&all, trial)?;
        return Ok(witness.into_iter().chain(nodes).collect());
    }
    let begun = Instant::now();
    cut_at_once(&[first], trial)?;
    thread::sleep(other.after.saturating_sub(begun.elapsed()));
    cut_at_once(&[1 - first], trial)?;
    Ok(nodes)
}

fn cut_at_once(machines: &[usize], trial: &mut Trial<'_>) -> Result<()> {
    for machine in machines {
        trial.log_event("loses power", *machine);
        trial.pair.cluster.lose_power(*machine)?;
    }
    machines.iter().try_for_each(|machine| trial.pair.cluster.power_off(*machine))
}

/// Restores power to the machines in this order. The last machine is delayed by `later`.
fn come_back(machines: &[usize], later: Duration, trial: &mut Trial<'_>) -> Result<()> {
    for (index, machine) in machines.iter().enumerate() {
        if index > 0 && index + 1 == machines.len() {
            thread::sleep(later);
        }
        trial.log_event("has power again", *machine);
        trial.pair.cluster.revive(*machine)?;
    }
    Ok(())
}

/// Cuts the secondary's power, writes [`BULK_BYTES`] on the primary and brings the secondary back.
/// Returns as soon as the resync is copying data.
fn begin_resynchronisation(plan: &PowerCutPlan, trial: &mut Trial<'_>) -> Result<(), TrialError> {
    trial.log_event("loses power for a while", 1);
    trial.pair.cluster.power_off(1)?;
    trial.pair.wait_for(0, State::Alone, LIMIT).map_err(TrialError::Stuck)?;
    let bulk = trial.data.join("bulk");
    trial.pair.cluster.lab().machine(0).enter(|| fs::write(&bulk, noise(plan.seed)))?;
    trial.pair.cluster.revive(1)?;
    let begun = Instant::now();
    let copies = |trial: &Trial<'_>| {
        let progress = trial.pair.status(1).and_then(|status| status.resync);
        progress.is_some_and(|progress| progress.bytes_copied > 0)
    };
    while !copies(trial) {
        if begun.elapsed() > LIMIT {
            return Err(TrialError::Stuck(anyhow!("the resync of node2 did not begin")));
        }
        thread::sleep(POLL);
    }
    trial.log_event("is being resynchronised", 1);
    Ok(())
}

/// Returns [`BULK_BYTES`] pseudo-random bytes, which differ for each seed.
fn noise(seed: u64) -> Vec<u8> {
    let mut rng = Rng::new(seed);
    (0..BULK_BYTES / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect()
}
