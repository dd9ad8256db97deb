//! Generates plans in which nodes are *sick*: they are alive but do not work properly, for example
//! because a disk hangs. These plans use Havre's default timeouts.
//!
//! The plan of an even seed injects one lasting fault at a time into a protected pair. It expects
//! the application to serve again within the time given in docs/user/guarantees.md. The plan of an
//! odd seed adds such faults to an ordinary random plan, and checks only safety and the final
//! recovery.

use std::time::Duration;

use havre_core::{
    config::module::{BarrierAcknowledgement, DISK_TIMEOUT, StartFailure},
    effect::ModuleCommand,
    storage::StorageLimits,
};

use super::{DrawSequence, FIRST_FAULT_US, HEALED_WITHIN};
use crate::{
    chance::{Chance, DrawPurpose},
    disk::{DiskArea, DiskFaults},
    expect::{Condition, Property},
    net::HostId,
    plan::{
        ClusterSetup, DiskStep, PlanAction, PlanStep, Policy, PreferredHost, RunPlan, ScriptFault,
        ScriptKind, Selector, Trigger, When,
    },
    scenario::{ends_of, pair_steps},
    time::SimTime,
};

/// The time allowed for the scripts and records of one role change, and for a short resync.
const ROLE_CHANGE: Duration = Duration::from_secs(2);
/// The condition `primary serves` requires an acknowledged write that is no older than this.
const ACK_WINDOW: Duration = Duration::from_secs(2);
/// How long the pair stays in sync before a fault, so that the witness has recorded this state.
const REST: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sickness {
    Fails,
    Hangs,
    /// The disk completes every request, but too slowly to be usable.
    Crawls,
    /// The disk hangs for less than `disktimeout`, as it would during a snapshot.
    Freezes,
    StartFails,
    CannotServe,
    ReplicationNetworkDown,
    Restored,
}

pub(super) fn plan(seed: u64) -> RunPlan {
    let mut draw = DrawSequence { chance: Chance::new(seed, DrawPurpose::Plan, 6), number: 0 };
    if seed % 2 == 1 {
        return among_other_faults(seed, &mut draw);
    }
    let setup = setup(&mut draw);
    let mut steps = pair_steps();
    if seed.is_multiple_of(8) {
        strike_the_start(&setup, &mut draw, &mut steps);
    } else if seed % 16 == 2 {
        strike_the_resume(&setup, &mut draw, &mut steps);
    }
    for _ in 0..draw.between(1, 3) {
        round(&setup, &mut draw, &mut steps);
    }
    super::finish(0, &setup, &mut steps);
    let mut plan = super::whole(format!("sick {seed}"), setup, steps);
    // The nodes are never partitioned from each other, so every property holds even without a
    // witness.
    plan.expect.always = Property::ALL.to_vec();
    plan
}

fn setup(draw: &mut DrawSequence) -> ClusterSetup {
    use BarrierAcknowledgement::{Durable, Received};
    let mut setup = ClusterSetup {
        policy: draw.pick(&[Policy::Lease, Policy::Lease, Policy::None, Policy::Ping]),
        contract: draw.pick(&[Received, Received, Durable]),
        timeout: Duration::from_secs(draw.pick(&[5, 5, 5, 30])),
        pulse: Duration::from_millis(700),
        failover: true,
        preferred: PreferredHost::Alone,
        script_us: (1_000, 120_000),
        product_limits: true,
        ..super::setup(draw)
    };
    // Disable packet loss, because it would lengthen the recovery times.
    setup.weather.loss_ppm = 0;
    setup.load.every = Duration::from_millis(draw.pick(&[30, 100]));
    setup.restart_limit.on_start_failure = draw.pick(&[StartFailure::Stop, StartFailure::Failover]);
    setup
}

fn after(span: Duration, action: PlanAction) -> PlanStep {
    PlanStep { when: When::After(span), action, line: None }
}

fn expect(conditions: Vec<Condition>, within: Duration, property: Property) -> PlanAction {
    PlanAction::Expect { conditions, within, property }
}

