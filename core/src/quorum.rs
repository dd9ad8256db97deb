//! Decides whether this node may run the application. The quorum acquires and keeps that
//! permission, and reports when the permission is lost. It also records which nodes hold every
//! acknowledged write.
//!
//! ```text
//!          Acquire              granted
//!   Idle ----------> Acquiring ---------> Held --- permission ends ---> Idle (Lost)
//!     ^                  | refused          | Release
//!     +------------------+------------------+
//! ```
//!
//! The module's configuration selects one of three policies:
//! - `none` uses only heartbeats. A network partition causes a split brain, which is a documented
//!   limit of this policy.
//! - `ping` lets a node run if it can reach one of the configured hosts, like SafeKit's splitbrain
//!   checker.
//! - `lease` requires that two of three parties agree: this node, its peer and the witness. The
//!   witness grants a time-limited lease, whose number is its *epoch*. A secondary *backs* its
//!   primary: each time it acknowledges a heartbeat, it promises not to take over for one lease
//!   length. The lease holder may run while either the witness's lease or the peer's promise is
//!   valid. Shortly before the later of the two expires, the holder fences itself (see
//!   [`Lease::fence_at`]).
//!
//! If the peer responds, this node asks for its consent before it begins a generation without the
//! peer. Under `lease`, the witness's record can replace that consent. Before the peer consents, it
//! durably records that its own copy is outdated.
//!
//! An outdated peer cannot become primary by itself. The holder is then the *last man standing*,
//! and keeps the permission when its lease expires. It loses that right at any sign that an
//! administrator has forced the peer (docs/adr/0031-last-man-standing.md).

mod claim;
pub mod lease;
pub mod monitor;
pub mod policy;
mod succession;
pub mod twins;
mod vocabulary;
pub mod witness;

use std::{collections::BTreeSet, time::Duration};

use crate::{
    generation::Generation,
    ids::{Epoch, Incarnation},
    machine::{Machine, Out, earliest},
    mutant::{self, Mutant},
    time::{Instant, lengthened_by_drift},
    wire::message::{WitnessAnswer, WitnessReply, WitnessRequest, WitnessVerb},
};

pub use self::succession::{NextWitness, WitnessTenure};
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
    /// Whether the request must be forced, because an inheriting witness has no record.
    inherits: bool,
    history: Vec<Generation>,
    began: Instant,
    until: Instant,
    refusal: QuorumRefusal,
}

/// The state machine that manages one node's permission to run one module.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Quorum {
    config: QuorumSettings,
    incarnation: Incarnation,
    stage: QuorumStage,
    lease: Lease,
    tenure: WitnessTenure,
    consent: Option<ConsentRequest>,
    consented: Option<Generation>,
    committing: Option<Generation>,
    pinging: bool,
    ping_next: Option<Instant>,
    peer_alive: bool,
    peer_abstains: bool,
    is_peer_outdated: bool,
    /// The end of [`QuorumSettings::notice_period`]. Only consent can begin a generation earlier.
    notice_until: Instant,
    /// Whether there has been a sign of another primary since the witness's last grant.
    is_contested: bool,
    /// Whether this node was the last man standing when it released the permission, and has heard
    /// of no other party since.
    was_last_man: bool,
    /// The earliest time at which this node may ask the witness. Until then, this node may be bound
    /// by an earlier promise not to take over.
    bound_until: Instant,
    nonce: u64,
}

