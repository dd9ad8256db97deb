//! Handles all inputs of the checks except probe results. These inputs are events from the module
//! or the peer node, and commands from administrators or scripts.

use super::{
    Checks, ChecksOutput, PendingReply, REPLY_LIMIT, SavedChange,
    repair::{Detection, FailureOrigin},
    restart_limit::{ModuleEnd, RetryStage},
};
use crate::{
    checks::{ResourceCause, checker::RunningClasses, failover::ModuleActivity},
    checks_record::{IdleChecker, MaintenanceSwitch},
    config::module::{CheckerClass, StartFailure},
    effect::{Answer, Effect, ModuleCommand, RestartLimitCommand},
    event::{Actor, EventKind},
    ids::RequestId,
    machine::Out,
    resource::{ResourceName, ResourceState},
    rules::RuleAction,
    status::RefusalCode,
    time::Instant,
};

/// A command for the checks, from an administrator or a script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChecksCommand {
    Set {
        resource: ResourceName,
        state: ResourceState,
        /// The name of the user or script that sets the resource, shown in the resource's history.
        by: String,
        /// Whether to record the change in the resource's history.
        history: bool,
    },
    Switch(MaintenanceSwitch, bool),
    /// Enables or disables a class of checkers until the module stops.
    Class(String, bool),
    Loop(RestartLimitCommand),
    /// Replies when the records of the checks and of their module are durable.
    AwaitRecord,
}

/// The arguments of `havre set`: the new state of the resource, the name of the caller, and whether
/// to record the change in the history.
struct ResourceUpdate<'a> {
    state: ResourceState,
    by: &'a str,
    history: bool,
}

impl Checks {
    pub(super) fn posture_changed(
        &mut self,
        now: Instant,
        classes: RunningClasses,
        running: bool,
        out: &mut Out<ChecksOutput>,
    ) {
        self.posture = match (classes.pre, running) {
            (false, _) => ModuleActivity::Off,
            (true, false) => ModuleActivity::Waiting,
            (true, true) => ModuleActivity::Running,
        };
        // An administrator can switch a class of checkers on or off. That setting lasts until the
        // module stops or the machine shuts down. It survives a restart of the daemon if the
        // application is still running.
        let begins = self.posture == ModuleActivity::Waiting && self.inherited;
        self.inherited &= !classes.pre;
        if (!classes.pre || begins) && !self.record.classes.is_empty() {
            self.record.classes.clear();
            self.persist(now, None, out);
        }
        self.classes = classes;
        self.switch_checkers(now, out);
    }

    pub(super) fn stage_changed(
        &mut self,
        now: Instant,
        stage: RetryStage,
        out: &mut Out<ChecksOutput>,
    ) {
        self.restart_limit.enter(now, stage);
        let is_cancelled =
            stage == RetryStage::HasRole && !self.is_calling() && self.restart_limit.cancel_retry();
        if is_cancelled || self.rewrite_at.is_some() {
            self.persist(now, None, out);
        }
    }

    /// Resets the restart limit. Only a stop cancels the automatic start, because any other command
    /// may be refused.
    pub(super) fn administered(
        &mut self,
        now: Instant,
        command: ModuleCommand,
        out: &mut Out<ChecksOutput>,
    ) {
        let is_changed = match command {
            // The daemon is exiting, so nobody has dealt with the failures.
            ModuleCommand::Shutdown => return self.restart_limit.end(Some(ModuleEnd::Shutdown)),
            ModuleCommand::Stop | ModuleCommand::ForceStop => {
                self.writes.iter_mut().for_each(|(_, call)| {
                    call.take_if(|call| call.by == Actor::Retry);
                });
                self.restart_limit.end(Some(ModuleEnd::Stop));
                self.restart_limit.reset() | self.restart_limit.cancel_retry()
            }
            ModuleCommand::Start
            | ModuleCommand::Prim { .. }
            | ModuleCommand::PrimRestored { .. }
            | ModuleCommand::StopStart
            | ModuleCommand::Second { .. } => {
                self.restart_limit.end(None);
                self.restart_limit.reset()
            }
            _ => self.restart_limit.reset(),
        };
        if is_changed {
            self.persist(now, None, out);
        }
    }

