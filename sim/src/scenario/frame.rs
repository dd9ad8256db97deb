//! The steps around a scenario's timeline: those that form the cluster before it, and those that
//! check the recovery after it. This file also bounds the length of a run.

use std::time::Duration;

use havre_core::{
    effect::ModuleCommand,
    status::{Phase, State},
};

use crate::{
    expect::{Condition, Property},
    net::HostId,
    plan::{ClusterSetup, Expectations, PlanAction, PlanStep, Selector, Start, When},
    time::SimTime,
};

/// Extra time that a run is given after its last step. The run gets the same time again for each
/// step that waits for an event.
const MARGIN: Duration = Duration::from_secs(120);

/// The latest time at which a timeline may still wait. An idle mirror would reach the engine's
/// limit of events soon afterwards.
const TIMELINE_MAX: SimTime = SimTime::from_secs(48 * 3_600);
/// An upper bound on the number of scripts that a node runs before it is ready.
const SCRIPTS_OF_A_START: u32 = 6;

/// Returns the steps that form the cluster. They run before the steps in the file.
pub fn first_steps(start: Start) -> Vec<PlanStep> {
    match start {
        Start::Pair => pair_steps(),
        Start::Farm => farm_steps(),
        Start::Blank => Vec::new(),
    }
}

/// Returns [`first_steps`], with waits that are long enough for the scripts of `setup`.
pub(crate) fn first_steps_for(setup: &ClusterSetup) -> Vec<PlanStep> {
    let scripts = Duration::from_micros(setup.script_us.1) * SCRIPTS_OF_A_START;
    let mut steps = first_steps(setup.start);
    for step in &mut steps {
        // The usual wait has room for short scripts.
        if let PlanAction::Expect { within, .. } = &mut step.action
            && scripts > *within / 2
        {
            *within += scripts;
        }
    }
    steps
}

/// Returns the steps that form a mirror pair from two new nodes.
pub fn pair_steps() -> Vec<PlanStep> {
    let (a, b) = (Selector::Host(HostId::A), Selector::Host(HostId::B));
    let then = |action| PlanStep { when: When::After(Duration::ZERO), action, line: None };
    let expect = |condition, secs| {
        then(PlanAction::Expect {
            conditions: vec![condition],
            within: Duration::from_secs(secs),
            property: Property::Expected,
        })
    };
    let prim = ModuleCommand::Prim { full_resync: false, force: false };
    let first = PlanStep {
        when: When::At(SimTime::from_millis(500)),
        action: PlanAction::Command { who: a, command: prim },
        line: None,
    };
    vec![
        first,
        expect(Condition::State(a, State::Alone, Some(Phase::Ready)), 30),
        then(PlanAction::Command { who: b, command: ModuleCommand::Start }),
        // Allow 120 s. Under load on a lossy network, a resync must slow the application's writes
        // down to catch up. That alone may take 30 s.
        expect(Condition::InSync, 120),
    ]
}

/// Returns the steps that form a farm from new nodes.
pub fn farm_steps() -> Vec<PlanStep> {
    let who = Selector::Nodes;
    let up = Condition::State(who, State::Up, Some(Phase::Ready));
    let first = PlanStep {
        when: When::At(SimTime::from_millis(500)),
        action: PlanAction::Command { who, command: ModuleCommand::Start },
        line: None,
    };
    let expect = PlanAction::Expect {
        conditions: vec![up, Condition::SharesWhole],
        within: Duration::from_secs(30),
        property: Property::Expected,
    };
    vec![first, PlanStep { when: When::After(Duration::ZERO), action: expect, line: None }]
}

/// Adds the steps that check the `healed` conditions and end the run.
pub(crate) fn finish_steps(steps: &mut Vec<PlanStep>, expect: &Expectations) {
    if steps.last().is_some_and(|step| step.action == PlanAction::End) {
        return;
    }
    let then = |span, action| PlanStep { when: When::After(span), action, line: None };
    if !expect.healed.is_empty() {
        steps.push(then(Duration::ZERO, PlanAction::Calm));
        steps.push(then(
            Duration::ZERO,
            PlanAction::Expect {
                conditions: expect.healed.clone(),
                within: expect.healed_within,
                property: Property::WaitsEnd,
            },
        ));
        steps.push(then(Duration::ZERO, PlanAction::Load(false)));
        steps.push(then(Duration::from_secs(3), PlanAction::Settled));
    }
    steps.push(then(Duration::ZERO, PlanAction::End));
}

/// Returns an upper bound on the length of a run with these steps.
pub fn ends_of(steps: &[PlanStep]) -> SimTime {
    let mut at = SimTime::ZERO;
    for step in steps {
        match step.when {
            When::At(moment) => at = at.max(moment),
            When::After(span) => at += span,
            When::Event { delay, .. } => at += delay + MARGIN,
        }
        match &step.action {
            PlanAction::Expect { within, .. } => at += *within,
            PlanAction::Hold { span, .. } => at += *span,
            _ => {}
        }
    }
    at + MARGIN
}

/// Returns the index of the first step that waits until after [`TIMELINE_MAX`].
pub(super) fn first_step_too_late(steps: &[PlanStep]) -> Option<usize> {
    let mut at = SimTime::ZERO;
    steps.iter().position(|step| {
        match step.when {
            When::At(moment) => at = at.max(moment),
            When::After(span) | When::Event { delay: span, .. } => at += span,
        }
        match &step.action {
            PlanAction::Hold { span, .. } => at += *span,
            PlanAction::Expect { within, .. } if at + *within > TIMELINE_MAX => return true,
            _ => {}
        }
        at > TIMELINE_MAX
    })
}
