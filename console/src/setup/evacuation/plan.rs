//! Decides how each module leaves a node during an evacuation, or why it cannot leave.

use std::fmt;

use anyhow::{Context, Result, anyhow, ensure};
use havre_core::status::{
    Arbiter, DrainState, MemberStanding, ModuleStatus, NodeStatus, Phase, State,
};
use thiserror::Error;

use crate::cluster_status::groups::dependencies;

/// Returns whether a module has settled in one of `states`.
pub fn has_reached(module: &ModuleStatus, states: &[State]) -> bool {
    states.contains(&module.state)
        && match module.state {
            // In STOP and WAIT, the final phase is NotReady instead of Ready.
            State::Stop | State::Wait => module.phase == Phase::NotReady,
            _ => module.phase == Phase::Ready,
        }
}

/// The status of the node that is being evacuated, and the status of its peers.
pub(super) struct EvacuationSurvey {
    pub(super) own: NodeStatus,
    pub(super) others: Vec<NodeStatus>,
}

/// How a module leaves the node. Modules leave in the order of these variants. The steps that can
/// fail therefore come first, while the remaining modules are still protected.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Departure {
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
pub(super) enum Obstacle {
    #[error(
        "no secondary is in sync: start the module on the other node and wait for PRIM, or \
        stop the module"
    )]
    NoSecondary,
    #[error(
        "no other node would take its clients: start the module on another node, or stop the module"
    )]
    LastMember,
    #[error("it is not known to work on {0}: repair it there, or stop the module")]
    Unproven(String),
    #[error("the module is starting, stopping or changing its role: try again when it has settled")]
    InTransition,
    #[error("failover is off on {0}: switch over with `havre swap` first")]
    FailoverOff(String),
    #[error(
        "{0} gets no response from the witness and could not run alone: repair the witness first"
    )]
    NoWitness(String),
    #[error("{0} could not set the virtual IP address: {1}")]
    Address(String, String),
}

impl EvacuationSurvey {
    /// Returns the modules that still have to leave. Fails if some modules cannot leave, and names
    /// all of them in the error.
    pub(super) fn departures(&self) -> Result<Vec<(String, Departure)>> {
        let (mut departures, mut obstacles) = (Vec::new(), String::new());
        for module in &self.own.modules {
            match self.decide(module) {
                Ok(how) => departures.extend(how.map(|how| (module.name.clone(), how))),
                Err(obstacle) => obstacles += &format!("\n  {}: {obstacle}", module.name),
            }
        }
        ensure!(obstacles.is_empty(), "{obstacles}");
        // A dependent could not start on the other node before the modules that it needs.
        departures.sort_by_cached_key(|(name, _)| dependencies(&self.own, name).len());
        departures.sort_by(|a, b| a.1.cmp(&b.1));
        Ok(departures)
    }

    /// Returns how one module leaves, or `None` if it is already stopped.
    pub(super) fn departure_of(&self, name: &str) -> Result<Option<Departure>> {
        let module = self.own.modules.iter().find(|module| module.name == name);
        let module = module.with_context(|| format!("{name} is no longer configured"))?;
        self.decide(module).map_err(|obstacle| anyhow!("{name}: {obstacle}"))
    }

    /// Returns the other nodes where the module is Ready and in one of the given states. Each node
    /// comes with the module's status there.
    pub(super) fn elsewhere(
        &self,
        name: &str,
        states: &[State],
    ) -> Vec<(&NodeStatus, &ModuleStatus)> {
        let all = self.others.iter().flat_map(|node| node.modules.iter().map(move |m| (node, m)));
        all.filter(|(_, module)| module.name == name && has_reached(module, states)).collect()
    }

    pub(super) fn primary_elsewhere(&self, name: &str) -> Option<(&NodeStatus, &ModuleStatus)> {
        self.elsewhere(name, &[State::Prim, State::Alone]).pop()
    }

    /// Fails if an application has failed on another node, and no checker is about to decide
    /// whether it must return to this one.
    pub(super) fn check_primaries(&self) -> Result<()> {
        let is_standby = |there: &&ModuleStatus| {
            self.own.modules.iter().any(|own| own.name == there.name && !own.stays_stopped())
        };
        for node in &self.others {
            for there in node.modules.iter().filter(is_standby) {
                ensure!(
                    !(there.is_on_probation() && matches!(there.state, State::Prim | State::Alone))
                        || there.checks.is_unproven,
                    "{} is not known to work on {}: try again when a start there has lasted, or \
                     move it back with `havre swap`",
                    there.name,
                    node.name
                );
            }
        }
        Ok(())
    }

