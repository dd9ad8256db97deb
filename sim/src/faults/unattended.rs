//! Generates plans for a site without staff. The module has the shipped settings, and nobody gives
//! a command after the faults. The application must come back by itself, on a pair that is in sync.

use std::time::Duration;

use havre_core::{
    config::{
        checker::{CheckerKind, ModuleChecker, PingChecker},
        module::{
            CheckAction, CheckerClass, CheckerConfig, ChecksConfig, ErrdConfig, ProcConfig,
            ProcessAction, StartFailure,
        },
    },
    effect::ModuleCommand,
};

use super::{DrawSequence, FIRST_FAULT_US, KINDS, MirrorPlanFault};
use crate::{
    chance::{Chance, DrawPurpose},
    disk::{DiskArea, DiskFaults},
    net::{HostId, LinkConditions, LinkProtocol},
    plan::{
        CheckStep, ClusterSetup, DiskStep, FurtherModule, PlanAction, PlanStep, RunPlan,
        ScriptFault, ScriptKind, Selector, When,
    },
    scenario::pair_steps,
    time::{SimTime, micros},
};

/// The `maxloop_retry` of the shipped modules.
pub(super) const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// One in this many plans is a membership change.
const CHANGE_RARITY: u64 = 8;
/// Seeds with this remainder modulo 16 have a farm instead of a mirror.
const FARMS: u64 = 7;
/// A plan whose seed is a multiple of this ends with a checker that cannot probe.
const UNPROBED_RARITY: u64 = 12;
/// In a plan whose seed is a multiple of this, a node finally reaches nobody but its peer.
const ISOLATION_RARITY: u64 = 11;
/// A plan whose seed is a multiple of this ends with [`SiteTrouble::BrokenPath`].
const BROKEN_PATH_RARITY: u64 = 13;
pub(super) const PROCESS: &str = "app";
pub(super) const ROUTER: &str = "router";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SiteTrouble {
    StartsFail,
    Crashes,
    RouterAway,
    /// Every machine loses power, perhaps while the application is idle.
    Blackout,
    Switchover,
    /// The new primary writes while its application starts, and perhaps dies.
    BusySwitchover,
    /// The secondary leaves while the application is idle, and the primary perhaps dies.
    IdleLoss,
    /// One node's disk is full, or the node loses a network and the witness, for a long time.
    Handicap,
    /// The clients' network fails for one node or for both, although the links stay up.
    ClientsAway,
    /// One node reaches other members, and nobody else. Either node may lose the witness too.
    Isolation,
    /// A route, a firewall rule or a broken uplink parts one node from the client alone.
    BrokenPath,
    /// The checker cannot probe an application that works. No crash may follow, because a lone
    /// node could not notice it.
    Unprobed,
    /// The secondary returns with other settings than the primary's. This trouble comes last,
    /// because only the end of the faults makes the settings equal again.
    OtherSettings,
}

pub(super) fn plan(seed: u64) -> RunPlan {
    use SiteTrouble::{
        Blackout, BusySwitchover, ClientsAway, Crashes, Handicap, IdleLoss, RouterAway, StartsFail,
        Switchover,
    };
    if seed % 16 == FARMS {
        return super::farm::unattended::plan(seed);
    }
    let mut draw = DrawSequence { chance: Chance::new(seed, DrawPurpose::Plan, 10), number: 0 };
    let mut setup = setup(&mut draw);
    if seed.is_multiple_of(CHANGE_RARITY) {
        return super::members::lone_change(format!("unattended {seed}"), setup, &mut draw);
    }
    let has_router = !setup.checks.checkers.is_empty();
    // Half of the second modules are a dependency of the first.
    if !seed.is_multiple_of(2) {
        let dependencies = Vec::from_iter(setup.further_modules().map(dependency_on));
        setup.checks.checkers.extend(dependencies);
    }
    let (mut steps, mut at) = (pair_steps(), FIRST_FAULT_US);
    for _ in 0..draw.between(1, 8) {
        let trouble = draw.pick(&[
            StartsFail,
            StartsFail,
            Crashes,
            RouterAway,
            Blackout,
            Switchover,
            BusySwitchover,
            IdleLoss,
            Handicap,
            ClientsAway,
        ]);
        let trouble = if trouble == RouterAway && !has_router { ClientsAway } else { trouble };
        at = add(trouble, at, &mut draw, &mut steps) + draw.between(0, 15_000_000);
    }
    let mut kinds = super::swarm_of(&KINDS, &mut draw);
    // An administrator's stop is final.
    kinds.retain(|kind| *kind != MirrorPlanFault::Command);
    let gap_us = draw.pick(&[2, 5, 20]) * 1_000_000;
    super::add_faults(&kinds, at - FIRST_FAULT_US, gap_us, &setup, &mut draw, &mut steps);
    let mut over = super::last_at(&steps).max(at);
    if seed.is_multiple_of(ISOLATION_RARITY) {
        over = add(SiteTrouble::Isolation, over, &mut draw, &mut steps);
    }
    if seed.is_multiple_of(BROKEN_PATH_RARITY) {
        over = add(SiteTrouble::BrokenPath, over, &mut draw, &mut steps);
    }
    if seed.is_multiple_of(UNPROBED_RARITY) {
        let next =
            draw.pick(&[StartsFail, Blackout, BusySwitchover, IdleLoss, Handicap, ClientsAway]);
        for trouble in [SiteTrouble::Unprobed, next, SiteTrouble::Unprobed] {
            over = add(trouble, over, &mut draw, &mut steps);
        }
    }
    if draw.one_in(8) {
        over = add(SiteTrouble::OtherSettings, over, &mut draw, &mut steps);
    }
    super::finish(over, &setup, &mut steps);
    allow_for_pause(Duration::from_micros(over - FIRST_FAULT_US), &mut steps);
    super::whole(format!("unattended {seed}"), setup, steps)
}

