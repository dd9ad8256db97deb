//! Watches whether the applications last on the nodes that have taken them over.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use havre_core::{
    checks::settings::PROOF_TIME_MAX,
    status::{ModuleStatus, NodeStatus, RefusalCode, State},
};
use havre_runtime::api::client::ClientError;

use super::{EvacuationSurvey, NodeEvacuation, POLL, has_reached, lacks_daemon};
use crate::cluster_status::{has_silenced_failure, is_unchecked};

/// How long the daemon of the other node may need to restart.
const PEER_RESTART_LIMIT: Duration = Duration::from_secs(15);

/// A node that has yet to prove that it can run an application alone.
pub(super) struct Successor {
    pub(super) node: String,
    /// The module's status on that node when the application was left to it.
    pub(super) status: ModuleStatus,
}

impl Successor {
    /// Returns the primary on another node, if its start has yet to be proved.
    pub(super) fn unproven(survey: &EvacuationSurvey, name: &str) -> Option<Self> {
        let (node, status) = survey.primary_elsewhere(name)?;
        status.checks.is_unproven.then(|| Self { node: node.name.clone(), status: status.clone() })
    }
}

pub(super) const fn is_unwatched(module: &ModuleStatus) -> bool {
    is_unchecked(module) || !module.checks.unprobed.is_empty()
}

fn lacks_peer(error: &anyhow::Error) -> bool {
    error.downcast_ref().and_then(ClientError::code) == Some(RefusalCode::NodeUnreachable)
}

impl NodeEvacuation {
    /// Watches the moved applications. If one fails, the modules `stopped` are started again.
    pub(super) async fn prove(
        &self,
        node: &NodeStatus,
        mut all: Vec<Successor>,
        stopped: &[&str],
    ) -> Result<()> {
        let mut proof = self.await_proofs(&all).await;
        // A secondary can afford to wait for the other daemon, because it fails over by itself.
        if stopped.is_empty()
            && proof.as_ref().is_err_and(|(_, why)| lacks_peer(why))
            && self.await_new_daemon(&mut all).await.is_ok()
        {
            proof = self.await_proofs(&all).await;
        }
        let Err((index, failure)) = proof else { return Ok(()) };
        let sequel = self.fail_back(node, &all[index].node, &all[index].status.name, stopped).await;
        bail!("{failure:#}{sequel}")
    }

    /// Fails unless a farm's other members keep serving until their checkers have looked again.
    pub(super) async fn watch_other_members(
        &self,
        survey: &EvacuationSurvey,
        name: &str,
    ) -> Result<()> {
        let others = survey.elsewhere(name, &[State::Up]);
        let spans = others.iter().map(|(_, it)| it.checks.proof_time.unwrap_or_default());
        let Some(span) = spans.max() else { return Ok(()) };
        if !span.is_zero() {
            (self.report)(&format!("{name}: checking that it keeps running on another node\n"))?;
        }
        let ends = Instant::now() + span;
        while self.survey().await?.departure_of(name)?.is_some() && Instant::now() < ends {
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// An error comes with the index of the application that has failed.
    async fn await_proofs(&self, all: &[Successor]) -> Result<(), (usize, anyhow::Error)> {
        // One application may die while a later one is being watched.
        for index in (0..all.len()).chain(0..all.len()) {
            let proof =
                self.retry(self.retry_limit(), lacks_daemon, || self.await_proof(&all[index]));
            proof.await.map_err(|why| (index, why))?;
        }
        Ok(())
    }

    /// Fetches the statuses again, because a new daemon counts the starts from zero.
    async fn await_new_daemon(&self, all: &mut [Successor]) -> Result<()> {
        for Successor { node, status } in all {
            let takeover = || self.await_takeover(node, &status.name, &[State::Prim, State::Alone]);
            *status = self.retry(PEER_RESTART_LIMIT, lacks_peer, takeover).await?;
        }
        Ok(())
    }

    /// Watches the applications of stopped modules, which an interrupted evacuation may have moved.
    pub(super) async fn check_earlier_moves(&self) -> Result<()> {
        let survey = self.survey().await?;
        for module in survey.own.modules.iter().filter(|it| it.stays_stopped()) {
            if let Some(successor) = Successor::unproven(&survey, &module.name)
                && let Err(failure) = self.await_proof(&successor).await
            {
                bail!("{failure:#}\n  to fail back, run: havre -H {} start --all", survey.own.name);
            }
        }
        Ok(())
    }

    /// Waits until the checkers have seen the application work for as long as a drill demands.
    async fn await_proof(&self, successor: &Successor) -> Result<()> {
        let Successor { node, status } = successor;
        let (name, other) = (&status.name, self.client.clone().on_node(node));
        if other.module_status(name).await?.checks.is_unproven {
            (self.report)(&format!("{name}: checking that it keeps running on {node}\n"))?;
        }
        let runs = |now: &ModuleStatus| {
            has_reached(now, &[State::Alone, State::Prim]) && now.starts == status.starts
        };
        let is_decided = |now: &ModuleStatus| !runs(now) || !now.checks.is_unproven;
        let seconds = self.timeout_seconds.saturating_add(PROOF_TIME_MAX.as_secs());
        let last = self.watch(&other, name, seconds, is_decided).await?;
        let unprobed = last.checks.unprobed.first();
        let failure = match unprobed {
            Some(resource) => format!("{name}: {resource} cannot run its probe on {node}"),
            None => format!("{name} has not kept running on {node}"),
        };
        let is_silenced =
            unprobed.is_some() || !is_unchecked(status) && has_silenced_failure(&last);
        if is_silenced
            || last.starts > status.starts
            || last.checks.restart_limit.count > status.checks.restart_limit.count
        {
            other.report_failed_start(name).await.context(failure.clone())?;
        }
        let is_in_doubt =
            last.checks.is_unproven || is_silenced || is_unchecked(&last) && last.is_on_probation();
        ensure!(runs(&last) && !is_in_doubt, failure);
        Ok(())
    }
}
