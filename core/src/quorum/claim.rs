//! Asks the peer for its consent whenever it is heard. A consent counts from the moment of asking.

use std::collections::BTreeSet;

use super::{Quorum, QuorumAction, QuorumRefusal, QuorumStage};
use crate::{
    generation::Generation,
    machine::Out,
    time::Instant,
    wire::message::{Claim, ClaimDecision},
};

/// A generation to be agreed with the peer or recorded by the witness.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct ConsentRequest {
    pub(super) generation: Generation,
    pub(super) promote: bool,
    pub(super) forced: bool,
    pub(super) nonce: u64,
    pub(super) first_sent: Instant,
    pub(super) resend: Instant,
}

impl Quorum {
    pub(super) fn start_consent(
        &mut self,
        now: Instant,
        generation: Generation,
        promote: bool,
        forced: bool,
        out: &mut Out<QuorumAction>,
    ) {
        let nonce = self.next_nonce();
        self.consent = Some(ConsentRequest {
            generation,
            promote,
            forced,
            nonce,
            first_sent: now,
            resend: now,
        });
        self.pursue(now, out);
    }

    pub(super) fn pursue_claim(&mut self, now: Instant, out: &mut Out<QuorumAction>) {
        let Some(mut consent) = self.consent.take() else { return };
        if self.peer_alive && now >= consent.resend {
            // A consent counts from the moment of the first sending: ask anew before it is old.
            if now.since(consent.first_sent) >= self.config.lease / 2 {
                consent.nonce = self.next_nonce();
                consent.first_sent = now;
            }
            consent.resend = now + self.config.resend;
            out.push(QuorumAction::Claim(Claim {
                nonce: consent.nonce,
                incarnation: self.incarnation,
                generation: consent.generation,
                promote: consent.promote,
                forced: consent.forced,
            }));
        }
        self.consent = Some(consent);
    }

    pub(super) fn claim_answered(
        &mut self,
        now: Instant,
        nonce: u64,
        verdict: ClaimDecision,
        out: &mut Out<QuorumAction>,
    ) {
        let Some(consent) = self.consent.as_ref().filter(|c| c.nonce == nonce) else { return };
        let (generation, sent) = (consent.generation, consent.first_sent);
        match verdict {
            ClaimDecision::Granted if now.since(sent) < self.config.lease => {
                self.consent = None;
                self.consented = Some(generation);
                match self.stage {
                    QuorumStage::Acquiring(_) => {
                        self.acquired(now, out);
                        self.lease.consented(sent);
                    }
                    QuorumStage::Held if self.committing == Some(generation) => self.committed(out),
                    QuorumStage::Held | QuorumStage::Idle => {}
                }
            }
            // The consent is too old to count: the next repetition asks anew.
            ClaimDecision::Granted => {}
            refused => {
                if let QuorumStage::Acquiring(_) = self.stage {
                    let refusal = match refused {
                        ClaimDecision::RefusedLineage => QuorumRefusal::PeerLineage,
                        ClaimDecision::RefusedConfiguration => QuorumRefusal::PeerConfiguration,
                        _ => QuorumRefusal::PeerServing,
                    };
                    self.refuse(now, refusal, out);
                }
            }
        }
    }

    pub(super) fn commit_standalone(
        &mut self,
        now: Instant,
        generation: Generation,
        out: &mut Out<QuorumAction>,
    ) {
        if !self.held() {
            return;
        }
        self.committing = Some(generation);
        self.lease.record(generation, BTreeSet::from([self.config.node]));
        if self.consented == Some(generation) {
            self.committed(out);
            self.pursue(now, out);
        } else {
            self.start_consent(now, generation, false, false, out);
        }
    }
}
