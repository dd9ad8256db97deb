//! Decides whether this node may run the application: obtains the right, keeps it, records who
//! holds every acknowledged write, and says when the right is lost.
//!
//! ```text
//!          Acquire              granted
//!   Idle ----------> Acquiring ---------> Held --- right ends ---> Idle (Lost)
//!     ^                  | refused          | Release
//!     +------------------+------------------+
//! ```
//!
//! Three policies, from the module's configuration:
//! - `none`: heartbeats only. A cut network makes two primaries; documented, not prevented.
//! - `ping`: the side that reaches one of the given hosts runs (SafeKit's splitbrain checker).
//! - `lease`: two of three (this node, its peer, the witness) must agree. The witness grants a
//!   lease under an epoch; a secondary that hears its primary backs it for one lease length.
//!   The holder gives up [`Lease::fence_at`] before either can be granted to the other side.
//!
//! Whatever the policy, a peer that is heard must consent before this node begins a generation
//! without it: it first makes durable that its own copy is outdated.

mod claim;
pub mod lease;
pub mod monitor;
pub mod policy;
mod succession;
mod vocabulary;
pub mod witness;

use std::{collections::BTreeSet, time::Duration};

use crate::{
    generation::Generation,
    ids::{Epoch, Incarnation},
    machine::{Machine, Out, earliest},
    mutant::{self, Mutant},
    time::{Instant, lengthened_by_drift},
    wire::message::{WitnessAnswer, WitnessReply, WitnessRequest},
};

pub use self::vocabulary::{
    QuorumAction, QuorumInput, QuorumRefusal, QuorumSettings, RecordedGeneration,
};
use self::{claim::ConsentRequest, lease::Lease, policy::PolicyKind};

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
enum QuorumStage {
    Idle,
    Acquiring(Attempt),
    Held,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
struct Attempt {
    forced: bool,
    began: Instant,
    until: Instant,
    refusal: QuorumRefusal,
}

/// The right of one node to run one module.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Quorum {
    config: QuorumSettings,
    incarnation: Incarnation,
    stage: QuorumStage,
    lease: Lease,
    consent: Option<ConsentRequest>,
    consented: Option<Generation>,
    committing: Option<Generation>,
    pinging: bool,
    ping_next: Option<Instant>,
    peer_alive: bool,
    /// Before this moment the witness must not be asked: an earlier promise may bind.
    bound_until: Instant,
    nonce: u64,
}

impl Quorum {
    /// Begins with no right; `now` is the start of this run.
    pub fn new(config: QuorumSettings, incarnation: Incarnation, now: Instant) -> Self {
        let hold = if mutant::active(Mutant::NoBootHold) {
            Duration::ZERO
        } else {
            lengthened_by_drift(config.lease)
        };
        Self {
            lease: Lease::new(config.lease, config.resend, config.node),
            incarnation,
            stage: QuorumStage::Idle,
            consent: None,
            consented: None,
            committing: None,
            pinging: false,
            ping_next: None,
            peer_alive: false,
            bound_until: now + hold,
            // Questions are numbered from a random number, so that an answer to an earlier run of
            // this node fits none of this one. Half of the range is left to count up.
            nonce: incarnation.0 / 2,
            config,
        }
    }

    pub fn held(&self) -> bool {
        matches!(self.stage, QuorumStage::Held)
    }

    /// Whether the right is being asked for or held: the peer must not be backed.
    pub fn wanted(&self) -> bool {
        !matches!(self.stage, QuorumStage::Idle)
    }

    /// When the right ends unless extended; `None`: no end, or not held.
    pub fn lease_until(&self) -> Option<Instant> {
        (self.held() && self.config.kind == PolicyKind::Lease).then(|| self.lease.until())
    }

    /// The epoch, if the witness granted one.
    pub fn epoch(&self) -> Option<Epoch> {
        self.lease.epoch()
    }

    /// Whether this node runs, and the witness may not know yet who is in sync.
    pub fn witness_is_behind(&self) -> bool {
        self.held() && self.asks_witness() && !self.lease.is_on_record()
    }

    pub fn asks_witness(&self) -> bool {
        self.config.kind == PolicyKind::Lease
    }

    fn next_nonce(&mut self) -> u64 {
        self.nonce += 1;
        self.nonce
    }

    fn idle(&mut self) {
        self.stage = QuorumStage::Idle;
        self.consent = None;
        self.consented = None;
        self.committing = None;
        self.ping_next = None;
    }

    fn acquired(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        self.stage = QuorumStage::Held;
        self.lease.begin(now);
        let recorded = self.lease.recorded();
        out.push(QuorumAction::Acquired { epoch: self.lease.epoch(), recorded });
    }

    fn refuse(&mut self, now: Instant, refusal: QuorumRefusal, out: &mut Out<QuorumAction>) {
        self.idle();
        self.release(now, out);
        out.push(QuorumAction::Refused(refusal));
    }

