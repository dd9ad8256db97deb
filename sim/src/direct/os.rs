//! The simulated operating system of a data node. It runs the scripts, the application and the
//! watchdog, and holds the virtual IP address and the packet filter.

use std::collections::BTreeMap;

use havre_core::{
    effect::{AddressRequest, Outcome, ScriptCall, ScriptEnd, ScriptName},
    filter::{FilterRequest, FilterTable},
    ids::{ModuleId, OpId},
    module::script::DAMAGED_DATA,
    node::DaemonOrigin,
    time::Instant,
};

use crate::{
    direct::{
        DirectEngine,
        checks::CheckedSubjects,
        event::{MachineInput, RunningScript, SimulatedEvent},
        further::FurtherApplication,
    },
    fact::Fact,
    net::HostId,
    plan::{ScriptFault, ScriptKind},
    time::SimTime,
};

/// The minimum and maximum time for which a virtual IP outlives its daemon. The address has a
/// limited lifetime, which the daemon keeps renewing. The kernel takes up to one more second to
/// notice the expiry.
const ADDRESS_LIFETIME_US: (u64, u64) = (2_000_000, 3_000_000);
/// If a watchdog expires while its machine is paused, it checks at this interval whether the
/// machine has resumed.
const WATCHDOG_POLL_US: u64 = 1_000;
/// If another host still uses the virtual IP, the node checks again after this interval.
const ADDRESS_RETRY_US: u64 = 200_000;
/// Setting the virtual IP fails if another host still uses it after this many checks.
const ADDRESS_TRIES: u32 = 25;

/// The state of the application on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum ApplicationState {
    #[default]
    Stopped,
    /// The application's start script is running.
    Starting,
    Runs,
    /// The application is running but its daemon has died, so every access to its data blocks.
    Orphan,
}

/// State of the operating system that outlives the daemon.
#[derive(Debug, Clone, Default)]
pub(super) struct SimulatedSystem {
    pub(super) app: ApplicationState,
    /// The number of times that the application has stopped.
    pub(super) app_lives: u32,
    pub(super) address: bool,
    /// The number of times that the virtual IP was set. It distinguishes one assignment from the
    /// next.
    pub(super) address_sets: u32,
    /// The last request to add the virtual IP, unless a removal has cancelled it.
    pub(super) wanted_address: Option<OpId>,
    /// The deadline at which the watchdog process removes the virtual IP and stops the application.
    pub(super) watchdog: Option<Instant>,
    /// Whether a flush has failed since boot. A real node keeps this flag in `/run`, so a power cut
    /// clears it.
    pub(super) distrusts_cache: bool,
    /// What precedes the next start of a daemon.
    pub(super) daemon_origin: DaemonOrigin,
    /// The table that filters packets to the virtual IPs. Without a table, no packet is accepted.
    pub(super) filter: Option<Box<FilterTable>>,
    /// The time at which the last filter request completes. Filter requests run one after the
    /// other.
    pub(super) filter_until: SimTime,
    pub(super) scripts: Vec<RunningScript>,
    /// Whether the application's guest would still be running. A guest is a container or virtual
    /// machine that the start script launched. Only a successful stop script or a power cut stops
    /// the guest.
    pub(super) has_guest: bool,
    /// The faults for future scripts: the kind of script, the fault, and the remaining count.
    pub(super) faults: Vec<(ScriptKind, ScriptFault, u32)>,
    /// The number of scripts that these faults have affected.
    pub(super) faults_hit: u64,
    /// If set, setting a virtual IP or a packet filter fails with this reason.
    pub(super) lacks: Option<String>,
    /// If set, overrides the result of inspecting the replicated directories.
    pub(super) found: Option<Outcome>,
    /// The things that checkers monitor on this machine.
    pub(super) subjects: CheckedSubjects,
    pub(super) further: BTreeMap<ModuleId, FurtherApplication>,
}

/// A script fault with a count of at least this never ends.
const ENDLESS_FAULTS: u32 = u32::MAX / 2;

impl SimulatedSystem {
    pub(super) fn fails_every_start(&self) -> bool {
        (self.faults.iter())
            .any(|(kind, _, times)| *kind == ScriptKind::Start && *times >= ENDLESS_FAULTS)
    }