/// Extends the last expectation by the pause before a retry. That pause doubles, so it is never
/// much longer than the faults have `lasted`.
pub(super) fn allow_for_pause(lasted: Duration, steps: &mut [PlanStep]) {
    if let Some(PlanAction::Expect { within, .. }) = (steps.iter_mut().rev())
        .map(|step| &mut step.action)
        .find(|action| matches!(action, PlanAction::Expect { .. }))
    {
        *within += lasted * 2;
    }
}

fn setup(draw: &mut DrawSequence) -> ClusterSetup {
    let checks = checks(CheckerClass::Prim);
    let mut setup = ClusterSetup { unattended: true, failover: true, checks, ..super::setup(draw) };
    setup.load.every = Duration::from_millis(draw.pick(&[100, 300]));
    setup.restart_limit.on_start_failure = StartFailure::Stop;
    setup.restart_limit.retry = Some(FIRST_PAUSE);
    setup.modules = draw.pick(&[1, 1, 1, 2]);
    // No shipped module checks its router.
    setup.checks.checkers.truncate(draw.pick(&[0, 1]));
    setup
}

pub(super) fn checks(class: CheckerClass) -> ChecksConfig {
    let process = ProcConfig {
        name: PROCESS.to_owned(),
        service: false,
        name_regex: None,
        arg_regex: None,
        class,
        action: ProcessAction::Restart,
        restart_services: None,
        at_least: Some(1),
        at_max: None,
        start_after: 0,
    };
    let router = CheckerConfig {
        ident: ROUTER.to_owned(),
        when: CheckerClass::Pre,
        action: CheckAction::Wait,
        shared: false,
        interval: Duration::from_secs(1),
        timeout: Duration::from_millis(500),
        kind: CheckerKind::Ping(PingChecker { addr: ROUTER.to_owned() }),
    };
    let errd = Some(ErrdConfig { poll: Duration::from_secs(5), procs: vec![process] });
    let mut checks = ChecksConfig { errd, checkers: vec![router], ..ChecksConfig::default() };
    checks.failover.period = Duration::from_millis(500);
    checks.failover.handle_time = Duration::from_millis(1_500);
    checks
}

/// Returns the checker that lets the application run only beside `module`.
fn dependency_on(module: FurtherModule) -> CheckerConfig {
    CheckerConfig {
        ident: module.to_string(),
        when: CheckerClass::Pre,
        action: CheckAction::Wait,
        shared: false,
        interval: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        kind: CheckerKind::Module(ModuleChecker { name: module.to_string(), to: None }),
    }
}

