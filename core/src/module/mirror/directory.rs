//! What is known of the replicated directories before a data path opens them.
//!
//! A refusal holds until its cause is gone: while it stands this node becomes neither primary nor
//! secondary, whatever else it waits for, and it looks again every few seconds.

use super::{Mirror, MirrorAction, trouble::PATIENT_PERIOD};
use crate::{
    effect::Outcome,
    generation::{CopyState, Lineage},
    machine::Out,
    module::{decide::Decision, procedure, runner::ModuleKind},
    status::{State, WaitReason},
    time::Instant,
};

/// What the last check found.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum DirectoryCheck {
    /// They can be used.
    #[default]
    Usable,
    /// They cannot be used: why, and what to do.
    Refused(String),
    /// They do not hold the copy that the record tells of, but another, an older or an empty one:
    /// fit to be overwritten by the other node, and for nothing else without an administrator.
    Foreign(String),
    /// The start has failed before it came to `prestart` and to the directories, for this reason.
    Unreached(String),
}

impl Mirror {
    /// Notes the result of a check. Returns whether it must be acted on: the directories can be
    /// used, or the reason against it is a new one.
    pub(super) fn directory_looked_at(&mut self, outcome: &Outcome) -> bool {
        let found = match outcome {
            Outcome::Failed(error) => DirectoryCheck::Refused(error.clone()),
            Outcome::Foreign(text) => DirectoryCheck::Foreign(text.clone()),
            _ => DirectoryCheck::Usable,
        };
        let changed = found == DirectoryCheck::Usable || found != self.directory;
        self.directory = found;
        changed
    }

    /// Checks unusable directories or missing network interfaces again, if that is due. Returns
    /// whether it does.
    pub(super) fn looks_again(&mut self, now: Instant, out: &mut Out<MirrorAction>) -> bool {
        let again = self.runner.since.max(self.prepare_at) + PATIENT_PERIOD;
        let usable = self.directory == DirectoryCheck::Usable;
        if usable && self.no_address.is_none() || now < again || !self.is_healthy() {
            return false;
        }
        self.prepare_at = now;
        let sequence = match self.directory {
            DirectoryCheck::Usable => procedure::look(),
            DirectoryCheck::Unreached(_) => self.start_procedure(),
            DirectoryCheck::Refused(_) | DirectoryCheck::Foreign(_) => procedure::prepare(),
        };
        self.begin(now, sequence, out);
        true
    }

    /// Turns a decision that the directories or network interfaces do not allow into waiting, and
    /// names them as the reason.
    pub(super) fn as_far_as_possible(&self, decision: Decision) -> Decision {
        if let Some(reason) = self.storage_wait() {
            return Decision::Wait(reason);
        }
        let offers_data = self.failback.is_some() && self.peer_is_available();
        if let (Decision::Promote(_), Some(error), false) =
            (&decision, &self.no_address, offers_data)
        {
            return Decision::Wait(WaitReason::Address(error.clone()));
        }
        let decision = self.minding_snapshots(decision);
        match (&self.directory, decision) {
            (DirectoryCheck::Refused(error) | DirectoryCheck::Unreached(error), _) => {
                Decision::Wait(WaitReason::Volume(error.clone()))
            }
            (
                DirectoryCheck::Foreign(text),
                Decision::Wait(WaitReason::InconsistentCopy | WaitReason::PeerNotReady),
            ) => Decision::Wait(WaitReason::Volume(text.clone())),
            (_, decision) => decision,
        }
    }

    /// History of this copy: the durable record, corrected by what this run of the daemon knows.
    pub(super) fn lineage(&self) -> Lineage {
        let record = self.runner.record_writer.durable();
        let mut lineage = record.lineage.clone();
        if self.follows_live() {
            lineage = lineage.shown(true);
        } else if record.unflushed && lineage.copy == CopyState::Outdated {
            lineage.copy = CopyState::NotFlushed;
        }
        let absent = self.copy_is_out_of_reach() && !self.serving();
        if self.unfit && lineage.copy.is_whole() || absent && lineage.current.is_some() {
            lineage.copy = CopyState::Inconsistent;
        }
        lineage
    }

    /// Whether the directories hold another copy than the record tells of.
    pub(super) fn holds_foreign_data(&self) -> bool {
        matches!(self.directory, DirectoryCheck::Foreign(_))
    }

    /// Whether the record tells of a whole copy that the directories do not hold.
    pub(super) fn misses_its_data(&self) -> bool {
        self.copy_is_out_of_reach() && self.runner.record_writer.durable().lineage.copy.is_whole()
    }

    fn copy_is_out_of_reach(&self) -> bool {
        let lost = self.has_lost_storage() && !self.mode.follows();
        self.directory != DirectoryCheck::Usable || lost || self.is_restored()
    }

    /// Whether everything that this node received as secondary is still there, on disk or in
    /// memory.
    fn follows_live(&self) -> bool {
        use super::MirrorMode::{Acquiring, Joining, Promoting, Secondary, Stopping};
        match self.mode {
            _ if self.settled => true,
            Secondary { .. }
            | Joining
            | Promoting { .. }
            | Acquiring { from: State::Second, .. } => true,
            Stopping { from, .. } => from == State::Second,
            _ => false,
        }
    }
}
