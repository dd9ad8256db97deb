//! A list of steps carried out one after the other: scripts, address, data path, record.
//!
//! Which steps a transition takes is data, built by [`procedure`](super::procedure); this part
//! only remembers where it stands and which order it waits for.

use std::{collections::VecDeque, time::Duration};

use crate::{
    effect::{ScriptAction, ScriptName, VolumeRequest},
    generation::Generation,
    ids::OpId,
    module::record::RecordChange,
    status::{State, WaitReason},
};

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ProcedureStep {
    /// Run a script.
    Script(ScriptName),
    /// Run a stop script with `force`.
    Force(ScriptName),
    /// Order the data path.
    Volume(VolumeRequest),
    /// Set the virtual addresses.
    AddressAdd,
    /// Set the virtual addresses that the peer has just given up.
    AddressTake,
    /// Remove the virtual addresses.
    AddressRemove,
    /// Look whether the virtual addresses can be set.
    AddressLook,
    /// Make a change of the record durable.
    Record(Vec<RecordChange>),
    /// Have the quorum record that this node alone holds the generation.
    Commit(Generation),
    /// Give the right to run back.
    Release,
    /// Kill what scripts left running.
    Kill,
    /// Wait until it is on record that the application is being stopped, unless the disk is sick.
    AwaitNote,
    /// Farm: tell the packet filter what it is to do.
    Filter,
    /// Farm: take the packet filter away.
    FilterClear,
    /// Farm: new clients may come.
    Open,
    /// Farm: new clients go elsewhere, and the filter has let go.
    Close,
}

/// Where a sequence leads.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Goal {
    /// What an earlier daemon has left of the application is ended.
    Cleaned,
    /// From STOP to WAIT.
    Started,
    /// The application runs here.
    Promoted,
    /// This node is the source of the data for a failback, and runs no application.
    Vacated,
    /// This node follows the primary.
    Following,
    /// The application was stopped and started in place.
    Restarted,
    /// A script that changes nothing else.
    Notice,
    /// Everything is stopped; wait for this reason.
    Waiting(WaitReason),
    /// Everything is stopped; the peer is to take over.
    Yielded,
    /// Everything is stopped, and is started again.
    StartAgain,
    /// STOP.
    Stopped,
}

/// What a step waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Awaited {
    /// An order that was given for it alone.
    Command(OpId),
    /// The change of the record, behind which others may stand in the queue.
    Record,
    /// The quorum has the generation on record.
    Commit,
    /// The condition of the application is on record.
    Note,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct RunningProcedure {
    /// Where it leads.
    pub goal: Goal,
    /// First script argument: the state it starts from.
    pub from: State,
    /// Second script argument: the state it leads to.
    pub to: State,
    /// Third script argument.
    pub action: ScriptAction,
    /// Limit of its forced stop scripts, if it is shorter than the configured one.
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

    /// Gives its forced stop scripts only the time that it takes to send a signal.
    pub fn hurried(self) -> Self {
        Self { force_limit: Some(Duration::from_secs(5)), ..self }
    }

    /// Kills what scripts have started, and changes nothing else.
    pub fn kill() -> Self {
        Self::new(
            Goal::Notice,
            State::Wait,
            State::Wait,
            ScriptAction::Stop,
            vec![ProcedureStep::Kill],
        )
    }

    /// Takes the next step, if no step is under way.
    pub fn take_next(&mut self) -> Option<ProcedureStep> {
        if self.waiting.is_some() { None } else { self.steps.pop_front() }
    }

    /// Puts a step in front of the others.
    pub fn insert(&mut self, step: ProcedureStep) {
        self.steps.push_front(step);
    }

    pub fn wait_for(&mut self, awaited: Awaited, step: ProcedureStep) {
        self.waiting = Some((awaited, step));
    }

    /// The step that waited for this, if any did.
    pub fn completed(&mut self, awaited: Awaited) -> Option<ProcedureStep> {
        self.waiting.take_if(|(waiting, _)| *waiting == awaited).map(|(_, step)| step)
    }

    /// Stops waiting for the step under way, and returns it.
    pub fn abandon(&mut self) -> Option<ProcedureStep> {
        self.waiting.take().map(|(_, step)| step)
    }

    /// The step under way.
    pub fn current(&self) -> Option<&ProcedureStep> {
        self.waiting.as_ref().map(|(_, step)| step)
    }

    /// What the step under way waits for.
    pub fn awaited(&self) -> Option<Awaited> {
        self.waiting.as_ref().map(|(awaited, _)| *awaited)
    }

    /// Whether every step has ended.
    pub fn done(&self) -> bool {
        self.waiting.is_none() && self.steps.is_empty()
    }
}