    pub(super) fn decide(&self, module: &ModuleStatus) -> Result<Option<Departure>, Obstacle> {
        let primary = self.primary_elsewhere(&module.name);
        // A primary on another node needs a second vote, from this node or from the witness. This
        // node's daemon may be casting that vote even if the module is stopped here. So in every
        // state, check that the primary can do without this node's vote.
        if let Some((node, there)) = primary {
            can_run_alone(node, there)?;
        }
        Ok(Some(match (module.state, module.phase) {
            (State::Stop, _) if module.stays_stopped() => return Ok(None),
            (State::Stop, _) => Departure::Stop,
            (State::Prim | State::Alone, Phase::Ready) => self.hand_over(module)?,
            (State::Up, Phase::Ready) => self.leave_farm(module)?,
            (State::Second | State::Wait, _) if primary.is_some() => Departure::Stop,
            (State::Wait, Phase::NotReady) => Departure::Stop,
            _ => return Err(Obstacle::InTransition),
        }))
    }

    fn hand_over(&self, module: &ModuleStatus) -> Result<Departure, Obstacle> {
        let secondary = self.elsewhere(&module.name, &[State::Second]).pop();
        let in_sync = secondary.filter(|_| module.state == State::Prim);
        let (node, there) = in_sync.ok_or(Obstacle::NoSecondary)?;
        can_run_alone(node, there)?;
        let to = node.name.clone();
        let reported = module.safeguards.as_ref().and_then(|safeguards| safeguards.peer_failover);
        if [reported, there.checks.switches.failover].contains(&Some(false)) {
            return Err(Obstacle::FailoverOff(to));
        }
        match there.safeguards.as_ref().and_then(|safeguards| safeguards.address_problem.clone()) {
            Some(problem) => Err(Obstacle::Address(to, problem)),
            None => Ok(Departure::HandOver { to }),
        }
    }

    fn leave_farm(&self, module: &ModuleStatus) -> Result<Departure, Obstacle> {
        let mut members = self.elsewhere(&module.name, &[State::Up]);
        members.retain(|(_, it)| it.farm.as_ref().is_some_and(|farm| farm.drain == DrainState::No));
        let (other, _) = members.first().ok_or(Obstacle::LastMember)?;
        if !members.iter().any(|(_, there)| {
            !there.checks.is_unproven
                && there.checks.late.is_empty()
                && there.failed_script.is_none()
        }) {
            return Err(Obstacle::Unproven(other.name.clone()));
        }
        // A farm behind an external load balancer has no packet filter. Nothing could turn new
        // clients away, so the module cannot be drained.
        let Some(farm) = module.farm.as_ref().filter(|farm| !farm.groups.is_empty()) else {
            return Ok(Departure::Stop);
        };
        let mut others = farm.members.iter().filter(|member| member.node != self.own.node);
        let shares = others.any(|member| member.standing == MemberStanding::Sharing);
        shares.then_some(Departure::Drain).ok_or(Obstacle::LastMember)
    }
}

fn can_run_alone(node: &NodeStatus, module: &ModuleStatus) -> Result<(), Obstacle> {
    // A node with an earlier release of Havre reports no `safeguards`. Such a node contacts the
    // witness only while it is primary and holds a lease (an `epoch`).
    let safeguards = module.safeguards.as_ref();
    let asks =
        safeguards.map_or(module.epoch.is_some(), |reported| reported.arbiter == Arbiter::Witness);
    if asks && node.witness == Some(false) {
        return Err(Obstacle::NoWitness(node.name.clone()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use havre_core::{ids::Epoch, status::FarmStatus, time::Instant};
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
        assert_eq!(decided(&pair(State::Second, State::Wait)), Err(Obstacle::InTransition));
    }

    #[test]
    fn a_module_that_awaits_a_retry_is_stopped() {
        let mut survey = pair(State::Stop, State::Alone);
        assert_eq!(decided(&survey), Ok(None));
        survey.own.modules[0].checks.restart_limit.retry_at = Some(Instant::ZERO);
        assert_eq!(decided(&survey), Ok(Some(Departure::Stop)));
    }

    #[test]
    fn even_an_empty_node_stays_while_its_peer_cannot_reach_the_witness() {
        let mut survey = pair(State::Stop, State::Alone);
        survey.others[0].witness = Some(false);
        assert_eq!(decided(&survey), Ok(None), "this module has no lease");
        survey.others[0].modules[0].epoch = Some(Epoch::default());
        assert_eq!(decided(&survey), Err(Obstacle::NoWitness("node2".to_owned())));
    }

    #[test]
    fn a_member_that_is_being_drained_or_unproven_takes_no_clients_over() {
        let mut survey = pair(State::Up, State::Up);
        for (drain, is_unproven, expected) in [
            (DrainState::No, false, Ok(Some(Departure::Stop))),
            (DrainState::Under, false, Err(Obstacle::LastMember)),
            (DrainState::No, true, Err(Obstacle::Unproven("node2".to_owned()))),
        ] {
            survey.others[0].modules[0].checks.is_unproven = is_unproven;
            let (members, groups) = (Vec::new(), Vec::new());
            let farm =
                FarmStatus { leader: None, members, groups, open: true, drain, connections: 0 };
            survey.others[0].modules[0].farm = Some(farm);
            assert_eq!(decided(&survey), expected);
        }
    }
}
