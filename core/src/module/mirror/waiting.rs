//! WAIT: looks at both nodes, and chooses a role.

use super::{EVALUATE_PERIOD, Mirror, MirrorAction, MirrorMode, trouble::PATIENT_PERIOD};
use crate::{
    event::Actor,
    machine::Out,
    module::{
        decide::{Decision, RoleFacts, decide},
        procedure::StopGoal,
    },
    quorum::policy::PolicyKind,
    status::{Phase, State, WaitReason},
    time::Instant,
};

/// How long a node waits for a peer that goes first, in heartbeat time-outs.
const WAIT_LIMIT: u32 = 4;

impl Mirror {
    fn decision(&self, now: Instant) -> Decision {
        if let Some(reason) = &self.runner.held {
            return Decision::Wait(reason.clone());
        }
        let record = self.runner.record_writer.durable();
        let lineage = self.lineage();
        let decision = decide(&RoleFacts {
            node: self.settings.node,
            peer: self.settings.peer,
            replicated: self.settings.procedure_options.replicated,
            policy: self.settings.policy,
            signature: self.settings.signature,
            lineage: &lineage,
            was_primary: record.was_primary,
            requested: self.search.requested,
            discovering: !self.peer.alive && now < self.search.discovering_until,
            heard: self.summary(),
            failover_off: self.search.failover_off,
            yielding: now < self.search.yield_until,
            promised: now < self.promised_until,
            impatient: self.settings.policy == PolicyKind::Lease
                && self.shown() == (State::Wait, Phase::NotReady)
                && now >= self.runner.since + self.settings.timeout * WAIT_LIMIT,
            heir: self.search.heir,
        });
        match self.as_far_as_possible(decision) {
            // The commands in such a text are meant to be copied.
            Decision::Wait(WaitReason::Volume(text)) => {
                let option = format!("-m {}", self.settings.name);
                Decision::Wait(WaitReason::Volume(text.replace("-m AM", &option)))
            }
            decision => decision,
        }
    }

    /// Looks again at what a waiting module should become.
    pub(super) fn evaluate(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let MirrorMode::Waiting(present) = &self.mode else { return };
        let present = present.clone();
        self.evaluate_at = Some(now + EVALUATE_PERIOD);
        // A change of the record that is not durable yet may change the decision.
        if self.record_changes() || self.runner.sequence.is_some() {
            return;
        }
        if self.looks_again(now, out) {
            return;
        }
        if let Some(error) = self.no_address.clone() {
            self.offers_data(now, StopGoal::Wait(WaitReason::Address(error)));
        }
        match self.decision(now) {
            Decision::Promote(_) | Decision::Follow { .. } if self.blocked(now, &present) => {}
            Decision::Wait(reason) => {
                // The same reason again is no transition.
                if reason != present {
                    self.transition(now, MirrorMode::Waiting(reason.clone()), reason.into(), out);
                }
            }
            Decision::Promote(origin) => {
                self.acquire(now, State::Wait, origin, Actor::Automatic, out);
            }
            // The peer needs no failback any more, and this node was started for nothing else.
            Decision::Follow { .. }
                if self.starts_for_failback() && self.runner.pending.is_none() =>
            {
                self.failback = None;
                self.stop_to(now, &StopGoal::Stop, true, out);
            }
            Decision::Follow { generation, quarantine_as } => {
                self.join(now, generation, quarantine_as, out);
            }
        }
    }

    /// Whether a change of the record that matters for decisions is not durable yet.
    pub(super) fn record_changes(&self) -> bool {
        self.runner.record_writer.pending().any(|purpose| !purpose.is_aside())
    }

    /// Whether an immediate new attempt would only fail like the last one.
    fn blocked(&mut self, now: Instant, present: &WaitReason) -> bool {
        let blocked = matches!(present, WaitReason::Volume(_) | WaitReason::Address(_))
            && now < self.runner.since + PATIENT_PERIOD;
        if blocked {
            self.runner.reason = present.clone().into();
        }
        blocked
    }
}
