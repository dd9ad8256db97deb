//! Evacuation: moves all applications off a node, so that the node can be rebooted or repaired.
//! `havre evacuate`, the console's page and the API all use these steps.
//!
//! The applications move one at a time. If the other node turns out to be unable to start them,
//! only one is affected. They must then keep working for a while, before the modules stop here. An
//! evacuation that is interrupted therefore leaves no application alone on an unproved node.
//! After any failure, the stopped modules are started again on the evacuated node.

mod failback;
mod job;
mod page;
mod plan;
mod proof;
mod switchover;
mod words;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use havre_core::{
    effect::ModuleCommand,
    status::{DrainState, ModuleStatus, NodeStatus, Phase, RefusalCode, State},
};
use havre_runtime::api::client::{AdminClient, ClientError};

pub(crate) use self::job::end_interrupted;
pub use self::plan::{Departure, has_reached};
use self::{
    plan::EvacuationSurvey,
    proof::{Successor, is_unwatched},
};
use crate::{postponement::without_failback, routes::RouteTable};

pub const DRAIN_SECONDS_DEFAULT: u64 = 60;
pub const TIMEOUT_SECONDS_DEFAULT: u64 = 900;
const POLL: Duration = Duration::from_millis(100);
/// If the node cannot be evacuated yet, keep trying for this long. A module may have only just
/// started, and the nodes need a moment to learn each other's state.
const SETTLING_LIMIT: Duration = Duration::from_secs(3);
/// How long a primary may still report its role after it has accepted a switchover.
const SWITCHOVER_DELAY_MAX: Duration = Duration::from_secs(15);
/// How long a daemon may need to restart, or a module to finish a stop that is to be undone.
const RETRY_SECONDS: u64 = 120;
const RETRY_PERIOD: Duration = Duration::from_secs(1);
/// The interval between two progress lines.
const PROGRESS_PERIOD: Duration = Duration::from_secs(5);

pub(super) fn routes(table: &mut RouteTable) {
    job::routes(table);
    page::routes(table);
}

pub struct NodeEvacuation {
    /// The client of the node to evacuate.
    pub client: AdminClient,
    /// How long to wait for a farm's connections to end.
    pub drain_seconds: u64,
    /// How long one module may need to stop here, or to start on the other node.
    pub timeout_seconds: u64,
    /// Receives each line of progress.
    pub report: fn(&str) -> Result<()>,
}

/// What an evacuation would do.
pub struct EvacuationPlan {
    /// The node's status before the evacuation.
    pub before: NodeStatus,
    pub departures: Vec<(String, Departure)>,
}

fn log_advice(node: &str, module: &str) -> String {
    format!("\n  see why: havre -H {node} log -m {module}")
}

/// Returns whether the daemon that forwards the requests is restarting.
fn lacks_daemon(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|it: &ClientError| {
        matches!(it, ClientError::NotRunning(_) | ClientError::Silent)
            || it.code() == Some(RefusalCode::Unavailable)
    })
}

impl NodeEvacuation {
    /// Fails unless every application can continue on another node. Changes nothing.
    pub async fn plan(&self) -> Result<EvacuationPlan> {
        let survey = self.settled_survey().await?;
        let node = &survey.own.name;
        let refused = || format!("{node} cannot be evacuated, and nothing was changed");
        let departures = survey.departures().with_context(refused)?;
        survey.check_primaries().with_context(refused)?;
        Ok(EvacuationPlan { before: survey.own, departures })
    }

    /// Returns when the node is empty.
    pub async fn run(&self, plan: &EvacuationPlan) -> Result<()> {
        let node = &plan.before.name;
        let emptied = async {
            self.check_earlier_moves().await?;
            self.switch_over(plan).await?;
            let mut successors = Vec::new();
            for (name, planned) in &plan.departures {
                match self.leave(name, planned).await {
                    Ok(successor) => successors.extend(successor),
                    Err(failure) => {
                        let undone = self.undo(plan).await;
                        bail!("{failure:#}{undone}");
                    }
                }
            }
            self.prove(&plan.before, successors, &plan.in_service()).await?;
            let survey = self.settled_survey().await?;
            for (name, _) in &plan.departures {
                let serving = survey.elsewhere(name, &[State::Prim, State::Alone, State::Up]);
                if serving.iter().any(|(_, it)| is_unwatched(it)) {
                    (self.report)(&format!("{name}: not all checkers work, so try it yourself\n"))?;
                }
            }
            let left = survey.departures()?;
            left.first().map_or(Ok(()), |(name, _)| bail!("{name} was started meanwhile"))
        };
        let emptied = without_failback(&self.client, Box::pin(emptied)).await;
        emptied.with_context(|| format!("do not reboot {node} yet"))
    }

