//! Generates plans in which administrators add, replace and remove members, sometimes two at once.
//! Faults strike at the steps of the changes, and replaced machines come back.
//!
//! In every tenth plan, an *impatient* administrator runs `prim` on each node without a peer. That
//! may lose writes, but the witness must still prevent two primaries.

use std::time::Duration;

use havre_core::config::module::BarrierAcknowledgement;

use super::{DrawSequence, KINDS, MirrorPlanFault, fault, finish, last_at, swarm_of, whole};
use crate::{
    chance::{Chance, DrawPurpose},
    disk::{DiskArea, DiskFaults},
    expect::{Condition, Property},
    net::{HostId, NEW_MACHINES_MAX},
    plan::{
        ClusterSetup, DiskStep, MembersStep, PlanAction, PlanStep, Policy, PreferredHost, RunPlan,
        Selector::{self, CurrentWitness, Nodes, Primary, Secondary, Spare},
        Trigger, When,
    },
    scenario::pair_steps,
    time::{SimTime, micros},
};

/// The time of the first change. The mirror pair has formed by then.
const FIRST_CHANGE_US: u64 = 10_000_000;
/// Each round may use up a new machine, and some must be left for the repairs.
const ROUNDS_MAX: u64 = NEW_MACHINES_MAX as u64 - 6;

pub(super) fn plan(seed: u64) -> RunPlan {
    let draw = &mut DrawSequence { chance: Chance::new(seed, DrawPurpose::Plan, 9), number: 0 };
    let (mut setup, mut steps) = (super::setup(draw), pair_steps());
    (setup.new_machines, setup.replicated) = (Some(NEW_MACHINES_MAX), !draw.one_in(4));
    (setup.failover, setup.preferred) = (true, PreferredHost::Alone);
    setup.contract = BarrierAcknowledgement::Durable;
    setup.load.every = setup.load.every.max(Duration::from_millis(100));
    let is_impatient = seed.is_multiple_of(10);
    if is_impatient {
        // The administrator must be able to withdraw a `prim` before a lease ends.
        (setup.timeout, setup.pulse) = (Duration::from_secs(2), Duration::from_millis(200));
    }
    let may_lack_witness = !is_impatient && draw.one_in(5);
    let mut kinds = vec![MirrorPlanFault::PowerCut, MirrorPlanFault::PowerCutInWrite];
    if may_lack_witness {
        // Without a witness, any other fault could cause a documented split brain.
        (setup.policy, setup.weather.loss_ppm) = (draw.pick(&[Policy::Lease, Policy::None]), 0);
    } else {
        kinds.extend([MirrorPlanFault::Cut, MirrorPlanFault::Isolate]);
        kinds.extend(swarm_of(&KINDS, draw).into_iter().filter(|_| !is_impatient));
    }
    let mut at = FIRST_CHANGE_US;
    if seed % 10 == 5 {
        // Random steps seldom yield the two spares that a move with a removal needs.
        let [new, removed] = [2, 3].map(|it| Selector::Host(HostId::node(it)));
        for (step, also_removed) in [
            (MembersStep::AddNode, None),
            (MembersStep::AddNode, None),
            (MembersStep::Place(Primary, new), Some(removed)),
        ] {
            steps.push(timed(at, PlanAction::Members { who: Primary, step, also_removed }));
            at += 2_500_000;
        }
    }
    for round in 0..draw.between(5, ROUNDS_MAX) - 2 * u64::from(at > FIRST_CHANGE_US) {
        let step = match draw.one_in(2) {
            true if is_impatient => MembersStep::SetWitness,
            true if round == 0 => MembersStep::AddNode,
            _ => change(may_lack_witness, draw),
        };
        if let MembersStep::ReplaceNode(who) | MembersStep::ReplaceElsewhere(who) = step {
            let back_after = Some(setup.timeout + draw.millis(2_000, 10_000));
            steps.push(timed(at, PlanAction::PowerCut { who, in_write: false, back_after }));
            at += micros(setup.timeout) * 3 / 2;
        }
        let rival = draw.one_in(4).then(|| change(may_lack_witness, draw));
        for step in [step].into_iter().chain(rival) {
            let who = if draw.one_in(2) { Primary } else { any_machine(draw) };
            let rarity = if matches!(step, MembersStep::Place(..)) { 3 } else { 12 };
            let also_removed = draw.one_in(rarity).then(|| any_machine(draw));
            steps.push(timed(at, PlanAction::Members { who, step, also_removed }));
        }
        let (first, gap) = (steps.len(), draw.between(300_000, 6_000_000));
        if !may_lack_witness && draw.one_in(if is_impatient { 2 } else { 4 }) {
            steps.extend(partition(at, gap, draw));
        }
        for _ in 0..draw.between(0, 2) {
            fault(draw.pick(&kinds), at + draw.between(0, gap), &setup, draw, &mut steps);
        }
        aim(&mut steps[first..], draw);
        at += gap;
    }
    with_ending(format!("members {seed}"), setup, steps, at, is_impatient)
}

