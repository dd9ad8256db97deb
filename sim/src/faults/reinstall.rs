//! An administrator stops a module on a node that runs, installs it anew and starts it.

use havre_core::effect::ModuleCommand;

use super::DrawSequence;
use crate::{
    chance::{Chance, DrawPurpose},
    plan::{ClusterSetup, PlanAction, PlanStep, Selector, When},
    time::SimTime,
};

/// Does so a few times between two moments, in microseconds.
///
/// The draws are a sequence of their own, so that the rest of the seed's plan stays the same.
pub(super) fn add(seed: u64, setup: &ClusterSetup, from: u64, to: u64, steps: &mut Vec<PlanStep>) {
    let mut draw = DrawSequence { chance: Chance::new(seed, DrawPurpose::Plan, 4), number: 0 };
    let nodes = setup.nodes();
    for _ in 0..draw.between(1, 4) {
        let who = Selector::Host(draw.pick(&nodes));
        let command = |command| PlanAction::Command { who, command };
        let mut actions = vec![command(ModuleCommand::Stop)];
        if setup.farm.is_some() {
            // In one of three cases the node has other shares than the others from then on.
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
