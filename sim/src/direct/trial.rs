//! Checks the property `verdict-holds`. The verdict is the cluster's own statement of whether a
//! module would survive a failure.
//!
//! If the verdict is "protected", a *trial* copies the whole simulation, drops the rest of the plan
//! from the copy, and cuts the power of one machine. In the copy, the service must continue with
//! every acknowledged write. The trial does not affect the original run.
//!
//! A trial runs at these moments:
//!
//! - when a mirror's verdict has just become "protected";
//! - just before a step, if an earlier fault is still active;
//! - at the end of the run.
//!
//! Trials are skipped while there is a fault that no node can know about. Such a fault is either
//! too recent to have been detected, or latent, like a script that will fail when it next runs.

use std::time::Duration;

use havre_core::{
    event::{Event, EventKind, ModuleAction},
    status::Impediment,
    verdict::{NodeStatement, Protection, Verdict, VerdictCause},
};

use super::{DirectEngine, MODULE, event::SimulatedEvent};
use crate::{
    conditions::ScenarioMachines,
    disk::DiskFaults,
    expect::{Condition, Property},
    fact::Fact,
    net::HostId,
    oracle::ObservedCluster,
    plan::{DiskStep, PlanAction, RunPlan},
    run::RunOptions,
    time::SimTime,
};

/// The maximum number of trials of each kind in one run. Trials after a change of the verdict and
/// trials during faults are counted separately.
const TRIALS_MAX: u32 = 3;
/// In a cluster of up to this many daemons, a trial kills every machine, each in a separate copy of
/// the simulation. In a larger farm, a trial kills only one machine, chosen at random.
const VICTIMS_MAX: usize = 3;
/// After this long, a node has certainly detected the loss of its witness. Detection takes 13 s.
/// Source: core/src/quorum/monitor.rs.
const WITNESS_NOTICED: Duration = Duration::from_secs(15);
/// The time allowed for a failover, in addition to timeouts and scripts.
const TAKEOVER_MAX: Duration = Duration::from_secs(30);
const CHECK_PERIOD: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy)]
pub(super) struct VerdictTrials {
    /// The last time at which a fault began or ended.
    disturbed: SimTime,
    /// When to check next whether the verdict has changed.
    check_at: Option<SimTime>,
    was_protected: bool,
    after_changes: u32,
    under_faults: u32,
}

impl VerdictTrials {
    /// Returns `None` if the plan does not check verdicts. Also returns `None` if the plan silently
    /// corrupts a node's data, because the node cannot detect that.
    pub(super) fn of(plan: &RunPlan) -> Option<Self> {
        let mut actions = plan.steps.iter().map(|step| &step.action);
        let rots =
            actions.any(|step| matches!(step, PlanAction::Disk { fault: DiskStep::Rot, .. }));
        (plan.expect.judged().contains(&Property::VerdictHolds) && !rots).then_some(Self {
            disturbed: SimTime::ZERO,
            check_at: None,
            was_protected: false,
            // For a farm, start this count at its limit, so that no trial follows a change of the
            // verdict. Computing a large farm's verdict after each change would be too slow.
            after_changes: if plan.setup.farm.is_some() { TRIALS_MAX } else { 0 },
            under_faults: 0,
        })
    }

    pub(super) fn observe(&mut self, now: SimTime, fact: &Fact) {
        match fact {
            Fact::PoweredOff(..) | Fact::Crashed(_) => self.disturbed = now,
            Fact::Event(_, event) => {
                let changed = matches!(
                    event.kind,
                    EventKind::StateChanged { .. } | EventKind::RemoteChanged { .. }
                );
                self.check_at = changed.then_some(now).or(self.check_at);
            }
            _ => {}
        }
    }
}

/// Returns whether the event comes from the plan or from the simulated administrator.
fn is_planned(event: &SimulatedEvent) -> bool {
    use SimulatedEvent as Event;
    matches!(
        event,
        Event::Step(_)
            | Event::Undo(..)
            | Event::Check(_)
            | Event::PowerFails { .. }
            | Event::PowerReturns(_)
            | Event::DaemonStarts(_)
            | Event::Resume { .. }
            | Event::StartIfStopped(_)
            | Event::ChooseIfDiverged
            | Event::End
    )
}

