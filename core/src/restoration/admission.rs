//! Decides on which node a restore runs, and which commands are refused because of it. The nodes'
//! state machines know nothing of a restore, so the API asks here before it passes a command on.

use super::is_primary;
use crate::{
    effect::ModuleCommand,
    generation::{CopyState, Relation, compare},
    mutant::{self, Mutant},
    status::{ModuleStatus, State},
};

/// The state of a restore that keeps its node from serving. Each node reports it to its peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreState {
    Running,
    /// The restore was interrupted after it had begun to replace the files.
    Unfinished,
}

/// What a node knows about its own restore of a module.
#[derive(Debug, Clone, Copy, Default)]
pub struct LocalRestore {
    /// Whether the daemon is supervising the job of a restore.
    pub has_job: bool,
    /// Whether a process keeps the data path from starting. The process of a job that has ended
    /// does so for as long as its disk hangs.
    pub is_locked: bool,
    /// Whether a restore has begun to replace the files, and no data path has used them since.
    pub is_unfinished: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreObjection {
    Own(RestoreState),
    /// The process of this node's last restore has not ended yet.
    Lingering,
    Peer(RestoreState),
}

impl LocalRestore {
    pub fn state(self) -> Option<RestoreState> {
        let is_running = self.has_job && (self.is_locked || self.is_unfinished)
            || self.is_locked && mutant::active(Mutant::RestoreOutlivesJob);
        let unfinished = self.is_unfinished.then_some(RestoreState::Unfinished);
        is_running.then_some(RestoreState::Running).or(unfinished)
    }

    /// Corrects the status of a stopped module, whose record still describes the former data. A
    /// started module has found the restore's mark itself.
    pub fn correct(self, status: &mut ModuleStatus) {
        if self.is_unfinished
            && status.state == State::Stop
            && !mutant::active(Mutant::RestoreStaysUpToDate)
        {
            (status.up_to_date, status.lineage.copy) = (false, CopyState::Inconsistent);
        }
    }

    /// Returns why this node must refuse a command. `peer` is what the other node reports.
    pub fn objection(
        self,
        peer: Option<RestoreState>,
        command: ModuleCommand,
    ) -> Option<RestoreObjection> {
        let is_start = command == ModuleCommand::Start;
        match self.state() {
            _ if matches!(command, ModuleCommand::PrimRestored { .. }) && !self.is_locked => {}
            Some(state) if command.is_prim() || is_start && state == RestoreState::Running => {
                return Some(RestoreObjection::Own(state));
            }
            // The data path would refuse too, but only after the other copy had become outdated.
            None if command.is_prim() && self.is_locked => {
                return Some(RestoreObjection::Lingering);
            }
            _ => {}
        }
        let state = peer.filter(|_| !mutant::active(Mutant::RestoreUnknownToPeer))?;
        let is_refused = matches!(command, ModuleCommand::Prim { force: false, .. })
            || is_start && state == RestoreState::Running;
        is_refused.then_some(RestoreObjection::Peer(state))
    }
}

/// Returns the node that runs a restore which was requested on the node `asked`. `members` are the
/// module's nodes that respond.
pub fn restoring_node<N: Copy + PartialEq>(asked: N, members: &[(N, &ModuleStatus)]) -> N {
    let own = members.iter().find(|(node, _)| *node == asked);
    // A restore overwrites its own node's data, and only the other node quarantines its files.
    let has_diverged = |other: &ModuleStatus| {
        let relation = own.map(|(_, own)| compare(&own.lineage, &other.lineage));
        matches!(relation, Some(Relation::Diverged | Relation::Unrelated))
            && !mutant::active(Mutant::RestoreOverwritesDiverged)
    };
    let candidates = || own.into_iter().chain(members);
    candidates()
        .find(|(_, it)| is_primary(it.state))
        .or_else(|| candidates().find(|(_, it)| it.up_to_date && !has_diverged(it)))
        .map_or(asked, |(node, _)| *node)
}
