//! Generates random fault plans from seeds.
//!
//! Each seed first chooses which kinds of fault are enabled and how often they occur, so that
//! frequent combinations of faults do not crowd out rare combinations. This is swarm testing (Groce
//! et al., "Swarm testing", ISSTA 2012).

use std::time::Duration;

use havre_core::{config::module::BarrierAcknowledgement, effect::ModuleCommand};

use crate::{
    chance::{Chance, DrawPurpose},
    disk::{DiskFaults, DiskTiming},
    expect::{Condition, Property},
    net::{HostId, LinkConditions},
    plan::{
        ClientLoad, ClusterSetup, DiskStep, Expectations, PlanAction, PlanStep, Policy,
        PreferredHost, RunPlan, ScriptFault, ScriptKind, Selector, Start, Trigger, When,
    },
    scenario::{ends_of, pair_steps},
    time::SimTime,
};

mod disks;
pub mod exhaustive;
mod family;
pub mod farm;
mod liveness;
mod members;
mod reinstall;
mod sick;
mod unattended;

/// The length of a [`ten_minutes`] run, in microseconds.
const TEN_MINUTES_US: u64 = 600_000_000;
/// The earliest time of the first fault. The mirror pair has formed by then.
const FIRST_FAULT_US: u64 = 32_000_000;
/// Seeds with this remainder modulo 16 also reinstall modules.
const REINSTALLS: u64 = 6;
/// Seeds with this remainder modulo 16 also erase a node's data or restore them from a backup.
const REPLACES: u64 = 2;
/// A healed cluster must serve again within this time plus a few heartbeat timeouts.
const HEALED_WITHIN: Duration = Duration::from_secs(60);
/// The time without writes before the copies are compared.
const SETTLE: Duration = Duration::from_secs(3);

/// A fault kind that a plan may contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MirrorPlanFault {
    Cut,
    CutOneWay,
    Isolate,
    Weather,
    PowerCut,
    PowerCutInWrite,
    PowerCutBoth,
    Crash,
    Pause,
    Slow,
    Drift,
    DiskSlow,
    DiskFull,
    DiskErrors,
    Script,
    Command,
    AtEvent,
}

const KINDS: [MirrorPlanFault; 17] = [
    MirrorPlanFault::Cut,
    MirrorPlanFault::CutOneWay,
    MirrorPlanFault::Isolate,
    MirrorPlanFault::Weather,
    MirrorPlanFault::PowerCut,
    MirrorPlanFault::PowerCutInWrite,
    MirrorPlanFault::PowerCutBoth,
    MirrorPlanFault::Crash,
    MirrorPlanFault::Pause,
    MirrorPlanFault::Slow,
    MirrorPlanFault::Drift,
    MirrorPlanFault::DiskSlow,
    MirrorPlanFault::DiskFull,
    MirrorPlanFault::DiskErrors,
    MirrorPlanFault::Script,
    MirrorPlanFault::Command,
    MirrorPlanFault::AtEvent,
];

/// A sequential random number generator, used only to generate plans. The network and the disks
/// draw their numbers separately, so their behaviour does not depend on how many numbers a plan
/// consumed.
struct DrawSequence {
    chance: Chance,
    number: u64,
}

impl DrawSequence {
    fn between(&mut self, low: u64, high: u64) -> u64 {
        self.number += 1;
        self.chance.between(self.number, low, high)
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.between(1, n) == 1
    }

    fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.between(0, of.len() as u64 - 1) as usize]
    }

    fn millis(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_micros(self.between(low * 1_000, high * 1_000))
    }
}

/// The order in which the cluster is healed after the faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HealingSequence {
    /// All members are healed at the same time.
    #[default]
    Heal,
    /// Two of the three members (two nodes and the witness) are healed first. They must then serve
    /// the application, if they are allowed to. The third member is healed later.
    Core,
}

/// The kind of cluster and faults in generated plans.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum ClusterKind {
    /// Mirror pairs with replicated data.
    #[default]
    Mirror,
    /// Farms that share a virtual IP address.
    Farm,
    /// Mirror pairs with up to three faults, each injected at a step of the protocol. The seed
    /// selects one of all possible combinations.
    Exhaustive,
    /// Mirror pairs with failing, hanging or very slow disks, starts that fail on one node, and
    /// nodes that are restored from snapshots.
    Sick,
    /// Mirror pairs and farms with the shipped settings and no administrator, whose application
    /// fails again and again.
    Unattended,
    /// Mirrors whose nodes, witness and addresses are changed while faults strike.
    Members,
}

