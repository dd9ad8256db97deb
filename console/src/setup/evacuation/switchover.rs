//! The first part of an evacuation, during which the node stays an in-sync secondary.

use anyhow::{Result, bail};
use havre_core::{effect::ModuleCommand, status::State};
use havre_runtime::api::client::ClientError;

use super::{Departure, EvacuationPlan, NodeEvacuation, Successor, has_reached};

impl NodeEvacuation {
    /// Switches the applications over, and waits until they have lasted on their other nodes.
    pub(super) async fn switch_over(&self, plan: &EvacuationPlan) -> Result<()> {
        match self.client.postpone_failback().await {
            // An earlier release might undo a switchover, so its primaries are stopped instead.
            Err(ClientError::UnknownRoute) => return Ok(()),
            postponed => postponed?,
        }
        let survey = self.settled_survey().await?;
        // A drill or a switchover may only just have moved an application.
        let unproven = |(name, _): &(String, _)| Successor::unproven(&survey, name);
        let mut successors = Vec::from_iter(plan.departures.iter().filter_map(unproven));
        for (name, departure) in &plan.departures {
            let Departure::HandOver { to } = departure else { continue };
            match self.move_to(to, name).await {
                Ok(successor) => successors.push(successor),
                Err(failure) => {
                    let sequel = self.fail_back(&plan.before, to, name, &[]).await;
                    bail!("{failure:#}{sequel}");
                }
            }
        }
        self.prove(&plan.before, successors, &[]).await
    }

    async fn move_to(&self, to: &str, name: &str) -> Result<Successor> {
        // The secondary may have dropped out while the previous modules were moving.
        let departure = self.settled_survey().await?.departure_of(name);
        (self.report)(&format!("{name}: moves to {to}\n"))?;
        // A dependent may be following its dependency already.
        if has_reached(&self.client.module_status(name).await?, &[State::Prim, State::Alone]) {
            departure?;
            self.client.give(name, ModuleCommand::Swap, None).await?;
        }
        let status = self.await_takeover(to, name, &[State::Prim, State::Alone]).await?;
        Ok(Successor { node: to.to_owned(), status })
    }
}
