//! A checker monitors one thing, such as a process or a port. It sends probes when they are due,
//! and reports the result as the state of its resource, which the failover rules read.
//!
//! ```text
//!   Off --- its class starts ---> On: probe, wait for the result, pause, probe again
//!    ^                             |        watches report changes in between
//!    +--- its class stops ---------+
//! ```
//! A checker's *class* says in which states of the module the checker runs. A result that arrives
//! after the class has stopped is dropped.
//!
//! A *watch* asks the operating system to report a change, such as the death of a process,
//! immediately. The periodic probe is the fallback if the watch misses a change.
//!
//! The runtime performs the probes, and [`rules`](crate::rules) decides which action follows from a
//! state.

use std::time::Duration;

use super::probation::FIRST_MOMENTS;
use crate::{
    config::module::{CheckerClass, ProcessAction},
    effect::Effect,
    ids::{CheckerId, ModuleId, OpId},
    machine::{Out, earliest},
    probe::{Finding, Probe},
    resource::{ResourceName, ResourceState},
    time::Instant,
};

/// The interval between probes while the checker waits for a newly started process to appear.
const APPEARING_PERIOD: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct CheckerSettings {
    pub id: CheckerId,
    pub resource: ResourceName,
    /// The checker's name in the log, such as `pingcheck`.
    #[serde(deserialize_with = "crate::image::word")]
    pub by: crate::image::StaticText,
    pub class: CheckerClass,
    pub probe: Probe,
    /// Whether the operating system also reports changes between two probes.
    pub watches: bool,
    /// Whether a start script launches the monitored process or service. Such a process may appear
    /// a little late, so failures are ignored during the first `interval`. This grace period ends
    /// as soon as the resource has been up.
    pub starts_with_application: bool,
    /// The interval between probes. For a checker program, it is the pause after the program exits.
    pub interval: Duration,
    /// The timeout of one probe, or `None` for no timeout. A checker program must exit or set its
    /// resource within this time.
    pub limit: Option<Duration>,
    /// The delay before the first probe.
    pub delay: Duration,
    /// The healthy range for the number of processes, as (inclusive minimum, exclusive maximum).
    pub range: (u32, u32),
    /// The action that the checker triggers directly, without a failover rule.
    pub direct: Option<DirectAction>,
    /// The `shared` attribute. If it is set, a failure puts the module in WAIT only if the same
    /// resource is up on the peer.
    pub shared: bool,
}

impl CheckerSettings {
    /// Returns whether the checker watches the application on the primary.
    pub const fn watches_application(&self) -> bool {
        use Probe::{Processes, Program, Service, Tcp};
        matches!(self.class, CheckerClass::Prim | CheckerClass::Both)
            && matches!(self.probe, Processes { .. } | Service { .. } | Tcp { .. } | Program { .. })
    }
}

/// An action that a checker triggers directly, without a failover rule.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum DirectAction {
    /// The action of an `<errd>` entry. The string is the value of the attribute
    /// `restart_services`, which limits the action to some services.
    Act(ProcessAction, Option<String>),
    /// A `<module>` checker triggers a stopstart when the monitored module's application has
    /// restarted.
    OnRestart,
}

