//! The steps of each transition of a mirror, in order, as data; [`runner`](super::runner) carries
//! them out.

use crate::{
    effect::{
        ApplicationCondition, ScriptAction,
        ScriptName::{
            Poststop, Prestart, StartBoth, StartPrim, StartSec, StartSecond, StopBoth, StopPrim,
            StopSec, StopSecond, Transition,
        },
        VolumeRequest,
    },
    generation::Generation,
    ids::NodeId,
    module::{
        record::RecordChange,
        sequence::{Goal, ProcedureStep, RunningProcedure},
    },
    mutant::{self, Mutant},
    status::{State, StateReason, WaitReason},
};

#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub struct MirrorProcedureOptions {
    /// Whether files are replicated.
    pub replicated: bool,
    /// Barriers return when the secondary has received their bytes, durable there or not.
    pub on_receipt: bool,
}

/// What a stop leads to.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum StopGoal {
    Stop,
    /// STOP, until the daemon starts again (`boot="auto"`).
    Shutdown,
    /// STOP, then start.
    StartAgain,
    /// WAIT, the peer is to take over.
    Yield,
    Wait(WaitReason),
}

/// The generation in which a new primary writes, and when it begins.
#[derive(Debug, Clone, Copy)]
pub struct NextGeneration {
    pub generation: Generation,
    pub begins: GenerationStart,
}

impl StopGoal {
    /// What is shown while the stop is under way.
    pub fn reason(&self) -> StateReason {
        match self {
            Self::Stop | Self::Shutdown => StateReason::Stop,
            Self::StartAgain => StateReason::StopStart,
            Self::Yield => StateReason::Swap,
            Self::Wait(reason) => reason.clone().into(),
        }
    }
}

/// When the generation of a promotion is put on record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GenerationStart {
    /// Before the data path opens.
    AtOnce,
    /// When the application needs it; see `mirror/deferral.rs`.
    Deferred,
}

pub(super) const CHANGING: RecordChange = RecordChange::Application(ApplicationCondition::Changing);

/// What distinguishes a start from the usual one.
#[derive(Debug, Clone, Copy)]
pub struct StartOptions {
    /// `stop_prim` has not succeeded since the application last ran.
    pub repeats_stop: bool,
    /// The node only hands its data over, which no `prestart` may prevent.
    pub is_failback: bool,
}

/// STOP to WAIT.
pub fn start(procedure_options: MirrorProcedureOptions, options: StartOptions) -> RunningProcedure {
    let mut steps = vec![ProcedureStep::Record(vec![RecordChange::Started(true), CHANGING])];
    if options.repeats_stop {
        steps.extend([StopPrim, StopBoth].map(ProcedureStep::Force));
    }
    steps.push(ProcedureStep::Script(Transition));
    steps.extend((!options.is_failback).then_some(ProcedureStep::Script(Prestart)));
    if procedure_options.replicated {
        steps.push(ProcedureStep::Volume(VolumeRequest::Prepare));
    }
    RunningProcedure::new(Goal::Started, State::Stop, State::Wait, ScriptAction::Start, steps)
}

/// Checks the replicated directories again while the module waits.
pub fn prepare() -> RunningProcedure {
    let steps = vec![ProcedureStep::Volume(VolumeRequest::Prepare)];
    RunningProcedure::new(Goal::Started, State::Wait, State::Wait, ScriptAction::Start, steps)
}

/// Checks again whether there is a network interface for each virtual address.
pub fn look() -> RunningProcedure {
    let steps = vec![ProcedureStep::AddressLook];
    RunningProcedure::new(Goal::Started, State::Wait, State::Wait, ScriptAction::Start, steps)
}

/// WAIT or SECOND to ALONE, once the right to run is held. `handed`: the former primary says that
/// it serves nothing any more, so its address can be taken with a short test.
pub fn promote(
    procedure_options: MirrorProcedureOptions,
    from: State,
    before: Vec<RecordChange>,
    NextGeneration { generation, begins }: NextGeneration,
    handed: bool,
) -> RunningProcedure {
    let held = begins == GenerationStart::Deferred;
    let mut changes = before;
    changes.push(if held { RecordChange::Settled } else { RecordChange::Advance(generation) });
    changes.push(RecordChange::WasPrimary(true));
    changes.push(CHANGING);
    let mut steps = Vec::new();
    let settles = !mutant::active(Mutant::PromoteBeforeSettled);
    if from == State::Second
        && procedure_options.replicated
        && procedure_options.on_receipt
        && settles
    {
        // What was received must be durable before the record calls this copy complete.
        steps.push(ProcedureStep::Volume(VolumeRequest::Settle));
    }
    if !held {
        steps.push(ProcedureStep::Commit(generation));
    }
    steps.push(ProcedureStep::Record(changes));
    if from == State::Second {
        steps.push(ProcedureStep::Script(StopSecond));
    }
    steps.push(ProcedureStep::Script(Transition));
    if procedure_options.replicated {
        steps.push(ProcedureStep::Volume(VolumeRequest::Serve { generation, held }));
    }
    steps.push(if handed { ProcedureStep::AddressTake } else { ProcedureStep::AddressAdd });
    if from == State::Second {
        steps.push(ProcedureStep::Script(StartPrim));
    } else {
        let starts = [StartBoth, StartPrim, StartSec];
        steps.extend(starts.map(ProcedureStep::Script));
    }
    RunningProcedure::new(Goal::Promoted, from, State::Alone, ScriptAction::Start, steps)
}

