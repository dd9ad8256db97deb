//! The first part of an evacuation, during which the node stays an in-sync secondary.

use anyhow::{Result, bail};
use havre_core::{effect::ModuleCommand, status::State};

use super::{Departure, EvacuationPlan, NodeEvacuation, Successor, has_reached};

impl EvacuationPlan {
    /// Returns each mirror to switch over, with its other node. Returns none if `defaultprim` might
    /// take one of them back, because they may depend on each other.
    fn switchovers(&self) -> Vec<(&str, &str)> {
        let all = Vec::from_iter(self.departures.iter().filter_map(|(name, how)| match how {
            Departure::HandOver { to } => Some((name.as_str(), to.as_str())),
            Departure::Drain | Departure::Stop => None,
        }));
        let is_preferred = |name: &str| {
            self.before.modules.iter().find(|it| it.name == name)?.safeguards.as_ref()?.is_preferred
        };
        if all.iter().all(|(name, _)| is_preferred(name) == Some(false)) { all } else { Vec::new() }
    }
}

impl NodeEvacuation {
    /// Switches the applications over, and waits until they have lasted on their other nodes.
    pub(super) async fn switch_over(&self, plan: &EvacuationPlan) -> Result<()> {
        let survey = self.survey().await?;
        // A drill or a switchover may only just have moved an application.
        let unproven = |(name, _): &(String, _)| Successor::unproven(&survey, name);
        let mut successors = Vec::from_iter(plan.departures.iter().filter_map(unproven));
        for (name, to) in plan.switchovers() {
            (self.report)(&format!("{name}: moves to {to}\n"))?;
            // A dependent may be following its dependency already.
            if has_reached(&self.client.module_status(name).await?, &[State::Prim]) {
                self.client.give(name, ModuleCommand::Swap, None).await?;
            }
            match self.await_takeover(to, name, &[State::Prim, State::Alone]).await {
                Ok(status) => successors.push(Successor { node: to.to_owned(), status }),
                Err(failure) => {
                    let sequel = self.fail_back(&plan.before, to, name, &[]).await;
                    bail!("{failure:#}{sequel}");
                }
            }
        }
        self.prove(&plan.before, successors, &[]).await
    }
}
