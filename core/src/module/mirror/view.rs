//! Reports the state of a mirror: the summary for heartbeats, and the status for users.

use super::{FollowingProgress, Mirror, MirrorMode, SecondaryProgress};
use crate::{
    generation::CopyState,
    module::{
        script,
        sequence::{Goal, ProcedureStep, RunningProcedure},
    },
    quorum::policy::PolicyKind,
    status::{
        Arbiter, CommandStatus, MirrorSafeguards, ModuleStatus, PeerStatus, Phase, State,
        WaitReason,
    },
    time::Instant,
    wire::message::MirrorSummary,
};

impl Mirror {
    pub fn is_at_rest(&self) -> bool {
        let under_way = self.runner.sequence.is_some() || !self.runner.later.is_empty();
        let unsaved =
            self.runner.record_writer.pending().next().is_some() || self.unfit_at.is_some();
        self.mode == MirrorMode::Stopped && !under_way && !unsaved && self.fencing.is_empty()
    }

    /// Returns the earliest time at which this node may become primary automatically. Until then,
    /// this node is bound by its consent to the peer's claim to run alone.
    pub fn promised_until(&self) -> Instant {
        self.promised_until
    }

    pub fn shown(&self) -> (State, Phase) {
        match &self.mode {
            MirrorMode::Stopped => (State::Stop, Phase::NotReady),
            MirrorMode::Waiting(WaitReason::Transition)
            | MirrorMode::Starting
            | MirrorMode::Stopping { .. } => (State::Wait, Phase::Transient),
            MirrorMode::Fencing { .. } | MirrorMode::Resuming { .. } => {
                (State::Wait, Phase::Transient)
            }
            MirrorMode::Waiting(_) => (State::Wait, Phase::NotReady),
            MirrorMode::Acquiring { from: State::Second, .. } | MirrorMode::Joining => {
                (State::Second, Phase::Transient)
            }
            MirrorMode::Acquiring { .. } if self.search.refused.is_some() => {
                (State::Wait, Phase::NotReady)
            }
            MirrorMode::Acquiring { .. } => (State::Wait, Phase::Transient),
            MirrorMode::Promoting { .. } | MirrorMode::FailingBack { .. } => {
                (State::Alone, Phase::Transient)
            }
            MirrorMode::Primary { .. } if self.deferred.is_some() => {
                (State::Alone, Phase::Transient)
            }
            MirrorMode::Primary { link } => (link.role(), Phase::Ready),
            MirrorMode::Restarting { link } => (link.role(), Phase::Transient),
            MirrorMode::Secondary { data: FollowingProgress::Ready } => {
                (State::Second, Phase::Ready)
            }
            MirrorMode::Secondary { .. } => (State::Second, Phase::Transient),
        }
    }

    /// Returns whether the application or the virtual IP address may be active on this node.
    pub fn serving(&self) -> bool {
        match self.mode {
            MirrorMode::Promoting { .. }
            | MirrorMode::Primary { .. }
            | MirrorMode::Restarting { .. }
            | MirrorMode::FailingBack { .. }
            | MirrorMode::Resuming { .. } => true,
            // A fencing node counts as serving until the virtual IP and the processes are gone. A
            // restarted daemon may then repeat the stop scripts in a procedure. The peer need not
            // wait for those scripts, nor for the removal of mounts.
            MirrorMode::Fencing { .. } => {
                self.runner.sequence.is_none() && self.mounts.deadline().is_none()
            }
            // Until the data path is closed, the application's last writes may still be in transit
            // to the peer.
            MirrorMode::Stopping { parting, .. } => {
                self.application || self.runner.address_held || parting.is_some()
            }
            _ => false,
        }
    }

    /// Returns whether the virtual IP has been added, and not merely requested.
    fn holds_address(&self) -> bool {
        let step = self.runner.sequence.as_ref().and_then(RunningProcedure::current);
        let is_requested =
            matches!(step, Some(ProcedureStep::AddressAdd | ProcedureStep::AddressTake));
        self.runner.address_held && !is_requested && self.no_address.is_none()
    }

    /// Returns the summary of this module for heartbeats. `wanting` is true if this node is asking
    /// for the lease.
    pub fn heartbeat_summary(&self, wanting: bool) -> MirrorSummary {
        let (state, phase) = self.shown();
        let record = self.runner.record_writer.durable();
        let serving = self.serving();
        MirrorSummary {
            module: self.settings.module,
            signature: self.settings.signature,
            state,
            phase,
            serving,
            backing: !serving && !wanting && !self.may_outlive_stopped_peer(),
            open: self.is_open(),
            started: self.mode != MirrorMode::Stopped && !self.kept_waiting(),
            wanting,
            lineage: self.lineage().shown(false),
            was_primary: record.was_primary,
            yielding: self.yields(),
            swap_wanted: self.following.swap_until.is_some()
                && self.storage.is_proven()
                && matches!(self.mode, MirrorMode::Secondary { data: FollowingProgress::Ready }),
            failover: self.settings.failover && self.is_healthy() && !self.is_held(),
            full_resync: self.full_resync,
            // The module's checks fill in this field.
            resources: Vec::new(),
            editions: Some(self.editions()),
            fitness: Some(self.fitness()),
            retired_under: self.retirement.signature(),
        }
    }