/// The options for generating a plan from a seed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PlanRecipe {
    /// The kind of cluster and faults.
    pub subject: ClusterKind,
    /// How the cluster is healed after the faults. Only [`ClusterKind::Mirror`] uses this field.
    pub ending: HealingSequence,
}

impl PlanRecipe {
    pub fn plan(self, seed: u64) -> RunPlan {
        match self.subject {
            ClusterKind::Mirror => plan_ending(seed, self.ending),
            ClusterKind::Farm => farm::plan(seed),
            ClusterKind::Exhaustive => exhaustive::plan(seed),
            ClusterKind::Sick => sick::plan(seed),
            ClusterKind::Unattended => unattended::plan(seed),
            ClusterKind::Members => members::plan(seed),
        }
    }

    /// Returns the command-line options that select this recipe.
    pub const fn flags(self) -> &'static str {
        match (self.subject, self.ending) {
            (ClusterKind::Mirror, HealingSequence::Heal) => "",
            (ClusterKind::Mirror, HealingSequence::Core) => " --liveness",
            (ClusterKind::Farm, _) => " --kind farm",
            (ClusterKind::Exhaustive, _) => " --kind exhaustive",
            (ClusterKind::Sick, _) => " --kind sick",
            (ClusterKind::Unattended, _) => " --kind unattended",
            (ClusterKind::Members, _) => " --kind members",
        }
    }
}

pub fn plan(seed: u64) -> RunPlan {
    plan_ending(seed, HealingSequence::Heal)
}

/// Generates the mirror plan of a seed, with the given way of healing the cluster.
pub fn plan_ending(seed: u64, ending: HealingSequence) -> RunPlan {
    let mut draw = DrawSequence { chance: Chance::new(seed, DrawPurpose::Plan, 0), number: 0 };
    let mut setup = setup(&mut draw);
    if ending == HealingSequence::Heal {
        setup.policy = policy_of(seed);
    }
    let mut steps = pair_steps();
    let over = if let Some(family) = family::of(seed) {
        family.bend(&mut setup, &mut draw);
        family.rounds(FIRST_FAULT_US, &setup, &mut draw, &mut steps)
    } else {
        let kinds = swarm_of(&KINDS, &mut draw);
        // Choose between a short run with frequent faults and a long run with rare faults.
        let long = draw.one_in(4);
        let (length_us, gap_us) = if long {
            (draw.between(200, 600) * 1_000_000, draw.between(2_000, 20_000) * 1_000)
        } else {
            (draw.between(10, 60) * 1_000_000, draw.between(100, 2_000) * 1_000)
        };
        add_faults(&kinds, length_us, gap_us, &setup, &mut draw, &mut steps) + gap_us
    };
    if seed % 16 == REINSTALLS {
        reinstall::add(seed, &setup, FIRST_FAULT_US, over, &mut steps);
    }
    if seed % 16 == REPLACES {
        disks::add(seed, &setup, FIRST_FAULT_US, over, &mut steps);
    }
    let mut at = last_at(&steps).max(over);
    if ending == HealingSequence::Core {
        liveness::core_first(at, &setup, &mut draw, &mut steps);
        at = 0;
    }
    finish(at, &setup, &mut steps);
    whole(format!("seed {seed}"), setup, steps)
}

/// Generates the plan that is used to measure the engine's speed. A default pair and its witness
/// run for ten minutes. About every ten seconds there is a fault, which may be of any kind.
pub fn ten_minutes(seed: u64) -> RunPlan {
    let mut draw = DrawSequence { chance: Chance::new(seed, DrawPurpose::Plan, 3), number: 0 };
    let setup = ClusterSetup::default();
    let mut steps = pair_steps();
    let gap_us = 10_000_000;
    let length_us = TEN_MINUTES_US - FIRST_FAULT_US - gap_us * 3;
    let at = add_faults(&KINDS, length_us, gap_us, &setup, &mut draw, &mut steps);
    finish(last_at(&steps).max(at), &setup, &mut steps);
    whole(format!("ten minutes {seed}"), setup, steps)
}

