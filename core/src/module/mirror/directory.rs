//! Tracks whether the replicated directories are usable, before the data path opens them.
//!
//! While the directories are unusable, this node becomes neither primary nor secondary, whatever
//! its role would otherwise be. The node checks the directories again every few seconds, until the
//! cause is gone.

use super::{Mirror, MirrorAction, MirrorMode, trouble::SLOW_RETRY_PERIOD};
use crate::{
    effect::{AddressRequest, Effect, Outcome},
    generation::{CopyState, Lineage, Relation, compare},
    machine::Out,
    module::{decide::Decision, procedure, runner::ModuleKind},
    status::{State, WaitReason},
    time::Instant,
};

/// The result of the last check of the replicated directories.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum DirectoryCheck {
    /// The directories are usable.
    #[default]
    Usable,
    /// The directories are not usable. The text gives the reason and the remedy.
    Refused(String),
    /// The directories do not hold the copy that the record describes. They hold a different or
    /// older copy, or are empty. The peer may overwrite their content, but any other use needs an
    /// administrator.
    Foreign(String),
    /// The record could not be written, so the start must be repeated. The text gives the reason.
    Unreached(String),
}

impl Mirror {
    /// Stores the result of a check. Returns `false` if the directories are still unusable for the
    /// same reason, and `true` otherwise.
    pub(super) fn directory_checked(&mut self, outcome: &Outcome) -> bool {
        let found = match outcome {
            Outcome::Failed(error) => DirectoryCheck::Refused(error.clone()),
            Outcome::Foreign(text) => DirectoryCheck::Foreign(text.clone()),
            _ => DirectoryCheck::Usable,
        };
        let changed = found == DirectoryCheck::Usable || found != self.directory;
        self.directory = found;
        changed
    }

    /// If the directories were unusable or a network interface was missing, starts a new check when
    /// one is due. Returns whether a check was started.
    pub(super) fn recheck_if_due(&mut self, now: Instant, out: &mut Out<MirrorAction>) -> bool {
        let again = self.runner.since.max(self.prepare_at) + SLOW_RETRY_PERIOD;
        let usable = self.directory == DirectoryCheck::Usable;
        if usable && self.no_address.is_none() || now < again || !self.is_healthy() {
            return false;
        }
        self.prepare_at = now;
        let sequence = match self.directory {
            DirectoryCheck::Usable => procedure::recheck_addresses(),
            DirectoryCheck::Unreached(_) => self.start_procedure(),
            DirectoryCheck::Refused(_) | DirectoryCheck::Foreign(_) => procedure::prepare(),
        };
        self.begin(now, sequence, out);
        true
    }

    /// Checks again on a secondary whether the virtual IPs could be added, so that a problem that
    /// is gone leaves the verdict. The peer's heartbeats cause regular calls.
    pub(super) fn recheck_addresses_if_due(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if self.no_address.is_some()
            && matches!(self.mode, MirrorMode::Secondary { .. })
            && self.following.address_check.is_none()
            && now >= self.prepare_at + SLOW_RETRY_PERIOD
        {
            let (op, module) = (self.runner.ops.take(), self.settings.module);
            let request = AddressRequest::Look(self.settings.addresses.clone());
            out.push(Effect::Address { op, module, request }.into());
            (self.following.address_check, self.prepare_at) = (Some(op), now);
        }
    }

    /// Returns `decision` if the disks, the directories and the network interfaces allow it.
    /// Otherwise returns a decision to wait, which names the obstacle.
    pub(super) fn limit_to_possible(&self, decision: Decision) -> Decision {
        if let Some(reason) = self.storage_wait() {
            return Decision::Wait(reason);
        }
        let offers_data = self.failback.is_some() && self.peer_is_available();
        if let (Decision::Promote(_), Some(reason), false) =
            (&decision, self.application_obstacle(), offers_data)
        {
            return Decision::Wait(reason);
        }
        let decision = self.adjust_for_snapshots(decision);
        match (&self.directory, decision) {
            (DirectoryCheck::Refused(error) | DirectoryCheck::Unreached(error), _) => {
                Decision::Wait(WaitReason::Volume(error.clone()))
            }
            (
                DirectoryCheck::Foreign(text),
                Decision::Wait(WaitReason::InconsistentCopy | WaitReason::PeerNotReady),
            ) => Decision::Wait(self.wait_with_wrong_data(text)),
            (_, decision) => decision,
        }
    }

    /// Returns the reason to wait for a node whose data were replaced. The remedy depends on the
    /// peer's copy.
    pub(super) fn wait_with_wrong_data(&self, cause: &str) -> WaitReason {
        let is_unusable = |copy| matches!(copy, CopyState::Blank | CopyState::Inconsistent);
        let recorded = &self.runner.record_writer.durable().lineage;
        let remedy = match self.summary() {
            Some(peer) if is_unusable(peer.lineage.copy) => {
                "the other node has no complete copy either, so check both disks, then run `havre \
                 prim --force -m NAME` on the node whose data you want to keep"
            }
            Some(peer) if compare(recorded, &peer.lineage) == Relation::LocalNewer => {
                "the other node's copy is outdated, so put this node's data back if you can. \
                 Otherwise run `havre prim -m NAME` on the other node, which loses the writes \
                 that it has missed. Only if this node has the correct data, run `havre prim \
                 --force -m NAME` on this node"
            }
            _ => {
                "it will be resynchronised once the other node is primary. If the other node is \
                 waiting too, run `havre prim -m NAME` on the other node. Only if no other copy is \
                 left or this node has the correct data, run `havre prim --force -m NAME` on this \
                 node"
            }
        };
        let option = format!("-m {}", self.settings.name);
        WaitReason::Volume(format!("{cause}; {}", remedy.replace("-m NAME", &option)))
    }

    /// Returns the history of the local copy. The history comes from the durable record, and is
    /// corrected with facts that the daemon has only in memory.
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

    /// Returns whether the content of the directories is not the copy that the record describes.
    pub(super) fn holds_foreign_data(&self) -> bool {
        matches!(self.directory, DirectoryCheck::Foreign(_))
    }

    /// Returns whether the record describes a complete copy, but that copy is not available in the
    /// directories.
    pub(super) fn misses_its_data(&self) -> bool {
        self.copy_is_out_of_reach() && self.runner.record_writer.durable().lineage.copy.is_whole()
    }

    fn copy_is_out_of_reach(&self) -> bool {
        let lost = self.has_lost_storage() && !self.mode.follows();
        self.directory != DirectoryCheck::Usable || lost || self.is_restored()
    }

    /// Returns whether this node still has everything that it received as secondary, either on disk
    /// or in memory.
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
