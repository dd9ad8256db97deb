//! Keeps a node without a witness from succeeding a primary that is only unheard.
//!
//! Before a failover, the node asks the network for the virtual IP. If the address keeps answering,
//! the primary runs and acknowledges writes alone. The node then records its copy as outdated, so
//! that it does not take over on old data when that primary reboots or dies.
//!
//! Under any policy, the same answers cancel a `prim`. The forced node could not start the
//! application, but its old copy would replace the served one when the heartbeats return.
//!
//! A waiting node keeps probing, so that its verdict offers no last resort beside such a primary.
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

/// The probes for the virtual IP of a silent peer.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) struct AddressProbes {
    /// When the running probe was sent, or when the next one is due.
    at: Instant,
    running: Option<OpId>,
    answers: AddressAnswers,
    /// Whether a promotion waits for the result. Otherwise the probes keep the status current.
    are_awaited: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
enum AddressAnswers {
    None,
    Since(Instant),
    /// The address has answered for [`ANSWER_LIMIT`].
    Lasting,
}

impl AddressProbes {
    const fn new(at: Instant) -> Self {
        Self { at, running: None, answers: AddressAnswers::None, are_awaited: false }
    }
}

impl Mirror {
    /// Begins the probes that a promotion must await, if any.
    pub(super) fn plan_address_probes(&mut self, now: Instant) {
        if self.may_probe() && (self.may_be_left_behind() || self.search.requested.is_prim()) {
            let probes = AddressProbes { are_awaited: true, ..AddressProbes::new(now) };
            self.search.address_probes = Some(probes);
        }
    }

    /// A peer that is heard is asked for its consent instead.
    fn may_probe(&self) -> bool {
        let has_history = self.runner.record_writer.durable().lineage.current.is_some();
        has_history && !self.peer.alive && self.settings.has_probed_address()
    }

    pub(super) fn awaits_address_probes(&self) -> bool {
        self.search.address_probes.is_some_and(|it| it.are_awaited)
    }

    pub(super) fn address_answers(&self) -> bool {
        self.search.address_probes.is_some_and(|it| it.answers != AddressAnswers::None)
    }

    /// Returns whether the peer may continue alone without any record that this node could see.
    fn may_be_left_behind(&self) -> bool {
        self.settings.policy != PolicyKind::Lease && self.lineage().peer_in_sync
    }

    pub(super) fn has_notice_period(&self) -> bool {
        self.may_be_left_behind() && !self.settings.notice_period().is_zero()
    }

    /// Returns whether a silent primary may have stopped holding its barriers. Its wait began when
    /// it last heard this node, and has continued even if this node was frozen.
    pub(super) fn has_notice_expired(&self, now: Instant) -> bool {
        let parted_at = self.peer.heard_at.min(self.peer.echoed_at + self.settings.pulse);
        self.mode.follows()
            && !self.peer.alive
            && self.has_notice_period()
            && now >= parted_at + self.settings.timeout + ANSWER_LIMIT
    }

    /// Returns when the next probe is due, or when the running one counts as unanswered.
    pub(super) fn next_address_probe(&self) -> Option<Instant> {
        let probes = self.search.address_probes?;
        Some(if probes.running.is_some() { probes.at + ANSWER_LIMIT } else { probes.at })
    }

    /// This function is called after every input and every timeout.
    pub(super) fn probe_address_if_due(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let probes = self.search.address_probes;
        let for_status = probes.map(|it| AddressProbes { are_awaited: false, ..it });
        self.search.address_probes = match self.mode {
            _ if !self.may_probe() => None,
            MirrorMode::Acquiring { .. } => probes,
            MirrorMode::Stopping { .. } => for_status,
            MirrorMode::Waiting(_) => for_status.or(Some(AddressProbes::new(now))),
            _ => None,
        };
        if self.next_address_probe().is_some_and(|at| now >= at)
            && let Some(probes) = &mut self.search.address_probes
        {
            if let Some(overdue) = probes.running {
                self.address_probed(now, overdue, &Outcome::Reached(false), out);
                return;
            }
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
        let Some(probes) = self.search.address_probes.filter(|it| it.running == Some(op)) else {
            return false;
        };
        let answers = match probes.answers {
            _ if *outcome != Outcome::Reached(true) => AddressAnswers::None,
            AddressAnswers::None => AddressAnswers::Since(probes.at),
            AddressAnswers::Since(first) if probes.at < first + ANSWER_LIMIT => probes.answers,
            _ => AddressAnswers::Lasting,
        };
        let gives_way = answers == AddressAnswers::Lasting || self.has_notice_expired(now);
        let are_awaited = probes.are_awaited && matches!(answers, AddressAnswers::Since(_));
        let at = now + if are_awaited { PROBE_PERIOD } else { STATUS_PERIOD };
        self.search.address_probes =
            Some(AddressProbes { at, running: None, answers, are_awaited });
        if probes.are_awaited && gives_way {
            self.give_way_to_unheard(now, out);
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
