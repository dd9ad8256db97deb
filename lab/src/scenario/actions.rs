//! Performs the steps of a plan on real machines, and counts the *hits* of each step: the machines,
//! frames or scripts that the step affected.

use std::{fs, io::Write, time::Duration};

use anyhow::Result;
use havre_core::effect::ModuleCommand;
use havre_runtime::api::client::ClientError;
use havre_sim::{
    conditions::ScenarioMachines,
    disk::PowerCutResult,
    fact::Fact,
    net::{HostId, LinkConditions},
    plan::{PlanAction, ScriptFault, ScriptKind, Selector},
};

use super::{ScenarioRun, checks::TARGET};
use crate::machines::firewall::{FrameCounts, LinkFaults, MachineLink};

/// The interval between two checks of whether a module has stopped.
const STOPPED_POLL: Duration = Duration::from_millis(500);

/// An action that is scheduled for a given time.
#[derive(Debug, Clone)]
pub(super) enum DueAction {
    /// Perform the step with this index.
    Step(usize),
    /// Restore the power of a machine, or restart its dead daemon.
    Return(HostId),
    /// Restart a dead daemon, if its machine has power.
    StartDaemon(HostId),
    /// Resume a frozen machine. If the machine is frozen again first, this action is cancelled.
    Thaw(HostId),
    /// End the extra packet loss on these links.
    Lossless(Vec<MachineLink>),
    /// Start the module if it is stopped, as an administrator would.
    StartIfStopped(HostId),
}

/// How to count the hits of a step. A step without hits has tested nothing.
#[derive(Debug, Clone)]
pub(super) enum HitCounter {
    /// The hits were counted when the step was performed.
    Fixed(u64),
    /// Count the frames dropped on these links, minus the count before the step.
    Dropped(Vec<MachineLink>, u64),
    /// Count the frames seen on these links, minus the count before the step.
    Seen(Vec<MachineLink>, u64),
    /// Count the scripts that hung or failed on request on these hosts, minus the count before the
    /// step.
    Scripts(Vec<HostId>, u64),
}

/// Returns why the laboratory cannot perform `action`, or `None` if it can.
pub(super) fn obstacle(action: &PlanAction) -> Option<&'static str> {
    let only_loses = |weather: &LinkConditions| {
        *weather == LinkConditions { loss_ppm: weather.loss_ppm, ..LinkConditions::default() }
    };
    Some(match action {
        PlanAction::PowerCut { in_write: true, .. } => {
            "the power cut cannot be timed to hit a disk write"
        }
        PlanAction::Slow { .. } => "real CPUs cannot be slowed down",
        PlanAction::Drift { .. } | PlanAction::Clock { .. } => "all machines share one clock",
        PlanAction::Disk { .. } => "the host's disks cannot be made to fail",
        PlanAction::Configuration { .. }
        | PlanAction::Reinstall(_)
        | PlanAction::Clone { .. }
        | PlanAction::Members { .. }
        | PlanAction::FurtherCommand { .. } => "only the simulator has this step",
        PlanAction::Script { kind: ScriptKind::Prestart | ScriptKind::StartSec, .. } => {
            "only the start and stop scripts can be made to fail"
        }
        PlanAction::Weather { weather, .. } if !only_loses(weather) => {
            "real links can only lose frames"
        }
        PlanAction::Cut { .. } | PlanAction::Isolate(_) | PlanAction::Weather { .. }
            if !LinkFaults::is_possible() =>
        {
            "the program nft is not installed (package nftables)"
        }
        _ => return None,
    })
}

