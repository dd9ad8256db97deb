//! Generates plans that repeat one specific combination of faults for several rounds.
//!
//! Independent random faults produce these combinations too rarely, because several things must
//! happen within a fraction of a heartbeat timeout.

use std::time::Duration;

use havre_core::{config::module::BarrierAcknowledgement, effect::ModuleCommand};

use super::{DrawSequence, KINDS, fault};
use crate::{
    chance::{Chance, DrawPurpose},
    disk::DiskFaults,
    net::HostId,
    plan::{ClusterSetup, DiskStep, PlanAction, PlanStep, PreferredHost, Selector, Trigger, When},
    time::{SimTime, micros},
};

/// One seed in this many gets a plan that repeats a combination.
const ONE_IN: u64 = 4;
/// The time that the pair is given to re-form after a round, in microseconds. A few heartbeat
/// timeouts are added to it.
const RECOVERY_US: u64 = 4_000_000;

/// A combination of faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FaultCombination {
    /// The witness restarts while an isolated primary depends only on its lease from the witness.
    ForgetfulWitness,
    /// The secondary restarts while the primary depends only on the secondary's promise not to take
    /// over.
    HastyRestart,
    /// The primary's heartbeats do not reach the secondary, but the opposite direction works. The
    /// primary is also cut off from the witness.
    DeafSecondary,
    /// The secondary takes over while it still has many received writes to apply.
    Backlog,
    /// A switchover happens under load, and a node dies during the switchover or the resync after
    /// it.
    BusySwaps,
}

const FAMILIES: [FaultCombination; 5] = [
    FaultCombination::ForgetfulWitness,
    FaultCombination::HastyRestart,
    FaultCombination::DeafSecondary,
    FaultCombination::Backlog,
    FaultCombination::BusySwaps,
];

/// Returns the combination that the plan of `seed` repeats, if any.
pub(super) fn of(seed: u64) -> Option<FaultCombination> {
    let chance = Chance::new(seed, DrawPurpose::Plan, 2);
    let index = chance.below(2, FAMILIES.len() as u64) as usize;
    (chance.below(1, ONE_IN) == 0).then(|| FAMILIES[index])
}

const PRIMARY: Selector = Selector::Primary;
const SECONDARY: Selector = Selector::Secondary;
const WITNESS: Selector = Selector::Host(HostId::W);

/// Adds the steps of one round to a plan.
struct FaultRound<'a> {
    draw: &'a mut DrawSequence,
    steps: &'a mut Vec<PlanStep>,
    /// The heartbeat timeout, in microseconds.
    timeout: u64,
    began: u64,
}

impl FaultRound<'_> {
    /// Returns a random time after the start of the round. `low` and `high` bound the delay, in per
    /// cent of a heartbeat timeout.
    fn at(&mut self, low: u64, high: u64) -> u64 {
        let share = self.draw.between(low * 1_000, high * 1_000);
        self.began + self.timeout * share / 100_000
    }

    fn push(&mut self, at: u64, action: PlanAction) {
        let when = When::At(SimTime::from_micros(at));
        self.steps.push(PlanStep { when, action, line: None });
    }

    fn cut(&mut self, at: u64, from: Selector, to: Selector, both: bool) {
        self.push(at, PlanAction::Cut { from, to, both, net: None });
    }

    fn crash(&mut self, at: u64, who: Selector, back_ms: (u64, u64)) {
        let back_after = Some(self.draw.millis(back_ms.0, back_ms.1));
        self.push(at, PlanAction::Crash { who, back_after });
    }

    fn heal(&mut self, at: u64) -> u64 {
        self.push(at, PlanAction::HealAll);
        at
    }
}

impl FaultCombination {
    /// Adjusts the cluster setup so that the faults of this combination can coincide.
    pub(super) fn bend(self, setup: &mut ClusterSetup, draw: &mut DrawSequence) {
        setup.failover = true;
        setup.weather.delay_us = draw.pick(&[(50, 300), (100, 900)]);
        setup.script_us = (1_000, 30_000);
        match self {
            Self::ForgetfulWitness | Self::HastyRestart | Self::DeafSecondary => {
                setup.timeout = Duration::from_millis(draw.pick(&[1_000, 2_000]));
                setup.pulse = setup.timeout / 10;
                setup.preferred = PreferredHost::Alone;
            }
            Self::Backlog => {
                setup.timeout = Duration::from_millis(draw.pick(&[500, 1_000]));
                setup.pulse = setup.timeout / 5;
                setup.contract = BarrierAcknowledgement::Received;
                setup.load.every = Duration::from_millis(10);
                setup.load.writes_max = 6;
                setup.load.reads_ppm = 50_000;
            }
            Self::BusySwaps => setup.load.every = Duration::from_millis(10),
        }
    }

