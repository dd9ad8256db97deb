//! Runs the steps of a plan: schedules each step, performs its action, and counts its *hits*.
//!
//! A hit is an effect that a step really had, such as a message dropped by a cut link. A fault
//! without hits has tested nothing.

use crate::{
    chance::{Chance, DrawPurpose},
    conditions::ScenarioMachines,
    direct::{
        DirectEngine,
        clock::Clock,
        event::{MachineInput, SimulatedEvent},
        machine::Daemon,
    },
    disk::DiskFaults,
    fact::Fact,
    net::{HostId, NETS_MAX},
    plan::{DiskStep, PlanAction, RunPlan, Selector, Trigger, When},
    time::{SimTime, micros},
};

mod administrator;
mod commands;
mod expectations;
mod hits;

use hits::{DirectedLink, StepHits};

/// A step has changed a clock if the clock then shows another time after this long.
const CLOCK_PROBE: std::time::Duration = std::time::Duration::from_secs(1);

/// The progress of a run through its plan.
#[derive(Debug, Clone)]
pub(super) struct PlanProgress {
    /// The step that is waiting for an event. The tuple holds the step's index, its trigger, and
    /// how often that trigger has occurred so far.
    armed: Option<(usize, Trigger, u64)>,
    /// The hits of each step so far, or `None` if the step has not fired.
    probes: Vec<Option<StepHits>>,
    /// The time at which each step fired. `expect` and `hold` steps measure their duration from it.
    since: Vec<SimTime>,
    commands: commands::StepCommands,
    /// For each host, the index of a pending step that will cut the power during the host's next
    /// disk operation.
    pub(super) power_cut_in_write: Vec<Option<usize>>,
    /// The number of inputs that were delayed on slowed machines.
    pub(super) slowed: u64,
    /// For each host, whether its node refused the last command.
    pub(super) refused: Vec<bool>,
    /// For each host, whether the last write that a step requested has succeeded. The entry is
    /// `None` until the write completes.
    pub(super) wrote: Vec<Option<bool>>,
    /// For each host, the number of times that the application was started.
    pub(super) app_starts: Vec<u32>,
    /// The same for each further module, over both nodes.
    pub(super) further_starts: std::collections::BTreeMap<havre_core::ids::ModuleId, u64>,
    /// Whether the cluster has had time to recover from all faults. The last step of a plan sets
    /// this field, which enables the checks of the final state.
    pub(super) settled: bool,
    /// Whether the `calm` step has ended all faults. Afterwards, a randomly generated plan skips
    /// any fault that is still waiting for its event.
    calmed: bool,
    /// How many times in a row the simulated administrator has found that no node can serve.
    pub(super) stuck: u32,
}

impl PlanProgress {
    pub(super) fn new(plan: &RunPlan) -> Self {
        let hosts = plan.setup.everybody().len();
        Self {
            armed: None,
            probes: vec![None; plan.steps.len()],
            since: vec![SimTime::ZERO; plan.steps.len()],
            power_cut_in_write: vec![None; hosts],
            slowed: 0,
            commands: Default::default(),
            refused: vec![false; hosts],
            wrote: vec![None; hosts],
            app_starts: vec![0; hosts],
            settled: false,
            calmed: false,
            stuck: 0,
            further_starts: Default::default(),
        }
    }
}

