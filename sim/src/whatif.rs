//! `havre whatif`: predicts what each fault, and each pair of faults, does to a site's module.
//!
//! | module | job |
//! |---|---|
//! | `site` | turns the site's configuration into a simulated cluster |
//! | `faults` | lists the faults that apply to the module |
//! | `advice` | finds the changes of the configuration that improve the result |
//! | [`output`] | formats forecasts as text and as an HTML page |
//!
//! Source: docs/user/whatif.md

mod advice;
mod faults;
pub mod output;
mod site;

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use serde::Serialize;

use self::faults::SiteFault;
pub use self::{
    advice::Advice,
    site::{ScriptTime, SiteModule, TimeSource},
};
pub use crate::direct::rehearsal::{OutageCause, UnavoidableWait};
use crate::{
    chance::{Chance, DrawPurpose},
    direct::rehearsal::{RehearsalTimes, Rehearsed, rehearse},
    expect::Property,
    plan::{PlanAction, RunPlan},
};

/// The number of runs of a single fault. The fault strikes at another moment in each run, because
/// the outage depends on when the next heartbeat or probe is due.
const RUNS_OF_ONE: u64 = 8;
/// The simulated client sees gaps of up to this length even without a fault.
const GAP_UNNOTICED: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForecastError {
    #[error("a light module runs on one server, so there is no failover to simulate")]
    Light,
    #[error(
        "the module does not become protected in the simulation: check whether a failover rule \
         waits for a resource that no checker sets"
    )]
    NeverProtected,
}

/// What a fault can do to the data. Worse values compare as greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DataLoss {
    Nothing,
    AcknowledgedWrites,
    /// Both nodes run the application, and the writes of one of them are given up later.
    SplitBrain,
}

/// What a person must do after a fault. Worse values compare as greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PersonNeeded {
    /// The service continues, and Havre restores the protection once the fault is gone.
    No,
    /// The service continues, but the protection returns only after a command.
    ForProtection,
    /// The service returns only when the fault is gone.
    ToRepair,
    /// The service needs a command, even when the fault is gone.
    ToRepairAndCommand,
}

/// The shortest and the longest outage of the runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct OutageRange {
    pub min_ms: u64,
    pub max_ms: u64,
}

/// The prediction for one fault, or for two faults at the same moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ForecastRow {
    /// The codes of the faults, such as `power-cut-primary`.
    pub faults: Vec<String>,
    pub description: String,
    /// The nodes on which the faults happen.
    pub strikes: Vec<String>,
    /// The nodes that serve clients afterwards.
    pub runs_on: Vec<String>,
    /// `None` if the service does not return by itself.
    pub outage: Option<OutageRange>,
    /// Why it does not return. Only a mirror with a witness has this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<OutageCause>,
    pub loss: DataLoss,
    pub person: PersonNeeded,
    /// Whether this pair is unsafe although each of its faults alone is safe. The plain outages
    /// that follow from a fault on each of two nodes do not count.
    pub surprising: bool,
}

impl ForecastRow {
    /// Returns whether the service continues without a person, and no data is lost.
    pub fn is_safe(&self) -> bool {
        self.outage.is_some() && self.loss == DataLoss::Nothing
    }
}

/// The predictions for one module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Forecast {
    pub module: String,
    /// What the predictions are based on, in sentences.
    pub assumptions: Vec<String>,
    pub single_faults: Vec<ForecastRow>,
    pub pairs: Vec<ForecastRow>,
    pub advice: Vec<Advice>,
}

impl Forecast {
    /// Simulates every fault and every pair of faults, on all CPUs.
    ///
    /// # Errors
    /// The module cannot be simulated.
    pub fn of(module: &SiteModule) -> Result<Self, ForecastError> {
        let single_faults = single_rows(module, RUNS_OF_ONE)?;
        let faults = faults::of(module);
        let mut pairs = Vec::new();
        for (at, first) in faults.iter().enumerate() {
            let others = faults[at + 1..].iter().filter(|second| first.combines_with(second));
            pairs.extend(others.map(|second| vec![first, second]));
        }
        let mut pairs = rows(module, &pairs, 1)?;
        let is_safe_alone =
            |code: &String| single_faults.iter().any(|row| row.faults[0] == *code && row.is_safe());
        for row in &mut pairs {
            let is_plain = row.strikes.len() > 1 && row.loss == DataLoss::Nothing;
            row.surprising = !row.is_safe() && !is_plain && row.faults.iter().all(is_safe_alone);
        }
        Ok(Self {
            module: module.name.clone(),
            assumptions: module.assumptions(),
            pairs,
            advice: advice::of(module, &single_faults),
            single_faults,
        })
    }