/// WAIT to the source of a failback: the data path is opened, and no application starts.
pub fn offer_data(before: Vec<RecordChange>, generation: Generation) -> RunningProcedure {
    let mut changes = before;
    changes.push(RecordChange::Advance(generation));
    changes.push(CHANGING);
    let steps = vec![
        ProcedureStep::Commit(generation),
        ProcedureStep::Record(changes),
        ProcedureStep::Volume(VolumeRequest::Serve { generation, held: false }),
    ];
    RunningProcedure::new(Goal::Vacated, State::Wait, State::Wait, ScriptAction::Start, steps)
}

/// Stops what a failed start has left, and keeps the data path open for a failback.
pub fn vacate() -> RunningProcedure {
    let mut steps = vec![ProcedureStep::AwaitNote];
    steps.extend([StopSec, StopPrim, StopBoth].map(ProcedureStep::Script));
    steps.push(ProcedureStep::AddressRemove);
    RunningProcedure::new(Goal::Vacated, State::Alone, State::Wait, ScriptAction::Stopwait, steps)
}

/// Goes on as primary after a restart of the daemon alone: the application never stopped.
pub fn resume(
    procedure_options: MirrorProcedureOptions,
    before: Vec<RecordChange>,
    generation: Generation,
) -> RunningProcedure {
    let mut changes = before;
    changes.push(RecordChange::Advance(generation));
    let mut steps = vec![ProcedureStep::Commit(generation), ProcedureStep::Record(changes)];
    if procedure_options.replicated {
        steps.push(ProcedureStep::Volume(VolumeRequest::Serve { generation, held: false }));
    }
    steps.push(ProcedureStep::AddressAdd);
    RunningProcedure::new(Goal::Promoted, State::Alone, State::Alone, ScriptAction::Start, steps)
}

/// WAIT to SECOND. Before the first block is overwritten, the copy is durably inconsistent.
pub fn follow(
    procedure_options: MirrorProcedureOptions,
    source: NodeId,
    generation: Generation,
    quarantine_as: Option<Generation>,
    full: bool,
) -> RunningProcedure {
    let mut steps = vec![ProcedureStep::Record(vec![RecordChange::Inconsistent])];
    let starts = [Transition, StartBoth, StartSecond, StartSec];
    steps.extend(starts.map(ProcedureStep::Script));
    if procedure_options.replicated {
        let follow = VolumeRequest::Follow { source, generation, quarantine_as, full };
        steps.push(ProcedureStep::Volume(follow));
    }
    RunningProcedure::new(Goal::Following, State::Wait, State::Second, ScriptAction::Start, steps)
}

/// Calls `stop_prim force` once more, but not for long, because the pair is unprotected meanwhile.
pub fn after_repeated_stop(mut then: RunningProcedure) -> RunningProcedure {
    then.insert(ProcedureStep::Force(StopPrim));
    then.hurried()
}

/// SECOND again, after the data path was cut and the primary went on.
pub fn follow_again(source: NodeId, generation: Generation, full: bool) -> RunningProcedure {
    let steps = vec![
        ProcedureStep::Record(vec![RecordChange::Inconsistent]),
        ProcedureStep::Volume(VolumeRequest::Follow {
            source,
            generation,
            quarantine_as: None,
            full,
        }),
    ];
    RunningProcedure::new(Goal::Following, State::Second, State::Second, ScriptAction::Start, steps)
}

