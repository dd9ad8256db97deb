//! Repairs the failures that checkers and rules detect.
//!
//! The restart limit counts each failure of the application. The module is asked to act only after
//! the new count has been saved on disk.
//!
//! A `<proc>` element may name a repair program. In that case the program runs first, and the
//! module is asked to act only if the program fails.

use std::time::Duration;

use super::{
    Checks, ChecksOutput, ModuleCall,
    checker::{Checker, DirectAction},
    failover::ModuleActivity,
    probation::{FIRST_MOMENTS, StartProgress},
    restart_limit::RestartLimitOutcome,
};
use crate::{
    config::module::ProcessAction,
    effect::Effect,
    event::{Actor, Cause, EventKind, ModuleAction},
    machine::Out,
    probe::{Finding, Probe},
    rules::RuleAction,
    status::WaitReason,
    time::Instant,
};

/// The timeout of a repair program (`<proc action>`). A program that takes longer counts as failed.
/// While the program runs, no other repair of the same process starts.
const HANDLER_LIMIT: Duration = Duration::from_mins(10);
/// A repair program may exit with status 0 although the process soon fails again. After this many
/// repairs in quick succession, the program counts as failed.
const HANDLER_TRIES: u32 = 3;

/// A node is in a crash loop if the failure that exceeds the restart limit comes this soon after a
/// start.
const CRASH_LOOP_RUN: Duration = Duration::from_mins(1);

/// Counts the successful runs of a repair program in quick succession.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) struct RepeatedRepairs {
    count: u32,
    last: Instant,
}

/// The repairs that the module would refuse in its current state. These repairs are neither
/// attempted nor counted. If they were counted, the restart limit could stop the module before any
/// repair had been tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub struct RefusedRepairs {
    /// The application cannot be restarted in place.
    pub restart: bool,
    /// There is no secondary to take over in a switchover.
    pub swap: bool,
}

