//! Handles an application that may still be running although this node is no longer primary.
//!
//! Havre can kill the processes that were started by scripts, but only the script `stop_prim` can
//! stop a container or a virtual machine. Until that script has succeeded, the application counts
//! as *left over*. The module's record stores this fact, and the mirror is reported as not
//! protected. The script is run again whenever the daemon starts, the module starts, or the node
//! rejoins as secondary.

use std::time::Duration;

use super::{Mirror, MirrorAction};
use crate::{
    effect::VolumeRequest,
    machine::Out,
    module::{procedure, runner::ModuleKind},
    mutant::{self, Mutant},
    time::Instant,
};

/// How long the cleanup waits for the removal of mounts, which a hanging disk can block.
const UNMOUNT_LIMIT: Duration = Duration::from_secs(5);

/// The mounts that an earlier daemon may have left over the replicated directories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum LeftoverMounts {
    Absent,
    Possible,
    Removing { until: Instant },
}

impl LeftoverMounts {
    /// Returns when the cleanup continues without them, if they are being removed.
    pub(super) const fn deadline(self) -> Option<Instant> {
        match self {
            Self::Removing { until } => Some(until),
            Self::Absent | Self::Possible => None,
        }
    }
}

impl Mirror {
    /// Begins to remove the mounts, which would keep everyone from using the stopped copy. Returns
    /// whether the cleanup must wait for that.
    pub(super) fn removes_mounts(&mut self, now: Instant, out: &mut Out<MirrorAction>) -> bool {
        let is_due = self.mounts == LeftoverMounts::Possible
            && self.runner.start_after_cleaning == Some(false);
        self.mounts = LeftoverMounts::Absent;
        if is_due {
            let op = self.volume(VolumeRequest::Close { clean: false }, out);
            self.mounts = LeftoverMounts::Removing { until: now + UNMOUNT_LIMIT };
            self.fencing.insert(op);
        }
        is_due
    }

    pub(super) fn has_leftovers(&self) -> bool {
        self.is_stop_owed
            && !self.application
            && self.settings.scripts.enabled
            && !mutant::active(Mutant::FailedStopForgotten)
    }

    /// Runs `stop_prim` again if necessary. A restarted daemon calls this function after it has
    /// killed the application processes from its previous run.
    pub(super) fn end_leftovers(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if self.has_leftovers() && self.mounts.deadline().is_none() {
            return self.begin(now, procedure::end_leftovers(), out);
        }
        self.cleaned(now, out);
        self.obey_pending(now, out);
    }
}
