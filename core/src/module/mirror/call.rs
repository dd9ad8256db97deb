//! Connects a mirror to its checks: reports the mirror's state to them and carries out their
//! requests.

use super::{Mirror, MirrorAction, MirrorMode, SecondaryProgress};
use crate::{
    checks::{checker::RunningClasses, restart_limit::RetryStage},
    machine::Out,
    module::{
        runner::ModuleKind,
        sequence::Goal,
        watch::{ChecksRequest, ModuleFacts},
    },
    quorum,
    status::{Phase, State, WaitReason},
    time::Instant,
};

impl Mirror {
    pub fn facts(&self) -> ModuleFacts {
        let (state, _) = self.shown();
        ModuleFacts {
            classes: self.classes(),
            // The checks release only a waiting module from its rule.
            running: !matches!(state, State::Stop | State::Wait) && !self.offers_data_under_rule(),
            stage: self.retry_stage(),
            refused: self.mode.refused(),
            disk_stalls: self.disk_stalls(),
            peer_heard: self.peer.alive,
            up_to_date: self.settings.procedure_options.replicated.then(|| self.up_to_date()),
            links_up: 0,
            start_failed: self.runner.halted,
            is_recording: self.runner.is_recording(),
        }
    }

    fn retry_stage(&self) -> RetryStage {
        let is_replaced = self.runner.record_writer.durable().was_primary
            && self.summary().is_some_and(|it| it.serving && it.phase == Phase::Ready);
        match self.mode {
            MirrorMode::Stopped if is_replaced => RetryStage::Replaced,
            MirrorMode::Stopped => RetryStage::Stopped,
            _ if self.runner.is_giving_up() || self.leaving.is_some() => RetryStage::Changing,
            MirrorMode::Primary { .. } | MirrorMode::Secondary { .. } => RetryStage::HasRole,
            _ => RetryStage::Changing,
        }
    }

    /// Returns which classes of checkers should run. A checker's class says in which role or phase
    /// of the module the checker runs. Each class begins to run when its start script has finished.
    fn classes(&self) -> RunningClasses {
        let goal = self.runner.sequence.as_ref().map(|sequence| &sequence.goal);
        match self.mode {
            MirrorMode::Stopped | MirrorMode::Starting | MirrorMode::Resuming { .. } => {
                RunningClasses::NONE
            }
            MirrorMode::Fencing { .. } if self.runner.start_after_cleaning.is_some() => {
                RunningClasses::NONE
            }
            MirrorMode::Stopping { .. }
                if !matches!(goal, Some(Goal::Waiting(_) | Goal::Yielded)) =>
            {
                RunningClasses::NONE
            }
            MirrorMode::Primary { link } => {
                let sec = link != SecondaryProgress::InSync;
                RunningClasses { pre: true, prim: true, both: true, second: false, sec }
            }
            MirrorMode::Secondary { .. } if goal != Some(&Goal::Restarted) => {
                RunningClasses { pre: true, prim: false, both: true, second: true, sec: true }
            }
            _ => RunningClasses::PRE,
        }
    }

    /// Returns whether a failover rule, a disk or a network interface prevents this node from
    /// running the application. If so, the peer does not need to wait for this node.
    pub(super) fn kept_waiting(&self) -> bool {
        self.runner.held.as_ref().is_some_and(|reason| *reason != WaitReason::Transition)
            || !self.is_healthy()
            || self.no_address.is_some()
            // An outdated copy must count as available, so that a failback resynchronises it.
            || self.dependency.is_some()
                && matches!(self.mode, MirrorMode::Waiting(_))
                && self.up_to_date()
    }

    /// Returns why the application cannot start on this node, although the node can replicate.
    pub(super) fn application_obstacle(&self) -> Option<WaitReason> {
        self.no_address.clone().map(WaitReason::Address).or_else(|| self.dependency.clone())
    }

    pub(super) fn on_checks_request(
        &mut self,
        now: Instant,
        request: ChecksRequest,
        out: &mut Out<MirrorAction>,
    ) {
        match request {
            ChecksRequest::Called(call) => {
                let call = self.placed(now, call);
                self.called(now, call, out);
            }
            ChecksRequest::Held(reason) => self.hold(now, reason, out),
            ChecksRequest::Depends(reason) => self.dependency = reason,
            ChecksRequest::Failover(on) => {
                // When failover is enabled, this node chooses its role as if it had just started.
                self.search.failover_off &= !on;
                self.settings.failover = on;
            }
            ChecksRequest::Probation(is_on) => self.is_on_probation = is_on,
            ChecksRequest::Health(health) => self.application_health = health,
            ChecksRequest::Holds(holds) => self.runner.holds = holds,
        }
        self.restarts_in_vain &= self.is_on_probation && self.dependency.is_none();
    }

    fn hold(&mut self, now: Instant, reason: Option<WaitReason>, out: &mut Out<MirrorAction>) {
        self.runner.hold(reason.clone());
        match (&self.mode, reason) {
            (MirrorMode::Waiting(_), _) => self.evaluate(now, out),
            (MirrorMode::Acquiring { from: State::Wait, .. }, Some(reason)) => {
                out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
                self.give_up(now, State::Wait, reason, out);
            }
            _ => {}
        }
    }
}