/// Adds the steps of one trouble, and returns the time of the last.
fn add(
    trouble: SiteTrouble,
    mut at: u64,
    draw: &mut DrawSequence,
    steps: &mut Vec<PlanStep>,
) -> u64 {
    let mut after = |pause: Duration, action| {
        at += micros(pause);
        steps.push(PlanStep { when: When::At(SimTime::from_micros(at)), action, line: None });
    };
    let nodes = if draw.one_in(2) { Selector::Nodes } else { super::any_node(draw) };
    match trouble {
        SiteTrouble::StartsFail => {
            let kind = draw.pick(&[ScriptKind::Start, ScriptKind::Start, ScriptKind::Prestart]);
            let times = draw.between(1, 4) as u32;
            let finds_damage = kind == ScriptKind::Start && times == 3;
            let fault = if finds_damage { ScriptFault::FindDamage } else { ScriptFault::Fail };
            after(Duration::ZERO, PlanAction::Script { who: nodes, kind, fault, times });
        }
        SiteTrouble::Crashes => {
            for _ in 0..draw.between(1, 12) {
                let (who, what) = (Selector::Primary, format!("proc.{PROCESS}"));
                after(
                    draw.millis(100, 4_000),
                    PlanAction::Check { who, what, to: CheckStep::Fails },
                );
            }
        }
        SiteTrouble::RouterAway if draw.one_in(3) => lone_node_held(draw, after),
        SiteTrouble::RouterAway => {
            for to in [CheckStep::Fails, CheckStep::Works].repeat(draw.between(1, 5) as usize) {
                let what = format!("ping.{ROUTER}");
                after(draw.millis(1_000, 6_000), PlanAction::Check { who: nodes, what, to });
            }
        }
        SiteTrouble::Blackout => {
            after(Duration::ZERO, PlanAction::Load(draw.one_in(3)));
            after(draw.millis(0, 12_000), PlanAction::Load(true));
            let mut pause = draw.millis(0, 300);
            for host in [HostId::A, HostId::B, HostId::W] {
                let (who, back_after) = (Selector::Host(host), Some(draw.millis(100, 20_000)));
                let cut = PlanAction::PowerCut { who, in_write: false, back_after };
                after(std::mem::take(&mut pause), cut);
            }
        }
        SiteTrouble::Switchover => {
            let (who, command) = (super::any_node(draw), ModuleCommand::Swap);
            after(Duration::ZERO, PlanAction::Command { who, command });
        }
        SiteTrouble::BusySwitchover => busy_switchover(draw, after),
        SiteTrouble::IdleLoss => idle_loss(draw, after),
        SiteTrouble::OtherSettings => other_settings(draw, after),
        SiteTrouble::Unprobed => unprobed(draw, after),
        SiteTrouble::Handicap => handicap(draw, after),
        SiteTrouble::Isolation => isolation(draw, after),
        SiteTrouble::BrokenPath => {
            broken_path(Selector::Host(draw.pick(&HostId::DATA)), draw, after);
        }
        SiteTrouble::ClientsAway => {
            let first = draw.pick(&HostId::DATA);
            for host in [first, first.other()].into_iter().take(draw.between(1, 2) as usize) {
                let (from, to) = (Selector::Host(host), Selector::All);
                after(Duration::ZERO, PlanAction::Cut { from, to, both: true, net: Some(0) });
            }
            after(draw.millis(1_000, 45_000), PlanAction::HealAll);
        }
    }
    at
}

fn death(who: Selector, draw: &mut DrawSequence) -> PlanAction {
    let back_after = Some(draw.millis(100, 30_000));
    match draw.one_in(3) {
        true => PlanAction::Crash { who, back_after },
        false => PlanAction::PowerCut { who, in_write: false, back_after },
    }
}

fn busy_switchover(draw: &mut DrawSequence, mut after: impl FnMut(Duration, PlanAction)) {
    let (who, command) = (Selector::Primary, ModuleCommand::Swap);
    after(Duration::ZERO, PlanAction::Command { who, command });
    for _ in 0..draw.between(0, 12) {
        after(draw.millis(0, 200), PlanAction::Write(Selector::Primary));
    }
    if !draw.one_in(3) {
        after(draw.millis(0, 100), death(super::any_member(draw), draw));
    }
}

fn idle_loss(draw: &mut DrawSequence, mut after: impl FnMut(Duration, PlanAction)) {
    after(Duration::ZERO, PlanAction::Load(false));
    after(draw.millis(0, 16_000), death(Selector::Secondary, draw));
    if draw.one_in(3) {
        after(draw.millis(0, 8_000), PlanAction::Write(Selector::Primary));
    }
    if !draw.one_in(3) {
        after(draw.millis(0, 8_000), death(super::any_member(draw), draw));
    }
    after(draw.millis(0, 15_000), PlanAction::Load(true));
}