    fn fault_of(&mut self, name: ScriptName) -> Option<ScriptFault> {
        let kind = match name {
            ScriptName::StartPrim | ScriptName::StartBoth => ScriptKind::Start,
            ScriptName::StopPrim | ScriptName::StopBoth => ScriptKind::Stop,
            ScriptName::Prestart => ScriptKind::Prestart,
            ScriptName::StartSec => ScriptKind::StartSec,
            _ => return None,
        };
        let (_, fault, times) = self.faults.iter_mut().find(|(k, _, t)| *k == kind && *t > 0)?;
        *times -= 1;
        self.faults_hit += 1;
        Some(*fault)
    }
}

impl DirectEngine<'_> {
    pub(super) fn run_script(&mut self, host: HostId, op: OpId, call: ScriptCall) {
        let (start, stop) = self.app_scripts();
        let (low, high) = match &self.plan.setup.site {
            Some(site) if call.name == start => site.start_us,
            // A stop script returns at once if the application is not running.
            Some(site) if self.machines[host.index()].os.has_guest => site.stop_us,
            _ => self.plan.setup.script_us,
        };
        let machine = &mut self.machines[host.index()];
        let name = call.name;
        let of_app = name == start || name == stop;
        let is_auxiliary = matches!(name, ScriptName::Prestart | ScriptName::StartSec);
        let fault = if of_app || is_auxiliary { machine.os.fault_of(name) } else { None };
        let lasts = if of_app { machine.draw(low, high) } else { machine.draw(200, 3_000) };
        if let Some(limit) = call.limit {
            self.later(host, crate::time::micros(limit), MachineInput::ScriptLimit { op });
        }
        if fault != Some(ScriptFault::Hang) {
            self.later(host, lasts, MachineInput::ScriptEnds { op });
        }
        self.fact(Fact::ScriptBegan(host, name, call.force));
        if name == start {
            self.machines[host.index()].os.app = ApplicationState::Starting;
            self.machines[host.index()].os.has_guest = true;
            self.fact(Fact::AppRuns(host));
        }
        if name == ScriptName::Prestart {
            // Havre expects `prestart` to stop any application left over from an earlier run.
            self.app_stops(host, "by prestart");
        }
        let failure = match fault {
            Some(ScriptFault::Fail) => Some(ScriptEnd::Exited(1)),
            Some(ScriptFault::FindDamage) => Some(DAMAGED_DATA),
            Some(ScriptFault::Hang) | None => None,
        };
        self.machines[host.index()].os.scripts.push(RunningScript { op, call, failure });
    }

    /// Handles the exit of a script.
    pub(super) fn script_ends(&mut self, host: HostId, op: OpId) {
        let (start, stop) = self.app_scripts();
        let os = &mut self.machines[host.index()].os;
        let Some(index) = os.scripts.iter().position(|script| script.op == op) else { return };
        let script = os.scripts.remove(index);
        let name = script.call.name;
        if name == start {
            // Even a failed start script leaves its processes running.
            os.app = ApplicationState::Runs;
        } else if name == stop && script.failure.is_none() {
            os.has_guest = false;
            self.app_stops(host, "by its stop script");
        }
        if script.failure.is_none() {
            self.application_started(host, script.call.name);
        }
        let (end, how) = if let Some(failure) = script.failure {
            (failure, "failed")
        } else if name == start || name == stop || name == ScriptName::Prestart {
            (ScriptEnd::Exited(0), "ended")
        } else {
            (ScriptEnd::Absent, "is absent")
        };
        self.fact(Fact::ScriptEnded(host, script.call.name, how));
        self.completed(host, op, Outcome::Script(end));
    }

    /// Kills a script that has reached its time limit, together with its process group.
    pub(super) fn script_limit(&mut self, host: HostId, op: OpId) {
        let os = &mut self.machines[host.index()].os;
        let Some(index) = os.scripts.iter().position(|script| script.op == op) else { return };
        let script = os.scripts.remove(index);
        if script.call.name == self.app_scripts().0 {
            self.app_stops(host, "with its start script");
        }
        self.fact(Fact::ScriptEnded(host, script.call.name, "was killed: time limit"));
        self.completed(host, op, Outcome::Script(ScriptEnd::TimedOut));
    }

    /// Kills all processes that scripts started.
    pub(super) fn kill_scripts(&mut self, host: HostId, op: OpId) {
        let lasts = self.machines[host.index()].draw(300, 8_000);
        self.later(host, lasts, MachineInput::Killed { op });
    }

    /// Completes a kill request: all processes started by scripts die, including the application.
    pub(super) fn killed(&mut self, host: HostId, op: OpId) {
        self.app_stops(host, "killed");
        let scripts = std::mem::take(&mut self.machines[host.index()].os.scripts);
        for script in scripts {
            self.fact(Fact::ScriptEnded(host, script.call.name, "was killed"));
            self.completed(host, script.op, Outcome::Script(ScriptEnd::Signalled(9)));
        }
        self.completed(host, op, Outcome::Done);
    }

    pub(super) fn app_stops(&mut self, host: HostId, why: &'static str) {
        let os = &mut self.machines[host.index()].os;
        let before = std::mem::replace(&mut os.app, ApplicationState::Stopped);
        if before != ApplicationState::Stopped {
            os.app_lives += 1;
        }
        if matches!(before, ApplicationState::Starting | ApplicationState::Runs) {
            self.fact(Fact::AppStopped(host, why));
        }
    }

    /// Unblocks an application that outlived its daemon. Call this when the data path is serving
    /// again.
    pub(super) fn resume_application(&mut self, host: HostId) {
        let os = &mut self.machines[host.index()].os;
        if os.app == ApplicationState::Orphan {
            os.app = ApplicationState::Runs;
            self.fact(Fact::AppRuns(host));
        }
    }

    /// Applies the effects of the daemon's death. Running scripts die too. A mirror's application
    /// keeps running but cannot access its data. The virtual IP stays until the kernel removes it.
    pub(super) fn os_loses_daemon(&mut self, host: HostId) {
        let machine = &mut self.machines[host.index()];
        machine.os.scripts.clear();
        machine.os.subjects.lose_daemon();
        match machine.os.app {
            // An application without replicated data does not depend on the daemon.
            ApplicationState::Runs if !self.plan.setup.has_data() => {}
            ApplicationState::Runs => {
                machine.os.app = ApplicationState::Orphan;
                self.fact(Fact::AppStopped(host, "it waits for the daemon"));
            }
            // A start script dies with the daemon.
            ApplicationState::Starting => self.app_stops(host, "with its start script"),
            ApplicationState::Stopped | ApplicationState::Orphan => {}
        }
        let machine = &mut self.machines[host.index()];
        if machine.os.address {
            let (low, high) = ADDRESS_LIFETIME_US;
            let lasts = machine.draw(low, high);
            let boot = machine.os.address_sets;
            self.at(self.now.plus_micros(lasts), SimulatedEvent::AddressExpires { host, boot });
            self.fact(Fact::AddressExpires(host));
        }
    }

    /// Sets or clears the deadline of the watchdog, which runs independently of the daemon.
    pub(super) fn watchdog(&mut self, host: HostId, until: Option<Instant>) {
        let machine = &mut self.machines[host.index()];
        machine.os.watchdog = until;
        if let Some(until) = until {
            let at = machine.clock.when(until);
            self.at(at, SimulatedEvent::Watchdog { host, until });
        }
    }

    /// Handles the expiry of the watchdog's deadline. The watchdog stops the application and
    /// removes the virtual IP, even if the daemon hangs.
    pub(super) fn watchdog_acts(&mut self, host: HostId, until: Instant) {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        if machine.os.watchdog != Some(until) || !machine.powered {
            return;
        }
        if machine.paused {
            // The timer has expired, so the watchdog acts as soon as the machine resumes.
            return self
                .at(now.plus_micros(WATCHDOG_POLL_US), SimulatedEvent::Watchdog { host, until });
        }
        if machine.clock.local(now) < until {
            // The rate of the clock has changed meanwhile.
            let at = machine.clock.when(until);
            return self.at(at, SimulatedEvent::Watchdog { host, until });
        }
        machine.os.watchdog = None;
        self.app_stops(host, "by the watchdog");
        self.machines[host.index()].os.app = ApplicationState::Stopped;
        self.address_removed(host);
    }

    /// Schedules an address request to take effect after a short delay.
    pub(super) fn address(&mut self, host: HostId, op: OpId, request: AddressRequest) {
        let machine = &mut self.machines[host.index()];
        match request {
            AddressRequest::Add(_) | AddressRequest::Take(_) => {
                machine.os.wanted_address = Some(op)
            }
            AddressRequest::Remove(_) => machine.os.wanted_address = None,
            AddressRequest::Look(_) | AddressRequest::Probe(_) | AddressRequest::Announce(_) => {}
        }
        let lasts = machine.draw(200, 6_000);
        self.later(host, lasts, MachineInput::Address { op, request, tries: 0 });
    }

    /// Performs an address request.
    pub(super) fn address_now(
        &mut self,
        host: HostId,
        op: OpId,
        request: AddressRequest,
        tries: u32,
    ) {
        let lacks = self.machines[host.index()].os.lacks.clone();
        let removes = matches!(request, AddressRequest::Remove(_));
        if let Some(missing) = lacks.filter(|_| !removes) {
            return self.completed(host, op, Outcome::Failed(missing));
        }
        let outcome = match &request {
            AddressRequest::Add(_) | AddressRequest::Take(_)
                if self.machines[host.index()].os.wanted_address != Some(op) =>
            {
                Outcome::Failed("the address was removed meanwhile".into())
            }
            AddressRequest::Add(_) | AddressRequest::Take(_)
                if self.address_answers_elsewhere(host) =>
            {
                if tries < ADDRESS_TRIES {
                    let work = MachineInput::Address { op, request, tries: tries + 1 };
                    self.later(host, ADDRESS_RETRY_US, work);
                    return;
                }
                Outcome::Failed("another host answers for the address".into())
            }
            AddressRequest::Add(_) | AddressRequest::Take(_) => {
                let os = &mut self.machines[host.index()].os;
                os.address = true;
                os.address_sets += 1;
                self.fact(Fact::AddressSet(host));
                Outcome::Done
            }
            AddressRequest::Remove(_) => {
                self.address_removed(host);
                Outcome::Done
            }
            AddressRequest::Look(_) => Outcome::Done,
            AddressRequest::Probe(_) => Outcome::Reached(self.address_answers_elsewhere(host)),
            AddressRequest::Announce(_) => {
                if self.machines[host.index()].os.address {
                    self.fact(Fact::Announced(host));
                }
                Outcome::Done
            }
        };
        self.completed(host, op, outcome);
    }

    /// Schedules a packet filter request to take effect after a short delay. Every request except
    /// `Clear` first waits for the earlier requests.
    pub(super) fn filter(&mut self, host: HostId, op: OpId, request: FilterRequest) {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let begins = match request {
            FilterRequest::Clear => now,
            _ => machine.os.filter_until.max(now),
        };
        let ends = begins.plus_micros(machine.draw(50, 2_000));
        machine.os.filter_until = ends;
        self.later(host, ends.as_micros() - now.as_micros(), MachineInput::Filter { op, request });
    }

    /// Performs a packet filter request.
    pub(super) fn filter_now(&mut self, host: HostId, op: OpId, request: FilterRequest) {
        let SimulatedSystem { filter, lacks, .. } = &mut self.machines[host.index()].os;
        let outcome = match (request, filter.as_mut()) {
            (FilterRequest::Set(_), _) if lacks.is_some() => {
                Outcome::Failed(lacks.clone().unwrap_or_default())
            }
            (FilterRequest::Set(table), _) => {
                *filter = Some(table);
                Outcome::Done
            }
            (FilterRequest::Extend { until }, Some(table)) => {
                table.until = Some(until);
                Outcome::Done
            }
            (FilterRequest::Extend { .. }, None) => Outcome::Failed("no table stands".into()),
            (FilterRequest::Clear, _) => {
                *filter = None;
                Outcome::Done
            }
        };
        self.fact(Fact::Filtered(host));
        self.completed(host, op, outcome);
    }

    pub(super) fn address_removed(&mut self, host: HostId) {
        if std::mem::take(&mut self.machines[host.index()].os.address) {
            self.fact(Fact::AddressRemoved(host));
        }
    }

    fn address_answers_elsewhere(&self, host: HostId) -> bool {
        if self.plan.setup.farm.is_some() {
            return false;
        }
        self.plan.setup.mirror_nodes().filter(|other| *other != host).any(|other| {
            let machine = &self.machines[other.index()];
            machine.os.address
                && machine.is_live()
                && self.net.is_open(0, host, other)
                && self.net.is_open(0, other, host)
        })
    }
}