    /// Returns whether this node accepts a secondary. A resync overwrites the secondary's copy, so
    /// a primary accepts no new secondary until probes have shown that its own disks work.
    fn is_open(&self) -> bool {
        let sound = self.storage.is_proven()
            && self.proof.is_none()
            && self.deferred.is_none()
            && self.idle_until.is_none()
            && !self.may_find_damage()
            // Without a witness, a second primary yields only to one that is open.
            && !(self.is_parted() && self.settings.policy == PolicyKind::Lease);
        self.mode.source_link().is_some_and(|link| sound || link == SecondaryProgress::InSync)
    }

    /// Returns whether this node is deliberately handing the primary role to the peer, in a
    /// switchover or a failback.
    pub(super) fn yields(&self) -> bool {
        match self.mode {
            _ if self.hands_back => true,
            MirrorMode::Stopping { .. } => {
                self.runner.sequence.as_ref().is_some_and(|s| s.goal == Goal::Yielded)
            }
            MirrorMode::Waiting(_) => self.search.yield_until > self.runner.since,
            _ => false,
        }
    }

    /// Returns whether the local copy holds every acknowledged write, as far as this node can know.
    pub(super) fn up_to_date(&self) -> bool {
        let lineage = &self.lineage();
        let newer_elsewhere = self.peer.summary.as_ref().is_some_and(|b| {
            !self.serving()
                && crate::generation::compare(lineage, &b.lineage)
                    == crate::generation::Relation::RemoteNewer
        });
        let whole = lineage.copy == CopyState::Consistent;
        !self.settings.procedure_options.replicated || whole && !newer_elsewhere
    }

    /// Returns the status of this module. The caller adds the facts from the quorum and the
    /// membership.
    pub fn status(&self, now: Instant) -> ModuleStatus {
        let (state, phase) = self.shown();
        let lineage = self.lineage().shown(false);
        let up_to_date = self.up_to_date();
        let (summary, failed_now) = (self.summary(), self.runner.start_failed.map(str::to_owned));
        ModuleStatus {
            module: self.settings.module,
            name: self.settings.name.clone(),
            state,
            phase,
            wait: match &self.mode {
                MirrorMode::Waiting(reason) => Some(reason.clone()),
                MirrorMode::Acquiring { .. } => self.search.refused.clone(),
                _ => None,
            },
            reason: self.runner.reason.clone(),
            reason_code: Some(self.runner.reason.code()),
            since: self.runner.since,
            up_to_date,
            lineage,
            address_held: self.holds_address(),
            application: self.application,
            epoch: self.epoch,
            lease_until: None,
            resync: self.progress,
            quarantined_folders: self.quarantined_folders.clone(),
            problem: self.trouble.clone().or_else(|| script::problem(self.runner.start_failed)),
            peers: vec![PeerStatus {
                node: self.settings.peer,
                name: self.settings.peer_name.clone(),
                alive: self.peer.alive,
                state: summary.map(|b| (b.state, b.phase)),
                generation: self.peer.summary.as_ref().and_then(|b| b.lineage.current),
                links: Vec::new(),
            }],
            farm: None,
            signature: self.settings.signature,
            // The module's checks fill in `starts` and `checks`.
            starts: 0,
            checks: Default::default(),
            commands: CommandStatus::all(|command| self.refusal(command)),
            client_silence: self.clients.silence(),
            starts_at: None,
            failed_script: failed_now.or_else(|| self.failed_takeover_script()),
            safeguards: Some(self.safeguards(now)),
        }
    }

    fn safeguards(&self, now: Instant) -> MirrorSafeguards {
        MirrorSafeguards {
            arbiter: match self.settings.policy {
                PolicyKind::None => Arbiter::Nobody,
                PolicyKind::Ping => Arbiter::PingedHost,
                PolicyKind::Lease => Arbiter::Witness,
            },
            // The node fills in this field from the cluster configuration.
            witness_switched_off: false,
            // `module/pair.rs` fills in these three fields from the quorum and the membership.
            witness_overdue: false,
            witness_behind: false,
            peer_overdue: false,
            replicated: self.settings.procedure_options.replicated,
            failover: self.settings.failover && !self.is_held(),
            peer_failover: self.summary().map(|summary| summary.failover),
            timeout: self.settings.timeout,
            address_problem: self.no_address.clone().or_else(|| self.clients.problem()),
            // The module's checks fill in this field.
            dependencies: Vec::new(),
            witness_problem: None,
            confcheck_problem: None,
            address_answers: self.address_answers(),
            is_prim_pending: self.is_prim_pending(),
            is_on_probation: self.is_on_probation,
            is_not_flushed: self.lineage().copy == CopyState::NotFlushed,
            impediment: self.impediment(now),
            writes_fail: self.application
                && self.storage.lack_of_room().is_some()
                && self.activity.failing >= self.settings.storage.stall,
            peer_is_full: self.summary().and_then(|it| it.fitness).is_some_and(|it| !it.has_room),
            peer_is_cut_off: self.clients.is_other_cut_off(now),
            awaits_members: self.awaits_members(),
            expects_new_peer: self.peer.is_new_until.is_some_and(|until| now < until),
            is_in_change: self.restraint.is_held,
            has_retired_witness: self.switches_in_sync(),
        }
    }
}
