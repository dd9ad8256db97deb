//! Adds steps in which an administrator stops a module on a running node, reinstalls the module and
//! starts it again.

use havre_core::effect::ModuleCommand;

use super::DrawSequence;
use crate::{
    chance::{Chance, DrawPurpose},
    plan::{ClusterSetup, PlanAction, PlanStep, Selector, When},
    time::SimTime,
};

/// Adds up to four reinstallations, starting between the times `from` and `to` (in microseconds).
///
/// The steps use a separate sequence of random draws, so that the rest of the seed's plan does not
/// change.
pub(super) fn add(seed: u64, setup: &ClusterSetup, from: u64, to: u64, steps: &mut Vec<PlanStep>) {
    let mut draw = DrawSequence { chance: Chance::new(seed, DrawPurpose::Plan, 4), number: 0 };
    let nodes = setup.nodes();
    for _ in 0..draw.between(1, 4) {
        let who = Selector::Host(draw.pick(&nodes));
        let command = |command| PlanAction::Command { who, command };
        let mut actions = vec![command(ModuleCommand::Stop)];
        if setup.farm.is_some() {
            // In one case out of three, configure the node with load shares that differ from those
            // of the other nodes.
            actions.push(PlanAction::Configuration { who, other: draw.one_in(3) });
        }
        actions.extend([PlanAction::Reinstall(who), command(ModuleCommand::Start)]);
        let mut at = draw.between(from, to);
        for action in actions {
            let when = When::At(SimTime::from_micros(at));
            steps.push(PlanStep { when, action, line: None });
            at += draw.between(1_000, 1_500_000);
        }
    }
}
