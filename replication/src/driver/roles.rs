//! The role of a data path (idle, source or target), and how the control loop's commands change it.
//! The source runs on the primary, and the target runs on the secondary.
//!
//! ```text
//!   source <-- Serve -- idle -- Follow --> target -- Serve --> source
//! ```
//! `Close` returns the data path to idle. Before a target executes `Serve` or `Close`, it makes
//! everything that it has received durable. Commands run one after the other, except that `Fence`
//! and `Probe` run immediately.

use std::collections::VecDeque;

use havre_core::{
    effect::{Outcome, PrecopyRequest, VolumeEvent, VolumeRequest},
    ids::OpId,
    replication::{
        source::SourceCommand,
        target::{TargetCommand, TargetInput},
    },
};

use super::{SourceDriver, TargetDriver};

#[derive(Debug, Clone, Default)]
pub enum DataPathRole<S, T> {
    #[default]
    Idle,
    Source(Box<S>),
    Target(Box<T>),
}

impl<S: SourceDriver, T: TargetDriver> DataPathRole<S, T> {
    fn relink(&mut self) -> Outcome {
        match self {
            Self::Idle => {}
            // If the port cannot be opened, the next admission reports that.
            Self::Source(source) => _ = source.relink(),
            Self::Target(target) => target.relink(),
        }
        Outcome::Done
    }
}

#[derive(Debug, Clone)]
struct RunningCommand<A> {
    op: OpId,
    request: VolumeRequest,
    asker: A,
    /// The result from the role's state machine. It is stored here while the role is being changed.
    outcome: Outcome,
}

/// The current role, and the commands that are running or waiting. `A` identifies the recipient of
/// a command's reply.
#[derive(Debug, Clone)]
pub struct DataPathRoles<S, T, A> {
    pub role: DataPathRole<S, T>,
    running: Option<RunningCommand<A>>,
    waiting: VecDeque<(VolumeRequest, A)>,
    last_op: u64,
    /// Whether the local data come from a pre-copy, and have not been resynchronised since.
    is_precopied: bool,
    /// Whether the last role was a target that caught up.
    was_in_sync: bool,
}

impl<S, T, A> Default for DataPathRoles<S, T, A> {
    fn default() -> Self {
        Self {
            role: DataPathRole::Idle,
            running: None,
            waiting: VecDeque::new(),
            last_op: 0,
            is_precopied: false,
            was_in_sync: false,
        }
    }
}

impl<S: SourceDriver, T: TargetDriver, A> DataPathRoles<S, T, A> {
    const fn next_op(&mut self) -> OpId {
        self.last_op += 1;
        OpId(self.last_op)
    }

    fn precopy(&mut self, request: PrecopyRequest) -> Outcome {
        match (request, &mut self.role) {
            (PrecopyRequest::Continue { node, certificate_name }, DataPathRole::Source(source)) => {
                return source.continue_precopy(node, &certificate_name);
            }
            (PrecopyRequest::Continue { .. }, _) => {
                return Outcome::Failed("the node is no longer the primary".into());
            }
            (PrecopyRequest::Cancel, DataPathRole::Source(source)) => source.cancel_precopy(),
            (PrecopyRequest::Cancel, _) => {}
            (PrecopyRequest::Trust, _) => self.is_precopied = true,
        }
        Outcome::Done
    }

    /// The module knows nothing of a pre-copy, so it treats the local data as unknown files.
    fn spare_precopied(&mut self, request: &mut VolumeRequest) {
        match (request, &self.role) {
            (VolumeRequest::Follow { quarantine_as, full, .. }, _) if self.is_precopied => {
                (*quarantine_as, *full) = (None, false);
            }
            (VolumeRequest::Serve { .. }, _)
            | (VolumeRequest::Close { .. }, DataPathRole::Target(_)) => {
                self.is_precopied = false;
            }
            _ => {}
        }
    }

    /// Tells a new role what depends on the request and on the previous role.
    fn instruct(&mut self, request: &VolumeRequest) {
        match (request, &mut self.role) {
            (VolumeRequest::Follow { overwrites, .. }, DataPathRole::Target(target)) => {
                target.state().machine.limit_overwrites(*overwrites);
            }
            (VolumeRequest::Serve { .. }, DataPathRole::Source(source)) if self.was_in_sync => {
                let inherited = source.inherited_regions();
                source.state().machine.inherit(inherited);
            }
            // The copy of a stopped module may have been changed.
            (VolumeRequest::Prepare, _) => {}
            _ => return,
        }
        self.was_in_sync = false;
    }

    /// Passes a command to the role's state machine. Returns `false` if the command does not apply
    /// to the current role.
    fn pass_on(&mut self, op: OpId, request: &VolumeRequest) -> bool {
        use DataPathRole::{Source, Target};
        use VolumeRequest::{Admit, Close, Serve, Settle, Standalone};
        match (request, &mut self.role) {
            (&Serve { generation, held }, Source(source)) => {
                source.command(op, SourceCommand::Serve { generation, held });
            }
            (&Admit { peer, full }, Source(it)) => it.admit_peer(op, peer, full),
            (&Standalone { generation }, Source(it)) => {
                it.command(op, SourceCommand::Standalone(generation))
            }
            (VolumeRequest::Dismiss, Source(it)) => it.command(op, SourceCommand::Dismiss),
            (VolumeRequest::Suspend, Source(it)) => it.command(op, SourceCommand::Suspend),
            (&Close { clean }, Source(it)) => it.command(op, SourceCommand::Close { clean }),
            (Serve { .. }, Target(target)) => target.command(op, TargetCommand::Serve),
            (Settle, Target(target)) => target.command(op, TargetCommand::Settle),
            (Close { .. }, Target(target)) => target.command(op, TargetCommand::Close),
            _ => return false,
        }
        true
    }
}

