//! Decides how each module leaves a node, or why it cannot.

use std::fmt;

use anyhow::{Context, Result, anyhow, ensure};
use havre_core::status::{
    Arbiter, DrainState, MemberStanding, ModuleStatus, NodeStatus, Phase, State,
};
use thiserror::Error;

use crate::wait::has_reached;

/// What the node that is emptied says, and what its peers say.
pub(super) struct EvacuationSurvey {
    pub(super) own: NodeStatus,
    pub(super) others: Vec<NodeStatus>,
}

/// How a module leaves. In this order: what can fail comes while the others are still protected.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Departure {
    HandOver { to: String },
    Drain,
    Stop,
}

impl fmt::Display for Departure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HandOver { to } => write!(f, "moves to {to}"),
            Self::Drain => f.write_str("takes no new clients, and stops after its last connection"),
            Self::Stop => f.write_str("stops on this node"),
        }
    }
}

#[derive(Debug, PartialEq, Eq, Error)]
enum Obstacle {
    #[error("no secondary is in sync: start it on the other node and wait for PRIM, or stop it")]
    NoSecondary,
    #[error("no other node would take its clients: start it on another one, or stop it")]
    LastMember,
    #[error("it is starting, stopping or changing its role: try again when it has settled")]
    NotFlushed,
    #[error("failover is off on {0}: move it with `havre swap` first")]
    FailoverOff(String),
    #[error("{0} does not hear the witness and could not run alone: repair the witness first")]
    NoWitness(String),
    #[error("{0} could not set the virtual address: {1}")]
    Address(String, String),
}

impl EvacuationSurvey {
    /// The modules that have yet to leave. The error names every one that cannot.
    pub(super) fn departures(&self) -> Result<Vec<(String, Departure)>> {
        let (mut departures, mut obstacles) = (Vec::new(), String::new());
        for module in &self.own.modules {
            match self.decide(module) {
                Ok(how) => departures.extend(how.map(|how| (module.name.clone(), how))),
                Err(obstacle) => obstacles += &format!("\n  {}: {obstacle}", module.name),
            }
        }
        ensure!(obstacles.is_empty(), "{obstacles}");
        departures.sort_by(|a, b| a.1.cmp(&b.1));
        Ok(departures)
    }

    /// `None` if it is stopped.
    pub(super) fn departure_of(&self, name: &str) -> Result<Option<Departure>> {
        let module = self.own.modules.iter().find(|module| module.name == name);
        let module = module.with_context(|| format!("{name} is configured no more"))?;
        self.decide(module).map_err(|obstacle| anyhow!("{name}: {obstacle}"))
    }

    /// The same module on the other nodes where it is ready in one of these states.
    fn elsewhere(&self, name: &str, states: &[State]) -> Vec<(&NodeStatus, &ModuleStatus)> {
        let all = self.others.iter().flat_map(|node| node.modules.iter().map(move |m| (node, m)));
        all.filter(|(_, module)| module.name == name && has_reached(module, states)).collect()
    }

    fn decide(&self, module: &ModuleStatus) -> Result<Option<Departure>, Obstacle> {
        let primary = self.elsewhere(&module.name, &[State::Prim, State::Alone]).pop();
        // Even with a stopped module, this node's daemon may be the second of three votes.
        if let Some((node, there)) = primary {
            can_run_alone(node, there)?;
        }
        Ok(Some(match (module.state, module.phase) {
            (State::Stop, _) => return Ok(None),
            (State::Prim | State::Alone, Phase::Ready) => self.hand_over(module)?,
            (State::Up, Phase::Ready) => self.leave_farm(module)?,
            (State::Second | State::Wait, _) if primary.is_some() => Departure::Stop,
            (State::Wait, Phase::NotReady) => Departure::Stop,
            _ => return Err(Obstacle::NotFlushed),
        }))
    }

    fn hand_over(&self, module: &ModuleStatus) -> Result<Departure, Obstacle> {
        let secondary = self.elsewhere(&module.name, &[State::Second]).pop();
        let in_sync = secondary.filter(|_| module.state == State::Prim);
        let (node, there) = in_sync.ok_or(Obstacle::NoSecondary)?;
        can_run_alone(node, there)?;
        let to = node.name.clone();
        let told = module.safeguards.as_ref().and_then(|safeguards| safeguards.peer_failover);
        if [told, there.checks.switches.failover].contains(&Some(false)) {
            return Err(Obstacle::FailoverOff(to));
        }
        match there.safeguards.as_ref().and_then(|safeguards| safeguards.address_problem.clone()) {
            Some(problem) => Err(Obstacle::Address(to, problem)),
            None => Ok(Departure::HandOver { to }),
        }
    }

