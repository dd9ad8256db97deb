//! The state that mirrors and farms need to carry out their procedures.

use std::collections::VecDeque;

use crate::{
    checks::ModuleCall,
    effect::{ApplicationCondition, ModuleCommand, ScriptName},
    event::{Actor, ModuleAction},
    ids::ModuleId,
    image::StaticText,
    machine::earliest,
    module::{
        ModuleStart,
        record::{CommandNumbers, RecordChange, RecordWriter},
        sequence::{Goal, RunningProcedure},
    },
    mutant::{self, Mutant},
    status::{StateReason, WaitReason},
    time::Instant,
};

/// A request that waits until the running procedure has ended.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub enum DeferredRequest {
    /// A command and its originator.
    Command(ModuleCommand, Actor),
    /// A repair that the checks requested.
    Call(ModuleCall),
}

/// The running procedure of a module, the requests that wait for that procedure, and the module's
/// record. `P` identifies the purpose of a change to the record.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct ProcedureRunner<P> {
    pub(in crate::module) record_writer: RecordWriter<P>,
    pub(in crate::module) ops: CommandNumbers,
    pub(in crate::module) sequence: Option<RunningProcedure>,
    /// The notification procedures that are queued behind the running procedure.
    pub(in crate::module) later: VecDeque<RunningProcedure>,
    pub(in crate::module) pending: Option<DeferredRequest>,
    /// If a start script is still delaying a stop at this time, the script is killed.
    pub(in crate::module) grace_period: Option<Instant>,
    /// When a failed write of the record is repeated.
    pub(super) rewrite_at: Option<Instant>,
    /// If set, the current restart affects only these services.
    pub(in crate::module) services: Option<String>,
    /// The start script that failed. The procedure is halted until the checks have decided how to
    /// react.
    #[serde(deserialize_with = "crate::image::words")]
    pub(in crate::module) halted: Option<StaticText>,
    /// A start script that failed although the module kept running. The status shows this failure.
    #[serde(deserialize_with = "crate::image::words")]
    pub(in crate::module) start_failed: Option<StaticText>,
    /// Whether a started module stays in WAIT until the checks release it.
    pub(in crate::module) holds: bool,
    /// The reason why the checks are keeping this module in WAIT.
    pub(in crate::module) held: Option<WaitReason>,
    /// Whether to start the module after cleaning up from an earlier run of the daemon. `None` when
    /// the cleanup is complete.
    pub(in crate::module) start_after_cleaning: Option<bool>,
    pub(in crate::module) address_held: bool,
    /// The number of failed attempts to remove the virtual IPs.
    pub(in crate::module) removals: u32,
    /// The reason for the stop that is in progress.
    pub(in crate::module) ending: StateReason,
    /// The reason for the module's current state. `since` is the time at which that state began.
    pub(in crate::module) reason: StateReason,
    pub(in crate::module) since: Instant,
    /// The state of the application that is in the record or is being written to it.
    noted: ApplicationCondition,
}

impl<P: Clone> ProcedureRunner<P> {
    /// Returns whether a stop command is waiting for the running procedure.
    pub(super) fn stop_waits(&self) -> bool {
        matches!(
            self.pending,
            Some(DeferredRequest::Command(ModuleCommand::Stop | ModuleCommand::Shutdown, _))
        )
    }

    /// Returns the changes that a step writes. A stop does not record that the module is stopped if
    /// a start is waiting, because a crash between the two would lose that start. For the same
    /// reason, a start does not withdraw a stop that is waiting.
    pub(super) fn to_record(&self, changes: &[RecordChange]) -> Vec<RecordChange> {
        let start_waits = matches!(
            self.pending,
            Some(DeferredRequest::Command(
                ModuleCommand::Start | ModuleCommand::StopStart,
                Actor::Administrator
            ))
        );
        let is_due =
            |change: &&RecordChange| !start_waits || **change != RecordChange::Started(false);
        let keeps_stop = self.is_stop_pending() && changes.contains(&RecordChange::Started(true));
        let stop = keeps_stop.then_some(RecordChange::StopRequested(true));
        changes.iter().filter(is_due).cloned().chain(stop).collect()
    }