fn disk_faults(sickness: Sickness, draw: &mut DrawSequence) -> DiskStep {
    let area = draw.pick(&[DiskArea::Data, DiskArea::State, DiskArea::Whole]);
    let healthy = DiskFaults { area, ..DiskFaults::default() };
    DiskStep::Faults(match sickness {
        Sickness::Fails if area == DiskArea::State && draw.one_in(2) => {
            DiskFaults { full: true, ..healthy }
        }
        Sickness::Fails => healthy.failing(),
        Sickness::CannotServe => DiskFaults { cannot_serve: true, ..healthy },
        // With this slowdown, even the shortest sync takes 40 s.
        Sickness::Crawls => DiskFaults { slowdown: 200_000, ..healthy },
        _ => DiskFaults { hangs: true, ..healthy },
    })
}

/// Adds one fault, the expectation that the application serves despite the fault, and the repair.
fn round(setup: &ClusterSetup, draw: &mut DrawSequence, steps: &mut Vec<PlanStep>) {
    use Sickness::{
        CannotServe, Crawls, Fails, Freezes, Hangs, ReplicationNetworkDown, Restored, StartFails,
    };
    let kinds = [Fails, Fails, Hangs, Hangs, Crawls, Freezes, StartFails, CannotServe, Restored];
    let two_networks = setup.nets == 2 && setup.policy == Policy::None && draw.one_in(2);
    let sickness = if two_networks { ReplicationNetworkDown } else { draw.pick(&kinds) };
    let who = draw.pick(&[Selector::Primary, Selector::Secondary]);
    let rest = REST + draw.millis(0, 5_000);
    let limits = StorageLimits::new(setup.timeout, DISK_TIMEOUT);
    // Failing over from a dead node takes one heartbeat timeout. Failing over from a sick node must
    // not take longer.
    let mut bound = setup.timeout + ROLE_CHANGE;
    match sickness {
        Fails | Hangs | Crawls => {
            let fault = disk_faults(sickness, draw);
            steps.push(after(rest, PlanAction::Disk { who, fault, span: None }));
            if who == Selector::Primary && sickness != Fails {
                bound += limits.period + limits.limit;
            }
        }
        Freezes => {
            let (fault, span) = (disk_faults(sickness, draw), draw.millis(1_000, 25_000));
            steps.push(after(rest, PlanAction::Disk { who, fault, span: Some(span) }));
            let conditions = vec![Condition::Idle(Selector::Secondary)];
            steps.push(after(Duration::ZERO, PlanAction::Hold { conditions, span }));
        }
        StartFails => {
            let (kind, fault) = (ScriptKind::Start, ScriptFault::Fail);
            let who = Selector::Secondary;
            steps.push(after(rest, PlanAction::Script { who, kind, fault, times: 1_000 }));
            let (who, command) = (Selector::Primary, ModuleCommand::Swap);
            steps.push(after(Duration::ZERO, PlanAction::Command { who, command }));
            bound = ROLE_CHANGE * 3;
        }
        CannotServe => {
            let (who, fault) = (Selector::Secondary, disk_faults(sickness, draw));
            steps.push(after(rest, PlanAction::Disk { who, fault, span: None }));
            let (who, command) = (Selector::Primary, ModuleCommand::Swap);
            steps.push(after(Duration::ZERO, PlanAction::Command { who, command }));
            bound += ROLE_CHANGE;
        }
        ReplicationNetworkDown => {
            let (from, to) = (Selector::Host(HostId::A), Selector::Host(HostId::B));
            steps.push(after(rest, PlanAction::Cut { from, to, both: true, net: Some(0) }));
            bound += limits.period;
        }
        Restored => {
            restore(setup, rest, draw, steps);
            bound = setup.timeout * 2 + ROLE_CHANGE;
        }
    }
    serve_and_heal(setup, bound, draw, steps);
}

/// Adds a switchover with a disk fault. A disk of the new primary breaks before the application has
/// committed its first transaction there.
fn strike_the_start(setup: &ClusterSetup, draw: &mut DrawSequence, steps: &mut Vec<PlanStep>) {
    let (who, command) = (Selector::Host(HostId::A), ModuleCommand::Swap);
    steps.push(after(REST, PlanAction::Command { who, command }));
    let sickness = draw.pick(&[Sickness::Fails, Sickness::Hangs]);
    let (who, fault) = (Selector::Host(HostId::B), disk_faults(sickness, draw));
    let when = When::Event { trigger: Trigger::AddressSet, nth: 1, delay: Duration::ZERO };
    steps.push(PlanStep { when, action: PlanAction::Disk { who, fault, span: None }, line: None });
    let limits = StorageLimits::new(setup.timeout, DISK_TIMEOUT);
    let noticed = if sickness == Sickness::Hangs { limits.limit } else { Duration::ZERO };
    serve_and_heal(setup, limits.period + noticed + setup.timeout + ROLE_CHANGE, draw, steps);
}