    /// Starts and stops checkers to match the running classes and the maintenance switches.
    pub(super) fn switch_checkers(&mut self, now: Instant, out: &mut Out<ChecksOutput>) {
        for index in 0..self.checkers.len() {
            let settings = self.checkers[index].settings();
            let by_hand = match &settings.class {
                CheckerClass::User(name) => {
                    self.classes.pre && self.record.classes.get(name) == Some(&true)
                }
                class => {
                    self.classes.run(class) && self.record.classes.get(class.word()) != Some(&false)
                }
            };
            let switched = match settings.by {
                "errd" => self.record.switches.errd,
                _ => self.record.switches.checker,
            };
            let paused = self.disk_stalls && settings.class == CheckerClass::Prim;
            let (on, by) = (by_hand && switched && !paused, settings.by);
            if on == self.checkers[index].runs() {
                continue;
            }
            let place = self.places[index];
            self.resources.set_active(now, place, on, by);
            self.handlers.retain(|_, handled| on || *handled != index);
            self.tries.remove(&index);
            let mut outputs = Out::new();
            self.checkers[index].switch(now, on, &mut outputs);
            self.apply_checker_output(now, index, outputs, out);
        }
        self.send_due_probes(now, out);
    }

    pub(super) fn never_enabled(&self) -> Vec<IdleChecker> {
        let idle = |checker: &super::Checker| match &checker.settings().class {
            CheckerClass::User(class) if !self.record.classes.contains_key(class) => {
                let resource = checker.settings().resource.to_string();
                Some(IdleChecker { resource, class: class.clone() })
            }
            _ => None,
        };
        self.checkers.iter().filter_map(idle).collect()
    }

    pub(super) fn peer_resources(&mut self, now: Instant, states: &[ResourceState]) {
        // A peer with a different configuration exports different resources, so ignore its states.
        if states.len() != self.exported.len() {
            return;
        }
        for (place, state) in self.exported.clone().into_iter().zip(states) {
            let changed = self.resources.set_remote(place, *state);
            if !changed || *state != ResourceState::Down {
                continue;
            }
            // The peer can no longer reach the target of a shared checker. Probe immediately to
            // find out whether this node still can.
            for (checker, own) in self.checkers.iter_mut().zip(&self.places) {
                if *own == place && checker.settings().shared {
                    checker.hurry(now);
                }
            }
        }
    }

    pub(super) fn start_failed(&mut self, now: Instant, script: &str, out: &mut Out<ChecksOutput>) {
        let action = match self.settings.on_start_failure {
            StartFailure::Stop => RuleAction::Stop,
            StartFailure::Failover => RuleAction::StopStart,
            StartFailure::Ignore => return,
        };
        let found = Detection {
            action,
            detector: script.to_owned(),
            rule: None,
            resources: vec![format!("{script} failed")],
            services: None,
            origin: FailureOrigin::Application,
        };
        self.detected(now, found, out);
    }

    pub(super) fn asked(
        &mut self,
        now: Instant,
        request: RequestId,
        command: ChecksCommand,
        out: &mut Out<ChecksOutput>,
    ) {
        let answer = match command {
            ChecksCommand::Set { resource, state, by, history } => self.set_from_outside(
                now,
                &resource,
                ResourceUpdate { state, by: &by, history },
                out,
            ),
            ChecksCommand::Switch(switch, on) => self.switch(now, switch, on, out),
            ChecksCommand::Class(class, on) => self.enable(now, class, on, out),
            ChecksCommand::AwaitRecord => {
                return self.reply_when_saved(now, request, SavedChange::Any);
            }
            ChecksCommand::Loop(verb) => {
                match verb {
                    RestartLimitCommand::Increment { by } if by == super::DRILL_DETECTOR => {
                        let text =
                            "the application did not keep running after its start".to_owned();
                        self.notify(EventKind::Detected(text), out);
                        self.begin_probation(self.settings.proof_time().unwrap_or_default());
                        self.persist(now, None, out);
                        return self.reply_when_saved(now, request, SavedChange::Probation);
                    }
                    RestartLimitCommand::Increment { by } => {
                        self.restart_limit.increment(now);
                        let text = format!("incloop called by {by}");
                        self.notify(EventKind::Detected(text), out);
                        self.persist(now, None, out);
                    }
                    RestartLimitCommand::Reset if self.restart_limit.reset() => {
                        self.persist(now, None, out)
                    }
                    RestartLimitCommand::Reset | RestartLimitCommand::Check => {}
                }
                Answer::Loop(self.restart_limit.status(now))
            }
        };
        out.push(ChecksOutput::Effect(Effect::Answer { request, answer }));
    }