    fn retry_limit(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds.min(RETRY_SECONDS))
    }

    /// Repeats an attempt whose errors may pass, for at most `limit` from the first of them.
    async fn retry<T, Attempt: Future<Output = Result<T>>>(
        &self,
        limit: Duration,
        may_pass: fn(&anyhow::Error) -> bool,
        attempt: impl Fn() -> Attempt,
    ) -> Result<T> {
        let mut failed_at = None::<Instant>;
        loop {
            match attempt().await {
                Err(why) if may_pass(&why) && failed_at.is_none_or(|it| it.elapsed() < limit) => {
                    if failed_at.is_none() {
                        failed_at = Some(Instant::now());
                        // A closed terminal must not prevent the failback.
                        drop((self.report)(&format!("  waiting: {why:#}\n")));
                    }
                }
                result => return result,
            }
            tokio::time::sleep(RETRY_PERIOD).await;
        }
    }

    async fn settled_survey(&self) -> Result<EvacuationSurvey> {
        let begun = Instant::now();
        loop {
            let survey = self.survey().await?;
            if survey.departures().is_ok() || begun.elapsed() >= SETTLING_LIMIT {
                return Ok(survey);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Fetches the status of the node and of each peer that is alive.
    async fn survey(&self) -> Result<EvacuationSurvey> {
        let own = self.client.status().await?.node;
        let peers = own.modules.iter().flat_map(|module| &module.peers).filter(|peer| peer.alive);
        let names: BTreeSet<String> = peers.map(|peer| peer.name.clone()).collect();
        let mut others = Vec::new();
        for name in names {
            let answer = self.client.clone().on_node(&name).status().await;
            others.push(answer.with_context(|| format!("cannot get the status of {name}"))?.node);
        }
        Ok(EvacuationSurvey { own, others })
    }

    /// Moves one module off the node.
    async fn leave(&self, name: &str, planned: &Departure) -> Result<Option<Successor>> {
        // Check again that the module can leave, because moving the previous modules may have taken
        // minutes.
        let survey = self.settled_survey().await?;
        let Some(departure) = survey.departure_of(name)? else { return Ok(None) };
        (self.report)(&format!("{name}: {departure}\n"))?;
        if departure == Departure::Drain {
            self.drain(name).await?;
        }
        self.watch_other_members(&survey, name).await?;
        self.client.give(name, ModuleCommand::Stop, None).await?;
        let stopped = |module: &ModuleStatus| has_reached(module, &[State::Stop]);
        let here = self.watch(&self.client, name, self.timeout_seconds, stopped).await?;
        ensure!(stopped(&here), "{name} is still stopping: see `havre log -m {name}` there");
        // A dependent may have stopped serving while its dependency was moving.
        let Departure::HandOver { to } = planned.min(&departure) else {
            return Ok(Successor::unproven(&survey, name));
        };
        match self.await_takeover(to, name, &[State::Alone]).await {
            Ok(status) => {
                (self.report)(&format!("{name}: runs on {to}\n"))?;
                Ok(Some(Successor { node: to.clone(), status }))
            }
            Err(failure) => bail!("{failure:#}{}", log_advice(to, name)),
        }
    }

    async fn await_takeover(&self, to: &str, name: &str, states: &[State]) -> Result<ModuleStatus> {
        let (other, begun) = (self.client.clone().on_node(to), Instant::now());
        let serves = |module: &ModuleStatus| has_reached(module, states);
        let has_returned = |module: &ModuleStatus| {
            let mut peers = module.peers.iter().filter(|it| it.alive).filter_map(|it| it.state);
            begun.elapsed() > SWITCHOVER_DELAY_MAX
                && peers.any(|it| matches!(it, (State::Prim | State::Alone, Phase::Ready)))
        };
        let ended =
            |it: &ModuleStatus| serves(it) || has_reached(it, &[State::Stop]) || has_returned(it);
        let watch = || self.watch(&other, name, self.timeout_seconds, ended);
        let there = self.retry(self.retry_limit(), lacks_daemon, watch).await?;
        // A secondary's problem concerns its replication, and may be older than this move.
        let problem = there.problem.clone().filter(|_| there.state != State::Second);
        ensure!(
            serves(&there) && there.failed_script.is_none(),
            "{name} does not run on {to}, where it is {} {}: {}",
            there.state,
            there.phase,
            problem.unwrap_or_else(|| there.reason.to_string())
        );
        Ok(there)
    }

    async fn drain(&self, name: &str) -> Result<()> {
        let state = |module: &ModuleStatus| module.farm.as_ref().map(|farm| farm.drain);
        if state(&self.client.module_status(name).await?) == Some(DrainState::No) {
            self.client.give(name, ModuleCommand::Drain { stop: false }, None).await?;
        }
        let is_drained = |now: &ModuleStatus| state(now) != Some(DrainState::Under);
        let last = self.watch(&self.client, name, self.drain_seconds, is_drained).await?;
        match last.farm.filter(|farm| farm.drain == DrainState::Under && farm.connections > 0) {
            Some(farm) => (self.report)(&format!(
                "{name}: remaining connections that will be cut: {}\n",
                farm.connections
            )),
            None => Ok(()),
        }
    }

    /// Polls a module until `wanted` accepts its status or the timeout expires, and returns the
    /// last status.
    async fn watch(
        &self,
        client: &AdminClient,
        name: &str,
        seconds: u64,
        wanted: impl Fn(&ModuleStatus) -> bool,
    ) -> Result<ModuleStatus> {
        let (begun, mut reported_at) = (Instant::now(), Instant::now());
        loop {
            let module = client.module_status(name).await?;
            let waited = begun.elapsed().as_secs();
            if wanted(&module) || waited >= seconds {
                return Ok(module);
            }
            if reported_at.elapsed() >= PROGRESS_PERIOD {
                reported_at = Instant::now();
                let detail = match (&module.wait, &module.farm) {
                    (Some(why), _) => format!(", {why}"),
                    (None, Some(farm)) => format!(", connections: {}", farm.connections),
                    (None, None) => String::new(),
                };
                let ModuleStatus { state, phase, .. } = module;
                (self.report)(&format!("  after {waited} s: {state} {phase}{detail}\n"))?;
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