    fn leave_farm(&self, module: &ModuleStatus) -> Result<Departure, Obstacle> {
        let members = self.elsewhere(&module.name, &[State::Up]);
        let mut farms = members.iter().filter_map(|(_, there)| there.farm.as_ref());
        if !farms.any(|farm| farm.drain == DrainState::No) {
            return Err(Obstacle::LastMember);
        }
        // Behind a load balancer there is no filter that could turn new clients away.
        let Some(farm) = module.farm.as_ref().filter(|farm| !farm.groups.is_empty()) else {
            return Ok(Departure::Stop);
        };
        let mut others = farm.members.iter().filter(|member| member.node != self.own.node);
        let shares = others.any(|member| member.standing == MemberStanding::Sharing);
        shares.then_some(Departure::Drain).ok_or(Obstacle::LastMember)
    }
}

fn can_run_alone(node: &NodeStatus, module: &ModuleStatus) -> Result<(), Obstacle> {
    // An earlier release tells no safeguards, and as a secondary it does not ask the witness.
    let safeguards = module.safeguards.as_ref();
    let asks = safeguards.map_or(module.epoch.is_some(), |told| told.arbiter == Arbiter::Witness);
    if asks && node.witness == Some(false) {
        return Err(Obstacle::NoWitness(node.name.clone()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use havre_core::{ids::Epoch, status::FarmStatus};
    use havre_runtime::api::samples::node_status;

    use super::*;

    fn pair(here: State, there: State) -> EvacuationSurvey {
        let (mut own, mut other) = (node_status(&["db"]), node_status(&["db"]));
        (own.modules[0].state, other.modules[0].state) = (here, there);
        other.name = "node2".to_owned();
        EvacuationSurvey { own, others: vec![other] }
    }

    fn decided(survey: &EvacuationSurvey) -> Result<Option<Departure>, Obstacle> {
        survey.decide(&survey.own.modules[0])
    }

    #[test]
    fn a_primary_leaves_only_for_a_secondary_that_will_take_over() {
        let mut survey = pair(State::Prim, State::Second);
        assert_eq!(decided(&survey), Ok(Some(Departure::HandOver { to: "node2".to_owned() })));
        survey.others[0].modules[0].checks.switches.failover = Some(false);
        assert_eq!(decided(&survey), Err(Obstacle::FailoverOff("node2".to_owned())));
        survey.others.clear();
        assert_eq!(decided(&survey), Err(Obstacle::NoSecondary));
        assert_eq!(decided(&pair(State::Alone, State::Second)), Err(Obstacle::NoSecondary));
    }

    #[test]
    fn a_secondary_stays_while_its_primary_is_leaving() {
        assert_eq!(decided(&pair(State::Second, State::Prim)), Ok(Some(Departure::Stop)));
        assert_eq!(decided(&pair(State::Second, State::Wait)), Err(Obstacle::NotFlushed));
    }

    #[test]
    fn even_an_empty_node_stays_while_its_peer_misses_the_witness() {
        let mut survey = pair(State::Stop, State::Alone);
        survey.others[0].witness = Some(false);
        assert_eq!(decided(&survey), Ok(None), "this module has no lease");
        survey.others[0].modules[0].epoch = Some(Epoch::default());
        assert_eq!(decided(&survey), Err(Obstacle::NoWitness("node2".to_owned())));
    }

    #[test]
    fn a_member_that_is_being_drained_takes_no_clients_over() {
        let mut survey = pair(State::Up, State::Up);
        for (drain, expected) in [
            (DrainState::No, Ok(Some(Departure::Stop))),
            (DrainState::Under, Err(Obstacle::LastMember)),
        ] {
            let (members, groups) = (Vec::new(), Vec::new());
            let farm =
                FarmStatus { leader: None, members, groups, open: true, drain, connections: 0 };
            survey.others[0].modules[0].farm = Some(farm);
            assert_eq!(decided(&survey), expected);
        }
    }
}