    /// Returns whether an administrator's stop is waiting, which outlasts the daemon.
    pub(super) fn is_stop_pending(&self) -> bool {
        matches!(
            self.pending,
            Some(DeferredRequest::Command(
                ModuleCommand::Stop | ModuleCommand::ForceStop,
                Actor::Administrator
            ))
        )
    }

    /// Makes a cleanup that is still under way end in a start.
    pub(in crate::module) fn start_when_cleaned(&mut self) {
        self.start_after_cleaning = self.start_after_cleaning.and(Some(true));
    }

    /// Returns whether a change to the record is not durable yet.
    pub fn is_recording(&self) -> bool {
        self.record_writer.is_recording()
    }

    pub(in crate::module) fn deadline(&self) -> Option<Instant> {
        earliest(self.grace_period, self.rewrite_at)
    }

    /// Stores why the checks keep the module in WAIT. A release also drops a deferred request to
    /// wait, because no second release would follow it.
    pub(in crate::module) fn hold(&mut self, reason: Option<WaitReason>) {
        self.held = reason;
        self.pending.take_if(|request| {
            self.held.is_none()
                && matches!(request, DeferredRequest::Call(call) if call.verb == ModuleAction::Wait)
        });
    }

    /// Returns whether the checks have requested a stop that has not begun yet.
    pub(in crate::module) fn is_giving_up(&self) -> bool {
        match &self.pending {
            Some(DeferredRequest::Call(call)) => call.verb == ModuleAction::Stop,
            _ => self.stop_waits(),
        }
    }

    pub fn new(module: ModuleId, beginning: &ModuleStart, now: Instant) -> Self {
        Self {
            noted: beginning.saved.record.application,
            record_writer: RecordWriter::new(module, beginning.saved.record.clone()),
            ops: CommandNumbers::new(module, beginning.last_number),
            sequence: None,
            later: VecDeque::new(),
            pending: None,
            grace_period: None,
            rewrite_at: None,
            services: None,
            halted: None,
            start_failed: None,
            holds: false,
            held: None,
            start_after_cleaning: None,
            address_held: false,
            removals: 0,
            ending: StateReason::Stopped,
            reason: StateReason::NotStarted,
            since: now,
        }
    }

    /// Returns whether this daemon may adopt the application that an earlier daemon left running.
    /// If the record shows a failed start, the status names `start` as the script that failed.
    pub fn may_resume(&mut self, start: ScriptName) -> bool {
        if self.noted == ApplicationCondition::StartFailed {
            self.start_failed = Some(start.file_name());
        }
        let is_whole = self.noted != ApplicationCondition::Changing
            || mutant::active(Mutant::ResumesUnfinishedScripts);
        is_whole && !self.record_writer.durable().is_stop_requested
    }

    /// Returns a change to the record, which tells the next daemon whether the application has
    /// finished starting. Returns `None` if the record is already correct.
    pub fn application_change(&mut self, is_started: bool) -> Option<RecordChange> {
        let condition = match (is_started, self.start_failed) {
            (true, None) => ApplicationCondition::Started,
            (true, Some(_)) => ApplicationCondition::StartFailed,
            (false, _) => ApplicationCondition::Changing,
        };
        let is_new = std::mem::replace(&mut self.noted, condition) != condition;
        is_new.then_some(RecordChange::Application(condition))
    }

    /// Returns whether a new procedure must wait for the running procedure to end.
    pub fn is_busy(&self) -> bool {
        self.sequence.is_some() && self.halted.is_none()
    }

    /// Returns the goal of the running procedure.
    pub fn goal(&self) -> Option<&Goal> {
        self.sequence.as_ref().map(|sequence| &sequence.goal)
    }
}