/// Adds faults of these kinds, about one every `gap_us`. Returns the time of the last fault.
fn add_faults(
    kinds: &[MirrorPlanFault],
    length_us: u64,
    gap_us: u64,
    setup: &ClusterSetup,
    draw: &mut DrawSequence,
    steps: &mut Vec<PlanStep>,
) -> u64 {
    let mut at = FIRST_FAULT_US;
    while at < FIRST_FAULT_US + length_us {
        at += draw.between(gap_us / 10, gap_us * 2);
        if !kinds.is_empty() {
            let kind = draw.pick(kinds);
            fault(kind, at, setup, draw, steps);
        }
    }
    at
}

/// Returns the quorum policy for the plan of a seed. It is `lease`, except for two seeds in
/// sixteen.
///
/// The policy is not drawn at random, because an additional draw would change the plans of all
/// seeds.
const fn policy_of(seed: u64) -> Policy {
    match seed % 16 {
        9 => Policy::None,
        13 => Policy::Ping,
        _ => Policy::Lease,
    }
}

/// The properties that a network partition may violate if there is no witness. Both nodes then
/// serve. Afterwards, the writes that one node acknowledged during the partition are quarantined
/// (docs/user/guarantees.md).
pub(crate) const BROKEN_BY_SPLITS: [Property; 4] =
    [Property::OnePrimary, Property::OneAddress, Property::AckedSurvive, Property::ReadsCorrect];

fn whole(name: String, setup: ClusterSetup, steps: Vec<PlanStep>) -> RunPlan {
    let holds = |p: &Property| setup.policy == Policy::Lease || !BROKEN_BY_SPLITS.contains(p);
    let always = Property::ALL.into_iter().filter(holds).collect();
    RunPlan {
        name,
        ends: ends_of(&steps),
        setup,
        steps,
        expect: Expectations { always, ..Expectations::default() },
        every_fault_must_hit: false,
    }
}

fn setup(draw: &mut DrawSequence) -> ClusterSetup {
    let timeout = Duration::from_millis(draw.pick(&[500, 1_000, 1_000, 2_000, 5_000]));
    let rough = draw.one_in(3);
    let mut drift_ppm = [0; crate::net::HOSTS];
    if draw.one_in(2) {
        for ppm in drift_ppm.iter_mut().take(3) {
            *ppm = draw.between(0, 20_000) as i32 - 10_000;
        }
    }
    let region_blocks = draw.pick(&[1, 4, 8]);
    let slow_start = draw.pick(&[40, 120, 800]);
    ClusterSetup {
        policy: Policy::Lease,
        contract: if draw.one_in(4) {
            BarrierAcknowledgement::Received
        } else {
            BarrierAcknowledgement::Durable
        },
        timeout,
        pulse: timeout / draw.pick(&[4, 5, 10]),
        failover: !draw.one_in(20),
        preferred: draw.pick(&[
            PreferredHost::Alone,
            PreferredHost::Alone,
            PreferredHost::Alone,
            PreferredHost::Node(HostId::A),
            PreferredHost::Node(HostId::B),
            PreferredHost::Last,
        ]),
        nets: draw.pick(&[1, 1, 2]),
        start: Start::Pair,
        weather: LinkConditions {
            delay_us: draw.pick(&[(50, 300), (100, 900), (500, 8_000)]),
            loss_ppm: if rough { draw.between(0, 20_000) as u32 } else { 0 },
            duplicate_ppm: if rough { draw.between(0, 50_000) as u32 } else { 0 },
            reorder_ppm: if rough { draw.between(0, 50_000) as u32 } else { 0 },
            reorder_us: 50_000,
            ..LinkConditions::default()
        },
        disk: DiskTiming {
            flush_us: draw.pick(&[(200, 3_000), (200, 3_000), (2_000, 15_000)]),
            ..DiskTiming::default()
        },
        drift_ppm,
        script_us: (1_000, slow_start * 1_000),
        load: ClientLoad {
            every: Duration::from_millis(draw.pick(&[10, 30, 100, 300])),
            blocks: draw.pick(&[16, 64, 256]),
            region_blocks,
            writes_max: draw.pick(&[1, 3, 6]),
            reads_ppm: 200_000,
            hot_blocks: draw.pick(&[0, 0, 4]),
        },
        ..ClusterSetup::default()
    }
}

