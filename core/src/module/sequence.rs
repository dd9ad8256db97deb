//! The steps of a procedure, and the progress of a running procedure. Steps run scripts, change the
//! virtual IP addresses, control the data path and write the module's record.
//!
//! [`procedure`](super::procedure) builds the list of steps for each transition. This file only
//! tracks the current step and what that step is waiting for.

use std::{collections::VecDeque, time::Duration};

use crate::{
    effect::{ScriptAction, ScriptName, VolumeRequest},
    generation::Generation,
    ids::OpId,
    module::record::RecordChange,
    status::{State, WaitReason},
    time::Instant,
};

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ProcedureStep {
    /// Run a script.
    Script(ScriptName),
    /// Run a stop script with `force`.
    Force(ScriptName),
    /// Send a request to the data path.
    Volume(VolumeRequest),
    /// Add the virtual IPs.
    AddressAdd,
    /// Add the virtual IPs that the peer has just released.
    AddressTake,
    /// Remove the virtual IPs.
    AddressRemove,
    /// Check whether the virtual IPs can be added.
    AddressLook,
    /// Write changes to the record and wait until they are durable.
    Record(Vec<RecordChange>),
    /// Ask the quorum to record that this node alone holds the generation.
    Commit(Generation),
    /// Release the lease.
    Release,
    /// Kill the processes that scripts left running.
    Kill,
    /// Wait until the record shows that the application is stopping. The step does not wait if the
    /// state disk is unhealthy.
    AwaitNote,
    /// Wait, for a limited time, until the former primary is an in-sync secondary.
    AwaitSecondary,
    /// Install the table of a farm's packet filter.
    Filter,
    /// Remove a farm's packet filter.
    FilterClear,
    /// Start accepting new clients in a farm.
    Open,
    /// Stop accepting new clients in a farm, and wait until the packet filter leaves new clients to
    /// the other members.
    Close,
}

/// The state that a procedure reaches.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Goal {
    /// The remains of the application from an earlier run of the daemon have been stopped.
    Cleaned,
    /// The module has gone from STOP to WAIT.
    Started,
    /// The application is running on this node.
    Promoted,
    /// This node runs no application, but its data path is open for a failback.
    Vacated,
    /// This node is secondary and replicates from the primary.
    Following,
    /// This node is secondary, and its copy has stayed current since it was primary.
    Rejoining,
    /// The application was stopped and started again on this node.
    Restarted,
    /// Notification scripts have run, and the mode is unchanged.
    Notice,
    /// Everything is stopped, and the module waits for the given reason.
    Waiting(WaitReason),
    /// Everything is stopped, so that the peer can take over.
    Yielded,
    /// Everything is stopped, and the module starts again.
    StartAgain,
    /// The module is in STOP.
    Stopped,
}

/// What a step waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Awaited {
    /// The completion of the command that the step issued.
    Command(OpId),
    /// The completion of the step's write of the record, which may be queued with other writes.
    Record,
    /// The quorum's confirmation that it has recorded the generation.
    Commit,
    /// The completion of the write that records the state of the application.
    Note,
    /// The former primary's report that it is in sync, or this time.
    Secondary(Instant),
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct RunningProcedure {
    /// The state that the procedure reaches.
    pub goal: Goal,
    /// The state before the transition, which is the first argument of the scripts.
    pub from: State,
    /// The state after the transition, which is the second argument of the scripts.
    pub to: State,
    /// The third argument of the scripts.
    pub action: ScriptAction,
    /// If set, forced stop scripts may run at most this long, even if their configured timeout is
    /// longer.
    pub force_limit: Option<Duration>,
    steps: VecDeque<ProcedureStep>,
    waiting: Option<(Awaited, ProcedureStep)>,
}

impl RunningProcedure {
    pub fn new(
        goal: Goal,
        from: State,
        to: State,
        action: ScriptAction,
        steps: Vec<ProcedureStep>,
    ) -> Self {
        Self { goal, from, to, action, force_limit: None, steps: steps.into(), waiting: None }
    }

    /// Limits the forced stop scripts to five seconds, which is enough to send a signal.
    pub fn hurried(self) -> Self {
        Self { force_limit: Some(Duration::from_secs(5)), ..self }
    }

    /// Returns a procedure whose only step kills the processes started by scripts.
    pub fn kill() -> Self {
        Self::new(
            Goal::Notice,
            State::Wait,
            State::Wait,
            ScriptAction::Stop,
            vec![ProcedureStep::Kill],
        )
    }

    /// Removes and returns the next step. Returns `None` while a step is in progress.
    pub fn take_next(&mut self) -> Option<ProcedureStep> {
        if self.waiting.is_some() { None } else { self.steps.pop_front() }
    }

    /// Inserts a step so that it runs next.
    pub fn insert(&mut self, step: ProcedureStep) {
        self.steps.push_front(step);
    }

    pub fn wait_for(&mut self, awaited: Awaited, step: ProcedureStep) {
        self.waiting = Some((awaited, step));
    }

    /// Finishes and returns the current step if it was waiting for `awaited`.
    pub fn completed(&mut self, awaited: Awaited) -> Option<ProcedureStep> {
        self.waiting.take_if(|(waiting, _)| *waiting == awaited).map(|(_, step)| step)
    }

    /// Stops waiting for the current step, and returns that step.
    pub fn abandon(&mut self) -> Option<ProcedureStep> {
        self.waiting.take().map(|(_, step)| step)
    }

    /// Returns the step that is in progress.
    pub fn current(&self) -> Option<&ProcedureStep> {
        self.waiting.as_ref().map(|(_, step)| step)
    }

    /// Returns what the current step is waiting for.
    pub fn awaited(&self) -> Option<Awaited> {
        self.waiting.as_ref().map(|(awaited, _)| *awaited)
    }

    /// Returns whether every step has finished.
    pub fn done(&self) -> bool {
        self.waiting.is_none() && self.steps.is_empty()
    }
}
