//! Asks a responding peer for its consent before this node begins a generation alone.
//!
//! The request is called a *claim*. A consent is valid for one lease length, measured from the time
//! at which the claim was first sent.

use std::collections::BTreeSet;

use super::{Quorum, QuorumAction, QuorumRefusal, QuorumStage};
use crate::{
    generation::Generation,
    machine::Out,
    mutant::{self, Mutant},
    time::Instant,
    wire::message::{Claim, ClaimDecision},
};

/// A pending request to begin a generation. Either the peer must consent to the generation, or the
/// witness must record it.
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
            // A consent is valid for a limited time from the first transmission of the claim. If
            // half of that time has passed, start a new claim.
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
            ClaimDecision::Granted | ClaimDecision::Lent if now.since(sent) < self.config.lease => {
                self.consent = None;
                let is_consent = verdict == ClaimDecision::Granted
                    || mutant::active(Mutant::LoanCountsAsConsent);
                self.consented = is_consent.then_some(generation);
                match self.stage {
                    QuorumStage::Acquiring(_) => {
                        self.acquired(now, out);
                        self.lease.consented(sent);
                    }
                    QuorumStage::Held if self.committing == self.consented => self.committed(out),
                    QuorumStage::Held | QuorumStage::Idle => {}
                }
            }
            // The consent has expired. The next retransmission will be a new claim.
            ClaimDecision::Granted | ClaimDecision::Lent => {}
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
