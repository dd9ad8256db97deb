//! Generates random fault plans for farms from seeds. A farm has two to five nodes, or occasionally
//! eight.

use std::time::Duration;

use havre_core::effect::ModuleCommand;

use super::{DrawSequence, HEALED_WITHIN, SETTLE, last_at, reinstall, swarm_of};
use crate::{
    chance::{Chance, DrawPurpose},
    expect::{Condition, Property},
    net::{HostId, LinkConditions},
    plan::{
        ClusterSetup, Expectations, FarmSetup, PlanAction, PlanStep, RunPlan, ScriptFault,
        ScriptKind, Selector, Start, Trigger, When,
    },
    scenario::{ends_of, farm_steps},
    time::{SimTime, micros},
};

pub(super) mod unattended;

/// The earliest time of the first fault. The farm has formed by then.
const FIRST_FAULT_US: u64 = 15_000_000;

/// Seeds that are multiples of this number temporarily give a node a different configuration. Seeds
/// with the remainder 1 reinstall modules.
const OUTSIDERS: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FarmPlanFault {
    Cut,
    CutOneWay,
    Isolate,
    Weather,
    PowerCut,
    Crash,
    Pause,
    Slow,
    Drift,
    Script,
    Command,
    AtEvent,
}

const KINDS: [FarmPlanFault; 12] = [
    FarmPlanFault::Cut,
    FarmPlanFault::CutOneWay,
    FarmPlanFault::Isolate,
    FarmPlanFault::Weather,
    FarmPlanFault::PowerCut,
    FarmPlanFault::Crash,
    FarmPlanFault::Pause,
    FarmPlanFault::Slow,
    FarmPlanFault::Drift,
    FarmPlanFault::Script,
    FarmPlanFault::Command,
    FarmPlanFault::AtEvent,
];

pub fn plan(seed: u64) -> RunPlan {
    let mut draw = DrawSequence { chance: Chance::new(seed, DrawPurpose::Plan, 2), number: 0 };
    let setup = setup(&mut draw);
    let kinds = swarm_of(&KINDS, &mut draw);
    let length_us = draw.between(10, 60) * 1_000_000;
    let gap_us = draw.between(300, 4_000) * 1_000;
    let mut steps = farm_steps();
    let mut at = FIRST_FAULT_US;
    while at < FIRST_FAULT_US + length_us {
        at += draw.between(gap_us / 10, gap_us * 2);
        if !kinds.is_empty() {
            let kind = draw.pick(&kinds);
            fault(kind, at, &setup, &mut draw, &mut steps);
        }
    }
    if seed.is_multiple_of(OUTSIDERS) {
        outsiders(at, &setup, &mut draw, &mut steps);
    }
    if seed % OUTSIDERS == 1 {
        reinstall::add(seed, &setup, FIRST_FAULT_US, at, &mut steps);
    }
    finish(last_at(&steps).max(at) + gap_us, &setup, &mut steps);
    let expect =
        Expectations { always: Property::ALL.into_iter().collect(), ..Expectations::default() };
    RunPlan {
        name: format!("farm seed {seed}"),
        ends: ends_of(&steps),
        setup,
        steps,
        expect,
        every_fault_must_hit: false,
    }
}

fn setup(draw: &mut DrawSequence) -> ClusterSetup {
    let rough = draw.one_in(3);
    let mut drift_ppm = [0; crate::net::HOSTS];
    if draw.one_in(2) {
        for ppm in drift_ppm.iter_mut().take(2) {
            *ppm = draw.between(0, 20_000) as i32 - 10_000;
        }
    }
    let pulse = Duration::from_millis(draw.pick(&[20, 100, 100, 200]));
    let slost = draw.pick(&[5, 10, 10, 20]);
    ClusterSetup {
        start: Start::Farm,
        pulse,
        timeout: pulse * slost,
        nets: draw.pick(&[1, 1, 2]),
        weather: LinkConditions {
            delay_us: draw.pick(&[(50, 300), (100, 900), (500, 4_000)]),
            loss_ppm: if rough { draw.between(0, 20_000) as u32 } else { 0 },
            duplicate_ppm: if rough { draw.between(0, 50_000) as u32 } else { 0 },
            reorder_ppm: if rough { draw.between(0, 50_000) as u32 } else { 0 },
            reorder_us: 10_000,
            ..LinkConditions::default()
        },
        drift_ppm,
        script_us: (1_000, draw.pick(&[40, 120, 800]) * 1_000),
        farm: Some(FarmSetup {
            nodes: draw.pick(&[2, 2, 3, 3, 4, 5, 8]),
            leader_pulses: slost * draw.pick(&[1, 2, 2]),
            clients_every: Duration::from_millis(draw.pick(&[10, 30, 100])),
            powers: Vec::new(),
        }),
        ..ClusterSetup::default()
    }
}

fn any_node(setup: &ClusterSetup, draw: &mut DrawSequence) -> Selector {
    let nodes = setup.farm.as_ref().map_or(2, |farm| farm.nodes);
    Selector::Host(HostId::node(draw.between(0, u64::from(nodes) - 1) as u8))
}

/// The commands that a farm node may receive at any time.
const COMMANDS: [ModuleCommand; 8] = [
    ModuleCommand::Start,
    ModuleCommand::Stop,
    ModuleCommand::ForceStop,
    ModuleCommand::Restart,
    ModuleCommand::StopStart,
    ModuleCommand::Drain { stop: false },
    ModuleCommand::Drain { stop: true },
    ModuleCommand::Undrain,
];