impl DirectEngine<'_> {
    /// Runs a trial if one is due. Call this between two events.
    pub(super) fn try_verdict(&mut self) {
        let Some(mut trials) = self.trials else { return };
        let is_check_due = trials.check_at.take_if(|at| *at <= self.now).is_some();
        if is_check_due && trials.after_changes < TRIALS_MAX {
            let verdict = self.verdict_of(&self.members());
            // The verdict will change when the witness replies. No event reports that reply, so
            // poll the verdict.
            if matches!(verdict.cause, VerdictCause::WitnessBehind { .. }) {
                trials.check_at = Some(self.now + CHECK_PERIOD);
            }
            let protected = verdict.protection == Protection::Protected;
            let has_guest = |host: &&HostId| self.machines[host.index()].os.has_guest;
            let guests = self.members().iter().filter(has_guest).count();
            if protected && guests > 1 && self.plan.setup.farm.is_none() {
                let text = "called protected, but a guest would still run on the former primary";
                self.violated(Property::VerdictHolds, text.to_owned());
            }
            if protected && !trials.was_protected && self.is_fair(trials) {
                trials.after_changes += 1;
                self.try_power_cuts();
            }
            trials.was_protected = protected;
        }
        if let Some((at, _)) = self.queue.peek().filter(|(_, next)| self.disturbs(next)) {
            let due = trials.under_faults < TRIALS_MAX && !self.is_fully_up();
            if due && self.is_fair(trials) && self.is_called_protected() {
                trials.under_faults += 1;
                self.try_power_cuts();
            }
            trials.disturbed = at;
        }
        self.trials = Some(trials);
    }

    pub(super) fn try_last_verdict(&mut self) {
        let Some(trials) = self.trials.filter(|trials| self.is_fair(*trials)) else { return };
        if self.is_called_protected() {
            self.try_power_cuts();
        }
        // Also check that a healed pair is reported as protected. Otherwise a verdict that never
        // says "protected" would pass every trial.
        let healed = self.control.settled
            && self.is_fully_up()
            && self.now > trials.disturbed + WITNESS_NOTICED;
        let limiting = self.verdict_of(&self.members()).dependency;
        let verdict = self.verdict_on(limiting.as_deref(), &self.members());
        let deserved = healed && self.plan.setup.failover && self.holds(Condition::InSync);
        // After a failed start or stop, the verdict is right not to say "protected". This lasts
        // until the script has succeeded on that node.
        let failed = matches!(
            verdict.cause,
            VerdictCause::StartFailed { .. }
                | VerdictCause::Impeded {
                    impediment: Impediment::TakeoverFailed { .. } | Impediment::StopFailed,
                    ..
                }
        );
        // If the release of a lease was lost, the witness lags until that lease has expired.
        // Likewise, the first probe of a start takes a moment.
        let is_early = matches!(
            verdict.cause,
            VerdictCause::WitnessBehind { .. } | VerdictCause::Changing { .. }
        ) && self.steady_for() < Some(self.plan.setup.timeout * 2);
        if deserved && !failed && !is_early && verdict.protection != Protection::Protected {
            let text = format!("a healed pair is not called protected: {:?}", verdict.cause);
            self.violated(Property::VerdictHolds, text);
        }
    }

    /// Postpones trials if the event is a switchover, which Havre may have decided itself.
    pub(super) fn note_switchover(&mut self, event: &Event) {
        if let EventKind::ActionCalled { action: ModuleAction::Swap, .. } = event.kind
            && let Some(trials) = &mut self.trials
        {
            trials.disturbed = self.now;
        }
    }

    pub(super) fn disturbs(&self, event: &SimulatedEvent) -> bool {
        use PlanAction::{End, Expect, Hold, Load, Settled};
        match event {
            SimulatedEvent::Step(index) => !matches!(
                self.plan.steps[*index].action,
                Expect { .. } | Hold { .. } | Load(_) | Settled | End
            ),
            SimulatedEvent::Undo(..) | SimulatedEvent::Resume { .. } => true,
            _ => false,
        }
    }

    /// Returns the verdict that a console would compute if it could reach exactly these nodes.
    pub(super) fn verdict_of(&self, hosts: &[HostId]) -> Verdict {
        self.verdict_on(None, hosts)
    }

    /// The same for the module with this name, or else for the first module.
    fn verdict_on(&self, name: Option<&str>, hosts: &[HostId]) -> Verdict {
        let machines = hosts.iter().map(|host| &self.machines[host.index()]);
        let statuses = machines.filter(|machine| machine.is_live()).filter_map(|machine| {
            let at = machine.clock.local(self.now);
            Some((machine.node()?.node.status(at), at))
        });
        let statuses: Vec<_> = statuses.collect();
        let statements = statuses.iter().map(|(status, at)| NodeStatement {
            status,
            at: *at,
            age: Duration::ZERO,
        });
        let module =
            statuses.iter().flat_map(|(status, _)| &status.modules).find(|it| it.module == MODULE);
        let name = name.or(module.map(|it| &*it.name)).unwrap_or_default();
        Verdict::of(name, &statements.collect::<Vec<_>>())
    }

    pub(super) fn is_called_protected(&self) -> bool {
        self.verdict_of(&self.members()).protection == Protection::Protected
    }

    /// Returns whether the verdict is "protected", and no fault is present, recent or latent.
    pub(super) fn is_calmly_protected(&self) -> bool {
        self.trials.is_some_and(|it| self.is_fair(it) && self.now >= it.disturbed + WITNESS_NOTICED)
            && self.plan.setup.weather.loss_ppm == 0
            && self.is_fully_up()
            && self.is_called_protected()
    }

    /// Returns for how long the primary has been in its state.
    pub(super) fn steady_for(&self) -> Option<Duration> {
        let primary = self.primary()?;
        Some(
            self.machines[primary.index()].clock.local(self.now).since(self.module(primary)?.since),
        )
    }

    fn every_link(&self, test: impl Fn(u8, HostId, HostId) -> bool) -> bool {
        let hosts = self.plan.setup.everybody();
        let on = |net| hosts.iter().all(|from| hosts.iter().all(|to| test(net, *from, *to)));
        (0..self.plan.setup.nets).all(on)
    }

    /// Returns whether every daemon is running at its address and no link is cut.
    fn is_fully_up(&self) -> bool {
        let runs = |host: HostId| self.daemon_runs(host) && self.is_live(host);
        self.members().into_iter().all(runs)
            && !self.roster.has_stray_member()
            && self.every_link(|net, from, to| self.net.is_open(net, from, to))
    }

    /// Returns whether a trial is fair, that is, whether the nodes could have detected every
    /// current fault.
    fn is_fair(&self, trials: VerdictTrials) -> bool {
        let setup = &self.plan.setup;
        let noticed = if self.is_fully_up() { Duration::ZERO } else { WITNESS_NOTICED };
        let daemons = setup.daemons();
        // No daemon monitors the links to the router or the client, so a cut there makes the trial
        // unfair.
        let watched = |host| daemons.contains(&host);
        let sound_link = |net, from, to| {
            self.net.weather(net, from, to) == setup.weather
                && (self.net.is_open(net, from, to) || watched(from) && watched(to))
        };
        self.now >= trials.disturbed + noticed + setup.timeout * 2
            && self.oracle().violations().is_empty()
            && self.control.power_cut_in_write.iter().all(Option::is_none)
            && self.every_link(sound_link)
            && self.machines.iter().all(|machine| {
                machine.lag_us == 0
                    && machine.disk.faults == DiskFaults::default()
                    && machine.os.faults.iter().all(|(.., times)| *times == 0)
                    && machine.os.subjects.all_work()
            })
    }

    fn try_power_cuts(&mut self) {
        let mut victims = self.members();
        let first = self.hash % victims.len() as u64;
        victims.rotate_left(first as usize);
        if victims.len() > VICTIMS_MAX {
            victims.truncate(1);
        }
        for victim in victims {
            if let Err(harm) = self.copy_without_plan().survives(victim) {
                let text =
                    format!("called protected ({}), but if {victim} dies", self.cluster_status());
                return self.violated(Property::VerdictHolds, format!("{text}, {harm}"));
            }
        }
    }

    pub(super) fn copy_without_plan(&self) -> Self {
        let mut queue = self.queue.clone();
        queue.retain(|event| !is_planned(event));
        Self {
            options: RunOptions::default(),
            queue,
            machines: self.machines.clone(),
            roster: self.roster.clone(),
            net: self.net.clone(),
            streams: self.streams.clone(),
            oracle: Some(Box::new(self.oracle().with_ledger_only())),
            client: self.client.clone(),
            farm: self.farm.clone(),
            control: super::PlanProgress::new(self.plan),
            timeline: Vec::new(),
            ended: false,
            checkers: self.checkers.clone(),
            hosting: None,
            trials: None,
            timely: None,
            extension: None,
            ..*self
        }
    }

    fn survives(mut self, victim: HostId) -> anyhow::Result<()> {
        let setup = &self.plan.setup;
        // Ignore blocks that are already wrong. Without a witness, an earlier split brain may have
        // lost writes.
        let intact: Vec<_> = (0..setup.load.blocks).filter(|b| self.loss(*b).is_none()).collect();
        self.power_fails(victim);
        let noticed = self.now + setup.timeout;
        let scripts = Duration::from_micros(setup.script_us.1) * 8;
        let limit = noticed + setup.timeout * 4 + scripts + TAKEOVER_MAX;
        self.advance(noticed);
        while !self.has_served_since(noticed) {
            if self.now > limit {
                anyhow::bail!("no node serves: {}", self.cluster_status());
            }
            self.advance(self.now + CHECK_PERIOD);
        }
        intact
            .into_iter()
            .find_map(|block| self.loss(block))
            .map_or(Ok(()), |wrong| Err(wrong.into()))
    }

    fn has_served_since(&self, moment: SimTime) -> bool {
        if self.plan.setup.farm.is_some() {
            return self.holds(Condition::SharesWhole);
        }
        let setup = &self.plan.setup;
        let idle = !self.client.on || !setup.replicated || setup.load.every.is_zero();
        let acknowledged = self.oracle().ledger().last_ack().is_some_and(|(at, _)| at >= moment);
        self.holds(Condition::PrimaryServes) && (idle || acknowledged)
    }

    /// Returns how a block on a mirror's primary differs from the acknowledged writes, or `None` if
    /// the block is correct.
    pub(super) fn loss(&self, block: u64) -> Option<crate::ledger::WrongContent> {
        let primary = self.primary().filter(|_| self.plan.setup.farm.is_none())?;
        self.oracle().ledger().judge(block, &self.content(primary, block))
    }
}
