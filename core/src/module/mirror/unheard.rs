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

use super::{Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose};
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

/// The probes for the virtual IP that precede a request to the quorum.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) struct AddressProbes {
    since: Instant,
    /// When the running probe was sent, or when the next one is due.
    at: Instant,
    running: Option<OpId>,
}

impl Mirror {
    /// Returns the probes that a promotion must await, if any.
    pub(super) fn plan_address_probes(&self, now: Instant) -> Option<AddressProbes> {
        let has_history = self.runner.record_writer.durable().lineage.current.is_some();
        let are_needed = self.settings.procedure_options.replicated
            && !self.settings.addresses.is_empty()
            && (self.may_be_left_behind() || has_history && self.search.requested.is_prim());
        are_needed.then_some(AddressProbes { since: now, at: now, running: None })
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
        // A peer that is heard again is asked for its consent instead.
        if self.peer.alive || !matches!(self.mode, MirrorMode::Acquiring { .. }) {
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
        let (Outcome::Reached(true), &MirrorMode::Acquiring { from, .. }) = (outcome, &self.mode)
        else {
            return true;
        };
        if probes.at < probes.since + ANSWER_LIMIT {
            self.search.address_probes =
                Some(AddressProbes { at: now + PROBE_PERIOD, running: None, ..probes });
            return true;
        }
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
        true
    }
}
