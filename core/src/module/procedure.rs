//! The procedures of a mirror. A procedure is the list of steps for one state transition, and the
//! [`runner`](super::runner) carries the steps out in order.

use crate::{
    effect::{
        ApplicationCondition, OverwriteRight, ScriptAction,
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
    /// Whether a barrier (such as `fsync`) returns as soon as the secondary has received the data,
    /// even if the data are not yet durable there.
    pub on_receipt: bool,
}

/// The state in which a stop ends.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum StopGoal {
    Stop,
    /// Stay in STOP until the daemon starts again (`boot="auto"`).
    Shutdown,
    /// Go to STOP, and then start again.
    StartAgain,
    /// Go to WAIT so that the peer takes over, which is a switchover.
    Yield,
    Wait(WaitReason),
}

/// The generation in which a new primary writes, and when that generation begins.
#[derive(Debug, Clone, Copy)]
pub struct NextGeneration {
    pub generation: Generation,
    pub begins: GenerationStart,
}

impl StopGoal {
    /// Returns the reason that is shown while the stop is in progress.
    pub fn reason(&self) -> StateReason {
        match self {
            Self::Stop | Self::Shutdown => StateReason::Stop,
            Self::StartAgain => StateReason::StopStart,
            Self::Yield => StateReason::Swap,
            Self::Wait(reason) => reason.clone().into(),
        }
    }
}

/// The point at which the generation of a promotion is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GenerationStart {
    /// Before the data path opens.
    AtOnce,
    /// When the application first needs the generation. See `mirror/deferral.rs`.
    Deferred,
    /// The generation is the current one, in which the peer is expected to rejoin. See
    /// `mirror/rejoining.rs`.
    Continued,
}

pub(super) const CHANGING: RecordChange = RecordChange::Application(ApplicationCondition::Changing);

/// The ways in which a start can differ from a normal start.
#[derive(Debug, Clone, Copy)]
pub struct StartOptions {
    /// Whether the stop scripts must run first, because `stop_prim` has not succeeded since the
    /// application last ran.
    pub repeats_stop: bool,
    /// Whether the node starts only to resynchronise its peer. `prestart` is then skipped, so that
    /// it cannot prevent the failback.
    pub is_failback: bool,
}

/// Returns the procedure from STOP to WAIT.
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

/// Returns the procedure that checks the replicated directories again while the module waits.
pub fn prepare() -> RunningProcedure {
    let steps = vec![ProcedureStep::Volume(VolumeRequest::Prepare)];
    RunningProcedure::new(Goal::Started, State::Wait, State::Wait, ScriptAction::Start, steps)
}

/// Returns the procedure that checks again whether each virtual IP address has a network interface.
pub fn recheck_addresses() -> RunningProcedure {
    let steps = vec![ProcedureStep::AddressLook];
    RunningProcedure::new(Goal::Started, State::Wait, State::Wait, ScriptAction::Start, steps)
}

/// Returns the procedure from WAIT or SECOND to ALONE. This node must already hold the lease.
///
/// `is_handed_over` means that the former primary has reported that it no longer serves. A short
/// test for duplicate addresses is then enough before this node adds the virtual IP.
pub fn promote(
    procedure_options: MirrorProcedureOptions,
    from: State,
    before: Vec<RecordChange>,
    NextGeneration { generation, begins }: NextGeneration,
    is_handed_over: bool,
) -> RunningProcedure {
    let held = begins != GenerationStart::AtOnce;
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
        // The received data must be durable before the record declares this copy complete.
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
    steps.push(if is_handed_over { ProcedureStep::AddressTake } else { ProcedureStep::AddressAdd });
    steps.extend((begins == GenerationStart::Continued).then_some(ProcedureStep::AwaitSecondary));
    if from == State::Second {
        steps.push(ProcedureStep::Script(StartPrim));
    } else {
        let starts = [StartBoth, StartPrim, StartSec];
        steps.extend(starts.map(ProcedureStep::Script));
    }
    RunningProcedure::new(Goal::Promoted, from, State::Alone, ScriptAction::Start, steps)
}

/// Returns the procedure that opens the data path from WAIT without starting the application, so
/// that this node can resynchronise its peer for a failback.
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

/// Returns the procedure that cleans up after a failed start. It stops the application but keeps
/// the data path open for a failback.
pub fn vacate() -> RunningProcedure {
    let mut steps = vec![ProcedureStep::AwaitNote];
    steps.extend([StopSec, StopPrim, StopBoth].map(ProcedureStep::Script));
    steps.push(ProcedureStep::AddressRemove);
    RunningProcedure::new(Goal::Vacated, State::Alone, State::Wait, ScriptAction::Stopwait, steps)
}

/// Returns the procedure that makes this node primary again after a restart of the daemon. The
/// application has kept running in the meantime.
pub fn resume(
    procedure_options: MirrorProcedureOptions,
    before: Vec<RecordChange>,
    NextGeneration { generation, begins }: NextGeneration,
) -> RunningProcedure {
    let held = begins != GenerationStart::AtOnce;
    let (mut changes, mut steps) = (before, Vec::new());
    if !held {
        changes.push(RecordChange::Advance(generation));
        steps.push(ProcedureStep::Commit(generation));
    }
    steps.push(ProcedureStep::Record(changes));
    if procedure_options.replicated {
        steps.push(ProcedureStep::Volume(VolumeRequest::Serve { generation, held }));
    }
    steps.push(ProcedureStep::AddressAdd);
    RunningProcedure::new(Goal::Promoted, State::Alone, State::Alone, ScriptAction::Start, steps)
}