/// Returns a random subset of `kinds`.
fn swarm_of<K: Copy>(kinds: &[K], draw: &mut DrawSequence) -> Vec<K> {
    let share = draw.pick(&[2, 2, 3, 5]);
    kinds.iter().copied().filter(|_| draw.one_in(share)).collect()
}

fn any_node(draw: &mut DrawSequence) -> Selector {
    draw.pick(&[
        Selector::Host(HostId::A),
        Selector::Host(HostId::B),
        Selector::Primary,
        Selector::Primary,
        Selector::Secondary,
    ])
}

fn any_member(draw: &mut DrawSequence) -> Selector {
    if draw.one_in(4) { Selector::Host(HostId::W) } else { any_node(draw) }
}

/// Adds a fault, and the step that ends the fault if it needs one.
fn fault(
    kind: MirrorPlanFault,
    at: u64,
    setup: &ClusterSetup,
    draw: &mut DrawSequence,
    steps: &mut Vec<PlanStep>,
) {
    let timeout = crate::time::micros(setup.timeout) / 1_000;
    // Choose a duration near the heartbeat timeout. The cluster's reaction depends on whether the
    // fault ends before, at or after that timeout.
    let span = draw.millis(timeout / 10, timeout * 4);
    let back_after = Some(draw.millis(50, timeout * 5));
    let mut push = |at: u64, action| {
        let when = When::At(SimTime::from_micros(at));
        steps.push(PlanStep { when, action, line: None });
    };
    let healed = at + crate::time::micros(span);
    match kind {
        MirrorPlanFault::Cut | MirrorPlanFault::CutOneWay => {
            let from = any_member(draw);
            let to = if draw.one_in(2) { Selector::Others } else { any_member(draw) };
            let net = (setup.nets == 2 && draw.one_in(2)).then(|| draw.between(0, 1) as u8);
            push(at, PlanAction::Cut { from, to, both: kind == MirrorPlanFault::Cut, net });
            push(healed, PlanAction::HealAll);
        }
        MirrorPlanFault::Isolate => {
            push(at, PlanAction::Isolate(any_member(draw)));
            push(healed, PlanAction::HealAll);
        }
        MirrorPlanFault::Weather => {
            let weather = LinkConditions {
                delay_us: draw.pick(&[(100, 900), (1_000, 30_000), (20_000, 400_000)]),
                loss_ppm: draw.pick(&[0, 10_000, 200_000, 500_000]),
                duplicate_ppm: draw.pick(&[0, 50_000, 300_000]),
                reorder_ppm: draw.pick(&[0, 100_000]),
                reorder_us: draw.pick(&[20_000, 500_000]),
                ..LinkConditions::default()
            };
            let (from, to) = (any_member(draw), Selector::Others);
            let span = Some(span);
            push(at, PlanAction::Weather { from, to, both: true, weather, net: None, span });
        }
        MirrorPlanFault::PowerCut | MirrorPlanFault::PowerCutInWrite => {
            let in_write = kind == MirrorPlanFault::PowerCutInWrite;
            push(at, PlanAction::PowerCut { who: any_member(draw), in_write, back_after });
        }
        MirrorPlanFault::PowerCutBoth => {
            for host in HostId::DATA {
                let back_after = Some(draw.millis(50, timeout * 5));
                let who = Selector::Host(host);
                let at = at + draw.between(0, 3) * draw.between(0, timeout * 1_000);
                push(at, PlanAction::PowerCut { who, in_write: false, back_after });
            }
        }
        MirrorPlanFault::Crash => push(at, PlanAction::Crash { who: any_member(draw), back_after }),
        MirrorPlanFault::Pause => {
            push(at, PlanAction::Pause { who: any_member(draw), span: Some(span) })
        }
        MirrorPlanFault::Slow => {
            let lag = Duration::from_micros(draw.between(50, 3_000));
            push(at, PlanAction::Slow { who: any_member(draw), lag, span: Some(span) });
        }
        MirrorPlanFault::Drift => {
            let ppm = draw.between(0, 20_000) as i32 - 10_000;
            push(at, PlanAction::Drift { who: any_member(draw), ppm });
        }
        _ => more_faults(kind, at, span, draw, steps),
    }
}

