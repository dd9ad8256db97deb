//! The choice of engine, the options of a run, and the report that a run produces.

use std::time::Duration;

use crate::{
    expect::{Occurrence, Property},
    fact::Fact,
    oracle::Violation,
    time::SimTime,
};

/// The engine that performs a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Engine {
    /// A fast discrete-event simulation of the core's state machines.
    Direct,
    /// The production agent, running on hosts that the turmoil library simulates.
    Turmoil,
}

impl Engine {
    /// Returns the engine's name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Turmoil => "turmoil",
        }
    }

    /// Returns how many of a scenario's `runs` to try first. The full number is run only if this
    /// first batch is inconclusive. The turmoil engine starts with fewer runs, because each run
    /// takes hundreds of times as long as in the direct engine.
    pub const fn runs_first(self, runs: u32) -> u32 {
        match self {
            Self::Turmoil if runs > 3 => 3,
            _ => runs,
        }
    }
}

/// The options of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RunOptions {
    /// Whether to record the timeline.
    pub record: bool,
    /// Whether to end the run at the first violation.
    pub stop_at_violation: bool,
}

/// The result of one run.
#[derive(Debug, Clone, PartialEq)]
pub struct RunReport {
    pub seed: u64,
    /// The violations of properties.
    pub violations: Vec<Violation>,
    /// The kinds of event that occurred at least once.
    pub seen: Vec<Occurrence>,
    /// The indices of the steps that had no effect.
    pub idle_steps: Vec<usize>,
    /// The number of acknowledged transactions.
    pub acked: u64,
    /// The longest time for which clients were not served, after they had been served once.
    pub outage: Duration,
    /// The number of events that the engine handled.
    pub events: u64,
    /// A hash of all events. Identical runs have the same hash.
    pub hash: u64,
    /// The time at which the run ended.
    pub ended: SimTime,
    /// The facts of the run. Empty unless [`RunOptions::record`] was set.
    pub timeline: Vec<(SimTime, Fact)>,
    /// Why the run has not tested what the plan asks for.
    pub obstacle: Option<String>,
}

impl RunReport {
    /// Returns an empty report, as the basis for the report of a run that panicked.
    pub const fn empty() -> Self {
        Self {
            seed: 0,
            violations: Vec::new(),
            seen: Vec::new(),
            idle_steps: Vec::new(),
            acked: 0,
            outage: Duration::ZERO,
            events: 0,
            hash: 0,
            ended: SimTime::ZERO,
            timeline: Vec::new(),
            obstacle: None,
        }
    }

    /// Returns the violated properties, without duplicates.
    pub fn violated(&self) -> Vec<Property> {
        let mut properties: Vec<Property> = self.violations.iter().map(|v| v.property).collect();
        properties.sort_unstable();
        properties.dedup();
        properties
    }
}