/// Adds a restart of the primary's daemon, whose data path then blocks or fails.
fn strike_the_resume(setup: &ClusterSetup, draw: &mut DrawSequence, steps: &mut Vec<PlanStep>) {
    let (who, serving_hangs) = (Selector::Host(HostId::A), !draw.one_in(3));
    let faults =
        DiskFaults { serving_hangs, cannot_serve: !serving_hangs, ..DiskFaults::default() };
    steps.push(after(REST, PlanAction::Disk { who, fault: DiskStep::Faults(faults), span: None }));
    let back_after = Some(draw.millis(10, 1_000));
    steps.push(after(Duration::ZERO, PlanAction::Crash { who, back_after }));
    let limits = StorageLimits::new(setup.timeout, DISK_TIMEOUT);
    serve_and_heal(
        setup,
        limits.period + limits.limit + setup.timeout + ROLE_CHANGE * 2,
        draw,
        steps,
    );
}

/// Adds steps that expect the application to serve within `bound`, and then end the fault.
fn serve_and_heal(
    setup: &ClusterSetup,
    bound: Duration,
    draw: &mut DrawSequence,
    steps: &mut Vec<PlanStep>,
) {
    let serves = expect(vec![Condition::PrimaryServes], Duration::ZERO, Property::HealthyServes);
    steps.push(after(bound + ACK_WINDOW, serves));
    steps.push(after(draw.millis(0, 10_000), PlanAction::Calm));
    let healed = vec![Condition::PrimaryServes, Condition::InSync];
    let within = HEALED_WITHIN + setup.timeout * 4;
    steps.push(after(Duration::ZERO, expect(healed, within, Property::WaitsEnd)));
}

/// Adds steps that take a snapshot of a running node and later revert the node to that snapshot.
fn restore(
    setup: &ClusterSetup,
    rest: Duration,
    draw: &mut DrawSequence,
    steps: &mut Vec<PlanStep>,
) {
    let who = Selector::Host(draw.pick(&HostId::DATA));
    let disk = |fault| PlanAction::Disk { who, fault, span: None };
    steps.push(after(rest, disk(DiskStep::Snapshot)));
    let off = PlanAction::PowerCut { who, in_write: false, back_after: None };
    steps.push(after(draw.millis(100, 25_000), off));
    steps.push(after(Duration::ZERO, disk(DiskStep::Revert)));
    let longest = u64::try_from(setup.timeout.as_millis()).unwrap_or(u64::MAX) * 2;
    steps.push(after(draw.millis(100, longest), PlanAction::PowerOn(who)));
}

/// Generates an ordinary random plan, and adds disk faults and failing starts at random times.
fn among_other_faults(seed: u64, draw: &mut DrawSequence) -> RunPlan {
    let mut plan = super::plan(seed / 2);
    plan.name = format!("sick {seed}");
    plan.setup.restart_limit.on_start_failure =
        draw.pick(&[StartFailure::Stop, StartFailure::Failover]);
    // Insert the faults before the last `calm`. The steps from there on heal the cluster, and each
    // of them is timed relative to the previous step.
    let calm = plan.steps.iter().rposition(|step| step.action == PlanAction::Calm);
    let calm = calm.expect("a random plan ends with a calm");
    let When::At(over) = plan.steps[calm].when else { return plan };
    for _ in 0..draw.between(1, 6) {
        let at = draw.between(FIRST_FAULT_US, over.as_micros().max(FIRST_FAULT_US + 1) - 1);
        let who = super::any_node(draw);
        let kinds = [Sickness::Fails, Sickness::Hangs, Sickness::StartFails, Sickness::CannotServe];
        let action = match draw.pick(&kinds) {
            Sickness::StartFails => {
                let (kind, fault) = (ScriptKind::Start, ScriptFault::Fail);
                PlanAction::Script { who, kind, fault, times: draw.pick(&[1, 1_000]) }
            }
            sickness => {
                let span = Some(draw.millis(500, 60_000));
                PlanAction::Disk { who, fault: disk_faults(sickness, draw), span }
            }
        };
        let when = When::At(SimTime::from_micros(at));
        plan.steps.insert(calm, PlanStep { when, action, line: None });
    }
    plan.ends = ends_of(&plan.steps);
    plan
}
