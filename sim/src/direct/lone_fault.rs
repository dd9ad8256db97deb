//! Finds the node whose record cannot excuse a wait.
//!
//! The [table of waits](super::waits) trusts the record that a copy is outdated or not flushed, so
//! it would excuse a node that has got this record needlessly. That is so if a single event has hit
//! a protected pair, and nothing was written that the node could have missed.

use std::time::Duration;

use havre_core::effect::ModuleCommand;

use super::{DirectEngine, event::SimulatedEvent, os::ApplicationState};
use crate::{
    conditions::ScenarioMachines,
    net::HostId,
    plan::{MembersStep, PlanAction, Selector},
    time::SimTime,
};

/// After this time without a write, a secondary has flushed everything and has recorded that.
const IDLE_MIN: Duration = Duration::from_secs(8);
/// A secondary that stays away for longer than a reboot may be given up.
const REBOOT_MAX: Duration = Duration::from_mins(5);

/// The only event since the pair was last protected.
#[derive(Debug, Clone, Copy)]
pub(super) enum LoneFault {
    Switchover { from: HostId },
    Failover { from: HostId },
    ClientsLost { primary: HostId },
    MembersChange { secondary: HostId },
    IdlePowerCut { secondary: HostId, at: SimTime, next_tag: u64 },
}

impl LoneFault {
    /// Call this just before `event` happens.
    pub(super) fn of(direct: &DirectEngine<'_>, event: &SimulatedEvent) -> Option<Self> {
        let SimulatedEvent::Step(index) = event else { return None };
        let (primary, ledger, at) = (direct.primary()?, direct.oracle().ledger(), direct.now);
        let is_idle = !direct.client.on
            && at.since(ledger.last_ack()?.0).min(direct.steady_for()?) >= IDLE_MIN;
        let fault = match direct.plan.steps[*index].action {
            PlanAction::Command { command: ModuleCommand::Swap, .. } => {
                Self::Switchover { from: primary }
            }
            PlanAction::PowerCut { who, .. } if direct.hosts(who, &[]) == [primary] => {
                Self::Failover { from: primary }
            }
            PlanAction::PowerCut { .. } if is_idle => {
                Self::IdlePowerCut { secondary: primary.other(), at, next_tag: ledger.next_tag() }
            }
            PlanAction::Cut {
                from: Selector::Host(host),
                to: Selector::All,
                both: true,
                net: Some(0),
            } if host == primary => Self::ClientsLost { primary },
            PlanAction::Members {
                step: MembersStep::SetWitness | MembersStep::SetAddress(_),
                ..
            } if HostId::DATA.contains(&primary) => {
                let secondary =
                    direct.roster.peer_of(primary).filter(|it| *it == primary.other())?;
                return direct.is_calmly_protected().then_some(Self::MembersChange { secondary });
            }
            _ => return None,
        };
        (direct.roster.is_fixed() && direct.is_calmly_protected()).then_some(fault)
    }

    /// Returns whether the heir keeps its claim after `event`. In a switchover, the former primary
    /// is in sync before the application starts, so it misses no write.
    pub(super) fn outlasts(self, direct: &DirectEngine<'_>, event: &SimulatedEvent) -> bool {
        matches!((self, event), (Self::Switchover { .. }, SimulatedEvent::Step(index))
            if matches!(direct.plan.steps[*index].action, PlanAction::Write(_)))
    }

    /// Returns whether the heir's peer must die before the heir takes over.
    pub(super) const fn needs_death(self) -> bool {
        !matches!(self, Self::ClientsLost { .. })
    }

    /// Returns whether a commit is waiting that can complete only once the heir is outdated.
    pub(super) fn must_outdate_heir(self, direct: &DirectEngine<'_>) -> bool {
        matches!(self, Self::Failover { from } if direct.has_open_barrier(from.other()))
    }

    /// Returns the node that must be able to take over now.
    pub(super) fn heir(self, direct: &DirectEngine<'_>) -> Option<HostId> {
        let machine = |host: HostId| &direct.machines[host.index()];
        match self {
            Self::ClientsLost { primary } => Some(primary.other()),
            Self::MembersChange { secondary } => (!direct.roster.agrees()).then_some(secondary),
            Self::Switchover { from } | Self::Failover { from } => {
                (machine(from.other()).os.app == ApplicationState::Starting).then_some(from)
            }
            Self::IdlePowerCut { secondary, at, next_tag } => (!machine(secondary).powered
                && direct.oracle().ledger().next_tag() == next_tag
                && direct.now < at + REBOOT_MAX)
                .then_some(secondary),
        }
    }
}