/// A failover rule holds back the only current copy, and the outdated node returns meanwhile.
fn lone_node_held(draw: &mut DrawSequence, mut after: impl FnMut(Duration, PlanAction)) {
    let router = |who, to| PlanAction::Check { who, what: format!("ping.{ROUTER}"), to };
    after(Duration::ZERO, death(Selector::Secondary, draw));
    after(draw.millis(0, 8_000), router(Selector::Primary, CheckStep::Fails));
    after(draw.millis(10_000, 45_000), router(Selector::Nodes, CheckStep::Works));
}

fn other_settings(draw: &mut DrawSequence, mut after: impl FnMut(Duration, PlanAction)) {
    let who = Selector::Secondary;
    after(draw.millis(0, 10_000), death(who, draw));
    after(Duration::ZERO, PlanAction::Configuration { who, other: true });
    after(draw.millis(0, 30_000), death(super::any_member(draw), draw));
    after(draw.millis(0, 30_000), PlanAction::Load(true));
}

fn handicap(draw: &mut DrawSequence, mut after: impl FnMut(Duration, PlanAction)) {
    let host = draw.pick(&HostId::DATA);
    let (who, span) = (Selector::Host(host), draw.millis(10_000, 45_000));
    if draw.one_in(2) {
        let full = DiskFaults { area: DiskArea::Data, full: true, ..DiskFaults::default() };
        let fault = DiskStep::Faults(full);
        return after(Duration::ZERO, PlanAction::Disk { who, fault, span: Some(span) });
    }
    // With only one network, the first cut has no effect.
    for (to, net) in [(host.other(), Some(1)), (HostId::W, None)] {
        let to = Selector::Host(to);
        after(Duration::ZERO, PlanAction::Cut { from: who, to, both: true, net });
    }
    after(span, PlanAction::HealAll);
}

fn isolation(draw: &mut DrawSequence, mut after: impl FnMut(Duration, PlanAction)) {
    let host = draw.pick(&HostId::DATA);
    let (from, mut pause) = (Selector::Host(host), draw.millis(0, 30_000));
    // The oracle may look between the cuts, and a node that reaches the router seems healthy.
    let lost = [HostId::W, HostId::R, HostId::C].map(Selector::Host);
    for to in lost.into_iter().skip(draw.pick(&[0, 0, 1])) {
        after(std::mem::take(&mut pause), PlanAction::Cut { from, to, both: true, net: None });
    }
    if draw.one_in(2) {
        let (from, to) = (Selector::Host(host.other()), Selector::Host(HostId::W));
        after(draw.millis(0, 10_000), PlanAction::Cut { from, to, both: true, net: None });
    }
    after(draw.millis(10_000, 60_000), PlanAction::HealAll);
}

pub(super) fn broken_path(
    from: Selector,
    draw: &mut DrawSequence,
    mut after: impl FnMut(Duration, PlanAction),
) {
    let (to, both, net) = (Selector::Host(HostId::C), true, Some(0));
    let (pause, span) = (draw.millis(20_000, 40_000), draw.millis(30_000, 120_000));
    if draw.one_in(3) {
        let weather = LinkConditions { drops: Some(LinkProtocol::Tcp), ..Default::default() };
        // The knocks do not notice a node that only loses its replies.
        let both = draw.one_in(2);
        after(pause, PlanAction::Weather { from, to, both, weather, net, span: Some(span) });
    } else if draw.one_in(3) {
        after(pause, PlanAction::Cut { from, to, both: false, net });
    } else {
        after(pause, PlanAction::Cut { from, to, both, net });
        if draw.one_in(2) {
            after(Duration::ZERO, PlanAction::Cut { from, to: Selector::Nodes, both, net });
        }
    }
    after(span, PlanAction::HealAll);
}

fn unprobed(draw: &mut DrawSequence, mut after: impl FnMut(Duration, PlanAction)) {
    let check =
        |to| PlanAction::Check { who: Selector::Nodes, what: format!("proc.{PROCESS}"), to };
    if draw.one_in(2) {
        let (who, command) = (Selector::Primary, ModuleCommand::Swap);
        after(Duration::ZERO, PlanAction::Command { who, command });
    }
    after(draw.millis(100, 8_000), check(CheckStep::Works));
    after(Duration::ZERO, check(CheckStep::Silent));
    let longest = draw.pick(&[30_000, 30_000, 180_000]);
    after(draw.millis(0, longest), PlanAction::Load(true));
}