impl ScenarioRun<'_> {
    pub(super) fn perform(&mut self, due: DueAction) -> Result<()> {
        match due {
            DueAction::Step(index) => self.perform_step(index),
            DueAction::Return(host) => self.power_on(host).map(drop),
            DueAction::StartDaemon(host) => {
                if self.stage.has_power(host) {
                    self.power_on(host)?;
                }
                Ok(())
            }
            DueAction::Thaw(host) => self.thaw(host).map(drop),
            DueAction::Lossless(links) => self.lose(&links, self.plan.setup.weather.loss_ppm),
            DueAction::StartIfStopped(host) => {
                let status = self.stage.status(host);
                if status.is_some_and(|s| s.state == havre_core::status::State::Stop) {
                    self.command(host, ModuleCommand::Start)?;
                } else if !self.settled {
                    // The module may still be stopping, so check again later.
                    self.due.push((self.now() + STOPPED_POLL, DueAction::StartIfStopped(host)));
                }
                Ok(())
            }
        }
    }

    /// Performs a step that does not wait for conditions.
    pub(super) fn act(&mut self, index: usize, action: &PlanAction) -> Result<HitCounter> {
        match action {
            PlanAction::Cut { from, to, both, net } => {
                let pairs = self.pairs(*from, *to, *both);
                self.cut(&pairs, *net)
            }
            PlanAction::Heal { from, to, both } => {
                let links = self.links(&self.pairs(*from, *to, *both), None);
                self.firewall.cut(self.stage.cluster.lab(), &links, false)?;
                Ok(HitCounter::Fixed(1))
            }
            PlanAction::HealAll => {
                self.firewall.heal(self.stage.cluster.lab())?;
                Ok(HitCounter::Fixed(1))
            }
            PlanAction::Isolate(who) => self.cut(&self.pairs(*who, Selector::All, true), None),
            PlanAction::PowerCut { who, back_after, .. } => {
                self.each(*who, *back_after, DueAction::Return, Self::power_off)
            }
            PlanAction::PowerOn(who) => self.each(*who, None, DueAction::Return, Self::power_on),
            PlanAction::Crash { who, back_after } => {
                self.each(*who, *back_after, DueAction::StartDaemon, Self::crash)
            }
            PlanAction::Pause { who, span } => {
                self.each(*who, None, DueAction::Thaw, |run, host| run.pause(host, *span))
            }
            PlanAction::Resume(who) => self.each(*who, None, DueAction::Thaw, Self::thaw),
            action => self.act_more(index, action),
        }
    }

    fn act_more(&mut self, index: usize, action: &PlanAction) -> Result<HitCounter> {
        match action {
            PlanAction::Weather { from, to, both, weather, net, span } => {
                let links = self.links(&self.pairs(*from, *to, *both), *net);
                return self.weather(links, weather, *span);
            }
            PlanAction::Script { who, kind, fault, times } => {
                let hosts = self.hosts(*who, &[]);
                let nodes = self.stage.nodes();
                let hosts: Vec<HostId> = hosts.into_iter().filter(|h| nodes.contains(h)).collect();
                let before = self.scripts_hit(&hosts);
                for host in &hosts {
                    self.inject_script_fault(*host, *kind, *fault, *times)?;
                }
                return Ok(HitCounter::Scripts(hosts, before));
            }
            PlanAction::Command { who, command } => {
                return self.each(*who, None, DueAction::Return, |run, host| {
                    Ok(run.command(host, *command)?
                        && (!run.refused[&host] || run.plan.expects_refusal_of(index)))
                });
            }
            PlanAction::Check { who, what, to } => {
                return self.change_subject(index, *who, what, *to);
            }
            PlanAction::Ask { who, what } => return self.ask(*who, what),
            PlanAction::CommandBy { who, command } => return self.command_by(*who, *command),
            PlanAction::Write(who) => {
                let hosts = self.hosts(*who, &[]);
                for host in hosts.into_iter().filter(|host| HostId::DATA.contains(host)) {
                    self.wrote.insert(host, self.stage.write(host));
                }
            }
            PlanAction::Load(on) => self.switch_load(*on)?,
            PlanAction::Calm => self.calm()?,
            PlanAction::Settled => self.settled = true,
            PlanAction::Expect { .. } | PlanAction::Hold { .. } | PlanAction::End => {}
            _ => unreachable!("a plan with an impossible step is not run"),
        }
        Ok(HitCounter::Fixed(1))
    }

    /// Applies `what` to each selected machine. If `undo_after` is set, schedules `undo` to run
    /// that much later. Counts the machines that changed.
    fn each(
        &mut self,
        who: Selector,
        undo_after: Option<Duration>,
        undo: impl Fn(HostId) -> DueAction,
        what: impl Fn(&mut Self, HostId) -> Result<bool>,
    ) -> Result<HitCounter> {
        let mut hits = 0;
        for host in self.hosts(who, &[]) {
            if self.stage.machine(host).is_none() || host == HostId::R || host == HostId::C {
                continue;
            }
            hits += u64::from(what(self, host)?);
            if let Some(span) = undo_after {
                self.due.push((self.now() + span, undo(host)));
            }
        }
        Ok(HitCounter::Fixed(hits))
    }

    fn power_off(&mut self, host: HostId) -> Result<bool> {
        let hit = self.stage.power_off(host)?;
        if hit {
            self.fact(&Fact::PoweredOff(host, PowerCutResult::default()));
        }
        Ok(hit)
    }

    fn power_on(&mut self, host: HostId) -> Result<bool> {
        let hit = self.stage.power_on(host)?;
        if hit {
            self.fact(&Fact::Started(host));
        }
        Ok(hit)
    }

    fn crash(&mut self, host: HostId) -> Result<bool> {
        let hit = self.stage.crash(host)?;
        if hit {
            self.fact(&Fact::Crashed(host));
        }
        Ok(hit)
    }

    fn pause(&mut self, host: HostId, span: Option<Duration>) -> Result<bool> {
        let hit = self.stage.freeze(host, true)?;
        if hit {
            self.due.retain(|(_, due)| !matches!(due, DueAction::Thaw(other) if *other == host));
            self.due.extend(span.map(|span| (self.now() + span, DueAction::Thaw(host))));
            self.fact(&Fact::Paused(host));
        }
        Ok(hit)
    }

    fn thaw(&mut self, host: HostId) -> Result<bool> {
        let hit = self.stage.freeze(host, false)?;
        if hit {
            self.fact(&Fact::Resumed(host));
        }
        Ok(hit)
    }

    /// Sends a command to the module. Returns false if the node's daemon is dead or frozen.
    fn command(&mut self, host: HostId, command: ModuleCommand) -> Result<bool> {
        let machine = self.stage.node(host);
        if !self.stage.cluster.runs(machine) || self.stage.is_frozen(host) {
            return Ok(false);
        }
        self.fact(&Fact::Commanded(host, command));
        let asked = self.stage.cluster.command(machine, self.stage.module, command);
        let refusal = asked.err().and_then(|error| match error.downcast::<ClientError>() {
            Ok(ClientError::Refused(reason)) => Some(reason),
            _ => None,
        });
        self.refused.insert(host, refusal.is_some());
        if let Some(reason) = refusal {
            self.fact(&Fact::Refused(host, reason.to_string()));
        }
        Ok(true)
    }

    /// Returns every link between these pairs of hosts. If `net` is set, returns only the links on
    /// that network.
    fn links(&self, pairs: &[(HostId, HostId)], net: Option<u8>) -> Vec<MachineLink> {
        // Whatever the checkers monitor outside the cluster is behind the router.
        let machines = |host: HostId| {
            let outside = self.stage.cluster.machine_named(TARGET).filter(|_| host == HostId::R);
            self.stage.machine(host).into_iter().chain(outside)
        };
        let mut links = Vec::new();
        for network in (0..self.stage.networks).filter(|n| net.is_none_or(|net| net == *n)) {
            for (sender, receiver) in pairs {
                for from in machines(*sender) {
                    links.extend(machines(*receiver).map(|to| MachineLink { network, from, to }));
                }
            }
        }
        links
    }

    fn cut(&mut self, pairs: &[(HostId, HostId)], net: Option<u8>) -> Result<HitCounter> {
        let links = self.links(pairs, net);
        let before = self.firewall.hits(self.stage.cluster.lab(), &links)?.dropped;
        self.firewall.cut(self.stage.cluster.lab(), &links, true)?;
        Ok(HitCounter::Dropped(links, before))
    }

    fn weather(
        &mut self,
        links: Vec<MachineLink>,
        weather: &LinkConditions,
        span: Option<Duration>,
    ) -> Result<HitCounter> {
        let before = self.firewall.hits(self.stage.cluster.lab(), &links)?.seen;
        self.lose(&links, weather.loss_ppm)?;
        if let Some(span) = span {
            self.due.push((self.now() + span, DueAction::Lossless(links.clone())));
        }
        if weather.loss_ppm == 0 {
            return Ok(HitCounter::Fixed(1));
        }
        Ok(HitCounter::Seen(links, before))
    }

    pub(super) fn lose(&mut self, links: &[MachineLink], ppm: u32) -> Result<()> {
        Ok(self.firewall.lose(self.stage.cluster.lab(), links, ppm)?)
    }

    /// Returns the links between all machines. The setup's background packet loss applies to them.
    pub(super) fn every_link(&self) -> Vec<MachineLink> {
        let senders = self.plan.setup.everybody().into_iter().map(Selector::Host);
        let pairs = senders.flat_map(|from| self.pairs(from, Selector::All, false));
        self.links(&Vec::from_iter(pairs), None)
    }

    fn inject_script_fault(
        &self,
        host: HostId,
        kind: ScriptKind,
        fault: ScriptFault,
        times: u32,
    ) -> Result<()> {
        let kind = if kind == ScriptKind::Start { "start" } else { "stop" };
        let word = match fault {
            ScriptFault::Hang => "hang\n",
            ScriptFault::Fail => "fail\n",
            ScriptFault::FindDamage => "damage\n",
        };
        let path = self.stage.user_var(host).join(format!("fault-{kind}"));
        let mut file = fs::File::options().create(true).append(true).open(&path)?;
        for _ in 0..times {
            file.write_all(word.as_bytes())?;
        }
        Ok(())
    }

    fn scripts_hit(&self, hosts: &[HostId]) -> u64 {
        let hit = |host: &HostId| {
            let file = self.stage.user_var(*host).join("faults-hit");
            fs::read_to_string(file).map_or(0, |text| text.lines().count() as u64)
        };
        hosts.iter().map(hit).sum()
    }

    /// Ends every fault: heals the networks, powers on and resumes the machines, and starts the
    /// modules.
    fn calm(&mut self) -> Result<()> {
        self.calmed = true;
        self.firewall.heal(self.stage.cluster.lab())?;
        self.due.retain(|(_, due)| matches!(due, DueAction::Step(_)));
        let links = self.every_link();
        self.lose(&links, self.plan.setup.weather.loss_ppm)?;
        for host in self.stage.daemons() {
            self.thaw(host)?;
            if self.stage.nodes().contains(&host) {
                let files = self.stage.user_var(host);
                for fault in ["fault-start", "fault-stop"] {
                    // The file exists only if a step made a script fail.
                    let _ = fs::remove_file(files.join(fault));
                }
                // Hanging scripts wait for this file.
                fs::write(files.join("release"), "")?;
            }
            self.power_on(host)?;
        }
        self.repair_subjects()?;
        self.fact(&Fact::Calm);
        let at = self.now() + Duration::from_secs(3);
        self.due
            .extend(self.stage.nodes().iter().map(|host| (at, DueAction::StartIfStopped(*host))));
        Ok(())
    }

    /// Returns the steps that had no hits or were never performed.
    pub(super) fn idle_steps(&self) -> Result<Vec<usize>> {
        let mut idle = Vec::new();
        for (index, probe) in self.probes.iter().enumerate() {
            let hits = match probe {
                None => 0,
                Some(HitCounter::Fixed(hits)) => *hits,
                Some(HitCounter::Dropped(links, before)) => self.hits(links)?.dropped - before,
                Some(HitCounter::Seen(links, before)) => self.hits(links)?.seen - before,
                Some(HitCounter::Scripts(hosts, before)) => {
                    self.scripts_hit(hosts).saturating_sub(*before)
                }
            };
            if hits == 0 {
                idle.push(index);
            }
        }
        Ok(idle)
    }

    fn hits(&self, links: &[MachineLink]) -> Result<FrameCounts> {
        Ok(self.firewall.hits(self.stage.cluster.lab(), links)?)
    }
}
