//! Handles an application that may still be running although this node is no longer primary.
//!
//! Havre can kill the processes that were started by scripts, but only the script `stop_prim` can
//! stop a container or a virtual machine. Until that script has succeeded, the application counts
//! as *left over*. The module's record stores this fact, and the mirror is reported as not
//! protected. The script is run again whenever the daemon starts, the module starts, or the node
//! rejoins as secondary.

use super::{Mirror, MirrorAction};
use crate::{
    machine::Out,
    module::{procedure, runner::ModuleKind},
    mutant::{self, Mutant},
    time::Instant,
};

impl Mirror {
    pub(super) fn has_leftovers(&self) -> bool {
        self.is_stop_owed
            && !self.application
            && self.settings.scripts.enabled
            && !mutant::active(Mutant::FailedStopForgotten)
    }

    /// Runs `stop_prim` again if necessary. A restarted daemon calls this function after it has
    /// killed the application processes from its previous run.
    pub(super) fn end_leftovers(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if self.has_leftovers() {
            return self.begin(now, procedure::end_leftovers(), out);
        }
        self.cleaned(now, out);
        self.obey_pending(now, out);
    }
}