/// Returns a plan with one change and at most one fault. The oracle for unattended sites then lets
/// members die at the steps of that change.
pub(super) fn lone_change(name: String, setup: ClusterSetup, draw: &mut DrawSequence) -> RunPlan {
    use MembersStep::{AddNode, Destroy, MoveWitness, Place, ReplaceNode, SetAddress, SetWitness};
    let setup = ClusterSetup {
        new_machines: Some(2),
        modules: 1,
        preferred: PreferredHost::Alone,
        ..setup
    };
    let (proposer, member) =
        (draw.pick(&[Primary, Secondary]), draw.pick(&[Primary, Secondary, CurrentWitness]));
    let changes = match draw.between(0, 5) {
        0 => vec![(proposer, SetWitness)],
        1 => vec![(CurrentWitness, Destroy), (proposer, SetWitness)],
        2 => vec![(proposer, SetAddress(member))],
        3 => vec![(proposer, MoveWitness)],
        4 => vec![(proposer, AddNode), (proposer, Place(Primary, Spare))],
        _ => vec![(Secondary, Destroy), (Primary, ReplaceNode(Selector::Host(HostId::B)))],
    };
    // The oracle is strictest about a pair that has been calm for a while.
    let (mut steps, mut at) = (pair_steps(), 2 * FIRST_CHANGE_US);
    if changes == [(proposer, SetWitness)] && draw.one_in(2) {
        // A firewall hides the new witness from one node or from both.
        let newcomer = setup.mirror_nodes().nth(2).expect("the setup has new machines");
        let (from, to) = (Selector::Host(newcomer), draw.pick(&[Primary, Secondary, Nodes]));
        steps.push(timed(FIRST_CHANGE_US, PlanAction::Cut { from, to, both: true, net: None }));
    } else if matches!(changes[..], [(_, SetWitness | SetAddress(_))]) && draw.one_in(2) {
        // A node stays alive, but cannot store the layout.
        let state = DiskFaults { area: DiskArea::State, ..DiskFaults::default() };
        let fault = draw.pick(&[state.failing(), DiskFaults { hangs: true, ..state }]);
        let (who, fault) = (draw.pick(&[Primary, Secondary]), DiskStep::Faults(fault));
        let failure = PlanAction::Disk { who, fault, span: None };
        steps.push(timed(at + draw.between(0, 500_000), failure));
    }
    for (who, step) in changes {
        steps.push(timed(at, PlanAction::Members { who, step, also_removed: None }));
        at += micros(setup.timeout) * 2 + 5_000_000;
    }
    with_ending(name, setup, steps, at, false)
}