#[derive(Debug, Clone, PartialEq)]
pub enum CheckerOutput {
    /// An effect for the runtime to perform.
    Effect(Effect),
    /// The state of the checker's resource, with a description of what the probe observed.
    Report(ResourceState, String),
    /// Triggers the action in [`CheckerSettings::direct`]. The string describes the failure.
    Detected(String),
}

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct RunningChecker {
    /// The time at which the next probe is due.
    next: Instant,
    pending_probe: Option<OpId>,
    /// The deadline of a checker program. If the program has neither exited nor set its resource by
    /// then, it counts as hung.
    hangs_at: Option<Instant>,
    /// Until this time, a missing process counts as still starting and not as dead.
    late_until: Instant,
    seen_up: bool,
    /// A watch and a probe run concurrently, so a failure from before the application's start can
    /// arrive after a success. These fields say whether their next findings are certainly newer.
    watch_follows_up: bool,
    probe_follows_up: bool,
    /// Whether the last finding was a failure that counts as a slow start.
    is_late: bool,
    /// Whether the proof of a start waits for the next finding.
    is_confirming: bool,
    started_at: Instant,
    /// Whether the checker program has set its resource with `havre set -r`. If so, its exit status
    /// is ignored.
    resource_set: bool,
    /// How many times the monitored module's application has been started, or 0 if not known yet.
    starts: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FindingSource {
    Watch,
    Probe,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Checker {
    module: ModuleId,
    settings: CheckerSettings,
    running: Option<RunningChecker>,
    state: ResourceState,
}

impl Checker {
    pub fn new(module: ModuleId, settings: CheckerSettings) -> Self {
        Self { module, settings, running: None, state: ResourceState::Init }
    }

    pub fn settings(&self) -> &CheckerSettings {
        &self.settings
    }

    pub fn runs(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn can_probe(&self) -> bool {
        self.runs() && self.state != ResourceState::Unknown
    }

    /// Returns whether a part of the application is down, and has been up at most for a moment.
    pub(super) fn has_started_in_vain(&self, now: Instant) -> bool {
        self.settings.class == CheckerClass::Prim
            && self.state == ResourceState::Down
            && self
                .running
                .as_ref()
                .is_some_and(|it| !it.seen_up || now < it.started_at + FIRST_MOMENTS)
    }

    /// Returns whether a part of the application has missed its time to appear.
    pub(super) fn has_never_appeared(&self) -> bool {
        self.settings.watches_application()
            && self.state == ResourceState::Down
            && self.running.as_ref().is_some_and(|it| !it.seen_up)
    }

    /// Returns whether the checker has found nothing yet, because of its `start_after`.
    pub(super) fn is_delayed(&self) -> bool {
        self.runs() && self.state == ResourceState::Init && !self.settings.delay.is_zero()
    }

    /// Returns whether a probe with a time limit is running.
    pub(super) fn awaits_finding(&self) -> bool {
        self.settings.limit.is_some()
            && self.running.as_ref().is_some_and(|it| it.pending_probe.is_some())
    }

    /// Returns whether a part of the application is missing, but still has time to appear.
    pub(super) fn is_late(&self) -> bool {
        self.running.as_ref().is_some_and(|it| it.is_late)
    }

    /// Returns whether a part of the application has been late for more than a moment.
    pub(super) fn is_long_late(&self, now: Instant) -> bool {
        let awaited_since = |it: &RunningChecker| it.late_until.before(self.settings.interval);
        self.running
            .as_ref()
            .is_some_and(|it| it.is_late && now >= awaited_since(it) + FIRST_MOMENTS)
    }

    pub fn switch(&mut self, now: Instant, on: bool, out: &mut Out<CheckerOutput>) {
        if on == self.runs() {
            return;
        }
        self.state = ResourceState::Init;
        let (module, checker) = (self.module, self.settings.id);
        if !on {
            self.running = None;
            if self.sends_probes() {
                out.push(CheckerOutput::Effect(Effect::Unwatch { module, checker }));
            }
            return;
        }
        let first = now + self.settings.delay;
        self.running = Some(RunningChecker {
            next: first,
            pending_probe: None,
            hangs_at: None,
            late_until: first + self.settings.interval,
            seen_up: false,
            watch_follows_up: false,
            probe_follows_up: false,
            is_late: false,
            is_confirming: false,
            started_at: now,
            resource_set: false,
            starts: 0,
        });
        if self.settings.watches {
            let what = self.settings.probe.clone();
            out.push(CheckerOutput::Effect(Effect::Watch { module, checker, what }));
        }
    }

    /// Returns whether this checker sends probes. No probes are needed to monitor another module on
    /// this node, because the daemon reports that module's state.
    fn sends_probes(&self) -> bool {
        !matches!(&self.settings.probe, Probe::Module { addr, .. } if addr.is_empty())
    }

    pub fn deadline(&self) -> Option<Instant> {
        let running = self.running.as_ref().filter(|_| self.sends_probes())?;
        match running.pending_probe {
            Some(_) => running.hangs_at.filter(|_| !running.resource_set),
            None => Some(running.next),
        }
    }

    /// Sends a probe if one is due, or kills the checker program if it has hung.
    pub fn probe_if_due(
        &mut self,
        now: Instant,
        take_op: impl FnOnce() -> OpId,
        out: &mut Out<CheckerOutput>,
    ) {
        if self.deadline().is_none_or(|at| now < at) {
            return;
        }
        let Some(running) = self.running.as_mut() else { return };
        if running.pending_probe.is_some() {
            return self.hung(now, out);
        }
        let op = take_op();
        running.pending_probe = Some(op);
        running.probe_follows_up = running.seen_up;
        running.next = now + self.settings.interval;
        running.resource_set = false;
        // A checker program that has set its resource with `havre set` may run for ever. Only this
        // state machine learns of that call. So it enforces the timeout itself, and passes no limit
        // to the runtime.
        let is_program = matches!(self.settings.probe, Probe::Program { .. });
        let limit = self.settings.limit.filter(|_| !is_program);
        running.hangs_at = self.settings.limit.filter(|_| is_program).map(|limit| now + limit);
        out.push(CheckerOutput::Effect(Effect::Probe {
            op,
            module: self.module,
            checker: self.settings.id,
            what: self.settings.probe.clone(),
            limit,
        }));
    }

    /// Kills a checker program that has neither exited nor set its resource in time, and reports a
    /// failure.
    fn hung(&mut self, now: Instant, out: &mut Out<CheckerOutput>) {
        let Some(running) = self.running.as_mut() else { return };
        running.pending_probe = None;
        running.next = now + self.settings.interval;
        let (module, checker) = (self.module, self.settings.id);
        out.push(CheckerOutput::Effect(Effect::Unwatch { module, checker }));
        let limit = self.settings.limit.unwrap_or_default();
        let text = format!("no answer within {} ms", limit.as_millis());
        self.judge(now, &Finding::Down(text), FindingSource::Probe, out);
    }

    /// Makes the next probe due immediately. If a probe is in progress, the next probe starts when
    /// that one has finished. A running checker program keeps its usual pause.
    pub fn hurry(&mut self, now: Instant) {
        if let Some(running) = self.running.as_mut() {
            running.next = running.next.min(now);
        }
    }

    /// Asks for a new finding about the application. A watch needs none, and neither does a program
    /// that keeps running, because they report each change themselves.
    pub(super) fn confirm(&mut self, now: Instant) {
        let polls = self.settings.watches_application() && !self.settings.watches;
        let Some(running) = self.running.as_mut().filter(|_| polls) else { return };
        match running.pending_probe {
            None => (running.next, running.is_confirming) = (now, true),
            Some(_) => {
                running.is_confirming = self.settings.limit.is_some() && !running.resource_set
            }
        }
    }

    pub(super) fn stop_confirming(&mut self) {
        self.running.iter_mut().for_each(|it| it.is_confirming = false);
    }

    pub(super) fn is_confirming(&self) -> bool {
        self.running.as_ref().is_some_and(|it| it.is_confirming)
    }

    /// Handles the exit of a repair program. The checker probes immediately and gives the process
    /// one interval to appear, as it does after a start script.
    pub fn repaired(&mut self, now: Instant) {
        self.hurry(now);
        if let Some(running) = self.running.as_mut() {
            running.late_until = now + self.settings.interval;
            running.seen_up = false;
            (running.watch_follows_up, running.probe_follows_up) = (false, false);
        }
    }

    /// Records that the resource was set with `havre set`. If a checker program is running, its
    /// exit status will be ignored.
    pub fn note_resource_set(&mut self) {
        if self.state == ResourceState::Unknown {
            self.state = ResourceState::Init;
        }
        if let Some(running) = self.running.as_mut() {
            (running.resource_set, running.is_late, running.is_confirming) = (true, false, false);
        }
    }

    /// Handles the result of a probe. Returns `false` if this checker did not send the probe.
    pub fn answered(
        &mut self,
        now: Instant,
        op: OpId,
        finding: &Finding,
        out: &mut Out<CheckerOutput>,
    ) -> bool {
        let Some(running) = self.running.as_mut() else { return false };
        if running.pending_probe.take_if(|pending_probe| *pending_probe == op).is_none() {
            return false;
        }
        // Measure the pause before the next run from the program's exit, however long the program
        // ran.
        if matches!(self.settings.probe, Probe::Program { .. }) {
            running.next = now + self.settings.interval;
            if running.resource_set {
                return true;
            }
        }
        self.judge(now, finding, FindingSource::Probe, out);
        true
    }

    /// Handles the finding of a watch.
    pub fn found(&mut self, now: Instant, finding: &Finding, out: &mut Out<CheckerOutput>) {
        self.judge(now, finding, FindingSource::Watch, out);
    }

    /// Returns whether the application was last found down or missing, and was not repaired since.
    /// A probe that cannot run must not cancel that repair, because no other would follow.
    fn has_unrefuted_failure(&self, now: Instant) -> bool {
        let stands = |it: &RunningChecker| match self.state {
            _ if it.is_late => !it.seen_up,
            ResourceState::Down => it.seen_up || now >= it.late_until,
            _ => false,
        };
        self.settings.watches_application()
            && self.settings.starts_with_application
            && self.running.as_ref().is_some_and(stands)
    }

    /// Reports the state of the resource that results from a finding.
    fn judge(
        &mut self,
        now: Instant,
        finding: &Finding,
        source: FindingSource,
        out: &mut Out<CheckerOutput>,
    ) {
        let (by, failure_stands) = (self.settings.by, self.has_unrefuted_failure(now));
        let Some(running) = self.running.as_mut() else { return };
        (running.is_late, running.is_confirming) = (false, false);
        let (healthy, detail) = match finding {
            Finding::Up | Finding::Repliers(_) => (true, String::new()),
            Finding::Down(text) => (false, text.clone()),
            Finding::Count(count) => {
                let (least, below) = self.settings.range;
                let in_range = *count >= least && *count < below;
                (in_range, format!("{count} running"))
            }
            Finding::Module { ready, starts } => {
                let restarted = running.starts != 0 && *starts != 0 && *starts != running.starts;
                running.starts = *starts;
                if restarted && self.settings.direct == Some(DirectAction::OnRestart) {
                    out.push(CheckerOutput::Detected(
                        "the monitored module has restarted".to_owned(),
                    ));
                }
                (*ready, if *ready { String::new() } else { "not Ready".to_owned() })
            }
            Finding::Unable(text) if failure_stands => {
                (false, format!("last found down, and now {by} cannot run its probe: {text}"))
            }
            Finding::Unable(text) => {
                let detail = format!("{by} cannot run its probe: {text}");
                return self.report(ResourceState::Unknown, detail, out);
            }
        };
        if healthy {
            running.seen_up = true;
            running.watch_follows_up |= source == FindingSource::Watch;
            return self.report(ResourceState::Up, detail, out);
        }
        let follows_up = match source {
            FindingSource::Watch => running.watch_follows_up,
            FindingSource::Probe => running.probe_follows_up,
        };
        // A process that the start script has just launched may not exist or respond yet.
        if matches!(finding, Finding::Count(_) | Finding::Down(_) | Finding::Unable(_))
            && self.settings.starts_with_application
            && !follows_up
            && now < running.late_until
        {
            running.is_late = true;
            running.next = running.next.min(now + APPEARING_PERIOD).min(running.late_until);
            return;
        }
        self.report(ResourceState::Down, detail.clone(), out);
        if matches!(self.settings.direct, Some(DirectAction::Act(..))) {
            out.push(CheckerOutput::Detected(detail));
        }
    }

    fn report(&mut self, state: ResourceState, detail: String, out: &mut Out<CheckerOutput>) {
        self.state = state;
        out.push(CheckerOutput::Report(state, detail));
    }
}

/// The checker classes that are currently running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub struct RunningClasses {
    pub pre: bool,
    pub prim: bool,
    pub second: bool,
    pub both: bool,
    pub sec: bool,
}

impl RunningClasses {
    pub const NONE: Self = Self { pre: false, prim: false, second: false, both: false, sec: false };
    /// The classes that run in a module that has started but has no role yet.
    pub const PRE: Self = Self { pre: true, ..Self::NONE };

    /// Returns whether `class` is running. Returns `false` for a user-defined class, because such a
    /// class is switched on and off manually.
    pub fn run(self, class: &CheckerClass) -> bool {
        match class {
            CheckerClass::Pre => self.pre,
            CheckerClass::Prim => self.prim,
            CheckerClass::Second => self.second,
            CheckerClass::Both => self.both,
            CheckerClass::Sec => self.sec,
            CheckerClass::User(_) => false,
        }
    }
}

/// Returns the earliest deadline of these checkers.
pub(super) fn earliest_of(checkers: &[Checker]) -> Option<Instant> {
    checkers.iter().fold(None, |soonest, checker| earliest(soonest, checker.deadline()))
}