    /// Gives back what the witness granted.
    fn release(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        let nonce = self.next_nonce();
        if let Some(verb) = self.lease.release(now) {
            out.push(QuorumAction::Ask(WitnessRequest {
                nonce,
                incarnation: self.incarnation,
                verb,
            }));
        }
    }

    /// Sends claims, questions and pings that are due, and concludes an attempt if that is
    /// possible.
    fn pursue(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        self.pursue_claim(now, out);
        match self.config.kind {
            PolicyKind::None => self.pursue_none(now, out),
            PolicyKind::Ping => self.pursue_ping(now, out),
            PolicyKind::Lease => self.pursue_lease(now, out),
        }
    }

    /// Without an arbiter, a silent peer counts as dead.
    fn pursue_none(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        if self.peer_alive {
            return;
        }
        match &self.stage {
            QuorumStage::Acquiring(_) => self.acquired(now, out),
            QuorumStage::Held => self.committed(out),
            QuorumStage::Idle => {}
        }
    }

    fn pursue_ping(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        if matches!(&self.stage, QuorumStage::Acquiring(attempt) if attempt.forced) {
            return self.pursue_none(now, out);
        }
        if self.ping_due() && self.ping_next.is_none_or(|at| now >= at) {
            self.pinging = true;
            out.push(QuorumAction::Ping);
        }
    }

    fn pursue_lease(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        let verb = match &self.stage {
            QuorumStage::Acquiring(attempt) => {
                // A peer that is heard is asked first: its answer is quicker.
                if now < self.witness_from(attempt) {
                    return;
                }
                self.lease.question_acquire(now, attempt.forced)
            }
            QuorumStage::Held => self.lease.question_held(now),
            QuorumStage::Idle => None,
        };
        if let Some(verb) = verb {
            let nonce = self.next_nonce();
            self.lease.asked(nonce, now, &verb);
            out.push(QuorumAction::Ask(WitnessRequest {
                nonce,
                incarnation: self.incarnation,
                verb,
            }));
        }
        if matches!(self.stage, QuorumStage::Held)
            && let Some(record) = self.lease.question_record(now)
        {
            let nonce = self.next_nonce();
            self.lease.asked(nonce, now, &record);
            out.push(QuorumAction::Ask(WitnessRequest {
                nonce,
                incarnation: self.incarnation,
                verb: record,
            }));
        }
    }

    /// When an attempt may turn to the witness: once no promise binds this node, and once a peer
    /// that is heard had its chance to consent, which is quicker.
    fn witness_from(&self, attempt: &Attempt) -> Instant {
        let peer_chance =
            if self.peer_alive { attempt.began + self.config.lease / 4 } else { attempt.began };
        self.bound_until.max(peer_chance)
    }

    fn ping_due(&self) -> bool {
        let waits = match &self.stage {
            QuorumStage::Acquiring(_) => true,
            QuorumStage::Held => self.committing.is_some(),
            QuorumStage::Idle => false,
        };
        waits && !self.peer_alive && !self.pinging
    }

    fn committed(&mut self, out: &mut Out<QuorumAction>) {
        if let Some(generation) = self.committing.take() {
            if self.consent.as_ref().is_some_and(|c| !c.promote) {
                self.consent = None;
            }
            out.push(QuorumAction::Committed(generation));
        }
    }

    fn witness_answered(&mut self, now: Instant, reply: WitnessReply, out: &mut Out<QuorumAction>) {
        if self.config.kind != PolicyKind::Lease {
            return;
        }
        let Some(sent) = self.lease.answered(reply.nonce) else { return };
        match (reply.verdict, &mut self.stage) {
            (WitnessAnswer::Granted { epoch, generation, in_sync }, QuorumStage::Acquiring(_)) => {
                self.lease.granted(epoch, sent, generation, &in_sync);
                self.acquired(now, out);
            }
            (WitnessAnswer::Granted { epoch, generation, in_sync }, QuorumStage::Held) => {
                self.lease.granted(epoch, sent, generation, &in_sync);
            }
            (WitnessAnswer::Granted { epoch, .. }, QuorumStage::Idle) => {
                // The lease came too late to be of use: give it back.
                self.lease.granted(epoch, sent, None, &[]);
                self.release(now, out);
            }
            (WitnessAnswer::Committed { epoch }, QuorumStage::Held) => {
                if let Some((generation, in_sync)) = self.lease.committed(reply.nonce, epoch)
                    && self.committing == Some(generation)
                    && in_sync == BTreeSet::from([self.config.node])
                {
                    self.committed(out);
                }
            }
            (WitnessAnswer::RefusedEpoch { .. }, QuorumStage::Held) => {
                self.lease.epoch_refused(reply.nonce);
            }
            (
                WitnessAnswer::RefusedHeld { holder, remaining_ms },
                QuorumStage::Acquiring(attempt),
            ) => {
                attempt.refusal = QuorumRefusal::Held(holder);
                self.lease.retry_after(now, Duration::from_millis(remaining_ms.into()));
            }
            (WitnessAnswer::RefusedNotInSync { .. }, QuorumStage::Acquiring(attempt)) => {
                attempt.refusal = QuorumRefusal::NotInSync;
                if !self.peer_alive {
                    self.refuse(now, QuorumRefusal::NotInSync, out);
                }
            }
            (WitnessAnswer::RefusedStarting { remaining_ms }, _) => {
                self.lease.retry_after(now, Duration::from_millis(remaining_ms.into()));
            }
            _ => {}
        }
    }