    /// Adds several rounds, starting at the time `at`. Returns the time at which the last round is
    /// over.
    pub(super) fn rounds(
        self,
        mut at: u64,
        setup: &ClusterSetup,
        draw: &mut DrawSequence,
        steps: &mut Vec<PlanStep>,
    ) -> u64 {
        for _ in 0..draw.between(2, 6) {
            if draw.one_in(6) {
                let kind = draw.pick(&KINDS);
                fault(kind, at, setup, draw, steps);
            }
            let timeout = micros(setup.timeout);
            let mut round = FaultRound { draw, steps, timeout, began: at };
            let over = self.round(&mut round);
            at = over + timeout * draw.between(3, 6) + RECOVERY_US;
        }
        at
    }

    fn round(self, round: &mut FaultRound<'_>) -> u64 {
        match self {
            Self::ForgetfulWitness => {
                // Both nodes detect the cut after one heartbeat timeout. Until then, the witness
                // keeps renewing the lease.
                round.cut(round.began, PRIMARY, SECONDARY, true);
                let alone = round.at(70, 98);
                let restart = round.at(60, 100);
                round.cut(alone, PRIMARY, WITNESS, true);
                round.crash(restart, WITNESS, (1, 30));
                round.heal(round.began + round.timeout * 3)
            }
            Self::HastyRestart => {
                // The lease that the witness granted expires long before the secondary dies.
                round.cut(round.began, PRIMARY, WITNESS, true);
                let at = round.at(120, 250);
                let apart = round.draw.between(0, 5_000);
                round.cut(at, PRIMARY, SECONDARY, true);
                round.crash(at + apart, SECONDARY, (1, 15));
                round.heal(at + round.timeout * 2)
            }
            Self::DeafSecondary => {
                round.cut(round.began, PRIMARY, WITNESS, true);
                let at = round.at(20, 250);
                round.cut(at, PRIMARY, SECONDARY, false);
                round.heal(at + round.timeout * 3)
            }
            Self::Backlog => Self::backlog(round),
            Self::BusySwaps => Self::busy_swap(round),
        }
    }

    fn backlog(round: &mut FaultRound<'_>) -> u64 {
        let slowdown = round.draw.pick(&[100, 500, 500]);
        let faults = DiskFaults { slowdown, ..DiskFaults::default() };
        let span = Some(Duration::from_micros(round.timeout * 6));
        let fault = DiskStep::Faults(faults);
        round.push(round.began, PlanAction::Disk { who: SECONDARY, fault, span });
        let at = round.at(50, 300);
        let back_after = Some(round.draw.millis(50, 500));
        let action = match round.draw.between(0, 2) {
            0 => PlanAction::PowerCut { who: PRIMARY, in_write: false, back_after },
            1 => PlanAction::Isolate(PRIMARY),
            _ => PlanAction::Command { who: PRIMARY, command: ModuleCommand::ForceStop },
        };
        round.push(at, action);
        let over = round.heal(round.began + round.timeout * 8);
        for host in HostId::DATA {
            let who = Selector::Host(host);
            round.push(over, PlanAction::Command { who, command: ModuleCommand::Start });
        }
        over
    }

    fn busy_swap(round: &mut FaultRound<'_>) -> u64 {
        let who = round.draw.pick(&[PRIMARY, SECONDARY]);
        round.push(round.began, PlanAction::Command { who, command: ModuleCommand::Swap });
        let trigger = round.draw.pick(&[
            Trigger::Promotion,
            Trigger::ResyncStarts,
            Trigger::ResyncEnds,
            Trigger::StopScript,
            Trigger::Record,
        ]);
        let delay = Duration::from_micros(round.draw.between(0, 20_000));
        let nth = round.draw.between(1, 2);
        let who = round.draw.pick(&[SECONDARY, Selector::SyncTarget, PRIMARY]);
        let back_after = Some(round.draw.millis(20, 1_500));
        let action = match round.draw.between(0, 3) {
            0 => PlanAction::PowerCut { who, in_write: false, back_after },
            1 => PlanAction::Crash { who, back_after },
            2 => PlanAction::Command { who: SECONDARY, command: ModuleCommand::Swap },
            _ => PlanAction::Load(true),
        };
        round.steps.push(PlanStep {
            when: When::Event { trigger, nth, delay },
            action,
            line: None,
        });
        round.began + round.timeout * 2
    }
}