/// Stops whatever runs.
pub fn stop(
    procedure_options: MirrorProcedureOptions,
    from: State,
    after: &StopGoal,
    clean: bool,
) -> RunningProcedure {
    let (goal, to, action) = match after {
        StopGoal::Stop | StopGoal::Shutdown => (Goal::Stopped, State::Stop, ScriptAction::Stop),
        StopGoal::StartAgain => (Goal::StartAgain, State::Stop, ScriptAction::Stopstart),
        StopGoal::Yield => (Goal::Yielded, State::Wait, ScriptAction::Stopstart),
        StopGoal::Wait(reason) => {
            (Goal::Waiting(reason.clone()), State::Wait, ScriptAction::Stopwait)
        }
    };
    let mut steps = vec![ProcedureStep::AwaitNote];
    let stops: &[_] = match from {
        State::Alone => &[StopSec, StopPrim, StopBoth],
        State::Prim => &[StopPrim, StopBoth],
        State::Second => &[StopSec, StopSecond, StopBoth],
        State::Stop | State::Wait | State::Up => &[],
    };
    steps.extend(stops.iter().map(|s| ProcedureStep::Script(*s)));
    steps.push(ProcedureStep::AddressRemove);
    if procedure_options.replicated {
        steps.push(ProcedureStep::Volume(VolumeRequest::Close { clean }));
    }
    steps.push(ProcedureStep::Release);
    steps.push(ProcedureStep::Script(Transition));
    if to == State::Stop {
        steps.extend([StopSec, StopPrim, StopSecond, StopBoth].map(ProcedureStep::Force));
        steps.extend([ProcedureStep::Script(Poststop), ProcedureStep::Kill]);
    }
    if *after == StopGoal::Stop {
        steps.push(ProcedureStep::Record(vec![RecordChange::Started(false)]));
    }
    RunningProcedure::new(goal, from, to, action, steps)
}

/// Stops without asking scripts first. Only the stop scripts can end an application that is not
/// their descendant, such as a container, so they follow if it `may_run`.
pub fn force_stop(
    procedure_options: MirrorProcedureOptions,
    from: State,
    may_run: bool,
) -> RunningProcedure {
    let mut steps = vec![ProcedureStep::Kill, ProcedureStep::AddressRemove];
    if may_run {
        steps.extend(
            procedure_options.replicated.then_some(ProcedureStep::Volume(VolumeRequest::Fence)),
        );
        steps.push(ProcedureStep::Release);
        steps.extend([StopPrim, StopBoth].map(ProcedureStep::Force));
    }
    if procedure_options.replicated {
        steps.push(ProcedureStep::Volume(VolumeRequest::Close { clean: false }));
    }
    steps.extend([
        ProcedureStep::Release,
        ProcedureStep::Script(Poststop),
        ProcedureStep::Record(vec![RecordChange::Started(false)]),
    ]);
    RunningProcedure::new(Goal::Stopped, from, State::Stop, ScriptAction::Stop, steps).hurried()
}

/// Ends what an earlier daemon may have left of the application, after all that can be killed is.
pub fn end_leftovers() -> RunningProcedure {
    let steps = [StopPrim, StopBoth].map(ProcedureStep::Force).to_vec();
    RunningProcedure::new(Goal::Cleaned, State::Alone, State::Stop, ScriptAction::Stop, steps)
}

/// What follows an emergency stop: address and application are gone already.
pub fn after_fence(
    procedure_options: MirrorProcedureOptions,
    from: State,
    goal: Goal,
) -> RunningProcedure {
    // The lease goes first, because the stop scripts may wait for a disk that hangs.
    let mut steps = vec![ProcedureStep::Release];
    steps.extend([StopPrim, StopBoth].map(ProcedureStep::Force));
    steps.extend([ProcedureStep::Kill, ProcedureStep::AddressRemove]);
    if procedure_options.replicated {
        steps.push(ProcedureStep::Volume(VolumeRequest::Close { clean: false }));
    }
    steps.push(ProcedureStep::Script(Transition));
    RunningProcedure::new(goal, from, State::Wait, ScriptAction::Stopwait, steps)
}

/// Stops and starts the application in place.
pub fn restart(state: State) -> RunningProcedure {
    let scripts: &[_] = match state {
        State::Prim => &[StopPrim, StopBoth, StartBoth, StartPrim],
        State::Alone => &[StopSec, StopPrim, StopBoth, StartBoth, StartPrim, StartSec],
        _ => &[StopSec, StopSecond, StopBoth, StartBoth, StartSecond, StartSec],
    };
    let scripts = scripts.iter().map(|s| ProcedureStep::Script(*s));
    let steps = [ProcedureStep::AwaitNote].into_iter().chain(scripts).collect();
    RunningProcedure::new(Goal::Restarted, state, state, ScriptAction::Start, steps)
}

/// ALONE to PRIM and back.
pub fn peer_changed(gained: bool) -> RunningProcedure {
    let (from, to, scripts) = if gained {
        (State::Alone, State::Prim, [StopSec, Transition])
    } else {
        (State::Prim, State::Alone, [Transition, StartSec])
    };
    let steps = scripts.map(ProcedureStep::Script).to_vec();
    RunningProcedure::new(Goal::Notice, from, to, ScriptAction::Start, steps)
}