fn more_faults(
    kind: MirrorPlanFault,
    at: u64,
    span: Duration,
    draw: &mut DrawSequence,
    steps: &mut Vec<PlanStep>,
) {
    let mut push = |when: When, action| steps.push(PlanStep { when, action, line: None });
    let now = When::At(SimTime::from_micros(at));
    let healthy = DiskFaults::default();
    let disk =
        |who, faults| PlanAction::Disk { who, fault: DiskStep::Faults(faults), span: Some(span) };
    match kind {
        MirrorPlanFault::DiskSlow => {
            let slowdown = draw.pick(&[5, 50, 500]);
            push(now, disk(any_node(draw), DiskFaults { slowdown, ..healthy }));
        }
        MirrorPlanFault::DiskFull => {
            push(now, disk(any_node(draw), DiskFaults { full: true, ..healthy }))
        }
        MirrorPlanFault::DiskErrors => {
            let rate = draw.pick(&[10_000, 1_000_000]);
            let faults = if draw.one_in(2) {
                DiskFaults { flush_error_ppm: rate, ..healthy }
            } else {
                DiskFaults { write_error_ppm: rate, ..healthy }
            };
            push(now, disk(any_node(draw), faults));
        }
        MirrorPlanFault::Script => {
            let kind = draw.pick(&[ScriptKind::Start, ScriptKind::Stop]);
            let fault = draw.pick(&[ScriptFault::Hang, ScriptFault::Fail]);
            push(now, PlanAction::Script { who: any_node(draw), kind, fault, times: 1 });
        }
        MirrorPlanFault::Command => {
            let command = draw.pick(&[
                ModuleCommand::Start,
                ModuleCommand::Start,
                ModuleCommand::Stop,
                ModuleCommand::Restart,
                ModuleCommand::StopStart,
                ModuleCommand::Swap,
                ModuleCommand::Swap,
                ModuleCommand::Second { full_resync: false },
            ]);
            push(now, PlanAction::Command { who: any_node(draw), command });
        }
        _ => {
            // First add a timed step that only switches the load on. The fault starts to wait for
            // its event when that step fires.
            push(now, PlanAction::Load(true));
            let (when, action) = at_event(draw);
            push(when, action);
        }
    }
}

/// Generates a power cut or a crash that fires right after a protocol event.
fn at_event(draw: &mut DrawSequence) -> (When, PlanAction) {
    let trigger = draw.pick(&[
        Trigger::Promotion,
        Trigger::ResyncStarts,
        Trigger::ResyncEnds,
        Trigger::AddressRemoved,
        Trigger::Record,
        Trigger::StopScript,
        Trigger::Standalone,
        Trigger::Ack,
    ]);
    let delay = Duration::from_micros(draw.between(0, 30_000));
    let nth = draw.between(1, 3);
    let who = any_node(draw);
    let back_after = Some(draw.millis(50, 5_000));
    let action = if draw.one_in(2) {
        PlanAction::Crash { who, back_after }
    } else {
        PlanAction::PowerCut { who, in_write: false, back_after }
    };
    (When::Event { trigger, nth, delay }, action)
}

/// Returns the time of the last timed step. The cluster must be healed after that time, so that the
/// step does not disturb its recovery.
fn last_at(steps: &[PlanStep]) -> u64 {
    let times = steps.iter().filter_map(|step| match step.when {
        When::At(at) => Some(at.as_micros()),
        _ => None,
    });
    times.max().unwrap_or(0)
}

/// Adds the steps that heal all faults and expect the pair to be in sync again. Healing starts at
/// the time `at`, or right after the previous step if `at` is 0.
fn finish(at: u64, setup: &ClusterSetup, steps: &mut Vec<PlanStep>) {
    let then = |span, action| PlanStep { when: When::After(span), action, line: None };
    let within = HEALED_WITHIN + setup.timeout * 4;
    let when = match at {
        0 => When::After(Duration::ZERO),
        at => When::At(SimTime::from_micros(at)),
    };
    steps.push(PlanStep { when, action: PlanAction::Calm, line: None });
    let expect = |conditions| {
        then(
            Duration::ZERO,
            PlanAction::Expect { conditions, within, property: Property::WaitsEnd },
        )
    };
    steps.push(expect(vec![Condition::PrimaryServes, Condition::InSync]));
    steps.push(then(Duration::ZERO, PlanAction::Load(false)));
    steps.push(then(SETTLE, PlanAction::Settled));
    steps.push(then(Duration::ZERO, PlanAction::End));
}