/// Ends the faults at the time `at` or later, and adds the expectations.
fn with_ending(
    name: String,
    setup: ClusterSetup,
    mut steps: Vec<PlanStep>,
    at: u64,
    is_impatient: bool,
) -> RunPlan {
    let over = last_at(&steps).max(at);
    let mut always = Property::ALL.to_vec();
    if is_impatient {
        use Property::{ChangesKept, NoPanic, OneAddress, OnePrimary, StatusTruthful};
        always = vec![OnePrimary, OneAddress, StatusTruthful, NoPanic, ChangesKept];
        let insist =
            PlanAction::Members { who: Nodes, step: MembersStep::Insist, also_removed: None };
        steps.extend((FIRST_CHANGE_US..over).step_by(500_000).map(|at| timed(at, insist.clone())));
        steps.extend([timed(over, PlanAction::Calm), timed(over + 10_000_000, PlanAction::End)]);
    } else {
        finish(over, &setup, &mut steps);
    }
    for step in &mut steps {
        if let PlanAction::Expect { conditions, property: Property::WaitsEnd, .. } =
            &mut step.action
        {
            conditions.push(Condition::MembersAgree);
        }
    }
    let mut plan = whole(name, setup, steps);
    plan.expect.always = always;
    plan
}

const fn timed(at: u64, action: PlanAction) -> PlanStep {
    PlanStep { when: When::At(SimTime::from_micros(at)), action, line: None }
}

/// Separates the nodes from each other, but not from the witnesses, and may restart one of them.
fn partition(at: u64, span_us: u64, draw: &mut DrawSequence) -> Vec<PlanStep> {
    let cut = PlanAction::Cut { from: Primary, to: Secondary, both: true, net: None };
    let (who, back_after) = (draw.pick(&[Primary, Secondary]), Some(draw.millis(10, 500)));
    let crash = draw.one_in(2).then_some(PlanStep {
        when: When::After(Duration::ZERO),
        action: PlanAction::Crash { who, back_after },
        line: None,
    });
    [timed(at, cut)]
        .into_iter()
        .chain(crash)
        .chain([timed(at + span_us, PlanAction::HealAll)])
        .collect()
}

fn any_machine(draw: &mut DrawSequence) -> Selector {
    let host = Selector::Host(HostId::node(draw.between(0, 4) as u8));
    draw.pick(&[Primary, Secondary, Secondary, Spare, host])
}

fn change(may_lack_witness: bool, draw: &mut DrawSequence) -> MembersStep {
    let node = any_machine(draw);
    match draw.between(0, 15) {
        0..=2 => MembersStep::AddNode,
        3 => MembersStep::ReplaceNode(node),
        4 => MembersStep::ReplaceElsewhere(node),
        5 => MembersStep::RemoveNode(draw.pick(&[node, Spare])),
        6..=8 => MembersStep::SetWitness,
        9 | 10 => MembersStep::SetAddress(draw.pick(&[node, node, CurrentWitness])),
        // A lost address is a partition.
        11 if node == Secondary && !may_lack_witness => {
            MembersStep::MoveNode(draw.pick(&[Primary, Secondary]))
        }
        11 => MembersStep::MoveWitness,
        12 if may_lack_witness => MembersStep::RemoveWitness,
        _ => MembersStep::Place(draw.pick(&[Primary, Primary, node]), Spare),
    }
}

/// Aims faults at the current members, and often the first of them at a step of the change.
fn aim(faults: &mut [PlanStep], draw: &mut DrawSequence) {
    use PlanAction::{Crash, Cut, Isolate, Pause, PowerCut};
    for PlanStep { action, .. } in &mut *faults {
        let targets = match action {
            Cut { from, to, .. } => vec![from, to],
            PowerCut { who, .. } | Crash { who, .. } | Pause { who, .. } | Isolate(who) => {
                vec![who]
            }
            _ => continue,
        };
        for who in targets {
            if let Selector::Host(host) = *who {
                *who = if host == HostId::W { CurrentWitness } else { any_machine(draw) };
            }
        }
        if let PowerCut { who, .. } = *action
            && draw.one_in(6)
        {
            *action = PlanAction::Members { who, step: MembersStep::Destroy, also_removed: None };
        }
    }
    if let Some(first) = faults.first_mut().filter(|_| !draw.one_in(3)) {
        let delay = draw.millis(0, 40) * draw.pick(&[0, 1]);
        first.when = When::Event {
            trigger: Trigger::Layout,
            nth: draw.pick(&[1, 1, 2, 3, 4, 5, 6, 7, 8]),
            delay,
        };
    }
}