fn bad_weather(draw: &mut DrawSequence) -> LinkConditions {
    LinkConditions {
        delay_us: draw.pick(&[(100, 900), (1_000, 30_000), (20_000, 300_000)]),
        loss_ppm: draw.pick(&[0, 50_000, 200_000, 500_000]),
        duplicate_ppm: draw.pick(&[0, 300_000]),
        reorder_ppm: draw.pick(&[0, 100_000]),
        reorder_us: 20_000,
        ..LinkConditions::default()
    }
}

fn fault(
    kind: FarmPlanFault,
    at: u64,
    setup: &ClusterSetup,
    draw: &mut DrawSequence,
    steps: &mut Vec<PlanStep>,
) {
    let timeout = micros(setup.leader_timeout()) / 1_000;
    let span = draw.millis(timeout / 20, timeout * 3);
    let back_after = Some(draw.millis(50, timeout * 4));
    let who = any_node(setup, draw);
    let now = When::At(SimTime::from_micros(at));
    let mut push = |when: When, action| steps.push(PlanStep { when, action, line: None });
    let healed = When::At(SimTime::from_micros(at + micros(span)));
    match kind {
        FarmPlanFault::Cut | FarmPlanFault::CutOneWay => {
            let to = if draw.one_in(2) { Selector::Nodes } else { any_node(setup, draw) };
            let net = (setup.nets == 2 && draw.one_in(2)).then(|| draw.between(0, 1) as u8);
            push(now, PlanAction::Cut { from: who, to, both: kind == FarmPlanFault::Cut, net });
            push(healed, PlanAction::HealAll);
        }
        FarmPlanFault::Isolate => {
            push(now, PlanAction::Isolate(who));
            push(healed, PlanAction::HealAll);
        }
        FarmPlanFault::Weather => {
            let (weather, to, span) = (bad_weather(draw), Selector::Nodes, Some(span));
            push(now, PlanAction::Weather { from: who, to, both: true, weather, net: None, span });
        }
        FarmPlanFault::PowerCut => {
            push(now, PlanAction::PowerCut { who, in_write: false, back_after })
        }
        FarmPlanFault::Crash => push(now, PlanAction::Crash { who, back_after }),
        FarmPlanFault::Pause => push(now, PlanAction::Pause { who, span: Some(span) }),
        FarmPlanFault::Slow => {
            let lag = Duration::from_micros(draw.between(50, 1_000));
            push(now, PlanAction::Slow { who, lag, span: Some(span) });
        }
        FarmPlanFault::Drift => {
            let ppm = draw.between(0, 20_000) as i32 - 10_000;
            push(now, PlanAction::Drift { who, ppm });
        }
        FarmPlanFault::Script => {
            let kind = draw.pick(&[ScriptKind::Start, ScriptKind::Stop]);
            push(now, PlanAction::Script { who, kind, fault: ScriptFault::Fail, times: 1 });
        }
        FarmPlanFault::Command => {
            push(now, PlanAction::Command { who, command: draw.pick(&COMMANDS) })
        }
        FarmPlanFault::AtEvent => {
            let trigger = draw.pick(&[Trigger::AddressSet, Trigger::Promotion, Trigger::Record]);
            let delay = Duration::from_micros(draw.between(0, 30_000));
            let action = match draw.between(0, 2) {
                0 => PlanAction::Crash { who, back_after },
                1 => PlanAction::Pause { who, span: Some(span) },
                _ => PlanAction::PowerCut { who, in_write: false, back_after },
            };
            // The second step begins to wait for its event when the first step fires.
            push(now, PlanAction::Command { who, command: ModuleCommand::StopStart });
            push(When::Event { trigger, nth: 1, delay }, action);
        }
    }
}

/// Adds steps that reboot a node with a different configuration, and later reboot it with the
/// correct configuration. This is repeated up to three times.
fn outsiders(until: u64, setup: &ClusterSetup, draw: &mut DrawSequence, steps: &mut Vec<PlanStep>) {
    let timeout = micros(setup.leader_timeout()) / 1_000;
    for _ in 0..draw.between(1, 3) {
        let who = any_node(setup, draw);
        let mut at = draw.between(FIRST_FAULT_US, until);
        for other in [true, false] {
            let when = || When::At(SimTime::from_micros(at));
            let action = PlanAction::Configuration { who, other };
            steps.push(PlanStep { when: when(), action, line: None });
            let back_after = Some(draw.millis(50, timeout * 2));
            let action = PlanAction::PowerCut { who, in_write: false, back_after };
            steps.push(PlanStep { when: when(), action, line: None });
            at += draw.between(2_000_000, 10_000_000);
        }
    }
}

/// Adds the steps that heal all faults and expect the farm's buckets to be evenly shared again.
fn finish(at: u64, setup: &ClusterSetup, steps: &mut Vec<PlanStep>) {
    let then = |span, action| PlanStep { when: When::After(span), action, line: None };
    let within = HEALED_WITHIN + setup.leader_timeout() * 4;
    let when = When::At(SimTime::from_micros(at));
    steps.push(PlanStep { when, action: PlanAction::Calm, line: None });
    // Make drained nodes accept clients again. Nodes that are not drained refuse this command.
    let who = Selector::Nodes;
    let undrain = PlanAction::Command { who, command: ModuleCommand::Undrain };
    steps.push(then(Duration::from_secs(30), undrain));
    let conditions = vec![Condition::SharesWhole, Condition::SharesEven];
    let property = Property::WaitsEnd;
    steps.push(then(Duration::ZERO, PlanAction::Expect { conditions, within, property }));
    steps.push(then(SETTLE, PlanAction::Settled));
    steps.push(then(Duration::ZERO, PlanAction::End));
}