    fn pinged(&mut self, now: Instant, reached: bool, out: &mut Out<QuorumAction>) {
        self.pinging = false;
        self.ping_next = Some(now + self.config.resend);
        if self.peer_alive {
            return;
        }
        match (&self.stage, reached) {
            (QuorumStage::Acquiring(_), true) => self.acquired(now, out),
            (QuorumStage::Acquiring(_), false) => self.refuse(now, QuorumRefusal::NoAnswer, out),
            (QuorumStage::Held, true) => self.committed(out),
            (QuorumStage::Held, false) if self.committing.is_some() => {
                self.idle();
                out.push(QuorumAction::Lost);
            }
            _ => {}
        }
    }
}

impl Machine for Quorum {
    type Input = QuorumInput;
    type Action = QuorumAction;

    fn handle(&mut self, now: Instant, input: QuorumInput, out: &mut Out<QuorumAction>) {
        match input {
            QuorumInput::Acquire { generation, forced } => {
                if self.wanted() {
                    return;
                }
                let refusal = if now < self.bound_until {
                    QuorumRefusal::BootHold
                } else {
                    QuorumRefusal::NoAnswer
                };
                self.stage = QuorumStage::Acquiring(Attempt {
                    forced,
                    began: now,
                    until: now + self.config.attempt,
                    refusal,
                });
                self.start_consent(now, generation, true, forced, out);
            }
            QuorumInput::CommitStandalone(generation) => {
                self.commit_standalone(now, generation, out)
            }
            QuorumInput::RecordBoth(generation) => {
                let both = BTreeSet::from([self.config.node, self.config.peer]);
                self.lease.record(generation, both);
                self.consented = None;
                self.pursue(now, out);
            }
            QuorumInput::Unbound => self.bound_until = now,
            QuorumInput::Release => {
                self.idle();
                self.release(now, out);
            }
            QuorumInput::PeerAlive(alive) => {
                self.peer_alive = alive;
                self.pursue(now, out);
            }
            QuorumInput::PeerServing => {
                let bound = now + lengthened_by_drift(self.config.lease);
                self.bound_until = self.bound_until.max(bound);
            }
            QuorumInput::Backed(sent) => {
                let wrong = mutant::active(Mutant::BackingCountsFromHearing);
                if self.held() {
                    self.lease.backed(if wrong { now } else { sent });
                }
            }
            QuorumInput::ClaimAnswered { nonce, verdict } => {
                self.claim_answered(now, nonce, verdict, out);
            }
            QuorumInput::WitnessAnswered(reply) => self.witness_answered(now, reply, out),
            QuorumInput::Pinged(reached) => self.pinged(now, reached, out),
        }
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        match &self.stage {
            QuorumStage::Acquiring(attempt) if now >= attempt.until => {
                let refusal = attempt.refusal;
                return self.refuse(now, refusal, out);
            }
            QuorumStage::Held
                if self.config.kind == PolicyKind::Lease && now >= self.lease.fence_at() =>
            {
                self.idle();
                self.release(now, out);
                out.push(QuorumAction::Lost);
                return;
            }
            _ => {}
        }
        self.pursue(now, out);
    }

    fn deadline(&self) -> Option<Instant> {
        let claim = self.consent.as_ref().filter(|_| self.peer_alive).map(|c| c.resend);
        let own = match &self.stage {
            QuorumStage::Idle => return None,
            QuorumStage::Acquiring(attempt) => Some(attempt.until),
            QuorumStage::Held if self.config.kind == PolicyKind::Lease => {
                Some(self.lease.fence_at())
            }
            QuorumStage::Held => None,
        };
        let arbiter = match (self.config.kind, &self.stage) {
            (PolicyKind::Lease, QuorumStage::Acquiring(attempt)) => {
                Some(self.lease.next_acquire().max(self.witness_from(attempt)))
            }
            (PolicyKind::Lease, _) => Some(self.lease.next_held()),
            (PolicyKind::Ping, _) if self.ping_due() => self.ping_next,
            _ => None,
        };
        earliest(earliest(claim, own), arbiter)
    }
}

#[cfg(test)]
mod tests;