    pub fn dangerous_pairs(&self) -> impl Iterator<Item = &ForecastRow> {
        self.pairs.iter().filter(|row| row.surprising)
    }
}

/// Simulates each fault alone, `runs` times.
///
/// # Errors
/// The module cannot be simulated.
pub fn single_rows(module: &SiteModule, runs: u64) -> Result<Vec<ForecastRow>, ForecastError> {
    let faults = faults::of(module);
    rows(module, &Vec::from_iter(faults.iter().map(|fault| vec![fault])), runs)
}

fn rows(
    module: &SiteModule,
    cases: &[Vec<&SiteFault>],
    runs: u64,
) -> Result<Vec<ForecastRow>, ForecastError> {
    let (plan, next) = (module.plan()?, AtomicUsize::new(0));
    let work = || {
        let taken = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let taken = taken.take_while(|at| *at < cases.len());
        Vec::from_iter(taken.map(|at| (at, row(module, &plan, &cases[at], runs))))
    };
    let mut done: Vec<_> = std::thread::scope(|scope| {
        let count = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = Vec::from_iter((0..count).map(|_| scope.spawn(work)));
        let results = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        results.flat_map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    });
    done.sort_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, row)| row.ok_or(ForecastError::NeverProtected)).collect()
}

/// Combines the worst results of several runs.
fn row(
    module: &SiteModule,
    plan: &RunPlan,
    faults: &[&SiteFault],
    runs: u64,
) -> Option<ForecastRow> {
    let actions: Vec<PlanAction> = faults.iter().flat_map(|it| it.actions.clone()).collect();
    let times = module.times();
    let run = |seed: u64| {
        // Spread the runs evenly over the longest period of the module.
        let part = Chance::new(seed, DrawPurpose::Fault, 0).below(0, 1_000) + seed * 1_000;
        let lead = times.lead + times.lead.mul_f64(part as f64 / (runs * 1_000) as f64);
        rehearse(plan, seed, RehearsalTimes { lead, ..times }, &actions)
    };
    let results: Vec<Rehearsed> = (0..runs).map(run).collect::<Option<_>>()?;
    let outages: Option<Vec<u64>> = results.iter().map(|it| it.outage.map(noticed_ms)).collect();
    let range = |all: Vec<u64>| {
        Some(OutageRange { min_ms: *all.iter().min()?, max_ms: *all.iter().max()? })
    };
    let worst = results.iter().max_by_key(|it| (loss(it), person(it)))?;
    let nodes = BTreeSet::from_iter(faults.iter().filter_map(|fault| fault.node()));
    Some(ForecastRow {
        faults: faults.iter().map(|fault| fault.code.clone()).collect(),
        description: Vec::from_iter(faults.iter().map(|it| &*it.description))
            .join(", and ")
            .replace(", and The ", ", and the ")
            .replace(", and All ", ", and all "),
        strikes: nodes.into_iter().map(|host| module.name_of(host)).collect(),
        runs_on: worst.serving.iter().map(|host| module.name_of(*host)).collect(),
        outage: outages.and_then(range),
        cause: results.iter().find_map(|it| it.cause),
        loss: loss(worst),
        person: results.iter().map(person).max()?,
        surprising: false,
    })
}

fn noticed_ms(outage: Duration) -> u64 {
    if outage <= GAP_UNNOTICED { 0 } else { outage.as_millis() as u64 }
}

fn loss(run: &Rehearsed) -> DataLoss {
    if run.violated.contains(&Property::OnePrimary) {
        DataLoss::SplitBrain
    } else if run.violated.contains(&Property::AckedSurvive) {
        DataLoss::AcknowledgedWrites
    } else {
        DataLoss::Nothing
    }
}

const fn person(run: &Rehearsed) -> PersonNeeded {
    match (run.outage.is_some(), run.recovers) {
        (true, true) => PersonNeeded::No,
        (true, false) => PersonNeeded::ForProtection,
        (false, true) => PersonNeeded::ToRepair,
        (false, false) => PersonNeeded::ToRepairAndCommand,
    }
}