/// Returns the procedure from WAIT to SECOND. The copy is durably recorded as inconsistent before
/// the first block is overwritten.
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
        let overwrites = OverwriteRight::UntilCaughtUp;
        let follow = VolumeRequest::Follow { source, generation, quarantine_as, full, overwrites };
        steps.push(ProcedureStep::Volume(follow));
    }
    RunningProcedure::new(Goal::Following, State::Wait, State::Second, ScriptAction::Start, steps)
}

/// Returns the procedure from WAIT to SECOND for a former primary, whose copy stays current.
pub fn rejoin(
    procedure_options: MirrorProcedureOptions,
    source: NodeId,
    generation: Generation,
) -> RunningProcedure {
    let mut steps =
        [Transition, StartBoth, StartSecond, StartSec].map(ProcedureStep::Script).to_vec();
    if procedure_options.on_receipt && !mutant::active(Mutant::MemoryCountsAsDisk) {
        steps.push(ProcedureStep::Record(vec![RecordChange::NotFlushed]));
    }
    let (quarantine_as, overwrites) = (None, OverwriteRight::Never);
    let follow =
        VolumeRequest::Follow { source, generation, quarantine_as, full: false, overwrites };
    steps.push(ProcedureStep::Volume(follow));
    RunningProcedure::new(Goal::Rejoining, State::Wait, State::Second, ScriptAction::Start, steps)
}

/// Adds another call of `stop_prim force` to the start of the procedure `then`. The call has a
/// short timeout, because the mirror is unprotected while the script runs.
pub fn after_repeated_stop(mut then: RunningProcedure) -> RunningProcedure {
    then.insert(ProcedureStep::Force(StopPrim));
    then.hurried()
}

/// Returns the procedure that reconnects a secondary after the replication stream was lost and the
/// primary continued alone.
pub fn follow_again(
    source: NodeId,
    generation: Generation,
    quarantine_as: Option<Generation>,
    full: bool,
) -> RunningProcedure {
    let steps = vec![
        ProcedureStep::Record(vec![RecordChange::Inconsistent]),
        ProcedureStep::Volume(VolumeRequest::Follow {
            source,
            generation,
            quarantine_as,
            full,
            overwrites: OverwriteRight::UntilCaughtUp,
        }),
    ];
    RunningProcedure::new(Goal::Following, State::Second, State::Second, ScriptAction::Start, steps)
}

/// Returns the procedure that stops everything that is running.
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

/// Returns the procedure that kills the application without running the stop scripts first.
///
/// The kill reaches only the child processes of the scripts. Anything else, such as a container,
/// must be stopped by the stop scripts. Those scripts run after the kill if `may_run` is true,
/// which means that the application may still be running.
pub fn force_stop(
    procedure_options: MirrorProcedureOptions,
    from: State,
    may_run: bool,
) -> RunningProcedure {
    let mut steps = vec![ProcedureStep::Kill, ProcedureStep::AddressRemove];
    steps.extend(
        procedure_options.replicated.then_some(ProcedureStep::Volume(VolumeRequest::Fence)),
    );
    if may_run {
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

/// Returns the procedure that stops what remains of the application from an earlier run of the
/// daemon. The procedure runs after all killable processes have been killed.
pub fn end_leftovers() -> RunningProcedure {
    let steps = [StopPrim, StopBoth].map(ProcedureStep::Force).to_vec();
    RunningProcedure::new(Goal::Cleaned, State::Alone, State::Stop, ScriptAction::Stop, steps)
}

/// Returns the procedure that follows fencing. By then, the virtual IP and the application are
/// already gone.
pub fn after_fence(
    procedure_options: MirrorProcedureOptions,
    from: State,
    goal: Goal,
) -> RunningProcedure {
    // Release the lease first, because the stop scripts may block on a hanging disk.
    let mut steps = vec![ProcedureStep::Release];
    steps.extend([StopPrim, StopBoth].map(ProcedureStep::Force));
    steps.extend([ProcedureStep::Kill, ProcedureStep::AddressRemove]);
    if procedure_options.replicated {
        steps.push(ProcedureStep::Volume(VolumeRequest::Close { clean: false }));
    }
    steps.push(ProcedureStep::Script(Transition));
    RunningProcedure::new(goal, from, State::Wait, ScriptAction::Stopwait, steps)
}

/// Returns the procedure that stops the application and starts it again on the same node.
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

/// Returns the procedure from ALONE to PRIM if `gained` is true, which means that a secondary is
/// now in sync. Otherwise returns the procedure from PRIM to ALONE.
pub fn peer_changed(gained: bool) -> RunningProcedure {
    let (from, to, scripts) = if gained {
        (State::Alone, State::Prim, [StopSec, Transition])
    } else {
        (State::Prim, State::Alone, [Transition, StartSec])
    };
    let steps = scripts.map(ProcedureStep::Script).to_vec();
    RunningProcedure::new(Goal::Notice, from, to, ScriptAction::Start, steps)
}