/// A module's data path on one node.
pub trait DataPathDriver {
    type Source: SourceDriver;
    type Target: TargetDriver;
    type Asker;

    fn roles(&mut self) -> &mut DataPathRoles<Self::Source, Self::Target, Self::Asker>;
    /// Ends the current role. What follows depends on the request: `Prepare` checks the copy,
    /// `Serve` and `Follow` open the copy, and `Close` does nothing more. Returns `None` if the
    /// change continues in the background. The implementation then calls
    /// [`role_changed`](Self::role_changed) later.
    fn change_role(&mut self, request: &VolumeRequest) -> Option<Outcome>;
    fn answer(&mut self, asker: Self::Asker, outcome: Outcome);
    fn report(&mut self, event: VolumeEvent);

    /// Handles a command from the control loop. The caller must handle disk probes itself.
    fn command(&mut self, request: VolumeRequest, asker: Self::Asker) {
        let roles = self.roles();
        let op = roles.next_op();
        let outcome = match (request, &mut roles.role) {
            (VolumeRequest::Precopy(request), _) => roles.precopy(request),
            (VolumeRequest::Fence, DataPathRole::Source(source)) => {
                source.command(op, SourceCommand::Fence);
                Outcome::Done
            }
            (VolumeRequest::Probe(_), DataPathRole::Source(source)) => {
                let now = source.now();
                source.state().machine.probed(now)
            }
            (VolumeRequest::AcknowledgeReceipt, DataPathRole::Target(target)) => {
                target.input(TargetInput::AcknowledgeReceipt);
                Outcome::Done
            }
            (VolumeRequest::Relink, role) => role.relink(),
            (
                VolumeRequest::Fence | VolumeRequest::Probe(_) | VolumeRequest::AcknowledgeReceipt,
                _,
            ) => Outcome::Done,
            (request, _) => {
                roles.waiting.push_back((request, asker));
                self.advance();
                return;
            }
        };
        self.answer(asker, outcome);
    }

    /// Forwards the role's reports and starts the waiting commands. Returns whether there was
    /// anything to do.
    fn advance(&mut self) -> bool {
        let mut is_active = false;
        while self.take_reports() || self.begin_command() {
            is_active = true;
        }
        is_active
    }

    /// Completes the command that caused the change of role.
    fn role_changed(&mut self, changed: Outcome) {
        let roles = self.roles();
        let Some(RunningCommand { request, asker, outcome, .. }) = roles.running.take() else {
            return;
        };
        roles.instruct(&request);
        self.answer(asker, if changed == Outcome::Done { outcome } else { changed });
    }

    #[doc(hidden)]
    fn begin_command(&mut self) -> bool {
        let roles = self.roles();
        let Some((mut request, asker)) = roles.waiting.pop_front_if(|_| roles.running.is_none())
        else {
            return false;
        };
        let op = roles.next_op();
        roles.spare_precopied(&mut request);
        let (is_passed_on, is_idle) =
            (roles.pass_on(op, &request), matches!(roles.role, DataPathRole::Idle));
        let outcome = Outcome::Done;
        roles.running = Some(RunningCommand { op, request: request.clone(), asker, outcome });
        let ended = match request {
            _ if is_passed_on => None,
            VolumeRequest::Admit { .. }
            | VolumeRequest::Standalone { .. }
            | VolumeRequest::Dismiss
            | VolumeRequest::Suspend => {
                Some(Outcome::Failed("this node is not the primary".into()))
            }
            // `Settle` makes received data durable. Only a target receives data, so there is
            // nothing to do.
            VolumeRequest::Settle => Some(Outcome::Done),
            VolumeRequest::Prepare if !is_idle => Some(Outcome::Done),
            _ => self.change_role(&request),
        };
        ended.into_iter().for_each(|outcome| self.role_changed(outcome));
        true
    }

    #[doc(hidden)]
    fn take_reports(&mut self) -> bool {
        let roles = self.roles();
        let (reports, is_target) = match &mut roles.role {
            DataPathRole::Idle => return false,
            DataPathRole::Source(source) => (&mut source.state().reports, false),
            DataPathRole::Target(target) => (&mut target.state().reports, true),
        };
        if reports.events.is_empty() && reports.finished.is_empty() {
            return false;
        }
        let events = std::mem::take(&mut reports.events);
        let ended = roles.running.as_mut().and_then(|running| {
            let (_, outcome) = reports.finished.iter().find(|(op, _)| *op == running.op)?;
            running.outcome = outcome.clone();
            Some((running.request.clone(), *outcome == Outcome::Done))
        });
        reports.finished.clear();
        if events.iter().any(|it| matches!(it, VolumeEvent::CaughtUp { .. })) {
            (roles.is_precopied, roles.was_in_sync) = (false, is_target);
        }
        events.into_iter().for_each(|event| self.report(event));
        let changed = match ended {
            None => None,
            Some((close @ VolumeRequest::Close { .. }, _)) => self.change_role(&close),
            Some((serve @ VolumeRequest::Serve { .. }, true)) if is_target => {
                self.change_role(&serve)
            }
            Some(_) => Some(Outcome::Done),
        };
        changed.into_iter().for_each(|outcome| self.role_changed(outcome));
        true
    }
}
