//! Keeps a node without a witness from succeeding a primary that is only unheard.
//!
//! Before a failover, the node asks the network for the virtual IP. If the address keeps answering,
//! the primary runs and acknowledges writes alone. The node then records its copy as outdated, so
//! that it does not take over on old data when that primary reboots or dies.
//!
//! Under any policy, the same answers cancel a `prim`. The forced node could not start the
//! application, but its old copy would replace the served one when the heartbeats return.
//!
//! Source: docs/adr/0003-consent-makes-outdated.md

use std::time::Duration;

use super::{Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose, MirrorSettings};
use crate::{
    effect::{AddressRequest, Effect, Outcome},
    event::EventKind,
    ids::OpId,
    machine::Out,
    module::{decide::RequestedRole, record::RecordChange, runner::ModuleKind},
    quorum::policy::PolicyKind,
    status::WaitReason,
    time::Instant,
};

/// It outlasts the address of a dead daemon, and the fencing of a primary whose ping has failed.
const ANSWER_LIMIT: Duration = Duration::from_secs(4);
const PROBE_PERIOD: Duration = Duration::from_millis(100);
const STATUS_PERIOD: Duration = Duration::from_secs(1);
/// The time that is allowed for the last probe, and for recording its result.
const RECORD_MARGIN: Duration = Duration::from_millis(500);

impl MirrorSettings {
    /// Returns how long a primary holds its barriers after its secondary has timed out. If it died
    /// before the secondary's probes ended, the secondary would take over without those writes.
    pub fn notice_period(&self) -> Duration {
        // Existing files that ask for short pauses keep them.
        let may_pause = self.retries || self.timeout > ANSWER_LIMIT;
        match self.has_probed_address() && may_pause {
            true => self.pulse + ANSWER_LIMIT + RECORD_MARGIN,
            false => Duration::ZERO,
        }
    }

    fn has_probed_address(&self) -> bool {
        self.procedure_options.replicated && !self.addresses.is_empty()
    }
}

/// The probes for the virtual IP that precede a request to the quorum.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) struct AddressProbes {
    since: Instant,
    /// When the running probe was sent, or when the next one is due.
    at: Instant,
    running: Option<OpId>,
    /// Whether the address has kept answering. Further probes only keep the status current.
    are_conclusive: bool,
}

impl Mirror {
    /// Returns the probes that a promotion must await, if any.
    pub(super) fn plan_address_probes(&self, now: Instant) -> Option<AddressProbes> {
        let has_history = self.runner.record_writer.durable().lineage.current.is_some();
        let are_needed = self.settings.has_probed_address()
            && (self.may_be_left_behind() || has_history && self.search.requested.is_prim());
        let new = AddressProbes { since: now, at: now, running: None, are_conclusive: false };
        are_needed.then_some(new).or(self.search.address_probes)
    }

    pub(super) fn awaits_address_probes(&self) -> bool {
        self.search.address_probes.is_some_and(|it| !it.are_conclusive)
    }

    pub(super) fn address_answers(&self) -> bool {
        self.search.address_probes.is_some_and(|it| it.are_conclusive)
    }

    /// Returns whether the peer may continue alone without any record that this node could see.
    fn may_be_left_behind(&self) -> bool {
        self.settings.policy != PolicyKind::Lease && self.lineage().peer_in_sync
    }

    pub(super) fn next_address_probe(&self) -> Option<Instant> {
        self.search.address_probes.filter(|it| it.running.is_none()).map(|it| it.at)
    }

    /// This function is called after every input and every timeout.
    pub(super) fn probe_address_if_due(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let are_of_use = match self.mode {
            MirrorMode::Acquiring { .. } => true,
            MirrorMode::Stopping { .. } | MirrorMode::Waiting(_) => self.address_answers(),
            _ => false,
        };
        // A peer that is heard again is asked for its consent instead.
        if self.peer.alive || !are_of_use {
            self.search.address_probes = None;
        }
        if self.next_address_probe().is_some_and(|at| now >= at)
            && let Some(probes) = &mut self.search.address_probes
        {
            let (op, module) = (self.runner.ops.take(), self.settings.module);
            let request = AddressRequest::Probe(self.settings.addresses.clone());
            out.push(Effect::Address { op, module, request }.into());
            (probes.at, probes.running) = (now, Some(op));
        }
    }

    /// Processes the result of the command `op`. Returns `false` if that command was not a probe.
    pub(super) fn address_probed(
        &mut self,
        now: Instant,
        op: OpId,
        outcome: &Outcome,
        out: &mut Out<MirrorAction>,
    ) -> bool {
        let Some(probes) = self.search.address_probes.take_if(|it| it.running == Some(op)) else {
            return false;
        };
        if *outcome == Outcome::Reached(true) {
            let are_conclusive = probes.at >= probes.since + ANSWER_LIMIT;
            let at = now + if are_conclusive { STATUS_PERIOD } else { PROBE_PERIOD };
            self.search.address_probes =
                Some(AddressProbes { at, running: None, are_conclusive, ..probes });
            if are_conclusive && !probes.are_conclusive {
                self.give_way_to_unheard(now, out);
            }
        }
        true
    }

    fn give_way_to_unheard(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let MirrorMode::Acquiring { from, .. } = self.mode else { return };
        let result = match self.search.requested.is_prim() {
            true => "`prim` is cancelled",
            false => "this copy is now outdated",
        };
        let text = format!(
            "{} sends no heartbeats, but the virtual IP still answers, so {result}; repair the \
             heartbeat network, or stop the host that has the address",
            self.settings.peer_name
        );
        self.notify(EventKind::Warning(text), out);
        self.search.requested = RequestedRole::None;
        if self.may_be_left_behind() {
            (self.outdated, self.search.lost_primary_in_sync) = (true, false);
            self.persist(vec![RecordChange::Outdated], MirrorRecordPurpose::Note, out);
        }
        self.give_up(now, from, WaitReason::NotUpToDate, out);
    }
}