impl DirectEngine<'_> {
    /// Schedules the steps whose time is known.
    pub(super) fn begin_steps(&mut self) {
        for (index, step) in self.plan.steps.iter().enumerate() {
            if let When::At(at) = step.when {
                self.at(at, SimulatedEvent::Step(index));
            }
        }
        if !self.plan.steps.is_empty() {
            self.prepare_step(0);
        }
    }

    /// Arms a step when the previous step has finished. From now on, the step waits for its delay
    /// to pass or for its event to occur.
    fn prepare_step(&mut self, index: usize) {
        match self.plan.steps.get(index).map(|step| &step.when) {
            Some(When::After(span)) => self.at(self.now + *span, SimulatedEvent::Step(index)),
            Some(When::Event { trigger, .. }) => self.control.armed = Some((index, *trigger, 0)),
            Some(When::At(_)) | None => {}
        }
    }

    /// Schedules the armed step if `fact` is the event that the step is waiting for.
    pub(super) fn triggered(&mut self, fact: &Fact) {
        if let Fact::AppRuns(host) = fact {
            self.control.app_starts[host.index()] += 1;
        }
        let Some((index, trigger, seen)) = self.control.armed else { return };
        if fact.trigger() != Some(trigger) {
            return;
        }
        let When::Event { nth, delay, .. } = self.plan.steps[index].when else { return };
        let seen = seen + 1;
        self.control.armed = (seen < nth).then_some((index, trigger, seen));
        if seen == nth {
            self.at(self.now + delay, SimulatedEvent::Step(index));
        }
    }

    /// Performs a step and records its hits.
    pub(super) fn perform_step(&mut self, index: usize) {
        let plan = self.plan;
        let step = &plan.steps[index];
        let late = self.control.calmed && matches!(step.when, When::Event { .. });
        if late && !plan.every_fault_must_hit {
            // Skip this fault of a fuzzed plan, because its event came after the `calm` step.
            return;
        }
        let text = crate::scenario::step_text(step);
        self.fact(Fact::Step { index, text });
        self.control.since[index] = self.now;
        let step_hits = match &step.action {
            PlanAction::Expect { .. } | PlanAction::Hold { .. } => {
                self.control.probes[index] = Some(StepHits::Open);
                return self.check_step(index);
            }
            PlanAction::End => {
                self.ended = true;
                StepHits::Fixed(1)
            }
            action => {
                // Arm the next step first, because its event may happen during the current step.
                self.prepare_step(index + 1);
                let step_hits = self.strike(index, action);
                self.control.probes[index] = Some(step_hits);
                return;
            }
        };
        self.control.probes[index] = Some(step_hits);
    }

    /// Performs an action immediately, outside the plan. The action must not have a duration.
    pub(super) fn act_now(&mut self, action: &PlanAction) {
        self.strike(usize::MAX, action);
    }

    fn strike(&mut self, index: usize, action: &PlanAction) -> StepHits {
        self.note_disconnections();
        let hits = self.act(index, action);
        self.note_disconnections();
        hits
    }

    fn act(&mut self, index: usize, action: &PlanAction) -> StepHits {
        match action {
            PlanAction::Cut { from, to, both, net } => {
                let links = self.links(*from, *to, *both, *net);
                return self.cut(links);
            }
            PlanAction::Heal { from, to, both } => {
                for (net, from, to) in self.links(*from, *to, *both, None) {
                    self.net.set_cut(net, from, to, false);
                }
            }
            PlanAction::HealAll => self.net.heal_all(),
            PlanAction::Isolate(who) => {
                return self.cut(self.links(*who, Selector::All, true, None));
            }
            // The streams of the turmoil engine do not know the sizes of real blocks.
            PlanAction::Weather { weather, .. }
                if weather.bits_per_second.is_some() && self.hosting.is_some() =>
            {
                return StepHits::Fixed(0);
            }
            PlanAction::Weather { from, to, both, weather, net, span } => {
                let links = self.links(*from, *to, *both, *net);
                for (net, from, to) in &links {
                    self.net.set_weather(*net, *from, *to, *weather);
                }
                self.undo_later(index, HostId::A, *span);
                return StepHits::sent(self, links);
            }
            PlanAction::Load(on) => self.client.on = *on,
            PlanAction::Calm => self.calm(),
            PlanAction::Settled => self.control.settled = true,
            action => return self.act_on_machines(index, action),
        }
        StepHits::Fixed(1)
    }

    fn act_on_machines(&mut self, index: usize, action: &PlanAction) -> StepHits {
        match action {
            PlanAction::PowerCut { .. }
            | PlanAction::PowerOn(_)
            | PlanAction::Crash { .. }
            | PlanAction::Pause { .. }
            | PlanAction::Resume(_) => self.act_on_power(index, action),
            PlanAction::Configuration { who, other } => {
                let hosts = self.machines_of(*who);
                hosts.iter().for_each(|host| self.machines[host.index()].is_outsider = *other);
                if *other { StepHits::configurations(self, hosts) } else { StepHits::Fixed(1) }
            }
            PlanAction::Slow { who, lag, span } => {
                self.each(*who, |direct, host| {
                    direct.machines[host.index()].lag_us = micros(*lag);
                    direct.undo_later(index, host, *span);
                });
                StepHits::Slowed(self.control.slowed)
            }
            PlanAction::Drift { who, ppm } => {
                self.set_clocks(*who, |it, now| it.set_rate(now, *ppm))
            }
            PlanAction::Clock { who, change } => {
                self.set_clocks(*who, |it, now| it.change(now, *change))
            }
            PlanAction::Disk { who, fault, span } => self.disk_step(index, *who, fault, *span),
            PlanAction::Script { who, kind, fault, times } => {
                let hosts = self.machines_of(*who);
                for host in &hosts {
                    self.machines[host.index()].os.faults.push((*kind, *fault, *times));
                }
                StepHits::scripts(self, hosts)
            }
            PlanAction::Command { who, command } => {
                self.send_commands(index, *who, |direct, host| {
                    direct.works(host, MachineInput::Command(*command))
                })
            }
            PlanAction::FurtherCommand { who, module, command } => {
                self.send_commands(index, *who, |direct, host| {
                    direct.works(host, MachineInput::FurtherCommand(*module, *command));
                })
            }
            PlanAction::Reinstall(who) => self.send_commands(index, *who, |direct, host| {
                direct.works(host, MachineInput::Reinstall)
            }),
            PlanAction::Clone { who, has_taken_name, span } => {
                self.each_hit(*who, |direct, at| direct.clone_machine(at, *has_taken_name, *span))
            }
            PlanAction::CommandBy { who, command } => {
                self.send_commands(index, *who, |direct, host| {
                    direct.works(host, MachineInput::CommandBy(*command))
                })
            }
            PlanAction::Check { who, what, to } => {
                self.each_hit(*who, |direct, host| direct.subject_changes(host, what, *to))
            }
            PlanAction::Ask { who, what } => {
                self.send_commands(index, *who, |direct, host| direct.ask_about_checks(host, what))
            }
            PlanAction::Members { who, step, also_removed } => {
                self.request_change(index, *who, *step, *also_removed)
            }
            PlanAction::Write(who) => self.each_hit(*who, |direct, host| {
                direct.write_without_client(host);
                direct.machines[host.index()].powered
            }),
            _ => StepHits::Fixed(1),
        }
    }

    fn act_on_power(&mut self, index: usize, action: &PlanAction) -> StepHits {
        match action {
            PlanAction::PowerCut { who, in_write: true, .. } => {
                self.each(*who, |direct, host| {
                    direct.control.power_cut_in_write[host.index()] = Some(index);
                });
                StepHits::Fixed(0)
            }
            PlanAction::PowerCut { who, back_after, .. } => self.each_hit(*who, |direct, host| {
                let hit = direct.power_fails(host);
                if let Some(span) = back_after {
                    direct.at(direct.now + *span, SimulatedEvent::PowerReturns(host));
                }
                hit
            }),
            PlanAction::PowerOn(who) => self.each_hit(*who, |direct, host| {
                let off = direct.power_returns(host);
                let dead = !off && matches!(direct.machines[host.index()].daemon, Daemon::Off);
                if dead {
                    direct.at(direct.now, SimulatedEvent::DaemonStarts(host));
                }
                off || dead
            }),
            PlanAction::Crash { who, back_after } => self.each_hit(*who, |direct, host| {
                let hit = direct.crash(host);
                if let Some(span) = back_after {
                    direct.at(direct.now + *span, SimulatedEvent::DaemonStarts(host));
                }
                hit
            }),
            PlanAction::Pause { who, span } => self.each_hit(*who, |direct, host| {
                let pause = direct.pause(host);
                if let (Some(pause), Some(span)) = (pause, span) {
                    direct.at(direct.now + *span, SimulatedEvent::Resume { host, pause });
                }
                pause.is_some() && span.is_none_or(|span| !span.is_zero())
            }),
            PlanAction::Resume(who) => self.each_hit(*who, |direct, host| {
                let paused = direct.machines[host.index()].paused;
                direct.resume(host, None);
                paused
            }),
            _ => StepHits::Fixed(0),
        }
    }

    fn set_clocks(&mut self, who: Selector, set: impl Fn(&mut Clock, SimTime)) -> StepHits {
        self.each_hit(who, |direct, host| {
            let (machine, later) = (&mut direct.machines[host.index()], direct.now + CLOCK_PROBE);
            let before = machine.clock.local(later);
            set(&mut machine.clock, direct.now);
            let is_hit = machine.powered && machine.clock.local(later) != before;
            // The change moves every deadline, so reschedule the timers.
            direct.works(host, MachineInput::Wake);
            direct.works(host, MachineInput::WakeVolume);
            is_hit
        })
    }

    /// Applies `act` to each selected machine, and counts one hit per machine.
    fn each(&mut self, who: Selector, mut act: impl FnMut(&mut Self, HostId)) -> StepHits {
        self.each_hit(who, |direct, host| {
            act(direct, host);
            true
        })
    }

    /// Applies `act` to each selected machine, and counts a hit each time `act` returns `true`.
    fn each_hit(
        &mut self,
        who: Selector,
        mut act: impl FnMut(&mut Self, HostId) -> bool,
    ) -> StepHits {
        let hosts = self.machines_of(who).into_iter();
        StepHits::Fixed(hosts.map(|host| u64::from(act(self, host))).sum())
    }

    fn disk_step(
        &mut self,
        index: usize,
        who: Selector,
        fault: &DiskStep,
        span: Option<std::time::Duration>,
    ) -> StepHits {
        let (hosts, mut done) = (self.machines_of(who), 0);
        for host in &hosts {
            let machine = &mut self.machines[host.index()];
            match fault {
                DiskStep::Faults(faults) => {
                    let is_unchanged = machine.disk.faults == *faults;
                    self.set_disk_faults(*host, *faults);
                    self.undo_later(index, *host, span);
                    if is_unchanged {
                        continue;
                    }
                }
                DiskStep::Rot => self.rot(*host),
                DiskStep::BackUp => machine.disk.back_up(self.now),
                DiskStep::Snapshot => machine.disk.take_snapshot(),
                // The remaining steps work only while the host is off.
                _ if machine.powered => continue,
                DiskStep::Replace => machine.disk.replace(),
                DiskStep::Empty => machine.disk.put_back(false),
                DiskStep::PutBack => machine.disk.put_back(true),
                DiskStep::Revert => machine.disk.revert(),
            }
            done += 1;
        }
        match fault {
            DiskStep::Faults(faults) if *faults != DiskFaults::default() => {
                StepHits::disks(self, hosts, false)
            }
            DiskStep::Rot => StepHits::disks(self, hosts, true),
            _ => StepHits::Fixed(done),
        }
    }

    /// Corrupts one block on `host`. It chooses a block that is intact on the other node.
    fn rot(&mut self, host: HostId) {
        use crate::oracle::ObservedCluster;
        let chance = Chance::new(self.seed, DrawPurpose::Fault, self.events);
        let blocks = self.plan.setup.load.blocks;
        let first = chance.below(0, blocks);
        let peer = self.roster.peer_of(host).unwrap_or(host);
        let good = (0..blocks)
            .map(|n| (first + n) % blocks)
            .find(|block| self.content(host, *block) == self.content(peer, *block));
        if let Some(block) = good {
            self.machines[host.index()].disk.rot(block, chance.bits(1));
        }
    }

    fn cut(&mut self, links: Vec<DirectedLink>) -> StepHits {
        for (net, from, to) in &links {
            self.net.set_cut(*net, *from, *to, true);
        }
        StepHits::cut(self, links)
    }

    /// Returns the links between two groups of hosts, on the network `only` or on all networks.
    fn links(
        &self,
        from: Selector,
        to: Selector,
        both: bool,
        only: Option<u8>,
    ) -> Vec<DirectedLink> {
        let pairs = self.pairs(from, to, both);
        let nets = (0..NETS_MAX as u8).filter(|net| only.is_none_or(|only| only == *net));
        nets.flat_map(|net| pairs.iter().map(move |(from, to)| (net, *from, *to))).collect()
    }

    fn machines_of(&self, who: Selector) -> Vec<HostId> {
        let daemons = self.plan.setup.daemons();
        self.hosts(who, &[]).into_iter().filter(|host| daemons.contains(host)).collect()
    }

    fn undo_later(&mut self, index: usize, host: HostId, span: Option<std::time::Duration>) {
        if let Some(span) = span {
            self.at(self.now + span, SimulatedEvent::Undo(index, host));
        }
    }

    /// Undoes a step whose duration has elapsed.
    pub(super) fn undo_step(&mut self, index: usize, host: HostId) {
        self.note_disconnections();
        match &self.plan.steps[index].action {
            PlanAction::Slow { .. } => self.machines[host.index()].lag_us = 0,
            PlanAction::Disk { .. } => self.set_disk_faults(host, DiskFaults::default()),
            // Use the recorded links, because the selectors may match other hosts by now.
            PlanAction::Weather { .. } => {
                if let Some(StepHits::Sent(links, _)) = &self.control.probes[index] {
                    for (net, from, to) in links {
                        self.net.set_weather(*net, *from, *to, self.plan.setup.weather);
                    }
                }
            }
            _ => {}
        }
        self.note_disconnections();
    }

    /// Ends every fault: heals the networks, resumes or boots the machines, repairs the disks, and
    /// starts the modules.
    fn calm(&mut self) {
        self.end_faults();
        // Whoever changes the members sees the change through.
        if self.plan.setup.unattended && self.roster.is_fixed() {
            return;
        }
        // Give the machines time to boot, and then restart each module that an administrator
        // stopped.
        for host in self.plan.setup.nodes() {
            self.at(self.now.plus_micros(3_000_000), SimulatedEvent::StartIfStopped(host));
        }
        self.at(self.now.plus_micros(3_000_000), SimulatedEvent::ChooseIfDiverged);
    }

    pub(super) fn end_weather(&mut self) {
        let weather = self.plan.setup.weather;
        let everybody = self.plan.setup.everybody();
        for from in &everybody {
            for to in &everybody {
                for net in 0..NETS_MAX as u8 {
                    self.net.set_weather(net, *from, *to, weather);
                }
            }
        }
    }

    pub(super) fn end_faults(&mut self) {
        self.net.heal_all();
        self.end_weather();
        self.roster.restore_addresses();
        self.control.power_cut_in_write.fill(None);
        self.control.calmed = true;
        for host in self.plan.setup.daemons() {
            self.resume(host, None);
            let machine = &mut self.machines[host.index()];
            if std::mem::take(&mut machine.is_outsider) || machine.may_run_outsider_config {
                self.power_fails(host);
            }
            let machine = &mut self.machines[host.index()];
            machine.lag_us = 0;
            machine.os.faults.clear();
            self.set_disk_faults(host, DiskFaults::default());
            self.repair(host, |_| true);
            let machine = &mut self.machines[host.index()];
            // Let hung scripts finish soon.
            let hung: Vec<_> = machine.os.scripts.iter().map(|script| script.op).collect();
            for op in hung {
                self.later(host, 500_000, MachineInput::ScriptEnds { op });
            }
            if !self.power_returns(host) {
                self.daemon_starts(host);
            }
        }
        self.fact(Fact::Calm);
    }

    /// Called when the disk accepts an operation, which will complete at the time `ready`. If a
    /// step has requested a power cut during a write, schedules the cut for a random time before
    /// `ready`.
    pub(super) fn disk_used(&mut self, host: HostId, ready: SimTime) {
        let Some(step) = self.control.power_cut_in_write[host.index()].take() else { return };
        let machine = &self.machines[host.index()];
        let span = micros(ready - self.now);
        let chance = Chance::new(self.seed, DrawPurpose::Fault, u64::from(host.0));
        let after = chance.below(machine.disk.submitted(), span.max(1));
        let run = machine.run;
        self.at(self.now.plus_micros(after), SimulatedEvent::PowerFails { host, run, step });
    }

    /// Cuts the power during a disk operation.
    pub(super) fn power_fails_in_write(&mut self, host: HostId, run: u32, step: usize) {
        if self.machines[host.index()].run != run || !self.power_fails(host) {
            return;
        }
        if let Some(StepHits::Fixed(hits)) = &mut self.control.probes[step] {
            *hits += 1;
        }
        if let PlanAction::PowerCut { back_after: Some(span), .. } = self.plan.steps[step].action {
            self.at(self.now + span, SimulatedEvent::PowerReturns(host));
        }
    }

    /// Returns the indices of the steps that had no hits or never fired.
    pub(super) fn idle_steps(&self) -> Vec<usize> {
        let idle =
            |step_hits: &Option<StepHits>| step_hits.as_ref().is_none_or(|p| p.hits(self) == 0);
        self.control
            .probes
            .iter()
            .enumerate()
            .filter(|(_, step_hits)| idle(step_hits))
            .map(|(index, _)| index)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{run::RunOptions, scenario::Scenario};

    #[test]
    fn the_weather_of_a_link_ends_although_the_roles_have_changed() {
        let source = "format = 1\nname = \"x\"\ntimeline = [\n\
             { at = \"10s\", weather = \"primary | r\", loss = 1.0, for = \"10s\" },\n\
             { at = \"12s\", order = \"a\", do = \"swap\" },\n\
             { at = \"25s\", end = true },\n]\n";
        let plan = Scenario::parse("x.toml", source).expect("it is right").plan;
        let mut direct = DirectEngine::new(&plan, 1, RunOptions::default());
        direct.begin();
        while !direct.ended && direct.step() {}
        assert_eq!(direct.hosts(Selector::Primary, &[]), [HostId::B]);
        assert_eq!(direct.net.weather(0, HostId::A, HostId::R), plan.setup.weather);
    }
}