    /// Accepts the fulfilled requests if the record is durable, and refuses those that are overdue.
    pub(super) fn reply_to_fulfilled(&mut self, now: Instant, out: &mut Out<ChecksOutput>) {
        let (is_own_saved, is_module_saved) = (self.is_saved(), !self.is_module_recording);
        let is_saved = |change| is_own_saved && (is_module_saved || change != SavedChange::Any);
        for reply in self.fulfilled.extract_if(.., |it| is_saved(it.change) || now >= it.until) {
            let is_saved = is_saved(reply.change);
            let answer = match reply.change {
                SavedChange::Stop | SavedChange::Any if is_saved => Answer::Accepted,
                SavedChange::Probation if is_saved => Answer::Loop(self.restart_limit.status(now)),
                SavedChange::Stop => {
                    let text = "the module stays stopped, but a reboot would start it, because the \
                                state directory cannot be written; repair its disk, and Havre \
                                saves the stop by itself";
                    Answer::refused(RefusalCode::Other, text.to_owned())
                }
                SavedChange::Probation | SavedChange::Any => {
                    let text = "the state directory cannot be written; repair its disk";
                    Answer::refused(RefusalCode::Other, text.to_owned())
                }
            };
            out.push(ChecksOutput::Effect(Effect::Answer { request: reply.request, answer }));
        }
    }

    pub(super) fn reply_when_saved(
        &mut self,
        now: Instant,
        request: RequestId,
        change: SavedChange,
    ) {
        self.fulfilled.push(PendingReply { request, until: now + REPLY_LIMIT, change });
    }

    fn set_from_outside(
        &mut self,
        now: Instant,
        resource: &ResourceName,
        ResourceUpdate { state, by, history }: ResourceUpdate<'_>,
        out: &mut Out<ChecksOutput>,
    ) -> Answer {
        // Havre sets its built-in resources itself and would overwrite a value from a script.
        if resource.is_own() {
            let text = format!(
                "{resource} is a built-in resource that only Havre sets: use a resource of class \
                 custom"
            );
            return Answer::refused(RefusalCode::InvalidRequest, text);
        }
        let Some(place) = self.resources.place(resource, now) else {
            let text = format!("no room for {resource}: this module has too many resources");
            return Answer::refused(RefusalCode::InvalidRequest, text);
        };
        let before = self.resources.state(place);
        self.set(now, place, state, ResourceCause { by, detail: "" }, out);
        if !history && before != state {
            self.resources.forget_last(place);
        }
        for (checker, own) in self.checkers.iter_mut().zip(&self.places) {
            if *own == place {
                checker.note_resource_set();
            }
        }
        Answer::Accepted
    }

    fn switch(
        &mut self,
        now: Instant,
        switch: MaintenanceSwitch,
        on: bool,
        out: &mut Out<ChecksOutput>,
    ) -> Answer {
        let switches = &mut self.record.switches;
        match switch {
            MaintenanceSwitch::Errd => switches.errd = on,
            MaintenanceSwitch::Checker => switches.checker = on,
            MaintenanceSwitch::Failover => switches.failover = Some(on),
            MaintenanceSwitch::Boot if !self.settings.boot_by_switch => {
                let text = "boot is set in userconfig.xml: change <service boot=\"...\"> there";
                return Answer::refused(RefusalCode::Conflict, text.to_owned());
            }
            MaintenanceSwitch::Boot => switches.boot = Some(on),
        }
        let word = if on { "on" } else { "off" };
        self.notify(EventKind::Message(format!("{} switched {word}", switch.word())), out);
        self.show_switches(now);
        self.persist(now, None, out);
        if switch == MaintenanceSwitch::Failover {
            out.push(ChecksOutput::Failover(on));
        }
        self.switch_checkers(now, out);
        Answer::Accepted
    }

    /// Publishes the maintenance switches as resources of class `usersetting`.
    pub(super) fn show_switches(&mut self, now: Instant) {
        let switches = self.record.switches;
        let shown = [
            ("errd", Some(switches.errd)),
            ("checker", Some(switches.checker)),
            ("failover", switches.failover),
            ("boot", switches.boot),
        ];
        for (id, position) in shown {
            let name = ResourceName::new("usersetting", id);
            if let (Some(on), Some(place)) = (position, self.resources.place(&name, now)) {
                let state = if on { ResourceState::Up } else { ResourceState::Down };
                self.resources.set(now, place, state, "havre", "");
            }
        }
    }

    fn enable(
        &mut self,
        now: Instant,
        class: String,
        on: bool,
        out: &mut Out<ChecksOutput>,
    ) -> Answer {
        let known = |c: &super::Checker| c.settings().class.word() == class;
        if !self.checkers.iter().any(known) {
            return Answer::refused(
                RefusalCode::NotFound,
                format!("no checker of this module is of class {class}"),
            );
        }
        let word = if on { "enabled" } else { "disabled" };
        self.notify(EventKind::Message(format!("class {class} {word}")), out);
        self.record.classes.insert(class, on);
        self.persist(now, None, out);
        self.switch_checkers(now, out);
        Answer::Accepted
    }
}