impl Quorum {
    /// Creates a quorum that holds no permission. `now` is the start of this run of the daemon.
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
            tenure: WitnessTenure::Serving,
            consent: None,
            consented: None,
            committing: None,
            pinging: false,
            ping_next: None,
            peer_alive: false,
            peer_abstains: false,
            is_peer_outdated: false,
            notice_until: Instant::ZERO,
            is_contested: false,
            was_last_man: false,
            bound_until: now + hold,
            // Request numbers start at a random value, so that a late reply to an earlier run of
            // the daemon matches no new request. The value is halved so that the counter does not
            // overflow.
            nonce: incarnation.0 / 2,
            config,
        }
    }

    pub fn held(&self) -> bool {
        matches!(self.stage, QuorumStage::Held)
    }

    /// Returns whether this node holds the permission or is asking for it. Such a node cannot
    /// promise its peer to stay passive.
    pub fn wanted(&self) -> bool {
        !matches!(self.stage, QuorumStage::Idle)
    }

    /// Returns the time at which the lease expires unless it is renewed. Returns `None` if no lease
    /// is held or the policy has no leases.
    pub fn lease_until(&self) -> Option<Instant> {
        (self.held() && self.config.kind == PolicyKind::Lease).then(|| self.lease.until())
    }

    /// Returns the time at which the permission to run ends unless the lease is renewed.
    pub fn permitted_until(&self) -> Option<Instant> {
        self.lease_until().filter(|_| !self.is_last_man())
    }

    fn is_last_man(&self) -> bool {
        self.is_peer_outdated && !self.is_contested && !mutant::active(Mutant::LastManStops)
    }

    /// Takes the permission back without a vote. The peer is still on record as outdated, which
    /// also covers the new generation.
    fn resume_as_last_man(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        self.consented = self.consent.take().map(|it| it.generation);
        self.acquired(now, out);
        self.is_peer_outdated = true;
    }

    fn fence_at(&self) -> Option<Instant> {
        self.permitted_until().map(|_| self.lease.fence_at())
    }

    /// Returns the epoch of the lease, if the witness has granted a lease.
    pub fn epoch(&self) -> Option<Epoch> {
        self.lease.epoch()
    }

    /// Returns whether this node holds the lease but the witness has not yet confirmed which nodes
    /// are in sync.
    pub fn witness_is_behind(&self) -> bool {
        self.held() && self.asks_witness() && !self.lease.is_on_record()
    }

    pub fn witness_is_overdue(&self, now: Instant) -> bool {
        self.held() && self.asks_witness() && now >= self.lease.witness_until()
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
        self.is_peer_outdated = false;
        self.consent = None;
        self.consented = None;
        self.committing = None;
        self.ping_next = None;
    }

    fn acquire(
        &mut self,
        now: Instant,
        generation: Generation,
        forced: bool,
        history: Vec<Generation>,
        out: &mut Out<QuorumAction>,
    ) {
        if self.wanted() {
            return;
        }
        let refusal =
            if now < self.bound_until { QuorumRefusal::BootHold } else { QuorumRefusal::NoAnswer };
        self.stage = QuorumStage::Acquiring(Attempt {
            forced,
            inherits: false,
            history,
            began: now,
            until: now + self.config.attempt,
            refusal,
        });
        self.start_consent(now, generation, true, forced, out);
    }

    fn acquired(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        self.stage = QuorumStage::Held;
        (self.is_contested, self.was_last_man) = (false, false);
        self.lease.begin(now);
        let recorded = self.lease.recorded();
        out.push(QuorumAction::Acquired { epoch: self.lease.epoch(), recorded });
    }

    fn refuse(&mut self, now: Instant, refusal: QuorumRefusal, out: &mut Out<QuorumAction>) {
        self.idle();
        self.release(now, out);
        out.push(QuorumAction::Refused(refusal));
    }

    /// Releases the witness's lease, if there is one.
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

    /// Sends the claims, witness requests and pings that are due. Completes the attempt to obtain
    /// the permission if that is possible now.
    fn pursue(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        self.pursue_claim(now, out);
        match self.config.kind {
            PolicyKind::None => self.pursue_none(now, out),
            PolicyKind::Ping => self.pursue_ping(now, out),
            PolicyKind::Lease if self.tenure == WitnessTenure::Retired => {}
            PolicyKind::Lease => self.pursue_lease(now, out),
        }
    }

    /// Returns whether a node without a witness must wait for its peer's reply.
    fn needs_consent(&self) -> bool {
        self.peer_alive && !self.peer_abstains
    }

    /// Applies the policy `none`, under which a peer that does not respond counts as dead.
    fn pursue_none(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        if self.needs_consent() {
            return;
        }
        match &self.stage {
            QuorumStage::Acquiring(_) => self.acquired(now, out),
            QuorumStage::Held if now >= self.notice_until => self.committed(out),
            QuorumStage::Held | QuorumStage::Idle => {}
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
                // Ask a responding peer first, because its consent is quicker to obtain.
                if now < self.witness_from(attempt) {
                    return;
                }
                let forced = attempt.forced || attempt.inherits;
                self.lease.acquire_request(now, forced).map(|verb| match verb {
                    WitnessVerb::Acquire { lease_ms, forced: false } => {
                        WitnessVerb::AcquireWithHistory {
                            lease_ms,
                            history: attempt.history.clone(),
                        }
                    }
                    forced => forced,
                })
            }
            QuorumStage::Held => self.lease.renew_request(now),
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
            && let Some(record) = self.lease.record_request(now)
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

    /// Returns the earliest time at which this node may ask the witness for the lease. Its own
    /// promises not to take over must have expired first. A responding peer also gets a head start,
    /// because its consent is quicker to obtain.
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
        waits && !self.needs_consent() && !self.pinging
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
        self.was_last_man &= !matches!(self.stage, QuorumStage::Acquiring(_));
        if !self.counts(now, &reply, out) {
            return;
        }
        match (reply.verdict, &mut self.stage) {
            (WitnessAnswer::Granted { epoch, generation, in_sync }, QuorumStage::Acquiring(_)) => {
                self.lease.granted(epoch, sent, generation, &in_sync);
                self.acquired(now, out);
            }
            (WitnessAnswer::Granted { epoch, generation, in_sync }, QuorumStage::Held) => {
                self.lease.granted(epoch, sent, generation, &in_sync);
                self.is_contested = false;
            }
            (WitnessAnswer::Granted { epoch, .. }, QuorumStage::Idle) => {
                // The lease arrived after the attempt had ended, so release it.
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
            (WitnessAnswer::RefusedHeld { .. }, QuorumStage::Held) => self.is_contested = true,
            (WitnessAnswer::RefusedEpoch { epoch }, QuorumStage::Held) => {
                // A lower epoch comes from a witness that has lost its record.
                self.is_contested |= self.lease.epoch().is_some_and(|own| epoch > own);
                self.lease.epoch_refused(reply.nonce);
            }
            (
                WitnessAnswer::RefusedHeld { holder, remaining_ms },
                QuorumStage::Acquiring(attempt),
            ) => {
                attempt.refusal = QuorumRefusal::Held(holder);
                self.lease.retry_after(now, Duration::from_millis(remaining_ms.into()));
            }
            (WitnessAnswer::RefusedNotInSync { in_sync }, QuorumStage::Acquiring(attempt)) => {
                let refusal = if in_sync.is_empty() {
                    QuorumRefusal::NoRecord
                } else {
                    QuorumRefusal::NotInSync
                };
                attempt.refusal = refusal;
                if !self.peer_alive {
                    self.refuse(now, refusal, out);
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
        if self.needs_consent() {
            return;
        }
        match (&self.stage, reached) {
            (QuorumStage::Acquiring(_), true) => self.acquired(now, out),
            (QuorumStage::Acquiring(_), false) => self.refuse(now, QuorumRefusal::NoAnswer, out),
            (QuorumStage::Held, true) if now < self.notice_until => {
                self.ping_next = Some(self.notice_until);
            }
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
            QuorumInput::Acquire { generation, forced, history } => {
                self.acquire(now, generation, forced, history, out);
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
            QuorumInput::Retire(generation) => {
                self.lease.retire(generation, self.config.peer);
                self.pursue(now, out);
            }
            QuorumInput::Tenure(tenure) => self.set_tenure(now, tenure),
            QuorumInput::PeerOutdated(is_outdated) => {
                self.is_peer_outdated = is_outdated && self.held();
                self.was_last_man = false;
            }
            QuorumInput::Unbound => self.bound_until = now,
            QuorumInput::PeerTimesOut(at) => self.notice_until = at + self.config.notice_period,
            QuorumInput::Release => {
                self.was_last_man |= self.asks_witness() && self.is_last_man() && !self.peer_alive;
                self.idle();
                self.release(now, out);
            }
            QuorumInput::PeerAlive(alive) => {
                if self.peer_alive && !alive && self.held() && !self.is_peer_outdated {
                    self.notice_until = now + self.config.notice_period;
                }
                (self.peer_alive, self.peer_abstains) = (alive, false);
                self.was_last_man &= !alive;
                self.pursue(now, out);
            }
            QuorumInput::PeerAbstains(abstains) => {
                self.peer_abstains = abstains;
                self.pursue(now, out);
            }
            QuorumInput::PeerServing | QuorumInput::PeerMayHoldLease => {
                let bound = now + lengthened_by_drift(self.config.lease);
                self.bound_until = self.bound_until.max(bound);
                self.is_contested |= matches!(input, QuorumInput::PeerServing);
            }
            QuorumInput::Backed(sent) => {
                let from_receipt = mutant::active(Mutant::BackingCountsFromHearing);
                if self.held() {
                    self.lease.backed(if from_receipt { now } else { sent });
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
                if self.was_last_man {
                    return self.resume_as_last_man(now, out);
                }
                return self.refuse(now, refusal, out);
            }
            QuorumStage::Held if self.fence_at().is_some_and(|at| now >= at) => {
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
            QuorumStage::Held => self.fence_at(),
        };
        let arbiter = match (self.config.kind, &self.stage) {
            (PolicyKind::Lease, _) if self.tenure == WitnessTenure::Retired => None,
            (PolicyKind::Lease, QuorumStage::Acquiring(attempt)) => {
                Some(self.lease.next_acquire().max(self.witness_from(attempt)))
            }
            (PolicyKind::Lease, _) => Some(self.lease.next_held()),
            (PolicyKind::None, _) if self.committing.is_some() && !self.needs_consent() => {
                Some(self.notice_until)
            }
            (PolicyKind::Ping, _) if self.ping_due() => self.ping_next,
            _ => None,
        };
        earliest(earliest(claim, own), arbiter)
    }
}

#[cfg(test)]
mod tests;