impl RefusedRepairs {
    /// Returns whether the module would refuse this action.
    pub fn has(self, action: RuleAction) -> bool {
        match action {
            RuleAction::Restart => self.restart,
            RuleAction::Swap => self.swap,
            _ => false,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureOrigin {
    Application,
    /// A network, a host or another module. Giving the application up would not repair such a
    /// failure, so the restart limit does not count it.
    Outside,
}

/// A detected failure, with the action that should repair it.
pub(super) struct Detection {
    pub(super) action: RuleAction,
    pub(super) detector: String,
    pub(super) rule: Option<String>,
    pub(super) resources: Vec<String>,
    pub(super) services: Option<String>,
    pub(super) origin: FailureOrigin,
}

impl Checks {
    /// Returns whether a request to the module is waiting for a write of the record.
    pub(super) fn is_calling(&self) -> bool {
        self.writes.iter().any(|(_, call)| call.is_some())
    }

    /// Counts a detected failure and then asks the module for the repair action. If the count
    /// exceeds `maxloop`, asks for a stop instead.
    ///
    /// The failure is ignored if the count of an earlier failure is still being saved, because a
    /// repair is then about to be requested anyway.
    pub(super) fn detected(&mut self, now: Instant, found: Detection, out: &mut Out<ChecksOutput>) {
        if self.is_calling() || self.refused.has(found.action) {
            return;
        }
        let counts = found.origin == FailureOrigin::Application && self.restart_limit.counts();
        let verdict =
            if counts { self.restart_limit.detected(now) } else { RestartLimitOutcome::Go };
        let status = self.restart_limit.status(now);
        let cause = Box::new(Cause {
            detector: found.detector,
            rule: found.rule.clone(),
            resources: found.resources.clone(),
            count: if counts { status.count } else { 0 },
            max: status.max,
        });
        let wait = (found.action == RuleAction::Wait).then(|| WaitReason::Rule {
            rule: found.rule.unwrap_or_default(),
            resources: found.resources,
        });
        let is_start_in_vain = found.origin == FailureOrigin::Application
            && self.checkers.iter().any(|it| it.has_started_in_vain(now));
        if is_start_in_vain {
            self.begin_probation(FIRST_MOMENTS);
        }
        let is_crash_loop = verdict == RestartLimitOutcome::Exhausted
            && self.classes.prim
            && self.restart_limit.has_had_role_for(now).is_some_and(|it| it < CRASH_LOOP_RUN);
        if let Some(span) = self.proof_time().filter(|_| is_crash_loop) {
            self.begin_probation(span);
        }
        let has_never_worked = is_start_in_vain
            && self.start == StartProgress::Pending
            && self.checkers.iter().any(Checker::has_never_appeared);
        let is_node_suspect = has_never_worked || self.record.probation > Some(FIRST_MOMENTS);
        let call = match verdict {
            RestartLimitOutcome::Go => ModuleCall {
                verb: verb_of(found.action),
                by: Actor::Detected(cause),
                services: found.services,
                wait,
                is_node_suspect,
            },
            RestartLimitOutcome::Exhausted => ModuleCall {
                verb: ModuleAction::Stop,
                by: Actor::MaxLoop(cause),
                services: None,
                wait: None,
                is_node_suspect,
            },
        };
        let retries = call.verb == ModuleAction::Stop && self.restart_limit.give_up(now);
        if counts || retries || is_start_in_vain {
            self.persist(now, Some(call), out);
        } else {
            self.make(call, out);
        }
    }

    pub(super) fn make(&mut self, call: ModuleCall, out: &mut Out<ChecksOutput>) {
        if call.verb == ModuleAction::StopStart && self.settings.reboot {
            self.notify(EventKind::ActionCalled { action: ModuleAction::Reboot, by: call.by }, out);
            return out.push(ChecksOutput::Effect(Effect::Reboot { module: self.module }));
        }
        out.push(ChecksOutput::Call(call));
    }

    /// Handles the exit of a repair program.
    pub(super) fn handled(
        &mut self,
        now: Instant,
        index: usize,
        found: &Finding,
        out: &mut Out<ChecksOutput>,
    ) {
        let checker = &mut self.checkers[index];
        if !checker.runs() {
            return;
        }
        checker.repaired(now);
        let how = match found {
            Finding::Up => {
                let tries =
                    self.tries.entry(index).or_insert(RepeatedRepairs { count: 0, last: now });
                (tries.count, tries.last) = (tries.count.saturating_add(1), now);
                return;
            }
            Finding::Down(text) | Finding::Unable(text) => format!("failed: {text}"),
            Finding::Count(_) | Finding::Module { .. } | Finding::Repliers(_) => {
                "has no exit status".to_owned()
            }
        };
        self.handler_failed(now, index, &how, out);
    }

    /// Returns whether the last [`HANDLER_TRIES`] runs of the repair program were all in vain. A
    /// run is in vain if the process fails again within two polling intervals.
    fn repaired_in_vain(&mut self, now: Instant, index: usize) -> bool {
        // Allow one interval for the restarted process to appear, and one for the next probe.
        let soon = self.checkers[index].settings().interval * 2;
        let again = |tries: &&mut RepeatedRepairs| now.since(tries.last) <= soon;
        let count = self.tries.get_mut(&index).filter(again).map_or(0, |tries| tries.count);
        if count == 0 || count >= HANDLER_TRIES {
            self.tries.remove(&index);
        }
        count >= HANDLER_TRIES
    }

    fn handler_failed(
        &mut self,
        now: Instant,
        index: usize,
        how: &str,
        out: &mut Out<ChecksOutput>,
    ) {
        let resource = &self.checkers[index].settings().resource;
        let detection = Detection {
            action: RuleAction::StopStart,
            detector: "errd".to_owned(),
            rule: None,
            resources: vec![format!("the handler of {resource} {how}")],
            services: None,
            origin: FailureOrigin::Application,
        };
        self.detected(now, detection, out);
    }

    /// Carries out a checker's [`DirectAction`].
    pub(super) fn act(
        &mut self,
        now: Instant,
        index: usize,
        detail: &str,
        out: &mut Out<ChecksOutput>,
    ) {
        let settings = self.checkers[index].settings().clone();
        let (detector, action, services) = match &settings.direct {
            Some(DirectAction::Act(action, services)) => {
                let kind = match &settings.probe {
                    Probe::Service { .. } => "Service",
                    _ => "Process",
                };
                let text = format!("{kind} {} not running ({detail})", settings.resource.id());
                self.notify(EventKind::Detected(text), out);
                if let ProcessAction::Handler(program) = action {
                    if self.repaired_in_vain(now, index) {
                        return self.handler_failed(
                            now,
                            index,
                            "did not help after repeated attempts",
                            out,
                        );
                    }
                    return self.run_handler(index, program, out);
                }
                (settings.by, action.in_rule(), services.clone())
            }
            Some(DirectAction::OnRestart) => (settings.by, Some(RuleAction::StopStart), None),
            None => return,
        };
        // A module in WAIT has no application to repair.
        if let Some(action) = action.filter(|_| self.posture == ModuleActivity::Running) {
            let resources = vec![format!("{}: {detail}", settings.resource)];
            let detector = detector.to_owned();
            let origin = match settings.direct {
                Some(DirectAction::OnRestart) => FailureOrigin::Outside,
                _ => FailureOrigin::Application,
            };
            let found = Detection { action, detector, rule: None, resources, services, origin };
            self.detected(now, found, out);
        }
    }

    fn run_handler(&mut self, index: usize, program: &str, out: &mut Out<ChecksOutput>) {
        if self.handlers.values().any(|running| *running == index) {
            return;
        }
        let op = Self::take_op(&mut self.ops, self.module);
        self.handlers.insert(op, index);
        let what = Probe::Repair { exec: program.to_owned() };
        let (module, checker) = (self.module, self.checkers[index].settings().id);
        let limit = Some(HANDLER_LIMIT);
        out.push(ChecksOutput::Effect(Effect::Probe { op, module, checker, what, limit }));
    }

    /// Returns who set `resources`, which are the resources that made a rule fire. Each name is
    /// that of a checker or of a caller of `havre set`.
    pub(super) fn finders(&self, resources: &[String]) -> String {
        let mut found: Vec<&str> = Vec::new();
        for text in resources {
            let name = text.split(' ').next().and_then(|word| word.parse().ok());
            let Some(place) = name.and_then(|name| self.resources.find(&name)) else { continue };
            let by = self.resources.by(place);
            if !by.is_empty() && !found.contains(&by) {
                found.push(by);
            }
        }
        // A rule may fire on `cluster()` alone, in which case no resource is involved.
        if found.is_empty() { "failover".to_owned() } else { found.join(", ") }
    }
}

const fn verb_of(action: RuleAction) -> ModuleAction {
    match action {
        RuleAction::Stop => ModuleAction::Stop,
        RuleAction::Wait => ModuleAction::Wait,
        RuleAction::StopStart => ModuleAction::StopStart,
        RuleAction::Swap => ModuleAction::Swap,
        RuleAction::Restart => ModuleAction::Restart,
        RuleAction::Wakeup => ModuleAction::Wakeup,
    }
}
